"""Counts the bytes and inodes below directories, within a time limit; `disk_survey` uses it."""

import asyncio
import contextlib
import os
import stat
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from cluster.model.messages.diagnosis import Amount

_BLOCK_BYTES: Final = 512  # the unit of st_blocks


async def count_files(roots: Sequence[Path], on_disk_of: str, limit_s: float) -> Amount:
    """Count what lies below `roots` and on the disk of a directory; no link is followed."""
    stop = threading.Event()
    timer = asyncio.get_running_loop().call_later(limit_s, stop.set)
    try:
        return await asyncio.to_thread(_count, roots, on_disk_of, stop)
    finally:
        timer.cancel()
        stop.set()  # the thread would outlive a cancelled task


def _count(roots: Sequence[Path], on_disk_of: str, stop: threading.Event) -> Amount:
    size_bytes = 0.0
    inodes = 0.0
    is_partial = False
    for status in _statuses(roots, Path(on_disk_of).stat().st_dev):
        if stop.is_set():
            is_partial = True
            break
        # Each name of a file bears its share, so millions of hard links need no memory.
        names = 1 if stat.S_ISDIR(status.st_mode) else max(1, status.st_nlink)
        size_bytes += status.st_blocks * _BLOCK_BYTES / names
        inodes += 1 / names
    return Amount(size_bytes=round(size_bytes), inodes=round(inodes), is_partial=is_partial)


def _statuses(roots: Sequence[Path], device: int) -> Iterator[os.stat_result]:
    waiting = [str(root) for root in roots]
    while waiting:
        with contextlib.suppress(OSError), os.scandir(waiting.pop()) as entries:
            for entry in entries:
                try:
                    status = entry.stat(follow_symlinks=False)
                except OSError:  # it was removed meanwhile
                    continue
                if status.st_dev != device:
                    continue
                yield status
                if stat.S_ISDIR(status.st_mode):
                    waiting.append(entry.path)
