"""The client reads the files that released clients have written; see `tests/recordings/README.md`."""

import json

import msgspec
import pytest

from stack.deploy.planning.plan_file import read_plan
from stack.features.migrate.departure.record import decode_departure
from stack.features.migrate.record import decode_record
from tests.support.recordings import SAMPLES, differences, recorded_text


@pytest.mark.parametrize(
    ("name", "decode"),
    [
        ("migration-1.json", decode_record),
        ("migration-2.json", decode_record),
        ("departure-1.json", decode_departure),
        ("plan-1.json", lambda text, place: read_plan(text.encode(), place)),
    ],
)
def test_each_value_of_a_recorded_file_is_read(name: str, decode) -> None:
    text = recorded_text(SAMPLES, name)
    read = json.loads(msgspec.json.encode(decode(text, name)))
    assert not list(differences(json.loads(text), read))
