"""Reads log files in blocks of whole lines, and compresses such blocks; everything here blocks.

A compressed log is a series of small gzip members. Any gzip program reads it, and after a damaged
member the reader continues with the next one. The first member has no content, and a comment in
its header.
"""

import os
import zlib
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

BLOCK_BYTES: Final = 64 << 10
"""Damage to a compressed file costs the block that it hits. Smaller blocks compress worse."""

LONGEST_ENTRY_BYTES: Final = 128 << 10
"""The engine's longest line: 16 KiB of text in which every byte is escaped, and attributes."""

_LEVEL: Final = 3  # twice as fast as the default, for files that are a fifth larger
_GZIP: Final = 16 + zlib.MAX_WBITS
_MEMBER_START: Final = b"\x1f\x8b\x08"
_COMMENT_HEADER: Final = _MEMBER_START + b"\x10\0\0\0\0\0\xff"  # RFC 1952, with the flag FCOMMENT
_EMPTY_CONTENT: Final = b"\x03\0" + bytes(8)  # an empty last block, its checksum and its size
_INPUT_BYTES: Final = 16 << 10  # most members are smaller
_UNCHECKED_BYTES: Final = 4 * BLOCK_BYTES  # a larger member is passed on before its checksum


class LogFile(NamedTuple):
    """An open file, and the part of it to read: a live log goes on growing."""

    descriptor: int
    is_compressed: bool
    end: int
    start: int = 0


def blocks_of(files: Iterable[LogFile], on_damage: Callable[[], None]) -> Iterator[bytes]:
    """Yield the lines of files in blocks, each of which is empty or ends with a line feed.

    `on_damage` is called for each lost member, and for zeros, which the engine never writes.
    """
    for file in files:
        rest = b""
        for chunk in _decompressed(file, on_damage) if file.is_compressed else _plain(file):
            if b"\0" in chunk:
                on_damage()
            cut = chunk.rfind(b"\n") + 1
            if cut:
                yield rest + chunk[:cut]
                rest = chunk[cut:]
            else:  # a power failure may leave megabytes of zeros
                rest = (rest + chunk)[-LONGEST_ENTRY_BYTES:]
                yield b""
        if rest:
            yield rest + b"\n"


def last_bytes(files: list[LogFile], size_bytes: int) -> list[LogFile]:
    """Return the files that hold the last so many bytes of a log; compressed ones stay whole."""
    chosen = []
    for file in reversed(files):
        if size_bytes > 0:
            start = 0 if file.is_compressed else max(0, file.end - size_bytes)
            chosen.append(file._replace(start=start))
        size_bytes -= file.end
    return chosen[::-1]


def compressed(comment: bytes, blocks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield a gzip member with a comment, which must have no zeros, and then one for each block."""
    yield _COMMENT_HEADER + comment + b"\0" + _EMPTY_CONTENT
    for block in blocks:
        yield zlib.compress(block, _LEVEL, _GZIP)


def comment_of(path: Path) -> bytes:
    """Return the comment of a file from `compressed`; it has no checksum."""
    with path.open("rb") as file:
        return file.read(BLOCK_BYTES).removeprefix(_COMMENT_HEADER).partition(b"\0")[0]


def _plain(file: LogFile) -> Iterator[bytes]:
    for offset in range(file.start, file.end, BLOCK_BYTES):
        yield os.pread(file.descriptor, min(BLOCK_BYTES, file.end - offset), offset)


def _decompressed(file: LogFile, on_damage: Callable[[], None]) -> Iterator[bytes]:
    """Yield the content of all members that are intact."""
    start = 0
    while start < file.end:
        member = zlib.decompressobj(_GZIP)
        offset = start
        content = b""
        try:
            while not member.eof:
                data = member.unconsumed_tail
                if not data:
                    data = os.pread(file.descriptor, _INPUT_BYTES, offset)
                    offset += len(data)
                more = member.decompress(data, _UNCHECKED_BYTES)
                if not (data or more):
                    break
                content += more
                if len(content) >= _UNCHECKED_BYTES:
                    yield content
                    content = b""
        except zlib.error:
            pass
        if member.eof:
            yield content
            start = offset - len(member.unused_data)
        else:
            on_damage()
            start = _next_member(file, start + 1)


def _next_member(file: LogFile, offset: int) -> int:
    """Return where the next member seems to begin, or the end of the file."""
    for at in range(offset, file.end, BLOCK_BYTES):
        found = os.pread(file.descriptor, BLOCK_BYTES + len(_MEMBER_START), at).find(_MEMBER_START)
        if found >= 0:
            return at + found
    return file.end
