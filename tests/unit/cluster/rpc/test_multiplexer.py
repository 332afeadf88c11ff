"""The public port: which handler gets a connection, and that bytes are relayed unchanged."""

import asyncio
import contextlib
import socket
import ssl

import pytest

from cluster.errors import FailedPrecondition
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.tls_context import server_context, unverified_client_context
from cluster.rpc.unix_relay import relay_to_unix
from tests.support.virtual_time import in_virtual_time
from tools.support.identities import credentials


def relayed_to(path: str):
    async def serve(connection, client):
        await relay_to_unix(connection, path, client)

    return serve


async def ask(addr, name: str) -> bytes:
    reader, writer = await asyncio.open_connection(
        *addr, ssl=unverified_client_context(), server_hostname=name
    )
    answer = await reader.read()
    writer.close()
    await writer.wait_closed()
    return answer


async def tls_server(path, answer: bytes):
    async def serve(reader, writer):
        writer.write(answer)
        await writer.drain()
        writer.close()

    context = server_context(credentials("m1", "manager"))
    return await asyncio.start_unix_server(serve, path, ssl=context)


async def test_the_server_name_selects_the_handler(tmp_path) -> None:
    one, two = str(tmp_path / "one"), str(tmp_path / "two")
    async with await tls_server(one, b"one"), await tls_server(two, b"two"):
        routes = {"one.test": relayed_to(one)}
        async with open_multiplexer("127.0.0.1", 0, routes, relayed_to(two)) as addr:
            assert await ask(addr, "one.test") == b"one"
            assert await ask(addr, "swarm-manager") == b"two"


async def test_large_data_passes_in_both_directions_with_half_close(tmp_path) -> None:
    path = str(tmp_path / "echo")

    async def echo_after_end(reader, writer):
        writer.write(await reader.read())
        writer.write_eof()
        await writer.drain()
        writer.close()

    # after the ClientHello any bytes are relayed
    data = HELLO + bytes(range(256)) * 20_000
    async with (
        await asyncio.start_unix_server(echo_after_end, path),
        open_multiplexer("127.0.0.1", 0, {}, relayed_to(path)) as addr,
    ):
        reader, writer = await asyncio.open_connection(*addr)
        writer.write(data)
        writer.write_eof()
        got = await reader.read()
        writer.close()
    assert got == data


async def test_hundreds_of_clients_can_connect_at_once(tmp_path) -> None:
    path = str(tmp_path / "echo")

    async def greet(reader, writer):
        writer.write(await reader.readexactly(1))
        await writer.drain()
        writer.close()

    async with (
        await asyncio.start_unix_server(greet, path, backlog=1024),
        open_multiplexer("127.0.0.1", 0, {}, relayed_to(path)) as addr,
    ):
        # while this connects nothing is accepted: what does not fit waits for seconds
        with contextlib.ExitStack() as stack:
            clients = [
                stack.enter_context(socket.create_connection(addr, timeout=0.5)) for _ in range(600)
            ]
            for client in clients:
                client.sendall(HELLO)
                client.setblocking(False)
            loop = asyncio.get_running_loop()
            answers = [await loop.sock_recv(client, 1) for client in clients]
    assert answers == [HELLO[:1]] * 600


async def test_a_client_hello_may_arrive_in_parts(tmp_path) -> None:
    path = str(tmp_path / "echo")

    async def echo(reader, writer):
        writer.write(await reader.readexactly(len(HELLO)))
        await writer.drain()
        writer.close()

    async with (
        await asyncio.start_unix_server(echo, path),
        open_multiplexer("127.0.0.1", 0, {}, relayed_to(path)) as addr,
    ):
        reader, writer = await asyncio.open_connection(*addr)
        for piece in (HELLO[:3], HELLO[3:40], HELLO[40:]):
            writer.write(piece)
            await writer.drain()
            await asyncio.sleep(0.01)  # lets the kernel deliver it by itself
        assert await reader.read() == HELLO
        writer.close()


@pytest.mark.parametrize("hello", [b"GET / HTTP/1.1\r\n\r\n", b"", b"\x16\x03\x01\x40\x00abc"])
async def test_connections_without_tls_are_closed(hello: bytes) -> None:
    async def never(connection, client):
        raise AssertionError("not reached")

    async with open_multiplexer("127.0.0.1", 0, {}, never) as addr:
        reader, writer = await asyncio.open_connection(*addr)
        writer.write(hello)
        writer.write_eof()
        with contextlib.suppress(ConnectionResetError):  # hung up on with bytes unread
            assert await reader.read() == b""
        writer.close()


async def test_a_failing_handler_does_not_affect_other_connections(tmp_path) -> None:
    path = str(tmp_path / "good")

    async def broken(connection, client):
        raise ZeroDivisionError

    async with (
        await tls_server(path, b"good"),
        open_multiplexer("127.0.0.1", 0, {"bad": broken}, relayed_to(path)) as addr,
    ):
        with pytest.raises((OSError, ssl.SSLError)):
            await ask(addr, "bad")
        assert await ask(addr, "good") == b"good"


async def test_the_end_of_the_context_ends_connections_and_frees_the_port(tmp_path) -> None:
    async def forever(connection, client):
        await asyncio.Event().wait()

    async with open_multiplexer("127.0.0.1", 0, {}, forever) as addr:
        reader, writer = await asyncio.open_connection(*addr)
        writer.write(HELLO)
        await asyncio.sleep(0.02)  # lets the connection be accepted
    with pytest.raises(ConnectionResetError):
        await reader.readexactly(1)
    writer.close()
    async with open_multiplexer(*addr, {}, forever):
        pass


@pytest.mark.parametrize("said", [0, 3, 40, None])
@in_virtual_time
async def test_clients_that_stop_halfway_are_disconnected(said: int | None) -> None:
    async def forever(connection, client):
        await asyncio.Event().wait()

    async with open_multiplexer("127.0.0.1", 0, {}, forever) as addr:
        reader, writer = await asyncio.open_connection(*addr)
        writer.write(HELLO[:said])
        with contextlib.suppress(ConnectionResetError):  # with bytes unread
            assert await reader.read() == b""
        assert asyncio.get_running_loop().time() <= (10.1 if said is not None else 20.1)
        writer.close()


async def test_a_port_in_use_is_reported() -> None:
    async def no_handler(connection, client):
        pass

    async with open_multiplexer("127.0.0.1", 0, {}, no_handler) as (host, port):
        with pytest.raises(FailedPrecondition, match=f"cannot listen on 127.0.0.1 port {port}"):
            async with open_multiplexer(host, port, {}, no_handler):
                pass


def _hello() -> bytes:
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = unverified_client_context().wrap_bio(incoming, outgoing, server_hostname="swarm-manager")
    with pytest.raises(ssl.SSLWantReadError):
        tls.do_handshake()
    return outgoing.read()


HELLO = _hello()


async def test_a_slow_reader_slows_the_sender_down(tmp_path) -> None:
    path = str(tmp_path / "slow")
    may_read = asyncio.Event()
    got = 0

    async def read_later(reader, writer):
        nonlocal got
        await may_read.wait()
        while data := await reader.read(1 << 20):
            got += len(data)
        writer.close()

    async with (
        await asyncio.start_unix_server(read_later, path),
        open_multiplexer("127.0.0.1", 0, {}, relayed_to(path)) as addr,
    ):
        client = socket.create_connection(addr)
        client.setblocking(False)
        loop = asyncio.get_running_loop()
        await loop.sock_sendall(client, HELLO)
        sent, refused = len(HELLO), 0
        while refused < 20 and sent < 100 << 20:
            try:
                sent += client.send(bytes(1 << 20))
                refused = 0
            except BlockingIOError:
                refused += 1
                await asyncio.sleep(0.01)  # time in which the front could read
        assert sent < 50 << 20  # what the kernel holds, not what the front would
        may_read.set()
        client.shutdown(socket.SHUT_WR)
        assert await loop.sock_recv(client, 1) == b""
        client.close()
    assert got == sent


async def test_an_aborted_connection_ends_the_other_one(tmp_path) -> None:
    path = str(tmp_path / "breaks")

    async def break_off(reader, writer):
        await reader.readexactly(len(HELLO))
        writer.transport.abort()

    async with (
        await asyncio.start_unix_server(break_off, path),
        open_multiplexer("127.0.0.1", 0, {}, relayed_to(path)) as addr,
    ):
        reader, writer = await asyncio.open_connection(*addr)
        writer.write(HELLO)
        assert await reader.read() == b""
        writer.close()
