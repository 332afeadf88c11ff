"""Adjusts the nodes, tasks and homes of volumes in a backup for the start of a restored cluster.

A volume's home is the node that is recorded as having its data. No observation in the backup is
trusted, because tasks may have ended and data may have moved. `node_return` takes back the tasks
that still run, and `cluster.locality.restored` says when a home can be trusted again.
`cluster.daemon.membership.cluster_init` adds the new manager and its keys.
"""

from collections import defaultdict
from typing import Final

from msgspec.structs import replace

from cluster.locality.homes import homes_of, release_all
from cluster.locality.places import VolumePlaces
from cluster.locality.renewal import policies_for
from cluster.locality.storage import storage_map
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node, NodeStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import HomeDoubt, VolumeHome
from cluster.orchestrator.node_removal import drop_node
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

RESTORED: Final = "the cluster was restored from a backup"


def begin_restored(tx: Transaction) -> None:
    """Make the state of a backup that of a restored cluster, as yet without a manager.

    Workers stay as nodes that are down. Former managers are removed and shut out. If services keep
    data, their hosts may have some of it, and stay listed as workers that have left.
    """
    backup = tx.state
    release_all(tx)
    homes = {**_unrecorded_homes(backup, tx.now), **homes_of(tx.state)}
    for name in [one for one in homes if any(policies_for(backup, one))]:
        homes[name] = replace(homes[name], content="")  # a later backup may have data
    for task in backup.tasks:
        if task.is_active and task.status.state >= TaskState.ASSIGNED:
            tx.update(replace(task, desired_state=TaskState.SHUTDOWN))
    assert backup.cluster is not None
    has_data = bool(homes or backup.cluster.path_homes or storage_map(backup).groups)
    for node in sorted(backup.nodes, key=lambda node: node.id):
        _restore_node(tx, node, has_data=has_data)
    assert tx.state.cluster is not None
    tx.update(
        replace(
            tx.state.cluster,
            volume_homes={name: _in_doubt(homes[name], tx.now) for name in sorted(homes)},
            path_homes=tuple(replace(one, is_used=True) for one in backup.cluster.path_homes),
            left_volumes=(),  # their nodes may have got the data back since
        )
    )


def _restore_node(tx: Transaction, node: Node, *, has_data: bool) -> None:
    """Mark a worker down, or remove a manager. With `has_data` it stays listed as a worker."""
    is_manager = node.manager_status is not None or "manager" in (node.role, node.spec.role)
    if not is_manager:
        tx.update(_as_down_and_unreported(node, tx.now, has_left=node.status.has_left))
        return
    drop_node(tx, node)
    if has_data:
        spec = replace(node.spec, role="worker")
        worker = replace(node, spec=spec, role="worker", manager_status=None, manager_addr="")
        tx.create(_as_down_and_unreported(worker, tx.now, has_left=True))


def _as_down_and_unreported(node: Node, now: Timestamp, *, has_left: bool) -> Node:
    """Return a node marked as down, and as unreported."""
    status = NodeStatus(
        state="down", message=RESTORED, addr=node.status.addr, since=now, has_left=has_left
    )
    return replace(node, status=status, is_unreported=True)


def _in_doubt(home: VolumeHome, now: Timestamp) -> VolumeHome:
    """Return a home that is marked as in doubt.

    Since the backup, the volume may have been created, and an old copy may have become the current
    data. So `may_create` and what is known of old copies are reset.
    """
    if home.is_awaited:
        return home
    doubt = HomeDoubt(since=now)
    return replace(home, may_create=False, former_nodes=(), old_copies=(), doubt=doubt)


def _unrecorded_homes(state: ClusterState, now: Timestamp) -> dict[str, VolumeHome]:
    """Return the nodes of volumes in use, as some get their home only with a node's next report."""
    places = VolumePlaces(state, now)
    nodes: defaultdict[str, set[NodeId]] = defaultdict(set)
    for task in state.tasks:
        if task.is_active and task.node_id:
            for name in places.bound_volumes(task):
                nodes[name].add(task.node_id)
    only = {name: state.node(min(ids)) for name, ids in nodes.items() if len(ids) == 1}
    return {
        name: VolumeHome(node_id=node.id, node_name=node.shown_name)
        for name, node in only.items()
        if node is not None
    }
