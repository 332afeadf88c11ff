"""Lets managers reach this node's volumes and task containers, over streams that the node opens.

Such a stream to a manager is called a line. The node opens it when the leader orders that in a
message of the session. On the line the manager (`cluster.dispatcher.node_requests`) announces
requests, and the node fetches each on a stream of its own. `ContainerAccess` and the handlers of
steps on volumes decide what is allowed, and carry it out.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from dataclasses import dataclass
from typing import Final

from cluster.engine.exchange import Answer
from cluster.errors import ClusterError, Unavailable
from cluster.model.messages.container_request import ContainerRequest
from cluster.model.messages.node_step import NodeStep, decode_step
from cluster.rpc import methods
from cluster.rpc.bounded_stream import BoundedStream
from cluster.rpc.channel import DuplexCall, NodeChannel
from cluster.rpc.error_status import kind_of
from cluster.rpc.messages import Empty, LineOrder, RequestOrder, RequestPart, ResponsePart
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, run_beside

CHUNK_BYTES: Final = 256 * 1024
"""The most that one message of a container carries, as keystrokes have to wait for it."""

MAX_PARTS: Final = 4
"""Parts of the manager's data in memory; it waits when there are so many."""

_KEPT_ORDERS: Final = 100

Exchange = DuplexCall[ResponsePart, RequestPart]


OpenContainer = Callable[
    [ContainerRequest, AsyncIterator[bytes]], AbstractAsyncContextManager[Answer]
]
"""Checks a request and sends it to the engine, with what the client sends; refuses all but those
for containers of this node's tasks."""

CarryOut = Callable[
    [NodeStep, AsyncIterator[bytes], Callable[[bytes], Awaitable[None]]], Awaitable[None]
]
"""Carries out a step on a volume, with what the manager sends and a way to send it data."""


@dataclass(eq=False, repr=False)
class NodeLines:
    """The lines of this node; its orders come with messages of the session."""

    connect: Callable[[str], NodeChannel]
    open_container: OpenContainer
    carry_out: CarryOut
    kinds: Mapping[str, type[NodeStep]]  # of the steps that it accepts

    def __post_init__(self) -> None:
        self._orders: asyncio.Queue[LineOrder] = asyncio.Queue()
        self._known: tuple[str, ...] = ()
        self._managers: frozenset[str] = frozenset()
        self._held: dict[asyncio.Task[None], str] = {}  # lines, and where they lead

    def receive(self, orders: tuple[LineOrder, ...]) -> None:
        """Queue the leader's orders to open lines, except those seen before."""
        for order in orders:
            if order.id not in self._known:
                self._known = (*self._known, order.id)[-_KEPT_ORDERS:]
                self._orders.put_nowait(order)

    def follow(self, managers: Iterable[str]) -> None:
        """Note the managers' addresses, and close the lines to former managers."""
        former = self._managers
        self._managers = frozenset(managers)
        for line, addr in self._held.items():
            if addr in former - self._managers:
                line.cancel()

    async def run(self) -> None:
        """Open lines until cancelled."""
        async with TaskGroup() as group:
            while True:
                order = await self._orders.get()
                line = group.create_task(self._hold(order), name="line")
                self._held[line] = order.addr
                line.add_done_callback(self._held.pop)

    async def _hold(self, order: LineOrder) -> None:
        """Keep a line open until the manager ends it."""
        try:
            async with self.connect(order.addr) as link, TaskGroup() as group:
                async for request in link.stream(methods.OPEN_LINE, Empty()):
                    group.create_task(self._fetch(request, order.addr, link))
        except* ClusterError as errors:
            log.info("line ended", manager=order.addr, error=str(errors.exceptions[0]))

    async def _fetch(self, order: RequestOrder, addr: str, line: NodeChannel) -> None:
        """Fetch a request, and send the response.

        Much data gets a connection of its own, so that no keystrokes wait behind it. So does every
        request after a renewal, as the line keeps a certificate that will expire.
        """
        try:
            async with AsyncExitStack() as stack:
                link = await stack.enter_async_context(self.connect(addr))  # it opens on first use
                if not order.is_bulk and link.credentials == line.credentials:
                    link = line
                exchange = await stack.enter_async_context(link.duplex(methods.NODE_REQUEST))
                await exchange.send(ResponsePart(id=order.id))
                if (first := await exchange.receive()) is not None:
                    await self._exchange(first, exchange)
        except* ClusterError as errors:  # the manager, or its client, has gone
            log.debug("request ended", manager=addr, error=str(errors.exceptions[0]))

    async def _exchange(self, request: RequestPart, exchange: Exchange) -> None:
        """Receive the manager's data, until it ends the request, and send the response.

        Raises:
            ClusterError: always, when the request has ended.
        """
        sent: BoundedStream[bytes] = BoundedStream(MAX_PARTS)
        async with TaskGroup() as group:
            group.create_task(self._respond(request, sent, exchange))
            while (part := await exchange.receive()) is not None:
                if part.data:
                    await sent.put(part.data)
                if part.is_end:
                    sent.end()
            raise Unavailable("the manager needs no more")  # cancels the response, but only once

    async def _respond(
        self, request: RequestPart, sent: BoundedStream[bytes], exchange: Exchange
    ) -> None:
        try:
            if request.step:
                await self._step(decode_step(request.step, self.kinds), sent, exchange)
            elif request.request is not None:
                async with self.open_container(request.request, sent) as answer:
                    head = ResponsePart(
                        status=answer.status, reason=answer.reason, headers=answer.headers
                    )
                    await exchange.send(head)
                    async for chunk in answer.chunks():
                        for start in range(0, len(chunk), CHUNK_BYTES):
                            part = chunk[start : start + CHUNK_BYTES]
                            await exchange.send(ResponsePart(data=part))
            last = ResponsePart(is_end=True)
        except ClusterError as error:
            text = str(error) or kind_of(error)  # a part without a text is no error
            last = ResponsePart(error=text, kind=kind_of(error), hint=error.hint)
        finally:
            sent.end()  # what still comes is ignored
        await exchange.send(last)

    async def _step(self, step: NodeStep, sent: BoundedStream[bytes], exchange: Exchange) -> None:
        """Carry out a step on a volume, and send its output to the manager.

        The output goes through a queue: a step may cancel its sending, and cancelling a send on
        `exchange` itself would end the whole exchange.
        """
        result: BoundedStream[bytes] = BoundedStream(2)

        async def carry_out() -> None:
            try:
                await self.carry_out(step, sent, result.put)
            except ClusterError as error:
                result.end(error)
            result.end()

        async def send() -> None:
            async for data in result:
                await exchange.send(ResponsePart(data=data))

        await run_beside(send(), carry_out())
