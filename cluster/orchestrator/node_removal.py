"""Removes nodes from the state, with what belongs to them.

The API's commands and leaving nodes use it, and the dispatcher when a host has joined again.
"""

from typing import Final

from msgspec.structs import replace

from cluster.locality.homes import inherit_homes
from cluster.model.audit import Author
from cluster.model.cluster import RemovedNode
from cluster.model.nodes.node import Node
from cluster.model.tasks.task import TaskStatus
from cluster.model.tasks.task_state import TaskState, Writer, may_move
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.audit_log import record
from cluster.store.transaction import Transaction

GRACE_NS: Final = 24 * 3600 * SECOND_NS
"""A removed node stays in the list this long after its last certificate has expired, as clocks
differ."""


def drop_node(tx: Transaction, node: Node) -> None:
    """Remove a node in any state, and revoke its certificates; its tasks become orphaned."""
    for task in tx.state.tasks_of_node(node.id):
        # The dispatcher only does this for nodes that still exist.
        if may_move(Writer.DISPATCHER, task.status.state, TaskState.ORPHANED):
            status = TaskStatus(
                state=TaskState.ORPHANED,
                timestamp=tx.now,
                message="node removed from the swarm",
                container=task.status.container,
                hooks_done=task.status.hooks_done,
            )
            tx.update(replace(task, status=status))
    for attachment in tx.state.attachments.find("node", node.id):
        tx.delete(attachment)
    tx.delete(node)
    _revoke_certificates(tx, node)


def drop_former_nodes(tx: Transaction, node: Node, hostname: str) -> Node:
    """Remove the old nodes of a host that has left the cluster and now joins again as `node`.

    Their volumes are still on the host, and tasks find them there.

    Only nodes that have left are removed: one that is merely down may return, and another host may
    have the same name. A restored cluster does not know which nodes have left. It also removes a
    node of the backup that is still down and unreported, if no other node has that name. The
    transaction must have no changes so far.

    Returns the new node with what it inherits, for the caller to store.
    """
    before = tx.state
    named = before.nodes.find("name", hostname)
    same = [one for one in named if one.id != node.id and one.hostname == hostname]
    for former in same:
        is_unheard = former.is_unreported and former.status.state == "down" and len(same) == 1
        if (former.status.has_left or is_unheard) and former.manager_status is None:
            inherit_homes(tx, former, node, hostname)
            drop_node(tx, former)
            node = replace(node, is_unreported=node.is_unreported or former.is_unreported)
            if former.is_unreported and node.role == "manager":  # workers must not inherit labels
                labels = {**former.spec.labels, **node.spec.labels}
                node = replace(node, spec=replace(node.spec, labels=labels))
    record(tx, before, Author(name=f"node {hostname}", node_id=node.id), "cluster join")
    return node


def _revoke_certificates(tx: Transaction, node: Node) -> None:
    """Reject a removed node until all its certificates have expired."""
    cluster = tx.state.cluster
    if cluster is None:
        return
    ends = [issued.not_after for issued in node.certificates]
    until = max((*ends, tx.now + cluster.node_cert_expiry_ns)) + GRACE_NS
    remembered = (one for one in cluster.removed_nodes if one.until > tx.now)
    removed = RemovedNode(id=node.id, until=Timestamp(until), hostname=node.hostname)
    removed_nodes = (*remembered, removed)
    tx.update(replace(cluster, removed_nodes=removed_nodes))
