"""Answers what a service keeps on a node, and with which other services.

Everything that decides about data asks here: placement, deployments, moves, backups, failover and
the doctor. The answer follows from the services' specs; `task_places` adds where the data is.

| kind | mount | it keeps on one node |
|---|---|---|
| volume | a named local volume, also that of a project's path | all tasks, or those of a slot |
| volume | an anonymous volume to which a container has written | the task of its slot |
| path | a bind mount that a task of the stack may write | all tasks that mount it, or a slot's |
| path | a bind mount in the service's label of held paths | all its tasks, also if they only read |
| temporary | a tmpfs or scratch volume of several services | their single tasks, on any node |

Global services need no storage, and neither do replicas that are spread (`replicas`): each node has
its own. What is on a network file system is on no node. Tasks that storage joins, also through
others, form a group.
"""

import functools
import posixpath
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import islice
from typing import Literal, NamedTuple

import msgspec

from cluster.model.ids import ServiceId
from cluster.model.nodes.node import Node
from cluster.model.services.container import Mount
from cluster.model.services.service import Service, TaskSpec
from cluster.model.stack import stack_of
from cluster.model.tasks.anonymous_volumes import anonymous_mounts, anonymous_mounts_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import (
    all_mounts,
    has_own_data,
    is_shared,
    is_single,
    is_temporary,
    lasting_name,
    mounts_of,
    slot_order,
    slots_of,
)
from cluster.store.state import ClusterState
from cluster.store.table import Table
from stack.engine_api.host_paths import (
    held_paths_in,
    is_of_system,
    is_settings_file,
    is_within,
    may_hold_data,
    normal_path,
    overlap,
    same_paths_in,
)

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
    """A mount of storage. With `is_binding` the task must run on the node that has the data."""

    storage: Storage
    mount: Mount
    is_binding: bool
    is_of_slot: bool
    is_of_step: bool = False  # only a `pre_start` step has the mount
    is_held: bool = False  # a path that the service's label says to be on one node
    is_common: bool = False  # all replicas should see the same files
    is_shared: bool = False  # several tasks may write to it at once
    is_anonymous: bool = False  # no spec has the mount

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
    spec = spec or service.spec.task_template
    labels = service.spec.labels
    own = mounts_of(spec)
    has_one_task = is_single(service.spec)
    are_together = service.shares_storage and not has_one_task
    for number, mount in enumerate(all_mounts(spec) if service.follows_storage else own):
        kind = _kind_of(mount)
        if kind is None:
            continue
        found = lasting_name(
            mount.source,
            slot=slot,
            service_id=service.id,
            service_name=service.spec.name,
            labels=labels,
        )
        if found is None:
            continue
        storage = _storage(kind, found.name, labels)
        is_on_all_nodes = kind == "path" and normal_path(mount.source) in _same_paths(service)
        if storage is None or is_on_all_nodes:
            continue
        is_held = kind == "path" and storage.name in held_paths_in(labels)
        is_common = not found.is_of_slot and _is_common(storage)
        has_writers = is_shared(mount) or (are_together and is_common)
        binds = has_one_task or found.is_of_slot or has_writers or is_held
        yield Use(
            storage,
            mount,
            is_binding=binds and not service.spec.is_global,
            is_of_slot=found.is_of_slot,
            is_of_step=number >= len(own),
            is_held=is_held,
            is_common=is_common,
            is_shared=has_writers,
        )
    for mount in anonymous_mounts(service, slot, spec):
        storage = Storage("volume", mount.source)
        yield Use(storage, mount, is_binding=True, is_of_slot=True, is_anonymous=True)


def mounted_by(task: Task) -> Iterator[tuple[Storage, Mount]]:
    """Yield all lasting storage of a task, also what does not bind it; it needs no service."""
    for mount in (*all_mounts(task.spec), *anonymous_mounts_of(task)):
        found = lasting_name(
            mount.source,
            slot=task.slot,
            service_id=task.service_id,
            service_name=task.service_name,
            labels=task.service_labels,
        )
        if found and found.name and mount.type in {"bind", "volume"} and not is_temporary(mount):
            kind = _kind_of(mount) or "volume"
            if storage := _storage(kind, found.name, task.service_labels):
                yield storage, mount


def may_have_storage(service: Service) -> bool:
    """Whether a service has any mounts, or anonymous volumes with data."""
    return bool(service.anonymous_targets or all_mounts(service.spec.task_template))


def has_storage_of_slots(service: Service) -> bool:
    """Whether the spec of a service names storage of its own for each slot."""
    named = (use for use in uses_of(service) if not use.is_anonymous)
    return any(use.is_of_slot and use.is_binding for use in named)


class PathIndex[T]:
    """Values by path or volume, to find those whose storage overlaps with some other."""

    def __init__(self, entries: Iterable[tuple[Storage, T]]) -> None:
        self._at: dict[tuple[str, str], list[T]] = {}
        self._below: dict[tuple[str, str], list[T]] = {}
        for path, value in entries:
            self._at.setdefault((path.stack, path.name), []).append(value)
            for parent in _parents(path):
                self._below.setdefault(parent, []).append(value)

    def find(self, path: Storage) -> list[T]:
        """Return the values of a path, and of the directories above and below it."""
        return list(self.each(path))

    def each(self, path: Storage) -> Iterator[T]:
        """Yield what `find` returns, for a caller that may need only the first."""
        key = path.stack, path.name
        for one in (key, *_parents(path)):
            yield from self._at.get(one, ())
        yield from self._below.get(key, ())


class Elsewhere(NamedTuple):
    """Storage that is on no node: remote volumes, and each node's network file systems."""

    volumes: frozenset[str] = frozenset()
    mounts: frozenset[tuple[str, ...]] = frozenset()

    def has(self, storage: Storage) -> bool:
        """Whether a volume is remote, or a path is on a network file system on all nodes."""
        if storage.kind != "path":
            return storage.kind == "volume" and storage.name in self.volumes
        has_it = (any(is_within(storage.name, one) for one in mounts) for mounts in self.mounts)
        return bool(self.mounts) and all(has_it)


_Slots = tuple[tuple[ServiceId, tuple[int, ...]], ...]


class StorageMap:
    """The storage of all services; `storage_map` returns that of a state."""

    def __init__(
        self, services: Iterable[Service], elsewhere: Elsewhere | None = None, slots: _Slots = ()
    ) -> None:
        """Read the specs of `services` when needed; `slots` are those that a spec does not tell."""
        self._all = services
        self._elsewhere = elsewhere or Elsewhere()
        self._slots = dict(slots)

    def slots_of(self, service: Service) -> Sequence[int]:
        """Return the slots that may differ in their storage; earlier releases have left gaps."""
        return self._slots.get(service.id) or slots_of(service)

    def needs_of_slot(self, service: Service, slot: int = 1) -> frozenset[Storage]:
        """Return the storage that must be on the node of a slot's next task."""
        return self._needs(uses_of(service, slot))

    def needs_of(self, service: Service) -> frozenset[Storage]:
        """Return the storage that any slot of a service needs."""
        return frozenset().union(*(self.needs_of_slot(service, n) for n in self.slots_of(service)))

    def common_to(self, service: Service) -> frozenset[Storage]:
        """Return the storage that keeps all replicas of a service on one node, or should do so."""
        uses = (use._replace(is_binding=True) for use in uses_of(service) if use.is_common)
        return self._needs(uses)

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
        for use in self._binding(uses):
            storage = use.storage
            if storage.kind == "path":
                found.update(self._written_paths.find(storage))
                if use.is_written or use.is_held:
                    found.add(storage)
            elif storage.kind == "volume" or self._services_with[storage] > 1:
                found.add(storage)
        return frozenset(found)

    def _binding(self, uses: Iterable[Use]) -> list[Use]:
        return [use for use in uses if use.is_binding and not self._elsewhere.has(use.storage)]

    @cached_property
    def _services(self) -> Mapping[ServiceId, Service]:
        return {one.id: one for one in self._all if may_have_storage(one)}

    @cached_property
    def _uses(self) -> Mapping[tuple[ServiceId, int], list[Use]]:
        return {
            (service.id, slot): self._binding(uses_of(service, slot))
            for service in self._services.values()
            for slot in self.slots_of(service)
        }

    @cached_property
    def _services_with(self) -> Counter[Storage]:
        """How many services mount each storage."""
        mounted = {
            (service_id, use.storage)
            for (service_id, _), uses in self._uses.items()
            for use in uses
        }
        return Counter(storage for _, storage in mounted)

    @cached_property
    def _written_paths(self) -> PathIndex[Storage]:
        written = {use.storage for uses in self._uses.values() for use in uses if use.is_written}
        return PathIndex((one, one) for one in written if one.kind == "path")

    @cached_property
    def _groups(self) -> Mapping[Storage, StorageGroup]:
        """The group of each storage: all that slots need together, directly or through others."""
        needs = {key: self._needs(uses) for key, uses in self._uses.items()}
        users: defaultdict[Storage, list[tuple[ServiceId, int]]] = defaultdict(list)
        for key, needed in needs.items():
            for storage in needed:
                users[storage].append(key)
        groups: dict[Storage, StorageGroup] = {}
        for first in (one for one in users if one not in groups):
            joined = {first}
            waiting = [first]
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
    return _map_of(state.services, elsewhere_in(state), _odd_slots(state.services, state.tasks))


def elsewhere_in(state: ClusterState) -> Elsewhere:
    """Return the remote volumes and network file systems that the nodes report."""
    return _elsewhere(state.nodes)


# Tables are compared by identity, and most changes of the state leave most of them as they are.
_map_of = functools.lru_cache(maxsize=2)(StorageMap)


@functools.lru_cache(maxsize=2)
def _elsewhere(nodes: Table[Node]) -> Elsewhere:
    mounts = (tuple(filter(None, key.split("\0"))) for key in nodes.index("mounts"))
    return Elsewhere(frozenset(nodes.index("remote")), frozenset(mounts))


@functools.lru_cache(maxsize=2)
def _odd_slots(services: Table[Service], tasks: Table[Task]) -> _Slots:
    """Return the actual slots of each service whose tasks are not in those of `slots_of`."""
    found = []
    for service in _with_slots(services):
        usual = slots_of(service)
        own = tasks.find("service", service.id)
        taken = {task.slot for task in own if task.desired_state < TaskState.REMOVE}
        untaken = (slot for slot in slot_order(service) if slot not in taken)
        free = islice(untaken, max(0, len(usual) - len(taken)))
        slots = sorted((*taken, *free))[: len(usual)]
        if slots != list(usual):
            found.append((service.id, tuple(slots)))
    return tuple(found)


@functools.lru_cache(maxsize=2)
def _with_slots(services: Table[Service]) -> Collection[Service]:
    return [one for one in services if one.anonymous_targets or _names_slots(one)]


def _names_slots(service: Service) -> bool:
    has_templates = any("{{" in mount.source for mount in mounts_of(service.spec.task_template))
    return has_templates and has_storage_of_slots(service)


def _storage(kind: Kind, name: str, labels: Mapping[str, str]) -> Storage | None:
    if kind != "path":
        return Storage(kind, name)
    path = normal_path(name)
    return Storage(kind, path, stack_of(labels)) if may_hold_data(path) else None


def _is_common(storage: Storage) -> bool:
    """Whether storage may hold what one replica writes and another reads.

    Replicas are there to use several nodes, so a forgotten ``:ro`` must not keep them on one.
    """
    if storage.kind == "path":
        return not is_of_system(storage.name) and not is_settings_file(storage.name)
    return storage.kind == "volume"


def _parents(path: Storage) -> Iterator[tuple[str, str]]:
    name = path.name
    while (name := posixpath.dirname(name)).strip("/"):
        yield path.stack, name


def _kind_of(mount: Mount) -> Kind | None:
    if mount.type == "bind" and mount.source:
        return "path"
    if has_own_data(mount):
        return "volume"
    return "temporary" if is_temporary(mount) else None


def _same_paths(service: Service) -> frozenset[str]:
    try:
        return same_paths_in(service.spec.labels)
    except msgspec.DecodeError:  # earlier releases have stored any label unchecked
        return frozenset()
