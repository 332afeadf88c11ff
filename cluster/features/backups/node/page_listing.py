"""Makes the `pages` of a directory that nothing writes to now, and remembers them on the disk.

Each listing looks at the status of every file, so it depends on no record of changes. It reads only
the files whose inode, size or times differ from the last listing. What it remembers outlasts a
restart, and a damaged part of that is made anew. The memory holds only two digests for each page.
"""

import contextlib
import heapq
import os
import re
import stat
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from operator import itemgetter
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from cluster.features.backups.node import pages
from cluster.features.backups.node.checksums import Large, Summary, read_content, read_large
from cluster.features.backups.node.pages import TOP, Entry
from cluster.features.backups.node.segments import LARGE_BYTES
from cluster.features.volumes.node.confinement import closed_directory, path_of
from cluster.features.volumes.node.files import is_left_out
from cluster.system.durable_files import closing_descriptor

_BLOCK_BYTES: Final = 512
_KEY_CHARACTERS: Final = 32
_UNPACKED_NAMES: Final = 20_000
_PACKED_NAME: Final = re.compile(rb"[^/]+")
_READING: Final = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOATIME

_Found = tuple[bytes, os.stat_result, bytes]
"""A name, its status, and its `Entry.first`. A named tuple would make the walk a tenth slower."""

_Version = tuple[int, int, int, int]
"""The inode, the size and both times of a file, of which one changes with the file."""


class _Remembered(msgspec.Struct, array_like=True):
    """A page with the versions of its files. `state` is a digest of all that it was made from."""

    state: bytes
    digest: bytes
    versions: list[_Version]
    page: bytes


class _Listed(NamedTuple):
    state: bytes
    digest: bytes


class PageListing:
    """The pages of one directory; its methods block."""

    def __init__(self, root: Path, directory: Path) -> None:
        """List `root`, and remember its pages in `directory`, which may have some already."""
        self._root = root
        self._directory = directory
        self._listed: dict[str, _Listed] = {}  # by the name of their file, in order
        self._keys: list[str] = []
        self._is_trusted = True

    @property
    def contents(self) -> bytes:
        """The contents list of the last listing."""
        return b"".join(listed.digest for listed in self._listed.values())

    def distrust(self) -> None:
        """Have the next listing read all small files."""
        self._is_trusted = False

    def renew(self, large: Large) -> Summary:
        """List the directory."""
        self._directory.mkdir(exist_ok=True)
        listed = {}
        known: dict[_Version, bytes] = {}
        size_bytes = 0
        has_files = False
        has_large_files = False
        with closed_directory(self._root) as directory:
            root = os.fsencode(path_of(directory)) + b"/"
            for found in pages.split(_walk(root), itemgetter(0)):
                files = [one for one in found if stat.S_ISREG(one[1].st_mode)]
                size_bytes += _BLOCK_BYTES * sum(s.st_blocks for _, s, first in files if not first)
                of_large = _read_large(root, files, large)
                has_files |= bool(files)
                has_large_files |= bool(of_large)
                key = pages.digest_of(found[0][0]).hex()[:_KEY_CHARACTERS]
                listed[key], known = self._page(key, root, found, of_large, known)
        for key in set(os.listdir(self._directory)) - listed.keys():  # noqa: PTH208 - quicker
            (self._directory / key).unlink()
        self._listed = listed
        self._keys = list(listed)
        self._is_trusted = True
        digest = pages.record_digest(self.contents, has_large_files=has_large_files)
        return Summary(digest, size_bytes, is_empty=not has_files)

    def page(self, number: int) -> bytes:
        """Return a page of the last listing; nothing if it is lost, which its digest shows."""
        remembered = self._remembered(self._keys[number])
        return remembered.page if remembered else b""

    def entries(self, number: int) -> list[Entry]:
        """Return the entries of a `page`, or raise `OSError`."""
        return pages.decode(self.page(number), self._listed[self._keys[number]].digest)

    def read(self, entries: Iterable[Entry]) -> list[bytes]:
        """Return the contents of small files."""
        contents = []
        with closed_directory(self._root) as directory:
            for entry in entries:
                with closing_descriptor(os.open(entry.name, _READING, dir_fd=directory)) as file:
                    contents.append(os.pread(file, entry.size, 0))
        return contents

    def _page(
        self,
        key: str,
        root: bytes,
        found: Sequence[_Found],
        of_large: dict[bytes, bytes],
        before: dict[_Version, bytes],
    ) -> tuple[_Listed, dict[_Version, bytes]]:
        """Return a page, and the checksums of its former version if it has changed.

        `before` are those of the previous page, which has had the files of a page that is new.
        """
        versions = [(s.st_ino, s.st_size, s.st_mtime_ns, s.st_ctime_ns) for _, s, _ in found]
        names = [(name, first) for name, _, first in found]
        state = pages.digest_of(msgspec.msgpack.encode((names, versions, of_large)))
        last = self._listed.get(key)
        if self._is_trusted and last is not None and last.state == state:
            return last, {}
        remembered = self._remembered(key) if self._is_trusted else None
        if remembered is not None and remembered.state == state:
            return _Listed(state, remembered.digest), {}
        known = before if remembered is None else _checksums_in(remembered)
        entries = [
            _entry(root, one, of_large.get(one[0]) or known.get(version))
            for one, version in zip(found, versions, strict=True)
        ]
        page = pages.encode(entries)
        digest = pages.digest_of(page)
        self._listed.pop(key, None)  # or a listing that fails would leave it beside another page
        remembered = _Remembered(state, digest, versions, page)
        (self._directory / key).write_bytes(msgspec.msgpack.encode(remembered))
        return _Listed(state, digest), known

    def _remembered(self, key: str) -> _Remembered | None:
        with contextlib.suppress(OSError, msgspec.DecodeError):
            stored = (self._directory / key).read_bytes()
            remembered = msgspec.msgpack.decode(stored, type=_Remembered)
            if pages.digest_of(remembered.page) == remembered.digest:
                return remembered
        return None


def read_entries(root: Path, large: Large = read_large) -> Iterator[Entry]:
    """Read all files below a directory, and yield their entries."""
    with closed_directory(root) as directory:
        path = os.fsencode(path_of(directory)) + b"/"
        for found in _walk(path):
            name, _, first = found
            of_large = {} if first else _read_large(path, [found], large)
            yield _entry(path, found, of_large.get(name))


def _walk(root: bytes) -> Iterator[_Found]:
    """Yield all below the path of a `closed_directory`, in the order of `pages.place_of`."""
    linked: dict[int, bytes] = {}
    yield TOP, os.lstat(root + TOP), b""
    waiting = [(TOP + b"/", _names_in(root))]
    while waiting:
        prefix, names = waiting[-1]
        # It is opened anew after each subdirectory, as a volume may have thousands of levels.
        with closing_descriptor(os.open(root + prefix, os.O_PATH | os.O_DIRECTORY)) as directory:
            for last in names:
                name = prefix + last
                status = os.lstat(last, dir_fd=directory)
                if stat.S_ISDIR(status.st_mode):
                    yield name, status, b""
                    waiting.append((name + b"/", _names_in(root + name)))
                    break
                if not stat.S_ISREG(status.st_mode) and is_left_out(status):
                    continue
                first = linked.setdefault(status.st_ino, name) if status.st_nlink > 1 else name
                yield name, status, b"" if first is name else first
            else:
                waiting.pop()


def _names_in(directory: bytes) -> Iterator[bytes]:
    """Return the names in a directory in order; many are packed, as objects would triple them."""
    packed = []
    with os.scandir(directory) as entries:
        while True:
            names = sorted(entry.name for entry in islice(entries, _UNPACKED_NAMES))
            if len(names) < _UNPACKED_NAMES:
                break
            packed.append(b"/".join(names))
    runs = ((name[0] for name in _PACKED_NAME.finditer(run)) for run in packed)
    return heapq.merge(names, *runs) if packed else iter(names)


def _read_large(root: bytes, found: Iterable[_Found], large: Large) -> dict[bytes, bytes]:
    """Return the checksums of the large files among these, by name."""
    return {
        name: large(name, root + name, status)
        for name, status, _ in found
        if status.st_size >= LARGE_BYTES and stat.S_ISREG(status.st_mode)
    }


def _checksums_in(remembered: _Remembered) -> dict[_Version, bytes]:
    entries = pages.decode(remembered.page, remembered.digest)
    pairs = zip(remembered.versions, entries, strict=False)
    return {version: entry.content for version, entry in pairs if entry.has_data}


def _entry(root: bytes, found: _Found, checksum: bytes | None) -> Entry:
    """Return the entry of a name; a regular file is read unless its `checksum` is known."""
    name, status, first = found
    path = root + name
    is_file = stat.S_ISREG(status.st_mode)
    content = b""
    if is_file and not first:
        content = checksum or read_content(path)
    elif stat.S_ISLNK(status.st_mode) and not first:
        content = os.readlink(path)  # noqa: PTH115 - names are bytes
    keys = map(os.fsencode, os.listxattr(path, follow_symlinks=False))
    return Entry(
        name=name,
        mode=status.st_mode,
        uid=status.st_uid,
        gid=status.st_gid,
        mtime_ns=status.st_mtime_ns,
        attributes=[(key, os.getxattr(path, key, follow_symlinks=False)) for key in sorted(keys)],
        size=status.st_size if is_file else 0,
        content=content,
        device=status.st_rdev,
        first=first,
    )
