"""Keeps small preallocated files, in which `wal` continues when the disk is full.

Each start of a manager needs a new segment, and with it blocks and an inode. A spare has both. It
is renamed and never freed, so a program that fills the disk cannot take its room in between.

A spare contains only zeros: it loses its name durably before anything is written to it.
"""

import contextlib
import math
import os
from pathlib import Path
from typing import Final

from cluster.system.durable_files import closing_descriptor, sync_directory

SPARES_SHARE: Final = 1 / 8
"""Of a whole segment, for all spares together. That makes 32, and a manager can start as often on a
disk on which nothing ever becomes free."""

SPARE_BYTES: Final = 256 << 10
"""Enough for an election, the registration of the nodes and a prune."""

_SUFFIX: Final = ".spare"


def spare_bytes(segment_bytes: int) -> int:
    """Return the size of a spare in a log whose whole segments have this size."""
    return min(SPARE_BYTES, segment_bytes // 2)


def add_spares(directory: Path, segment_bytes: int) -> None:
    """Create the missing spares, as far as the disk takes them."""
    size_bytes = spare_bytes(segment_bytes)
    count = math.ceil(segment_bytes * SPARES_SHARE / size_bytes)
    present = {path.name for path in directory.glob(f"*{_SUFFIX}")}
    with contextlib.suppress(OSError):  # the log works without them, and tries again
        for number in range(count):
            name = f"{number:020d}{_SUFFIX}"
            if name not in present:
                _create(directory / name, size_bytes)


def take_spare(directory: Path, target: Path) -> None:
    """Rename a spare to `target`, if one is left.

    Raises:
        OSError: it cannot be renamed.
        FatalStorageError: the disk failed.
    """
    if spares := sorted(directory.glob(f"*{_SUFFIX}")):
        spares[0].rename(target)
        sync_directory(directory)


def _create(path: Path, size_bytes: int) -> None:
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    with closing_descriptor(os.open(path, flags, 0o600)) as descriptor:
        try:
            os.posix_fallocate(descriptor, 0, size_bytes)
        except OSError:
            path.unlink()
            raise
