"""Delivers a project's files to a volume as `fill_rules` decides, and reports what a volume holds.

To deliver is to copy the files from the project's archive into the volume. The record lists the
delivered files, so that the writes of containers can be told from them.

`volume_tree` reads the files, `volume_changes` writes them, and `record_places` keeps the record.
All functions block, and raise `OSError`. Their argument `top` is the directory with the files of a
volume.
"""

import contextlib
import errno
import fcntl
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from cluster.engine.volume_directory import mark_of
from cluster.executor.fills.container_writes import ContainerWrites, is_cache
from cluster.executor.fills.file_access import Owner
from cluster.executor.fills.fill_record import (
    Delivered,
    Record,
    delivered,
    parent_of,
)
from cluster.executor.fills.fill_rules import Delivery, DeliveryPlan, lacking_files, plan_of
from cluster.executor.fills.record_places import RecordPlace
from cluster.executor.fills.volume_changes import (
    Opener,
    Staging,
    inline_content,
    make_directory,
    make_parents,
    remove,
    staging_in,
    write_out,
)
from cluster.executor.fills.volume_tree import NOT_THERE, VolumeTree, name_of
from cluster.system.durable_files import locked_directory, open_directory
from stack.engine_api.file_comparison import MOST_NAMED, Comparison
from stack.engine_api.path_records import Content
from stack.engine_api.project_files import Archive, Entry

_LOCK_TRIES: Final = 40
_LOCK_PAUSE_S: Final = 0.05


def content_of(top: Path) -> Content:
    """Return what a volume holds, or "" if a delivery keeps it locked for over two seconds."""
    with open_directory(top.parent) as lock:
        if not _try_shared_lock(lock):
            return ""
        with _opened(top, Owner()) as files:
            return files.content()


def compare(top: Path, archive: Archive, path: str) -> Comparison:
    """Return what a delivery of the archive for the project's `path` would do; change nothing."""
    with _locked(top, fcntl.LOCK_SH), _opened(top, Owner()) as files:
        plan = plan_of(files.record, files.tree, Delivery(archive, path, now=time.time_ns()))
        untracked = [path for path, one in plan.untracked.items() if not files.tree.has(path, one)]
        never_sent = [path for path in plan.blocked if _was_never_sent(files, path)]
        return Comparison(
            content=plan.content or files.content(),
            changed=_shown(plan.changed),
            removed=_shown(plan.removed),
            kept=_shown(plan.kept),
            withheld=_shown(plan.withheld),
            never_sent=_shown(never_sent),
            untracked=_shown(untracked),
            in_the_way=_shown(plan.in_the_way),
            overwritten=_shown(plan.overwritten),
            place=files.tree.place if archive.overwrite else "",
        )


def compare_names(top: Path, archive: Archive, path: str) -> Comparison:
    """Return only what a delivery would remove from a volume that containers cannot write to."""
    with _locked(top, fcntl.LOCK_SH), _opened(top, Owner()) as files:
        return Comparison(removed=_shown(lacking_files(files.record, Delivery(archive, path))))


@contextlib.contextmanager
def locked_volume(top: Path, root: Owner | None = None) -> Iterator[VolumeFiles]:
    """Yield the files of a volume to one task at a time; its containers' root is `root`."""
    with _locked(top, fcntl.LOCK_EX), _opened(top, root or Owner()) as files:
        yield files
        files.save()


class VolumeFiles:
    """The files of a volume, and their record."""

    def __init__(self, tree: VolumeTree, stored: RecordPlace, root: Owner) -> None:
        """Read the record of the volume, and add what was done before a crash."""
        self.tree = tree
        self._root = root
        self._stored = stored
        self.record = stored.read()
        self._recover()

    def _recover(self) -> None:
        """Bring the record up to date with the changes that a crash has interrupted."""
        record = self.record
        tree = self.tree
        for path, begun in record.pending.items():
            if begun is None and tree.kind(path) == "missing":
                record.files.pop(path, None)
            elif (
                begun is not None
                and _changes_content(begun, record, path)
                and tree.has(path, begun)
            ):
                record.files[path] = begun
        if record.torn and record.torn in record.files:  # it may have been written in part
            last = record.files[record.torn]
            status = tree.status(record.torn)
            size_bytes = status.st_size if status else 0
            digest = tree.digest(record.torn)
            record.files[record.torn] = last._replace(digest=digest, size_bytes=size_bytes)
        record.pending = {}
        record.torn = ""

    def content(self) -> Content:
        """Return what the volume has."""
        return ContainerWrites(self.record, self.tree).content()

    def deliver(self, delivery: Delivery, open_content: Opener = inline_content) -> DeliveryPlan:
        """Bring in the project's files, and return what was done and what was not."""
        plan = plan_of(self.record, self.tree, delivery)
        if plan.changes:
            with staging_in(self.tree, self._root) as staging:
                while lacking := self._unstaged_files(plan, staging):
                    for path in lacking:
                        staging.add(path, delivery.entries[path], open_content)
                    staging.sync()
                    plan = plan_of(self.record, self.tree, delivery)  # containers went on meanwhile
                self._carry_out(plan, staging)
        self.record = plan.record
        return plan

    def provide(self, path: str, entry: Entry | None, open_content: Opener) -> None:
        """Create a path that is to be mounted, if it is missing: the entry, or a directory."""
        make_parents(self.tree, path)
        if entry is None or entry.kind == "directory":
            make_directory(self.tree, path)
        elif self.tree.kind(path) == "missing":
            with staging_in(self.tree, self._root) as staging:
                staging.add(path, entry, open_content)
                staging.sync()
                staging.put(path, delivered(entry), None)
            self.record.files[path] = delivered(entry)

    def _unstaged_files(self, plan: DeliveryPlan, staging: Staging) -> list[str]:
        """Return the files and links whose new content is neither in the volume nor staged."""
        lacking = []
        for path, wanted in plan.changes.items():
            if wanted is None or wanted.is_directory:
                continue
            if not self.tree.has(path, wanted) and path not in staging:
                lacking.append(path)
        return lacking

    def _carry_out(self, plan: DeliveryPlan, staging: Staging) -> None:
        """Make the planned changes, after recording them as pending in case of a crash.

        A change is withheld in `plan` if a container has written to its path since the planning.
        """
        self.record.pending = plan.changes
        self.save()
        writes = ContainerWrites(self.record, self.tree)
        removals = [path for path, wanted in plan.changes.items() if wanted is None]
        removals.sort(reverse=True)  # the files in a directory before the directory
        additions = sorted(plan.changes.keys() - removals)
        for path in (*removals, *additions):
            is_file = self.tree.kind(path) == "file" and path not in plan.forced
            is_taken = is_file and not is_cache(path) and writes.is_theirs(path, "tracked")
            if is_taken or not self._change(path, plan.changes[path], staging):
                plan.withhold(path, self.record.files.get(path))
        write_out(self.tree, sorted({parent_of(path) for path in plan.changes}))

    def _change(self, path: str, wanted: Delivered | None, staging: Staging) -> bool:
        """Write or remove a path; return False if something of a container is in the way."""
        try:
            if wanted is None:
                remove(self.tree, path)
                return True
            if path in staging and self._is_mounted_file(path, wanted):
                staging.write_into(path, on_begin=lambda: self._note_torn(path))
                self.record.torn = ""
            staging.put(path, wanted, self.record.files.get(path))
        except OSError as error:
            if error.errno not in (errno.ENOTEMPTY, errno.EISDIR, *NOT_THERE):
                raise
            return False
        return True

    def _is_mounted_file(self, path: str, wanted: Delivered) -> bool:
        return path in self.record.mounted and wanted.is_file and self.tree.kind(path) == "file"

    def _note_torn(self, path: str) -> None:
        self.record.torn = path
        self.save()

    def save(self) -> None:
        """Store the record, but only if it has changed: tasks must restart on a full disk too."""
        self._stored.save(self.record)


def _locked(top: Path, operation: int) -> contextlib.AbstractContextManager[None]:
    """Lock the directory above a volume's files, which its containers cannot reach."""
    return locked_directory(top.parent, operation)


def _try_shared_lock(lock: int) -> bool:
    """Take a shared lock on an open directory; return False if it stays locked for too long."""
    for _ in range(_LOCK_TRIES):
        with contextlib.suppress(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
            return True
        time.sleep(_LOCK_PAUSE_S)
    return False


@contextlib.contextmanager
def _opened(top: Path, root: Owner) -> Iterator[VolumeFiles]:
    with open_directory(top) as descriptor:
        place = mark_of(top, Path(name_of(descriptor)))
        tree = VolumeTree(descriptor, place=place, is_users_own=top.is_symlink())
        yield VolumeFiles(tree, RecordPlace(top, tree), root)


def _changes_content(begun: Delivered, record: Record, path: str) -> bool:
    """Whether a pending change alters the content, so that the file shows whether it was made.

    A change of the mode or owner alone is simply made again.
    """
    return path not in record.files or record.files[path].digest != begun.digest


def _was_never_sent(files: VolumeFiles, path: str) -> bool:
    """Whether a volume has a file of which it knows no version that git has tracked."""
    last = files.record.files.get(path)
    is_unknown = last is None or last.origin == "untracked"
    return is_unknown and files.tree.kind(path) == "file"


def _shown(paths: list[str]) -> tuple[str, ...]:
    """Return the first paths as valid text; containers may use any bytes in names."""
    return tuple(os.fsencode(one).decode(errors="replace") for one in paths[:MOST_NAMED])
