"""Which resolvers the host uses, and the limits for queries to them."""

import asyncio
import ipaddress
import os
import random
import socket
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from dnslib import RR, A, DNSRecord

from cluster.network.names import dns_forwarder
from cluster.network.names.dns_forwarder import (
    MAX_PENDING,
    MAX_PENDING_OF_CLIENT,
    MAX_SENT_OF_CLIENT,
    Forwarder,
    connected_socket,
    parse_resolv_conf,
)
from tests.support.open_file_limit import open_file_limit

Asked = asyncio.Task[bytes | None]


class Host:
    """A forwarder, and the socket of its only resolver, which responds when the test says so."""

    def __init__(self, directory: Path, tasks: asyncio.TaskGroup) -> None:
        self.tasks = tasks
        self.resolv_conf = directory / "resolv.conf"
        self.sockets: list[socket.socket] = []
        self.asked: list[Asked] = []
        self.resolver = self.listen("127.0.0.1")
        self.use("127.0.0.1")
        self.forwarder = Forwarder(random.Random(1), self.resolv_conf)

    def listen(self, address: str) -> socket.socket:
        opened = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        opened.bind((address, self.resolver.getsockname()[1] if self.sockets else 0))
        self.sockets.append(opened)
        return opened

    def use(self, *servers: str) -> None:
        self.resolv_conf.write_text("".join(f"nameserver {server}\n" for server in servers))
        os.utime(self.resolv_conf, (0, len(self.asked) + len(self.sockets)))

    def ask(self, name: str = "example.org", client: str = "10.0.0.1") -> Asked:
        self.asked.append(
            self.tasks.create_task(self.forwarder.forward("shop", client, query(name)))
        )
        return self.asked[-1]


@pytest.fixture
async def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Host]:
    async with asyncio.TaskGroup() as tasks:
        made = Host(tmp_path, tasks)
        monkeypatch.setattr(dns_forwarder, "PORT", made.resolver.getsockname()[1])
        monkeypatch.setattr(dns_forwarder, "RESPONSE_TIMEOUT_S", 60)
        yield made
        for task in made.asked:
            task.cancel()
    for opened in made.sockets:
        opened.close()


def query(name: str = "example.org") -> bytes:
    return b"\0\7" + bytes(DNSRecord.question(name).pack())[2:]


def with_address(asked: bytes, address: str) -> bytes:
    reply = DNSRecord.parse(asked).reply()
    reply.add_answer(RR(reply.q.qname, rdata=A(address), ttl=600))
    return bytes(reply.pack())


async def receive(resolver: socket.socket) -> tuple[bytes, Any]:
    async with asyncio.timeout(60):
        return await asyncio.get_running_loop().sock_recvfrom(resolver, 99)


def test_only_name_servers_are_read_from_resolv_conf() -> None:
    text = (
        "# one\nsearch example.org\nnameserver 192.0.2.1\nnameserver fe80::1%eth0\nnameserver x\n"
    )
    assert parse_resolv_conf(text) == ["192.0.2.1", "fe80::1%eth0"]


async def test_queries_to_silent_resolvers_are_limited(host: Host) -> None:
    asked = [host.ask(client=f"10.0.0.{n % 10}") for n in range(MAX_PENDING + 3)]
    assert [await task for task in asked[MAX_PENDING:]] == [None] * 3
    assert not any(task.done() for task in asked[:MAX_PENDING])
    assert await host.forwarder.forward("shop", "10.0.0.11", query(), over_tcp=True) is None


async def test_one_container_cannot_block_the_queries_of_others(host: Host) -> None:
    greedy = [host.ask() for _ in range(MAX_PENDING)]
    modest = host.ask("other.org", client="10.0.0.2")
    for _ in range(MAX_SENT_OF_CLIENT):
        await receive(host.resolver)
    host.resolver.sendto(*await receive(host.resolver))
    assert await modest == query("other.org")
    assert sum(task.done() for task in greedy) == MAX_PENDING * 3 // 4


async def test_queries_above_the_limit_are_sent_later_in_their_order(host: Host) -> None:
    names = [f"n{number}.org" for number in range(MAX_SENT_OF_CLIENT + 40)]
    asked = [host.ask(name) for name in names]
    for name, task in zip(names, asked, strict=True):
        host.resolver.sendto(*await receive(host.resolver))
        assert await task == query(name)


async def test_cancelled_queries_give_their_places_back(host: Host) -> None:
    asked = [host.ask() for _ in range(MAX_PENDING_OF_CLIENT)]
    for _ in range(MAX_SENT_OF_CLIENT):
        await receive(host.resolver)
    for task in asked:
        task.cancel()
    await asyncio.wait(asked)
    later = host.ask("later.org")
    host.resolver.sendto(*await receive(host.resolver))
    assert await later == query("later.org")


async def test_a_changed_resolver_gets_queries_whose_responses_were_cached(host: Host) -> None:
    second = host.listen("127.0.0.2")
    for resolver, address in ((host.resolver, "192.0.2.1"), (second, "192.0.2.2")):
        host.use(resolver.getsockname()[0])
        asked = host.ask()
        sent, client = await receive(resolver)
        resolver.sendto(with_address(sent, address), client)
        assert await asked == with_address(query(), address)
        cached = await host.ask()
        assert str(DNSRecord.parse(cached).a.rdata) == address


async def test_every_query_has_a_port_and_an_identifier_of_its_own(host: Host) -> None:
    ports, identifiers = set(), set()
    for _ in range(20):
        asked = host.ask()
        sent, client = await receive(host.resolver)
        ports.add(client[1])
        identifiers.add(sent[:2])
        host.resolver.sendto(sent, client)
        assert await asked == query()
    assert min(len(ports), len(identifiers)) > 15


@pytest.mark.parametrize(
    "right",
    [query()[2:], query("EXAMPLE.org")[2:], b"\x81\x85" + bytes(8)],
    ids=["the question", "another letter case", "an error without the question"],
)
async def test_a_response_to_another_query_is_ignored(host: Host, right: bytes) -> None:
    asked = host.ask()
    sent, client = await receive(host.resolver)
    for wrong in (
        b"",
        with_address(bytes([sent[0] ^ 1]) + sent[1:], "192.0.2.66"),
        sent[:2] + b"\x81\x80" + bytes(8),
        sent[:2] + query("other.org")[2:],
    ):
        host.resolver.sendto(wrong, client)
    host.resolver.sendto(sent[:2] + right, client)
    assert await asked == query()[:2] + right


async def test_a_query_without_a_response_goes_to_the_next_resolver(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dns_forwarder, "RESPONSE_TIMEOUT_S", 0.1)
    third = host.listen("127.0.0.3")  # the first is silent, and the second is missing
    host.use("127.0.0.1", "127.0.0.2", "127.0.0.3")
    assert await host.ask("unanswered.org") is None
    for resolver in (host.resolver, third):
        assert (await receive(resolver))[0][2:] == query("unanswered.org")[2:]
    asked = host.ask()
    await receive(host.resolver)
    monkeypatch.setattr(dns_forwarder, "RESPONSE_TIMEOUT_S", 60)
    third.sendto(*await receive(third))
    assert await asked == query()


async def test_queries_without_a_free_descriptor_fail_and_give_their_place_back(host: Host) -> None:
    assert host.forwarder.servers()
    with open_file_limit(3):
        for _ in range(MAX_PENDING + 1):
            assert await host.forwarder.forward("shop", "10.0.0.1", query()) is None
        assert await host.forwarder.forward("shop", "10.0.0.1", query(), over_tcp=True) is None
    host.ask()
    await receive(host.resolver)


def test_a_link_local_resolver_is_reached_through_its_interface() -> None:
    interfaces = [line.split() for line in Path("/proc/net/if_inet6").read_text().splitlines()]
    for address, index, _, scope, _, name in interfaces:
        if scope == "20":  # link-local
            with connected_socket(f"{ipaddress.IPv6Address(int(address, 16))}%{name}") as connected:
                assert connected.getpeername()[3] == int(index, 16)
            return
    pytest.skip("no interface has a link-local address")
