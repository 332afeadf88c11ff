"""Reads log files in blocks of whole lines, and compresses such blocks; everything here blocks.

A compressed log is a series of small gzip members. Any gzip program reads it, and after a damaged
member the reader continues with the next one.
"""

import os
import zlib
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

BLOCK_BYTES: Final = 64 << 10
"""Damage to a compressed file costs the block that it hits. Smaller blocks compress worse."""

LONGEST_ENTRY_BYTES: Final = 128 << 10
"""The engine's longest line: 16 KiB of text in which every byte is escaped, and attributes."""

_LEVEL: Final = 3  # twice as fast as the default, for files that are a fifth larger
_GZIP: Final = 16 + zlib.MAX_WBITS
_MEMBER_START: Final = b"\x1f\x8b\x08"
_INPUT_BYTES: Final = 16 << 10  # most members are smaller
_UNCHECKED_BYTES: Final = 4 * BLOCK_BYTES  # a larger member is passed on before its checksum


class LogFile(NamedTuple):
    """An open file, and the part of it to read: a live log goes on growing."""

    descriptor: int
    is_compressed: bool
    end: int
    start: int = 0


def blocks_of(files: Iterable[LogFile]) -> Iterator[bytes]:
    """Yield the lines of files in blocks, each of which is empty or ends with a line feed."""
    for file in files:
        rest = b""
        for chunk in _decompressed(file) if file.is_compressed else _plain(file):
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


def compressed(blocks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield a gzip member for each block."""
    for block in blocks:
        yield zlib.compress(block, _LEVEL, _GZIP)


def _plain(file: LogFile) -> Iterator[bytes]:
    for offset in range(file.start, file.end, BLOCK_BYTES):
        yield os.pread(file.descriptor, min(BLOCK_BYTES, file.end - offset), offset)


def _decompressed(file: LogFile) -> Iterator[bytes]:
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
            start = _next_member(file, start + 1)


def _next_member(file: LogFile, offset: int) -> int:
    """Return where the next member seems to begin, or the end of the file."""
    for at in range(offset, file.end, BLOCK_BYTES):
        found = os.pread(file.descriptor, BLOCK_BYTES + len(_MEMBER_START), at).find(_MEMBER_START)
        if found >= 0:
            return at + found
    return file.end
