"""Serves one off-site repository to a worker for one step, and lets it add one backup at most.

`node.relay` is the worker's end. The worker has the repository's key, so forbidding it to delete
files is not enough: a false index would hide good data from restores and from pruning, and false
snapshots would push the true ones out. Packs need no check, as only an index makes them count.

In restic's format, a *blob* is a piece of data, a *pack* is a file of blobs, and an *index* says
which pack has which blob.
"""

import asyncio
import hashlib
import io
import re
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

import aiohttp
import msgspec

from cluster.errors import FailedPrecondition, PermissionDenied
from cluster.features.backups.leader.repository_files import RepositoryFiles, open_files
from cluster.features.backups.node.relay import Head, receive_body, send_message
from cluster.features.backups.node.restic import STALL_S, Restic, is_snapshot
from cluster.features.volumes.node.files import in_thread
from cluster.model.volumes.offsite import Destination, OffsiteSnapshot
from cluster.rpc.running_request import RunningRequest

SCRATCH: Final = "relay"
"""The directory for temporary files, below the state directory; they are encrypted."""

_LISTED: Final = ("keys/", "index/", "snapshots/")
_FILE: Final = re.compile(r"config|(keys|index|snapshots|data)/[0-9a-f]{64}")
_MOST_BYTES: Final = {"data": 128 << 20, "index": 128 << 20, "snapshots": 2048}
_SMALLEST_BLOB_BYTES: Final = 69  # in a pack, with its entry in the header
_SHOWN_PATH_CHARACTERS: Final = 80  # a worker chooses the path, and no valid one is longer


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


class _File(NamedTuple):
    path: str
    data: bytes


class _Relay:
    """Answers the requests of one step.

    `local` is a temporary repository with the same key, in which restic reads each new index and
    snapshot before it is stored.
    """

    def __init__(
        self,
        request: RunningRequest,
        files: RepositoryFiles,
        restic: Restic,
        local: Destination,
        new: OffsiteSnapshot | None,
    ) -> None:
        self._request = request
        self._files = files
        self._restic = restic
        self._local = local
        self._new = new
        self._snapshot: _File | None = None  # stored last, so that a failed step leaves none
        self._old_blobs: bytes | None = None  # the repository's list, read when first needed
        self._unlisted_blobs = 0  # an upper bound for the blobs received but in no index yet

    async def run(self) -> None:
        received = self._request.chunks()
        async for encoded in received:
            head = msgspec.msgpack.decode(encoded, type=Head)
            self._check_head(head)
            answer = await self._answer(head.path, await receive_body(received, head))
            await send_message(self._request.send, head.path, answer)
        if self._new is not None:
            if self._snapshot is None:
                raise PermissionDenied("it has sent no snapshot")
            async with asyncio.timeout(STALL_S):
                await self._files.write(self._snapshot.path, self._snapshot.data)

    def _check_head(self, head: Head) -> None:
        """Refuse a path that no repository has, and more data than the worker may write there."""
        kind = head.path.partition("/")[0]
        most_bytes = _MOST_BYTES.get(kind, 0) if self._new else 0
        is_known = _FILE.fullmatch(head.path) or head.path in _LISTED
        if not is_known or head.size_bytes > most_bytes:
            shown = head.path[:_SHOWN_PATH_CHARACTERS]
            raise PermissionDenied(f"it sends {head.size_bytes} bytes to {shown!r}")

    async def _answer(self, path: str, data: bytes) -> bytes:
        """List a directory, read a file, or add a file if the request has `data`."""
        async with asyncio.timeout(STALL_S):
            if path in _LISTED:
                sizes = await self._files.sizes(path.removesuffix("/"))
                listing = [{"name": name, "size": size} for name, size in sizes.items()]
                return msgspec.json.encode(listing)
            if not data:
                return await self._files.read(_stored_path(path))
            await self._add(path, data)
            return b""

    async def _add(self, path: str, data: bytes) -> None:
        """Check a new pack, index or snapshot, and store it; a snapshot is held back."""
        kind, _, name = path.partition("/")
        # As a file is named after its content, it can only ever be replaced by itself.
        if (await in_thread(hashlib.sha256, data)).hexdigest() != name:
            raise PermissionDenied(f"{path} is not named after its content")
        if kind == "snapshots":
            shown = await self._inspect(path, data, "cat", "snapshot", name)
            if not (self._new and is_snapshot(shown, self._new)):
                raise PermissionDenied(f"{path} is not the snapshot that was ordered")
            self._snapshot = _File(path, data)
            return
        if kind == "index":
            await self._check_index(await self._inspect(path, data, "list", "blobs"))
        else:
            self._unlisted_blobs += len(data) // _SMALLEST_BLOB_BYTES
        await self._files.write(_stored_path(path), data)

    async def _check_index(self, blobs: bytes) -> None:
        """Check the `blobs` of an index, one on each line: they must be new, and fit the packs."""
        self._unlisted_blobs -= blobs.count(b"\n")
        if not blobs or self._unlisted_blobs < 0:
            raise PermissionDenied("its index does not list the data that it has sent")
        if self._old_blobs is None:
            self._old_blobs = await self._restic.blobs()
        if await in_thread(_share_a_line, blobs, self._old_blobs):
            raise PermissionDenied("its index lists data that the repository has already")

    async def _inspect(self, path: str, data: bytes, *command: str) -> bytes:
        """Return what restic prints about a repository that has only this file."""
        top = Path(self._local.url)
        copied = {path: data}
        if not (top / "config").exists():
            keys = (f"keys/{name}" for name in await self._files.sizes("keys"))
            for needed in filter(_FILE.fullmatch, ("config", *keys)):
                copied[needed] = await self._files.read(needed)
        for file, content in copied.items():
            (top / file).parent.mkdir(exist_ok=True)
            await in_thread((top / file).write_bytes, content)
        try:
            return await Restic(self._local, top).inspect(*command)
        except FailedPrecondition as error:
            raise PermissionDenied(f"restic cannot read {path}: {error}") from None
        finally:
            (top / path).unlink()


def _stored_path(path: str) -> str:
    """Return where a file is in the repository; packs are in directories by their first byte."""
    kind, _, name = path.partition("/")
    return f"data/{name[:2]}/{name}" if kind == "data" else path


def _share_a_line(few: bytes, many: bytes) -> bool:
    lines = set(io.BytesIO(few))
    return any(line in lines for line in io.BytesIO(many))  # unlike isdisjoint, it frees the GIL
