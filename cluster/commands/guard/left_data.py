"""Finds the written data that a changed service would no longer get at its place.

That happens if a volume or path is renamed, or if its mount is dropped or moved. It also happens if
a service is renamed together with its storage. `hidden_data` has the cases in which no mount goes.

A target is the path of a mount inside the container. A fill describes a volume that stands for a
path of the project. Such a volume may take over the data of an earlier bind mount.
"""

import posixpath
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Final

from cluster.commands.guard.former_services import FormerServices
from cluster.commands.guard.mounted_data import (
    Mounted,
    compared_slots,
    fills_of,
    has_written_data,
    image_name,
    location_of,
    loss_of,
    mount_over,
    mounted_in,
    project_path,
)
from cluster.commands.guard.service_change import ServiceChange
from cluster.locality.databases import is_database_service
from cluster.locality.homes import homes_of
from cluster.locality.storage import Storage
from cluster.model.services.service import Service
from cluster.model.tasks.volume_mounts import has_own_data
from cluster.store.state import ClusterState
from stack.engine_api.host_paths import held_paths_in, is_within
from stack.engine_api.losses import Loss
from stack.engine_api.path_records import PathRecord
from stack.engine_api.project_files import shown_path

_MAX_PREDECESSORS: Final = 5
"""A new service is compared with so many former ones that have written at the same target."""


def left_data(change: ServiceChange) -> Iterator[Loss]:
    """Yield a loss for each volume or path with data that its service would leave behind."""
    comparison = _Comparison(change)
    for service in change.services:
        yield from comparison.losses_of(service)


def is_for_logs(target: str) -> bool:
    """Whether a normal path in a container is a directory for logs, which no service reads back."""
    is_named_so = posixpath.basename(target) in {"log", "logs"}
    return is_within(target, "/var/log") or (is_named_so and not is_within(target, "/var/lib"))


class _Comparison:
    """Compares the mounts of a change's services with those that they have had."""

    def __init__(self, change: ServiceChange) -> None:
        self._change = change
        self._former = FormerServices(change)
        self._has_data: dict[tuple[str, str, Storage], bool] = {}  # by service, target and storage

    def losses_of(self, service: Service) -> Iterator[Loss]:
        former = self._former.of(service)
        if former is None:
            yield from self._of_renamed(service)
        elif former.spec != service.spec:
            yield from self._of_changed(former, service)

    def _of_changed(self, old: Service, new: Service) -> Iterator[Loss]:
        for slot in compared_slots(old):
            mounts = mounted_in(new, slot)
            for had in mounted_in(old, slot):
                if self._is_left(old, had, new, mounts) and not self._is_passed_on(
                    had, new, mounts
                ):
                    yield _loss(old, had, new, mounts)

    def _of_renamed(self, new: Service) -> Iterator[Loss]:
        mounts = mounted_in(new)
        for target in (one.target for one in mounts if one.may_be_written):
            for old, had in self._given_up_at.get(target, [])[:_MAX_PREDECESSORS]:
                # Many programs that have nothing in common keep their files in /data or /config.
                is_telling = target.count("/") > 1
                is_renamed = is_telling or image_name(old.spec) == image_name(new.spec)
                has_heir = bool(self._writers.get(had.storage, set()) - {new.spec.name})
                if is_renamed and not has_heir and self._is_left(old, had, new, mounts):
                    yield _loss(old, had, new, mounts)

    def _is_left(self, old: Service, had: Mounted, new: Service, mounts: Sequence[Mounted]) -> bool:
        """Whether `new`, with its `mounts`, does not get data that `old` has in a mount."""
        state = self._change.state
        if location_of(mounts, had.target) == had.location or is_for_logs(had.target):
            return False
        successor = mount_over(mounts, had.target)
        if successor is not None and _has_same_data(state, old, had, new, successor):
            return False
        key = (old.spec.name, had.target, had.storage)
        if key not in self._has_data:  # many new services may be compared with one old one
            self._has_data[key] = has_written_data(self._change.before, old, had)
        return self._has_data[key]

    def _is_passed_on(self, had: Mounted, new: Service, mounts: Sequence[Mounted]) -> bool:
        """Whether a service only gives up storage with which another of its stack goes on."""
        if any(one.target == had.target or one.storage == had.storage for one in mounts):
            return False
        # A helper that mounts the files of a database does not serve them in its place.
        if is_database_service(self._change.before, new.spec):
            return False
        return had.storage in self._writers

    @cached_property
    def _writers(self) -> dict[Storage, set[str]]:
        """The names of the services that the stack's files keep, by what they write to."""
        change = self._change
        going = {*change.leaving, *(one.spec.name for one in change.unnamed or ())}
        writers = defaultdict[Storage, set[str]](set)
        for service in change.state.services.find("stack", change.stack) if change.stack else ():
            if service.spec.name in going or service.spec.is_job:
                continue
            for mounted in mounted_in(service):
                if mounted.may_be_written:
                    writers[mounted.storage].add(service.spec.name)
        return dict(writers)

    @cached_property
    def _given_up_at(self) -> dict[str, list[tuple[Service, Mounted]]]:
        """The writable mounts of the services that the files no longer have, by target."""
        found = defaultdict[str, list[tuple[Service, Mounted]]](list)
        for service in self._former.given_up():
            for mounted in mounted_in(service):
                if mounted.may_be_written:
                    found[mounted.target].append((service, mounted))
        return dict(found)


def _has_same_data(
    state: ClusterState, old: Service, had: Mounted, new: Service, successor: Mounted
) -> bool:
    """Whether the mount in the place of another has the same data, under any name."""
    if had.storage.kind == "path":
        return _takes_over(state, new, successor.storage, had.storage, old)
    if successor.storage.kind == "path":
        return _path_has_data_of(state, successor.storage, had.storage.name)
    # The engine keeps an existing volume as it is, whatever options a mount gives it.
    is_whole = not _subpath(had) and not _subpath(successor)
    return is_whole and (successor.storage, successor.target) == (had.storage, had.target)


def _subpath(mounted: Mounted) -> str:
    options = mounted.mount.volume_options
    return options.subpath if options is not None else ""


def _takes_over(
    state: ClusterState, new: Service, volume: Storage, path: Storage, old: Service
) -> bool:
    """Whether the volume of a project's path has taken over a bind mount, or is about to."""
    fill = next((one for one in fills_of(new) if one.volume == volume.name), None)
    if fill is None:
        return False
    is_reported = any(node.has_volume(fill.volume) for node in state.nodes if node.volumes)
    is_new = not is_reported and fill.volume not in homes_of(state)
    for record in _records_with(state, path):
        if record.kind == "volume" and record.volume == fill.volume:
            return True
        if record.kind == "bind" and record.path == fill.path:
            return is_new  # a dry run, before the volume is made
    # A stack of an earlier release gets its records only after that dry run.
    is_of_project = path.name in held_paths_in(old.spec.labels)
    return is_new and is_of_project and path.name.endswith(f"/{fill.path}")


def _path_has_data_of(state: ClusterState, path: Storage, volume: str) -> bool:
    """Whether a volume has taken over the directory at `path`, and its data is still in there."""
    records = (one for one in _records_with(state, path) if one.volume == volume)
    # A single file is copied, and so counts as left at once.
    return any(one.kind == "volume" and (one.is_file or not one.left_at) for one in records)


def _records_with(state: ClusterState, path: Storage) -> list[PathRecord]:
    """Return the stack's records of project paths whose directory contains `path`."""
    records = state.cluster.project_paths.get(path.stack, ()) if state.cluster else ()
    return [one for one in records if one.directory and is_within(path.name, one.directory)]


def _loss(old: Service, had: Mounted, new: Service, mounts: Sequence[Mounted]) -> Loss:
    successor = next((one for one in mounts if one.target == had.target), None)
    data = "its data"
    if old.spec.name != new.spec.name:
        data = f"the data of service {old.spec.name}"
    text = f"service {new.spec.name} no longer gets {data} at {had.target}"
    advice = _advice(old, had, new, successor)
    text += f", which stays in {had.storage}. To keep using it, {advice}"
    return loss_of("data", old, had.storage, text)


def _advice(old: Service, had: Mounted, new: Service, successor: Mounted | None) -> str:
    if path := project_path(old, had.storage):
        return f"mount {shown_path(path)} there, as before"
    is_renamed = (
        successor is not None
        and successor.storage != had.storage
        and has_own_data(had.mount)
        and has_own_data(successor.mount)
        and not project_path(new, successor.storage)  # a path takes no `name`
    )
    if not is_renamed:
        return "mount it there, as before"
    # A template with the service's name would give a renamed service another volume.
    source = had.storage.name if ".Service." in had.mount.source else had.mount.source
    return f"set `name: {source}` at the volume"
