"""Reads the files of a mounted path, so that every checkout of a project gives the same entries.

A link that stays within the path is kept. A link to another part of the project is replaced by its
target, if `stack.project_files.links` trusts it. Reading stops at the limits, so a huge directory
takes no longer than one that just fits.

A `place` is an absolute path in which links are resolved. A `FileSystem` reads the files.
"""

import contextlib
import functools
import os
import shutil
import stat
from collections.abc import Callable, Collection, Iterator
from itertools import islice, takewhile
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from stack.compose.loader import Loaded
from stack.compose.variables import is_utf8
from stack.engine_api.databases import has_database_files, has_only_redis_files
from stack.engine_api.host_paths import PLACEHOLDERS, is_within
from stack.engine_api.project_files import Archive, Entry
from stack.engine_api.volume_markers import OUTDATED_FILES, OUTDATED_NOTE
from stack.errors import StackError
from stack.project_files.access import Checkout
from stack.project_files.content import (
    NOTHING_WRITTEN,
    Content,
    Kind,
    Limits,
    Packed,
    Written,
    is_of_desktop,
)
from stack.project_files.digest_cache import DigestCache, kept_digests
from stack.project_files.file_system import FileSystem, OwnFileSystem
from stack.project_files.links import Links
from stack.project_files.names import relative_path
from stack.project_files.packing import packed, stand_in
from stack.project_files.tracked import Tracked, ignore_rules, ignored_at, tracked_in
from stack.project_files.use_index import upwards
from stack.project_files.uses import uses_in

_DEEPEST: Final = 100
_CACHE: Final = "__pycache__"
_USUAL_MODE: Final = 0o644


@contextlib.contextmanager
def project_disk(loaded: Loaded) -> Iterator[ProjectDisk]:
    """Yield the files of a project on this machine, with the digests of earlier commands."""
    mounted = (use.local for use in uses_in(loaded.compose) if not use.is_on_hosts)
    with kept_digests(loaded.directory, loaded.compose.name, mounted) as digests:
        yield ProjectDisk(loaded.directory, loaded.root.mark.file, digests=digests)


class ProjectDisk:
    """The files of the project in `directory`, by default on this machine."""

    stand_in = staticmethod(stand_in)

    def __init__(
        self,
        directory: str,
        compose_file: str,
        files: FileSystem | None = None,
        digests: DigestCache | None = None,
    ) -> None:
        self._directory = directory
        self._digests = digests or DigestCache()
        self._files = files or OwnFileSystem(self._digests)
        self._real = functools.cache(self._files.realpath)  # many files have the same directory
        self._tracked: dict[str, Tracked] = {}  # by repository
        self._links = functools.cache(self._new_links)
        beside = compose_file if self.kind(compose_file) == "file" else directory
        self._checkout = _checkout(self._files, beside)
        self.deployer = (self._checkout.user, self._checkout.group)

    def kind(self, path: str) -> Kind:
        """Return what a path is; one that cannot be looked at counts as a directory."""
        try:
            mode = self._files.stat(path).st_mode
        except FileNotFoundError, NotADirectoryError, ValueError:
            return "missing"
        except OSError:
            return "directory"
        if stat.S_ISREG(mode):
            return "file"
        return "directory" if stat.S_ISDIR(mode) else "special"

    def read(
        self,
        path: str,
        without: Collection[str],
        limits: Limits,
        written: Written = NOTHING_WRITTEN,
    ) -> Content:
        """Read a path, except the paths `without` below it."""
        top = relative_path(path, self._directory)
        above = takewhile(lambda name: name == "..", top.split("/"))  # then the project is larger
        project = self._real(os.path.normpath(os.path.join(self._directory, *above)))
        if "\0" in path:
            return Content(problem="has a null character in its name")
        real = self._real_path(path)
        if not is_within(real, project):
            return Content(problem=f"is a link to {real}, which is outside the project")
        kind = self.kind(path)
        # The target of a volume's link may be data that only the cluster has.
        if kind == "missing" and _is_link(self._files, path) and not limits.for_volume:
            return Content(problem=f"is a link to {real}, which does not exist")
        if kind in {"missing", "special"}:
            return Content(problem="is a socket, device or pipe" if kind == "special" else "")
        if _is_link(self._files, real):
            return Content(problem="is a link that leads to itself")
        links = self._links(written.paths)
        if links.untrusted(path, project):
            return Content(problem=f"is a link to {real}, which a container may have made")
        left = {os.path.relpath(one, path) for one in without}
        only_committed = tuple(map(self._real, written.only_committed))
        needs_git = limits.for_volume or limits.only_tracked or self._checkout.is_strict
        tracked = self._tracked_at(real) if needs_git or only_committed else Tracked()
        walk = _Walk(
            self._files,
            top,
            real,
            project,
            left,
            limits,
            self._checkout,
            tracked,
            links,
            only_committed,
        )
        return walk.content()

    def packed(self, stack: str, local: str, archive: Archive) -> Packed:
        """Pack the entries of the path `local` that have `stored`."""
        try:
            return packed(stack, local, archive, self._digests.packs)
        except StackError:
            self._digests.contents.discard()  # a write to a mapped file may leave its times alone
            raise

    def untrusted_link(self, path: str, written: Written) -> str:
        """Return a link on the way to a path that leaves a written directory; "" for none."""
        return self._links(written.paths).untrusted(path)

    def exceeds(self, path: str, without: Collection[str], limits: Limits) -> bool:
        """Whether the readable files of a path are beyond some limits; none is opened."""
        real = self._real_path(path)
        left = {os.path.join(real, os.path.relpath(one, path)) for one in without}
        size_bytes = 0
        with contextlib.suppress(OSError):
            for count, (_, found) in enumerate(_files_at(self._files, real, left), 1):
                size_bytes += found.st_size
                if count > limits.entries or size_bytes > limits.size_bytes:
                    return True
        return False

    def has_untracked(self, path: str, without: Collection[str], since_ns: int = 0) -> bool:
        """Whether a path has a file newer than `since_ns` that is untracked or differs from git."""
        if self.kind(path) == "missing":
            return False
        real = self._real_path(path)
        tracked = self._tracked_at(real)
        left = {os.path.join(real, os.path.relpath(one, path)) for one in without}
        files = _files_at(self._files, real, left)
        newer = (place for place, found in files if not since_ns or found.st_mtime_ns > since_ns)
        try:
            return any(
                tracked.origin(one) != "tracked" or _is_changed(self._files, tracked, one)
                for one in newer
            )
        except OSError:
            return True

    def has_files(self, path: str) -> bool:
        """Whether a path has a file that `has_untracked` would count without git."""
        try:
            return any(_files_at(self._files, self._real_path(path), ()))
        except OSError:
            return self.kind(path) != "missing"

    def in_git(self, path: str) -> Literal["same", "other", "unknown"]:
        """Return whether git tracks all files of a path as they are; "unknown" without git."""
        if not self._tracked_at(self._real_path(path)).paths:
            return "unknown"
        return "other" if self.has_untracked(path, ()) else "same"

    def may_be_tracked(self, path: str) -> bool:
        """Whether git tracks a file, or cannot be asked about the checkout that has it."""
        real = self._real_path(path)
        if self._tracked_at(real).origin(real) == "tracked":
            return True
        return bool(self._repository_of(real)) and shutil.which("git") is None

    def is_in_checkout(self, path: str) -> bool:
        """Whether a path lies in a checkout."""
        return bool(self._repository_of(self._real_path(path)))

    def ignore_rules(self, path: str, names: Collection[str]) -> dict[str, str]:
        """Return the rule by which git ignores each of some names in a directory, if it does."""
        real = self._real_path(path)
        tracked = self._tracked_at(real)
        places = {os.path.join(real, name): name for name in names}
        # Git fails for a path in a submodule, which counts as tracked, and for one beyond a link.
        new = (one for one in places if tracked.origin(one) == "untracked")
        asked = (one for one in new if self._real(os.path.dirname(one)) == os.path.dirname(one))
        rules = ignore_rules(self._repository_of(real), asked)
        return {name: rules[place] for place, name in places.items() if place in rules}

    def ignored_in(self, path: str) -> list[str]:
        """Return the topmost paths that git ignores in a directory; "" is the directory itself."""
        real = self._real_path(path)
        parent, name = os.path.split(real)
        if self.ignore_rules(parent, [name]):
            return [""]
        places = ignored_at(self._repository_of(real), real)
        return [one.removeprefix(real).lstrip("/") for one in places if is_within(one, real)]

    def _new_links(self, written: frozenset[str]) -> Links:
        directory = self._real(self._directory)
        repository = self._repository_of(directory)
        return Links(self._files, written, directory, repository, self._tracked_at)

    def _real_path(self, path: str) -> str:
        parent, name = os.path.split(path)
        if _is_link(self._files, path):
            return self._real(path)
        return os.path.join(self._real(parent), name)

    def _tracked_at(self, real: str) -> Tracked:
        repository = self._repository_of(real)
        if repository not in self._tracked:
            index = self._files.index_of(repository)
            self._tracked[repository] = tracked_in(repository, self._real(self._directory), index)
        return self._tracked[repository]

    def _repository_of(self, place: str) -> str:
        """Return the top of the nearest checkout at or above a place; "" if there is none."""
        tops = (one for one in upwards(place) if _exists(self._files, os.path.join(one, ".git")))
        return next(tops, "")


def _checkout(files: FileSystem, beside: str) -> Checkout:
    """Take the usual owner and mode from the file `beside`, or else from this process."""
    try:
        found = files.stat(beside)
    except OSError:
        return Checkout(os.geteuid(), os.getegid(), _USUAL_MODE)
    return Checkout(found.st_uid, found.st_gid, found.st_mode)


def _files_at(
    files: FileSystem, real: str, without: Collection[str]
) -> Iterator[tuple[str, os.stat_result]]:
    """Lazily yield the files and links at a path that could be containers' data."""
    found = files.stat(real)
    if stat.S_ISREG(found.st_mode):
        yield real, found
        return
    directories = [real]
    while directories:
        directory = directories.pop()
        for name in files.names_in(directory):
            place = os.path.join(directory, name)
            if name in {".git", _CACHE, *PLACEHOLDERS} or is_of_desktop(name) or place in without:
                continue
            found = files.lstat(place)
            if stat.S_ISDIR(found.st_mode):
                directories.append(place)
            elif stat.S_ISLNK(found.st_mode) or stat.S_ISREG(found.st_mode):
                yield place, found


def _is_changed(files: FileSystem, tracked: Tracked, place: str) -> bool:
    """Whether a file differs from git's index; one that git filters on checkout always does."""
    blob = tracked.blobs.get(place)
    return blob is not None and not _is_link(files, place) and not files.has_blob(place, blob)


def _is_link(files: FileSystem, path: str) -> bool:
    return stat.S_ISLNK(_mode_of(files.lstat, path))


def _exists(files: FileSystem, path: str) -> bool:
    return bool(_mode_of(files.stat, path))


def _mode_of(look: Callable[[str], os.stat_result], path: str) -> int:
    """Return the mode of a path; 0 if it cannot be looked at."""
    try:
        return look(path).st_mode
    except OSError, ValueError:
        return 0


class _TooMuch(Exception):  # ends the walk of a path that exceeds the limits
    pass


class _Walk(msgspec.Struct):
    """One reading of a mounted path.

    `top` is the path relative to the project, and `real` the same path with links resolved.
    `project` is the directory that links must not leave.
    """

    files: FileSystem
    top: str
    real: str
    project: str
    without: Collection[str]
    limits: Limits
    checkout: Checkout
    tracked: Tracked
    links: Links
    only_committed: Collection[str]
    _lacks_data: bool = False
    _size_bytes: int = 0
    _entries: list[Entry] = []
    _unread: dict[str, tuple[str, os.stat_result]] = {}  # files are read once all are known to fit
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
        paths = [one.path for one in self._entries]
        if not is_utf8("/".join(paths)):
            odd = next(path for path in paths if not is_utf8(path))
            problem = f"has a file whose name is not UTF-8, {os.fsencode(odd)!r}"
        return Content(
            entries=() if problem else entries,
            is_large=is_large,
            is_database=self._is_database,
            problem=problem,
            left_out=tuple(self._left_out),
            lacks_data=self._lacks_data,
        )

    def _is_wanted(self, place: str) -> bool:
        return not self.limits.only_tracked or self.tracked.origin(place) == "tracked"

    def _is_others_data(self, place: str) -> bool:
        """Whether a place is in `only_committed` and not as git has it; this is remembered."""
        if not any(is_within(place, one) for one in self.only_committed):
            return False
        is_tracked = self.tracked.origin(place) == "tracked"
        is_data = not is_tracked or _is_changed(self.files, self.tracked, place)
        self._lacks_data |= is_data
        return is_data

    def _add(self, path: str, place: str, parents: tuple[str, ...]) -> None:
        """Add what is at `place` as `path`; `parents` are the directories that led to it."""
        if len(self._entries) >= self.limits.entries or len(parents) > _DEEPEST:
            raise _TooMuch
        found = self.files.lstat(place)
        if stat.S_ISLNK(found.st_mode):
            self._add_link(path, place, parents)
        elif stat.S_ISREG(found.st_mode):
            self._add_file(path, place, found)
        elif stat.S_ISDIR(found.st_mode):
            self._add_entry(Entry(self.top, path, "directory"), place, found)
            inner_path = os.path.join(path, "")  # `join` is too slow to call for each file
            inner_place = os.path.join(place, "")
            inner_parents = (*parents, place)
            for name in self._names_in(inner_path, inner_place):
                self._add(inner_path + name, inner_place + name, inner_parents)
        else:
            self._leave_out(path, "is a socket, device or pipe")

    def _names_in(self, path: str, place: str) -> list[str]:
        """Return the names to read in a directory, and note whether it holds a database.

        At most one name more than the limit is listed, which is enough to exceed it. A name can be
        appended to `path` and `place` as they are.
        """
        never = {".git", _CACHE} if self.limits.for_volume else {".git"}
        never |= {OUTDATED_FILES, OUTDATED_NOTE}
        listed = self.files.names_in(os.path.dirname(place))
        names = (name for name in listed if name not in never and not is_of_desktop(name))
        if self.limits.only_tracked:
            names = (name for name in names if self._is_wanted(place + name))
        if self.without:
            names = (name for name in names if path + name not in self.without)
        if self.only_committed:
            names = (name for name in names if not self._is_others_data(place + name))
        first = sorted(islice(names, self.limits.entries + 1))
        # Redis has few files, which travel as others do; a dump may be a project's first data.
        self._is_database |= has_database_files(first) and not has_only_redis_files(first)
        return first

    def _add_file(self, path: str, place: str, found: os.stat_result) -> None:
        if self.only_committed and self._is_others_data(place):
            self._entries.append(Entry(self.top, path, "file"))  # a mount or a link needs it
            return
        self._size_bytes += found.st_size
        if self._size_bytes > self.limits.size_bytes:
            raise _TooMuch
        self._unread[path] = place, found
        is_executable = bool(found.st_mode & stat.S_IXUSR)
        self._add_entry(Entry(self.top, path, "file", is_executable=is_executable), place, found)

    def _add_entry(self, entry: Entry, place: str, found: os.stat_result) -> None:
        """Add a file or directory, with its owner and mode if they are unusual."""
        origin = self.tracked.origin(place)
        # The project's own directory is often private, as a home or a temporary directory is.
        is_hidden = place != self.project and self.checkout.hides(place, found, origin)
        if is_hidden or (self.limits.for_volume and self.checkout.has_other_writers(found)):
            entry = self.checkout.with_access(entry, found)
        self._entries.append(replace(entry, origin=origin) if self.limits.for_volume else entry)

    def _with_content(self, entry: Entry) -> Entry:
        if entry.path not in self._unread:
            return entry
        place, found = self._unread[entry.path]
        if self.limits.doubts_changes and _is_changed(self.files, self.tracked, place):
            if (committed := self._committed(place)) is not None:
                return replace(entry, content=committed)
            entry = replace(entry, origin="untracked")
        if self.limits.is_stored:
            return replace(entry, stored=self.files.stored(place, found))
        return replace(entry, content=self.files.content(place))

    def _committed(self, place: str) -> bytes | None:
        """Return git's content in place of a changed file's, if that is asked for and fits."""
        if not self.limits.prefers_committed or self.limits.is_stored:
            return None
        others_bytes = self._size_bytes - self.files.lstat(place).st_size
        committed = self.tracked.committed(place, self.limits.size_bytes - others_bytes)
        if committed is not None:
            self._size_bytes = others_bytes + len(committed)
        return committed

    def _add_link(self, path: str, place: str, parents: tuple[str, ...]) -> None:
        """Add a link within the mounted path as a link, and another as its target or not at all."""
        real = self.files.realpath(place)
        written = self.files.readlink(place)
        here = os.path.dirname(os.path.join(self.real, path))
        named = os.path.normpath(os.path.join(os.path.dirname(path), written))
        if is_within(real, self.real):
            stays = not named.startswith(("/", "../")) and here == os.path.dirname(place)
            target = written if stays else os.path.relpath(real, here)
            origin = self.tracked.origin(place) if self.limits.for_volume else ""
            self._entries.append(Entry(self.top, path, "link", os.fsencode(target), origin=origin))
        elif not is_within(real, self.project):
            self._leave_out(path, f"is a link to {written}, which is outside the project")
        elif not _exists(self.files, real):
            self._leave_out(path, f"is a link to {written}, which does not exist")
        elif any(is_within(one, real) for one in parents):
            self._leave_out(path, f"is a link to {written}, which contains it")
        elif ".git" in os.path.relpath(real, self.project).split("/"):
            self._leave_out(path, "is a link into .git")
        elif self.links.untrusted(place, self.project):
            self._leave_out(path, f"is a link to {written}, which a container may have made")
        else:
            self._add(path, real, parents)

    def _leave_out(self, path: str, why: str) -> None:
        self._left_out.append(f"{os.path.join(self.top, path)} {why}")
