"""Describes the containers of tasks for their logs, and finds the engine's log files."""

import re
from datetime import datetime
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from cluster.executor.log_files import JSON_FILE
from cluster.executor.observed_container import inspected_container
from cluster.features.logs.record import FORMAT, LogRecord
from cluster.features.logs.rules import record_of_task
from cluster.model.ids import TaskId
from cluster.model.spec_struct import Json, Labels
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import owner_of
from cluster.model.tasks.observed_container import was_killed
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.orchestrator.restart_policy import STABLE_NS
from stack.engine_api.well_known import (
    DETACHED,
    RUN_LABEL,
    SERVICE_ID_LABEL,
    SERVICE_NAME_LABEL,
    TASK_ID_LABEL,
)

_TASK_NAME_LABEL: Final = "com.docker.swarm.task.name"
_FRACTION: Final = re.compile(r"\.([0-9]{1,9})")
_ROTATED: Final = re.compile(r"\.([0-9]+)(\.gz)?")
_STOPPED: Final = frozenset({TaskState.SHUTDOWN, TaskState.REMOVE})


def named_record(container_id: str, labels: Labels, task: Task | None) -> LogRecord:
    """Return the record of a container without its times; `task` is None for a leftover.

    A leftover has only its labels. A user can set that of the stack, so it counts only if the name
    of the service agrees.
    """
    own_id = TaskId(labels[TASK_ID_LABEL])
    number = own_id.rpartition(".")[2]
    step = int(number) if own_id != owner_of(own_id) and number.isdigit() else 0
    if task is not None:
        record = record_of_task(task, stack_of(task.service_labels))
        return replace(record, container_id=container_id, step=step)
    service = labels.get(SERVICE_NAME_LABEL, "")
    name = labels.get(_TASK_NAME_LABEL, "").removesuffix(f".{own_id}")
    slot = name.rpartition(".")[2]
    return LogRecord(
        format=FORMAT,
        container_id=container_id,
        task_id=owner_of(own_id),
        name=name,
        service=service,
        service_id=labels.get(SERVICE_ID_LABEL, ""),
        stack=stack_of(labels) if service.startswith(f"{stack_of(labels)}_") else "",
        slot=int(slot) if slot.isdecimal() else 0,
        step=step,
        is_detached=labels.get(RUN_LABEL) == DETACHED,
    )


def full_record(inspected: Json, task: Task | None) -> LogRecord:
    """Return the record of a container from ``GET /containers/ID/json``."""
    record = named_record(inspected["Id"], inspected["Config"]["Labels"], task)
    started_at = _timestamp(inspected["State"]["StartedAt"])
    container = inspected_container(inspected)
    if container.phase != "ended":
        return replace(record, started_at=started_at)
    ended_at = max(started_at, _timestamp(inspected["State"]["FinishedAt"]))
    reason = container.cause
    has_failed = bool(container.exit_code)
    if task is not None and not record.step:
        if task.status.reason in {"unhealthy", "stopped-unhealthy"}:
            reason = "its health check failed"
            has_failed = True
        elif not reason and _was_stopped(task):
            is_killed = was_killed(container) and task.stop_grace_ns
            reason = "it was killed after its grace period" if is_killed else "it was stopped"
            has_failed = False
    # A leftover may be any repetition of a crash loop, or may have been ended by a reboot.
    is_first = task is not None and (not task.restarts or ended_at - started_at >= STABLE_NS)
    return replace(
        record,
        started_at=started_at,
        ended_at=ended_at,
        exit_code=container.exit_code,
        reason=reason,
        has_failed=has_failed,
        is_first_failure=has_failed and is_first,
    )


def has_json_log(inspected: Json) -> bool:
    """Whether a container has the one log driver whose files this feature reads."""
    return (inspected["HostConfig"].get("LogConfig") or {}).get("Type") == JSON_FILE


def log_paths(inspected: Json) -> list[Path]:
    """Return the files of a container's log, the newest first; blocks."""
    if not inspected.get("LogPath"):
        return []
    newest = Path(inspected["LogPath"])
    rotated: dict[int, Path] = {}
    # While the engine compresses a file both forms exist, and the plain one sorts first.
    for path in sorted(newest.parent.glob(f"{newest.name}.*")):
        if found := _ROTATED.fullmatch(path.name.removeprefix(newest.name)):
            rotated.setdefault(int(found[1]), path)
    return [newest, *(rotated[number] for number in sorted(rotated))]


def _was_stopped(task: Task) -> bool:
    """Whether the cluster has ended a task. One that is to be removed reports its end last."""
    state = task.status.state
    return state in _STOPPED or not (state.is_terminal or task.is_wanted)


def _timestamp(text: str) -> Timestamp:
    """Parse a time of the engine, which writes the year 1 for none."""
    seconds = int(datetime.fromisoformat(text).replace(microsecond=0).timestamp())
    fraction = _FRACTION.search(text)
    nanoseconds = int(f"{fraction[1]:0<9}") if fraction else 0
    return Timestamp(max(0, seconds * SECOND_NS + nanoseconds))
