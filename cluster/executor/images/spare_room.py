"""Keeps a little room on the engine's disk, as the engine has to write to remove an image.

The room is taken by a few files, which also hold inodes. All functions block, and none fails.
"""

import contextlib
import os
import shutil
from pathlib import Path
from typing import Final

from cluster.executor.disks import measure

DIRECTORY: Final = "stackyard-spare"
FILES: Final = 16
FILE_BYTES: Final = 256 << 10
"""Together the files hold the engine's list of names many times, and the record of a kept log."""


def keep_spare(engine_root: Path) -> None:
    """Create the files unless they are there."""
    directory = engine_root / DIRECTORY
    paths = [directory / str(number) for number in range(FILES)]
    with contextlib.suppress(OSError):  # the next call tries again
        if paths[-1].exists():
            return
        directory.mkdir(mode=0o700, exist_ok=True)
        for path in paths:
            with path.open("ab") as file:
                os.posix_fallocate(file.fileno(), 0, FILE_BYTES)


def use_spare_if_full(engine_root: Path) -> None:
    """Free the room if the disk has less than that."""
    for disk in measure([str(engine_root)]):
        lacks_inodes = disk.total_inodes > 0 and disk.free_inodes < FILES
        if lacks_inodes or disk.free_bytes < FILES * FILE_BYTES:
            remove_spare(engine_root)


def remove_spare(engine_root: Path) -> None:
    """Remove the files."""
    shutil.rmtree(engine_root / DIRECTORY, ignore_errors=True)
