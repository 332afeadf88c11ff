"""The counts of queries, and the resolver's limits, filled over real sockets."""

import asyncio
import contextlib
import functools
import itertools
import random
import socket
import tracemalloc
from collections.abc import AsyncIterator, Iterator

import pytest
from dnslib import RCODE, DNSRecord
from msgspec.structs import replace

from cluster.model.ids import ServiceId, TaskId
from cluster.model.messages.network_counters import NameCounts
from cluster.model.networks.network_view import ServiceEndpoint, TaskEndpoint
from cluster.network.names import dns_forwarder, dns_message, dns_server
from cluster.network.names.dns_forwarder import MAX_PENDING, Forwarder
from cluster.network.names.dns_message import Query, parse_query
from cluster.network.names.dns_server import MAX_TCP, MAX_TCP_PER_CLIENT, TCP_IDLE_S, DnsServer
from cluster.runtime.task_group import TaskGroup
from tests.support.open_file_limit import open_file_limit
from tests.support.virtual_time import in_virtual_time
from tests.unit.cluster.network.views import back, front, task, view

NETWORK = "front000"
MODEST, *GREEDY = (f"127.0.0.{number}" for number in range(2, 42))
QUESTION = bytes(DNSRecord.question("tasks.web").pack())
FRAMED = len(QUESTION).to_bytes(2, "big") + QUESTION


class Resolver:
    """The resolver of a network with containers of two stacks, each of its own service."""

    def __init__(self, dns: DnsServer, port: int, opened: contextlib.AsyncExitStack) -> None:
        self.dns, self._port, self._opened = dns, port, opened

    async def is_served(self, client: str) -> bool:
        """Send a query over TCP and keep the connection open."""
        place = "127.0.0.1", self._port
        reader, writer = await asyncio.open_connection(*place, local_addr=(client, 0))
        self._opened.callback(writer.close)
        writer.write(FRAMED)
        with contextlib.suppress(ConnectionError):
            return bool(await reader.read(1000))
        return False


@contextlib.asynccontextmanager
async def resolving() -> AsyncIterator[Resolver]:
    stacks = {MODEST: "modest"} | dict.fromkeys(GREEDY, "greedy")
    services = tuple(
        ServiceEndpoint(service_id=ServiceId(one), name="web", stack=stacks[one]) for one in stacks
    )
    task = functools.partial(TaskEndpoint, name="t", node_index=view().own_index, state="serving")
    tasks = tuple(task(task_id=TaskId(a), address=a, service_id=ServiceId(a)) for a in stacks)
    (network,) = (one for one in view().networks if one.id == NETWORK)
    async with asyncio.TaskGroup() as group, contextlib.AsyncExitStack() as opened:
        dns = opened.enter_context(contextlib.closing(DnsServer(group, random.Random(1))))
        network = replace(network, services=services, tasks=tasks)
        await dns.update(replace(view(), networks=(network,)))
        server = await asyncio.start_server(
            lambda *ends: group.create_task(dns.serve_tcp(NETWORK, *ends)), "127.0.0.1", 0
        )
        opened.callback(server.close)
        yield Resolver(dns, server.sockets[0].getsockname()[1], opened)


@pytest.fixture
def capped(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Cap open files and memory, and let no timeout make room."""
    monkeypatch.setattr(dns_server, "TCP_IDLE_S", 600)
    monkeypatch.setattr(dns_forwarder, "RESPONSE_TIMEOUT_S", 600)
    tracemalloc.start()
    with open_file_limit(4096):
        yield
    _, peak_bytes = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert peak_bytes < 64 << 20


@in_virtual_time
async def test_one_container_cannot_use_up_all_connections() -> None:
    async with resolving() as resolver:
        served = [await resolver.is_served(GREEDY[0]) for _ in range(MAX_TCP_PER_CLIENT + 5)]
        assert served == [True] * MAX_TCP_PER_CLIENT + [False] * 5
        assert await resolver.is_served(GREEDY[1])
        await asyncio.sleep(TCP_IDLE_S + 1)  # idle connections are closed
        assert await resolver.is_served(GREEDY[0])


@pytest.mark.slow
@pytest.mark.usefixtures("capped")
async def test_one_stack_cannot_use_up_all_connections() -> None:
    async with resolving() as resolver:
        served = [await resolver.is_served(GREEDY[n % len(GREEDY)]) for n in range(MAX_TCP + 5)]
        assert served == [True] * MAX_TCP + [False] * 5
        assert all([await resolver.is_served(MODEST) for _ in range(MAX_TCP_PER_CLIENT)])
        assert not await resolver.is_served(GREEDY[0])


@in_virtual_time
async def test_a_client_that_reads_no_responses_loses_its_connection() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
        client.connect(server.getsockname())
        accepted, _ = server.accept()
        accepted.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
        client.sendall(FRAMED * 300)
        async with resolving() as resolver:
            await resolver.dns.serve_tcp(NETWORK, *await asyncio.open_connection(sock=accepted))
        await asyncio.sleep(1)
        assert accepted.fileno() == -1


@pytest.mark.slow
@pytest.mark.usefixtures("capped")
async def test_unanswered_queries_of_one_stack_do_not_block_those_of_another(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    silent, known = (bytes(DNSRecord.question(f"{name}.test").pack()) for name in ("no", "yes"))
    failed, answered = asyncio.Queue[bytes](), asyncio.Queue[bytes]()
    with socket.socket(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as upstream:
        upstream.bind(("127.0.0.1", 0))
        monkeypatch.setattr(dns_forwarder, "PORT", upstream.getsockname()[1])
        monkeypatch.setattr(Forwarder, "servers", lambda _: ["127.0.0.1"])
        receive = functools.partial(asyncio.get_running_loop().sock_recvfrom, upstream, 512)
        async with asyncio.timeout(60), resolving() as resolver:
            ask = functools.partial(resolver.dns.respond_over_udp, NETWORK)
            for number in range(MAX_PENDING):
                ask(GREEDY[number % len(GREEDY)], silent, failed.put_nowait)
                await receive()
            ask(GREEDY[0], known, failed.put_nowait)
            ask(MODEST, known, answered.put_nowait)
            upstream.sendto(*await receive())
            assert await answered.get() == known
            for name in ("yes.test", "no.test"):  # the one above the limit, and the one replaced
                response = DNSRecord.parse(await failed.get())
                assert (response.q.qname, response.header.rcode) == (name, RCODE.SERVFAIL)
            assert failed.empty()


def query(name: str) -> Query:
    parsed = parse_query(bytes(DNSRecord.question(name).pack()))
    assert parsed is not None
    return parsed


async def test_queries_are_counted_by_network() -> None:
    async with asyncio.TaskGroup() as group:
        dns = DnsServer(group, random.Random(1))
        await dns.update(view())
        dns.respond("front000", "10.0.1.11", query("web"), 512)
        dns.respond("front000", "10.0.1.11", query("nobody"), 512)
        assert dns.respond("front000", "10.0.1.11", query("www.example.org"), 512) is None
        assert dns.counted == {"front000": NameCounts(questions=3, unknown=1, forwarded=1)}


class Asking:
    """A resolver that is asked as over UDP, and the number of queries that it has parsed."""

    def __init__(self, dns: DnsServer) -> None:
        self.dns = dns
        self.parses = 0
        self._identifiers = itertools.count()

    def parse(self, data: bytes) -> Query | None:
        self.parses += 1
        return parse_query(data)

    def addresses(self, name: str, client: str = "10.0.1.11", padding: bytes = b"") -> list[str]:
        question = DNSRecord.question(name)
        question.header.id = next(self._identifiers)
        sent: list[bytes] = []
        self.dns.respond_over_udp(NETWORK, client, bytes(question.pack()) + padding, sent.append)
        (response,) = map(DNSRecord.parse, sent)
        assert response.header.id == question.header.id
        return [str(record.rdata) for record in response.rr]


@pytest.fixture
async def asking(monkeypatch: pytest.MonkeyPatch) -> Asking:
    made = Asking(DnsServer(TaskGroup(), random.Random(1)))
    monkeypatch.setattr(dns_message, "parse_query", made.parse)
    await made.dns.update(view(front(), back()))
    return made


async def test_a_repeated_query_is_parsed_once_and_counted_each_time(asking: Asking) -> None:
    assert [asking.addresses("web") for _ in range(5)] == [["10.0.1.2"]] * 5
    assert asking.parses == 1
    assert [asking.addresses("nobody") for _ in range(2)] == [[], []]
    assert asking.dns.counted == {NETWORK: NameCounts(questions=7, unknown=2)}


async def test_addresses_take_turns_in_repeated_queries(asking: Asking) -> None:
    assert {asking.addresses("rr")[0] for _ in range(2)} == {"10.0.1.21", "10.0.1.22"}


async def test_a_container_never_gets_the_response_that_was_kept_for_another(
    asking: Asking,
) -> None:
    assert asking.addresses("db", client="10.0.1.31") == ["10.0.2.2"]
    assert asking.addresses("db", client="10.0.1.11") == []


async def test_a_new_view_replaces_the_kept_responses(asking: Asking) -> None:
    assert asking.addresses("rr.1") == ["10.0.1.21"]
    await asking.dns.update(view(front(task("rr.1", "10.0.1.25", 2, "rr"))))
    assert asking.addresses("rr.1") == ["10.0.1.25"]


async def test_the_number_and_the_size_of_kept_queries_are_limited(
    asking: Asking, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dns_server, "MAX_KEPT_RESPONSES", 2)
    for name in ("web", "Web", "WEB", "web"):
        asking.addresses(name)
    assert asking.parses == 4
    for _ in range(2):
        asking.addresses("web", padding=bytes(dns_message.PLAIN_LIMIT_BYTES))
    assert asking.parses == 6
