"""Collects details of failed tasks: the node, and the last lines of the log."""

from collections.abc import Iterable, Iterator
from contextlib import suppress

import msgspec

from stack.deploy.events import FailureEvent
from stack.deploy.waiting.progress import FailedTask
from stack.engine.client import EngineClient
from stack.engine.payloads import node_name
from stack.engine_api.log_search import SearchPart
from stack.errors import EngineError, EngineUnreachable

LAST_LINES = 10
_LOG_TIMEOUT_S = 5.0  # a node that is lost never sends its part of a log


def failure_events(client: EngineClient, failed: Iterable[FailedTask]) -> Iterator[FailureEvent]:
    """Yield the details of failed tasks; what the server cannot provide is left out."""
    for task in failed:
        where = task.slot or task.node_id
        yield FailureEvent(
            service=task.service,
            task=f"{task.service}.{where}" if where else task.service,
            node=_node_name(client, task.node_id),
            reason=task.reason,
            exit_code=task.exit_code,
            log=_last_lines(client, task) if task.may_have_logs else (),
        )


def removed_task_events(client: EngineClient, task_id: str, reason: str) -> list[FailureEvent]:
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


def _last_lines(client: EngineClient, task: FailedTask) -> tuple[str, ...]:
    query = {"stdout": 1, "stderr": 1, "details": 1, "tail": LAST_LINES}
    found = []
    with suppress(EngineError, EngineUnreachable):  # the container is gone, or its node
        log = client.logs(
            f"tasks/{task.task_id}",
            query,
            framed=not task.has_terminal,
            timestamps=False,
            timeout_s=_LOG_TIMEOUT_S,
        )
        for lines in log:
            for line in lines:
                found += line.text.decode(errors="replace").splitlines()
    return tuple(found[-LAST_LINES:]) or _last_lines_of(_kept_log(client, task.task_id))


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
