"""Reads the archive for ``stack volume load``, and adds a checksum to a plain tar archive.

So nodes know one kind of archive only, and unpack each with the same guards.
"""

import gzip
import io
import tarfile
import zlib
from collections.abc import Iterator
from typing import IO

from stack.console.command_context import now_s
from stack.engine_api.volume_archive import (
    END_OF_TAR,
    NO_CHECKSUM,
    TRAILER_BYTES,
    ArchiveWriter,
    DamagedArchive,
    is_trailer,
)

CHUNK_BYTES = 4 * 1024 * 1024


def saved_chunks(file: IO[bytes]) -> Iterator[bytes]:
    """Iterate over an archive of ``stack volume save``.

    Raises:
        DamagedArchive: before the first chunk, if it is a file that has no checksum.
    """
    if file.seekable():
        start = file.tell()
        file.seek(max(start, file.seek(0, io.SEEK_END) - TRAILER_BYTES))
        if not is_trailer(file.read(TRAILER_BYTES)):
            raise DamagedArchive(NO_CHECKSUM)
        file.seek(start)
    yield from iter(lambda: file.read(CHUNK_BYTES), b"")


def plain_chunks(file: io.BufferedReader) -> Iterator[bytes]:
    """Iterate over a tar archive, which may be compressed with gzip, and then over its checksum.

    Raises:
        DamagedArchive: it is none, or is cut off.
    """
    source = gzip.GzipFile(fileobj=file) if file.peek(1).startswith(b"\x1f") else file
    root = tarfile.TarInfo(".")  # as of a new volume, unless the archive describes its root too
    root.type, root.mode, root.mtime = tarfile.DIRTYPE, 0o755, int(now_s())
    written, end = ArchiveWriter(), b""
    try:
        data = source.read(CHUNK_BYTES)
        tarfile.TarInfo.frombuf(data[: tarfile.BLOCKSIZE], "utf-8", "surrogateescape")
        data = root.tobuf() + data
        while data:
            written.add(data)
            end = (end + data[-len(END_OF_TAR) :])[-len(END_OF_TAR) :]
            yield data
            data = source.read(CHUNK_BYTES)
    except tarfile.HeaderError:
        raise DamagedArchive(
            "the data is no tar archive, or an empty one: uncompress it first, unless gzip made it"
        ) from None
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise DamagedArchive(f"the compressed data is damaged: {error}") from None
    if is_trailer(end[-TRAILER_BYTES:]):
        raise DamagedArchive("the archive is from `stack volume save`: load it without --plain")
    if end != END_OF_TAR or written.size % tarfile.BLOCKSIZE:
        raise DamagedArchive("the data is incomplete: the end of the tar archive is missing")
    yield written.trailer()
