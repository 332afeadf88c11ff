"""The file in which a server keeps the state of a migration."""

import msgspec
import pytest

from stack.errors import StackError
from stack.features.migrate.record import decode_record

FORMAT_1 = """{
  "format": 1, "project": "shop", "directory": "/srv/shop", "home": "/root", "phase": "migrated",
  "containers": [], "needs": {"web": {"db": "service_healthy"}}, "networks": [], "anonymous": [],
  "images": {"shop_web": "sha256:1"}, "mounts": {"shop_db": {"/data": "shop_data"}}, "advice": []
}"""


def test_the_first_format_is_read_and_written_whole():
    record = decode_record(FORMAT_1, "shop.json")
    written = msgspec.json.decode(msgspec.json.encode(record))
    assert written.items() >= msgspec.json.decode(FORMAT_1).items()
    assert record.group == ("shop",)


@pytest.mark.parametrize(
    ("text", "message"),
    [('{"format": 3, "phase": "new"}', "has format 3"), (FORMAT_1[:50], "cannot be read")],
)
def test_a_later_or_damaged_record_is_refused(text, message):
    with pytest.raises(StackError, match=f"shop.json {message}"):
        decode_record(text, "shop.json")
