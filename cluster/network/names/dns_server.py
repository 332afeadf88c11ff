"""Resolves names for containers, on each network's gateway address in the network's namespace.

`cluster.network.netd_process` gives it each new view, `dns_records` has the names, and
`dns_forwarder` resolves external ones. Containers use the engine's own resolver, which forwards
unknown names from the container's namespace. So queries come from the address of the container in
this network, over UDP, and over TCP for long responses.

A container repeats its queries, as it may cache nothing. So a response over UDP is kept until the
next view, unless it has several addresses, which take turns.
"""

import asyncio
import contextlib
import functools
import random
import socket
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from typing import Final
from weakref import WeakValueDictionary

from cluster.model.messages.network_counters import NameCounts
from cluster.model.networks.network_view import NodeView
from cluster.network.device_names import namespace_name
from cluster.network.kernel import namespaces
from cluster.network.names import dns_message
from cluster.network.names.dns_forwarder import MAX_DATAGRAM_BYTES, Forwarder
from cluster.network.names.dns_message import IDENTIFIER_BYTES
from cluster.network.names.dns_records import Directory, build_directory, look_up
from cluster.network.shares import Shares
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, listen
from cluster.system.open_files import is_reserved

PORT: Final = 53
RECEIVE_BUFFER_BYTES: Final = 1 << 20
TCP_IDLE_S: Final = 10.0
MAX_TCP: Final = 1024
MAX_TCP_PER_CLIENT: Final = 32
"""Each connection takes one of the open files of `stack-netd`, which all containers share."""

MAX_TCP_QUERY_BYTES: Final = 4096
"""A query has one name of at most 255 bytes and some options, so this is far more than enough."""

QUERIES_PER_TURN: Final = 16
"""A turn of the event loop costs more than a response. Other networks wait for this many."""

MAX_KEPT_RESPONSES: Final = 1024
"""Only those to queries of at most 512 bytes are kept, so all of them take less than 2 MiB."""

_Place = tuple[str, str, tuple[int, int]]
"""A network's ID, one of its gateway addresses, and the identity of its namespace."""


class DnsServer:
    """The resolver in all networks of the node; lives in the event loop."""

    def __init__(self, tasks: TaskGroup, rng: random.Random) -> None:
        self._tasks = tasks
        self._forwarder = Forwarder(rng)
        self._forwarding: set[asyncio.Task[None]] = set()
        self._connections = Shares()
        self._of_clients: WeakValueDictionary[tuple[str, str], Shares] = WeakValueDictionary()
        self._directory = Directory()
        self._kept: dict[tuple[str, str, bytes], bytes] = {}
        """Responses from the directory by network ID, client and query, without identifiers."""
        self._listeners: dict[_Place, contextlib.ExitStack] = {}
        self._offset = rng.getrandbits(16)
        self._counters: defaultdict[str, Counter[str]] = defaultdict(Counter)
        """The members of `NameCounts`, by network ID."""

    async def update(self, view: NodeView) -> dict[str, str]:
        """Use a new view, and listen in exactly its networks.

        Returns:
            The reason for each network in which it cannot listen, by network ID.
        """
        self._directory = build_directory(view, self._directory)
        self._kept.clear()
        problems: dict[str, str] = {}
        gateways = {(network.id, network.gateway) for network in view.networks}
        for network in view.networks:
            if network.ipv6 is not None:
                gateways.add((network.id, network.ipv6.gateway))
        wanted = {
            (network_id, gateway, namespaces.identity(namespace_name(network_id)))
            for network_id, gateway in gateways
        }
        for place in self._listeners.keys() - wanted:
            self._listeners.pop(place).close()
        for network_id in self._counters.keys() - self._directory.zones.keys():
            del self._counters[network_id]
        for place in sorted(wanted - self._listeners.keys()):
            network_id, gateway, _ = place
            try:
                self._listeners[place] = await self._listen(network_id, gateway)
            except OSError as error:
                problems[network_id] = f"cannot serve DNS on {gateway}:{PORT}: {error}"
        return problems

    async def _listen(self, network_id: str, gateway: str) -> contextlib.ExitStack:
        """Serve UDP and TCP at a gateway address of a network, until the result is closed."""
        family = socket.AF_INET6 if ":" in gateway else socket.AF_INET
        with contextlib.ExitStack() as opened:
            with namespaces.inside(namespace_name(network_id)):
                datagrams = opened.enter_context(socket.socket(family, socket.SOCK_DGRAM))
                streams = opened.enter_context(socket.socket(family, socket.SOCK_STREAM))
            datagrams.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
            # The address is shared with `stand_in`. Datagrams go to the socket that was bound last.
            streams.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
            for listener in (datagrams, streams):
                listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                listener.bind((gateway, PORT))
            opened.enter_context(self.serving_udp(datagrams, network_id))
            server = await self.serving_tcp(streams, network_id)
            opened.callback(server.close)
            return opened.pop_all()

    async def serving_tcp(self, listener: socket.socket, network_id: str) -> asyncio.Server:
        """Serve on a bound socket, until the result is closed.

        Connections inherit small buffers from it, so a client that sends much, or reads nothing,
        fills neither the memory of this process nor the kernel's.
        """
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, MAX_TCP_QUERY_BYTES)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, MAX_TCP_QUERY_BYTES)
        serve = functools.partial(self.serve_tcp, network_id)
        return await listen(asyncio.start_server, serve, sock=listener, limit=MAX_TCP_QUERY_BYTES)

    @contextlib.contextmanager
    def serving_udp(
        self, listener: socket.socket, network_id: str, client: str = ""
    ) -> Iterator[None]:
        """Respond on a bound socket; with `client`, as if all queries came from that address."""

        def send(address: tuple[str, int], response: bytes) -> None:
            with contextlib.suppress(OSError):  # the client asks again
                listener.sendto(response, socket.MSG_DONTWAIT, address)

        def receive() -> None:
            with contextlib.suppress(OSError):  # no more queries wait
                for _ in range(QUERIES_PER_TURN):
                    data, sender = listener.recvfrom(MAX_DATAGRAM_BYTES, socket.MSG_DONTWAIT)
                    reply = functools.partial(send, sender)
                    self.respond_over_udp(network_id, client or sender[0], data, reply)

        loop = asyncio.get_running_loop()
        loop.add_reader(listener, receive)
        try:
            yield
        finally:
            loop.remove_reader(listener)

    @property
    def queries(self) -> int:
        """The number of queries in the current networks."""
        return sum(counter["questions"] for counter in self._counters.values())

    @property
    def counted(self) -> dict[str, NameCounts]:
        """The counts by network ID."""
        return {key: NameCounts(**counter) for key, counter in self._counters.items()}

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
        key = (network_id, client, data[IDENTIFIER_BYTES:])
        if kept := self._kept.get(key):
            send(data[:IDENTIFIER_BYTES] + kept)
            self._counters[network_id]["questions"] += 1
            return
        query = dns_message.parse_query(data)
        if query is None:
            return
        if response := self.respond(network_id, client, query, query.limit):
            send(response)
            if len(data) <= dns_message.PLAIN_LIMIT_BYTES and dns_message.is_single(response):
                if len(self._kept) >= MAX_KEPT_RESPONSES:
                    self._kept.clear()
                self._kept[key] = response[IDENTIFIER_BYTES:]
            return

        async def forward() -> None:
            try:
                send(await self._forward(network_id, client, data, query, over_tcp=False))
            except Exception:  # one query must not end the process
                log.exception("cannot forward a DNS query")

        task = self._tasks.create_task(forward())
        self._forwarding.add(task)
        task.add_done_callback(self._forwarding.discard)

    async def serve_tcp(
        self, network_id: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Serve a connection until it ends or is idle; close it at once if there are too many."""
        client = writer.get_extra_info("peername")[0]
        stack = self._stack_of(network_id, client)
        own = self._of_clients.setdefault((network_id, client), Shares())
        limit = 0 if is_reserved(writer.get_extra_info("socket").fileno()) else MAX_TCP
        writer.transport.set_write_buffer_limits(0)  # `drain` leaves nothing for `abort` to drop
        try:
            async with own.place(stack, MAX_TCP_PER_CLIENT), self._connections.place(stack, limit):
                await self._respond_over_tcp(network_id, client, reader, writer)
        except OSError, asyncio.IncompleteReadError:
            pass
        finally:
            writer.transport.abort()  # `close` would wait forever for a client that does not read

    async def _respond_over_tcp(
        self, network: str, client: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        while True:
            async with asyncio.timeout(TCP_IDLE_S):
                await writer.drain()
                size = int.from_bytes(await reader.readexactly(2), "big")
                if size > MAX_TCP_QUERY_BYTES:
                    return
                data = await reader.readexactly(size)
            if (query := dns_message.parse_query(data)) is None:
                return
            response = self.respond(network, client, query, dns_message.TCP_LIMIT_BYTES)
            response = response or await self._forward(network, client, data, query, over_tcp=True)
            writer.write(len(response).to_bytes(2, "big") + response)
            await asyncio.sleep(0)  # nothing above yields while queries are buffered

    def respond(
        self, network_id: str, client: str, query: dns_message.Query, limit: int
    ) -> bytes | None:
        """Return the response to a query, None if the query must be forwarded."""
        directory = self._directory
        counter = self._counters[network_id]
        counter["questions"] += 1
        if not query.is_plain:
            has_other_opcode = query.flags & dns_message.OPCODE_MASK
            code = dns_message.NOTIMP if has_other_opcode else dns_message.FORMERR
            return dns_message.error_response(query, code)
        found = look_up(directory, network_id, client, query.name)
        if found.exists:
            if found.pointer and query.kind in {dns_message.PTR, dns_message.ANY}:
                return dns_message.pointer_response(query, found.pointer)
            if addresses := dns_message.asked_for(query, found.addresses):
                return dns_message.address_response(query, self._rotated(addresses), limit)
            return dns_message.negative_response(query, dns_message.NOERROR, directory.serial)
        if found.has_own_resolvers:  # after SERVFAIL the engine tries the next resolver
            return dns_message.error_response(query, dns_message.SERVFAIL)
        if found.may_forward:
            counter["forwarded"] += 1
            return None
        counter["unknown"] += 1
        return dns_message.negative_response(query, dns_message.NXDOMAIN, directory.serial)

    async def _forward(
        self, network_id: str, client: str, data: bytes, query: dns_message.Query, *, over_tcp: bool
    ) -> bytes:
        counter = self._counters[network_id]
        stack = self._stack_of(network_id, client)
        response = await self._forwarder.forward(stack, client, data, over_tcp=over_tcp)
        if response is None:
            counter["failed"] += 1
        return response or dns_message.error_response(query, dns_message.SERVFAIL)

    def _stack_of(self, network_id: str, client: str) -> str:
        """Return the stack whose share of the limits a client uses, or else its network's ID."""
        known = self._directory.clients.get((network_id, client))
        return (known.stack if known else "") or network_id

    def _rotated(self, addresses: tuple[bytes, ...]) -> tuple[bytes, ...]:
        """Return the addresses starting at another one with each call, for round-robin."""
        count = len(addresses)
        if count == 1:
            return addresses
        self._offset += 1
        start = self._offset % count
        return addresses[start:] + addresses[:start]
