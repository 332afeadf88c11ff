"""Serves one off-site repository to a worker for one step, and lets it add one backup at most.

`node.relay` is the worker's end. The worker has the repository's key, so it is not enough that it
cannot delete: a false index would hide good data from restores and from pruning, and false
snapshots would push the true ones out. Packs need no check, as only an index makes them count.
"""

import asyncio
import hashlib
import io
import re
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import aiohttp
import msgspec

from cluster.errors import FailedPrecondition, PermissionDenied
from cluster.features.backups.leader.repository_files import RepositoryFiles, open_files
from cluster.features.backups.node.relay import Head, receive_body, send_message
from cluster.features.backups.node.restic import STALL_S, Restic, is_snapshot
from cluster.features.volumes.node.files import in_thread
from cluster.model.offsite import Destination, OffsiteSnapshot
from cluster.rpc.running_request import RunningRequest

SCRATCH: Final = "relay"
"""The directory for temporary files, below the state directory; they are encrypted."""

_LISTED: Final = ("keys/", "index/", "snapshots/")
_FILE: Final = re.compile(r"config|(keys|index|snapshots|data)/[0-9a-f]{64}")
_MOST_BYTES: Final = {"data": 128 << 20, "index": 128 << 20, "snapshots": 2048}
_SMALLEST_BLOB_BYTES: Final = 69  # in a pack, with its entry in the header


async def relay(
    request: RunningRequest, repository: Destination, new: OffsiteSnapshot | None, state_dir: Path
) -> None:
    """Answer a worker until its step has ended; it must add the snapshot `new`, or may only read.

    Raises:
        ClusterError: the step or the destination has failed, or the worker has asked for more.
    """
    restic = Restic(repository, state_dir)
    (state_dir / SCRATCH).mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        with tempfile.TemporaryDirectory(dir=state_dir / SCRATCH) as scratch:
            async with open_files(repository, Path(scratch)) as files:
                local = Destination(url=scratch, password=repository.password)
                await _Relay(request, files, restic, local, new).run()
    except (PermissionDenied, msgspec.DecodeError) as error:
        raise restic.error(f"node {request.node_name} was refused: {error}") from None
    except (OSError, aiohttp.ClientError) as error:
        raise restic.error(str(error) or "it has stopped responding") from None


@dataclass(eq=False, repr=False)
class _Relay:
    request: RunningRequest
    files: RepositoryFiles
    restic: Restic
    local: Destination  # a repository with the same key, in which restic reads a new file first
    new: OffsiteSnapshot | None
    snapshot: tuple[str, bytes] | None = None  # stored last, so that a failed step leaves none
    old_blobs: bytes | None = None
    unlisted_blobs: int = 0  # at most so many were sent and are in no index yet

    async def run(self) -> None:
        received = self.request.chunks()
        async for encoded in received:
            head = msgspec.msgpack.decode(encoded, type=Head)
            most_bytes = _MOST_BYTES.get(head.path.partition("/")[0], 0) if self.new else 0
            is_known = _FILE.fullmatch(head.path) or head.path in _LISTED
            if not is_known or head.size_bytes > most_bytes:
                raise PermissionDenied(f"it sends {head.size_bytes} bytes to {head.path[:80]!r}")
            answer = await self._answer(head.path, await receive_body(received, head))
            await send_message(self.request.send, head.path, answer)
        if self.new is not None:
            if self.snapshot is None:
                raise PermissionDenied("it has sent no snapshot")
            async with asyncio.timeout(STALL_S):
                await self.files.write(*self.snapshot)

    async def _answer(self, path: str, data: bytes) -> bytes:
        kind, _, name = path.partition("/")
        stored = f"data/{name[:2]}/{name}" if kind == "data" else path
        async with asyncio.timeout(STALL_S):
            if path in _LISTED:
                sizes = await self.files.sizes(kind)
                return msgspec.json.encode([{"name": one, "size": sizes[one]} for one in sizes])
            if not data:
                return await self.files.read(stored)
            # so a file can only ever be replaced by itself
            if (await in_thread(hashlib.sha256, data)).hexdigest() != name:
                raise PermissionDenied(f"{path} is not named after its content")
            if kind == "snapshots":
                shown = await self._inspect(path, data, "cat", "snapshot", name)
                if not (self.new and is_snapshot(shown, self.new)):
                    raise PermissionDenied(f"{path} is not the snapshot that was ordered")
                self.snapshot = path, data
                return b""
            if kind == "index":
                await self._check_index(await self._inspect(path, data, "list", "blobs"))
            else:
                self.unlisted_blobs += len(data) // _SMALLEST_BLOB_BYTES
            await self.files.write(stored, data)
            return b""

    async def _check_index(self, blobs: bytes) -> None:
        self.unlisted_blobs -= blobs.count(b"\n")
        if not blobs or self.unlisted_blobs < 0:
            raise PermissionDenied("its index does not list the data that it has sent")
        if self.old_blobs is None:
            self.old_blobs = await self.restic.blobs()
        if await in_thread(_share_a_line, blobs, self.old_blobs):
            raise PermissionDenied("its index lists data that the repository has already")

    async def _inspect(self, path: str, data: bytes, *command: str) -> bytes:
        """Return what restic prints about a repository that has only this file."""
        top = Path(self.local.url)
        copied = {path: data}
        if not (top / "config").exists():
            keys = (f"keys/{name}" for name in await self.files.sizes("keys"))
            for one in filter(_FILE.fullmatch, ("config", *keys)):
                copied[one] = await self.files.read(one)
        for one, content in copied.items():
            (top / one).parent.mkdir(exist_ok=True)
            await in_thread((top / one).write_bytes, content)
        try:
            return await Restic(self.local, top).inspect(*command)
        except FailedPrecondition as error:
            raise PermissionDenied(f"restic cannot read {path}: {error}") from None
        finally:
            (top / path).unlink()


def _share_a_line(few: bytes, many: bytes) -> bool:
    lines = set(io.BytesIO(few))
    return any(line in lines for line in io.BytesIO(many))  # unlike isdisjoint, it frees the GIL
