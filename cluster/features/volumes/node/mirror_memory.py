"""Holds what one update of a mirror passes on to the next, in little memory.

A *mirror* is a local snapshot beside a volume (`mirror`). A *key* is a hash of the name, the inode,
the size and the times of a file or directory, so it changes with them.
"""

import struct
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from cluster.features.volumes.node.blocks import Blocks, joined
from cluster.features.volumes.node.file_contents import Maps

MAX_NOTED_FILES: Final = 100_000
"""After changes to more files, only their change times tell which: notes would take much memory."""

_KEY: Final = struct.Struct("=q")
_BUCKET_MASK: Final = 2**14 - 1  # a million keys make buckets of 500 bytes
_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")
_pack: Final = _KEY.pack


class KeySet:
    """A set of hashes that takes a fourth of the memory of a `set`."""

    def __init__(self, packed: bytes = b"") -> None:
        """Begin with the keys that `packed` of another set has returned."""
        self._buckets = defaultdict[int, bytearray](bytearray)
        for (key,) in _KEY.iter_unpack(packed):
            self.add(key)

    def add(self, key: int) -> None:
        """Add a key."""
        self._buckets[key & _BUCKET_MASK] += _pack(key)

    def __contains__(self, key: int) -> bool:
        bucket = self._buckets.get(key & _BUCKET_MASK)
        return bucket is not None and bucket.find(_pack(key)) >= 0

    def pass_on(self, key: int, other: KeySet) -> bool:
        """Add a key to another set if this one has it, in one call; return whether it has."""
        number = key & _BUCKET_MASK
        packed = _pack(key)
        if self._buckets[number].find(packed) < 0:
            return False
        other._buckets[number] += packed
        return True

    def packed(self) -> Iterable[bytearray]:
        """Return all keys, in pieces."""
        return self._buckets.values()


class _Head(msgspec.Struct, frozen=True):
    """The first line of the stored keys. If some are missing after it, their files are read."""

    boot_id: str
    doubted: set[bytes]


class Memory:
    """What is known about one mirror. Its files go by their inode in the mirror.

    Attributes:
        unchanged: the keys of the files that need not be read, and of the directories whose names
            and attributes the mirror has.
        doubted: directories below which `unchanged` proves nothing, until the next walk through
            all of the volume. A directory that is moved away and back has its former keys again,
            but the mirror has dropped its files.
        maps: those of the large files on XFS that the last update has looked at.
        written: the blocks that have changed since `Mirror.take_changes`, or None for a file that
            may differ anywhere. Nothing is noted until that is first called.
    """

    def __init__(self) -> None:
        self.unchanged = KeySet()
        self.doubted: set[bytes] = set()
        self.maps: dict[int, Maps] = {}
        self.written: dict[int, Blocks | None] | None = None

    def note(self, inode: int, blocks: Blocks | None) -> None:
        """Add to the blocks of a file that have changed."""
        if self.written is None:
            return
        before = self.written.get(inode, [])
        if before is None or blocks is None:
            self.written[inode] = None
        else:
            self.written[inode] = joined(before + blocks)
        if len(self.written) > MAX_NOTED_FILES:
            self.written = None

    def distrust(self) -> None:
        """Have the next update compare every file."""
        self.unchanged = KeySet()
        self.maps = {}

    def store(self, path: Path) -> None:
        """Write the keys to a file, for a later process until the host's next boot.

        Nothing is synced: after a power cut, files of the mirror may have their times and lack
        their content, and the new boot ID tells so.
        """
        with path.open("wb") as file:
            file.write(msgspec.json.encode(_Head(_BOOT_ID.read_text(), self.doubted)) + b"\n")
            file.writelines(self.unchanged.packed())

    def load(self, path: Path) -> None:
        """Take the keys from a file that `store` has written since the last boot."""
        try:
            with path.open("rb") as file:
                head = msgspec.json.decode(file.readline(), type=_Head)
                if head.boot_id == _BOOT_ID.read_text():
                    self.unchanged = KeySet(file.read())
                    self.doubted = head.doubted
        except OSError, msgspec.DecodeError, struct.error:
            return
