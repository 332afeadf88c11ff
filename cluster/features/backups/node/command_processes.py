"""Kills a dump command that is no longer wanted, which the engine's API cannot do.

A command in a container leads a process group. That group is not killed at once: the container's
first process would inherit the killed children, and PostgreSQL takes such a child for a crashed
backend, and drops all connections. So children go first, and their own parents collect them.
"""

import asyncio
import contextlib
import os
import signal
from pathlib import Path
from typing import Final

from cluster.engine.engine import Engine
from cluster.errors import ClusterError
from cluster.runtime.task_group import wait_at_most

_TIMEOUT_S: Final = 5.0
"""Neither a hanging engine nor a command that starts ever new children holds up the caller."""

_COLLECT_S: Final = 0.1  # a parent usually collects its killed child within this time


async def kill_command(engine: Engine, container_id: str, exec_id: str) -> None:
    """Kill a command of `Engine.execute` with its children, as far as that is possible."""

    async def kill() -> None:
        pid = await engine.exec_pid(exec_id)
        if container_id in await asyncio.to_thread(Path(f"/proc/{pid}/cgroup").read_text):
            await kill_group(pid)

    with contextlib.suppress(ClusterError, OSError):  # the command or its container has ended
        await wait_at_most(_TIMEOUT_S, kill())


async def kill_group(group_id: int) -> None:
    """Kill the processes of a group, each when it has no child left; return when all are gone."""
    while parents := await asyncio.to_thread(_parents_in, group_id):
        for pid in parents.keys() - parents.values():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        await asyncio.sleep(_COLLECT_S)


def _parents_in(group_id: int) -> dict[int, int]:
    """Return the parent of each process of a group."""
    parents = {}
    for directory in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has just ended
            after_name = (directory / "stat").read_bytes().rpartition(b")")[2]
            _state, parent, group, *_ = after_name.split()
            if int(group) == group_id:
                parents[int(directory.name)] = int(parent)
    return parents
