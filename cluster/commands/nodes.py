"""Updates and removes nodes.

The role manager (`cluster.control`) promotes and demotes a node after its spec has changed.
"""

import msgspec

from cluster.commands.lookup import find_node
from cluster.errors import FailedPrecondition
from cluster.locality.restored import check_no_choice
from cluster.model.nodes.node import NodeSpec
from cluster.orchestrator.node_removal import drop_node
from cluster.store.reached_release import member_refusal
from cluster.store.transaction import Transaction


def update_node(tx: Transaction, node_text: str, version: int, spec: NodeSpec) -> None:
    """Update a node's name, labels, availability and role.

    `version` is the one that the user has read. The role manager then adds the node to the Raft
    group, or removes it.

    Raises:
        NotFound: the node does not exist.
        OutOfSequence: the node has changed since.
        FailedPrecondition: the node is the last manager and would be demoted, or its release is
            too old to manage this cluster.
    """
    node = find_node(tx.state, node_text)
    if spec.role != node.spec.role:
        managers = sum(1 for n in tx.state.nodes if n.spec.role == "manager")
        if spec.role == "worker" and managers == 1:
            raise FailedPrecondition("attempting to demote the last manager of the swarm")
        refusal = member_refusal(tx.state, node, node.stackd_version) if node.description else ""
        if spec.role == "manager" and refusal:
            raise FailedPrecondition(refusal)
    tx.update(msgspec.structs.replace(node, spec=spec), expected_version=version)


def remove_node(tx: Transaction, node_text: str, *, force: bool) -> None:
    """Remove a node; its tasks become orphaned.

    Raises:
        NotFound: the node does not exist.
        FailedPrecondition: the node is a manager, is not down and `force` is false, or may have
            the newest data of a volume since a restore.
    """
    node = find_node(tx.state, node_text)
    if node.role == "manager" or node.manager_status is not None:
        raise FailedPrecondition(
            f"node {node.id} is a cluster manager and is a member of the raft cluster. "
            "It must be demoted to worker before removal"
        )
    if node.status.state != "down" and not force:
        raise FailedPrecondition(
            f"node {node.id} is not down and can't be removed; let it leave first or use --force"
        )
    check_no_choice(tx.state, node)
    drop_node(tx, node)
