"""Defines the questions that `stack.project_files.disk` asks about single files.

`OwnFileSystem` answers for this machine. ``stack migrate`` answers for a server, so that its plan
follows the same rules as a deployment. A `place` is an absolute path whose directory has no links.
"""

import functools
import hashlib
import os
from collections.abc import Iterator
from typing import Final, Protocol

from stack.engine_api.project_files import Stored
from stack.project_files import tracked
from stack.project_files.digest_cache import DigestCache

_SHA1_DIGITS: Final = 40
_SHA256_BYTES: Final = 32
_CHUNK_BYTES: Final = 64 << 10  # `hashlib.file_digest` clears a large buffer for each small file


class FileSystem(Protocol):
    """The files of a machine. The methods raise `OSError` as those of `os` do."""

    def stat(self, path: str, /) -> os.stat_result:
        """Return the status of a path, following links."""
        ...

    def lstat(self, path: str, /) -> os.stat_result:
        """Return the status of a path, which may be a link."""
        ...

    def realpath(self, path: str, /) -> str:
        """Return a path with its links resolved, as far as it exists."""
        ...

    def readlink(self, place: str, /) -> str:
        """Return the target of a link as it is written."""
        ...

    def names_in(self, place: str, /) -> Iterator[str]:
        """Yield the names in a directory, in any order."""
        ...

    def content(self, place: str, /) -> bytes:
        """Return the bytes of a file."""
        ...

    def stored(self, place: str, found: os.stat_result, /) -> Stored:
        """Return the digest and the size of a file, which has just had the status `found`."""
        ...

    def index_of(self, repository: str, /) -> list[str]:
        """Return the lines of a checkout's index; none if git is missing or cannot read it."""
        ...

    def has_blob(self, place: str, blob: str, /) -> bool:
        """Whether a tracked file has the content to which git gives the ID `blob`."""
        ...


class OwnFileSystem:
    """The files of this machine."""

    stat = staticmethod(os.stat)
    lstat = staticmethod(os.lstat)

    def __init__(self, digests: DigestCache) -> None:
        self._digests = digests

    def realpath(self, path: str, /) -> str:
        """Resolve the links in a path."""
        return os.path.realpath(path)

    def readlink(self, place: str, /) -> str:
        """Read a link."""
        return os.readlink(place)  # noqa: PTH115 (pathlib is slow to import)

    def names_in(self, place: str, /) -> Iterator[str]:
        """Read a directory only as far as its names are taken."""
        with os.scandir(place) as listing:
            yield from (one.name for one in listing)

    def content(self, place: str, /) -> bytes:
        """Read a file, but not what is appended meanwhile."""
        with open(place, "rb", opener=_open_without_links) as file:
            return file.read(os.fstat(file.fileno()).st_size)

    def stored(self, place: str, found: os.stat_result, /) -> Stored:
        """Hash a file, unless its digest is known."""
        digests = self._digests
        known = digests.of_file(digests.contents, place, found, _digest_and_size)
        return Stored(known[:_SHA256_BYTES], int(known[_SHA256_BYTES:]))

    def index_of(self, repository: str, /) -> list[str]:
        """Ask git."""
        return tracked.index_of(repository)

    def has_blob(self, place: str, blob: str, /) -> bool:
        """Hash a file as git does without its filters, unless its ID is known."""
        digests = self._digests
        read = functools.partial(_git_id, "sha1" if len(blob) == _SHA1_DIGITS else "sha256")
        known = digests.of_file(digests.git_blobs, place, os.lstat(place), read).decode()
        if len(known) != len(blob):  # the checkout was made anew, with the other algorithm
            known = read(place).decode()
        return known == blob


def _digest_and_size(place: str) -> bytes:
    """Return the SHA-256 of a file, followed by the digits of its size."""
    digest = hashlib.sha256()
    with open(place, "rb", buffering=0, opener=_open_without_links) as file:
        while chunk := file.read(_CHUNK_BYTES):
            digest.update(chunk)
        return b"%s%d" % (digest.digest(), file.tell())


def _git_id(algorithm: str, place: str) -> bytes:
    with open(place, "rb", opener=_open_without_links) as file:
        header = b"blob %d\0" % os.fstat(file.fileno()).st_size
        digest = hashlib.file_digest(file, lambda: hashlib.new(algorithm, header))
    return digest.hexdigest().encode()


def _open_without_links(place: str, flags: int) -> int:
    """Open a file, unless a container has put a link in its way since it was listed."""
    flags |= os.O_NOFOLLOW | os.O_NONBLOCK
    if not hasattr(os, "O_PATH"):  # only Linux can open a directory that it may not read
        return os.open(place, flags)
    *names, last = place.split("/")
    directory = os.open("/", os.O_PATH)
    try:
        for name in filter(None, names):
            inner = os.open(name, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=directory)
            os.close(directory)
            directory = inner
        return os.open(last, flags, dir_fd=directory)
    except OSError as error:
        raise OSError(error.errno, error.strerror, place) from None
    finally:
        os.close(directory)
