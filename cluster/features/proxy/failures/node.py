"""Counts the latest requests of a task of the proxy, when `leader` asks."""

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from cluster.executor.executor import DockerExecutor
from cluster.features.proxy.failures.rules import RequestCounts
from cluster.model.ids import TaskId
from cluster.model.messages.node_step import NodeStep
from cluster.model.units import MIB_BYTES
from cluster.system.durable_files import closing_descriptor
from stack.engine_api.proxy import MEMORY_DIRECTORY, SAMPLE_NAME

_MAX_FILES: Final = 2
_MAX_FILE_BYTES: Final = MIB_BYTES
"""Caddy keeps no more than this."""

_CLIENT_HAS_LEFT: Final = (0, 499)
"""The statuses of requests that count neither way. As successes they would hide an overload, and
as failures they would be false alarms for long polling."""


class CountRequests(NodeStep, frozen=True, kw_only=True, tag="count-proxy-requests"):
    """Asks for the `Sample` of the requests that have ended after a time of the node's clock."""

    task_id: TaskId
    after_s: float = 0.0


class Sample(msgspec.Struct):
    """The counts by the path of each route's file, and when the last request has ended."""

    routes: dict[str, RequestCounts] = {}
    last_s: float = 0.0


class _Request(msgspec.Struct):
    ts: float
    status: int
    route: str
    path: str


async def count_requests(
    executor: DockerExecutor,
    step: CountRequests,
    _: AsyncIterator[bytes],
    send: Callable[[bytes], Awaitable[None]],
) -> None:
    """Carry out the step. An outdated proxy may keep no sample, which counts as an empty one."""
    sample = Sample()
    for container in executor.running([step.task_id]):
        directory = Path(f"/proc/{container.pid}/root{MEMORY_DIRECTORY}")
        sample = await asyncio.to_thread(read_sample, directory, step.after_s)
    await send(msgspec.json.encode(sample))


def read_sample(directory: Path, after_s: float) -> Sample:
    """Count the requests in the files of a directory, from the newest back to a time."""
    sample = Sample()
    for request in _newest_first(directory):
        sample.last_s = sample.last_s or request.ts
        if request.ts <= after_s:
            break
        if request.status not in _CLIENT_HAS_LEFT:
            counts = sample.routes.setdefault(request.route, RequestCounts())
            counts.count(request.status, request.path)
    return sample


def _newest_first(directory: Path) -> Iterator[_Request]:
    with suppress(OSError):  # the container has ended, or Caddy has just renamed a file
        # The current file sorts after those that have a time in their name.
        for path in sorted(directory.glob(f"{SAMPLE_NAME}*.log"), reverse=True)[:_MAX_FILES]:
            for line in reversed(_read(path).splitlines()):
                with suppress(msgspec.DecodeError):
                    yield msgspec.json.decode(line, type=_Request)


def _read(path: Path) -> bytes:
    """Read a container's file, which could be a link or a pipe."""
    with closing_descriptor(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)) as file:
        return os.read(file, _MAX_FILE_BYTES)
