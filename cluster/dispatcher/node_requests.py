"""Sends requests for a container or a volume to the node that has it, and streams the data.

`cluster.agent.node_lines` is the node's end. Nodes have no port for requests. When this manager
needs a node for the first time, it has the leader order the node to open a line here, a stream of
orders. Over the line it orders the node to fetch each request, for which the node opens a stream of
its own. So data goes from the node to this manager directly, neither through the leader nor through
the log. A request for a container outlives a change of the leader; a step on a volume does not.

Little data is kept in memory: a slow client slows the node, and the reverse. Whatever ends
on one side, the client, the node or the connection, ends the request on the other.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Final

import msgspec

from cluster.ca.identity import NodeIdentity
from cluster.errors import ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.model.ids import NewId, NodeId
from cluster.model.messages.container_request import ContainerRequest
from cluster.model.messages.node_step import NodeStep
from cluster.model.nodes.node import Node
from cluster.rpc import methods
from cluster.rpc.messages import Empty, RequestOrder, RequestPart, ResponsePart
from cluster.rpc.running_request import RunningRequest
from cluster.rpc.server import RpcServer
from cluster.runtime.task_group import TaskGroup, run_beside, wait_at_most
from cluster.store.change import Deleted
from cluster.store.transaction import ClusterStore

CONNECT_TIMEOUT_S: Final = 10.0
"""How long a node may take to fetch a request, a first connection included."""

BEGIN_TIMEOUT_S: Final = 1800.0
"""How long a node may take to prepare a step of `NodeRequests.begun`."""

_EXCHANGE_TIMEOUT_S: Final = 30.0
"""How long a short request of `NodeRequests.exchange` may take in all."""

_CHUNK_BYTES: Final = 256 * 1024
"""Its data is sent in parts of this size, so that no single message is large."""

IDLE_LINE_S: Final = 600.0
"""A line without requests is closed after so long."""

_BULK: Final = frozenset({"archive", "export"})
"""The actions on containers that move much data."""

OrderLine = Callable[[NodeId], Awaitable[object]]
"""Has the leader order a node to open a line here; returns late or never, and can be cancelled."""


@dataclass(eq=False)
class Line:
    """The orders for one node; None closes the line."""

    orders: asyncio.Queue[RequestOrder | None] = field(default_factory=asyncio.Queue)
    ended: asyncio.Event = field(default_factory=asyncio.Event)


class NodeRequests:
    """The lines to nodes, and the requests that run."""

    def __init__(self, store: ClusterStore, order_line: OrderLine, new_id: NewId) -> None:
        """Start without lines; `new_id` names requests."""
        self._store = store
        self._order_line = order_line
        self._new_id = new_id
        self._lines: dict[NodeId, Line] = {}
        self._openings: dict[NodeId, asyncio.Future[Line | ClusterError]] = {}
        self._running: dict[str, RunningRequest] = {}
        self._unfetched: set[str] = set()  # a request may be ordered twice, and is fetched once
        self._group: TaskGroup | None = None

    def serve_on(self, server: RpcServer) -> None:
        """Add the handlers to a server that is not started yet."""
        server.handle_stream(methods.OPEN_LINE, self.line)
        server.handle_duplex(methods.NODE_REQUEST, self.fetch)

    async def run(self) -> None:
        """Receive responses, and notice lost nodes, until cancelled."""
        async with self._store.subscribe() as feed, TaskGroup() as group:
            self._group = group
            try:
                async for committed in feed:
                    for change in committed.changes:
                        item = change.item
                        if isinstance(item, Node) and (
                            isinstance(change, Deleted) or item.status.state == "down"
                        ):
                            self._drop_node(item)
            finally:
                self._group = None  # a group that is ending takes no more tasks

    @asynccontextmanager
    async def open(
        self, node: Node, request: ContainerRequest | NodeStep
    ) -> AsyncIterator[RunningRequest]:
        """Send a request to a node; leaving the context ends it there.

        Raises:
            Unavailable: the node cannot be reached.
        """
        name = node.shown_name
        known = self._store.view().node(node.id)  # the caller's may be hours old
        if known is None:
            raise Unavailable(f"node {name} was removed from the cluster")
        if known.status.state == "down":
            raise Unavailable(f"node {name} is down: {known.status.message}".rstrip(": "))
        if known.description is None:
            raise Unavailable(f"node {name} has not reported to the managers yet")
        if isinstance(request, ContainerRequest):
            is_bulk = request.action in _BULK
        else:
            is_bulk = request.is_bulk
        running = RunningRequest(self._new_id(), node.id, name, request)
        self._running[running.id] = running
        self._unfetched.add(running.id)
        order = RequestOrder(id=running.id, is_bulk=is_bulk)
        try:
            try:
                async with asyncio.timeout(CONNECT_TIMEOUT_S):
                    await run_beside(running.fetched(), self._keep_ordering(node.id, order))
            except TimeoutError:
                self._close_line(node.id)  # the next request orders another one
                raise Unavailable(
                    f"node {name} did not respond within {CONNECT_TIMEOUT_S:.0f} s"
                ) from None
            yield running
        finally:
            del self._running[running.id]
            self._unfetched.discard(running.id)
            running.end(Unavailable("the request has ended"))

    async def carry_out(self, node: Node, step: NodeStep, *, timeout_s: float) -> bytes:
        """Have a node carry out a step, and return what it yields.

        Raises:
            FailedPrecondition: the node refused it, with its reason.
            Unavailable: the node cannot be reached, or did not respond in time.
        """
        async with time_limit(node, timeout_s), self.open(node, step) as request:
            return await request.result()

    async def exchange(
        self, node: Node, request: ContainerRequest | NodeStep, data: bytes = b""
    ) -> bytes:
        """Send a short request with data, and return the response; raises as `carry_out`."""
        async with time_limit(node, _EXCHANGE_TIMEOUT_S), self.open(node, request) as running:
            for start in range(0, len(data), _CHUNK_BYTES):
                await running.send(data[start : start + _CHUNK_BYTES])
            await running.send_end()
            return await running.result()

    async def ask[T](self, node: Node, step: NodeStep, kind: type[T], *, timeout_s: float) -> T:
        """Return the decoded result of a step; raises as `carry_out`."""
        result = await self.carry_out(node, step, timeout_s=timeout_s)
        try:
            return msgspec.json.decode(result, type=kind)
        except msgspec.DecodeError as error:
            raise FailedPrecondition(
                f"node {node.shown_name} sent an invalid response: {error}"
            ) from None

    @asynccontextmanager
    async def begun(self, node: Node, step: NodeStep) -> AsyncIterator[None]:
        """Run a step that lasts as long as the context; then the node removes what it has made."""
        async with self.open(node, step) as request:
            async with time_limit(node, BEGIN_TIMEOUT_S):
                await request.head()
            yield

    def end_steps(self, why: str) -> None:
        """End all steps on volumes: they belong to one term of a leader."""
        for running in self._running.values():
            if not isinstance(running.request, ContainerRequest):
                running.end(Unavailable(why))

    # -- for nodes ---------------------------------------------------------------------------

    async def line(self, caller: NodeIdentity, _: Empty) -> AsyncGenerator[RequestOrder]:
        """Stream the orders for a node, in place of an earlier line of it."""
        line = Line()
        node_id = caller.node_id
        self._close_line(node_id)
        self._lines[node_id] = line
        if node_id in self._openings:
            _end_opening(self._openings.pop(node_id), line)
        try:
            while True:
                try:
                    async with asyncio.timeout(IDLE_LINE_S):
                        order = await line.orders.get()
                except TimeoutError:
                    if any(running.node_id == node_id for running in self._running.values()):
                        continue
                    return
                if order is None:
                    return
                yield order
        finally:
            if self._lines.get(node_id) is line:
                del self._lines[node_id]
            line.ended.set()

    async def fetch(
        self, caller: NodeIdentity, parts: AsyncIterator[ResponsePart]
    ) -> AsyncGenerator[RequestPart]:
        """Send a request to the node that was ordered to fetch it, and receive the response.

        Raises:
            NotFound: the client has gone, or the request is for another node.
        """
        first = await anext(parts, None)
        running = self._running.get(first.id) if first is not None else None
        if running is None or running.node_id != caller.node_id or self._group is None:
            raise NotFound("the request has ended")
        if running.id not in self._unfetched:
            raise NotFound("the request has been fetched")
        self._unfetched.remove(running.id)
        receiving = self._group.create_task(running.receive(parts))
        try:
            with suppress(ClusterError):  # the client has gone
                async for part in running.sending:
                    yield part
        finally:
            receiving.cancel()
            running.end(running.lost)

    # -- lines -------------------------------------------------------------------------------

    async def _keep_ordering(self, node_id: NodeId, order: RequestOrder) -> None:
        """Put an order on the line to a node, and on the next one whenever that line ends.

        After a short power cut of the node, its dead line is noticed only when an order is sent.
        """
        while True:
            line = await self._line_to(node_id)
            line.orders.put_nowait(order)
            await line.ended.wait()

    async def _line_to(self, node_id: NodeId) -> Line:
        """Return the line to a node; requests that come together wait for the same one.

        Raises:
            ClusterError: the node cannot be ordered to open one.
        """
        if node_id in self._lines:
            return self._lines[node_id]
        opening = self._openings.get(node_id)
        if opening is None:
            if self._group is None:
                raise Unavailable("this manager has just started: try again")
            opening = self._openings[node_id] = asyncio.get_running_loop().create_future()
            ordering = self._group.create_task(self._order(node_id, opening))
            opening.add_done_callback(lambda _: ordering.cancel())
        result = await asyncio.shield(opening)
        if isinstance(result, ClusterError):
            raise result
        return result

    async def _order(self, node_id: NodeId, opening: asyncio.Future[Line | ClusterError]) -> None:
        """Have the leader order a line; the line's arrival cancels that."""
        try:
            await self._order_line(node_id)
            await wait_at_most(CONNECT_TIMEOUT_S, asyncio.shield(opening))
        except ClusterError as error:
            _end_opening(opening, error)
        finally:
            _end_opening(opening, Unavailable("the node did not respond in time: try again"))
            if self._openings.get(node_id) is opening:
                del self._openings[node_id]

    def _close_line(self, node_id: NodeId) -> None:
        if node_id in self._lines:
            self._lines.pop(node_id).orders.put_nowait(None)

    def _drop_node(self, node: Node) -> None:
        """Close the line to a node that is down or removed, and fail its running requests."""
        self._close_line(node.id)
        why = node.status.message if node.status.state == "down" else ""
        for running in self._running.values():
            if running.node_id == node.id:
                running.end(Unavailable(f"node {running.node_name} went away: {why}".rstrip(": ")))


@asynccontextmanager
async def time_limit(node: Node, timeout_s: float) -> AsyncIterator[None]:
    """Limit the time for what a node does.

    Raises:
        Unavailable: it did not finish in time.
    """
    try:
        async with asyncio.timeout(timeout_s):
            yield
    except TimeoutError as error:
        raise Unavailable(
            f"node {node.shown_name} did not finish within {timeout_s:.0f} s"
        ) from error


def _end_opening(opening: asyncio.Future[Line | ClusterError], result: Line | ClusterError) -> None:
    """Set the line, or why there is none; only the first result counts."""
    if not opening.done():
        opening.set_result(result)
