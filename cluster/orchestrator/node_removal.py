"""Removes nodes from the state, with what belongs to them.

The API's commands and leaving nodes use it, and the dispatcher when a host has joined again.
"""

from __future__ import annotations

from typing import Final

import msgspec

from cluster.locality.homes import inherit_homes
from cluster.model.audit import Author
from cluster.model.cluster import RemovedNode
from cluster.model.node import Node
from cluster.model.task import TaskStatus
from cluster.model.task_state import TaskState, Writer, may_move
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
            tx.update(msgspec.structs.replace(task, status=status))
    for attachment in tx.state.attachments.find("node", node.id):
        tx.delete(attachment)
    tx.delete(node)
    _revoke_certificates(tx, node)


def drop_former_nodes(tx: Transaction, node: Node, hostname: str) -> None:
    """Remove the nodes that the host of a new node was before it left the cluster.

    Their volumes are still on the host, and tasks find them there.

    Only nodes that have left are removed: one that is merely down may return, and another host may
    have the same name. The transaction must have no changes so far.
    """
    before = tx.state
    for former in tuple(before.nodes):
        is_same_host = former.id != node.id and former.hostname == hostname
        if is_same_host and former.status.has_left and former.manager_status is None:
            inherit_homes(tx, former, node, hostname)
            drop_node(tx, former)
    record(tx, before, Author(name=f"node {hostname}", node_id=node.id), "cluster join")


def _revoke_certificates(tx: Transaction, node: Node) -> None:
    """Reject a removed node until all its certificates have expired."""
    cluster = tx.state.cluster
    if cluster is None:
        return
    ends = [issued.not_after for issued in node.certificates]
    until = max((*ends, tx.now + cluster.node_cert_expiry_ns)) + GRACE_NS
    remembered = (removed for removed in cluster.removed_nodes if removed.until > tx.now)
    removed_nodes = (*remembered, RemovedNode(id=node.id, until=Timestamp(until)))
    tx.update(msgspec.structs.replace(cluster, removed_nodes=removed_nodes))
