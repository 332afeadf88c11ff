"""Lists the bind mounts that keep services on a node, and lets users change or forget that node.

`cluster.locality.paths` decides where a task finds a path. Nothing here touches files.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from shlex import quote
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import FailedPrecondition, InvalidArgument, NotFound
from cluster.locality.paths import are_apart, nodes_of_path, path_homes, path_of
from cluster.locality.places import suits
from cluster.locality.runs import tasks_at_work, written_alone
from cluster.locality.storage import Storage, storage_map, uses_of
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import PathHome
from cluster.orchestrator.slot_reconciler import new_task
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.host_paths import normal_path, overlap


class KeptPath(NamedTuple):
    """A path with data on a node, and the names of the services that must run there for it."""

    path: Storage
    node_id: NodeId
    node_name: str
    services: tuple[str, ...]


class _Need(NamedTuple):
    """A path that one slot of a service must find on its node."""

    service: Service
    slot: int
    path: Storage


def kept_paths(state: ClusterState, services: Iterable[Service] | None = None) -> list[KeptPath]:
    """Return the paths that keep some `services` on a node; without any, all that are known."""
    names: dict[NodeId, str] = {}
    users: defaultdict[tuple[Storage, NodeId], set[str]] = defaultdict(set)
    if services is None:
        for home in path_homes(state):
            names[home.node_id] = home.node_name
            users[path_of(home), home.node_id] = set()
    for service, slot, path in _needs(state, state.services if services is None else services):
        for node_id, name in nodes_of_path(state, path, next_task(service, slot)).items():
            names[node_id] = name
            users[path, node_id].add(service.spec.name)
    names |= {node.id: node.shown_name for node in map(state.node, names) if node is not None}
    return [
        KeptPath(path, node_id, names[node_id], tuple(sorted(users[path, node_id])))
        for path, node_id in sorted(users)
    ]


def use_path(tx: Transaction, name: str, node: Node, stack: str | None = None) -> list[str]:
    """Let services use a path as it is on a node, with the directories above and below it.

    The result has all those paths. `stack` is needed only if stacks have the path on different
    nodes. A service keeps its present node if its constraints never let it run beside any of the
    services that suit `node`.

    Raises:
        ClusterError: no service has the path, the stack is in doubt, or a task writes to it.
    """
    state = tx.state
    name = normal_path(name)
    needs = list(_needs(state, state.services))
    known = {need.path for need in needs} | set(map(path_of, path_homes(state)))
    paths = {one for one in known if overlap(one.name, name) and stack in (None, one.stack)}
    if not paths:
        raise NotFound(f"path {name} does not pin any service to a node", "see `stack volume ls`")
    paths = _of_meant_stacks(state, name, paths)
    paths = _with_overlapping(paths, known)
    users = [need for need in needs if need.path in paths]
    services = {need.service.spec.name: need.service for need in users}
    staying = _kept_apart(state, services, node)
    following = (services[service] for service in services if service not in staying)
    _check_unwritten(state, following, paths, node)
    # The records of removed services change too. Otherwise a rollback would use the older files.
    recorded = {
        (home.service, path_of(home)) for home in path_homes(state) if path_of(home) in paths
    }
    wanted = {(need.service.spec.name, need.path) for need in users}
    moved = {(service, path) for service, path in recorded | wanted if service not in staying}
    there = (
        PathHome(
            stack=path.stack,
            service=service,
            path=path.name,
            node_id=node.id,
            node_name=node.shown_name,
            is_used=True,
        )
        for service, path in sorted(moved)
    )
    others = (one for one in path_homes(state) if (one.service, path_of(one)) not in moved)
    _store_path_homes(tx, (*others, *there))
    return sorted({path.name for path in paths})


def forget_path(tx: Transaction, name: str, node_id: str, stack: str) -> None:
    """Forget that a node has the data of a path, so that a later service may start anywhere.

    Raises:
        NotFound: that is not recorded.
        FailedPrecondition: a service needs the path there.
    """
    path = Storage("path", normal_path(name), stack)
    key = path, node_id
    kept = next((one for one in kept_paths(tx.state) if (one.path, one.node_id) == key), None)
    if kept is None:
        raise NotFound(f"{path} is not recorded on that node")
    if kept.services:
        raise FailedPrecondition(
            f"{kept.path} on {kept.node_name} has the data of {', '.join(kept.services)}",
            f"name another node with `stack volume use {quote(kept.path.name)} NODE`",
        )
    _store_path_homes(
        tx, tuple(one for one in path_homes(tx.state) if (path_of(one), one.node_id) != key)
    )


def next_task(service: Service, slot: int, task_id: str = "") -> Task:
    """Return a task that stands for the one which a slot would get next."""
    return new_task(service, slot, task_id, now=Timestamp(0))


def _needs(state: ClusterState, services: Iterable[Service]) -> Iterator[_Need]:
    storages = storage_map(state)
    for service in services:
        for slot in storages.slots_of(service):
            needs = storages.needs_of_slot(service, slot)
            yield from (
                _Need(service, slot, storage) for storage in needs if storage.kind == "path"
            )


def _with_overlapping(paths: set[Storage], known: set[Storage]) -> set[Storage]:
    """Add the known paths above and below some paths, those above and below these, and so on."""
    found = set(paths)
    while more := {path for path in known - found if any(map(path.overlaps, found))}:
        found |= more
    return found


def _kept_apart(state: ClusterState, services: dict[str, Service], node: Node) -> set[str]:
    """Return the names of the services that can never run beside any that suits a node."""
    suiting = [service for service in services.values() if suits(service.spec.task_template, node)]
    if not suiting:
        return set()
    return {
        name
        for name, service in services.items()
        if all(are_apart(state, service, other) for other in suiting)
    }


def _of_meant_stacks(state: ClusterState, name: str, paths: set[Storage]) -> set[Storage]:
    """Narrow paths down to the stacks that the user must mean, if several have the path.

    Paths that services use are preferred, and among them those whose node takes no tasks. What
    remains must be on one node.
    """
    if len({one.stack for one in paths}) == 1:
        return paths
    kept = [one for one in kept_paths(state) if one.path in paths]
    kept = [one for one in kept if one.services] or kept
    away = [one for one in kept if not _accepts_tasks(state, one.node_id)]
    if len({one.node_id for one in away or kept}) > 1:
        places = sorted({f"{quote(one.path.stack)} on {one.node_name}" for one in kept})
        raise InvalidArgument(
            f"several stacks have path {name} ({', '.join(places)})", "name one with --stack"
        )
    return {one.path for one in away or kept} or paths


def _accepts_tasks(state: ClusterState, node_id: NodeId) -> bool:
    node = state.node(node_id)
    return node is not None and node.accepts_tasks


def _check_unwritten(
    state: ClusterState, services: Iterable[Service], paths: set[Storage], node: Node
) -> None:
    """Refuse to switch to `node` while a task writes to the paths on another node.

    If a task of the services also writes to them on `node`, the user only chooses among several
    copies in use, which is allowed. A one-off task on another node is always a reason to refuse.
    """
    for run in (one for one in tasks_at_work(state) if one.one_off and one.node_id != node.id):
        written = written_alone(run)
        there = state.node(run.node_id)
        if there is not None and any(one.overlaps(path) for one in written for path in paths):
            raise FailedPrecondition(
                f"{run.name} writes to {min(paths)} on {there.shown_name}",
                f"let it end, copy the files to {node.shown_name}, and run this again",
            )
    writers = _writers(state, services, paths)
    if writers and node.id not in writers:
        task, there = writers[min(writers)]
        raise FailedPrecondition(
            f"{task.name} writes to {min(paths)} on {there.shown_name}",
            f"stop it, as with `stack node drain --wait {quote(there.shown_name)}`, copy the files"
            f" to {node.shown_name}, and run this again",
        )


def _writers(
    state: ClusterState, services: Iterable[Service], paths: set[Storage]
) -> dict[NodeId, tuple[Task, Node]]:
    """Return, for each ready node that has one, a task of the services that writes to the paths."""
    found = {}
    for service in services:
        for task in state.tasks_of_service(service.id):
            node = state.node(task.node_id)
            if not task.is_active or node is None or node.status.state != "ready":
                continue
            uses = uses_of(service, task.slot, task.spec)
            if any(use.is_written and use.storage in paths for use in uses):
                found[node.id] = task, node
    return found


def _store_path_homes(tx: Transaction, homes: Sequence[PathHome]) -> None:
    if (cluster := tx.state.cluster) is not None:
        tx.update(replace(cluster, path_homes=tuple(homes)))
