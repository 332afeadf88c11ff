"""Finds the damaged files of a backup, and repairs them from the volume's other backups here.

A backup that gives a file or a block is a *donor*. Nothing is taken from it unless its checksum is
the one that the damaged backup expects, so a donor may be damaged itself, or be removed meanwhile.
After damage, the next backup run sends the data anew, and so brings a donor for all that the volume
still has.
"""

import contextlib
import hashlib
import os
import stat
from collections.abc import Mapping, Sequence, Set
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.engine.directory_trees import write_out
from cluster.features.backups.node import checksums, pages
from cluster.features.backups.node.directories import BackupDirectories
from cluster.features.backups.node.large_files import LargeFile
from cluster.features.backups.node.page_store import is_content
from cluster.features.backups.node.page_trees import set_attributes, write_file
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
        repair = _repair_paged if record.is_paged else _repair
        try:
            before, after, digest = await in_thread(repair, stored, record, donors)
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


def _repair_paged(
    stored: StoredBackup, record: VolumeBackup, donors: Sequence[StoredBackup]
) -> _Outcome:
    bad = stored.check_pages()
    if not bad:
        return _Outcome({}, [], record.digest)
    stored.paged.repair()
    for file in stored.readable_large_files():
        if file.names[0] in bad:
            _repair_large(stored, file, donors)
    write_out(stored.directory)
    still_damaged = sorted(stored.check_pages())
    if not still_damaged:
        return _Outcome(bad, [], record.digest)
    present = (entry for entry, _ in stored.present_entries(reads_large=True))
    return _Outcome(bad, still_damaged, pages.digest_of_entries(present))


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
    stored.paged.mark_pages_with(set(inodes.values()))  # later backups may have taken them over
    for donor in donors:
        take = _take_from_pages if donor.is_paged else _take_small
        small -= take(stored, expected, small, donor)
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
            os.utime(stored.path_of(file.names[0]), ns=times, follow_symlinks=False)
    found = stored.present_listing()
    bad = (stored.path_of(name) for name in checksums.differing_names(expected, found))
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
            good = donor.path_of(name)
            if checksums.has_listed_content(good, listing):
                _link(good, stored.path_of(name), stored.directory / "repaired")
                taken.add(name)
    return taken


def _take_from_pages(
    stored: StoredBackup, expected: checksums.Listing, names: Set[bytes], donor: StoredBackup
) -> set[bytes]:
    """Replace small files by copies from a donor of format 3, and return the ones that it had."""
    taken = set[bytes]()
    copy = stored.directory / "copied"
    for page, entry in donor.entries() if names else ():
        if entry.name not in names or _listed_as(entry) != expected.files.get(entry.name):
            continue
        with contextlib.suppress(OSError):
            data = page.read(entry) if entry.has_data else b""
            if data is not None and is_content(data, entry):
                copy.unlink(missing_ok=True)
                write_file(str(copy), data)
                set_attributes(os.fsencode(copy), entry)
                _link(copy, stored.path_of(entry.name), stored.directory / "repaired")
                taken.add(entry.name)
    copy.unlink(missing_ok=True)
    return taken


def _listed_as(file: pages.Entry) -> bytes:
    """Return the checksum that a regular file has in a list of format 1 or 2."""
    attributes = [(os.fsdecode(key), value) for key, value in file.attributes]
    facts = (
        file.name, file.name, file.mode, file.uid, file.gid, file.mtime_ns, file.size, 0, b"",
        attributes,
    )  # fmt: skip
    return hashlib.sha256(repr(facts).encode() + file.content).digest()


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
        return stored.path_of(name).lstat().st_ino
    except OSError:
        return 0


def _digest(listing: checksums.Listing, record: VolumeBackup) -> str:
    return listing.blockwise_digest if record.is_blockwise else listing.digest
