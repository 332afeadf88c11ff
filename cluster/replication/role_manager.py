"""Promotes and demotes managers: carries out the steps that `role_changes` decides."""

import asyncio
from dataclasses import dataclass
from typing import Final

import msgspec

from cluster.ca.issuer import next_raft_id
from cluster.ca.revocation import revoke_manager_certificates
from cluster.errors import FailedPrecondition, NotLeader, Unavailable
from cluster.model.ids import NodeId
from cluster.model.nodes.node import ManagerStatus, Node
from cluster.replication import role_changes
from cluster.replication.driver import Driver
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, wait_at_most
from cluster.store.transaction import ClusterStore, Subscription, Transaction

POLL_INTERVAL_S: Final = 0.1
"""The polling interval while a step has to wait for something that is not in the state."""

IDLE_INTERVAL_S: Final = 5.0
"""The polling interval while there is nothing to do."""


def group_of(raft: Driver) -> role_changes.RaftGroup:
    """Return the current state of the group."""
    return role_changes.RaftGroup(
        own_id=raft.raft_id,
        conf=raft.conf,
        reachable=raft.tracker.reachable(),
        caught_up=raft.tracker.caught_up(),
    )


@dataclass(eq=False, repr=False)
class RoleManager:
    """The duty that promotes and demotes nodes, one step after the other."""

    _store: ClusterStore
    _raft: Driver
    _logged: str = ""

    async def run(self) -> None:
        """Run until cancelled; only while this manager leads.

        Raises:
            NotLeader: this manager is no longer leader.
        """
        changed = asyncio.Event()
        async with self._store.subscribe() as feed, TaskGroup() as group:
            group.create_task(_watch(feed, changed))
            while True:
                changed.clear()
                pause_s = await self._advance()
                if pause_s:
                    await wait_at_most(pause_s, changed.wait())

    async def _advance(self) -> float:
        """Carry out the next step, if there is one; return how long to wait for a change."""
        step = role_changes.next_step(self._store.view(), group_of(self._raft))
        if step is None:
            self._log_waiting("")
            return IDLE_INTERVAL_S
        if isinstance(step, role_changes.Wait):
            self._log_waiting(step.reason)
            return POLL_INTERVAL_S
        try:
            await self._carry_out(step)
        except NotLeader:
            raise
        except (FailedPrecondition, Unavailable) as error:
            self._log_waiting(str(error))
            return POLL_INTERVAL_S
        # An election takes some time; all other steps take effect at once.
        return POLL_INTERVAL_S if isinstance(step, role_changes.TransferLeadership) else 0.0

    async def _carry_out(self, step: role_changes.Step) -> None:
        match step:
            case role_changes.BecomeManager(node_id=node_id):
                await self._store.update(lambda tx: _become_manager(tx, node_id))
                log.info("node promoted", node=node_id)
            case role_changes.BecomeWorker(node_id=node_id):
                await self._store.update(lambda tx: _become_worker(tx, node_id))
                log.info("node demoted", node=node_id)
            case role_changes.UpdateAddress(node_id=node_id):
                await self._store.update(lambda tx: _update_address(tx, node_id))
            case role_changes.ChangeMembers(conf=conf):
                await self._raft.change_members(conf)
            case role_changes.TransferLeadership(to=to):
                log.info("transferring leadership", to=to)
                self._raft.transfer_leadership(to)
            case role_changes.Wait():
                pass

    def _log_waiting(self, reason: str) -> None:
        """Log what a change of roles waits for, once."""
        if reason and reason != self._logged:
            log.info("change of roles is waiting", reason=reason)
        self._logged = reason


async def _watch(feed: Subscription, changed: asyncio.Event) -> None:
    async for committed in feed:
        nodes = (change.item for change in committed.changes if isinstance(change.item, Node))
        if any("manager" in (one.spec.role, one.role) or one.manager_status for one in nodes):
            changed.set()


def _become_manager(tx: Transaction, node_id: NodeId) -> None:
    node = tx.state.node(node_id)
    if node is None or node.spec.role != "manager" or node.manager_status is not None:
        return
    status = ManagerStatus(raft_id=next_raft_id(tx), addr=node.manager_addr)
    tx.update(msgspec.structs.replace(node, role="manager", manager_status=status))


def _become_worker(tx: Transaction, node_id: NodeId) -> None:
    node = tx.state.node(node_id)
    if node is None or node.spec.role != "worker":
        return  # the user has changed the role again
    tx.update(msgspec.structs.replace(node, role="worker", manager_status=None))
    if tx.state.cluster is not None:
        tx.update(revoke_manager_certificates(tx.state.cluster, node, tx.now))


def _update_address(tx: Transaction, node_id: NodeId) -> None:
    node = tx.state.node(node_id)
    if node is None or node.manager_status is None:
        return
    status = msgspec.structs.replace(node.manager_status, addr=node.manager_addr)
    tx.update(msgspec.structs.replace(node, manager_status=status))
