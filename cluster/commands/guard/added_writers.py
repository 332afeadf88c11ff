"""Finds the data to which a change would add a writer that can destroy it.

That is a second database server on the same files, a renamed service beside the one that it
replaces, or a service that takes another stack's volume for its own. Other services may share
storage, as a worker does with its web server. Writers that were there before do not count.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from cluster.commands.guard.empty_volumes import is_external
from cluster.commands.guard.mounted_data import (
    Location,
    Mounted,
    compared_slots,
    image_name,
    location_of,
    loss_of,
    mount_over,
    mounted_in,
    program_of,
)
from cluster.commands.guard.service_change import ServiceChange
from cluster.commands.storage.second_writers import second_writers, written_by
from cluster.locality.databases import is_database_service, may_be_database
from cluster.locality.paths import are_apart
from cluster.locality.storage import Storage
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.stack import stack_of
from cluster.model.tasks.volume_mounts import has_own_data, mounts_of
from cluster.store.state import ClusterState
from stack.engine_api.host_paths import normal_path, overlap
from stack.engine_api.losses import Loss

_BESIDE_DATA: Final = re.compile(
    r"^/(etc|run|tmp|var/run|var/log)(/|$)"
    r"|(archive|backup|cert|conf|dump|export|import|init|script|secret|snapshot|ssl|tls)[^/]*$"
)
"""Matches the paths in a container that several servers may share, as they hold no database."""


class _Files(NamedTuple):
    """A `directory` in the container of a server, in which that may keep its database."""

    server: Service
    mounts: Sequence[Mounted]
    directory: str
    is_named: bool  # by the server's settings, so that it uses no other

    @property
    def location(self) -> Location | None:
        return location_of(self.mounts, self.directory)


def added_writers(change: ServiceChange) -> Iterator[Loss]:
    """Yield a loss for each volume or path that would get such a writer."""
    losses: dict[str, Loss] = {}
    for loss in (*_renamed(change), *second_servers(change), *volumes_of_other_stacks(change)):
        losses.setdefault(loss.name, loss)
    yield from losses.values()


def second_servers(change: ServiceChange) -> Iterator[Loss]:
    """Yield the files on which two servers would run that have not done so before."""
    state = change.state
    changed = [files for one in change.services for files in _files_of(state, one)]
    if not changed:
        return
    by_volume: dict[str, list[_Files]] = {}
    for service in state.services:
        for files in _files_of(state, service):
            if files.location is not None:
                by_volume.setdefault(files.location.volume, []).append(files)
    for own in changed:
        others = by_volume.get(own.location.volume, []) if own.location is not None else []
        for other in others:
            if _are_in_conflict(state, own, other) and not _were_in_conflict(change, own, other):
                yield _server_loss(own, other)
                break


def volumes_of_other_stacks(change: ServiceChange) -> Iterator[Loss]:
    """Yield the volumes that a stack begins to write to as its own, although they are another's."""
    if not change.stack:
        return
    claimed: dict[Storage, Service] = {}
    for service in change.services:
        written = (one for one in _declared_by(service) if one.may_be_written)
        claimed.update((one.storage, service) for one in written)
    for service in change.before.services.find("stack", change.stack) if claimed else ():
        for storage in written_by(service):
            claimed.pop(storage, None)
    for other in change.state.services if claimed else ():
        if stack_of(other.spec.labels) in {"", change.stack}:
            continue
        for storage in (one.storage for one in _declared_by(other) if one.storage in claimed):
            service = claimed[storage]
            if _is_of_stack(change, storage.name) or are_apart(change.state, service, other):
                continue
            text = (
                f"service {service.spec.name} writes to {storage}, which is another stack's. Give"
                " the volume another name, or declare it as `external: true` to share it"
            )
            yield loss_of("writer", service, storage, text)


def database_mounts(state: ClusterState, service: Service) -> list[Mounted]:
    """Return the mounts in which all replicas of a database server may keep the same files.

    There are none if the service gives each replica a place of its own, as that has the database.
    """
    places = _places_of(service) if may_be_database(state, service.spec) else []
    mounts = list(filter(None, (mount_over(one.mounts, one.directory) for one in places)))
    names = [*(one.directory for one in places), *(one.mount.source for one in mounts)]
    return [] if any(".Task.Slot" in name for name in names) else mounts


def _renamed(change: ServiceChange) -> Iterator[Loss]:
    """Yield where a service begins to write beside its old self, which the files no longer name."""
    staying = [one for one in change.unnamed or () if change.state.service(one.id) is not None]
    specs = [one.spec for one in change.services]
    for found in second_writers(change.before, staying, specs, _is_same_program):
        old = found.old.spec.name
        text = (
            f"service {old}, which is not in the compose files, still writes to {found.storage},"
            f" and two writers can destroy a database: add --prune to remove {old} first"
        )
        yield loss_of("writer", found.old, found.storage, text)


def _is_same_program(old: ServiceSpec, new: ServiceSpec) -> bool:
    if program_of(old) != program_of(new):
        return False
    if image_name(old) == image_name(new):
        return True
    if old.is_global and new.is_global:  # agents on all nodes often write side by side
        return False
    # An image that is built has the name of its service.
    places = [{(m.source, m.target) for m in mounts_of(one.task_template)} for one in (old, new)]
    return places[0] == places[1]


def _files_of(state: ClusterState, service: Service) -> list[_Files]:
    """Return where the replicas of a database server may keep their data; none for others."""
    has_mounts = bool(mounts_of(service.spec.task_template))
    return _places_of(service) if has_mounts and is_database_service(state, service.spec) else []


def _places_of(service: Service) -> list[_Files]:
    spec = service.spec
    may_run = spec.is_global or spec.replicas_when_started > 0
    if spec.is_job or not may_run:
        return []
    settings = dict(one.partition("=")[::2] for one in spec.task_template.container.env)
    named = settings.get("PGDATA", "")
    found = []
    for slot in compared_slots(service):
        mounts = [one for one in mounted_in(service, slot) if one.may_be_written]
        directories = [one.target for one in mounts if not _BESIDE_DATA.search(one.target)]
        if named:
            directories = [normal_path(named)]
        found += [_Files(service, mounts, one, is_named=bool(named)) for one in directories]
    return found


def _are_in_conflict(state: ClusterState, one: _Files, other: _Files) -> bool:
    """Whether two servers may run on the same files of one node."""
    if one.server.spec.name == other.server.spec.name:
        return False
    return _are_same(one, other) and not are_apart(state, one.server, other.server)


def _are_same(one: _Files, other: _Files) -> bool:
    if one.location is None or other.location is None:
        return False
    is_same_image = image_name(one.server.spec) == image_name(other.server.spec)
    if one.location == other.location and is_same_image:
        return True
    inner, outer = sorted((one, other), key=lambda files: len(files.directory), reverse=True)
    if not overlap(inner.directory, outer.directory):
        return False
    if outer.is_named and inner.directory != outer.directory:
        return False
    return inner.location == location_of(outer.mounts, inner.directory)


def _were_in_conflict(change: ServiceChange, one: _Files, other: _Files) -> bool:
    before = change.before
    first = before.service_by_name(one.server.spec.name)
    second = before.service_by_name(other.server.spec.name)
    if first is None or second is None:
        return False
    had = [files for files in _files_of(before, first) if files.location == one.location]
    return any(_are_in_conflict(before, a, b) for a in had for b in _files_of(before, second))


def _server_loss(own: _Files, other: _Files) -> Loss:
    mounted = mount_over(own.mounts, own.directory)
    assert mounted is not None, "the files have a location"
    name = own.server.spec.name
    servers = f"service {name} and a service of another stack"
    advice = "give each its own"
    if stack_of(own.server.spec.labels) == stack_of(other.server.spec.labels):
        servers = f"services {' and '.join(sorted((name, other.server.spec.name)))}"
        advice += ", or remove the old service first, as --prune does"
    text = (
        f"{servers} both run a database server on the files in {mounted.storage}, which destroys"
        f" them: {advice}"
    )
    return loss_of("writer", own.server, mounted.storage, text)


def _declared_by(service: Service) -> list[Mounted]:
    """Return the mounts of the local volumes that a service's stack defines itself."""
    local = (one for one in mounted_in(service) if has_own_data(one.mount))
    return [one for one in local if not is_external(one.mount)]


def _is_of_stack(change: ServiceChange, name: str) -> bool:
    """Whether a volume was created for the stack that is being changed."""
    volumes = (volume for node in change.state.nodes for volume in node.volumes or ())
    return any(one.name == name and stack_of(one.labels) == change.stack for one in volumes)
