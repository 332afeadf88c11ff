"""Describes what a mounted path has on this machine; `stack.project_files.disk` reads it."""

from collections.abc import Collection
from typing import Final, Literal, Protocol

import msgspec

from stack.engine_api.project_files import MOST_BYTES, MOST_ENTRIES, Entry

Kind = Literal["missing", "file", "directory", "special"]

_PLACEHOLDERS: Final = frozenset({".gitkeep", ".gitignore", ".keep"})


class Limits(msgspec.Struct, frozen=True):
    """How much of a path goes into an archive."""

    size_bytes: int
    entries: int
    file_bytes: int = 0  # if given, larger files are passed over

    def __str__(self) -> str:
        return f"{self.size_bytes >> 20} MiB or {self.entries} files"


READ_ONLY: Final = Limits(MOST_BYTES, MOST_ENTRIES)
WRITABLE: Final = Limits(MOST_BYTES // 2, 2000)
SMALL_FILES: Final = Limits(1 << 20, 2000, 256 << 10)


class Content(msgspec.Struct, frozen=True, kw_only=True):
    """The files of a path. With a `problem`, or if it `is_large`, there are no `entries`.

    `problem` continues the path's name; `left_out` are sentences about what does not travel.
    """

    entries: tuple[Entry, ...] = ()
    is_large: bool = False  # beyond the limits, or in part unreadable
    is_database: bool = False
    is_source_tree: bool = False
    problem: str = ""
    left_out: tuple[str, ...] = ()

    @property
    def is_empty(self) -> bool:
        """Whether it is missing, or has nothing but what keeps a directory in git."""
        files = (one.path for one in self.entries if one.kind != "directory")
        only_kept = all(path.rpartition("/")[2] in _PLACEHOLDERS for path in files)
        return only_kept and not (self.is_large or self.problem)


class Disk(Protocol):
    """The files of this machine; paths are absolute."""

    def kind(self, path: str) -> Kind:
        """Return what a path is, or the link at it leads to."""
        ...

    def read(self, path: str, without: Collection[str], limits: Limits) -> Content:
        """Read a path, except the paths `without` below it."""
        ...
