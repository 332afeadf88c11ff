"""Finds the node on which a service has the data of a writable bind mount.

Nodes do not report paths, so the cluster goes by where tasks ran. A task may run only:

1. on the node that is recorded for its service and the path (`claims`);
2. otherwise on a node that is recorded for another service of its stack, such as its predecessor;
3. without records, where its slot ran last with the path, or else where those services did;
4. if there are none, on the node that the service's label of held paths names, or else anywhere.

Services that constraints keep apart each have their own data, and do not count for each other. Two
kinds of paths bind no task to a node. One is a path on a network file system. The other is a path
of a service that an earlier release has stored, until a service with that path is changed.

A home is the record of a path's node. The label of held paths maps paths to the nodes that have
them.
"""

import functools
from collections.abc import Iterable, Iterator, Sequence
from shlex import quote
from typing import Final

from cluster.locality.place import AllowedNodes, condition_of, refused
from cluster.locality.places import suits
from cluster.locality.storage import PathIndex, Storage, StorageMap, mounted_by, storage_map
from cluster.model.cluster import Cluster
from cluster.model.ids import NodeId
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.task_work import has_worked
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import PathHome
from cluster.store.state import ClusterState
from cluster.store.table import Table
from stack.engine_api.host_paths import held_paths_in, is_within, overlap

_CACHED_PATHS: Final = 8
"""The scheduler asks about the few paths of one service again for each of its tasks."""


def path_homes(state: ClusterState) -> Sequence[PathHome]:
    """Return the recorded nodes of paths, the oldest record first."""
    return state.cluster.path_homes if state.cluster is not None else ()


def homes_of_path(state: ClusterState, path: Storage, service: str = "") -> list[PathHome]:
    """Return the records of a path and the directories above and below it; all, or a service's."""
    return _recorded(state.clusters).find(path._replace(stack=f"{path.stack} {service}"))


def path_of(home: PathHome) -> Storage:
    """Return the path of a record."""
    return Storage("path", home.path, home.stack)


def binds(state: ClusterState, path: Storage, service: Service) -> bool:
    """Whether a path binds a service's tasks to a node; see the module's docstring."""
    return service.follows_storage or bool(homes_of_path(state, path))


def place_of_path(state: ClusterState, path: Storage, task: Task, now: Timestamp) -> AllowedNodes:
    """Return where a task finds the data of a path."""
    nodes = nodes_of_path(state, path, task)
    found = {node_id: state.node(node_id) for node_id in nodes}
    if usable := {node.id: node for node in found.values() if node and node.accepts_tasks}:
        names = ", ".join(sorted(node.shown_name for node in usable.values()))
        return AllowedNodes(nodes=frozenset(usable), reason=f"{path} is on {names}")
    for node_id, node in found.items():
        condition = condition_of(node, now) if node else "was removed from the cluster"
        return refused(
            f"{path} is on {nodes[node_id]}, which {condition}",
            f"to use that path on another node, run `stack volume use {quote(path.name)} NODE`",
        )
    return AllowedNodes()


def nodes_of_path(state: ClusterState, path: Storage, task: Task) -> dict[NodeId, str]:
    """Return the nodes that have the data of a path for a task, with their names."""
    service = state.service_of(task)
    if service is None or not binds(state, path, service):
        return {}
    own = homes_of_path(state, path, task.service_name)
    found: dict[NodeId, str] = {}
    for home in own or homes_of_path(state, path):
        if home.node_id in found:
            continue
        if own or not _is_of_another(state, home.service, home.node_id, service):
            found[home.node_id] = home.node_name
    if not own and not (found and service.follows_storage):
        last = last_run_with(state, path, task)
        ran = [last] if last is not None else _last_runs_of_others(state, path, service)
        found = {one.node_id: str(one.node_id) for one in ran} or found
    if not found:
        held = held_paths_in(service.spec.labels).items()
        found = {NodeId(node_id): node_id for name, node_id in held if overlap(name, path.name)}
    for node_id in found:
        if (node := state.node(node_id)) is not None:
            found[node_id] = node.shown_name
    is_anywhere = any(is_on_network(state, node_id, path) for node_id in found)
    return {} if is_anywhere else found


def are_apart(state: ClusterState, one: Service, other: Service) -> bool:
    """Whether no node meets the constraints of both services."""
    first = one.spec.task_template
    second = other.spec.task_template
    return not any(suits(first, node) and suits(second, node) for node in state.nodes)


def last_run_with(state: ClusterState, path: Storage, task: Task) -> Task | None:
    """Return the task that ran last with a path in the slot of `task`."""
    own = state.tasks_of_service(task.service_id)
    return _last((one for one in own if one.slot == task.slot), path)


def has_used(task: Task, storage: Storage) -> bool:
    """Whether a task has used some storage on its node, or may do so."""
    is_placed = TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING
    return (is_placed or has_run(task)) and any(storage.overlaps(s) for s, _ in mounted_by(task))


def has_run(task: Task) -> bool:
    """Whether a task has run, or may have: a node that was cut off reports only the last state."""
    status = task.status
    has_ended = status.state.is_terminal and status.state is not TaskState.REJECTED
    may_have = status.state is TaskState.ORPHANED or (has_ended and status.container is not None)
    return has_worked(task) or bool(status.hooks_done) or may_have


def other_users(state: ClusterState, storage: Storage, service: Service | None) -> Iterator[Task]:
    """Yield the wanted tasks of other services that have a node, and need some storage there."""
    storages = storage_map(state)
    for other in storages.group_of(storage).services:
        for task in state.tasks_of_service(other.id) if other is not service else ():
            if task.is_active and task.node_id and storage in storages.needs_of_task(task, other):
                yield task


def is_on_network(state: ClusterState, node_id: NodeId, path: Storage) -> bool:
    """Whether a node has a path on a network file system."""
    node = state.node(node_id)
    mounts = node.description.network_mounts if node and node.description else ()
    return any(is_within(path.name, mount) for mount in mounts)


def _last_runs_of_others(state: ClusterState, path: Storage, service: Service) -> list[Task]:
    """Return the last task with a path of each service that shares its data with `service`."""
    return [
        task
        for task in _last_runs(storage_map(state), state.tasks, path)
        if task.service_id != service.id
        and not _is_of_another(state, task.service_name, task.node_id, service)
    ]


@functools.lru_cache(maxsize=_CACHED_PATHS)
def _last_runs(storages: StorageMap, tasks: Table[Task], path: Storage) -> list[Task]:
    """Return the task that ran last with a path, for each service of its group that has one."""
    services = storages.group_of(path).services
    last_tasks = (_last(tasks.find("service", one.id), path) for one in services)
    return [task for task in last_tasks if task is not None]


def _is_of_another(state: ClusterState, name: str, node_id: NodeId, service: Service) -> bool:
    """Whether the data on a node belongs to the service `name` alone, and not to `service`.

    That is so if only the service `name` may run there, and no node suits both services.
    """
    other = state.service_by_name(name)
    node = state.node(node_id)
    if other is None or node is None or suits(service.spec.task_template, node):
        return False
    return suits(other.spec.task_template, node) and are_apart(state, other, service)


def _last(tasks: Iterable[Task], path: Storage) -> Task | None:
    ran = (one for one in tasks if has_used(one, path))
    return max(ran, key=lambda one: (one.running_since, one.meta.created_at, one.id), default=None)


@functools.lru_cache(maxsize=2)
def _recorded(clusters: Table[Cluster]) -> PathIndex[PathHome]:
    """Index each record twice: under its stack alone, and under its stack and service."""
    entries: list[tuple[Storage, PathHome]] = []
    for cluster in clusters:
        for home in cluster.path_homes:
            scopes = {f"{home.stack} ", f"{home.stack} {home.service}"}
            entries += ((Storage("path", home.path, scope), home) for scope in scopes)
    return PathIndex(entries)
