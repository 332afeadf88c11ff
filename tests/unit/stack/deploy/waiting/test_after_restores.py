"""Commands advise no image that a restore has outdated."""

from typing import Any
from unittest.mock import Mock

import pytest

from stack.deploy.waiting.way_back import way_back
from stack.engine_api.backup_policy import BackupPolicy


def spec(name: str, version: int, *, has_dump: bool = False) -> dict[str, Any]:
    command = ("cat",) if has_dump else ()
    options = {"Labels": BackupPolicy(offsite=True, dump=command, restore=command).labels()}
    container = {"Image": f"{name}:{version}", "Mounts": [{"VolumeOptions": options}]}
    return {"Name": name, "TaskTemplate": {"ContainerSpec": container}}


@pytest.mark.parametrize(
    ("paused", "earlier_db", "has_dump", "advice"),
    [
        ("web", 15, True, "`stack service rollback web`"),
        ("web", 17, True, "`stack rollback shop 1`"),
        ("web", 15, False, "`stack rollback shop 1`"),
        ("db", 16, True, "`stack rollback shop 1`"),
        ("db", 15, True, "`stack service rollback db`"),
    ],
)
def test_a_database_with_dumps_is_not_taken_back_past_the_image_that_it_ran_with(
    paused: str, earlier_db: int, advice: str, *, has_dump: bool
) -> None:
    present = [spec("db", 17, has_dump=has_dump), spec("web", 17)]
    revisions = {1: [spec("db", earlier_db), spec("web", 16)], 2: present}
    update = {"UpdateStatus": {"State": "paused"}, "PreviousSpec": spec(paused, 16)}
    client = Mock()
    client.services.return_value = [
        {"Spec": one, **(update if one["Name"] == paused else {})} for one in present
    ]
    client.stack_history.return_value = [{"Number": n, "Message": ""} for n in (2, 1)]
    client.stack_revision = lambda _, number: {"Specs": revisions[number]}
    assert way_back(client, "shop")[0].startswith(advice)
