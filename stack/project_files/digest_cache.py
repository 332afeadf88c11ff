"""Remembers digests from one command to the next, so that only changed files are read again.

`stack.project_files.disk` keeps the digests of files here, and `packing` those of packs with their
keys. The cache only saves work: without it, or with a damaged one, the results are the same.

As in git's index, a digest holds while the file's inode, size, mtime and ctime stay the same. A
file that has just changed may change again without a new time, so its digest is not kept.

The cache has keys, and digests that confirm a guess at a file. So only its user may read it, and a
cache to which anybody else has access is not used.
"""

import contextlib
import functools
import hashlib
import os
import stat
import struct
import time
import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import Final
lazy import tempfile  # slow to import

import msgspec

from stack.engine_api.host_paths import overlap
from stack.project_files.use_index import upwards
from stack.user_files import users_cache

_SECOND_NS: Final = 10**9
_SETTLED_NS: Final = 2 * _SECOND_NS
"""File systems round times, so a file that has just changed may do so again with the same time."""

_COARSE_SETTLED_NS: Final = 3600 * _SECOND_NS
"""Times in whole seconds are often those of a file server, whose clock may be behind."""

_MAX_SHELVES: Final = 100
"""A pipeline may use a new directory for each job. A shelf takes 2 MB for 20,000 files."""

_VERSION: Final = struct.Struct("<QQqqq")
_CHECKSUM_BYTES: Final = 4
_FOR_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO


@contextlib.contextmanager
def kept_digests(project: str, stack: str, mounted: Iterable[str]) -> Iterator[DigestCache]:
    """Yield the cache of a project's directory, and store what was added.

    A cache within the `mounted` paths is not used, as it would be sent to containers.
    """
    directory = shelves_directory()
    places = (os.path.realpath(path) for path in mounted if "\0" not in path)
    is_mounted = any(overlap(directory, place) for place in places)
    cache = DigestCache("" if is_mounted else directory, project, stack)
    yield cache
    cache.save()


def shelves_directory() -> str:
    """Return the directory of the user's shelves, which need not exist."""
    return os.path.realpath(f"{users_cache()}/digests")


class DigestCache:
    """The digests of one project; without a `directory` they last for this command only."""

    def __init__(self, directory: str = "", project: str = "", stack: str = "") -> None:
        self._began_ns = time.time_ns()
        self.contents = Shelf(directory, f"contents {project}")
        self.git_blobs = Shelf(directory, f"git blobs {project}")
        self.packs = Shelf(directory, f"packs {project} {stack}")

    def of_file(
        self, shelf: Shelf, place: str, found: os.stat_result, read: Callable[[str], bytes]
    ) -> bytes:
        """Return what `read` does for a file, whose status was `found` before this call."""
        try:
            version = _VERSION.pack(
                found.st_dev, found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns
            )
        except struct.error, TypeError:  # a time is absurd, or the file system does not tell it
            return read(place)
        key = place.encode(errors="surrogateescape") + version
        digest = shelf.get(key)
        if digest is None:
            digest = read(place)
            if self._is_settled(found):
                shelf.put(key, digest)
        return digest

    def save(self) -> None:
        """Store what was added. A cache that is full or read-only does not stop the command."""
        for shelf in (self.contents, self.git_blobs, self.packs):
            with contextlib.suppress(OSError):
                shelf.save()

    def _is_settled(self, found: os.stat_result) -> bool:
        """Whether any later change gives the file another time."""
        margin_ns = _SETTLED_NS if found.st_ctime_ns % _SECOND_NS else _COARSE_SETTLED_NS
        return max(found.st_ctime_ns, found.st_mtime_ns) < self._began_ns - margin_ns


class Shelf:
    """One file of the cache. When it is stored, it drops what this command has not used."""

    def __init__(self, directory: str, name: str) -> None:
        self._directory = directory
        self._path = f"{directory}/{hashlib.sha256(os.fsencode(name)).hexdigest()}"
        self._used: dict[bytes, bytes] = {}
        self._has_news = False

    def get(self, key: bytes) -> bytes | None:
        """Return what is kept under a key, if anything."""
        value = self._stored.get(key)
        if value is not None:
            self._used[key] = value
        return value

    def put(self, key: bytes, value: bytes) -> None:
        """Keep a value."""
        self._stored[key] = value
        self._used[key] = value
        self._has_news = True

    def discard(self) -> None:
        """Remove the file at once, as something in it may be wrong."""
        self._has_news = False
        if self._directory:
            with contextlib.suppress(OSError):
                os.unlink(self._path)  # noqa: PTH108 (pathlib is slow to import)

    def save(self) -> None:
        """Replace the file whole, so that commands that run at the same time need no lock."""
        if not (self._has_news and self._directory and _make_private(self._directory)):
            return
        body = msgspec.msgpack.encode(self._used)
        with tempfile.NamedTemporaryFile(dir=self._directory) as file:
            file.write(_checksum(body) + body)
            file.flush()
            os.replace(file.name, self._path)  # noqa: PTH105
        with os.scandir(self._directory) as listing:
            shelves = sorted(listing, key=lambda shelf: shelf.stat().st_mtime_ns, reverse=True)
        for shelf in shelves[_MAX_SHELVES:]:
            os.unlink(shelf.path)  # noqa: PTH108

    @functools.cached_property
    def _stored(self) -> dict[bytes, bytes]:
        if not self._directory:
            return {}
        with contextlib.suppress(OSError, msgspec.DecodeError):
            if not _is_private(os.lstat(self._directory)):
                return {}
            with open(self._path, "rb") as file:  # noqa: PTH123
                checksum = file.read(_CHECKSUM_BYTES)
                body = file.read()
                if _is_private(os.fstat(file.fileno())) and checksum == _checksum(body):
                    return msgspec.msgpack.decode(body, type=dict[bytes, bytes])
        return {}


def _make_private(directory: str) -> bool:
    """Create a directory for this user alone if it is missing, and return whether it is so.

    Nothing is created in another user's home, which ``sudo`` may leave in the environment.
    """
    nearest = next(place for place in upwards(directory) if os.path.lexists(place))
    above = os.lstat(nearest)
    if above.st_uid != os.geteuid() and not above.st_mode & stat.S_ISVTX:
        return False
    os.makedirs(directory, stat.S_IRWXU, exist_ok=True)  # noqa: PTH103
    return _is_private(os.lstat(directory))


def _is_private(found: os.stat_result) -> bool:
    return found.st_uid == os.geteuid() and not found.st_mode & _FOR_OTHERS


def _checksum(body: bytes) -> bytes:
    return zlib.crc32(body).to_bytes(_CHECKSUM_BYTES)
