"""Turns an anonymous volume into storage of its slot once a container has written to it.

When a node reports such a volume, it gets a home (the node with its data) and an entry in
`Cluster.anonymous_volumes`, which lasts as long as the home. Services and tasks get their part of
that table, from which `cluster.model.tasks.anonymous_volumes` makes mounts.

A node that was down may report a first write after the slot has moved to another node. The slot
then goes back to that data. If it has data on the other node by then, or the volume is a cache, the
volume is an old copy, and is set aside: kept under another name (`left_volumes`).
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache

from msgspec.structs import replace

from cluster.locality.caches import is_for_cache
from cluster.locality.left_volumes import is_left_on, with_left
from cluster.locality.paths import has_run
from cluster.locality.restored import doubt_about, unreported_nodes
from cluster.locality.storage import mounted_by
from cluster.model.cluster import Cluster
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.tasks.anonymous_volumes import as_anonymous, with_anonymous
from cluster.model.tasks.task import Task, creation_order
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import (
    UNWRITTEN,
    AnonymousVolume,
    HomeDoubt,
    NodeVolume,
    VolumeHome,
)
from cluster.store.state import ClusterState
from cluster.store.table import Table
from cluster.store.transaction import Transaction
from stack.engine_api.anonymous_volumes import SERVICE_LABEL, SLOT_LABEL, is_anonymous


def record_anonymous(tx: Transaction, node: Node) -> None:
    """Record the written anonymous volumes that a node has reported."""
    for volume in node.volumes or ():
        found = as_anonymous(volume) if volume.content == "written" else None
        if found is not None and tx.state.cluster is not None:
            _record(tx, tx.state.cluster, volume, found, node)


def hand_down(tx: Transaction, before: ClusterState) -> None:
    """Forget the anonymous volumes without a home, and tell services and tasks what has changed."""
    cluster = tx.state.cluster
    if cluster is None or before.cluster is None:
        return
    homes = cluster.volume_homes
    recorded = {name: one for name, one in cluster.anonymous_volumes.items() if name in homes}
    if recorded != cluster.anonymous_volumes:
        tx.update(replace(cluster, anonymous_volumes=recorded))
    changed = set(recorded.values()) ^ set(before.cluster.anonymous_volumes.values())
    names = {one.service for one in changed}
    for name in sorted(names | {one.service for one in recorded.values()}):
        stored = tx.state.service_by_name(name)
        # A stored service lacks its targets if a release without them was the last to change it.
        if stored is None or (stored.anonymous_targets and name not in names):
            continue
        service = with_anonymous(stored, recorded)
        tx.update(service)
        for task in tx.state.tasks_of_service(service.id):
            targets = service.anonymous_targets.get(task.slot, ())
            if task.anonymous_targets != targets and not task.status.state.is_terminal:
                tx.update(replace(task, anonymous_targets=targets))


def has_anonymous(state: ClusterState, service: str) -> bool:
    """Whether a node reports an anonymous volume of the service with this name, written or not."""
    return service in _reported(state.nodes)


def has_written(state: ClusterState, task: Task) -> bool:
    """Whether the node of a task reports data in an anonymous volume of its slot.

    This includes volumes that do not bind their slot to a node, such as those of a global service.
    """
    return any(one.content not in UNWRITTEN for one in volumes_of_slot(state, task))


def volumes_of_slot(state: ClusterState, task: Task) -> list[NodeVolume]:
    """Return the anonymous volumes of a task's slot that its node reports, written or not."""
    node = state.node(task.node_id)
    if node is None:
        return []
    return [volume for volume in node.volumes or () if _is_of_slot(volume, task)]


def volumes_among(volumes: Iterable[NodeVolume], task: Task) -> list[NodeVolume]:
    """Return those of a node's volumes that a task mounts, with the anonymous ones of its slot."""
    mounted = {storage.name for storage, _ in mounted_by(task)}
    return [one for one in volumes if one.name in mounted or _is_of_slot(one, task)]


def node_of_unwritten(state: ClusterState, task: Task) -> NodeId | None:
    """Return the node where a task's slot was last, if the slot has an anonymous volume there.

    The task should go there, as a first write may not be reported yet. A task that the rebalancer
    moves is exempt. If it has written after all, `_record` takes its replacement back.
    """
    places = _reported(state.nodes).get(task.service_name)
    if not places:
        return None
    placed = (one for one in state.tasks_of_service(task.service_id, task.slot) if one.node_id)
    last = max(placed, key=creation_order, default=None)
    if last is None or last.is_moving or (task.slot, last.node_id) not in places:
        return None
    return last.node_id


def _is_of_slot(volume: NodeVolume, task: Task) -> bool:
    return (
        is_anonymous(volume.name, volume.labels)
        and volume.labels.get(SERVICE_LABEL) == task.service_name
        and volume.labels.get(SLOT_LABEL) == str(task.slot)
    )


def _record(
    tx: Transaction, cluster: Cluster, reported: NodeVolume, volume: AnonymousVolume, node: Node
) -> None:
    """Give a written volume a home on `node`, or mark it to be set aside if it is an old copy.

    With a new home, the slot's tasks that were placed on other nodes and have not run are shut
    down. Those that run there are replaced, as they are misplaced (`task_places`).
    """
    name = reported.name
    home = cluster.volume_homes.get(name)
    if is_left_on(cluster, name, node):
        return
    if _is_old_copy(tx.state, reported, volume, node):
        tx.update(with_left(cluster, name, node.id, node.shown_name, tx.now))
        return
    if home is not None and name in cluster.anonymous_volumes:
        return
    if home is None:
        doubt = HomeDoubt(since=tx.now) if unreported_nodes(tx.state) else None
        home = VolumeHome(
            node_id=node.id,
            node_name=node.shown_name,
            doubt=doubt,
            content="written",
            databases=reported.databases,
        )
        for task in _placed_tasks(tx.state, volume):
            if task.node_id != node.id and not has_run(task):  # its successor finds the data
                tx.update(replace(task, desired_state=TaskState.SHUTDOWN))
    homes = dict(sorted({**cluster.volume_homes, name: home}.items()))
    recorded = dict(sorted({**cluster.anonymous_volumes, name: volume}.items()))
    tx.update(replace(cluster, volume_homes=homes, anonymous_volumes=recorded))


def _is_old_copy(
    state: ClusterState, reported: NodeVolume, volume: AnonymousVolume, node: Node
) -> bool:
    """Whether the slot's data is on another node, and nothing else accounts for this volume."""
    assert state.cluster is not None
    home = state.cluster.volume_homes.get(reported.name)
    if home is None:
        if not is_for_cache(state, volume, has_database=bool(reported.databases)):
            return False
        newest = max(
            filter(has_run, _placed_tasks(state, volume)), key=creation_order, default=None
        )
        return newest is not None and newest.node_id != node.id
    if node.id in (home.node_id, *home.former_nodes) or home.hold is not None or home.is_awaited:
        return False
    return doubt_about(state, reported.name) is None


def _placed_tasks(state: ClusterState, volume: AnonymousVolume) -> Iterator[Task]:
    """Yield the wanted tasks of a volume's slot that have a node."""
    if (service := state.service_by_name(volume.service)) is not None:
        tasks = state.tasks_of_service(service.id, volume.slot)
        yield from (task for task in tasks if task.is_active and task.node_id)


@lru_cache(maxsize=2)
def _reported(nodes: Table[Node]) -> Mapping[str, set[tuple[int, NodeId]]]:
    """Return the slots that have anonymous volumes, each with their node, by service."""
    found: dict[str, set[tuple[int, NodeId]]] = {}
    for node in nodes:
        for volume in filter(None, map(as_anonymous, node.volumes or ())):
            found.setdefault(volume.service, set()).add((volume.slot, node.id))
    return found
