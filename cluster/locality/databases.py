"""Says whether a service is a database, by its data and, before it has any, by its image.

`stack.engine_api.databases` knows the images, commands and files, and nodes report the directories
of their volumes that have such files. A service of an unknown image is a database if it writes to
such a directory, unless another service that writes there is more likely to be the server.
"""

import functools
import posixpath
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from cluster.locality.storage import uses_of
from cluster.model.cluster import Cluster
from cluster.model.ids import ServiceId
from cluster.model.meta import Meta
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.services.timetable import schedule_of
from cluster.model.tasks.volume_mounts import mounts_of, slots_of
from cluster.store.state import ClusterState
from cluster.store.table import Table
from stack.engine_api.databases import Role, is_redis, is_servers_directory, role_of
from stack.engine_api.host_paths import is_within, normal_path
from stack.engine_api.well_known import MANUAL_JOB_LABEL

_USUAL_PLACES: Final = ("/var/lib", "/var/opt", "/bitnami", "/data/db", "/usr/share")
"""Servers have their files below these, whereas a sidecar mounts them at /backup or /source."""

_REDIS_PLACES: Final = ("/data", "/var/lib/redis", "/bitnami/redis/data", "/bitnami/valkey/data")


class _Directory(NamedTuple):
    """A directory with a server's files; `path` is absolute, with the volume's top as the root."""

    volume: str
    path: str


class _Access(NamedTuple):
    """Where a container has such a directory, and how many levels that is below its mount."""

    place: str
    depth: int

    @property
    def likelihood(self) -> tuple[bool, int]:
        """A value that is greater for the server than for others that mount its files."""
        return any(is_within(self.place, usual) for usual in _USUAL_PLACES), -self.depth


def is_database_service(state: ClusterState, spec: ServiceSpec) -> bool:
    """Whether a service with this spec runs the server of a database; it need not be stored yet."""
    role = _role(spec)
    if role != "unknown":
        return role == "server"
    accesses = _accesses(state, spec)
    if not accesses:
        return False
    others = (one.spec for one in state.services if one.spec.name != spec.name)
    for other in others:
        for directory in list(_taken_by(state, other, accesses)):
            del accesses[directory]
    return bool(accesses)


def may_be_database(state: ClusterState, spec: ServiceSpec) -> bool:
    """Whether a service is a database, or has an unknown image and writes where a server does.

    Nodes do not look into absolute paths, and a volume has no files before its first start.
    """
    if is_database_service(state, spec):
        return True
    targets = (mount.target for mount in mounts_of(spec.task_template) if not mount.read_only)
    return _role(spec) == "unknown" and any(map(is_servers_directory, map(normal_path, targets)))


def keeps_keys_in(service: Service, volume: str) -> bool:
    """Whether a service is a Redis that mounts a volume where its image saves, if ever it has."""
    container = service.spec.task_template.container
    if not is_redis(container.image, (*container.command, *container.args)):
        return False
    uses = (use for slot in {1, *slots_of(service)} for use in uses_of(service, slot))
    targets = [normal_path(use.mount.target) for use in uses if use.storage.name == volume]
    return any(is_within(place, target) for place in _REDIS_PLACES for target in targets)


def has_database(state: ClusterState, volume: str) -> bool:
    """Whether a node has seen the files of a database's server in a volume."""
    return volume in _reported(state.nodes, state.clusters)


def _role(spec: ServiceSpec) -> Role:
    if spec.is_job or MANUAL_JOB_LABEL in spec.labels or schedule_of(spec.labels):
        return "client"
    container = spec.task_template.container
    return role_of(container.image, (*container.command, *container.args))


def _taken_by(
    state: ClusterState, other: ServiceSpec, accesses: Mapping[_Directory, _Access]
) -> Iterator[_Directory]:
    """Yield the directories among `accesses` whose server is rather the service `other`.

    Two services that have the files at the same place both count, as after a change of the name.
    """
    for directory, theirs in _accesses(state, other).items():
        own = accesses.get(directory)
        if own is None or own.place == theirs.place:
            continue
        role = _role(other)
        if role == "server" or (role == "unknown" and theirs.likelihood > own.likelihood):
            yield directory


def _accesses(state: ClusterState, spec: ServiceSpec) -> dict[_Directory, _Access]:
    """Return the directories of servers to which the containers of a service may write."""
    reported = _reported(state.nodes, state.clusters)
    if not reported:
        return {}
    stored = state.service_by_name(spec.name)
    service = Service(
        id=stored.id if stored else ServiceId(""),
        meta=Meta(),
        spec=spec,
        spec_version=1,
        anonymous_targets=stored.anonymous_targets if stored else {},
    )
    found = {}
    uses = (use for slot in {1, *slots_of(service)} for use in uses_of(service, slot))
    for use in (use for use in uses if use.is_written):
        options = use.mount.volume_options
        top = normal_path(posixpath.join("/", options.subpath if options else ""))
        for path in reported.get(use.storage.name, ()):
            if is_within(path, top):
                levels = [name for name in path.removeprefix(top).split("/") if name]
                place = normal_path(posixpath.join(use.mount.target, *levels))
                found[_Directory(use.storage.name, path)] = _Access(place, len(levels))
    return found


@functools.lru_cache(maxsize=2)
def _reported(nodes: Table[Node], clusters: Table[Cluster]) -> Mapping[str, set[str]]:
    """Return the paths of the directories with a server's files, by the name of their volume."""
    named = [(one.name, one.databases) for node in nodes for one in node.volumes or ()]
    for cluster in clusters:  # a home outlives its node
        named += ((name, home.databases) for name, home in cluster.volume_homes.items())
    found: dict[str, set[str]] = {}
    for name, paths in named:
        for path in paths:
            found.setdefault(name, set()).add(normal_path(posixpath.join("/", path)))
    return found
