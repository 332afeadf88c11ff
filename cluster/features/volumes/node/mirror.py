"""Keeps a mirror of a volume, a local snapshot on the same disk, and updates it quickly.

A step updates the mirror while containers run, and once more while they are paused or stopped. In
that last update the volume is *quiet* (nothing writes to it), so the mirror is consistent.
`mirror_walk` finds the entries that may have changed, and `mirror_entries` copies them.

A backup asks the mirror which blocks have changed since the last one. For a move it notes the
blocks of each update (`mirror_patches`).

A record of deliveries that lies beside the volume is a file of its mirror (`delivery_records`).
"""

import contextlib
import os
import tempfile
from collections.abc import Iterator
from functools import cached_property, partial
from pathlib import Path
from threading import Event, Lock
from typing import Final

from cluster.engine.delivery_records import record_to_carry
from cluster.engine.directory_trees import remove_tree
from cluster.engine.volume_directory import mark_of
from cluster.errors import RUN_AGAIN, Unavailable
from cluster.features.volumes.node.blocks import Blocks
from cluster.features.volumes.node.confinement import check_mounts, closed_directory, path_of
from cluster.features.volumes.node.file_contents import clone
from cluster.features.volumes.node.mirror_entries import REMOVED, Entries, Manner
from cluster.features.volumes.node.mirror_memory import Memory
from cluster.features.volumes.node.mirror_patches import Changes, encode_patches
from cluster.features.volumes.node.mirror_walk import Trail, Walk
from cluster.model.units import SECOND_NS

SLOW_READING_BYTES: Final = 256 * 1024 * 1024
"""Comparing so much takes a tenth of a second or more."""

RECENT_NS: Final = 5 * SECOND_NS
"""A file that changed so shortly before it was read is read again by the next update.

Times of files are coarse, and a write sets them before its data is there.
"""

_KEYS: Final = "keys"
"""Beside the mirror's files, between two transfers: its `Memory`, for the next process."""


class Transfer:
    """What the updates for one backup, save or move share; once it `is_over`, they stop."""

    def __init__(self, trail: Trail, *, is_move: bool, notes_changes: bool) -> None:
        self.trail = trail
        self.is_move = is_move
        self.notes_changes = notes_changes
        self.is_over = False


class _Ended(Unavailable):
    """Stops an update between two steps, so that all known keys stay true."""


class Mirror:
    """The mirror of one volume; its methods block.

    Attributes:
        has_mostly_compared: the last update has spent its time on the unchanged blocks of files
            that are still being written. The next one reads them again, and will be no quicker.
        is_settled: the last update has met only files and directories whose times can be trusted.
        is_unchanged: it has also found them all as the update before it did. So the mirror shows
            the volume as it was at any moment between the two.
    """

    def __init__(self, root: Path, directory: Path, *, notes_changes: bool) -> None:
        """Mirror the volume in `root` in `directory` beside it, which may have a mirror already."""
        self.directory = directory
        self.files = directory / "files"
        self.mark = mark_of(root)
        self.has_mostly_compared = False
        self.is_settled = False
        self.is_unchanged = False
        self._root = root
        self._transfer = self._without_watch(is_move=notes_changes)
        self._memory = Memory()
        self._is_loaded = False
        self._changes = Changes([], {})
        self._busy = Lock()
        self._is_removed = Event()

    @property
    def has_lost_track(self) -> bool:
        """Whether the next update walks through the whole volume, which spares later ones that."""
        return self._transfer.trail.is_lost

    def begin_transfer(self, *, is_move: bool) -> Transfer:
        """Let only the next update walk through the whole volume; this does not block.

        For a move, the updates after that one note their changes: the target has no files before.
        """
        trail = Trail(self._root.parent.name, is_refused=False)
        self._transfer = Transfer(trail, is_move=is_move, notes_changes=False)
        return self._transfer

    def end_transfer(self, transfer: Transfer) -> None:
        """End an update that runs, and store what a later process needs to trust the mirror."""
        transfer.is_over = True
        with self._busy:
            transfer.trail.end()
            if self._transfer is transfer:
                self._transfer = self._without_watch(is_move=False)
            if self._is_loaded and not self._is_removed.is_set():
                with contextlib.suppress(OSError):  # that process compares all files then
                    self._memory.store(self.directory / _KEYS)

    def update(self, *, is_quiet: bool) -> None:
        """Make the mirror equal to the volume.

        Unless the volume `is_quiet`, files that change during the update may be skipped.

        Raises:
            FailedPrecondition: the disk has no room, or something is mounted in the volume.
            Unavailable: the transfer has ended meanwhile.
            OSError: a file cannot be read or written.
        """
        transfer = self._transfer
        with self._busy:
            self._check_wanted(transfer)
            check_mounts(self._root)
            self._prepare(transfer)
            try:
                self._update(transfer, is_quiet=is_quiet)
            except BaseException as error:
                if not isinstance(error, _Ended):
                    self._memory.distrust()
                transfer.trail.drop()
                raise
            if is_quiet:  # it has not looked for open files, nor watched new directories
                transfer.trail.drop()
            transfer.notes_changes = transfer.is_move

    def take_changes(self) -> dict[int, Blocks]:
        """Return where files of the mirror may differ from the last call, by their inode.

        A file that is left out is untouched, or may differ anywhere: its change time tells which.
        The blocks are in order and apart, and include those that a file has gained or lost.
        """
        with self._busy:
            written = self._memory.written or {}
            self._memory.written = {}
        return {inode: blocks for inode, blocks in written.items() if blocks is not None}

    def tidy(self) -> None:
        """Delete the directories that updates have only moved out of the mirror, to save time."""
        with self._busy:
            if (self.directory / REMOVED).exists():
                remove_tree(self.directory / REMOVED)

    def patches(self) -> Iterator[bytes]:
        """Yield what the last update did to files that the mirror had, for `apply_patches`."""
        return encode_patches(self.files, self._changes)

    def remove(self) -> None:
        """End an update that runs, and remove the mirror."""
        self._is_removed.set()
        with self._busy:
            self._transfer.trail.end()
            remove_mirror(self.directory)

    @cached_property
    def _can_clone(self) -> bool:
        return can_clone(self._root)

    def _without_watch(self, *, is_move: bool) -> Transfer:
        trail = Trail(self._root.parent.name, is_refused=True)
        return Transfer(trail, is_move=is_move, notes_changes=is_move)

    def _check_wanted(self, transfer: Transfer) -> None:
        if transfer.is_over or self._is_removed.is_set():
            raise _Ended("the transfer has ended")

    def _prepare(self, transfer: Transfer) -> None:
        self.directory.mkdir(mode=0o700, exist_ok=True)
        if not self._is_loaded:
            self._is_loaded = True
            self._memory.load(self.directory / _KEYS)
        # If the process dies within the update, the next one finds no keys and compares all files.
        (self.directory / _KEYS).unlink(missing_ok=True)
        if not self.files.exists():
            self._memory.distrust()
            transfer.trail.drop()
            self.files.mkdir()

    def _update(self, transfer: Transfer, *, is_quiet: bool) -> None:
        os.utime(self.directory)  # reads the time from the file system's clock
        manner = Manner(
            is_quiet=is_quiet,
            # After the last update, no time is spent on the next one.
            recent_ns=0 if is_quiet else self.directory.stat().st_mtime_ns - RECENT_NS,
            can_clone=self._can_clone,
            is_move=transfer.is_move,
            notes_changes=transfer.notes_changes,
        )
        before = self._root.stat()
        with _closed_paths(self._root, self.directory) as (volume, directory):
            record = None
            if beside := record_to_carry(self._root):
                record = os.path.dirname(directory) + b"/" + os.fsencode(beside.name)  # noqa: PTH120
            entries = Entries(
                directory, self._memory, manner, partial(self._check_wanted, transfer)
            )
            walk = Walk(volume, entries, self._memory, transfer.trail, record)
            walk.run()
            entries.finish(volume)
        if not os.path.samestat(before, self._root.stat()):
            raise Unavailable("the volume was replaced meanwhile", RUN_AGAIN)
        self.is_settled = walk.is_settled
        self.is_unchanged = walk.is_settled and not walk.has_found_changes
        least_bytes = max(entries.spared_bytes, SLOW_READING_BYTES)
        self.has_mostly_compared = entries.repeated_bytes > least_bytes
        self._changes = entries.changes


def remove_mirror(directory: Path) -> None:
    """Remove a mirror's directory; the keys go first, as the process may die halfway."""
    with contextlib.suppress(OSError):
        (directory / _KEYS).unlink()
    remove_tree(directory)


def can_clone(root: Path) -> bool:
    """Whether a mirror of the volume in `root` would share its blocks."""
    with (
        contextlib.suppress(OSError),
        tempfile.TemporaryFile(dir=root.parent) as one,
        tempfile.TemporaryFile(dir=root.parent) as other,
    ):
        is_beside = root.stat().st_dev == root.parent.stat().st_dev
        return is_beside and clone(one.fileno(), other.fileno())
    return False


@contextlib.contextmanager
def _closed_paths(root: Path, directory: Path) -> Iterator[tuple[bytes, bytes]]:
    """Yield closed paths of a volume and of a directory beside it.

    They are on one mount if possible, as Linux before 5.18 clones only within one.
    """
    with closed_directory(root.parent) as parent, contextlib.ExitStack() as stack:
        volume = f"{path_of(parent)}/{root.name}"
        if not os.path.samestat(os.lstat(volume), root.stat()):  # a disk or a link is there
            volume = path_of(stack.enter_context(closed_directory(root)))
        yield os.fsencode(volume), os.fsencode(f"{path_of(parent)}/{directory.name}")
