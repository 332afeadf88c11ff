"""Keeps the blobs of images as files named by their digest, and receives them in chunks.

A blob that is not complete has the suffix ``.part``. It stays when a transfer breaks off, so that
the next one continues there. Each deploy token has its own ``.part`` files, so that its wrong bytes
cannot spoil what others send. For a token, a blob is complete only once that token has sent all of
it or was granted it, which an empty ``.granted`` file records. So knowing the digest of another
stack's layer is not enough to use it, or to learn that it is here.

All methods block, and `image_store` calls them in threads.
"""

import contextlib
import hashlib
import os
from collections.abc import Collection, Iterator
from functools import partial
from pathlib import Path
from typing import Final

from cluster.errors import FailedPrecondition, InvalidArgument, NotFound
from cluster.model.images.pushed_image import BlobState, check_digest
from cluster.model.volumes.room import reserve_inodes, room_bytes
from stack.engine_api.wording import format_size

_PART: Final = ".part"
_GRANTED: Final = ".granted"


class NoSpace(FailedPrecondition):
    """The disk of this manager does not take an image."""


class BlobFiles:
    """The blobs in one directory, which is made on first use."""

    def __init__(self, directory: Path) -> None:
        """Use `directory`; nothing is read yet."""
        self._directory = directory

    def state(self, digest: str, token: str = "") -> BlobState:
        """Return how much of a blob is here, as far as `token` has sent it or was granted it."""
        path = self._path(digest)
        with contextlib.suppress(FileNotFoundError):
            if not token or _grant(path, token).exists():
                return BlobState(received_bytes=path.stat().st_size, is_complete=True)
        part = _part(path, token)
        return BlobState(received_bytes=part.stat().st_size if part.exists() else 0)

    def grant(self, digest: str, token: str) -> None:
        """Let a blob that is here count as sent by a token.

        Raises:
            NoSpace: the disk does not take the record of that.
        """
        path = _grant(self._path(digest), token)
        try:
            path.touch(mode=0o600)
        except OSError as error:
            raise NoSpace(f"cannot store an image in {path}: {error.strerror}") from error

    def write(
        self,
        digest: str,
        offset: int,
        size: int,
        data: bytes,
        token: str = "",
        *,
        is_last_try: bool = True,
    ) -> BlobState:
        """Append a chunk, and verify the blob once it has its full `size`.

        A chunk that does not continue what is here is ignored: the result says where to go on.

        Raises:
            InvalidArgument: the blob is larger than `size`, or does not have this digest; it is
                removed then.
            NoSpace: the disk does not take it; with `is_last_try`, it is removed too.
        """
        state = self.state(digest, token)
        if state.is_complete or offset != state.received_bytes:
            return state
        path = self._path(digest)
        part = _part(path, token)
        if offset + len(data) > size:
            part.unlink(missing_ok=True)
            raise InvalidArgument(f"blob {digest}: more than the announced {size} bytes")
        try:
            self.check_space(size - offset)
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            with open(part, "ab", opener=partial(os.open, mode=0o600)) as file:
                file.write(data)
                if offset + len(data) == size:
                    file.flush()
                    os.fsync(file.fileno())
        except (NoSpace, OSError) as error:
            with contextlib.suppress(OSError):
                if is_last_try:
                    part.unlink()
                else:
                    os.truncate(part, offset)
            if isinstance(error, NoSpace):
                raise
            raise NoSpace(f"cannot store an image in {part}: {error.strerror}") from error
        if offset + len(data) < size:
            return BlobState(received_bytes=offset + len(data))
        with part.open("rb") as file:
            found = f"sha256:{hashlib.file_digest(file, 'sha256').hexdigest()}"
        if found != digest:
            part.unlink(missing_ok=True)
            raise InvalidArgument(f"blob {digest}: its content has the digest {found}")
        part.replace(path)
        if token:
            self.grant(digest, token)
        return BlobState(received_bytes=size, is_complete=True)

    def read(self, digest: str, offset: int, limit: int) -> tuple[bytes, int]:
        """Return up to `limit` bytes of a complete blob, and its size.

        Raises:
            NotFound: it is not here, or not complete.
        """
        try:
            with self._path(digest).open("rb") as file:
                file.seek(offset)
                return file.read(limit), os.fstat(file.fileno()).st_size
        except FileNotFoundError:
            raise NotFound(f"no blob {digest}") from None

    def sweep(self, kept: Collection[str], removed: Collection[str], before_s: float) -> int:
        """Remove the blobs in `removed`, and old files that are unfinished or not in `kept`.

        A file is old if it was last written before the Unix time `before_s`.

        Returns:
            How many bytes that has freed.
        """
        freed = 0
        for path, found in self._files():
            digest = _digest(path)
            is_named = digest in kept and path.suffix != _PART
            if digest in removed or (not is_named and found.st_mtime < before_s):
                path.unlink(missing_ok=True)
                freed += found.st_size
        return freed

    def used_bytes(self) -> int:
        """Return the size of all blobs."""
        return sum(found.st_size for _, found in self._files())

    def digests(self) -> frozenset[str]:
        """Return the digests of all blobs, also of unfinished ones."""
        return frozenset(_digest(path) for path, _ in self._files())

    def limit_bytes(self, used_bytes: int | None = None) -> int:
        """Return how much all blobs may take.

        That is half of the space that other files leave, and never the disk's reserve.
        """
        disk = self._disk()
        used = self.used_bytes() if used_bytes is None else used_bytes
        free = disk.f_bavail * disk.f_frsize
        total = disk.f_blocks * disk.f_frsize
        return min((free + used) // 2, used + room_bytes(free_bytes=free, total_bytes=total))

    def check_space(self, more_bytes: int) -> None:
        """Check that further blobs fit.

        Raises:
            NoSpace: they do not.
        """
        disk = self._disk()
        reserve = reserve_inodes(disk.f_files)
        if more_bytes and disk.f_favail < reserve:
            raise NoSpace(
                f"no space for an image in {self._directory}: its disk has {disk.f_favail} free "
                f"inodes, and {reserve} must stay free: run `stack image prune`, or remove files"
            )
        used = self.used_bytes()
        limit = self.limit_bytes(used)
        if used + more_bytes > limit:
            raise NoSpace(
                f"no space for {format_size(more_bytes)} of an image in {self._directory}: pushed "
                f"images take {format_size(used)} there, and the limit is {format_size(limit)} "
                "(half of the space not used by other files, and never the disk's reserve): run "
                "`stack image prune`, or free disk space"
            )

    def _disk(self) -> os.statvfs_result:
        place = self._directory
        while not place.exists():
            place = place.parent
        return os.statvfs(place)

    def _files(self) -> Iterator[tuple[Path, os.stat_result]]:
        """Yield all files; other threads may complete or remove some meanwhile."""
        for path in list(self._directory.iterdir()) if self._directory.exists() else ():
            with contextlib.suppress(FileNotFoundError):
                yield path, path.stat()

    def _path(self, digest: str) -> Path:
        return self._directory / check_digest(digest).removeprefix("sha256:")


def _part(path: Path, token: str) -> Path:
    return path.with_name(f"{path.name}.{token}{_PART}" if token else f"{path.name}{_PART}")


def _grant(path: Path, token: str) -> Path:
    return path.with_name(f"{path.name}.{token}{_GRANTED}")


def _digest(path: Path) -> str:
    return f"sha256:{path.name.partition('.')[0]}"
