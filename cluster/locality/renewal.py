"""Lets tasks go on without the volumes that another node can make anew.

* A volume is *renewable* if it has only what the project or the image gave it. Tasks leave it when
  its node is down, removed or drained, or when the rest of its group is on another node.
* A cache (`caches`) is *dispensable* if its group has no other data and no backups. Tasks leave it
  when its node is removed, or down for longer than a reboot takes. It waits for a drained node
  that has other data of its stack.

Tasks wait for every other volume.

A group is the storage that must be on one node, with the services that need it (`storage`). A
volume's home is the node with its data.

The node's last report decides what a volume has. While its node is healthy, such a volume is like
any other. Nothing is given up until the scheduler places a task on another node. Its plan then
changes the homes of the whole group, and records what stays behind (`left_volumes`).
"""

from collections.abc import Iterator, Mapping, Sequence
from shlex import quote
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.locality.caches import is_cache
from cluster.locality.exchanges import exchanges_in
from cluster.locality.left_volumes import is_left_on, with_left
from cluster.locality.paths import homes_of_path
from cluster.locality.place import AllowedNodes, condition_of, refused
from cluster.locality.places import suits
from cluster.locality.restored import doubt_about
from cluster.locality.storage import Storage, StorageGroup, mounted_by, storage_map, uses_of
from cluster.model.cluster import Cluster
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.tasks.hooks import extensions_of, runs_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.model.volumes.mount_policy import policy_of
from cluster.model.volumes.volume import UNWRITTEN, VolumeHome
from cluster.store.state import ClusterState
from stack.engine_api.backup_policy import BackupPolicy

REBOOT_NS: Final = 90 * SECOND_NS
"""For so long after its node is down, a task waits for its cache."""


class Renewal(NamedTuple):
    """The volumes that a group makes anew, and where it may do so.

    `users` are the tasks that must be stopped on the present node first.
    """

    volumes: tuple[str, ...] = ()
    place: AllowedNodes = AllowedNodes()
    users: tuple[Task, ...] = ()


def is_renewable(state: ClusterState, name: str) -> bool:
    """Whether another node can make a volume anew, and nothing is lost by the last report.

    A volume with `failover_after` is never renewable: only a failover waits for its old writer.
    """
    home = _settled_home(state, name)
    if home is None or state.cluster is None:
        return False
    if name in state.cluster.anonymous_volumes:
        return home.content in UNWRITTEN  # after a restore it has none until the next report
    if _content(state, name, home) != "given":
        return False
    if any(one.failover_after_s for one in policies_for(state, name)):
        return False
    services = storage_map(state).group_of(Storage("volume", name)).services
    return any(brings_files(service, name) for service in services)


def is_dispensable(state: ClusterState, name: str) -> bool:
    """Whether a volume is a cache with data that is given up if its node is lost."""
    if not is_cache(state, name) or is_renewable(state, name):
        return False
    group = storage_map(state).group_of(Storage("volume", name))
    if not group.services or _settled_home(state, name) is None:
        return False
    kept = (one for one in group.volumes if not is_renewable(state, one))
    return has_only_caches(state, group) and not any(any(policies_for(state, one)) for one in kept)


def has_only_caches(state: ClusterState, group: StorageGroup) -> bool:
    """Whether a group would be dispensable if it had no backups."""
    lasting = (one.name for one in group.storage if one.kind != "temporary")
    return all(is_cache(state, name) or is_renewable(state, name) for name in lasting)


def stays_with_stack(state: ClusterState, name: str) -> bool:
    """Whether a volume is an anonymous one on a node where its stack has data that a drain leaves.

    To take the volume away would spread the stack's data, and its backups, over one more node.
    """
    cluster = state.cluster
    if cluster is None or name not in cluster.anonymous_volumes or name not in cluster.volume_homes:
        return False
    stack = cluster.anonymous_volumes[name].stack
    if not stack:
        return False
    node_id = cluster.volume_homes[name].node_id
    return any(has_data_on(state, one, node_id) for one in state.services.find("stack", stack))


def has_data_on(state: ClusterState, service: Service, node_id: NodeId) -> bool:
    """Whether a service needs a path or a named volume that a drain leaves on a node."""
    needs = storage_map(state).needs_of(service)
    return any(_is_left_by_drain(state, storage, node_id) for storage in needs)


def policies_for(state: ClusterState, name: str) -> Iterator[BackupPolicy]:
    """Yield the policies with which services ask for backups of a volume."""
    storages = storage_map(state)
    volume = Storage("volume", name)
    anonymous = state.cluster.anonymous_volumes.get(name) if state.cluster else None
    for service in storages.group_of(volume).services:
        for use in uses_of(service, anonymous.slot if anonymous else 1):
            if use.storage != volume:
                continue
            policy = policy_of(use.mount)
            if policy.is_wanted:
                yield policy


def brings_files(service: Service, name: str) -> bool:
    """Whether a service delivers files of its project to a volume."""
    containers = (extensions_of(run.spec.task_template).container for run in runs_of(service.spec))
    fills = (fill for container in containers for fill in container.volume_fills)
    return any(fill.volume == name and fill.archive for fill in fills)


def renewal_of(
    state: ClusterState,
    group: StorageGroup,
    nodes_with: Mapping[Storage, frozenset[NodeId]],
    now: Timestamp,
) -> Renewal:
    """Return what the next task of a group makes anew; `nodes_with` has the nodes of its data."""
    movable = _movable(state, group)
    if not movable:
        return Renewal()
    kept = {one: nodes for one, nodes in nodes_with.items() if nodes and one.name not in movable}
    anchors = frozenset[NodeId]().union(*kept.values())
    targets = [node for node in state.nodes if _may_take(node, group, anchors)]
    can_join_anchors = bool(anchors and targets)
    leaving = {
        name: home
        for name, home in movable.items()
        if _is_away(state.node(home.node_id)) or (can_join_anchors and home.node_id not in anchors)
    }
    if not leaving or not (targets or anchors):
        return Renewal()
    names = tuple(leaving)
    if not targets:
        return Renewal(names, _refusal_for_kept_data(state, kept, now))
    place = _without_old_copies(state, leaving, targets)
    if place.refusal:
        return Renewal(names, place)
    waits = [_reason_to_wait(state, name, home, now) for name, home in leaving.items()]
    if waits := [one for one in waits if one.place.refusal]:
        return Renewal(names, waits[0].place, tuple(task for one in waits for task in one.users))
    return Renewal(names, place)


def with_renewed(cluster: Cluster, names: Sequence[str], node: Node, now: Timestamp) -> Cluster:
    """Return the cluster in which some volumes begin anew on a node."""
    homes = dict(cluster.volume_homes)
    for name in names:
        former = homes[name]
        cluster = with_left(cluster, name, former.node_id, former.node_name, now)
        homes[name] = VolumeHome(
            node_id=node.id,
            node_name=node.shown_name,
            may_create=True,
            former_nodes=tuple(one for one in former.former_nodes if one != node.id),
            content="empty" if name in cluster.anonymous_volumes else "given",
        )
    return replace(cluster, volume_homes=homes)


def runs_left_with(state: ClusterState, names: Sequence[str]) -> Iterator[Task]:
    """Yield the one-off tasks at the homes of some volumes that have one of these mounted."""
    homes = state.cluster.volume_homes if state.cluster is not None else {}
    for task in state.tasks.find("one-off", ""):
        mounted = (one.name for one, _ in mounted_by(task) if one.name in names)
        if any(homes[name].node_id == task.node_id for name in mounted):
            yield task


def _is_left_by_drain(state: ClusterState, storage: Storage, node_id: NodeId) -> bool:
    assert state.cluster is not None
    if storage.kind == "path":
        return any(home.node_id == node_id for home in homes_of_path(state, storage))
    home = state.cluster.volume_homes.get(storage.name)
    if home is None or home.node_id != node_id or storage.name in state.cluster.anonymous_volumes:
        return False
    return not is_renewable(state, storage.name)


def _movable(state: ClusterState, group: StorageGroup) -> dict[str, VolumeHome]:
    """Return the volumes of a group that its tasks may leave, with their homes."""
    if state.cluster is None or not group.services:
        return {}
    names = (one for one in group.volumes if is_renewable(state, one) or _is_lost_cache(state, one))
    return {name: state.cluster.volume_homes[name] for name in names}


def _is_lost_cache(state: ClusterState, name: str) -> bool:
    """Whether a volume is dispensable, and neither a move nor the end of a drain can save it."""
    home = _settled_home(state, name)
    if home is None:
        return False
    node = state.node(home.node_id)
    if node is not None and not node.status.has_left:
        if node.status.state != "down":
            return False
        if node.spec.availability == "drain" and stays_with_stack(state, name):
            return False
    return is_dispensable(state, name)


def _settled_home(state: ClusterState, name: str) -> VolumeHome | None:
    """Return the home of a volume, unless its data is on its way or may be elsewhere."""
    home = state.cluster.volume_homes.get(name) if state.cluster is not None else None
    if home is None or home.hold is not None or home.is_awaited or doubt_about(state, name):
        return None
    if any(one.volume == name and one.is_decided for one in exchanges_in(state)):
        return None
    return home


def _content(state: ClusterState, name: str, home: VolumeHome) -> str:
    """Return a volume's last reported content. A new home has none until the next report."""
    if home.content == "written":  # after a move, the last report may be from before its arrival
        return home.content
    node = state.node(home.node_id)
    reported = node.volumes or () if node is not None and not node.is_unreported else ()
    return next((one.content for one in reported if one.name == name), home.content)


def _is_away(node: Node | None) -> bool:
    return node is None or not node.keeps_tasks


def _may_take(node: Node, group: StorageGroup, anchors: frozenset[NodeId]) -> bool:
    """Whether a group can go on on a node; `anchors` have the data that it cannot leave."""
    if not node.accepts_tasks or (anchors and node.id not in anchors):
        return False
    return all(suits(service.spec.task_template, node) for service in group.services)


def _refusal_for_kept_data(
    state: ClusterState, kept: Mapping[Storage, frozenset[NodeId]], now: Timestamp
) -> AllowedNodes:
    """Return the refusal for a task whose group needs data on a node that cannot take it."""
    storage = min(kept)
    node = state.node(min(kept[storage]))
    where = "a node that was removed"
    if node is not None and node.accepts_tasks:
        where = f"{node.shown_name}, which does not meet the constraints of all their services"
    elif node is not None:
        where = f"{node.shown_name}, which {condition_of(node, now)}"
    return AllowedNodes(
        refusal=f"it runs with the tasks that need {storage}, and that is on {where}",
        lost=storage.name if storage.kind == "volume" and _is_away(node) else "",
    )


def _without_old_copies(
    state: ClusterState, leaving: Mapping[str, VolumeHome], targets: Sequence[Node]
) -> AllowedNodes:
    """Return the place of those `targets` that have no old copy of a leaving volume."""
    obstacles = {node.id: _old_copy_on(state, leaving, node) for node in targets}
    free = frozenset(node_id for node_id, place in obstacles.items() if not place.refusal)
    if not free:
        return max(obstacles.values(), key=lambda place: place.is_brief)
    if len(free) == sum(node.accepts_tasks for node in state.nodes):
        return AllowedNodes()
    return AllowedNodes(nodes=free, reason=f"volume {min(leaving)} is made anew")


def _old_copy_on(
    state: ClusterState, leaving: Mapping[str, VolumeHome], node: Node
) -> AllowedNodes:
    assert state.cluster is not None
    for name in leaving:
        if is_left_on(state.cluster, name, node):
            refusal = f"{node.shown_name} has a former volume {name}, which is being set aside"
            return AllowedNodes(refusal=refusal, is_brief=True)
    for volume in node.volumes or ():
        if volume.name in leaving and volume.content not in UNWRITTEN:
            remove = f"stack volume rm --node {quote(node.shown_name)} {volume.name}"
            return refused(
                f"volume {volume.name} cannot be made anew on {node.shown_name}, which has"
                " other data of that name",
                f"`{remove}` deletes that",
            )
    return AllowedNodes()


def _reason_to_wait(state: ClusterState, name: str, home: VolumeHome, now: Timestamp) -> Renewal:
    """Return why a volume is not given up yet, as a refusal; else an empty renewal."""
    node = state.node(home.node_id)
    if node is None or node.status.has_left:
        return Renewal()
    if not is_renewable(state, name):
        return Renewal(place=_refusal_during_reboot(name, node, now))
    if node.status.state == "down":
        return Renewal()
    volume = Storage("volume", name)
    tasks = state.tasks_of_node(node.id)
    users = [task for task in tasks if any(one == volume for one, _ in mounted_by(task))]
    where = f"volume {name} is made anew once {node.shown_name}"
    if live := [t for t in users if TaskState.ASSIGNED <= t.status.state <= TaskState.RUNNING]:
        place = AllowedNodes(refusal=f"{where} has stopped {live[0].name}", is_brief=True)
        lasting = (task for task in live if task.one_off is None and not task.is_of_job)
        return Renewal(place=place, users=tuple(task for task in lasting if task.is_wanted))
    return Renewal()


def _refusal_during_reboot(name: str, node: Node, now: Timestamp) -> AllowedNodes:
    until = after(node.status.since, REBOOT_NS)
    if until <= now:
        return AllowedNodes()
    return AllowedNodes(
        refusal=f"volume {name} is on {node.shown_name}, which {condition_of(node, now)}: unless it"
        f" is back within {REBOOT_NS // SECOND_NS} seconds, the task starts on another node"
        " without it",
        is_brief=True,
        until=until,
    )
