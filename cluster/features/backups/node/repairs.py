"""Finds the damaged files of a backup, and repairs them from the volume's other backups here.

A backup that gives a file or a block is a *donor*. Nothing is taken from it unless its checksum is
the one that the damaged backup expects, so a donor may be damaged itself, or be removed meanwhile.
After damage, the next backup run sends the data anew, and so brings a donor for all that the volume
still has.
"""

import contextlib
import os
import stat
from collections.abc import Mapping, Sequence, Set
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.engine.directory_trees import write_out
from cluster.features.backups.node import checksums
from cluster.features.backups.node.directories import BackupDirectories
from cluster.features.backups.node.large_files import LargeFile
from cluster.features.backups.node.stored_backup import StoredBackup
from cluster.features.backups.steps import Damage
from cluster.features.volumes.node.files import in_thread
from cluster.model.units import SECOND_NS
from cluster.model.volumes.volume import VolumeBackup

_MOST_NAMED: Final = 200  # files in a result; the leader keeps the lines of a job in memory
_NAME_CHARACTERS: Final = 500  # a container chooses the names


async def examine(directories: BackupDirectories, volume: str, backup_id: str) -> Damage:
    """Read a backup, repair what can be, and mark it and those that share its damage.

    Raises:
        NotFound: the backup is gone.
        OSError: one of its small files cannot be read.
    """
    others = [one.id for one in reversed(await directories.list(volume)) if one.id != backup_id]
    donors = [StoredBackup(await directories.directory(volume, other)) for other in others]
    async with directories.held(volume, backup_id) as (record, stored):
        try:
            before, after, digest = await in_thread(_repair, stored, record, donors)
        except OSError:
            await directories.write(replace(record, is_damaged=True))
            raise
        judged = replace(record, is_damaged=bool(after), digest=record.digest if after else digest)
        if judged != record:
            await directories.write(judged)
    if before or after:
        await directories.mark_shared_damage(volume, partial(_has_one_of, before))
    files = (checksums.shown_file_name(name)[:_NAME_CHARACTERS] for name in after[:_MOST_NAMED])
    return Damage(count=len(after), files=tuple(files), digest=digest)


class _Outcome(NamedTuple):
    bad_inodes: Mapping[bytes, int]  # by name, before the repair
    still_damaged: Sequence[bytes]
    digest: str  # of what the backup has now


def _repair(stored: StoredBackup, record: VolumeBackup, donors: Sequence[StoredBackup]) -> _Outcome:
    expected = checksums.read_listing(stored.checksums)
    found = stored.present_listing()
    bad = checksums.differing_names(expected, found)
    if _digest(found, record) == record.digest:
        if bad:  # only the list of checksums is damaged
            checksums.write_listing(stored.checksums, found)
        return _Outcome({}, [], record.digest)
    if _has_rounded_time(stored.tree):
        found = _undo_rounding(stored, expected, found)
        expected = checksums.read_listing(stored.checksums)
        bad = checksums.differing_names(expected, found)
    inodes = {name: _inode(stored, name) for name in bad}
    large = [file for file in stored.readable_large_files() if inodes.keys() & set(file.names)]
    for file in large:
        _repair_large(stored, file, donors)
        inodes.update(dict.fromkeys(file.names, 0))  # in the tree, it is only a hole
    small = set(bad).difference(*(file.names for file in large))
    for donor in donors:
        small -= _take_small(stored, expected, small, donor)
    write_out(stored.directory)
    found = stored.present_listing()
    return _Outcome(inodes, checksums.differing_names(expected, found), _digest(found, record))


def _undo_rounding(
    stored: StoredBackup, expected: checksums.Listing, found: checksums.Listing
) -> checksums.Listing:
    """Repair a backup that a program such as tar has copied with whole seconds, and list it anew.

    Files get their exact times back. Those of directories are stored nowhere, so the directories
    are accepted as they are, if everything else has its checksum.
    """
    checksums.restore_times(stored.tree, expected, found)
    for file in stored.readable_large_files():
        with contextlib.suppress(FileNotFoundError):
            times = (file.mtime_ns, file.mtime_ns)
            os.utime(_path(stored, file.names[0]), ns=times, follow_symlinks=False)
    found = stored.present_listing()
    bad = (_path(stored, name) for name in checksums.differing_names(expected, found))
    if found.files.keys() == expected.files.keys() and all(map(_has_rounded_time, bad)):
        checksums.write_listing(stored.checksums, found)
    return found


def _has_rounded_time(directory: Path) -> bool:
    status = directory.lstat()
    return stat.S_ISDIR(status.st_mode) and not status.st_mtime_ns % SECOND_NS


def _repair_large(stored: StoredBackup, file: LargeFile, donors: Sequence[StoredBackup]) -> None:
    for number, digest in file.segments.items():
        segment = stored.segment(digest)
        for donor in donors:
            if segment.check():
                break
            named = (one for one in donor.readable_large_files() if file.names[0] in one.names)
            for version in {digest, *(one.segments.get(number, digest) for one in named)}:
                with contextlib.suppress(OSError):  # the donor lacks it
                    segment.repair(donor.segment(version))
        if not donors:
            segment.check()  # so that no later backup builds on it


def _take_small(
    stored: StoredBackup, expected: checksums.Listing, names: Set[bytes], donor: StoredBackup
) -> set[bytes]:
    """Replace small files by links to those of a donor, and return the ones that it had."""
    if not names:
        return set()
    listing = checksums.read_listing(donor.checksums)
    taken = set()
    for name in names:
        if name not in expected.files or listing.files.get(name) != expected.files[name]:
            continue
        with contextlib.suppress(OSError):
            good = _path(donor, name)
            if checksums.has_listed_content(good, listing):
                _link(good, _path(stored, name), stored.directory / "repaired")
                taken.add(name)
    return taken


def _link(good: Path, damaged: Path, temporary: Path) -> None:
    times = damaged.parent.stat()  # they are part of the directory's checksum
    temporary.unlink(missing_ok=True)
    temporary.hardlink_to(good)
    temporary.rename(damaged)
    os.utime(damaged.parent, ns=(times.st_atime_ns, times.st_mtime_ns))


def _has_one_of(inodes: Mapping[bytes, int], other: StoredBackup) -> bool:
    return any(inode and _inode(other, name) == inode for name, inode in inodes.items())


def _inode(stored: StoredBackup, name: bytes) -> int:
    """Return the inode of a file in a backup; 0 if it is missing."""
    try:
        return _path(stored, name).lstat().st_ino
    except OSError:
        return 0


def _path(stored: StoredBackup, name: bytes) -> Path:
    """Return the path of a file in a backup, unless a link of a container lies on the way."""
    tree = stored.tree.resolve()
    path = tree / os.fsdecode(name)
    if not path.is_relative_to(tree) or Path(os.path.realpath(path.parent)) != path.parent:
        raise FileNotFoundError(path)
    return path


def _digest(listing: checksums.Listing, record: VolumeBackup) -> str:
    return listing.blockwise_digest if record.is_blockwise else listing.digest
