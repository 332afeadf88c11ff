"""Computes and checks the checksum at the end of a volume's tar archive.

The client and the nodes use it. ``tar`` reads such a file too, and ignores the last block.
"""

import hashlib
import re
from collections.abc import Iterable, Iterator
from typing import Final

TRAILER_BYTES: Final = 512
END_OF_TAR: Final = bytes(1024)
NO_CHECKSUM: Final = (
    "the data is incomplete, or not from `stack volume save`: its checksum is missing. Load an "
    "ordinary tar archive with --plain"
)
FIRST_FILL_LABEL: Final = "com.stackyard.first-fill"
"""On a volume that a deployment has made for a large path of its project."""
BEING_FILLED: Final = "is being filled"
"""The reason for which such a volume is held until all its files have arrived."""
_TRAILER_START: Final = b"stackyard volume 1 sha256 "
_TRAILER: Final = re.compile(rb"stackyard volume 1 sha256 ([0-9a-f]{64}) bytes (\d+)\n\0*")


class DamagedArchive(ValueError):
    """The data is incomplete or differs from what was written."""


class ArchiveWriter:
    """Computes the checksum of an archive."""

    def __init__(self) -> None:
        self.size = 0
        self._hash = hashlib.sha256()

    def add(self, data: bytes) -> None:
        """Count a chunk."""
        self.size += len(data)
        self._hash.update(data)

    def trailer(self) -> bytes:
        """Return the last block."""
        text = f"stackyard volume 1 sha256 {self._hash.hexdigest()} bytes {self.size}\n"
        return text.encode().ljust(TRAILER_BYTES, b"\0")


class ArchiveReader:
    """Checks an archive while it is read."""

    def __init__(self) -> None:
        self._written = ArchiveWriter()
        self._rest = b""

    def feed(self, data: bytes) -> bytes:
        """Take a chunk, and return what belongs to the tar archive so far."""
        pending = self._rest + data
        content = pending[:-TRAILER_BYTES]
        self._rest = pending[-TRAILER_BYTES:]  # it is the trailer if nothing follows
        self._written.add(content)
        return content

    def check(self) -> None:
        """Check the whole archive after its last chunk.

        Raises:
            DamagedArchive: it is incomplete, damaged, or none of ours.
        """
        if not is_trailer(self._rest):
            raise DamagedArchive(NO_CHECKSUM)
        if self._rest != self._written.trailer():
            raise DamagedArchive("the data is damaged: its checksum differs")


def is_trailer(block: bytes) -> bool:
    """Whether a block is the checksum of an archive."""
    return _TRAILER.fullmatch(block) is not None


def split_archives(chunks: Iterable[bytes], count: int) -> Iterator[tuple[int, bytes]]:
    """Split `count` concatenated archives: yield each chunk with the index of its archive.

    Raises:
        DamagedArchive: they are not all whole; that may be known only after the last chunk.
    """
    number = 0
    written = ArchiveWriter()
    rest = b""
    for chunk in chunks:
        pending = rest + chunk
        whole_blocks_end = len(pending) - len(pending) % TRAILER_BYTES
        data = pending[:whole_blocks_end]
        rest = pending[whole_blocks_end:]
        start = 0  # of the data that has not been yielded
        found = -1
        while (found := data.find(_TRAILER_START, found + 1)) >= 0:
            if found % TRAILER_BYTES or number == count:
                continue
            written.add(data[start:found])
            yield number, data[start:found]
            start = found
            if data.startswith(written.trailer(), found):  # else a file in the volume is an archive
                start += TRAILER_BYTES
                yield number, data[found:start]
                number += 1
                written = ArchiveWriter()
        written.add(data[start:])
        if number < count:
            yield number, data[start:]
    if number < count or written.size or rest:
        raise DamagedArchive("the data is incomplete or damaged: a checksum is missing")
