"""Reads the files of a mounted path, so that every checkout of a project gives the same entries.

A link that stays within the path is kept. A link to another part of the project is replaced by its
target. Reading stops at the limits, so a huge directory takes no longer than one that just fits.

A `place` is an absolute path on this machine in which links are resolved.
"""

import functools
import hashlib
import os
import stat
from collections.abc import Collection, Iterator
from itertools import islice, takewhile
from typing import Final

import msgspec
from msgspec.structs import replace

from stack.compose.variables import is_utf8
from stack.engine_api.host_paths import is_within
from stack.engine_api.project_files import Entry, Stored
from stack.project_files.access import Checkout
from stack.project_files.content import PLACEHOLDERS, Content, Kind, Limits
from stack.project_files.names import relative_path
from stack.project_files.packing import packed
from stack.project_files.tracked import Tracked, ignore_rules, repository_of, tracked_in

_OF_DATABASES: Final = frozenset({"PG_VERSION", "ibdata1", "WiredTiger", "aria_log_control"})
_DEEPEST: Final = 100
_CACHE: Final = "__pycache__"
_USUAL_MODE: Final = 0o644


class ProjectDisk:
    """The files of the project in `directory`."""

    packed = staticmethod(packed)

    def __init__(self, directory: str, compose_file: str) -> None:
        self._directory = directory
        self._real = functools.cache(os.path.realpath)  # many files have the same directory
        self._tracked_in = functools.cache(tracked_in)
        self._checkout = _checkout(compose_file if os.path.isfile(compose_file) else directory)
        self.deployer = (self._checkout.user, self._checkout.group)

    def kind(self, path: str) -> Kind:
        """Return what a path is; one that cannot be looked at counts as a directory."""
        try:
            mode = os.stat(path).st_mode
        except (FileNotFoundError, NotADirectoryError, ValueError):
            return "missing"
        except OSError:
            return "directory"
        if stat.S_ISREG(mode):
            return "file"
        return "directory" if stat.S_ISDIR(mode) else "special"

    def read(self, path: str, without: Collection[str], limits: Limits) -> Content:
        """Read a path, except the paths `without` below it."""
        top = relative_path(path, self._directory)
        above = takewhile(lambda name: name == "..", top.split("/"))  # then the project is larger
        project = self._real(os.path.normpath(os.path.join(self._directory, *above)))
        if "\0" in path:
            return Content(problem="has a null character in its name")
        real = self._real_path(path)
        if not is_within(real, project):
            return Content(problem=f"is a link to {real}, which is outside the project")
        if (kind := self.kind(path)) in {"missing", "special"}:
            return Content(problem="is a socket, device or pipe" if kind == "special" else "")
        if os.path.islink(real):
            return Content(problem="is a link that leads to itself")
        left = {os.path.relpath(one, path) for one in without}
        needs_git = limits.for_volume or limits.only_tracked or self._checkout.is_strict
        tracked = self._tracked_at(real) if needs_git else Tracked()
        return _Walk(top, real, project, left, limits, self._checkout, tracked).content()

    def has_untracked(self, path: str, without: Collection[str], since_ns: int = 0) -> bool:
        """Whether a path has a file newer than `since_ns` that is untracked or differs from git."""
        if self.kind(path) == "missing":
            return False
        real = self._real_path(path)
        tracked = self._tracked_at(real)
        left = {os.path.join(real, os.path.relpath(one, path)) for one in without}
        files = _files_at(real, left)
        newer = (one for one in files if not since_ns or os.lstat(one).st_mtime_ns > since_ns)
        try:
            return any(tracked.origin(one) != "tracked" or tracked.is_changed(one) for one in newer)
        except OSError:
            return True

    def ignore_rules(self, path: str, names: Collection[str]) -> dict[str, str]:
        """Return the rule by which git ignores each of some names in a directory, if it does."""
        real = self._real_path(path)
        tracked = self._tracked_at(real)
        places = {os.path.join(real, name): name for name in names}
        # Git fails for a path in a submodule, which counts as tracked, and for one beyond a link.
        new = (one for one in places if tracked.origin(one) == "untracked")
        asked = (one for one in new if self._real(os.path.dirname(one)) == os.path.dirname(one))
        rules = ignore_rules(repository_of(real), asked)
        return {name: rules[place] for place, name in places.items() if place in rules}

    def _real_path(self, path: str) -> str:
        parent, name = os.path.split(path)
        return self._real(path) if os.path.islink(path) else os.path.join(self._real(parent), name)

    def _tracked_at(self, real: str) -> Tracked:
        return self._tracked_in(repository_of(real), self._real(self._directory))


def _checkout(beside: str) -> Checkout:
    """Take the usual owner and mode from the file `beside`, or else from this process."""
    try:
        found = os.stat(beside)
    except OSError:
        return Checkout(os.geteuid(), os.getegid(), _USUAL_MODE)
    return Checkout(found.st_uid, found.st_gid, found.st_mode)


def _files_at(real: str, without: Collection[str]) -> Iterator[str]:
    """Lazily yield the files and links at a path that could be containers' data."""
    if os.path.isfile(real):
        yield real
        return
    directories = [real]
    while directories:
        with os.scandir(directories.pop()) as listing:
            for one in listing:
                if one.name in {".git", _CACHE, *PLACEHOLDERS} or one.path in without:
                    continue
                if one.is_dir(follow_symlinks=False):
                    directories.append(one.path)
                elif one.is_symlink() or one.is_file():
                    yield one.path


class _TooMuch(Exception):  # ends the walk of a path that exceeds the limits
    pass


class _Walk(msgspec.Struct):
    """One reading of a mounted path.

    `top` is the path relative to the project, and `real` the same path with links resolved.
    `project` is the directory that links must not leave.
    """

    top: str
    real: str
    project: str
    without: Collection[str]
    limits: Limits
    checkout: Checkout
    tracked: Tracked
    _size_bytes: int = 0
    _entries: list[Entry] = []
    _places: dict[str, str] = {}  # of the files, which are read once all are known to fit
    _left_out: list[str] = []
    _is_database: bool = False

    def content(self) -> Content:
        entries: tuple[Entry, ...] = ()
        problem = ""
        is_large = False
        try:
            if self._is_wanted(self.real):
                self._add("", self.real, ())
            entries = tuple(map(self._with_content, self._entries))
        except _TooMuch:
            is_large = True
        except OSError as error:
            problem = f"cannot be read: {error.filename}: {error.strerror}"
            is_large = True
        if odd := next((one.path for one in self._entries if not is_utf8(one.path)), ""):
            problem = f"has a file whose name is not UTF-8, {os.fsencode(odd)!r}"
        return Content(
            entries=() if problem else entries,
            is_large=is_large,
            is_database=self._is_database,
            problem=problem,
            left_out=tuple(self._left_out),
        )

    def _is_wanted(self, place: str) -> bool:
        return not self.limits.only_tracked or self.tracked.origin(place) == "tracked"

    def _add(self, path: str, place: str, parents: tuple[str, ...]) -> None:
        """Add what is at `place` as `path`; `parents` are the directories that led to it."""
        if len(self._entries) >= self.limits.entries or len(parents) > _DEEPEST:
            raise _TooMuch
        found = os.lstat(place)
        if stat.S_ISLNK(found.st_mode):
            self._add_link(path, place, parents)
        elif stat.S_ISREG(found.st_mode):
            self._add_file(path, place, found)
        elif stat.S_ISDIR(found.st_mode):
            self._add_entry(Entry(self.top, path, "directory"), place, found)
            for name in self._names_in(path, place):
                self._add(os.path.join(path, name), os.path.join(place, name), (*parents, place))
        else:
            self._leave_out(path, "is a socket, device or pipe")

    def _names_in(self, path: str, place: str) -> list[str]:
        """Return the names to read in a directory, and note whether it holds a database.

        At most one name more than the limit is listed, which is enough to exceed it.
        """
        never = {".git", _CACHE} if self.limits.for_volume else {".git"}
        with os.scandir(place) as listing:
            wanted = (one.name for one in listing if self._is_wanted(one.path))
            sent = (name for name in wanted if name not in never)
            names = (name for name in sent if os.path.join(path, name) not in self.without)
            first = sorted(islice(names, self.limits.entries + 1))
        self._is_database |= not _OF_DATABASES.isdisjoint(first)
        return first

    def _add_file(self, path: str, place: str, found: os.stat_result) -> None:
        self._size_bytes += found.st_size
        if self._size_bytes > self.limits.size_bytes:
            raise _TooMuch
        self._places[path] = place
        is_executable = bool(found.st_mode & stat.S_IXUSR)
        self._add_entry(Entry(self.top, path, "file", is_executable=is_executable), place, found)

    def _add_entry(self, entry: Entry, place: str, found: os.stat_result) -> None:
        """Add a file or directory, with its owner and mode if they are unusual."""
        # The project's own directory is often private, as a home or a temporary directory is.
        is_hidden = place != self.project and self.checkout.hides(
            place, found, self.tracked.origin(place)
        )
        if is_hidden or (self.limits.for_volume and self.checkout.has_other_writers(found)):
            entry = self.checkout.with_access(entry, found)
        self._entries.append(self._with_origin(entry, place))

    def _with_origin(self, entry: Entry, place: str) -> Entry:
        return (
            replace(entry, origin=self.tracked.origin(place)) if self.limits.for_volume else entry
        )

    def _with_content(self, entry: Entry) -> Entry:
        if entry.kind != "file":
            return entry
        if self.limits.doubts_changes and self.tracked.is_changed(self._places[entry.path]):
            entry = replace(entry, origin="untracked")
        with open(self._places[entry.path], "rb") as file:
            if not self.limits.is_stored:
                return replace(entry, content=file.read(os.fstat(file.fileno()).st_size))
            digest = hashlib.file_digest(file, "sha256").digest()
            return replace(entry, stored=Stored(digest, file.tell()))

    def _add_link(self, path: str, place: str, parents: tuple[str, ...]) -> None:
        """Add a link within the mounted path as a link, and another as its target or not at all."""
        real = os.path.realpath(place)
        written = os.readlink(place)
        here = os.path.dirname(os.path.join(self.real, path))
        named = os.path.normpath(os.path.join(os.path.dirname(path), written))
        if is_within(real, self.real):
            stays = not named.startswith(("/", "../")) and here == os.path.dirname(place)
            target = written if stays else os.path.relpath(real, here)
            link = Entry(self.top, path, "link", os.fsencode(target))
            self._entries.append(self._with_origin(link, place))
        elif not is_within(real, self.project):
            self._leave_out(path, f"is a link to {written}, which is outside the project")
        elif not os.path.exists(real):
            self._leave_out(path, f"is a link to {written}, which does not exist")
        elif any(is_within(one, real) for one in parents):
            self._leave_out(path, f"is a link to {written}, which contains it")
        elif ".git" in os.path.relpath(real, self.project).split("/"):
            self._leave_out(path, "is a link into .git")
        else:
            self._add(path, real, parents)

    def _leave_out(self, path: str, why: str) -> None:
        self._left_out.append(f"{os.path.join(self.top, path)} {why}")
