"""Divides large files into segments and blocks, and computes their digests.

A *block* is the unit in which changes are sent and stored. A *segment* is a fixed number of blocks,
and the unit that is held in memory. The digest of a segment is that of its blocks' digests, so it
can be renewed without reading the blocks that have not changed. A file counts as padded with zeros,
and a segment that has only zeros is left out everywhere: holes may be terabytes.

`mirror_digests` keeps the digests at the source, and `block_store` the blocks at the target.
"""

import hashlib
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Annotated, Final, NamedTuple

import msgspec

from cluster.features.volumes.node.files import next_data
from cluster.system.durable_files import pwrite_all

LARGE_BYTES: Final = 8 * 1024 * 1024
"""A file of this size is large. Smaller ones cost less to store whole than to keep track of."""

BLOCK_BYTES: Final = 8192
"""The page size of PostgreSQL, and a multiple of the block size of file systems."""

SEGMENT_BLOCKS: Final = 2048
SEGMENT_BYTES: Final = SEGMENT_BLOCKS * BLOCK_BYTES
DIGEST_BYTES: Final = 16
"""So much of a block's SHA-256 is kept."""

ZERO_DIGEST: Final = bytes(DIGEST_BYTES)
"""Stands for a block that has only zeros."""

ZERO_DIGESTS: Final = ZERO_DIGEST * SEGMENT_BLOCKS
_READ_BLOCKS: Final = 8  # so few stay in the processor's cache, and need no fresh pages
_ZERO_BLOCK: Final = bytes(BLOCK_BYTES)

Position = Annotated[int, msgspec.Meta(ge=0, lt=SEGMENT_BLOCKS)]
"""The number of a block within its segment."""

SegmentNumber = Annotated[int, msgspec.Meta(ge=0, lt=2**62 // SEGMENT_BYTES)]
SegmentDigest = Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]


class Blocks(msgspec.Struct, array_like=True, frozen=True):
    """Some blocks of one segment; `data` has them one after the other."""

    positions: list[Position]
    data: bytes

    def __post_init__(self) -> None:
        if len(self.data) != len(self.positions) * BLOCK_BYTES:
            raise ValueError("the blocks do not match their positions")


class Run(NamedTuple):
    """Consecutive numbers in a list: the index of the first one, its value, and how many."""

    at: int
    first: int
    length: int


def runs_in(numbers: Sequence[int]) -> Iterator[Run]:
    """Yield the runs of a list, so that neighbouring blocks are read or written at once."""
    start = 0
    for end in range(1, len(numbers) + 1):
        if end == len(numbers) or numbers[end] != numbers[end - 1] + 1:
            yield Run(start, numbers[start], end - start)
            start = end


def read_blocks(file: int, numbers: Sequence[int], offset: int = 0) -> bytes:
    """Return blocks of a file by their numbers, which count from `offset`."""
    parts = []
    for run in runs_in(numbers):
        length = run.length * BLOCK_BYTES
        data = os.pread(file, length, offset + run.first * BLOCK_BYTES)
        parts.append(data.ljust(length, b"\0"))
    return b"".join(parts)


def write_blocks(file: int, numbers: Sequence[int], data: bytes, offset: int = 0) -> None:
    """Write the blocks in `data` to a file at their numbers, which count from `offset`."""
    for run in runs_in(numbers):
        part = memoryview(data)[run.at * BLOCK_BYTES : (run.at + run.length) * BLOCK_BYTES]
        pwrite_all(file, part, offset + run.first * BLOCK_BYTES)


def with_blocks(digests: bytes, blocks: Blocks) -> bytes:
    """Return the digests of a segment's blocks after some of them were replaced."""
    renewed = bytearray(digests)
    _renew(renewed, blocks)
    return bytes(renewed)


def _renew(renewed: bytearray, blocks: Blocks) -> None:
    data = memoryview(blocks.data)
    for at, position in enumerate(blocks.positions):
        block = data[at * BLOCK_BYTES : (at + 1) * BLOCK_BYTES]
        digest = ZERO_DIGEST
        if not _ZERO_BLOCK.startswith(block):
            digest = hashlib.sha256(block).digest()[:DIGEST_BYTES]
        renewed[position * DIGEST_BYTES : (position + 1) * DIGEST_BYTES] = digest


def read_digests(
    file: int,
    number: int,
    positions: Iterable[int] = range(SEGMENT_BLOCKS),
    rest: bytes = ZERO_DIGESTS,
) -> bytes:
    """Return the digests of a segment's blocks; those outside `positions` come from `rest`."""
    wanted = sorted(positions)
    renewed = bytearray(rest)
    for start in range(0, len(wanted), _READ_BLOCKS):
        part = wanted[start : start + _READ_BLOCKS]
        _renew(renewed, Blocks(part, read_blocks(file, part, number * SEGMENT_BYTES)))
    return bytes(renewed)


def numbers_with_data(file: int) -> Iterator[int]:
    """Yield the numbers of a file's segments, except those that lie in a hole."""
    size = os.fstat(file).st_size
    offset = 0
    while (offset := next_data((file,), offset)) < size:
        number = offset // SEGMENT_BYTES
        yield number
        offset = (number + 1) * SEGMENT_BYTES


def read_segments(file: int) -> Iterator[tuple[int, bytes]]:
    """Read a whole file, and yield the number of each segment with the digests of its blocks."""
    for number in numbers_with_data(file):
        digests = read_digests(file, number)
        if digests != ZERO_DIGESTS:
            yield number, digests


def differing(digests: bytes, others: bytes) -> list[int]:
    """Return the positions of the blocks that differ between two versions of a segment."""
    return [
        start // DIGEST_BYTES
        for start in range(0, len(digests), DIGEST_BYTES)
        if digests[start : start + DIGEST_BYTES] != others[start : start + DIGEST_BYTES]
    ]


def segment_digest(digests: bytes) -> bytes:
    """Return the digest of a segment whose blocks have these digests."""
    return hashlib.sha256(digests).digest()


def content_digest(segments: Mapping[int, bytes]) -> bytes:
    """Return the digest of a large file's content from the digests of its segments, by number."""
    parts = (b"%d " % number + digest for number, digest in sorted(segments.items()))
    return hashlib.sha256(b"".join(parts)).digest()
