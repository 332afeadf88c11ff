"""Pairs each kind of step with its handler, and provides the helpers that handlers share."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

from cluster.engine.directory_trees import write_out
from cluster.errors import ClusterError, DiskFull
from cluster.executor.disks import measure, wait_full
from cluster.features.volumes.node.files import in_thread
from cluster.features.volumes.node.programs import Send
from cluster.model.messages.node_step import NodeStep
from cluster.runtime.log import log
from cluster.runtime.task_group import run_beside, wait_at_most

Received = AsyncIterator[bytes]

SYNC_PAUSE_S: Final = 0.1
"""What arrives in this time does not keep a disk busy for long."""


class Action(NamedTuple):
    """A kind of step and its handler; a result other than None is sent as JSON."""

    kind: type[NodeStep]
    handler: Callable[[Any, Received, Send], Awaitable[object]]


def plain[S: NodeStep](kind: type[S], handler: Callable[[S], Awaitable[object]]) -> Action:
    """Return the action of a handler that needs only its step."""
    return Action(kind, lambda step, _received, _send: handler(step))


def streaming[S: NodeStep](
    kind: type[S], handler: Callable[[S, Received, Send], Awaitable[object]]
) -> Action:
    """Return the action of a handler that also receives or sends data."""
    return Action(kind, handler)


async def stay(send: Send) -> None:
    """Say that a step has begun, and wait for the end of its request."""
    await send(b"begun")
    await asyncio.Event().wait()


async def clean_up(remove: Callable[[], object]) -> None:
    """Remove files in a thread; the next start removes what remains."""
    with log.warning_on(ClusterError, event="cannot clean up after a transfer"):
        await in_thread(remove)


async def syncing(directory: Path, work: Callable[[Path], Awaitable[None]]) -> None:
    """Write a directory to its disk while `work` fills it, to shorten the last sync."""
    is_done = asyncio.Event()

    async def fill() -> None:
        await work(directory)
        is_done.set()

    async def sync() -> None:
        await wait_at_most(SYNC_PAUSE_S, is_done.wait())
        while not is_done.is_set():
            await in_thread(write_out, directory)
            await wait_at_most(SYNC_PAUSE_S, is_done.wait())

    # Each sync is awaited to its end, as a later one would not report its error again.
    await run_beside(sync(), fill())


async def watch_room(directory: Path, volume: str) -> None:
    """Raise `DiskFull` when the disk of a directory is down to its reserve."""
    disk = await wait_full(await in_thread(measure, [str(directory)]), slack_bytes=0)
    raise DiskFull(
        f"the disk has no room for volume {volume} ({disk}): free disk space, or choose another"
        " node"
    )
