"""Sends large files between nodes block by block; the rest of a volume is sent afterwards.

For a backup, the source describes its large files. The target takes over the segments that its
previous backup has, and asks for each other one with the digests of the version that it has. The
source answers with the blocks that differ. So the source need not know what a target has, and the
target checks every segment against its digest. For a restore, all blocks are sent.

`segments` says what segments and blocks are. Each message is MessagePack, after its length.
"""

import contextlib
import hashlib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated, Any, Final, NamedTuple

import msgspec

from cluster.errors import FailedPrecondition, Unavailable
from cluster.features.backups.node import segments
from cluster.features.backups.node.block_store import Segment, SegmentWriter
from cluster.features.backups.node.large_files import LargeFile, create_empty, filling, write_list
from cluster.features.backups.node.mirror_digests import AUDIT_LISTINGS, MirrorDigests
from cluster.features.backups.node.segments import SEGMENT_BYTES, ZERO_DIGESTS, Blocks
from cluster.features.backups.node.stored_backup import LARGE_FILES, StoredBackup
from cluster.features.volumes.node.files import in_thread
from cluster.features.volumes.node.handlers import Received
from cluster.features.volumes.node.programs import Send
from cluster.runtime.task_group import run_beside

_LENGTH_BYTES: Final = 4
_PART_BYTES: Final = 1024 * 1024  # of a message, as it is sent
_LARGEST_MESSAGE_BYTES: Final = 4 * SEGMENT_BYTES  # enough to describe a file of 16 TiB
_ALL_DESCRIPTIONS_BYTES: Final = 2 * _LARGEST_MESSAGE_BYTES  # they are kept in memory


class _Request(msgspec.Struct, array_like=True, frozen=True):
    """Asks for the blocks of a segment that differ from `digests`, or without them from zeros."""

    file: Annotated[int, msgspec.Meta(ge=0)]  # its place among the descriptions
    number: int
    digests: bytes


class _Missing(NamedTuple):
    """A segment that the target lacks, and the earlier version that it has."""

    file: int
    number: int
    digest: bytes
    base: Segment | None


class Messages:
    """The messages that are exchanged with the step at the other end."""

    def __init__(self, received: Received, send: Send) -> None:
        self._received = received
        self._send = send
        self._buffer = bytearray()
        self.received_bytes = 0

    async def send(self, message: object) -> None:
        """Send a message."""
        encoded = msgspec.msgpack.encode(message)
        await self._send(len(encoded).to_bytes(_LENGTH_BYTES) + encoded[:_PART_BYTES])
        for start in range(_PART_BYTES, len(encoded), _PART_BYTES):
            await self._send(encoded[start : start + _PART_BYTES])

    async def receive(self, kind: Any) -> Any:
        """Return the next message, which must be of this type.

        Raises:
            ClusterError: it is invalid, or the other end has stopped.
        """
        length = int.from_bytes(await self._take(_LENGTH_BYTES))
        if length > _LARGEST_MESSAGE_BYTES:
            raise invalid_message("it is too long")
        try:
            return msgspec.msgpack.decode(await self._take(length), type=kind)
        except msgspec.DecodeError as error:
            raise invalid_message(str(error)) from None

    async def wait_for_end(self) -> None:
        """Return when the other end has stopped."""
        async for _ in self._received:
            pass

    async def _take(self, length: int) -> bytearray:
        while len(self._buffer) < length:
            part = await anext(self._received, None)
            if part is None:
                raise Unavailable("the other node has ended the transfer early")
            self._buffer += part
        self.received_bytes += length
        taken = self._buffer
        self._buffer = taken[length:]
        del taken[length:]
        return taken


async def send_changes(digests: MirrorDigests, other: Messages) -> None:
    """Send the large files of a mirror, as they were last listed, to `receive_changes`.

    Raises:
        ClusterError: the transfer has failed.
    """
    files = list(digests.files.items())
    await _send_descriptions([file for _, file in files], other)
    while isinstance(request := await other.receive(_Request | bool), _Request):
        if request.file >= len(files) or len(request.digests) not in (0, len(ZERO_DIGESTS)):
            raise invalid_message("it is no request for a segment")
        inode, file = files[request.file]
        if request.number not in file.segments:
            raise invalid_message("it asks for a segment that does not exist")
        others = request.digests or ZERO_DIGESTS
        await other.send(await in_thread(digests.changed_blocks, inode, request.number, others))
    has_arrived = request
    if not has_arrived:
        digests.distrust()
        raise FailedPrecondition("a large file differs from its checksums after the transfer")


def audit(basis: StoredBackup, run_id: str) -> bool:
    """Read a share of the segments that a run would build on, and return whether they are whole.

    The ID of the run draws the share. The run sends a damaged segment anew.
    """
    digests = set[bytes]()
    with contextlib.suppress(OSError):  # then no changed segment builds on it
        digests = {digest for file in basis.large_files() for digest in file.segments.values()}
    drawn = sorted(digests, key=lambda digest: hashlib.sha256(run_id.encode() + digest).digest())
    results = [basis.segment(digest).check() for digest in drawn[::AUDIT_LISTINGS]]
    return all(results)


async def receive_changes(incoming: Path, basis: StoredBackup | None, other: Messages) -> None:
    """Store the large files of a new backup, which shares what it can with `basis`.

    The list of the files is only written if all of them have their digests.

    Raises:
        ClusterError: the transfer has failed.
    """
    files = await _receive_descriptions(other)
    writer = await in_thread(SegmentWriter, incoming)
    missing = await in_thread(lambda: list(_link_unchanged(writer, files, basis)))

    async def ask() -> None:
        for segment in missing:
            digests = await in_thread(segment.base.digests) if segment.base else b""
            await other.send(_Request(segment.file, segment.number, digests))

    async def store() -> bool:
        has_arrived = True
        for segment in missing:
            changed = await other.receive(Blocks)
            has_arrived &= await in_thread(writer.add, segment.digest, segment.base, changed)
        return has_arrived

    has_arrived = await run_beside(store(), ask())
    if has_arrived:
        await in_thread(write_list, incoming / LARGE_FILES, files)
    await other.send(has_arrived)


async def send_whole(backup: StoredBackup, other: Messages) -> None:
    """Send the large files of a backup to `receive_whole`, whose caller finds any damage."""
    files = await in_thread(backup.readable_large_files)
    await _send_descriptions(files, other)
    for file in files:
        for digest in file.segments.values():
            await other.send(await in_thread(backup.segment(digest).read_or_zeros))


async def receive_whole(root: Path, other: Messages) -> None:
    """Create the large files of a backup below `root`; the caller checks the result."""

    def write(file: LargeFile, number: int, blocks: Blocks) -> None:
        with filling(root, file.names[0], file) as target:
            segments.write_blocks(target, blocks.positions, blocks.data, number * SEGMENT_BYTES)

    files = await _receive_descriptions(other)
    await in_thread(create_empty, root, files)
    for file in files:
        for number in file.segments:
            await in_thread(write, file, number, await other.receive(Blocks))


async def _send_descriptions(files: Sequence[LargeFile], other: Messages) -> None:
    for file in files:
        await other.send(file)
    await other.send(None)


async def _receive_descriptions(other: Messages) -> list[LargeFile]:
    files = []
    while file := await other.receive(LargeFile | None):
        if other.received_bytes > _ALL_DESCRIPTIONS_BYTES:
            raise invalid_message("it describes too many large files")
        files.append(file)
    return files


def _link_unchanged(
    writer: SegmentWriter, files: Sequence[LargeFile], basis: StoredBackup | None
) -> Iterator[_Missing]:
    """Take over the segments that `basis` has under any name, and yield the others."""
    earlier: dict[bytes, LargeFile] = {}
    if basis is not None:
        with contextlib.suppress(OSError):  # then changed segments are sent whole
            earlier = {name: file for file in basis.large_files() for name in file.names}
    seen = set()
    for place, file in enumerate(files):
        former = next((earlier[name].segments for name in file.names if name in earlier), {})
        for number, digest in file.segments.items():
            if digest in seen:
                continue
            seen.add(digest)
            if basis is not None and basis.segment(digest).is_sound():
                writer.link(basis.segment(digest))
            else:
                yield _Missing(place, number, digest, _base(basis, former.get(number)))


def _base(basis: StoredBackup | None, digest: bytes | None) -> Segment | None:
    """Return a segment of the previous backup, if a new version can build on it."""
    if basis is None or digest is None:
        return None
    segment = basis.segment(digest)
    try:
        segment.digests()
    except OSError:
        return None
    return segment if segment.is_sound() else None


def invalid_message(reason: str) -> FailedPrecondition:
    """Return the error for a message that no node of this release would send."""
    return FailedPrecondition(f"the other node has sent an invalid message: {reason}")
