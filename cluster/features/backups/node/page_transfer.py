"""Sends the `pages` of a backup between nodes, after `block_transfer` has sent its large files.

For a backup, the source sends its contents list. The target asks for the pages that it lacks, takes
their unchanged files from the previous backup, and asks for the other files. Of a file that it has
in another version, it gets only the blocks that differ (`segments`). So the source need not know
what a target has, and the target checks all that arrives against its digest. For a restore, all
entries are sent with their data.
"""

import contextlib
import math
import os
import random
import stat
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import batched
from pathlib import Path
from typing import Annotated, Final, NamedTuple

import msgspec

from cluster.errors import FailedPrecondition
from cluster.features.backups.node import pages, segments
from cluster.features.backups.node.block_transfer import Messages, invalid_message
from cluster.features.backups.node.mirror_digests import AUDIT_LISTINGS
from cluster.features.backups.node.page_listing import PageListing
from cluster.features.backups.node.page_store import Page, has_content, is_content
from cluster.features.backups.node.page_trees import TreeWriter, batches, write_file
from cluster.features.backups.node.pages import Entry
from cluster.features.backups.node.segments import BLOCK_BYTES, SEGMENT_BYTES, Blocks
from cluster.features.backups.node.stored_backup import StoredBackup
from cluster.features.volumes.node.files import in_thread
from cluster.model.volumes.volume import VolumeBackup

_PAGES_AT_ONCE: Final = 64  # the nodes wait for each other twice for so many
_MIN_AUDITED_PAGES: Final = 2
_MAX_AUDITED_BYTES: Final = SEGMENT_BYTES
"""The files of a hundredth of the pages may be gigabytes. Of the rest, only the sizes are read."""

_MIN_PATCHED_BYTES: Final = 8 * BLOCK_BYTES  # a smaller file costs less to send whole
_MAX_ASKED_DIGEST_BYTES: Final = SEGMENT_BYTES  # they stand for 8 GiB; further files come whole

_Number = Annotated[int, msgspec.Meta(ge=0)]


class _Request(msgspec.Struct, array_like=True, frozen=True):
    """Asks for pages by their numbers, and for files by the numbers of their pages and entries.

    Each file comes with the digests of the blocks that the target has, or with none.
    """

    pages: list[_Number] = []
    files: dict[_Number, dict[_Number, bytes]] = {}


class _Wanted(NamedTuple):
    """A file that the target lacks."""

    number: int  # in its page
    page: Page
    entry: Entry
    earlier: str = ""  # the path of another version
    digests: bytes = b""  # of the blocks of that


class _Earlier(NamedTuple):
    """The file of a name in the previous backup."""

    path: str
    is_same: bool


async def send_changes(listing: PageListing, other: Messages) -> None:
    """Send the pages of a mirror, as they were last listed, to `receive_changes`.

    Raises:
        ClusterError: the transfer has failed.
    """
    contents = listing.contents
    await other.send(contents)
    count = len(contents) // pages.DIGEST_BYTES
    while isinstance(request := await other.receive(_Request | bool), _Request):
        if any(number >= count for number in (*request.pages, *request.files)):
            raise invalid_message("it asks for a page that does not exist")
        for number in request.pages:
            await other.send(await in_thread(listing.page, number))
        asked = _read_files(listing, request)
        while data := await in_thread(next, asked, list[bytes | Blocks]()):
            await other.send(data)
    has_arrived = request
    if not has_arrived:
        listing.distrust()
        raise FailedPrecondition("a file differs from its checksum after the transfer")


def _read_files(listing: PageListing, request: _Request) -> Iterator[list[bytes | Blocks]]:
    def asked() -> Iterator[tuple[Entry, bytes]]:
        for page, files in request.files.items():
            entries = listing.entries(page)
            for number, digests in files.items():
                if number >= len(entries) or not entries[number].has_data:
                    raise invalid_message("it asks for a file that does not exist")
                yield entries[number], digests

    for batch in batches(asked()):
        contents = zip(listing.read(entry for entry, _ in batch), batch, strict=True)
        yield [_changes(data, digests) if digests else data for data, (_, digests) in contents]


def _changes(data: bytes, others: bytes) -> Blocks:
    """Return the blocks of a small file whose digests differ from `others`."""
    positions = segments.differing(_block_digests(data), others)
    blocks = (data[at * BLOCK_BYTES : (at + 1) * BLOCK_BYTES] for at in positions)
    return Blocks(positions, b"".join(block.ljust(BLOCK_BYTES, b"\0") for block in blocks))


def _block_digests(data: bytes) -> bytes:
    count = math.ceil(len(data) / BLOCK_BYTES)
    blocks = Blocks(list(range(count)), data.ljust(count * BLOCK_BYTES, b"\0"))
    return segments.with_blocks(bytes(count * segments.DIGEST_BYTES), blocks)


def audit(basis: StoredBackup, run_id: str) -> bool:
    """Read a share of the pages that a run would build on, and return whether they are whole.

    The ID of the run draws the share. The run sends a damaged page anew.
    """
    draw = random.Random(run_id)  # noqa: S311 - it guards no secret
    stored = basis.paged.readable_pages()
    count = min(len(stored), max(_MIN_AUDITED_PAGES, math.ceil(len(stored) / AUDIT_LISTINGS)))
    left_bytes = _MAX_AUDITED_BYTES
    suspects = []
    for page in draw.sample(stored, count):
        try:
            files = [entry for entry in page.entries() if entry.has_data]
            draw.shuffle(files)
            is_whole = True
            for entry in files:
                left_bytes -= entry.size
                path = page.path_of(entry)
                is_whole &= os.lstat(path).st_size == entry.size
                is_whole &= left_bytes < 0 or has_content(path, entry)
        except OSError:
            is_whole = False
        if not is_whole:
            suspects.append(page)
    return not basis.paged.check(suspects)


async def receive_changes(
    incoming: StoredBackup, record: VolumeBackup, basis: StoredBackup | None, other: Messages
) -> None:
    """Store the pages of a new backup, which shares what it can with `basis`.

    Raises:
        ClusterError: the transfer has failed.
        OSError: a page is invalid, or cannot be written.
    """
    contents = await other.receive(bytes)
    if pages.record_digest(contents, has_large_files=record.is_blockwise) != record.digest:
        raise invalid_message("it lists another backup")
    receiver = await in_thread(_Receiver, incoming, contents, basis)
    has_arrived = True
    for numbers in batched(receiver.missing, _PAGES_AT_ONCE, strict=False):
        has_arrived = await _receive_pages(receiver, numbers, other)
        if not has_arrived:
            break
    await other.send(has_arrived)
    if not has_arrived:
        await other.wait_for_end()  # or the source might never learn of it
        raise FailedPrecondition("a file differs from its checksum after the transfer")
    await in_thread(incoming.paged.store_new_pages)


async def _receive_pages(receiver: _Receiver, numbers: Sequence[int], other: Messages) -> bool:
    """Get some pages with their files, and return whether all have their digests."""
    await other.send(_Request(pages=list(numbers)))
    lacking = {}
    receiver.asked_digest_bytes = 0
    for number in numbers:
        files = await in_thread(receiver.add_page, number, await other.receive(bytes))
        if files is not None:
            lacking[number] = files
    if len(lacking) < len(numbers):
        return False
    asked = {
        number: {file.number: file.digests for file in files}
        for number, files in lacking.items()
        if files
    }
    wanted = [file for files in lacking.values() for file in files]
    if wanted:
        await other.send(_Request(files=asked))
    has_arrived = True
    while wanted:
        data = await other.receive(Annotated[list[bytes | Blocks], msgspec.Meta(min_length=1)])
        if len(data) > len(wanted):
            raise invalid_message("it has files that were not asked for")
        has_arrived &= await in_thread(_store_files, wanted[: len(data)], data)
        del wanted[: len(data)]
    return has_arrived


class _Receiver:
    """Stores the pages that a new backup lacks, in their order; it blocks.

    Attributes:
        missing: the numbers of these pages.
        asked_digest_bytes: how many digests of blocks the next request has.
    """

    def __init__(self, incoming: StoredBackup, contents: bytes, basis: StoredBackup | None) -> None:
        self.asked_digest_bytes = 0
        self._backup = incoming.paged
        self._backup.begin(contents)
        self._pages = self._backup.pages()
        self.missing = [number for number, page in enumerate(self._pages) if not page.is_sound()]
        described = map(pages.entries_of_large, incoming.large_files())
        self._large = {entry.name: entry for entries in described for entry in entries}
        self._earlier = _earlier_files(basis, self._pages)

    def add_page(self, number: int, encoded: bytes) -> list[_Wanted] | None:
        """Store a page, and return the files that it still lacks; None if it differs."""
        digest = self._pages[number].digest
        if pages.digest_of(encoded) != digest:
            return None
        entries = pages.decode(encoded, digest)
        if any(entry.is_large and entry != self._large.get(entry.name) for entry in entries):
            return None
        page = self._backup.add(digest, encoded)
        wanted = []
        paths = set()
        for place, entry in enumerate(entries):
            if not entry.has_data:
                continue
            path = page.path_of(entry)
            if path not in paths:
                wanted += self._take_over(_Wanted(place, page, entry))
            paths.add(path)
        return wanted

    def _take_over(self, file: _Wanted) -> list[_Wanted]:
        """Link a file from the previous backup, or return what to ask for."""
        with contextlib.suppress(OSError):  # the earlier one is missing, or has too many links
            earlier = self._earlier(file.entry)
            if earlier is None:
                return [file]
            if earlier.is_same:
                os.link(earlier.path, file.page.path_of(file.entry))
                return []
            has_room = self.asked_digest_bytes < _MAX_ASKED_DIGEST_BYTES
            if has_room and file.entry.size >= _MIN_PATCHED_BYTES:
                digests = _block_digests(_beginning_of(earlier.path, file.entry.size))
                self.asked_digest_bytes += len(digests)
                return [file._replace(earlier=earlier.path, digests=digests)]
        return [file]


def _earlier_files(
    basis: StoredBackup | None, new_pages: Sequence[Page]
) -> Callable[[Entry], _Earlier | None]:
    """Return a function that finds a file in `basis`; it is called in the entries' order."""
    if basis is None:
        return lambda _: None
    if not basis.is_paged:
        return partial(_plain_file, basis)
    staying = {page.digest for page in new_pages}
    former = basis.paged.readable_pages()
    replaced = (page for page in former if page.digest not in staying and page.is_sound())
    files = ((page, entry) for page in replaced for entry in page.readable_entries())
    current = next(files, None)

    def find(wanted: Entry) -> _Earlier | None:
        nonlocal current
        place = pages.place_of(wanted)
        while current is not None and pages.place_of(current[1]) < place:
            current = next(files, None)
        if current is None:
            return None
        page, entry = current
        if entry.name != wanted.name or not entry.has_data:
            return None
        is_same = (entry.content, entry.size) == (wanted.content, wanted.size)
        return _Earlier(page.path_of(entry), is_same)

    return find


def _plain_file(basis: StoredBackup, entry: Entry) -> _Earlier | None:
    """Find a file in a backup of format 1 or 2; it is read, as its checksum is not looked up."""
    path = basis.path_of(entry.name)
    if not stat.S_ISREG(path.lstat().st_mode):
        return None
    return _Earlier(str(path), has_content(str(path), entry))


def _store_files(wanted: Sequence[_Wanted], contents: Sequence[bytes | Blocks]) -> bool:
    for file, content in zip(wanted, contents, strict=True):
        data = content if isinstance(content, bytes) else _patched(file, content)
        if not is_content(data, file.entry):
            return False
        write_file(file.page.path_of(file.entry), data)
    return True


def _patched(file: _Wanted, changed: Blocks) -> bytes:
    data = bytearray(_beginning_of(file.earlier, file.entry.size).ljust(file.entry.size, b"\0"))
    for at, position in enumerate(changed.positions):
        block = changed.data[at * BLOCK_BYTES : (at + 1) * BLOCK_BYTES]
        data[position * BLOCK_BYTES : (position + 1) * BLOCK_BYTES] = block
    return bytes(data[: file.entry.size])


def _beginning_of(path: str, size: int) -> bytes:
    with Path(path).open("rb") as file:
        return file.read(size)


async def send_whole(backup: StoredBackup, other: Messages) -> None:
    """Send what a backup has to `receive_whole`, whose caller finds any damage."""
    parts = batches(backup.present_entries())
    while batch := await in_thread(next, parts, list[tuple[Entry, bytes]]()):
        await other.send(batch)
    await other.send([])


async def receive_whole(root: Path, other: Messages) -> None:
    """Create all but the large files of a backup below `root`; the caller checks the result."""
    writer = TreeWriter(root)
    while batch := await other.receive(list[tuple[Entry, bytes]]):
        await in_thread(writer.add, batch)
    await in_thread(writer.finish)
