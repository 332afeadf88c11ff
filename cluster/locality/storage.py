"""Answers what a service keeps on a node, and with which other services.

Everything that decides about data asks here: placement, deployments, moves, backups, failover and
the doctor. The answer follows from the services' specs alone; `places` adds where the data is.

| kind | mount | it keeps on one node |
|---|---|---|
| volume | a named local volume | a single task, the task of its slot, or all tasks if `shared` |
| path | a bind mount that a single task of the stack may write | all single tasks that mount it |
| temporary | a tmpfs or scratch volume of several services | their single tasks, on any node |

Global services need no storage, and neither do several replicas with one volume name or path: each
node has its own, as in Docker Swarm. Tasks that storage joins, also through others, form a group.
"""

from __future__ import annotations

import functools
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Literal, NamedTuple

import msgspec

from cluster.model.container import Mount
from cluster.model.ids import ServiceId
from cluster.model.service import Service, TaskSpec
from cluster.model.stack import stack_of
from cluster.model.task import Task
from cluster.model.volume_mounts import (
    has_own_data,
    is_shared,
    is_single,
    is_temporary,
    lasting_name,
    mounts_of,
)
from cluster.store.state import ClusterState
from cluster.store.table import Table
from stack.engine_api.host_paths import may_hold_data, normal_path, overlap, same_paths_in

Kind = Literal["volume", "path", "temporary"]


class Storage(NamedTuple):
    """Something that a node keeps for services. A path joins only the services of one `stack`."""

    kind: Kind
    name: str
    stack: str = ""

    def __str__(self) -> str:
        """Name it for users."""
        return f"{'path' if self.kind == 'path' else 'volume'} {self.name}"

    def overlaps(self, other: Storage) -> bool:
        """Whether the two have files in common, as a directory and one in it do."""
        if self.kind == other.kind == "path":
            return self.stack == other.stack and overlap(self.name, other.name)
        return self == other


class Use(NamedTuple):
    """A mount of storage; with `is_binding` there is one such storage for the task, on one node."""

    storage: Storage
    mount: Mount
    is_binding: bool
    is_of_slot: bool

    @property
    def is_written(self) -> bool:
        """Whether the task may write to it."""
        return not self.mount.read_only


class StorageGroup(NamedTuple):
    """Storage that must be on one node, and the services whose tasks need some of it."""

    storage: frozenset[Storage]
    services: tuple[Service, ...]  # by name

    @property
    def volumes(self) -> tuple[str, ...]:
        """The names of the volumes with data, sorted."""
        return tuple(sorted(one.name for one in self.storage if one.kind == "volume"))


def uses_of(service: Service, slot: int = 1, spec: TaskSpec | None = None) -> Iterator[Use]:
    """Yield the storage that a slot of a service mounts, with its present spec or with a task's."""
    stack, is_one = stack_of(service.spec.labels), is_single(service.spec)
    for mount in mounts_of(spec or service.spec.task_template):
        kind = _kind_of(mount)
        found = kind and lasting_name(
            mount.source,
            slot=slot,
            service_id=service.id,
            service_name=service.spec.name,
            labels=service.spec.labels,
        )
        if not kind or not found:
            continue
        storage = Storage(kind, found.name)
        if kind == "path":
            storage = Storage(kind, normal_path(found.name), stack)
            if not may_hold_data(storage.name) or normal_path(mount.source) in _same_paths(service):
                continue
        is_binding = is_one or found.is_of_slot or is_shared(mount)
        yield Use(storage, mount, is_binding and not service.spec.is_global, found.is_of_slot)


def slots_of(service: Service) -> range:
    """Return the slots that may differ in their storage; at least the first one."""
    has_templates = any("{{" in mount.source for mount in mounts_of(service.spec.task_template))
    count = service.spec.replicas if has_templates and not service.spec.is_global else 1
    return range(1, max(1, count) + 1)


def has_storage_of_slots(service: Service) -> bool:
    """Whether each slot of a service has storage of its own."""
    return any(use.is_of_slot and use.is_binding for use in uses_of(service))


class StorageMap:
    """The storage of all services; `storage_map` returns that of a state."""

    def __init__(self, services: Iterable[Service]) -> None:
        """Read the specs of `services`."""
        self._services = {one.id: one for one in services if mounts_of(one.spec.task_template)}
        self._uses = {
            (service.id, slot): [use for use in uses_of(service, slot) if use.is_binding]
            for service in self._services.values()
            for slot in slots_of(service)
        }
        self._written_paths: defaultdict[str, set[Storage]] = defaultdict(set)  # by stack
        mounted = {(key[0], use.storage) for key, uses in self._uses.items() for use in uses}
        self._services_with = Counter(storage for _, storage in mounted)
        for use in (use for uses in self._uses.values() for use in uses):
            if use.storage.kind == "path" and use.is_written:
                self._written_paths[use.storage.stack].add(use.storage)

    def needs_of_slot(self, service: Service, slot: int = 1) -> frozenset[Storage]:
        """Return the storage that must be on the node of a slot's next task."""
        return self._needs(uses_of(service, slot))

    def needs_of(self, service: Service) -> frozenset[Storage]:
        """Return the storage that any slot of a service needs."""
        return frozenset().union(*(self.needs_of_slot(service, n) for n in slots_of(service)))

    def needs_of_task(self, task: Task, service: Service | None) -> frozenset[Storage]:
        """Return the storage that must be on the node of a task; none if its service is gone."""
        return self._needs(uses_of(service, task.slot, task.spec) if service is not None else ())

    def group_of(self, storage: Storage) -> StorageGroup:
        """Return the group of some storage; it is alone if no service needs it."""
        return self._groups.get(storage) or StorageGroup(frozenset({storage}), ())

    @property
    def groups(self) -> list[StorageGroup]:
        """All groups, ordered by their storage."""
        return [group for one, group in sorted(self._groups.items()) if one == min(group.storage)]

    def _needs(self, uses: Iterable[Use]) -> frozenset[Storage]:
        found: set[Storage] = set()
        for use in (use for use in uses if use.is_binding):
            storage = use.storage
            if storage.kind == "path":
                found.update(filter(storage.overlaps, self._written_paths.get(storage.stack, ())))
                found.update([storage] * use.is_written)
            elif storage.kind == "volume" or self._services_with[storage] > 1:
                found.add(storage)
        return frozenset(found)

    @functools.cached_property
    def _groups(self) -> Mapping[Storage, StorageGroup]:
        needs = {key: self._needs(uses) for key, uses in self._uses.items()}
        users: defaultdict[Storage, list[tuple[ServiceId, int]]] = defaultdict(list)
        for key, needed in needs.items():
            for storage in needed:
                users[storage].append(key)
        groups: dict[Storage, StorageGroup] = {}
        for first in (one for one in users if one not in groups):
            joined, waiting = {first}, [first]
            for storage in waiting:  # grows
                more = {other for key in users[storage] for other in needs[key]} - joined
                joined |= more
                waiting += more
            ids = {service_id for storage in joined for service_id, _ in users[storage]}
            services = sorted((self._services[one] for one in ids), key=lambda s: s.spec.name)
            groups.update(dict.fromkeys(joined, StorageGroup(frozenset(joined), tuple(services))))
        return groups


def storage_map(state: ClusterState) -> StorageMap:
    """Return the storage of the cluster's services."""
    return _map_of(state.services)


@functools.lru_cache(maxsize=2)  # most changes of the state leave the services as they are
def _map_of(services: Table[Service]) -> StorageMap:
    return StorageMap(services)


def _kind_of(mount: Mount) -> Kind | None:
    if mount.type == "bind" and mount.source:
        return "path"
    return "volume" if has_own_data(mount) else "temporary" if is_temporary(mount) else None


def _same_paths(service: Service) -> frozenset[str]:
    try:
        return same_paths_in(service.spec.labels)
    except msgspec.DecodeError:  # earlier releases have stored any label unchecked
        return frozenset()
