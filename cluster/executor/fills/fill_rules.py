"""Decides what a delivery of the project's files does to the volume of one of its paths.

A delivery copies the files of an archive into the volume, and the `Record` lists the files that
were delivered before. A part is a path in the volume that an archive covers, "" for all of it. A
`Stamp` identifies the task that delivered a part. A change is withheld if it is not made because
containers have written there.

`volume_files` carries the `DeliveryPlan` out, or reports it to a client. The rules:

1. While no container has written, the volume becomes exactly the project's state. An archive
   without files removes nothing.
2. Afterwards, files that git does not track never arrive and are never removed.
3. The other changes arrive all together, or not at all if `container_writes` finds a file of the
   containers in the way of any of them.
4. A change that the volume already has is accepted, but the file may still be a container's.
5. An `Overwrite` lifts all that, once, for its paths.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import cached_property
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.executor.fills.container_writes import CACHE, ContainerWrites, VolumeView, is_cache
from cluster.executor.fills.file_access import Access
from cluster.executor.fills.fill_record import (
    Delivered,
    Obeyed,
    Record,
    Stamp,
    delivered,
    directories_above,
    directories_of,
    is_inside,
    lies_in,
    parent_of,
)
from stack.engine_api.path_records import Content
from stack.engine_api.project_files import Archive, Entry, Origin, Overwrite
from stack.engine_api.volume_markers import INSIDE_NAMES

_OBSTACLES_OF_A_PATH: Final = 10  # so many are named
_NUMBER: Final = re.compile(r"\d+")

Changes = dict[str, Delivered | None]
"""What each path is to become; None is nothing."""


class Delivery(msgspec.Struct, frozen=True, dict=True):
    """The archive for the project's `path`, brought at the time `now` by the task with `stamp`.

    Without a stamp it counts as newer than all tasks, like a deployment that is yet to be made.
    """

    archive: Archive
    path: str
    stamp: Stamp | None = None
    now: int = 0

    @cached_property
    def entries(self) -> Mapping[str, Entry]:
        """The entries of the archive, as `files_of` gives them."""
        return files_of(self.archive.entries, self.path)

    @cached_property
    def files(self) -> Mapping[str, Delivered]:
        """What each of the `entries` is once it has been delivered."""
        return {path: delivered(entry) for path, entry in self.entries.items()}


class DeliveryPlan(msgspec.Struct, kw_only=True):
    """What a delivery does, and the `record` after that; the lists are those of a `Comparison`.

    Attributes:
        content: what the volume had, if the plan depended on that.
        changes: what is to be written or removed.
        forced: the paths that are changed whatever a container does meanwhile.
        blocked: the withheld changes with an obstacle. The others are withheld along with them.
        untracked: the new or changed files that are passed over, as git does not track them.
    """

    record: Record
    content: Content = ""
    changes: Changes = {}
    forced: Collection[str] = ()
    blocked: list[str] = []
    untracked: dict[str, Delivered] = {}
    changed: list[str] = []
    removed: list[str] = []
    kept: list[str] = []
    withheld: list[str] = []
    in_the_way: list[str] = []
    overwritten: list[str] = []

    def withhold(self, path: str, last: Delivered | None) -> None:
        """Note that one change could not be made after all, so the record keeps `last`."""
        self.record.files.pop(path, None)
        if last is not None:
            self.record.files[path] = last
        self.in_the_way.append(path)
        self.blocked.append(path)
        self.withheld.append(path)


def plan_of(record: Record, volume: VolumeView, delivery: Delivery) -> DeliveryPlan:
    """Return what a delivery does to a volume; it changes none of its arguments."""
    return _Planner(record, volume, delivery).plan()


def lacking_files(record: Record, delivery: Delivery) -> list[str]:
    """Return the files of a record that a delivery lacks; no file of the volume is looked at."""
    parts = delivery.archive.parts or ("",)
    lacking = record.files.keys() - delivery.entries.keys() - record.mounted
    files = (path for path in lacking if not record.files[path].is_directory)
    return sorted(path for path in files if lies_in(path, parts))


def files_of(entries: Iterable[Entry], top: str) -> dict[str, Entry]:
    """Return the entries of a project's path by their paths in its volume.

    A single file lies there under its name. The top directory is there only if its access is
    unusual: otherwise that is left to the containers.
    """
    files = {}
    for one in entries:
        path = one.path or (top.rpartition("/")[2] if one.kind == "file" else "")
        is_usual = one.mode is None and one.owner is None
        is_deliverable = is_inside(path) if path else not is_usual
        is_reserved = path.partition("/")[0] in INSIDE_NAMES or is_cache(path)
        if one.top == top and is_deliverable and not is_reserved:
            files[path] = one
    return files


class _Planner:
    """Works out one plan. `_files` starts as the record's files, and ends as the new record's."""

    def __init__(self, record: Record, volume: VolumeView, delivery: Delivery) -> None:
        self._record = record
        self._volume = volume
        self._delivery = delivery
        self._parts = set(delivery.archive.parts) or {""}
        self._above_parts = {""} | directories_of(self._parts)
        self._later_parts = {part for part, last in record.stamps.items() if self._is_before(last)}
        self._entries = delivery.entries
        self._wanted = self._wanted_files()
        self._files = dict(record.files)
        self._before = ContainerWrites(record, volume)
        self._plan = DeliveryPlan(record=replace(record, files=self._files))
        self._overwritten: set[str] = set()

    def plan(self) -> DeliveryPlan:
        self._plan_overwrite()
        free: Changes = {}
        careful: Changes = {}
        for path, wanted in self._collect_differences().items():
            if self._is_free(path):
                free[path] = wanted
            elif self._origin(path) != "untracked":
                careful[path] = wanted
            elif wanted and not wanted.is_directory:
                self._plan.untracked[path] = wanted
        self._add_changes(free)
        self._add_all_or_none(self._accept_present_files(careful))
        self._accept_nothing_beside_conflicts()
        self._keep_needed_directories()
        self._plan.record = self._new_record()
        implied = directories_of(self._plan.changed)
        self._plan.changed = sorted(set(self._plan.changed) - implied)
        self._plan.removed.sort()
        self._plan.overwritten = sorted(self._overwritten)
        return self._plan

    def _is_before(self, last: Stamp) -> bool:
        return self._delivery.stamp is not None and self._delivery.stamp.is_before(last)

    def _is_in_scope(self, path: str) -> bool:
        """Whether this delivery is about a path, and no task of a later spec has brought it."""
        is_needed = path in self._above_parts and path not in self._record.files
        return (is_needed or lies_in(path, self._parts)) and not lies_in(path, self._later_parts)

    def _wanted_files(self) -> dict[str, Delivered]:
        wanted = dict(self._delivery.files)
        if "" not in self._parts or self._later_parts:
            wanted = {path: one for path, one in wanted.items() if self._is_in_scope(path)}
        tracked = (path for path, one in wanted.items() if one.origin == "tracked")
        for path in wanted.keys() & directories_of(tracked):
            wanted[path] = wanted[path]._replace(origin="tracked")
        with_owner = (path for path, one in wanted.items() if one.access.owner is not None)
        for path in self._record.files.keys() & with_owner:
            last = self._record.files[path].access
            access = wanted[path].access
            if last.is_private and last.owner is None and access.goes_to_user:
                # It came without an owner, so a container's user has got it, and still needs it.
                wanted[path] = wanted[path]._replace(access=Access(access.mode))
        return wanted

    @cached_property
    def _has_files(self) -> bool:
        return any(one.kind != "directory" for one in self._entries.values())

    @cached_property
    def _order(self) -> Overwrite | None:
        """The user's order to overwrite, unless it has expired or is meant for other data."""
        order = self._delivery.archive.overwrite
        if order is None or self._delivery.now > order.until:
            return None
        return order if order.place in {"", self._volume.place} else None

    def _plan_overwrite(self) -> None:
        """Make the paths of the user's order exactly what the project has."""
        forced = self._plan.forced = set(self._forced_paths())
        changes: Changes = {}
        for path in sorted(forced):
            wanted = self._wanted.get(path)
            last = self._files.get(path)
            if wanted is None and (not path or path in self._record.mounted):
                continue
            is_equal = wanted is not None and self._volume.has(path, wanted)
            is_file = self._volume.kind(path) == "file"
            is_lost = is_file and not is_equal and self._before.is_theirs(path, "")
            if is_lost and not is_cache(path):
                self._overwritten.add(path)
            has_other_access = wanted and last and last.access != wanted.access
            if wanted and is_equal and not has_other_access:
                self._files[path] = wanted
            else:
                changes[path] = wanted
        self._add_changes(changes)

    def _forced_paths(self) -> Iterator[str]:
        """Yield the paths that the order to overwrite covers, unless it was already obeyed."""
        order = self._order
        if order is None:
            return
        # A later order cancels one that no task has carried out, which a rollback could bring back.
        obeyed = self._record.obeyed
        done = {one.part for one in obeyed if one.id == order.id or one.until > order.until}
        if all(lies_in(part, done) for part in self._parts):
            return
        roots = {path for path in order.paths if not path or is_inside(path)}
        paths = {path for path in (*self._wanted, *self._files) if lies_in(path, roots)}
        for root in roots:
            paths.update(self._before.below(root))
            if self._volume.kind(root) != "directory":
                paths.add(root)
                paths.update(one for one in self._before.named_alike(root, "") if one > root)
            above = self._wanted.keys() & directories_above(root)
            paths.update(one for one in above if self._volume.kind(one) != "directory")
        yield from (path for path in paths if self._is_in_scope(path) and not lies_in(path, done))

    def _collect_differences(self) -> Changes:
        """Return the project's changes since the last delivery, except for the forced paths.

        It also updates `_files`: it stores new origins, and drops the "first fill" files that the
        project no longer has, so that they stay in the volume.
        """
        differences: Changes = {}
        for path, wanted in self._wanted.items():
            last = self._files.get(path)
            if last == wanted:
                continue
            if last is not None and wanted.origin and not self._is_committed_data(path):
                self._files[path] = last._replace(origin=wanted.origin)
            if last is None or last.digest != wanted.digest:
                differences[path] = wanted
            elif last.access != wanted.access:
                differences[path] = wanted._replace(source=last.source)
        lacking = self._files.keys() - self._entries.keys() - self._record.mounted - {""}
        for path in sorted(filter(self._is_in_scope, lacking)) if self._has_files else ():
            if self._files[path].source == "first fill" and not self._files[path].is_directory:
                del self._files[path]
            else:
                differences[path] = None
        return {path: one for path, one in differences.items() if path not in self._plan.forced}

    def _is_free(self, path: str) -> bool:
        """Whether a path can be changed without checks, because no container has written there.

        The service of one part may start and write before the service of the whole volume does. So
        for a path outside the parts in use, only writes outside those parts count.
        """
        if not self._used_parts or lies_in(path, self._used_parts):
            return self._is_unwritten
        return self._is_rest_unwritten and not self._before.named_alike(path, "")

    @cached_property
    def _used_parts(self) -> Collection[str]:
        others = (part for part in self._record.mounted if part not in self._parts)
        return {*self._record.stamps, *others}

    @cached_property
    def _is_unwritten(self) -> bool:
        self._plan.content = self._before.content()
        return self._plan.content != "written"

    @cached_property
    def _is_rest_unwritten(self) -> bool:
        return self._before.content(without=self._used_parts) != "written"

    def _accept_present_files(self, changes: Changes) -> Changes:
        """Accept the changes that the volume already has, and return the other changes.

        Accepted files, and the directories above them, enter `_files` without being written.
        """
        accepted = {
            path: wanted
            for path, wanted in changes.items()
            if wanted and not wanted.is_directory and self._has_already(path, wanted)
        }
        self._plan.changed += (p for p, one in accepted.items() if self._is_worth_a_start(p, one))
        for path in directories_of(accepted):
            wanted = changes.get(path)
            if wanted and self._has_already(path, wanted):
                accepted[path] = wanted
        for path, wanted in accepted.items():
            is_projects = _is_single_source_file(self._entries[path])
            self._files[path] = wanted if is_projects else wanted._replace(source="found")
        return {path: one for path, one in changes.items() if path not in accepted}

    def _is_worth_a_start(self, path: str, accepted: Delivered) -> bool:
        """Whether an accepted file is reported as changed, so that a task starts and records it.

        That holds if it was edited in place, or must be recorded so that later edits arrive.
        """
        return path in self._files or self._volume.is_users_own or accepted.origin == "tracked"

    def _accept_nothing_beside_conflicts(self) -> None:
        """Drop newly accepted files from the record if their directory has a blocked change.

        Such a file equals the project's, but is left to the containers.
        """
        contested = set(map(parent_of, self._plan.blocked))
        for path, one in list(self._files.items()) if contested else ():
            is_new = path not in self._record.files and one.source == "found"
            if is_new and not one.is_directory and parent_of(path) in contested:
                del self._files[path]
                if path in self._plan.changed:
                    self._plan.changed.remove(path)

    def _has_already(self, path: str, wanted: Delivered) -> bool:
        return self._is_new_content(path, wanted) and self._volume.has(path, wanted)

    def _is_new_content(self, path: str, wanted: Delivered) -> bool:
        return path not in self._files or self._files[path].digest != wanted.digest

    def _add_all_or_none(self, differences: Changes) -> None:
        """Plan changes to a volume with data, or withhold all of them if any is blocked."""
        record = replace(self._record, files=dict(self._files))
        writes = ContainerWrites(record, self._volume, self._plan.forced)
        changes: Changes = {}
        given_up: list[str] = []
        for path, wanted in differences.items():
            if wanted is not None:
                if self._is_worth_writing(path, wanted, writes):
                    changes[path] = wanted
            elif self._volume.kind(path) == "missing":
                changes[path] = None
            elif writes.is_theirs(path, self._origin(path)):
                given_up.append(path)
            else:
                changes[path] = None
        obstacles: set[str] = set()
        for path in sorted(changes):
            if found := self._in_the_way(path, changes, writes):
                self._plan.blocked.append(path)
                obstacles.update(found[:_OBSTACLES_OF_A_PATH])
        if obstacles:
            others = changes.keys() - self._plan.blocked
            files = (path for path in others if not self._is_directory(path))
            self._plan.withheld = [*self._plan.blocked, *sorted(files)]
            self._plan.in_the_way = sorted(obstacles)
            return
        self._add_changes(changes)
        for path in given_up:
            if not self._files.pop(path).is_directory:
                self._plan.kept.append(path)

    def _is_worth_writing(self, path: str, wanted: Delivered, writes: ContainerWrites) -> bool:
        """Whether to make a change. A mere change of access is skipped where containers wrote."""
        if wanted.is_directory and self._volume.kind(path) == "directory":
            is_theirs = bool(path) and writes.is_theirs(path, "")
            return not is_theirs and not writes.has_written_in(path)
        return self._is_new_content(path, wanted) or not writes.is_theirs(path, wanted.origin)

    def _in_the_way(self, path: str, changes: Changes, writes: ContainerWrites) -> list[str]:
        """Return the containers' files that block the change of a path, if any."""
        wanted = changes[path]
        kind = self._volume.kind(path)
        if wanted is None and kind != "file":
            return []
        if wanted is not None and kind == "directory":
            if wanted.is_directory:
                return []
            inner = (one for one in writes.below(path) if not is_cache(one))
            if staying := sorted(one for one in inner if one not in changes):
                return staying
        return writes.in_the_way(path, self._origin(path))

    def _origin(self, path: str) -> Origin:
        """Return whether git tracks a path. For a deleted path, return the recorded answer."""
        if path in self._wanted and self._is_committed_data(path):
            return ""
        return (self._wanted.get(path) or self._files[path]).origin

    def _is_committed_data(self, path: str) -> bool:
        """Whether a file that git has begun to track seems to be a part of a local database.

        It does if it has changed, and comes with a file that continues a series of the containers'
        files, as ``log.2`` does beside ``log.1``. Any other such file is a new source file.
        """
        last = self._record.files.get(path)
        wanted = self._wanted[path]
        was_untracked = last is not None and last.origin == "untracked"
        if not (was_untracked and wanted.origin == "tracked"):
            return False
        has_series = parent_of(path) in self._directories_with_series
        return has_series and self._is_new_content(path, wanted)

    @cached_property
    def _directories_with_series(self) -> set[str]:
        """The directories in which a project's file and a container's differ at most in numbers.

        An untracked file counts only if the volume lacks it, as any two logs may share a name.
        """
        tracked = {path for path, one in self._wanted.items() if one.origin == "tracked"}
        directories = set(map(parent_of, tracked))
        written = (path for one in directories for path in self._before.written_in(one))
        series = {_NUMBER.sub("0", path) for path in written}
        alike = (path for path in self._wanted if _NUMBER.sub("0", path) in series)
        return {
            parent_of(path)
            for path in alike
            if path in tracked or self._volume.kind(path) == "missing"
        }

    def _is_directory(self, path: str) -> bool:
        return (self._wanted.get(path) or self._files[path]).is_directory

    def _add_changes(self, changes: Mapping[str, Delivered | None]) -> None:
        """Add changes to the plan, and update `_files` to match."""
        self._plan.changes |= changes
        for path, wanted in changes.items():
            last = self._files.pop(path, None)
            if wanted is not None:
                self._files[path] = wanted
                self._plan.changed.append(path)
            elif last is not None and not last.is_directory and path not in self._overwritten:
                self._plan.removed.append(path)

    def _keep_needed_directories(self) -> None:
        """Cancel the removal or replacement of each directory that would not be empty.

        Python's `CACHE` does not count as content, and is removed together with its directory.
        A directory at which a container mounts something is not removed either.
        """
        changes = self._plan.changes
        # Inner directories come first: one that stays keeps the directories above it.
        for path in sorted(changes, reverse=True):
            wanted = changes[path]
            stays_a_directory = wanted is not None and wanted.is_directory
            if stays_a_directory or self._volume.kind(path) != "directory":
                continue
            children = {f"{path}/{name}" for name, _ in self._volume.names(path)}
            cache = f"{path}/{CACHE}"
            is_emptied = all(self._is_to_be_removed(child) for child in children - {cache})
            is_needed_for_mount = wanted is None and self._before.is_mount_point(path)
            if not is_emptied or is_needed_for_mount:
                self._cancel_change(path)
            elif cache in children:
                for cached in (cache, *self._before.below(cache)):
                    changes[cached] = None

    def _is_to_be_removed(self, path: str) -> bool:
        return path in self._plan.changes and self._plan.changes[path] is None

    def _cancel_change(self, path: str) -> None:
        """Leave a directory as it is. A file that was to replace it counts as withheld."""
        replacement = self._plan.changes.pop(path)
        if replacement is not None:
            self._plan.changed.remove(path)
            self._plan.withhold(path, self._record.files.get(path))
        elif path in self._record.files:
            self._files[path] = self._record.files[path]

    def _new_record(self) -> Record:
        is_whole = self._has_files and "" in self._parts and not self._later_parts
        return replace(
            self._plan.record,
            stamps=self._new_stamps(),
            obeyed=self._new_obeyed(),
            has_leftovers=self._record.has_leftovers and not is_whole,
        )

    def _new_stamps(self) -> dict[str, Stamp]:
        """Return the stamps of the new record.

        The parts get this task's stamp only with their first delivery or a change. So a task that
        brings the same files again does not block the deliveries of older tasks.
        """
        stamps = self._record.stamps
        stamp = self._delivery.stamp
        is_first = bool(self._entries) and not all(lies_in(part, stamps) for part in self._parts)
        if stamp is None or not (is_first or self._plan.changes or self._plan.changed):
            return stamps
        parts = {part for part in self._parts if not lies_in(part, self._later_parts)}
        kept = (part for part in stamps if part in self._later_parts or not lies_in(part, parts))
        return {part: stamps[part] for part in kept} | dict.fromkeys(parts, stamp)

    def _new_obeyed(self) -> set[Obeyed]:
        order = self._order
        now = self._delivery.now
        if order is None:
            return self._record.obeyed
        current = {one for one in self._record.obeyed if now <= one.until}
        return current | {Obeyed(order.id, part, order.until) for part in self._parts}


def _is_single_source_file(entry: Entry) -> bool:
    """Whether an entry is all of its path, and tracked or text, as ``./nginx.conf`` is."""
    is_text = entry.stored is None and b"\0" not in entry.content
    return not entry.path and (entry.origin == "tracked" or is_text)
