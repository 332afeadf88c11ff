"""Collects details of failed tasks: the node, and the last lines of the log."""

from collections.abc import Iterable
from contextlib import suppress

import msgspec

from stack.deploy.events import FailureEvent
from stack.engine.client import EngineClient
from stack.engine.payloads import Task, node_name
from stack.engine_api.log_search import SearchPart
from stack.errors import EngineError, EngineUnreachable

LAST_LINES = 10
_LOG_TIMEOUT_S = 5.0  # a node that is lost never sends its part of a log


def failure_events(client: EngineClient, task_id: str, reason: str) -> list[FailureEvent]:
    """Return the details of the task, if any, for which a wait has failed with `reason`.

    What the server cannot provide is left out.
    """
    if not task_id:
        return []
    try:
        task = client.task(task_id)
        name = client.service(task["ServiceID"])["Spec"]["Name"]
    except EngineError, EngineUnreachable:  # a rollback has removed its service
        return _removed_task_events(client, task_id, reason)
    status = task["Status"]
    where = task.get("Slot") or task.get("NodeID")
    has_begun = status["State"] in ("starting", "running", "complete", "failed", "shutdown")
    event = FailureEvent(
        service=name,
        task=f"{name}.{where}" if where else name,
        node=_node_name(client, task.get("NodeID", "")),
        # A task that has found no node loses that error when it is shut down.
        reason=status.get("Err") or reason.removeprefix(f"{name}: "),
        cause=status.get("Cause", ""),
        next_step=status.get("NextStep", ""),
        exit_code=_exit_code(task),
        log=_last_lines(client, task) if has_begun else (),
    )
    return [event]


def _exit_code(task: Task) -> int | None:
    status = task["Status"]
    container = status.get("ContainerStatus") or {}
    if status["State"] not in ("failed", "complete") or not container.get("ContainerID"):
        return None
    code: int = container.get("ExitCode", 0)
    never_started = status["State"] == "failed" and not code
    return None if never_started else code


def _removed_task_events(client: EngineClient, task_id: str, reason: str) -> list[FailureEvent]:
    """Return what a node's kept log tells of a task that is gone with its service, if anything."""
    parts = _kept_log(client, task_id)
    source = parts[0].source if parts else None
    if source is None:
        return []
    ends = [part.end for part in parts if part.end is not None]
    event = FailureEvent(
        service=source.service,
        task=source.name,
        node=parts[0].node,
        reason=reason.removeprefix(f"{source.service}: "),
        exit_code=ends[-1].exit_code if ends else None,
        log=_last_lines_of(parts),
    )
    return [event]


def _node_name(client: EngineClient, node_id: str) -> str:
    """Return the name of a node, or its ID if the server cannot say."""
    if not node_id:
        return ""
    with suppress(EngineError, EngineUnreachable):
        return node_name(client.node(node_id))
    return node_id


def _last_lines(client: EngineClient, task: Task) -> tuple[str, ...]:
    query = {"stdout": 1, "stderr": 1, "details": 1, "tail": LAST_LINES}
    found = []
    with suppress(EngineError, EngineUnreachable):  # the container is gone, or its node
        log = client.logs(
            f"tasks/{task['ID']}",
            query,
            framed=not task["Spec"]["ContainerSpec"].get("TTY"),
            timestamps=False,
            timeout_s=_LOG_TIMEOUT_S,
        )
        for lines in log:
            for line in lines:
                found += line.text.decode(errors="replace").splitlines()
    return tuple(found[-LAST_LINES:]) or _last_lines_of(_kept_log(client, task["ID"]))


def _kept_log(client: EngineClient, task_id: str) -> list[SearchPart]:
    """Return the end of a task's log, also if its container has been removed."""
    query = {"name": task_id, "tail": LAST_LINES}
    try:
        body = b"".join(client.stream("/stackyard/logs", query, timeout_s=_LOG_TIMEOUT_S))
        parts = msgspec.json.Decoder(SearchPart).decode_lines(body)
    except EngineError, EngineUnreachable, msgspec.DecodeError:  # Docker Swarm keeps no logs
        return []
    return [part for part in parts if part.source is not None]


def _last_lines_of(parts: Iterable[SearchPart]) -> tuple[str, ...]:
    text = "".join(line.text for part in parts for line in part.lines)
    return tuple(text.splitlines()[-LAST_LINES:])
