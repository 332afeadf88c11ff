"""Carries the data of a step on a volume from node to node, when the leader orders both ends.

`cluster.features.volumes.leader.pipes` is the leader's side. The target listens only until its
source has connected. It passes the digest of its certificate and a ticket through the leader: the
source accepts no other certificate, and the target no other ticket. The source asks the leader
before it sends more, so the leader can limit the rate of the whole cluster.
"""

import asyncio
import contextlib
import hashlib
import secrets
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final, NamedTuple

from cluster.agent.node_lines import CarryOut
from cluster.ca.chain import digest_of
from cluster.ca.credentials import NodeCredentials
from cluster.errors import FailedPrecondition, InvalidArgument, Unavailable
from cluster.features.volumes.node.programs import Send
from cluster.features.volumes.steps import PipedStep
from cluster.model.messages.node_step import NodeStep
from cluster.model.volumes.volume import LINK_PORT, LINKED, LISTEN
from cluster.rpc.bounded_stream import BoundedStream
from cluster.rpc.multiplexer import listen
from cluster.rpc.tls_context import server_context, unverified_client_context
from cluster.runtime.task_group import run_beside

CONNECT_TIMEOUT_S: Final = 5.0
LISTEN_TIMEOUT_S: Final = 15.0
SILENT_S: Final = 300
"""After so long without an acknowledgement of TCP, a link counts as lost."""

_KEEPALIVE_IDLE_S: Final = SILENT_S // 10
"""An idle link is probed long before it would count as lost."""

_GRANT_BYTES: Final = 512 * 1024
"""The source asks the leader each time that it has sent so much, or what the last answer named."""

_FRAME_BYTES: Final = 1024 * 1024
_LARGEST_FRAME_BYTES: Final = 16 * _FRAME_BYTES
_LENGTH_BYTES: Final = 4  # before each frame
_WAITING_FRAMES: Final = 4  # in memory, until the step reads them
_TICKET_BYTES: Final = 32

_OTHER_REPORT_S: Final = 1.0
"""How long to wait before reporting a lost link: the other node may tell the leader the cause."""


class _Link(NamedTuple):
    """A TLS connection to the other node."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter


class DirectLinks:
    """The links of one node."""

    def __init__(
        self,
        carry_out: CarryOut,
        credentials: Callable[[], NodeCredentials],
        host: Callable[[], str],
    ) -> None:
        """Do steps with `carry_out`; `host` returns the IP address on which the node listens."""
        self._carry_out = carry_out
        self._credentials = credentials
        self._host = host
        self._listening = asyncio.Lock()

    async def carry_out(self, step: NodeStep, received: AsyncIterator[bytes], send: Send) -> None:
        """Carry out a step, over a direct link if the step asks for one.

        In that case the leader first gets `LINKED`, or the reason why no link could be made.
        """
        if not isinstance(step, PipedStep) or not step.link:
            await self._carry_out(step, received, send)
            return
        try:
            link = await (self._accept(send) if step.link == LISTEN else _connect(step.link))
        except (OSError, EOFError, FailedPrecondition, InvalidArgument) as error:
            await send((str(error) or "no response").encode())
            return
        unasked = 0
        granted = _GRANT_BYTES

        async def ask(size: int, *, is_last: bool = False) -> None:
            nonlocal unasked, granted
            unasked += size
            if step.link != LISTEN and (unasked >= granted or is_last):
                await send(b"%d" % unasked)
                amount = (await anext(received, b"")).removeprefix(LINKED)
                granted = int(amount) if amount.isdigit() else _GRANT_BYTES
                unasked = 0

        try:
            if step.link != LISTEN:
                await send(LINKED)
            await self._carry_out_over(link, step, ask)
            await ask(0, is_last=True)
            link.writer.close()
            with contextlib.suppress(OSError):
                await link.writer.wait_closed()  # the last frame is sent
        finally:
            link.writer.transport.abort()

    async def _accept(self, send: Send) -> _Link:
        """Offer a ticket through the leader, and listen until a connection presents it."""
        credentials = self._credentials()
        ticket = secrets.token_hex(_TICKET_BYTES).encode()
        loop = asyncio.get_running_loop()
        context = server_context(credentials)
        async with asyncio.timeout(LISTEN_TIMEOUT_S), self._listening:
            with listen(self._host(), LINK_PORT) as listener:
                digest = digest_of(credentials.certificate_pem).encode()
                await send(LINKED + digest + b" " + ticket)
                while True:
                    connection, _ = await loop.sock_accept(listener)
                    with contextlib.suppress(OSError, EOFError), contextlib.ExitStack() as failure:
                        reader = asyncio.StreamReader(_FRAME_BYTES)
                        protocol = asyncio.StreamReaderProtocol(reader)
                        async with asyncio.timeout(CONNECT_TIMEOUT_S):
                            transport, _ = await loop.connect_accepted_socket(
                                lambda made=protocol: made,  # type: ignore[misc]
                                connection,
                                ssl=context,
                            )
                            failure.callback(transport.abort)
                            shown = await reader.readexactly(len(ticket))
                        if secrets.compare_digest(shown, ticket):
                            failure.pop_all()
                            transport.write(LINKED)
                            writer = asyncio.StreamWriter(transport, protocol, reader, loop)
                            return _Link(reader, writer)

    async def _carry_out_over(
        self, link: _Link, step: PipedStep, ask: Callable[[int], Awaitable[None]]
    ) -> None:
        """Carry out a step with the other node; data comes in frames, and an empty one ends it."""
        reader, writer = link
        options = writer.get_extra_info("socket")
        options.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        options.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, _KEEPALIVE_IDLE_S)
        options.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, SILENT_S * 1000)
        frames: BoundedStream[bytes] = BoundedStream(_WAITING_FRAMES)

        async def receive() -> None:
            async with _reporting_lost_link():
                while size := int.from_bytes(await reader.readexactly(_LENGTH_BYTES)):
                    if size > _LARGEST_FRAME_BYTES:
                        raise FailedPrecondition("the other node sends too much at once")
                    await frames.put(await reader.readexactly(size))
            frames.end()

        async def write(data: bytes) -> None:
            async with _reporting_lost_link():
                writer.write(len(data).to_bytes(_LENGTH_BYTES) + data)
                await writer.drain()

        async def send(data: bytes) -> None:
            if data:
                await ask(len(data))
                await write(data)

        async def work() -> None:
            await self._carry_out(step, frames, send)
            await write(b"")
            async for _ in frames:
                pass

        await run_beside(work(), receive())


async def _connect(order: str) -> _Link:
    address, digest, ticket = order.split(" ")
    async with asyncio.timeout(CONNECT_TIMEOUT_S):
        reader, writer = await asyncio.open_connection(
            address, LINK_PORT, ssl=unverified_client_context(), limit=_FRAME_BYTES
        )
        with contextlib.ExitStack() as failure:
            failure.callback(writer.transport.abort)
            shown = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
            if hashlib.sha256(shown).hexdigest() != digest:
                raise FailedPrecondition("something else responds there")
            writer.write(ticket.encode())
            await reader.readexactly(len(LINKED))
            failure.pop_all()
    return _Link(reader, writer)


@contextlib.asynccontextmanager
async def _reporting_lost_link() -> AsyncIterator[None]:
    try:
        yield
    except (OSError, EOFError) as error:
        await asyncio.sleep(_OTHER_REPORT_S)
        raise Unavailable("the link to the other node was lost") from error
