"""Commands neither count the crashes before a restore, nor advise an image that it has outdated."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest

from stack.deploy.after_restores import failures_before_stops
from stack.deploy.way_back import way_back


def test_only_failures_before_a_stop_of_the_same_slot_are_past() -> None:
    history = [(1, "failed"), (2, "failed"), (1, "shutdown"), (1, "failed")]
    tasks: Any = [
        {"ID": f"t{n}", "CreatedAt": str(n), "Slot": slot, "Status": {"State": state}}
        for n, (slot, state) in enumerate(history)
    ]
    assert failures_before_stops(tasks) == {"t0"}


def spec(name: str, version: int) -> dict[str, Any]:
    container = {"Image": f"{name}:{version}", "Mounts": [{"Source": f"{name}_data"}]}
    return {"Name": name, "TaskTemplate": {"ContainerSpec": container}}


@pytest.mark.parametrize(
    ("earlier_db", "kept_as", "is_dump", "advice"),
    [
        (15, "restored from", True, "`stack service rollback web`"),
        (17, "restored from", True, "`stack rollback shop 1`"),
        (15, "restored from", False, "`stack rollback shop 1`"),
        (15, "newest", True, "`stack rollback shop 1`"),
    ],
)
def test_a_paused_service_does_not_take_a_restored_database_back(
    earlier_db: int, kept_as: str, advice: str, *, is_dump: bool
) -> None:
    revisions = {1: [spec("db", earlier_db), spec("web", 1)], 2: [spec("db", 17), spec("web", 2)]}
    paused = {"UpdateStatus": {"State": "paused"}, "PreviousSpec": spec("web", 1)}
    client = Mock()
    client.services.return_value = [{"Spec": spec("db", 17)}, {"Spec": spec("web", 2), **paused}]
    client.stack_history.return_value = [{"Number": n, "Message": ""} for n in (2, 1)]
    client.stack_revision = lambda _, number: {"Specs": revisions[number]}
    kept = {"IsDump": is_dump, "KeptAs": [kept_as]}
    client.volumes.return_value = {"Copies": [{"Name": "db_data", "Kept": [kept]}]}
    assert way_back(client, "shop")[0].startswith(advice)
