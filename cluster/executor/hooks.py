"""Prepares the hooks of a task, which `container` runs, and shortens their output for messages.

Hooks are the compose keys `pre_start`, `post_start` and `pre_stop`. Their order is decided by
`cluster.agent.task_hooks`.
"""

import contextlib
import re
from collections.abc import AsyncGenerator
from typing import Any, Final

from cluster.engine.engine import Engine
from cluster.errors import ClusterError, PermissionDenied
from cluster.model.messages.logs import LogLine, LogOptions
from cluster.model.tasks.hooks import extensions_of, owner_of
from cluster.model.tasks.task import Task
from stack.engine_api.extensions import Hook

_SHOWN_LINES: Final = 5
_SHOWN_CHARACTERS: Final = 1000
_FIRST_LINE: Final = 300
_READ_BYTES: Final = 16 * 1024
_TERMINAL_CODE: Final = re.compile(r"\x1b\[[0-9;?]*+[A-Za-z]")


def exec_payload(hook: Hook) -> dict[str, Any]:
    """Return the body of ``POST /containers/ID/exec``."""
    return {
        "AttachStdout": True,
        "AttachStderr": True,
        "Cmd": list(hook.command),
        "Env": [f"{name}={value}" for name, value in hook.environment.items()],
        "Privileged": hook.privileged,
        "User": hook.user,
        "WorkingDir": hook.working_dir,
    }


def check_hooks(task: Task, forbidden: frozenset[str]) -> None:
    """Check the commands that run in a container against ``stackd --forbid``.

    Raises:
        PermissionDenied: this node forbids privileged ones.
    """
    extensions = extensions_of(task.spec)
    for kind, hooks in (("post_start", extensions.post_start), ("pre_stop", extensions.pre_stop)):
        if "privileged" in forbidden and any(hook.privileged for hook in hooks):
            raise PermissionDenied(
                f"this node forbids privileged {kind} hooks (stackd --forbid privileged): remove "
                "privileged from the hook, or keep the service off this node with a placement "
                "constraint"
            )


async def last_lines(engine: Engine, task: Task) -> str:
    """Return the last lines that the container of a task has printed, "" if they cannot be read."""
    output = b""
    with contextlib.suppress(ClusterError):  # its log driver may not support reading
        async for lines in read_log(engine, task, LogOptions(tail=_SHOWN_LINES)):
            output += b"".join(line.data for line in lines)
    return shown_lines(output)


def read_log(engine: Engine, task: Task, options: LogOptions) -> AsyncGenerator[list[LogLine]]:
    """Iterate over the log of a task's container; the lines of a step count as its task's."""
    tty = task.spec.container.tty
    return engine.read_log(task.container_name, owner_of(task.id), options, has_terminal=tty)


def shown_lines(output: bytes) -> str:
    """Return the end of some output in one line, without colours and control characters."""
    text = _TERMINAL_CODE.sub("", output[-_READ_BYTES:].decode(errors="replace"))
    lines = [_printable(line) for line in text.splitlines()]
    return " | ".join([line for line in lines if line][-_SHOWN_LINES:])[-_SHOWN_CHARACTERS:]


def first_and_last_lines(output: str) -> str:
    """Return `shown_lines` after the first line: a program's complaint precedes its usage text."""
    first, _, rest = output.lstrip().partition("\n")
    parts = (shown_lines(part.encode(errors="replace")) for part in (first[:_FIRST_LINE], rest))
    return " | ".join(filter(None, parts))


def _printable(line: str) -> str:
    return " ".join("".join(one if one.isprintable() else " " for one in line).split())
