"""Describes the files of a mounted path on this machine; `stack.project_files.disk` reads them.

A path that is too large for a secret is cut into encrypted blobs, which the managers store.
"""

from collections.abc import Collection, Mapping
from typing import Final, Literal, Protocol

import msgspec

from stack.engine_api.host_paths import PLACEHOLDERS
from stack.engine_api.packs import MOST_PATH_BYTES, MOST_PATH_ENTRIES
from stack.engine_api.project_files import MOST_BYTES, MOST_ENTRIES, Archive, Entry

Kind = Literal["missing", "file", "directory", "special"]

_OF_DESKTOPS: Final = frozenset({".DS_Store", "Thumbs.db", "desktop.ini"})


def is_of_desktop(name: str) -> bool:
    """Whether macOS or Windows leaves files of this name in directories; they are never sent."""
    return name in _OF_DESKTOPS or name.startswith("._") or name.endswith(":Zone.Identifier")


class Written(msgspec.Struct, frozen=True):
    """The absolute `paths` to which containers may have written on this machine.

    Of those in `only_committed`, a preview gets only the files that are as git has them.
    """

    paths: frozenset[str] = frozenset()
    only_committed: frozenset[str] = frozenset()


NOTHING_WRITTEN: Final = Written()


class Limits(msgspec.Struct, frozen=True):
    """How much of a path is read, and for what.

    With `for_volume`, entries say whether git tracks them (`origin`) and who else may write to
    them, and Python's caches are left out. With `is_stored`, the entry of a file has a digest and a
    size (`stored`) in place of its content.
    """

    size_bytes: int
    entries: int
    for_volume: bool = False
    is_stored: bool = False
    only_tracked: bool = False  # then nothing is read without git
    doubts_changes: bool = False  # a file that differs from git's index counts as untracked
    prefers_committed: bool = False  # instead it has the index's content, if that can be read

    def __str__(self) -> str:
        return f"{self.size_bytes >> 20} MiB or {self.entries} files"


READ_ONLY: Final = Limits(MOST_BYTES, MOST_ENTRIES)
WRITABLE: Final = Limits(MOST_BYTES // 2, 2000, for_volume=True)
LARGE: Final = Limits(MOST_PATH_BYTES, MOST_PATH_ENTRIES, for_volume=True, is_stored=True)
LARGE_READ_ONLY: Final = msgspec.structs.replace(LARGE, for_volume=False)


class Content(msgspec.Struct, frozen=True, kw_only=True):
    """The files of a path. With a `problem`, or if it `is_large`, there are no `entries`.

    `problem` says why the path cannot be sent, in words that follow its name: "cannot be read".
    `left_out` has a sentence for each link or special file that is not sent.
    """

    entries: tuple[Entry, ...] = ()
    is_large: bool = False  # beyond the limits, or in part unreadable
    is_database: bool = False
    problem: str = ""
    left_out: tuple[str, ...] = ()
    lacks_data: bool = False  # files in `Written.only_committed` were not read

    @property
    def is_empty(self) -> bool:
        """Whether the path is missing, or has no files other than `PLACEHOLDERS`."""
        files = (one.path for one in self.entries if one.kind != "directory")
        only_kept = all(path.rpartition("/")[2] in PLACEHOLDERS for path in files)
        return only_kept and not (self.is_large or self.problem)


class Piece(msgspec.Struct, frozen=True, gc=False):
    """A range of bytes in the file at the absolute path `place`."""

    place: str
    start: int
    size_bytes: int


class Blob(msgspec.Struct, frozen=True):
    """A blob that the managers store.

    It holds either its `content`, or the `pieces` of files that give the content when they are
    encrypted with `key`.
    """

    digest: str
    size_bytes: int
    content: bytes = b""
    pieces: tuple[Piece, ...] = ()
    key: bytes = b""

    def __repr__(self) -> str:
        """Hide the key."""
        return f"Blob({self.digest!r})"


class Packed(msgspec.Struct, frozen=True, kw_only=True):
    """A large path: the content and labels of its secret, and the blobs that managers need."""

    archive: bytes
    labels: Mapping[str, str]
    shown: str  # the path, for messages
    blobs: tuple[Blob, ...]  # the manifest is the last

    def __repr__(self) -> str:
        """Hide the keys."""
        return f"Packed({self.shown!r})"


class Disk(Protocol):
    """The files of this machine; paths are absolute."""

    deployer: tuple[int, int]
    """The user and group that own the compose file."""

    def kind(self, path: str) -> Kind:
        """Return what kind of file a path is, following symbolic links."""
        ...

    def read(
        self, path: str, without: Collection[str], limits: Limits, written: Written
    ) -> Content:
        """Read a path, except the paths `without` below it."""
        ...

    def untrusted_link(self, path: str, written: Written) -> str:
        """Return a link on the way to a path that leaves a written directory; "" for none."""
        ...

    def exceeds(self, path: str, without: Collection[str], limits: Limits) -> bool:
        """Whether the readable files of a path are beyond some limits; none is opened."""
        ...

    def packed(self, stack: str, local: str, archive: Archive) -> Packed:
        """Pack the entries of the path `local` that have `stored`, as `packing.packed` does."""
        ...

    def stand_in(self, archive: Archive) -> bytes:
        """Return a secret for such entries without packs, as `packing.stand_in` does."""
        ...

    def has_untracked(self, path: str, without: Collection[str], since_ns: int = 0) -> bool:
        """Whether a path has a file newer than `since_ns` that is untracked or differs from git.

        Without git every file counts, and so does a directory that cannot be read. Placeholders and
        Python's caches do not count.
        """
        ...

    def is_in_checkout(self, path: str) -> bool:
        """Whether a path lies in a checkout; elsewhere `ignore_rules` finds none."""
        ...

    def ignore_rules(self, path: str, names: Collection[str]) -> Mapping[str, str]:
        """Return the rule by which git ignores each of some names in a directory, if it does."""
        ...
