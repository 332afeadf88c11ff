"""Finds what containers have written to a volume, by comparing it with its `Record`.

A delivery copies the project's files into a volume, and the record lists the delivered files.
`fill_rules` uses this module to decide which files may be delivered. The volume is read through a
`VolumeView`, and only as far as each answer needs.

"Theirs" means made, changed or deleted by containers. A file is "named after" another if its name
extends the other's, as ``app.db-wal`` does ``app.db``. Such files may belong together.
"""

import bisect
import posixpath
from collections.abc import Collection, Iterator, Mapping
from functools import cached_property
from typing import Final, Literal, NamedTuple, Protocol

from cluster.executor.fills.fill_record import (
    Delivered,
    Record,
    by_directory,
    digest_of,
    directories_above,
    lies_in,
    parent_of,
)
from stack.engine_api.path_records import Content
from stack.engine_api.project_files import Origin
from stack.engine_api.volume_markers import INSIDE_NAMES

CACHE: Final = "__pycache__"
"""Python makes it anew from the source files beside it, so it is nobody's data."""

_REPOSITORY: Final = ".git"
_TEMPLATES: Final = (".example", ".sample", ".dist", ".template")
"""``.env.example`` is named after ``.env``, but the two files do not belong together."""

_EMPTY_FILE: Final = Delivered(digest_of("file"), size_bytes=0)

Kind = Literal["missing", "directory", "file"]
"""Links and special files count as files."""


class VolumeView(Protocol):
    """What a volume has; no method follows a link."""

    place: str
    """Identifies the volume's directory. It changes with a move, a load or a restore."""

    is_users_own: bool
    """It is a directory of the host that was taken over in place, and always counts as written."""

    def kind(self, path: str) -> Kind:
        """Return what is at a path; it is missing if no directory leads to it."""

    def has(self, path: str, delivered: Delivered) -> bool:
        """Whether what is at a path has the digest of `delivered`."""

    def has_all(self, files: Mapping[str, Delivered]) -> bool:
        """Whether `has` holds for each of some paths."""

    def names(self, directory: str) -> Iterator[tuple[str, Kind]]:
        """Yield the entries of a directory in any order, or nothing if it is not a directory."""


class _Survey(NamedTuple):
    """What containers have done in one directory, by path."""

    made_files: list[str]  # are not in the record
    made_directories: list[str]  # are not in the record
    changed: list[str]  # differ from the record, or were deleted
    found: list[str]  # equal the project's files, but were there before any delivery of them
    by_name: dict[str, list[str]]  # these files, under each name that they are named after


class ContainerWrites:
    """The writes of containers at one moment: answers are cached.

    Paths in `disregarded` do not count, because they are about to be overwritten.
    """

    def __init__(
        self, record: Record, volume: VolumeView, disregarded: Collection[str] = ()
    ) -> None:
        """Look at `volume`, whose `record` must not change while this is used."""
        self._record = record
        self._volume = volume
        self._disregarded = disregarded
        self._mount_points = sorted(f"{one}/" for one in record.mounted | record.mount_points)
        self._their_directories: dict[str, bool] = {}
        self._surveys: dict[str, _Survey] = {}

    def content(self, without: Collection[str] = ()) -> Content:
        """Return whether the volume is empty, has only delivered files ("given"), or is written.

        The paths in `without`, and all below them, are ignored.
        """
        files = self._record.files
        if without:
            files = {path: one for path, one in files.items() if not lies_in(path, without)}
        has_found = any(one.source == "found" for one in files.values())
        if has_found or self._record.has_leftovers or self._volume.is_users_own:
            return "written"
        directories = [""]
        while directories:
            for path, kind in self._listed(directories.pop()):
                if path not in files:
                    if lies_in(path, without):
                        continue
                    if self._is_made(path, kind):
                        return "written"
                if kind == "directory":
                    directories.append(path)
        if not self._volume.has_all(files):
            return "written"
        return "empty" if all(one.is_directory for one in files.values()) else "given"

    def in_the_way(self, path: str, origin: Origin) -> list[str]:
        """Return some of the containers' files that prevent writing or removing a path."""
        if self.is_theirs(path, origin):
            return [path]
        if above := [one for one in directories_above(path) if self._is_their_directory(one)]:
            return above[-1:]
        survey = self._survey(parent_of(path))
        related = self.named_alike(path, origin)
        if origin == "tracked":
            return related or [one for one in survey.changed if not self._is_untracked(one)]
        is_new = path not in self._record.files
        made_directories = survey.made_directories if is_new else []
        return related or survey.changed or survey.made_files or survey.found or made_directories

    def is_theirs(self, path: str, origin: Origin) -> bool:
        """Whether a container has made, changed or deleted a path.

        A file that was found in the volume before its delivery may be a container's. It counts as
        such unless git tracks it.
        """
        last = self._record.files.get(path)
        if last is None:
            return self._is_made(path, self._volume.kind(path))
        return not self._volume.has(path, last) or (last.source == "found" and origin != "tracked")

    def named_alike(self, path: str, origin: Origin) -> list[str]:
        """Return the containers' files beside a path that are named after it, or it after them."""
        by_name = self._survey(parent_of(path)).by_name
        longer = by_name.get(path, [])
        shorter = [one for one in _named_after(path) if one in by_name.get(one, ())]
        return [one for one in (*shorter, *longer) if one != path and self.is_theirs(one, origin)]

    def has_written_in(self, directory: str) -> bool:
        """Whether containers may have written a direct entry of a directory."""
        return any(self._survey(directory))

    def written_in(self, directory: str) -> list[str]:
        """Return the files directly in a directory that containers have made or changed."""
        survey = self._survey(directory)
        return [*survey.made_files, *survey.changed]

    def is_mount_point(self, path: str) -> bool:
        """Whether containers need a path to mount it, or to mount something at or below it."""
        prefix = f"{path}/"
        first = bisect.bisect_left(self._mount_points, prefix)
        return first < len(self._mount_points) and self._mount_points[first].startswith(prefix)

    def below(self, directory: str) -> Iterator[str]:
        """Yield all paths below a directory that a delivery may remove, caches too."""
        directories = [directory]
        while directories:
            parent = directories.pop()
            for name, kind in self._volume.names(parent):
                path = posixpath.join(parent, name)
                if name == _REPOSITORY or path in INSIDE_NAMES:
                    continue
                yield path
                if kind == "directory":
                    directories.append(path)

    @cached_property
    def _recorded_in(self) -> Mapping[str, list[str]]:
        return by_directory(filter(None, self._record.files))

    def _listed(self, directory: str) -> Iterator[tuple[str, Kind]]:
        inside = posixpath.join(directory, "")
        for name, kind in self._volume.names(directory):
            path = inside + name
            if path not in INSIDE_NAMES and not (name == CACHE and kind == "directory"):
                yield path, kind

    def _is_made(self, path: str, kind: Kind) -> bool:
        """Whether a container has made a path; the engine's empty mount points do not count."""
        if kind == "missing" or path in self._record.files:
            return False
        if not self.is_mount_point(path):
            return True
        return kind == "file" and not self._volume.has(path, _EMPTY_FILE)

    def _is_their_directory(self, path: str) -> bool:
        if path not in self._their_directories:
            self._their_directories[path] = self.is_theirs(path, "tracked")
        return self._their_directories[path] and path not in self._disregarded

    def _is_untracked(self, path: str) -> bool:
        return self._record.files[path].origin == "untracked"

    def _survey(self, directory: str) -> _Survey:
        if directory in self._surveys:
            return self._surveys[directory]
        survey = _Survey(made_files=[], made_directories=[], changed=[], found=[], by_name={})
        for path, kind in sorted(self._listed(directory)):
            is_passed_over = path in self._disregarded or posixpath.basename(path) == _REPOSITORY
            if not is_passed_over and self._is_made(path, kind):
                made = survey.made_directories if kind == "directory" else survey.made_files
                made.append(path)
        for path in self._recorded_in.get(directory, ()):
            last = self._record.files[path]
            if last.is_directory or path in self._disregarded:
                continue
            if not self._volume.has(path, last):
                survey.changed.append(path)
            elif last.source == "found":
                survey.found.append(path)
        for path in (*survey.made_files, *survey.changed, *survey.found):
            for name in (path, *_named_after(path)):
                survey.by_name.setdefault(name, []).append(path)
        self._surveys[directory] = survey
        return survey


def is_cache(path: str) -> bool:
    """Whether a path is a `CACHE`, or lies in one."""
    return CACHE in path and CACHE in path.split("/")


def _named_after(path: str) -> list[str]:
    """Return the paths that a file is named after: ``app`` and ``app.db`` for ``app.db-wal``."""
    if path.endswith(_TEMPLATES):
        return []
    second_letter = path.rfind("/") + 2
    return [path[:end] for end in range(second_letter, len(path)) if not path[end].isalnum()]
