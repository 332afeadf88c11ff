"""Reads the files of a mounted path, so that every checkout of a project gives the same entries.

A link that stays within the path is kept. One that leads elsewhere in the project is replaced by
what it leads to. Reading stops at the limits, so a huge directory takes no longer than a full one.
"""

import functools
import os
import stat
from collections.abc import Collection
from itertools import islice, takewhile
from typing import Final

import msgspec

from stack.compose.variables import is_utf8
from stack.engine_api.host_paths import is_within
from stack.engine_api.project_files import Entry
from stack.project_files.content import Content, Kind, Limits
from stack.project_files.names import relative_path

_OF_DATABASES: Final = frozenset({"PG_VERSION", "ibdata1", "WiredTiger", "aria_log_control"})
_DEEPEST: Final = 100
_OTHERS_READ: Final = stat.S_IRGRP | stat.S_IROTH


class ProjectDisk:
    """The files of the project in `directory`."""

    def __init__(self, directory: str, compose_file: str) -> None:
        self._directory = directory
        self._real = functools.cache(os.path.realpath)  # many files have the same directory
        beside = compose_file if os.path.isfile(compose_file) else directory
        # under a strict umask all files are private, which then says nothing about one of them
        self._has_private = os.path.exists(beside) and bool(os.stat(beside).st_mode & _OTHERS_READ)

    def kind(self, path: str) -> Kind:
        """Return what a path is; one that cannot be looked at counts as a directory."""
        try:
            mode = os.stat(path).st_mode
        except (FileNotFoundError, NotADirectoryError, ValueError):
            return "missing"
        except OSError:
            return "directory"
        return "file" if stat.S_ISREG(mode) else "directory" if stat.S_ISDIR(mode) else "special"

    def read(self, path: str, without: Collection[str], limits: Limits) -> Content:
        """Read a path, except the paths `without` below it."""
        top = relative_path(path, self._directory)
        above = takewhile(lambda name: name == "..", top.split("/"))  # then the project is larger
        project = self._real(os.path.normpath(os.path.join(self._directory, *above)))
        if "\0" in path:
            return Content(problem="has a null character in its name")
        parent, name = os.path.split(path)
        real = self._real(path) if os.path.islink(path) else os.path.join(self._real(parent), name)
        if not is_within(real, project):
            return Content(problem=f"is a link to {real}, which is outside the project")
        if (kind := self.kind(path)) in {"missing", "special"}:
            return Content(problem="is a socket, device or pipe" if kind == "special" else "")
        if os.path.islink(real):
            return Content(problem="is a link that leads to itself")
        left = {os.path.relpath(one, path) for one in without}
        return _Walk(top, real, project, left, limits, has_private=self._has_private).content()


class _TooMuch(Exception):
    pass


class _Walk(msgspec.Struct):
    top: str
    real: str
    project: str
    without: Collection[str]
    limits: Limits
    has_private: bool
    _read_bytes: int = 0
    _entries: list[Entry] = []
    _left_out: list[str] = []
    _is_database: bool = False

    def content(self) -> Content:
        problem, is_large = "", False
        try:
            self._add("", self.real, ())
        except _TooMuch:
            is_large = True
        except OSError as error:
            problem, is_large = f"cannot be read: {error.filename}: {error.strerror}", True
        if odd := next((one.path for one in self._entries if not is_utf8(one.path)), ""):
            problem = f"has a file whose name is not UTF-8, {os.fsencode(odd)!r}"
        return Content(
            entries=() if problem or is_large else tuple(self._entries),
            is_large=is_large,
            is_database=self._is_database,
            is_source_tree=os.path.lexists(os.path.join(self.real, ".git")),
            problem=problem,
            left_out=tuple(self._left_out),
        )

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
            self._entries.append(Entry(self.top, path, "directory"))
            with os.scandir(place) as listing:
                names = sorted(one.name for one in islice(listing, self.limits.entries + 1))
            self._is_database |= not _OF_DATABASES.isdisjoint(names)
            for name in names:
                if name != ".git" and (below := os.path.join(path, name)) not in self.without:
                    self._add(below, os.path.join(place, name), (*parents, place))
        else:
            self._leave_out(path, "is a socket, device or pipe")

    def _add_file(self, path: str, place: str, found: os.stat_result) -> None:
        if 0 < self.limits.file_bytes < found.st_size:
            return
        self._read_bytes += found.st_size
        if self._read_bytes > self.limits.size_bytes:
            raise _TooMuch
        with open(place, "rb") as file:
            content = file.read(found.st_size)
        is_private = self.has_private and not found.st_mode & _OTHERS_READ
        is_executable = bool(found.st_mode & stat.S_IXUSR)
        self._entries.append(Entry(self.top, path, "file", content, is_executable, is_private))

    def _add_link(self, path: str, place: str, parents: tuple[str, ...]) -> None:
        real, written = os.path.realpath(place), os.readlink(place)
        here = os.path.dirname(os.path.join(self.real, path))
        named = os.path.normpath(os.path.join(os.path.dirname(path), written))
        if is_within(real, self.real):
            stays = not named.startswith(("/", "../")) and here == os.path.dirname(place)
            target = written if stays else os.path.relpath(real, here)
            self._entries.append(Entry(self.top, path, "link", os.fsencode(target)))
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
