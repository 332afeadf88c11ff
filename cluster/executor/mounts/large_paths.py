"""Opens the files of a project's archive, which are in the archive or in packs on the managers.

A pack is an encrypted chunk of the files of a large path (`stack.engine_api.packs`). The registry
provides the packs as `Blobs`. A pack is fetched only when one of its files is read, and nothing is
written to a disk.
"""

import asyncio
import bisect
import functools
import hashlib
import io
from collections.abc import AsyncIterator, Generator, Iterator, Sequence
from concurrent.futures import CancelledError
from contextlib import asynccontextmanager
from itertools import accumulate
from typing import Any, BinaryIO, Final, Protocol

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from cluster.errors import FailedPrecondition, InvalidArgument, NotFound, Unavailable
from cluster.runtime.log import log
from stack.engine_api.packs import (
    MOST_LISTING_BYTES,
    MOST_PATH_BYTES,
    MOST_PATH_ENTRIES,
    NONCE,
    TAG_BYTES,
    Listing,
    Pack,
    size_of,
)
from stack.engine_api.project_files import (
    MOST_ENTRIES,
    Archive,
    Entry,
    Stored,
    unpack_archive,
)

RETRY_FOR_S: Final = 60.0  # while the managers do not respond, as during an election
_PAUSE_S: Final = 1.0  # between those attempts
_FETCH_TIMEOUT_S: Final = 300.0  # for one pack
_KEPT_PACKS: Final = 2  # decrypted in memory, because several files may lie in one pack
_SHOWN_DIGEST_CHARACTERS: Final = len("sha256:") + 12  # as Docker shortens the IDs of images
_MOST_LISTED: Final = MOST_PATH_ENTRIES + MOST_ENTRIES  # the client adds mount points
_DAMAGED: Final = "the stored files of the project are damaged: deploy the project again"
_ABORTED: Final = "the files of the project are no longer being fetched"


class Blobs(Protocol):
    """The blobs in the managers' storage for images."""

    async def blob(self, digest: str, most_bytes: int) -> bytes:
        """Return a blob that has been checked against its digest.

        Raises:
            NotFound: no manager has such a blob.
            Unavailable: a manager that might have it does not respond.
        """


@asynccontextmanager
async def opened_files(archive: Archive, blobs: Blobs | None) -> AsyncIterator[OpenedFiles]:
    """Give access to the files of a secret's archive; raises as `OpenedFiles.open` does."""
    fetcher = _Fetcher(blobs)
    try:
        packs: Sequence[Pack] = ()
        if archive.packs:
            archive, packs = await _listed(archive.packs, fetcher)
        yield OpenedFiles(archive, packs, fetcher)
    finally:
        fetcher.abort()


class OpenedFiles:
    """An `archive` with all its entries, and the contents of its files."""

    def __init__(self, archive: Archive, packs: Sequence[Pack], fetcher: _Fetcher) -> None:
        self.archive = archive
        self._packs = packs
        self._fetcher = fetcher
        self._content_of = functools.lru_cache(_KEPT_PACKS)(fetcher.content_in_thread)

    def open(self, entry: Entry) -> BinaryIO:
        """Open a file, even if its entry was renamed. Read it outside the event loop.

        Each pack is fetched once if files are read in the order of the entries. Reading raises:

        Raises:
            Unavailable: the managers have not responded for a minute, or `abort` was called.
            FailedPrecondition: they do not have the file.
            InvalidArgument: what they have is not this file.
        """
        if entry.stored is None:
            return io.BytesIO(entry.content)
        return io.BufferedReader(_Reader(self._chunks(entry.stored)))

    def abort(self) -> None:
        """Make all reading fail at once, so that its thread ends; call it in the event loop."""
        self._fetcher.abort()

    @functools.cached_property
    def _file_starts(self) -> dict[Stored, int]:
        """Where each file begins, in bytes, if the contents of all packs are laid end to end."""
        files = [one.stored for one in self.archive.entries if one.stored]
        starts = accumulate((one.size_bytes for one in files), initial=0)
        return dict(zip(files, starts, strict=False))

    @functools.cached_property
    def _pack_starts(self) -> list[int]:
        """Where each pack begins in that sequence; the last number is its end."""
        return list(accumulate((one.size_bytes for one in self._packs), initial=0))

    def _chunks(self, stored: Stored) -> Generator[memoryview]:
        """Yield the content of a file; its last chunk only if the whole has the right digest."""
        position = self._file_starts[stored]
        end = position + stored.size_bytes
        if end > self._pack_starts[-1]:
            raise InvalidArgument(_DAMAGED)
        digest = hashlib.sha256()
        while position < end:
            number = bisect.bisect_right(self._pack_starts, position) - 1
            start = self._pack_starts[number]
            content = memoryview(self._content_of(self._packs[number]))
            chunk = content[position - start : end - start]
            digest.update(chunk)
            position += len(chunk)
            if position == end and digest.digest() != stored.sha256:
                raise InvalidArgument(_DAMAGED)
            yield chunk


class _Reader(io.RawIOBase):
    """Presents a sequence of chunks as a file."""

    def __init__(self, chunks: Iterator[memoryview]) -> None:
        self._chunks = chunks
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if not self._rest:
            self._rest = next(self._chunks, self._rest)
        count = min(len(buffer), len(self._rest))
        buffer[:count] = self._rest[:count]
        self._rest = self._rest[count:]
        return count


class _Fetcher:
    """Fetches packs in the event loop, also for threads."""

    def __init__(self, blobs: Blobs | None) -> None:
        self._blobs = blobs
        self._loop = asyncio.get_running_loop()
        self._running: set[asyncio.Task[Any]] = set()
        self._is_aborted = False

    def abort(self) -> None:
        self._is_aborted = True
        for one in self._running:
            one.cancel()

    def content_in_thread(self, pack: Pack) -> bytes:
        try:
            blob = asyncio.run_coroutine_threadsafe(self._abortably(pack), self._loop).result()
        except CancelledError:
            raise Unavailable(_ABORTED) from None
        return _decrypted(pack, blob)

    async def _abortably(self, pack: Pack) -> bytes:
        if self._is_aborted:
            raise Unavailable(_ABORTED)
        task = asyncio.current_task()
        assert task is not None
        self._running.add(task)
        try:
            return await self.blob(pack)
        finally:
            self._running.discard(task)

    async def blob(self, pack: Pack) -> bytes:
        deadline_s = self._loop.time() + RETRY_FOR_S
        while True:
            try:
                return await self._blob(pack)
            except Unavailable as error:
                if self._loop.time() > deadline_s:
                    raise
                log.debug("cannot fetch files of a project, retrying", error=str(error))
            await asyncio.sleep(_PAUSE_S)

    async def _blob(self, pack: Pack) -> bytes:
        if self._blobs is None:
            raise FailedPrecondition("this node cannot fetch large paths from the managers")
        try:
            async with asyncio.timeout(_FETCH_TIMEOUT_S):
                return await self._blobs.blob(pack.digest, pack.size_bytes + TAG_BYTES)
        except TimeoutError:
            raise Unavailable("the managers take too long to send the project's files") from None
        except NotFound:
            digest = pack.digest[:_SHOWN_DIGEST_CHARACTERS]
            raise FailedPrecondition(
                f"the managers do not have the project's files ({digest}): deploy the "
                "project again, which sends them"
            ) from None


async def _listed(named: bytes, fetcher: _Fetcher) -> tuple[Archive, Sequence[Pack]]:
    """Fetch the listing that a secret names; return its archive and the packs of its files."""
    try:
        packs = msgspec.msgpack.decode(named, type=tuple[Pack, ...])
    except msgspec.DecodeError, UnicodeDecodeError:
        raise InvalidArgument(_DAMAGED) from None
    if size_of(packs) > MOST_LISTING_BYTES:
        raise InvalidArgument(_DAMAGED)
    blobs = [await fetcher.blob(one) for one in packs]
    return await asyncio.to_thread(_read_listing, packs, blobs)


def _read_listing(packs: Sequence[Pack], blobs: Sequence[bytes]) -> tuple[Archive, Sequence[Pack]]:
    try:
        listing = msgspec.msgpack.decode(
            b"".join(map(_decrypted, packs, blobs, strict=True)), type=Listing
        )
        archive = unpack_archive(listing.archive, _MOST_LISTED)
    except ValueError, msgspec.DecodeError, RecursionError:
        raise InvalidArgument(_DAMAGED) from None
    sizes = [one.stored.size_bytes for one in archive.entries if one.stored]
    is_whole = min(sizes, default=0) >= 0 and sum(sizes) == size_of(listing.packs)
    if not is_whole or sum(sizes) > MOST_PATH_BYTES:
        raise InvalidArgument(_DAMAGED)
    return archive, listing.packs


def _decrypted(pack: Pack, blob: bytes) -> bytes:
    if len(blob) != pack.size_bytes + TAG_BYTES:
        raise InvalidArgument(_DAMAGED)
    try:
        return AESGCM(pack.key).decrypt(NONCE, blob, None)
    except InvalidTag:
        raise InvalidArgument(_DAMAGED) from None
