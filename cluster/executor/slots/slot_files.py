"""Detects whether a slot's volume has only its image's files, and replaces those files.

A record beside the volume's data describes what the image gave. Whatever differs from it counts as
written, and so do files without a record. Owners and modes are not compared, as entrypoints change
them. `slot_volumes` decides when the files are replaced.

A container that still runs at that time keeps its directory, which becomes a *former* one beside
the data. So the old and the new container never share files that either may begin to write.

All functions block. Their argument `top` is the directory with the files of a volume.
"""

import contextlib
import errno
import fcntl
import hashlib
import os
import stat
from collections.abc import Iterator, Set
from itertools import islice
from pathlib import Path
from typing import Final

import msgspec

from cluster.engine.directory_trees import exchange, remove_tree, write_out
from cluster.system.durable_files import closing_descriptor, locked_directory, replace_file
from stack.engine_api.path_records import Content
from stack.engine_api.volume_markers import (
    FORMER_PREFIX,
    IMAGE_RECORD,
    PENDING_DUMP,
    TRADED_DATA,
    shows_work,
)

_CACHE: Final = "__pycache__"
_DIGEST_BYTES: Final = 16
_SYNCED_ONE_BY_ONE: Final = 100
"""For more files the whole disk is synced, which also waits for what others have written."""


class Given(msgspec.Struct, frozen=True, kw_only=True):
    """A summary of the files that an image gave a volume. Empty `mount_points` are not counted."""

    image: str
    mount_points: frozenset[str]
    entries: int
    digest: str


def slot_content(top: Path) -> Content:
    """Return what a slot's volume holds, with what was written to its former directories."""
    try:
        with _locked(top, fcntl.LOCK_SH):
            if any(own_content(one) == "written" for one in formers_of(top).values()):
                return "written"
            return own_content(top)
    except OSError:
        return ""


def own_content(top: Path) -> Content:
    """Return what one directory holds; it reads no more entries than the image gave."""
    try:
        if top.with_name(PENDING_DUMP).exists():
            return "written"
        if _is_empty(top):
            return "empty"
        if (given := given_to(top)) is None:
            return "written"
        return "given" if given.entries else "empty"
    except OSError:
        return "written"


def given_to(top: Path) -> Given | None:
    """Return the record of a directory if its files are still those of the image, else None."""
    try:
        given = msgspec.json.decode(top.with_name(IMAGE_RECORD).read_bytes(), type=Given)
        found = _described(top, given.image, given.mount_points, given.entries)
    except OSError, msgspec.DecodeError:
        return None
    return given if found == given else None


def record(top: Path, image: str, mount_points: Set[str], like: Path | None = None) -> None:
    """Note that an image gave a directory the files that it has now, or that `like` has."""
    given = _described(like or top, image, mount_points)
    replace_file(top.with_name(IMAGE_RECORD), [msgspec.json.encode(given)])


def seal(top: Path, image: str, mount_points: Set[str]) -> None:
    """Write the files that an image has just given to the disk, and then record them.

    Otherwise a power cut could leave incomplete files, which would count as written and stay.
    """
    paths = list(islice(_entries(top), _SYNCED_ONE_BY_ONE + 1))
    if len(paths) > _SYNCED_ONE_BY_ONE:
        write_out(top)
    else:
        for _, entry in paths:
            if entry.is_file(follow_symlinks=False):
                with closing_descriptor(os.open(entry, os.O_RDONLY)) as descriptor:
                    os.fsync(descriptor)
    record(top, image, mount_points)


def has_record(top: Path) -> bool:
    """Whether it is known what an image gave a directory."""
    return top.with_name(IMAGE_RECORD).exists()


def note_made(top: Path) -> None:
    """Give a new volume an empty record, so that it is cleaned up even if its task never starts."""
    if not has_record(top) and _is_empty(top):
        record(top, "", frozenset())


def is_spare(top: Path) -> bool:
    """Whether a volume was made for a task, has no data, and takes part in no transfer."""
    if not has_record(top) or shows_work(entry.name for entry in top.parent.iterdir()):
        return False
    return own_content(top) != "written"


def trade(top: Path, other: Path) -> None:
    """Exchange the files of a volume with those of another directory, each with its record."""
    with _locked(top, fcntl.LOCK_EX):
        _exchange(top, other)
        own = top.with_name(IMAGE_RECORD)
        others = other.with_name(IMAGE_RECORD)
        if own.exists() and others.exists():
            _exchange(own, others)
        elif own.exists():
            own.rename(others)
        elif others.exists():
            others.rename(own)


def leave_to(top: Path, container_id: str) -> None:
    """Make a volume's directory the former one of a running container; the volume is then empty."""
    former = top.with_name(f"{FORMER_PREFIX}{container_id}") / top.name
    former.mkdir(parents=True)
    trade(top, former)


def formers_of(top: Path) -> dict[str, Path]:
    """Return the former directories of a volume, by the IDs of their containers."""
    found = sorted(top.parent.glob(f"{FORMER_PREFIX}*"))
    return {one.name.removeprefix(FORMER_PREFIX): one / top.name for one in found}


def remove_former(top: Path, former: Path) -> None:
    """Remove a former directory of a volume."""
    with _locked(top, fcntl.LOCK_EX):
        remove_tree(former.parent)


def _locked(top: Path, kind: int) -> contextlib.AbstractContextManager[None]:
    """Lock a volume, so that no reader sees an exchange of files and record half done."""
    return locked_directory(top.parent, kind)


def _exchange(first: Path, second: Path) -> None:
    try:
        exchange(first, second)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        between = first.with_name(TRADED_DATA)  # ZFS before 2.2 cannot do it in one step
        first.rename(between)
        second.rename(first)
        between.rename(second)


def _is_empty(top: Path) -> bool:
    try:
        with os.scandir(top) as entries:
            return next(entries, None) is None
    except FileNotFoundError:  # a former directory whose removal was interrupted
        return True


def _described(top: Path, image: str, mount_points: Set[str], most: int | None = None) -> Given:
    """Count and hash the entries of a directory, in any order. Stop after more than `most`."""
    entries = 0
    total = 0  # the XOR of the hashes of all entries
    for line in _lines(top, mount_points):
        entries += 1
        total ^= int.from_bytes(hashlib.blake2b(line, digest_size=_DIGEST_BYTES).digest())
        if most is not None and entries > most:
            break
    points = frozenset(mount_points)
    return Given(image=image, mount_points=points, entries=entries, digest=f"{total:x}")


def _lines(top: Path, mount_points: Set[str]) -> Iterator[bytes]:
    """Yield a line for each entry that counts; no file is opened."""
    for path, entry in _entries(top):
        if not entry.is_dir(follow_symlinks=False):
            if facts := _facts(entry, is_mount_point=path in mount_points):
                yield os.fsencode(f"{path}\0{facts}")
        elif path not in mount_points:
            yield os.fsencode(path)


def _entries(top: Path) -> Iterator[tuple[str, os.DirEntry[str]]]:
    """Yield all below a directory but Python's caches, with relative paths; links stay links."""
    directories = [""]
    while directories:
        directory = directories.pop()
        with os.scandir(top / directory) as entries:
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    if entry.name == _CACHE:
                        continue
                    directories.append(f"{directory}{entry.name}/")
                yield directory + entry.name, entry


def _facts(entry: os.DirEntry[str], *, is_mount_point: bool) -> str:
    """Return the metadata that changes when a file or link is written; "" if it holds no data."""
    if entry.is_symlink():
        return f"link {Path(entry.path).readlink()}"
    status = entry.stat(follow_symlinks=False)
    if not stat.S_ISREG(status.st_mode) or (is_mount_point and not status.st_size):
        return ""
    return f"file {status.st_size} {status.st_mtime_ns}"
