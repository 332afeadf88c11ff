"""Connects the API with the containers of other nodes; implements the port `RemoteContainers`.

`cluster.dispatcher.node_requests` carries the requests. Only the leader can order a node to connect
and write the audit log, so this module asks the leader for both. A line is the connection that a
node opens to a manager for such requests.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Final

from cluster.ca.identity import NodeIdentity
from cluster.daemon.roles.leave import LEADER_TIMEOUT_S, RETRY_S
from cluster.dispatcher.dispatcher import LINE_TIMEOUT_S, Dispatcher
from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import NotLeader, Unavailable
from cluster.model.audit import AuditedChange, Author
from cluster.model.ids import NewId, NodeId
from cluster.model.messages.container_request import ContainerRequest
from cluster.model.nodes.node import Node
from cluster.replication.replicated_store import ReplicatedStore
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.error_status import NotConnected
from cluster.rpc.messages import AccessRecord, Empty, LineRequest
from cluster.rpc.methods import Method
from cluster.rpc.running_request import RunningRequest
from cluster.rpc.server import RpcServer
from cluster.store.audit_log import record_container, record_refusal
from cluster.store.transaction import Transaction

RECORD_TIMEOUT_S: Final = 5.0

HASTY_TIMEOUT_S: Final = 0.5
"""The shorter timeout for an audit entry, after an earlier entry has found no leader."""

HASTY_S: Final = 60.0
"""How long the shorter timeout applies: users who repair a cluster must not wait each time."""


@dataclass(eq=False, repr=False)
class RemoteContainers:
    """The containers of all nodes, as this manager reaches them."""

    _store: ReplicatedStore
    _dispatcher: Dispatcher  # orders nodes to connect while this manager leads
    _new_id: NewId  # names requests
    own_addr: str  # host:port at which nodes reach this manager
    channel_to_leader: Callable[[], Awaitable[NodeChannel | None]]  # None if no other one leads
    _hasty_until_s: float = 0.0  # of the event loop

    def __post_init__(self) -> None:
        self.requests = NodeRequests(self._store, self._order_line, self._new_id)
        self.run = self.requests.run

    def serve_on(self, server: RpcServer) -> None:
        """Add the handlers to a server that is not started yet."""
        self.requests.serve_on(server)
        server.handle(methods.RECORD_ACCESS, self._write_audit_entry)

    def open(
        self, node: Node, request: ContainerRequest
    ) -> AbstractAsyncContextManager[RunningRequest]:
        """Send a request to a node; raises as the port says."""
        return self.requests.open(node, request)

    async def record(self, author: Author, action: str, stack: str, change: AuditedChange) -> None:
        """Record who enters or changes a container; raises as the port says."""
        await self._record(AccessRecord(author=author, action=action, stack=stack, change=change))

    async def record_refusal(self, author: Author, action: str, reason: str) -> None:
        """Record what a deploy token was refused; raises as the port says."""
        await self._record(AccessRecord(author=author, action=action, refusal=reason))

    # -- what only the leader can do ---------------------------------------------------------

    async def _order_line(self, node_id: NodeId) -> None:
        request = LineRequest(node_id=node_id, addr=self.own_addr)
        await self._on_leader(
            methods.ORDER_LINE, request, self._dispatcher.order_line, timeout_s=2 * LINE_TIMEOUT_S
        )

    async def _record(self, entry: AccessRecord) -> None:
        loop = asyncio.get_running_loop()
        is_hasty = loop.time() < self._hasty_until_s
        try:
            async with asyncio.timeout(HASTY_TIMEOUT_S if is_hasty else None):
                await self._on_leader(
                    methods.RECORD_ACCESS,
                    entry,
                    self._write_audit_entry,
                    timeout_s=RECORD_TIMEOUT_S,
                )
        except TimeoutError:
            raise Unavailable("the leader does not respond") from None
        except NotLeader, Unavailable:
            self._hasty_until_s = loop.time() + HASTY_S
            raise
        self._hasty_until_s = 0.0

    async def _on_leader[Request](
        self,
        method: Method[Request, Empty],
        request: Request,
        handler: Callable[[None, Request], Awaitable[Empty]],
        *,
        timeout_s: float,
    ) -> Empty:
        """Call `handler` if this manager leads, else `method` on the leader; retry in elections.

        Raises:
            ClusterError: what the call raises.
        """
        deadline_s = asyncio.get_running_loop().time() + LEADER_TIMEOUT_S
        while True:
            try:
                if self._store.is_leader:
                    return await handler(None, request)
                leader = await self.channel_to_leader()
                if leader is None:
                    raise NotLeader("the cluster has no leader at the moment: try again")
                return await leader.call(method, request, timeout_s=timeout_s)
            except NotLeader, NotConnected:
                if asyncio.get_running_loop().time() > deadline_s:
                    raise
            await asyncio.sleep(RETRY_S)

    async def _write_audit_entry(self, caller: NodeIdentity | None, entry: AccessRecord) -> Empty:  # noqa: ARG002
        def work(tx: Transaction) -> None:
            if entry.change is not None:
                record_container(tx, entry.author, entry.action, entry.stack, entry.change)
            else:
                record_refusal(tx, entry.author, entry.action, entry.refusal)

        await self._store.update(work)
        return Empty()
