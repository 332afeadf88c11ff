"""Stores the `pages` of a volume's backups, so that they share all that has not changed.

    VOLUME/_pages/DIGEST/entries         the page
                        /CHECKSUM-SIZE   the content of each small file, shared by hard links
    VOLUME/ID/contents                   the contents list of a backup, and its digest
             /new-pages/DIGEST/          while it is received, the pages that were missing

A page enters `_pages` only after it was written to the disk, and leaves when no contents list names
it. A backup that is being received writes its list first, so the pages that it counts on stay. Both
are decided under a lock on the volume's directory, as threads outlive their steps. So no crash can
damage another backup, and no backup depends on another one.

If damage is found in a page, its `entries` lose their permission to be written. No later backup
builds on it, and one that has the same page brings it anew, for all that share it.
"""

import contextlib
import errno
import os
import shutil
import stat
from collections.abc import Collection, Iterable, Iterator, Set
from pathlib import Path
from typing import Final

from cluster.engine.directory_trees import write_out
from cluster.features.backups.node import pages
from cluster.features.backups.node.checksums import checksum_of
from cluster.features.backups.node.pages import DIGEST_BYTES, Entry
from cluster.system.durable_files import closing_descriptor, locked_directory, sync_entries

_STORE: Final = "_pages"  # no ID of a backup begins so
_CONTENTS: Final = "contents"
_NEW_PAGES: Final = "new-pages"
_ENTRIES: Final = "entries"
_REPAIRED: Final = "repaired"
_SOUND: Final = stat.S_IRUSR | stat.S_IWUSR


class Page:
    """One stored page; its methods block. Paths are strings, as a run handles thousands."""

    def __init__(self, parent: Path, digest: bytes) -> None:
        """Name the page with this digest in a directory of pages; it need not exist."""
        self.digest = digest
        self.directory = f"{parent}/{digest.hex()}"
        self.entries_path = f"{self.directory}/{_ENTRIES}"

    def entries(self) -> list[Entry]:
        """Return the entries, or raise `OSError`."""
        return pages.decode(Path(self.entries_path).read_bytes(), self.digest)

    def readable_entries(self) -> list[Entry]:
        """Return the `entries`; none if they are damaged."""
        try:
            return self.entries()
        except OSError:
            return []

    def path_of(self, entry: Entry) -> str:
        """Return the file with the content of an entry that `has_data`."""
        return f"{self.directory}/{_file_name(entry)}"

    def read(self, entry: Entry) -> bytes | None:
        """Return the content of an entry as it is now; None if it cannot be read."""
        return _read(self.path_of(entry), entry)

    def is_sound(self) -> bool:
        """Whether the page exists, and no damage was found in it."""
        try:
            return bool(os.stat(self.entries_path).st_mode & stat.S_IWUSR)  # noqa: PTH116
        except OSError:
            return False

    def mark(self, *, is_sound: bool) -> None:
        """Note whether a backup may build on the page."""
        if self.is_sound() != is_sound:
            with contextlib.suppress(OSError):
                Path(self.entries_path).chmod(_SOUND if is_sound else stat.S_IRUSR)


class PagedBackup:
    """The pages of one backup; its methods block, and may raise `OSError`."""

    def __init__(self, backup: Path) -> None:
        """Use the directory of a backup, which lies beside the volume's other backups."""
        self._backup = backup
        self.store = backup.with_name(_STORE)
        self.contents_path = backup / _CONTENTS

    def pages(self) -> list[Page]:
        """Return the pages that the contents list names, even if that is damaged."""
        return [Page(self.store, digest) for digest in _named_by(self._backup)]

    def readable_pages(self) -> list[Page]:
        """Return the `pages`; none if the backup has an earlier format, or is gone."""
        try:
            return self.pages()
        except OSError:
            return []

    def has_whole_list(self) -> bool:
        """Whether the contents list has its digest."""
        stored = self.contents_path.read_bytes()
        return pages.digest_of(stored[:-DIGEST_BYTES]) == stored[-DIGEST_BYTES:]

    def begin(self, contents: bytes) -> None:
        """Store the contents list of a new backup; the pages that it names stay from now on."""
        with locked_directory(self._backup.parent):
            self.contents_path.write_bytes(contents + pages.digest_of(contents))
        (self._backup / _NEW_PAGES).mkdir()

    def add(self, digest: bytes, encoded: bytes) -> Page:
        """Store a page of a new backup; the caller adds the contents of its files."""
        page = Page(self._backup / _NEW_PAGES, digest)
        Path(page.directory).mkdir()
        Path(page.entries_path).write_bytes(encoded)
        return page

    def store_new_pages(self) -> None:
        """Write the new pages to the disk, and move them to the others."""
        new_pages = self._backup / _NEW_PAGES
        write_out(new_pages)
        with locked_directory(self._backup.parent):
            self.contents_path.stat()  # raises if the run has ended, and its pages are going
            self.store.mkdir(exist_ok=True)
            for page in list(new_pages.iterdir()):
                _move_page(page, self.store / page.name)
            new_pages.rmdir()

    def check(self, checked: Iterable[Page]) -> dict[bytes, int]:
        """Read pages with all their files, and mark those that are damaged or share that.

        Returns:
            The inodes of the damaged files by their names, with 0 for one that is missing.
        """
        damaged: dict[bytes, int] = {}
        for page in checked:
            try:
                bad = {entry.name: _inode(page.path_of(entry)) for entry in _bad_files(page)}
            except OSError:
                bad = {b"the files of page " + page.digest.hex()[:12].encode(): 0}
            page.mark(is_sound=not bad)
            damaged |= bad
        self.mark_pages_with(set(damaged.values()))
        return damaged

    def mark_pages_with(self, inodes: Set[int]) -> None:
        """Mark the pages of all backups of the volume that have one of some damaged files."""
        if any(inodes):
            for page, file in self._all_files():
                if file.inode() in inodes:
                    page.mark(is_sound=False)

    def repair(self) -> None:
        """Replace the damaged files of marked pages by links to good ones of any other page.

        A crash leaves a page no worse, as each file is replaced by a rename.
        """
        wanted: dict[str, list[tuple[Page, Entry]]] = {}
        for page in self.pages():
            with contextlib.suppress(OSError):  # only the same page of a new backup replaces it
                for entry in () if page.is_sound() else _bad_files(page):
                    wanted.setdefault(_file_name(entry), []).append((page, entry))
        temporary = self._backup / _REPAIRED
        for _, file in self._all_files() if wanted else ():
            places = wanted.get(file.name)
            if not places or not has_content(file.path, places[0][1]):
                continue
            with contextlib.suppress(OSError):  # the other page is removed meanwhile
                for page, entry in places:
                    temporary.unlink(missing_ok=True)
                    temporary.hardlink_to(file.path)
                    temporary.rename(page.path_of(entry))
                del wanted[file.name]
        temporary.unlink(missing_ok=True)  # a rename between two links of one file leaves both

    def release(self) -> None:
        """Remove the pages that no other backup names, as this one is being removed."""
        volume = self._backup.parent
        if not self.store.exists():
            return
        with locked_directory(volume):
            self.contents_path.unlink(missing_ok=True)
            ending = _unnamed_pages(volume, but=())
            if ending:  # a power cut must not bring the backup back without its pages
                sync_entries(volume)
            for page in ending:
                (page / _ENTRIES).unlink(missing_ok=True)  # first, so that it counts as missing
                shutil.rmtree(page, ignore_errors=True)
            with contextlib.suppress(OSError):  # other backups have pages
                self.store.rmdir()

    def _all_files(self) -> Iterator[tuple[Page, os.DirEntry[str]]]:
        for name in _names_in(self.store):
            with contextlib.suppress(OSError, ValueError):  # it is removed meanwhile, or no page
                page = Page(self.store, bytes.fromhex(name))
                with os.scandir(page.directory) as files:
                    yield from ((page, file) for file in list(files))


def own_pages(backups: Collection[Path]) -> list[Path]:
    """Return the directories of the pages that would go with these backups."""
    volumes = {backup.parent for backup in backups}
    return [page for volume in volumes for page in _unnamed_pages(volume, but=backups)]


def has_content(path: str, entry: Entry) -> bool:
    """Read a file, and return whether it has the content of an entry that `has_data`."""
    data = _read(path, entry, more_bytes=1)
    return data is not None and is_content(data, entry)


def is_content(data: bytes, entry: Entry) -> bool:
    """Whether this is the content of a small file."""
    return len(data) == entry.size and checksum_of(data) == entry.content


def _bad_files(page: Page) -> list[Entry]:
    files = (entry for entry in page.entries() if entry.has_data)
    return [entry for entry in files if not has_content(page.path_of(entry), entry)]


def _file_name(entry: Entry) -> str:
    return f"{entry.content.hex()}-{entry.size}"  # zeros at the end do not change the checksum


def _read(path: str, entry: Entry, more_bytes: int = 0) -> bytes | None:
    try:
        with closing_descriptor(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NOATIME)) as file:
            return os.pread(file, entry.size + more_bytes, 0)
    except OSError:
        return None


def _inode(path: str) -> int:
    try:
        return os.lstat(path).st_ino
    except OSError:
        return 0


def _move_page(new: Path, stored: Path) -> None:
    """Move a page into the store; one that is there already is replaced file by file."""
    try:
        new.rename(stored)
    except OSError as error:
        if error.errno not in {errno.ENOTEMPTY, errno.EEXIST}:
            raise
        for file in sorted(new.iterdir(), key=lambda file: file.name == _ENTRIES):
            file.rename(stored / file.name)
        shutil.rmtree(new)


def _unnamed_pages(volume: Path, but: Collection[Path]) -> list[Path]:
    """Return the pages that no backup names `but` these; none if a list cannot be read."""
    named = set[bytes]()
    seen = set[str]()
    while names := set(_names_in(volume)) - seen:  # a backup may get its name meanwhile
        seen |= names
        for backup in {volume / name for name in names}.difference(but):
            try:
                named.update(_named_by(backup))
            except FileNotFoundError, NotADirectoryError:  # it has no pages
                continue
            except OSError:
                return []
    stored = set(_names_in(volume / _STORE)).difference(digest.hex() for digest in named)
    return [volume / _STORE / name for name in stored]


def _named_by(backup: Path) -> list[bytes]:
    stored = (backup / _CONTENTS).read_bytes()
    digests = pages.digests_in(stored)
    is_whole = pages.digest_of(stored[:-DIGEST_BYTES]) == stored[-DIGEST_BYTES:]
    return digests[:-1] if is_whole else digests  # a list that is cut short ends with a page


def _names_in(directory: Path) -> list[str]:
    try:
        return os.listdir(directory)  # noqa: PTH208 - quicker
    except FileNotFoundError:
        return []
