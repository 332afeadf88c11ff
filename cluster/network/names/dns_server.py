"""Resolves names for containers, on each network's gateway address in the network's namespace.

`cluster.network.netd_process` gives it each new view, `dns_records` has the names, and
`dns_forwarder` resolves external ones. Containers use the engine's own resolver, which forwards
unknown names from the container's namespace. So queries come from the address of the container in
this network, over UDP, and over TCP for long responses.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import random
import socket
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Final, cast

from cluster.log import log
from cluster.model.network_counters import NameCounts
from cluster.model.network_view import NodeView
from cluster.network import namespaces
from cluster.network.device_names import namespace_name
from cluster.network.names.dns_forwarder import Forwarder
from cluster.network.names.dns_message import (
    ANY,
    FORMERR,
    NOERROR,
    NOTIMP,
    NXDOMAIN,
    PTR,
    SERVFAIL,
    TCP_LIMIT_BYTES,
    Query,
    address_response,
    asked_for,
    error_response,
    negative_response,
    parse_query,
    pointer_response,
)
from cluster.network.names.dns_records import Directory, build_directory, look_up
from cluster.open_files import is_reserved
from cluster.task_group import TaskGroup

PORT: Final = 53
RECEIVE_BUFFER_BYTES: Final = 1 << 20
TCP_IDLE_S: Final = 10.0
MAX_TCP_PER_CLIENT: Final = 32
"""Each connection takes one of the open files of `stack-netd`, which all containers share."""

Responder = Callable[[str, bytes], Awaitable[bytes | None]]
"""Returns the response to a query of a client's address, None if the query is invalid."""


class _NameCounter:
    """Counts the queries in one network, as `NameCounts`."""

    def __init__(self) -> None:
        self.questions = self.unknown = self.forwarded = self.failed = 0


class DnsServer:
    """The resolver in all networks of the node; lives in the event loop."""

    def __init__(self, tasks: TaskGroup, rng: random.Random) -> None:
        self._tasks = tasks
        self._forwarder = Forwarder(rng)
        self._forwarding: set[asyncio.Task[None]] = set()
        self._directory = Directory()
        self._listeners: dict[tuple[str, str], _Listener] = {}  # by network and gateway
        self._offset = rng.getrandbits(16)
        self._counters: dict[str, _NameCounter] = {}  # by network ID

    async def update(self, view: NodeView) -> dict[str, str]:
        """Use a new view, and listen in exactly its networks.

        Returns:
            The reason for each network in which it cannot listen, by network ID.
        """
        self._directory = build_directory(view, self._directory)
        problems: dict[str, str] = {}
        wanted = {(network.id, network.gateway) for network in view.networks}
        wanted.update((n.id, n.ipv6.gateway) for n in view.networks if n.ipv6 is not None)
        for place, listener in list(self._listeners.items()):
            if place not in wanted or not listener.is_current():
                self._listeners.pop(place).close()
                if listener.network_id not in self._directory.zones:
                    self._counters.pop(listener.network_id, None)
        for network_id, gateway in sorted(wanted - self._listeners.keys()):
            listener = _Listener(network_id, gateway)
            try:
                await listener.open(self)
            except OSError as error:
                problems[network_id] = f"no names: {listener.gateway}:{PORT}: {error}"
                listener.close()
            else:
                self._listeners[network_id, gateway] = listener
        return problems

    @property
    def queries(self) -> int:
        """The number of queries in the current networks."""
        return sum(counter.questions for counter in self._counters.values())

    @property
    def counted(self) -> dict[str, NameCounts]:
        """The counts by network ID."""
        return {key: NameCounts(**vars(counter)) for key, counter in self._counters.items()}

    def close(self) -> None:
        """Stop listening."""
        for task in self._forwarding:
            task.cancel()
        for listener in self._listeners.values():
            listener.close()
        self._listeners.clear()

    def respond_over_udp(
        self, network_id: str, client: str, data: bytes, send: Callable[[bytes], None]
    ) -> None:
        """Send the response to a query over UDP, now or when an external resolver has responded."""
        query = parse_query(data)
        if query is None:
            return
        if response := self.respond(network_id, client, query, query.limit):
            send(response)
            return

        async def forward() -> None:
            try:
                send(await self._forward(network_id, client, data, query, over_tcp=False))
            except Exception:  # one query must not end the process
                log.exception("cannot forward a DNS query")

        task = self._tasks.create_task(forward())
        self._forwarding.add(task)
        task.add_done_callback(self._forwarding.discard)

    async def respond_over_tcp(self, network_id: str, client: str, data: bytes) -> bytes | None:
        """Return the response to a query over TCP, None if it is invalid."""
        query = parse_query(data)
        if query is None:
            return None
        response = self.respond(network_id, client, query, TCP_LIMIT_BYTES)
        return response or await self._forward(network_id, client, data, query, over_tcp=True)

    def respond(self, network_id: str, client: str, query: Query, limit: int) -> bytes | None:
        """Return the response to a query, None if the query must be forwarded."""
        directory = self._directory
        counter = self._counter(network_id)
        counter.questions += 1
        if not query.is_plain:
            return error_response(query, NOTIMP if query.flags & 0x7800 else FORMERR)
        found = look_up(directory, network_id, client, query.name)
        if found.exists:
            if found.pointer and query.kind in {PTR, ANY}:
                return pointer_response(query, found.pointer)
            if addresses := asked_for(query, found.addresses):
                return address_response(query, self._rotated(addresses), limit)
            return negative_response(query, NOERROR, directory.serial)
        if found.has_own_resolvers:  # after SERVFAIL the engine tries the next resolver
            return error_response(query, SERVFAIL)
        if found.may_forward:
            counter.forwarded += 1
            return None
        counter.unknown += 1
        return negative_response(query, NXDOMAIN, directory.serial)

    async def _forward(
        self, network_id: str, client: str, data: bytes, query: Query, *, over_tcp: bool
    ) -> bytes:
        counter = self._counter(network_id)
        response = await self._forwarder.forward(client, data, over_tcp=over_tcp)
        if response is None:
            counter.failed += 1
        return response or error_response(query, SERVFAIL)

    def _counter(self, network_id: str) -> _NameCounter:
        return self._counters.setdefault(network_id, _NameCounter())

    def _rotated(self, addresses: tuple[bytes, ...]) -> tuple[bytes, ...]:
        count = len(addresses)
        if count == 1:
            return addresses
        self._offset += 1
        start = self._offset % count
        return addresses[start:] + addresses[:start]


class TcpConnections:
    """The TCP connections in one network, with a limit for each client."""

    def __init__(self, respond: Responder) -> None:
        """Have `respond` handle the queries."""
        self._respond = respond
        self._open: Counter[str] = Counter()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve a connection until it ends or is idle; close it at once if there are too many."""
        client = writer.get_extra_info("peername")[0]
        descriptor = writer.get_extra_info("socket").fileno()
        self._open[client] += 1
        try:
            if self._open[client] <= MAX_TCP_PER_CLIENT and not is_reserved(descriptor):
                with contextlib.suppress(OSError, TimeoutError, asyncio.IncompleteReadError):
                    await self._serve(client, reader, writer)
        finally:
            self._open[client] -= 1
            if not self._open[client]:
                del self._open[client]
            writer.close()

    async def _serve(
        self, client: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        while True:
            async with asyncio.timeout(TCP_IDLE_S):
                size = int.from_bytes(await reader.readexactly(2), "big")
                data = await reader.readexactly(size)
            response = await self._respond(client, data)
            if response is None:
                return
            writer.write(len(response).to_bytes(2, "big") + response)
            async with asyncio.timeout(TCP_IDLE_S):
                await writer.drain()


class _Listener:
    """The UDP and TCP sockets at one gateway address of a network."""

    def __init__(self, network_id: str, gateway: str) -> None:
        self.network_id = network_id
        self.gateway = gateway
        self._namespace = namespace_name(network_id)
        self._identity = namespaces.identity(self._namespace)
        self._transport: asyncio.DatagramTransport | None = None
        self._server: asyncio.Server | None = None

    def is_current(self) -> bool:
        """Whether the sockets are still in the network's current namespace."""
        return self._identity == namespaces.identity(self._namespace)

    async def open(self, dns: DnsServer) -> None:
        family = socket.AF_INET6 if ":" in self.gateway else socket.AF_INET
        with namespaces.inside(self._namespace):
            datagrams = socket.socket(family, socket.SOCK_DGRAM)
            streams = socket.socket(family, socket.SOCK_STREAM)
        try:
            datagrams.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
            streams.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            for opened in (datagrams, streams):
                opened.setblocking(False)  # noqa: FBT003 - the socket's own signature
                opened.bind((self.gateway, PORT))
        except OSError:
            datagrams.close()
            streams.close()
            raise
        loop = asyncio.get_running_loop()
        self._transport, _ = await loop.create_datagram_endpoint(
            lambda: _Datagrams(dns, self.network_id), sock=datagrams
        )

        tcp = TcpConnections(functools.partial(dns.respond_over_tcp, self.network_id))
        self._server = await asyncio.start_server(tcp.serve, sock=streams)

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()
        if self._server is not None:
            self._server.close()


class _Datagrams(asyncio.DatagramProtocol):
    def __init__(self, dns: DnsServer, network_id: str) -> None:
        self._dns = dns
        self._network_id = network_id
        self._transport: asyncio.DatagramTransport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.DatagramTransport", transport)  # no subclass before 3.12

    def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
        assert self._transport is not None
        send = functools.partial(self._transport.sendto, addr=addr)
        self._dns.respond_over_udp(self._network_id, addr[0], data, send)
