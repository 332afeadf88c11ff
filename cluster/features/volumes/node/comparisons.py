"""Compares a project's files with a volume of this node, to show what a deployment would change.

No manager has checked the client's request, so it is unpacked within limits, and in a thread.
"""

import asyncio
import zlib
from pathlib import Path
from typing import Final

import msgspec

from cluster.errors import InvalidArgument
from cluster.executor.fills import volume_files
from cluster.features.volumes.node.files import in_thread
from cluster.features.volumes.node.handlers import Action, Received, streaming
from cluster.features.volumes.node.programs import Send
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.features.volumes.steps import Compare
from stack.engine_api.file_comparison import Comparison
from stack.engine_api.project_files import Archive, unpack_archive

MOST_MIB: Final = 64
"""The largest size of a request's archive, once it is decompressed."""

MOST_ENTRIES: Final = 200_000
AT_ONCE: Final = 2
"""So many comparisons run at a time: they must leave threads and memory for backups."""


class _Request(msgspec.Struct, rename="pascal"):
    archive: bytes
    only_names: bool = False  # the archive has no digests, and only `removed` is asked for


class Comparisons:
    """The comparisons of one node."""

    def __init__(self, steps: VolumeSteps) -> None:
        """Compare with the volumes that `steps` works on."""
        self._steps = steps
        self._turns = asyncio.Semaphore(AT_ONCE)
        self.action: Action = streaming(Compare, self._compare)

    async def _compare(self, step: Compare, received: Received, _: Send) -> Comparison:
        async with self._turns:
            body = b"".join([chunk async for chunk in received])
            root = await self._steps.root(step.volume)
            work = asyncio.ensure_future(in_thread(_compared, root, body, step.path))
            try:
                return await asyncio.shield(work)
            finally:  # the thread runs on if the client hangs up, so keep the semaphore until then
                await asyncio.wait({work})


def _compared(root: Path, body: bytes, path: str) -> Comparison:
    with InvalidArgument.wraps("Archive", ValueError, zlib.error, RecursionError):
        request = msgspec.json.decode(body, type=_Request)
        archive = _archive_in(request.archive)
    if request.only_names:
        return volume_files.compare_names(root, archive, path)
    return volume_files.compare(root, archive, path)


def _archive_in(packed: bytes) -> Archive:
    stream = zlib.decompressobj()
    data = stream.decompress(packed, MOST_MIB << 20)
    if not stream.eof:
        raise ValueError(f"it is incomplete, or takes more than {MOST_MIB} MiB")
    return unpack_archive(data, MOST_ENTRIES)
