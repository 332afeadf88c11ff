"""Which resolvers the host uses, and the limits for queries to them."""

import asyncio
import functools
import ipaddress
import itertools
import os
import random
import resource
import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing, contextmanager
from pathlib import Path

import pytest

from cluster.network.names import dns_batch
from cluster.network.names.dns_batch import Query, connected_socket
from cluster.network.names.dns_forwarder import (
    CHECK_INTERVAL_S,
    MAX_CONCURRENT,
    MAX_PENDING,
    SHARES,
    Forwarder,
    parse_resolv_conf,
)
from cluster.network.names.dns_message import A, encode_name, encode_query

NOBODY = (b"\0\7", bytes(10), None)


def test_only_name_servers_are_read_from_resolv_conf() -> None:
    text = (
        "# one\nsearch example.org\nnameserver 192.0.2.1\nnameserver fe80::1%eth0\nnameserver x\n"
    )
    assert parse_resolv_conf(text) == ["192.0.2.1", "fe80::1%eth0"]


@asynccontextmanager
async def before_silent_resolvers(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[tuple[Forwarder, socket.socket]]:
    """A forwarder, and the socket of the only resolver that it knows."""
    resolv_conf = directory / "resolv.conf"
    resolv_conf.write_text("nameserver 127.0.0.1\n")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 0))
        silent.setblocking(False)
        monkeypatch.setattr(dns_batch, "PORT", silent.getsockname()[1])
        clock_s = functools.partial(next, itertools.count(0.0, CHECK_INTERVAL_S))
        with closing(Forwarder(random.Random(1), resolv_conf, clock_s)) as forwarder:
            yield forwarder, silent


async def test_queries_to_silent_resolvers_are_limited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with before_silent_resolvers(tmp_path, monkeypatch) as (forwarder, _):
        assert forwarder.servers()
        received = Received()
        for n in range(MAX_PENDING + 3):
            assert not received or n >= MAX_PENDING
            forwarder.submit(f"10.0.0.{n % 10}", [NOBODY], received.add)
        assert received == [(NOBODY[0], None)] * 3
        assert await forwarder.forward_over_tcp("10.0.0.11", bytes(12)) is None


async def test_one_container_cannot_block_the_queries_of_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with before_silent_resolvers(tmp_path, monkeypatch) as (forwarder, resolver):
        assert forwarder.servers()
        greedy, modest = Received(), Received()
        forwarder.submit("10.0.0.1", [NOBODY] * MAX_PENDING, greedy.add)
        assert len(greedy) == MAX_PENDING * 3 // 4
        forwarder.submit("10.0.0.2", [(b"\0\1", b"other" + bytes(8), None)], modest.add)
        while True:  # it does not wait until the other queries time out
            asked, address = await asyncio.get_running_loop().sock_recvfrom(resolver, 99)
            if b"other" in asked:
                resolver.sendto(asked, address)
                break
        await modest.wait(1)
        assert modest == [(b"\0\1", b"other" + bytes(8))]
        assert len(greedy) == MAX_PENDING * 3 // 4


async def test_queries_above_the_limit_are_queued(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All of them, in their order, also if there is no resolver any more."""
    loop = asyncio.get_running_loop()
    async with before_silent_resolvers(tmp_path, monkeypatch) as (forwarder, resolver):
        assert forwarder.servers()
        limit = MAX_CONCURRENT // SHARES
        queries, received = new_queries(limit + 40), Received()
        forwarder.submit("10.0.0.1", queries, received.add)
        answered = []
        for count in range(1, limit + 21):
            sent, client = await loop.sock_recvfrom(resolver, 99)
            resolver.sendto(sent, client)
            await received.wait(count)
            answered.append(sent[2:])
        assert answered == [rest for _, rest, _ in queries[: limit + 20]]
        (tmp_path / "resolv.conf").write_text("")
        sent, client = await loop.sock_recvfrom(resolver, 99)
        resolver.sendto(sent, client)
        await received.wait(limit + 22)


async def test_a_query_over_tcp_that_is_cancelled_in_the_queue_gives_its_place_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop = asyncio.get_running_loop()
    async with before_silent_resolvers(tmp_path, monkeypatch) as (forwarder, resolver):
        assert forwarder.servers()
        limit, received = MAX_CONCURRENT // SHARES, Received()
        forwarder.submit("10.0.0.1", new_queries(limit), received.add)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(forwarder.forward_over_tcp("10.0.0.1", bytes(20)), 0.001)
        for _ in range(limit):
            resolver.sendto(*await loop.sock_recvfrom(resolver, 99))
        await received.wait(limit)
        for _ in range(5):
            await asyncio.sleep(0)
        assert (forwarder._all.pending, forwarder._all.free) == (0, MAX_CONCURRENT)


async def test_a_changed_resolver_gets_queries_whose_responses_were_cached(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop = asyncio.get_running_loop()
    query = encode_query(7, encode_name(b"www.example.org"), A)
    async with before_silent_resolvers(tmp_path, monkeypatch) as (forwarder, first):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as second:
            second.bind(("127.0.0.2", first.getsockname()[1]))
            second.setblocking(False)

            async def resolve(resolver: socket.socket, address: str) -> bytes | None:
                received = Received()
                forwarder.submit("c", split, received.add)
                sent, client = await loop.sock_recvfrom(resolver, 99)
                record = b"\xc0\x0c\0\1\0\1\0\0\0\x3c\0\4" + socket.inet_aton(address)
                header = sent[:2] + b"\x81\x80\0\1\0\1\0\0\0\0"
                resolver.sendto(header + sent[12:] + record, client)
                await received.wait(1)
                return received[0][1]

            split = [(query[:2], query[2:], None)]
            assert forwarder.cached(split) == [None]
            response = await resolve(first, "192.0.2.1")
            assert response is not None
            assert forwarder.cached(split) == [response]
            (tmp_path / "resolv.conf").write_text("nameserver 127.0.0.2\n")
            assert forwarder.cached(split) == [None]
            response = await resolve(second, "192.0.2.2")
            assert response is not None
            assert response.endswith(socket.inet_aton("192.0.2.2"))


class Received(list[tuple[bytes, bytes | None]]):
    """The identifiers of queries with their responses."""

    def add(self, query: Query, response: bytes | None) -> None:
        self.append((query[0], response))

    async def wait(self, count: int) -> None:
        async with asyncio.timeout(60):
            while len(self) < count:
                await asyncio.sleep(0)


def new_queries(count: int) -> list[Query]:
    names = (encode_name(b"n%d.example.org" % number) for number in range(count))
    queries = (encode_query(number, name, A) for number, name in enumerate(names))
    return [(query[:2], query[2:], None) for query in queries]


async def test_every_batch_has_a_port_of_its_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also when sockets are reused, so that a forged response must guess the port each time."""
    loop, ports = asyncio.get_running_loop(), []
    async with before_silent_resolvers(tmp_path, monkeypatch) as (forwarder, resolver):
        for query in new_queries(20):
            assert forwarder.cached([query]) == [None]
            received = Received()
            forwarder.submit("10.0.0.1", [query], received.add)
            sent, client = await loop.sock_recvfrom(resolver, 99)
            ports.append(client[1])
            for response in (sent, b"forged response to the next query", b""):
                resolver.sendto(response, client)
            await received.wait(1)
            assert received == [(query[0], query[1])]
            # the port is closed to later responses
            resolver.sendto(sent, client)
    assert len(set(ports)) > 15


async def test_each_query_of_a_batch_gets_the_response_with_its_identifier(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop = asyncio.get_running_loop()
    async with before_silent_resolvers(tmp_path, monkeypatch) as (forwarder, resolver):
        assert forwarder.servers()
        queries, received = new_queries(8), Received()
        forwarder.submit("10.0.0.1", queries, received.add)
        sent = [await loop.sock_recvfrom(resolver, 99) for _ in queries]
        assert len({data[:2] for data, _ in sent}) == 8
        for data, client in reversed(sent):
            forged = bytes([data[0] ^ 1, data[1] ^ 1])
            while forged in {other[:2] for other, _ in sent}:
                forged = random.randbytes(2)
            resolver.sendto(forged + data[2:], client)
            resolver.sendto(data, client)
        await received.wait(8)
        assert received == [(identifier, rest) for identifier, rest, _ in reversed(queries)]


async def test_a_response_to_another_question_is_ignored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop = asyncio.get_running_loop()
    async with before_silent_resolvers(tmp_path, monkeypatch) as (forwarder, resolver):
        assert forwarder.servers()
        queries, received = new_queries(3), Received()
        forwarder.submit("10.0.0.1", queries, received.add)
        sent = [await loop.sock_recvfrom(resolver, 99) for _ in queries]
        refusal = b"\x81\x85" + bytes(8)  # some resolvers leave the question out of an error
        right = [sent[0][0][2:], sent[1][0][2:].upper(), refusal]
        for (data, client), response in zip(sent, right, strict=True):
            for forged in (b"\x81\x80" + bytes(8), encode_query(0, encode_name(b"other"), A)[2:]):
                resolver.sendto(data[:2] + forged, client)
            resolver.sendto(data[:2] + response, client)
        await received.wait(3)
        assert received == [
            (identifier, response)
            for (identifier, *_), response in zip(queries, right, strict=True)
        ]


async def test_only_queries_without_a_response_go_to_the_next_resolver(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dns_batch, "RESPONSE_TIMEOUT_S", 0.1)
    loop = asyncio.get_running_loop()
    async with before_silent_resolvers(tmp_path, monkeypatch) as (forwarder, first):
        text = "nameserver 127.0.0.1\nnameserver 127.0.0.2\nnameserver 127.0.0.3\n"
        (tmp_path / "resolv.conf").write_text(text)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as third:  # the second is missing
            third.bind(("127.0.0.3", first.getsockname()[1]))
            third.setblocking(False)
            assert forwarder.servers()
            queries, received = new_queries(3), Received()
            forwarder.submit("10.0.0.1", queries, received.add)
            sent, client = await loop.sock_recvfrom(first, 99)
            first.sendto(sent, client)
            async with asyncio.timeout(60):
                again = [await loop.sock_recvfrom(third, 99) for _ in range(2)]
            assert {data[2:] for data, _ in again} == {rest for _, rest, _ in queries[1:]}
            assert len(received) == 1
            third.sendto(*again[0])
            await received.wait(3)
            assert [response for _, response in received] == [sent[2:], again[0][0][2:], None]


@contextmanager
def no_free_descriptor() -> Iterator[None]:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    lowest = os.dup(0)
    os.close(lowest)
    resource.setrlimit(resource.RLIMIT_NOFILE, (lowest, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


async def test_queries_without_a_free_descriptor_fail_and_give_their_place_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with before_silent_resolvers(tmp_path, monkeypatch) as (forwarder, resolver):
        assert forwarder.servers()
        received = Received()
        with no_free_descriptor():
            for _ in range(MAX_PENDING + 1):
                forwarder.submit("10.0.0.1", [NOBODY], received.add)
            assert await forwarder.forward_over_tcp("10.0.0.1", bytes(12)) is None
        assert received == [(NOBODY[0], None)] * (MAX_PENDING + 1)
        forwarder.submit("10.0.0.1", [NOBODY], received.add)
        async with asyncio.timeout(60):
            await asyncio.get_running_loop().sock_recvfrom(resolver, 99)


def test_a_link_local_resolver_is_reached_through_its_interface() -> None:
    interfaces = [line.split() for line in Path("/proc/net/if_inet6").read_text().splitlines()]
    for address, index, _, scope, _, name in interfaces:
        if scope == "20":  # link-local
            with connected_socket(f"{ipaddress.IPv6Address(int(address, 16))}%{name}") as connected:
                assert connected.getpeername()[3] == int(index, 16)
            return
    pytest.skip("no interface has a link-local address")
