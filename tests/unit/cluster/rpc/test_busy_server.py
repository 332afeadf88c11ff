"""A server with many connections and calls, over real sockets."""

import asyncio
import socket
import tracemalloc
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, ExitStack, aclosing, asynccontextmanager
from functools import partial

import pytest

from cluster.rpc import server as server_module
from cluster.rpc.channel import NodeChannel
from cluster.rpc.connection_gate import AT_ONCE, ConnectionGate
from cluster.rpc.messages import BlobChunk, Empty
from cluster.rpc.methods import Method
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.rpc.settings import RAFT_OPTIONS, SESSION_OPTIONS, URGENT_SERVER_NAME, Options
from cluster.runtime.clock import SystemClock
from tools.support.identities import credentials

COUNT = Method("Test/Count", Empty, Empty)
LARGE = Method("Test/Large", Empty, BlobChunk, is_streaming=True)
LARGE_BYTES = 4 << 20


class Manager:
    """A server that counts calls."""

    def __init__(self, stack: AsyncExitStack) -> None:
        self.server = RpcServer(credentials("m1", "manager"), clock=SystemClock(), leader_addr=str)
        self.server.handle(COUNT, self._count)
        self.server.handle_stream(LARGE, self._large)
        self.addr = ""
        self.calls = 0
        self._stack = stack

    async def connect(self, options: Options = SESSION_OPTIONS) -> NodeChannel:
        channel = NodeChannel(self.addr, credentials("m2", "manager"), options=options)
        await call(await self._stack.enter_async_context(channel))
        return channel

    async def _count(self, _caller: object, request: Empty) -> Empty:
        self.calls += 1
        return request

    async def _large(self, *_: object) -> AsyncIterator[BlobChunk]:
        yield BlobChunk(size=0, data=bytes(LARGE_BYTES))
        await asyncio.Event().wait()


async def call(channel: NodeChannel) -> None:
    await channel.call(COUNT, Empty(), timeout_s=120)


@asynccontextmanager
async def serving() -> AsyncIterator[Manager]:
    async with AsyncExitStack() as stack, asyncio.timeout(120):
        manager = Manager(stack)
        serve = (await stack.enter_async_context(manager.server)).serve_connection
        routes = {URGENT_SERVER_NAME: partial(serve, is_urgent=True)}
        host, port = await stack.enter_async_context(
            open_multiplexer("127.0.0.1", 0, routes, serve)
        )
        manager.addr = f"{host}:{port}"
        yield manager


@pytest.fixture(autouse=True)
def _crowded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server_module, "FEW_CONNECTIONS", 0)


@pytest.mark.slow
async def test_a_long_queue_loses_no_call_and_delays_catching_up_but_no_manager() -> None:
    async with serving() as manager, asyncio.TaskGroup() as group:
        channel, urgent = await manager.connect(), await manager.connect(RAFT_OPTIONS)
        for _ in range(1500):
            group.create_task(call(channel))
        while manager.calls < 300:  # by then the others have arrived
            await asyncio.sleep(0)
        await call(urgent)
        assert manager.calls < 1400
        await manager.server.catch_up()
        assert manager.calls > 1400


async def test_every_queue_uses_a_renewed_certificate() -> None:
    only_m3 = tuple({**dict(SESSION_OPTIONS), "grpc.ssl_target_name_override": "m3"}.items())
    async with serving() as manager:
        await manager.connect()
        manager.server.replace_credentials(credentials("m3", "manager"))
        await manager.connect(RAFT_OPTIONS)  # the other queue fetches it first
        await manager.connect(only_m3)


async def test_managers_do_not_wait_behind_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ConnectionGate, "enter", lambda *_: asyncio.Event().wait())
    async with serving() as manager:
        await manager.connect(RAFT_OPTIONS)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(manager.connect(), 0.2)


async def test_a_connection_that_ends_makes_no_room_for_nodes_in_the_managers_queue(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(server_module, "FEW_CONNECTIONS", 1)
    async with serving() as manager:
        for channel in (await manager.connect(), await manager.connect()):
            await channel.close()
        while manager.server._connections:
            await asyncio.sleep(0.01)
        monkeypatch.setattr(ConnectionGate, "enter", lambda *_: asyncio.Event().wait())
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(manager.connect(), 0.5)


async def test_an_open_stream_keeps_no_message_that_was_sent() -> None:
    async with serving() as manager:
        channel = await manager.connect()
        tracemalloc.start()
        try:
            async with aclosing(channel.stream(LARGE, Empty())) as stream:
                await anext(stream)
                await call(channel)
                kept = tracemalloc.take_snapshot().statistics("filename")
        finally:
            tracemalloc.stop()
    senders = (server_module.__file__, __file__)
    assert sum(one.size for one in kept if one.traceback[0].filename in senders) < LARGE_BYTES


async def test_the_newest_connection_enters_first_unless_its_client_is_gone(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("cluster.rpc.connection_gate.MAX_WAITING", 4)
    gate, entered, calls_done = ConnectionGate(), [], asyncio.Event()
    names = [*range(AT_ONCE), "too old", "old", "gone", "cancelled", "new"]

    async def enter(name: object) -> None:
        if await gate.enter(pairs[name][0], calls_done.wait):
            entered.append(name)

    with ExitStack() as stack:
        pairs = {name: list(map(stack.enter_context, socket.socketpair())) for name in names}
        async with asyncio.timeout(60), asyncio.TaskGroup() as group:
            waiting = {name: group.create_task(enter(name)) for name in names}
            catching_up = group.create_task(gate.catch_up())
            await asyncio.sleep(0)
            assert not entered
            assert not catching_up.done()
            pairs["gone"][1].close()
            waiting["cancelled"].cancel()
            calls_done.set()
    assert entered == [*range(AT_ONCE), "new", "old"]
