"""Collects details of failed tasks: the node, and the last lines of the log."""

from collections.abc import Iterable, Iterator
from contextlib import suppress

from stack.deploy.events import FailureEvent
from stack.deploy.waiting.progress import FailedTask
from stack.engine.client import EngineClient
from stack.engine.payloads import node_name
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
    return tuple(found[-LAST_LINES:])
