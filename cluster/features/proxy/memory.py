"""Lets the reverse proxy keep its memory beside a greedy container, on the proxy's node.

The node sets two values in the kernel, because the proxy's service can have neither:

- ``memory.min`` keeps Caddy's code in memory. The engine offers only ``memory.low``, which the
  kernel gives up before it kills a process. The proxy would then wait for its disk at each request.
- A negative OOM score has other processes killed first. With that score in its service, the proxy
  would not start on an engine without CAP_SYS_RESOURCE, as inside LXC.

Some kernels take code in spite of ``memory.min``, so the node also locks Caddy's program in memory.
"""

import asyncio
import mmap
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final, NoReturn

from cluster.features.interface import NodeContext
from cluster.model.ids import TaskId
from cluster.model.stack import stack_of
from cluster.model.tasks.observed_container import RunningContainer
from cluster.model.tasks.task import Task
from cluster.model.units import MIB_BYTES
from cluster.system.control_groups import group_directories, group_mounts
from cluster.system.locked_code import lock_program
from stack.engine_api.proxy import SERVICE, STACK

PROTECTED_BYTES: Final = 96 * MIB_BYTES
"""This holds Caddy's code and its usual heap. Our settings for ``system.slice`` include it."""

OOM_SCORE: Final = -250
"""The kernel counts the proxy as smaller by a quarter of the host's memory. With a lower score, it
would kill a database when a flood of requests has made the proxy itself the greedy container."""

_PERIOD_S: Final = 10.0
"""The values are set again and again, because a reload of systemd resets a control group."""


async def keep_protected(node: NodeContext) -> NoReturn:
    """Protect the node's replicas of the proxy until cancelled."""
    locked: list[mmap.mmap] = []
    while True:
        await asyncio.sleep(_PERIOD_S)
        replicas = replicas_among(node.agent.tasks.values())
        containers = list(node.executor.running(replicas))
        if containers or locked:
            locked = await asyncio.to_thread(protect_all, containers, locked)


def replicas_among(tasks: Iterable[Task]) -> list[TaskId]:
    """Return the tasks of the proxy; no deploy token can make a service of its stack."""
    named = (task for task in tasks if task.service_name == SERVICE)
    return [task.id for task in named if stack_of(task.service_labels) == STACK]


def protect_all(
    containers: Iterable[RunningContainer], locked: Iterable[mmap.mmap]
) -> list[mmap.mmap]:
    """Protect containers, and return the locks of their programs, which replace the earlier ones.

    A lock is renewed each time, because a container may have started with a script.
    """
    renewed = []
    for container in containers:
        protect(container)
        lock = lock_program(container.pid, PROTECTED_BYTES)
        if lock is not None:
            renewed.append(lock)
    for lock in locked:
        lock.close()
    return renewed


def protect(container: RunningContainer) -> None:
    """Set the values that the host allows, and leave those that an administrator has set."""
    with suppress(OSError):  # the container has just ended
        for group in _own_groups(container):
            _replace_default(group / "memory.min", PROTECTED_BYTES)
            for pid in (group / "cgroup.procs").read_text().split():
                _replace_default(Path(f"/proc/{pid}/oom_score_adj"), OOM_SCORE)


def _own_groups(container: RunningContainer) -> set[Path]:
    """Return a container's control groups; none if another process has got its number."""
    mounts = group_mounts(Path("/proc/self/mountinfo").read_text(errors="replace"))
    groups = Path(f"/proc/{container.pid}/cgroup").read_text(errors="replace")
    directories = group_directories(mounts, groups, container.container_id).values()
    return {Path(directory) for directory in directories if container.container_id in directory}


def _replace_default(file: Path, value: int) -> None:
    with suppress(OSError):  # this kernel lacks the setting, or does not allow the value
        if file.read_text().strip() == "0":
            file.write_text(str(value))
