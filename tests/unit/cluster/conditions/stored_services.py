"""Builds a stored service with its tasks from short rows; a wait begins at `BEGAN_S`."""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from cluster.model.services.service import RestartPolicy, UpdateStatus
from cluster.model.tasks.task_state import TaskState
from stack.engine_api.extensions import Dependency, Extensions, label_text
from stack.engine_api.well_known import EXTENSION_LABEL
from tools.support.builders import make_service, make_task, make_task_spec, seconds

BEGAN_S = 1000
EXIT = "task: non-zero exit (1)"
NO_NODE = "no suitable node (1 node not available)"
NO_IMAGE = "No such image: x"

Row = dict[str, Any]


def task(state: str, error: str = "", *, at: float = 0, ran_s: float = 1, **keys: Any) -> Row:
    """Describe a task that has its state since `at` seconds after `BEGAN_S`."""
    reached = TaskState[state.upper()]
    desired = TaskState.SHUTDOWN if reached.is_terminal else TaskState.RUNNING
    times = {"at": BEGAN_S + at, "made_at": BEGAN_S + at - ran_s}
    return {"state": reached, "desired": desired, "error": error, **times, **keys}


def service(
    *rows: Row, name: str = "web", status: UpdateStatus | None = None, **keys: Any
) -> list[Any]:
    """Return a service and its tasks, whose IDs are its name and their index."""
    stored = replace(make_service(name, **keys), update_status=status)
    return [stored, *(make_task(f"{name}{n}", stored, **row) for n, row in enumerate(rows))]


def update(state: Any, *, at: float = 1, blames: str = "") -> UpdateStatus:
    """Return the status of an update that began a second before `at`; a rollback is automatic."""
    return UpdateStatus(
        state=state,
        started_at=seconds(BEGAN_S + at - 1),
        since=seconds(BEGAN_S + at),
        message=blames and f"update paused due to failure or early termination of task {blames}",
        failed_task_id=blames,
    )


def needing(**conditions: Any) -> Mapping[str, str]:
    """Return the labels of a service with these dependencies."""
    needs = {name: Dependency(condition=condition) for name, condition in conditions.items()}
    return {EXTENSION_LABEL: label_text(Extensions(depends_on=needs))}


def attempts(number: int) -> RestartPolicy:
    return RestartPolicy(condition="on-failure", max_attempts=number)


ALWAYS = RestartPolicy(condition="any")
ON_FAILURE = RestartPolicy(condition="on-failure")
NEVER = RestartPolicy(condition="none")

FORMER = {"spec": make_task_spec(image="web:0"), "spec_version": 0}
RUNNING = task("running")
COMPLETE = task("complete")
FAILED = task("failed", EXIT, reason="exited")
REJECTED = task("rejected", NO_IMAGE, reason="no-image")
UNPLACED = task("pending", NO_NODE, reason="no-node")
PUT_OFF = task("ready", desired=TaskState.READY, at=2)
