"""The counts of queries, and the limit for TCP connections over real sockets."""

from __future__ import annotations

import asyncio
import contextlib
import random

from dnslib import DNSRecord

from cluster.model.network_counters import NameCounts
from cluster.network.names.dns_message import Query, parse_query
from cluster.network.names.dns_server import (
    MAX_TCP_PER_CLIENT,
    TCP_IDLE_S,
    DnsServer,
    TcpConnections,
)
from tests.support.virtual_time import in_virtual_time
from tests.unit.cluster.network.views import view

QUERY = b"\0\3abc"


async def echo(client: str, data: bytes) -> bytes:
    return client.encode() + data


@in_virtual_time
async def test_one_container_cannot_use_up_all_connections() -> None:
    server = await asyncio.start_server(TcpConnections(echo).serve, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]

    async def query(client: str) -> tuple[bytes, asyncio.StreamWriter]:
        """Send a query and keep the connection open."""
        reader, writer = await asyncio.open_connection("127.0.0.1", port, local_addr=(client, 0))
        writer.write(QUERY)
        with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
            size = int.from_bytes(await reader.readexactly(2), "big")
            return await reader.readexactly(size), writer
        return b"", writer

    async with server:
        greedy = [await query("127.0.0.2") for _ in range(MAX_TCP_PER_CLIENT + 5)]
        answers = [answer for answer, _ in greedy]
        assert answers == [b"127.0.0.2abc"] * MAX_TCP_PER_CLIENT + [b""] * 5
        modest = await query("127.0.0.3")
        assert modest[0] == b"127.0.0.3abc"
        await asyncio.sleep(TCP_IDLE_S + 1)  # idle connections are closed
        again = await query("127.0.0.2")
        assert again[0] == b"127.0.0.2abc"
        for _, writer in (*greedy, modest, again):
            writer.close()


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
