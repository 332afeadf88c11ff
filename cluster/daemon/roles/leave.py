"""Lets a node leave the cluster: the leader demotes it first, so that the quorum does not need it.

Only the leader knows the current role of a node: one that was just promoted may have a vote without
knowing it. So every node that leaves sends the request, whatever role it thinks it has.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import msgspec

from cluster.ca.identity import NodeIdentity
from cluster.errors import NotFound, NotLeader, Unavailable
from cluster.model.audit import Author
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.orchestrator.node_removal import drop_node
from cluster.raft.quorum import LOSS_OF_QUORUM
from cluster.rpc.messages import Empty
from cluster.runtime.log import log
from cluster.runtime.state_waits import wait_for_state
from cluster.runtime.task_group import unavailable_after
from cluster.store.audit_log import record
from cluster.store.transaction import Transaction

if TYPE_CHECKING:
    from cluster.replication.replicated_store import ReplicatedStore

DEMOTION_TIMEOUT_S: Final = 8.0
"""How long the leader takes for a request at most."""

LEADER_TIMEOUT_S: Final = 5.0
"""How long a request waits for a leader."""

RETRY_S: Final = 0.05

NO_LEADER: Final = (
    "The swarm does not have a leader. It's possible that too few managers are online. "
    "Make sure more than half of the managers are online."
)


NOT_REACHED: Final = " Not reached from here: {managers}. Start them, or unlock them there."


@dataclass(frozen=True)
class LeaveHandler:
    """Handles a node's request to leave, on the leader."""

    _store: ReplicatedStore
    _check_demotion: Callable[[Node], Awaitable[None]]  # raises if the others lose their quorum

    async def release(self, caller: NodeIdentity, request: Empty) -> Empty:  # noqa: ARG002
        """Demote the caller, which leaves the cluster, and return once that is done.

        A node that has never reported its hostname is also removed from the cluster. Such a node
        has failed to start after joining.

        Raises:
            NotLeader: ask the leader.
            FailedPrecondition: the managers would lose their quorum.
            Unavailable: it takes too long.
        """
        node = self._store.view().node(caller.node_id)
        if not self._store.is_leader:
            raise NotLeader("this manager is not the leader")
        if node is None:
            return Empty()
        if node.spec.role != "worker" or not _is_released(node):
            await self._demote(node)
        if not node.hostname:
            await self._store.update(lambda tx: _remove_unnamed(tx, node.id))
        return Empty()

    async def _demote(self, node: Node) -> None:
        await self._check_demotion(node)
        await self._store.update(lambda tx: _request_worker(tx, node.id))
        if not await wait_for_state(
            self._store, lambda state: _is_released(state.node(node.id)), limit_s=DEMOTION_TIMEOUT_S
        ):
            raise Unavailable(f"node {node.id} is not demoted yet: {LOSS_OF_QUORUM}?")


async def request_demotion(
    leader_addr: Callable[[], str],
    ask: Callable[[str], Awaitable[None]],
    *,
    leader_timeout_s: float,
) -> None:
    """Let the leader make this node a worker.

    Args:
        leader_addr: returns the leader's current host:port, "" if it is unknown.
        ask: sends the request to that address, and returns once it is done. It raises `Unavailable`
            if a retry may help, as when this node has just transferred its leadership.
        leader_timeout_s: how long to wait while no leader is known; 0 for a single request.

    Raises:
        NotLeader: no leader is known.
        Unavailable: it takes too long.
        ClusterError: it is refused.
    """
    loop = asyncio.get_running_loop()
    known_s = loop.time()
    late = "the other managers did not remove this one in time"
    async with unavailable_after(2 * DEMOTION_TIMEOUT_S, late):
        while True:
            addr = leader_addr()
            if addr:
                try:
                    return await ask(addr)
                except Unavailable as error:
                    if not leader_timeout_s:
                        raise
                    log.info("request to leave failed, retrying", error=str(error))
                    known_s = loop.time()
            elif loop.time() - known_s >= leader_timeout_s:
                raise NotLeader(NO_LEADER)
            await asyncio.sleep(RETRY_S)


def _request_worker(tx: Transaction, node_id: NodeId) -> None:
    found = tx.state.node(node_id)
    if found is None:
        raise NotFound(f"node {node_id} not found")
    before = tx.state
    spec = msgspec.structs.replace(found.spec, role="worker")
    tx.update(msgspec.structs.replace(found, spec=spec))
    author = Author(name=f"node {found.shown_name}", node_id=found.id)
    record(tx, before, author, "cluster leave")


def _remove_unnamed(tx: Transaction, node_id: NodeId) -> None:
    found = tx.state.node(node_id)
    if found is None or found.hostname or not _is_released(found):
        return
    before = tx.state
    drop_node(tx, found)
    record(tx, before, Author(name=f"node {found.id}", node_id=found.id), "cluster leave")


def _is_released(node: Node | None) -> bool:
    """Whether a node is gone, or is a worker that is no member of the Raft group."""
    return node is None or (node.role == "worker" and node.manager_status is None)
