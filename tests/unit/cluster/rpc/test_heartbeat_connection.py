"""Heartbeats beside gRPC, over real sockets."""

import asyncio
import queue
import socket
import struct
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

import pytest

from cluster.ca.credentials import NodeCredentials
from cluster.rpc import heartbeat_connection
from cluster.rpc.channel import NodeChannel
from cluster.rpc.connection_limit import UnauthenticatedClient
from cluster.rpc.error_status import DeadlineExceeded
from cluster.rpc.heartbeat_connection import KEY_BYTES, HeartbeatServer
from cluster.rpc.multiplexer import ConnectionHandler, open_multiplexer
from cluster.rpc.settings import HEARTBEAT_SERVER_NAME
from cluster.rpc.tls_context import client_context
from tools.support.identities import credentials

TCP_REPAIR = 19  # linux/tcp.h
PERIODS = {"one": 1_000_000_000, "two": 2_000_000_000}


@asynccontextmanager
async def served(handler: ConnectionHandler) -> AsyncIterator[str]:
    async def refuse(*_: object) -> None:
        raise AssertionError("no other connection is expected")

    routes = {HEARTBEAT_SERVER_NAME: handler}
    async with open_multiplexer("127.0.0.1", 0, routes, refuse) as (host, port):
        yield f"{host}:{port}"


async def beat(addr: str, who: NodeCredentials, *keys: str) -> list[int | None]:
    async with NodeChannel(addr, who) as channel:
        return [await channel.beat(key, timeout_s=60) for key in keys]


def recorded(server: HeartbeatServer) -> tuple[list[asyncio.Task[object]], ConnectionHandler]:
    """A handler, and the tasks that serve its connections."""
    serving: list[asyncio.Task[object]] = []

    async def serve(connection: socket.socket, client: UnauthenticatedClient) -> None:
        task = asyncio.current_task()
        assert task is not None
        serving.append(task)
        await server.serve_connection(connection, client)

    return serving, serve


async def test_each_key_gets_its_period() -> None:
    """Of a refused heartbeat a node learns with the next at the latest."""
    worker = credentials("w1", "worker")
    server = HeartbeatServer(credentials("m1", "manager"), PERIODS.get)
    async with served(server.serve_connection) as addr:
        one, two = PERIODS["one"], PERIODS["two"]
        assert await beat(addr, worker, "one", "one", "two", "two") == [one, one, one, two]
        assert await beat(addr, worker, "two", "one", "one") == [two, one, one]
        assert await beat(addr, worker, "one", "another", "one", "one") == [one, one, None, one]
        assert await beat(addr, worker, "", "another") == [None, None]
        server.replace_credentials(credentials("m2", "manager"))
        assert await beat(addr, worker, "two") == [PERIODS["two"]]
    assert await beat(addr, worker, "one") == [None]  # the server is closed


async def test_only_managers_of_the_cluster_get_a_key() -> None:
    asked: list[str] = []
    for impostor in (credentials("w2", "worker"), credentials("m1", "manager", root="theirs")):
        server = HeartbeatServer(impostor, asked.append)
        async with served(server.serve_connection) as addr:
            assert await beat(addr, credentials("w1", "worker"), "one") == [None]
    assert not asked


async def test_a_lost_connection_is_reopened() -> None:
    server = HeartbeatServer(credentials("m1", "manager"), PERIODS.get)
    serving, serve = recorded(server)
    async with served(serve) as addr, NodeChannel(addr, credentials("w1", "worker")) as channel:
        assert await channel.beat("one", timeout_s=60)
        serving[0].cancel()
        await asyncio.wait(serving)
        found = [await channel.beat("one", timeout_s=60) for _ in range(3)]
        assert None in found
        assert found[-1] == PERIODS["one"]
        assert len(serving) == 2


async def test_a_manager_that_does_not_respond_is_late() -> None:
    async def hang(*_: object) -> None:
        await asyncio.Event().wait()

    async with served(hang) as addr, NodeChannel(addr, credentials("w1", "worker")) as channel:
        with pytest.raises(DeadlineExceeded, match="did not respond to a heartbeat"):
            await channel.beat("one", timeout_s=0.05)


async def test_a_manager_that_stops_responding_is_late_in_time() -> None:
    """The node reads a response with the next heartbeat, and counts from when it sent the first."""
    has_stopped = threading.Event()

    def respond(key: str) -> int:
        if has_stopped.is_set():
            time.sleep(1)
        return PERIODS[key]

    server = HeartbeatServer(credentials("m1", "manager"), respond)
    addrs: queue.Queue[str] = queue.Queue()
    with served_by_thread(server, addrs):
        addr = await asyncio.to_thread(addrs.get, timeout=60)
        async with NodeChannel(addr, credentials("w1", "worker")) as channel:
            for _ in range(2):
                assert await channel.beat("one", timeout_s=60)
            has_stopped.set()
            assert await channel.beat("one", timeout_s=0.2)
            with pytest.raises(DeadlineExceeded):
                await channel.beat("one", timeout_s=60)


async def test_the_connection_of_a_node_that_lost_power_is_closed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise a manager that leads for months would have them all."""
    for name in ("SILENCE_S", "PROBE_INTERVAL_S"):
        monkeypatch.setattr(heartbeat_connection, name, 1)
    server = HeartbeatServer(credentials("m1", "manager"), PERIODS.get)
    serving, serve = recorded(server)
    async with served(serve) as addr, NodeChannel(addr, credentials("w1", "worker")) as channel:
        assert await channel.beat("one", timeout_s=60)
        vanish(channel)
        done, _ = await asyncio.wait(serving, timeout=20)
        assert done


def vanish(channel: NodeChannel) -> None:
    """Close the connection for heartbeats without notifying the manager."""
    connection = channel._heartbeats._tls
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)  # nothing is sent again
    try:
        connection.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
    except PermissionError:
        pytest.skip("only root can do that")
    channel._heartbeats.close()


async def test_a_node_without_a_session_keeps_no_connection() -> None:
    """A removed node could hold as many as it liked."""
    periods = dict(PERIODS)
    server = HeartbeatServer(credentials("m1", "manager"), periods.get)
    serving, serve = recorded(server)
    async with served(serve) as addr, NodeChannel(addr, credentials("w1", "worker")) as channel:
        assert await channel.beat("one", timeout_s=60)
        del periods["one"]
        await channel.beat("one", timeout_s=60)
        assert await channel.beat("one", timeout_s=60) is None
        done, _ = await asyncio.wait(serving, timeout=20)
        assert done


async def test_a_response_in_time_counts_although_it_is_read_late() -> None:
    """The manager is a thread, as it must respond while the node does nothing."""
    addrs: queue.Queue[str] = queue.Queue()
    server = HeartbeatServer(credentials("m1", "manager"), PERIODS.get)
    with served_by_thread(server, addrs):
        addr = await asyncio.to_thread(addrs.get, timeout=60)
        # one response is read at once, the other with the next heartbeat
        for key, period_ns in PERIODS.items():
            async with NodeChannel(addr, credentials("w1", "worker")) as channel:
                assert await channel.beat(key, timeout_s=60)
                asyncio.get_running_loop().call_soon(time.sleep, 1)
                assert await channel.beat(key, timeout_s=0.2) == period_ns
                time.sleep(0.5)
                assert await channel.beat(key, timeout_s=0.2) == period_ns


@contextmanager
def served_by_thread(server: HeartbeatServer, addrs: queue.Queue[str]) -> Iterator[None]:
    loops: list[asyncio.AbstractEventLoop] = []
    stop = asyncio.Event()

    async def manage() -> None:
        loops.append(asyncio.get_running_loop())
        async with served(server.serve_connection) as addr:
            addrs.put(addr)
            await stop.wait()

    manager = threading.Thread(target=asyncio.run, args=(manage(),))
    manager.start()
    try:
        yield
    finally:
        loops[0].call_soon_threadsafe(stop.set)
        manager.join()


async def test_keys_may_arrive_in_parts_and_together() -> None:
    manager = credentials("m1", "manager")
    one, two = (key.encode().ljust(KEY_BYTES) for key in PERIODS)
    async with served(HeartbeatServer(manager, PERIODS.get).serve_connection) as addr:
        host, port = addr.split(":")
        reader, writer = await asyncio.open_connection(
            host,
            int(port),
            ssl=client_context(manager.root_ca_pem),
            server_hostname=HEARTBEAT_SERVER_NAME,
        )
        writer.write(one + two + one[:2])
        assert await reader.readexactly(16) == struct.pack(">QQ", *PERIODS.values())
        writer.write(one[2:])
        assert await reader.readexactly(8) == struct.pack(">Q", PERIODS["one"])
        writer.transport.abort()
