"""Decides the next step that brings the Raft group in line with the roles that users want.

`role_manager` carries the steps out. The role in a node's spec is what the user wants, `role` is
what the CA certifies, and `manager_status` is the node's membership in the Raft group. A change
takes several steps. Each step is decided from the current state once the previous step is done, so
a new leader can continue the change.

    promote   role and raft ID in the store -> learner -> voter once it has caught up
    demote    (transfer of leadership) -> removal from the group -> role in the store
"""

import msgspec

from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.spec_struct import ObjectStruct
from cluster.raft.entry import ConfState
from cluster.raft.quorum import LOSS_OF_QUORUM, majority
from cluster.store.state import ClusterState

LAST_MANAGER = "attempting to demote the last manager of the swarm"


class RaftGroup(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The Raft group as its leader sees it."""

    own_id: int  # the leader's raft ID
    conf: ConfState
    reachable: frozenset[int] = frozenset()  # the members that responded recently
    caught_up: frozenset[int] = frozenset()  # learners that could vote at once


class BecomeManager(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Give a node the role, a raft ID, and with them the right to a manager's certificate."""

    node_id: NodeId


class BecomeWorker(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Take the role from a node that is not in the Raft group."""

    node_id: NodeId


class UpdateAddress(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Store a manager's new address."""

    node_id: NodeId


class ChangeMembers(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Change the members of the group."""

    conf: ConfState


class TransferLeadership(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Transfer leadership to another member, as this one is to be demoted."""

    to: int


class Wait(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A change is needed, but not possible yet; `reason` says why."""

    reason: str


Step = BecomeManager | BecomeWorker | UpdateAddress | ChangeMembers | TransferLeadership | Wait


def next_step(state: ClusterState, group: RaftGroup) -> Step | None:
    """Return the next step, None if all roles are as wanted.

    Nodes are checked in the order of their IDs. A step that has to wait does not block those of
    other nodes.
    """
    waiting: Wait | None = None
    for node in state.nodes.find("role", "manager"):
        step = _step_for(node, group)
        if isinstance(step, Wait):
            waiting = waiting or step
        elif step is not None:
            return step
    return _orphan_removal(state, group) or waiting


def quorum_refusal(group: RaftGroup, raft_id: int) -> str | None:
    """Return why a member must not be removed, None if it may.

    A majority of the remaining voters must be reachable.
    """
    if raft_id not in group.conf.voters:
        return None
    rest = [voter for voter in group.conf.voters if voter != raft_id]
    if not rest:
        return LAST_MANAGER
    if sum(1 for voter in rest if voter in group.reachable) < majority(len(rest)):
        return LOSS_OF_QUORUM
    return None


def _step_for(node: Node, group: RaftGroup) -> Step | None:
    status = node.manager_status
    if node.spec.role == "worker":
        return _demotion(node, group) if node.role == "manager" or status else None
    if node.role == "worker" or status is None:
        if node.manager_addr:
            return BecomeManager(node_id=node.id)
        return Wait(reason=f"node {node.id} has not reported its manager address yet")
    if node.manager_addr and node.manager_addr != status.addr:
        return UpdateAddress(node_id=node.id)
    conf = group.conf
    if status.raft_id not in conf.members:
        learners = tuple(sorted((*conf.learners, status.raft_id)))
        return ChangeMembers(conf=msgspec.structs.replace(conf, learners=learners))
    if status.raft_id in conf.learners:
        if status.raft_id not in group.caught_up:
            return Wait(reason=f"raft member {status.raft_id} has not caught up yet")
        voters = tuple(sorted((*conf.voters, status.raft_id)))
        learners = tuple(member for member in conf.learners if member != status.raft_id)
        return ChangeMembers(conf=ConfState(voters, learners))
    return None


def _demotion(node: Node, group: RaftGroup) -> Step:
    status = node.manager_status
    if status is None or status.raft_id not in group.conf.members:
        return BecomeWorker(node_id=node.id)
    refusal = quorum_refusal(group, status.raft_id)
    if refusal is not None:
        return Wait(reason=f"node {node.id}: {refusal}")
    if status.raft_id == group.own_id:
        others = (voter for voter in group.conf.voters if voter != group.own_id)
        return TransferLeadership(to=next(voter for voter in others if voter in group.reachable))
    return ChangeMembers(conf=_without(group.conf, status.raft_id))


def _orphan_removal(state: ClusterState, group: RaftGroup) -> Step | None:
    """Return the step that removes a member whose node no longer exists, if there is one."""
    for raft_id in group.conf.members:
        if state.manager(raft_id) is None and raft_id != group.own_id:
            refusal = quorum_refusal(group, raft_id)
            if refusal is not None:
                return Wait(reason=f"raft member {raft_id}, which belongs to no node: {refusal}")
            return ChangeMembers(conf=_without(group.conf, raft_id))
    return None


def _without(conf: ConfState, raft_id: int) -> ConfState:
    return ConfState(
        tuple(member for member in conf.voters if member != raft_id),
        tuple(member for member in conf.learners if member != raft_id),
    )
