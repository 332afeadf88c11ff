"""``stack ps -q SERVICE`` lists what runs, and the last task of a service that runs once."""

from typing import Any

import pytest

from stack.cli.container_states import running_or_finished


def service(kind: str) -> Any:
    """Return a job, a cron job, or an ordinary service with this restart condition."""
    is_job = kind in ("job", "cron")
    spec = {
        "Mode": {"ReplicatedJob" if is_job else "Replicated": {}},
        "TaskTemplate": {} if is_job else {"RestartPolicy": {"Condition": kind}},
    }
    return {"ID": "app", "Spec": spec, "Schedule": {"Runs": []} if kind == "cron" else None}


def task(state: str, at: int, slot: int = 1) -> Any:
    return {"ServiceID": "app", "Slot": slot, "CreatedAt": str(at), "Status": {"State": state}}


@pytest.mark.parametrize(
    ("kind", "history", "is_last_listed"),
    [
        ("any", "failed running", True),
        ("any", "complete", False),
        ("any", "failed", False),
        ("none", "complete complete", True),
        ("none", "failed", True),
        ("none", "complete preparing", False),
        ("none", "complete shutdown", False),
        ("on-failure", "failed complete", True),
        ("on-failure", "failed", False),
        ("job", "complete failed", True),
        ("cron", "complete", False),
    ],
)
def test_an_ended_task_is_listed_only_if_none_will_follow(
    kind: str, history: str, is_last_listed: bool
) -> None:
    tasks = [task(state, at) for at, state in enumerate(history.split())]
    assert running_or_finished([service(kind)], tasks) == (tasks[-1:] if is_last_listed else [])


def test_an_ended_replica_is_not_listed_beside_one_that_runs() -> None:
    tasks = [task("complete", 0), task("running", 1, slot=2)]
    assert running_or_finished([service("none")], tasks) == tasks[1:]
