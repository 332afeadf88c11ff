"""Responds to a task's DNS queries in its own network namespace, before the engine's resolver does.

Containers send their queries to the engine's resolver, 127.0.0.11, which forwards those for names
of the cluster to `dns_server`. Each forwarded query costs the engine a new connection. So a
`ContainerResolver` gets the queries first (`resolver_redirect`). It responds if `dns_server` knows
the name or may forward it, and relays all other queries to the engine's resolver.

This is a shortcut that may be missing. Queries over TCP, plain containers, and tasks that are also
in networks of the engine, whose names only the engine knows, are left to the engine's resolver. So
are all containers while this process does not run.
"""

from __future__ import annotations

import array
import asyncio
import contextlib
import errno
import fcntl
import functools
import ipaddress
import random
import socket
import struct
from collections.abc import Mapping, Sequence
from typing import Final, Protocol

import msgspec

from cluster.log import log
from cluster.model.network_view import SEARCH_DOMAIN
from cluster.network import namespaces
from cluster.network.names.dns_batch import Query as ForwardedQuery
from cluster.network.names.dns_forwarder import Forwarder
from cluster.network.names.dns_message import (
    SERVFAIL,
    A,
    Query,
    encode_name,
    encode_query,
    error_response,
    parse_query,
)
from cluster.network.names.resolver_redirect import (
    DNS_PORT,
    ENGINE_RESOLVER,
    Redirect,
    RedirectUnsupported,
)
from cluster.network.names.udp_queries import UdpQuery
from cluster.open_files import is_reserved
from cluster.task_group import TaskGroup

MAX_QUERY_BYTES: Final = 4096
BATCH: Final = 8
"""Queries of one container that are handled before those of the others."""

RELAY_COST: Final = 3
"""How many more responses take as long as relaying a query."""

MAX_KNOWN: Final = 128
MAX_RELAYED: Final = 256
"""Queries of one container that wait for the engine."""

MAX_IDLE: Final = 4
"""Open connections to a container's engine resolver, until the next view."""

RELAY_TIMEOUT_S: Final = 10.0
PROBE_TIMEOUT_S: Final = 2.0
CHECK_INTERVAL_S: Final = 1.0
"""How often a container in use is checked for networks of the engine."""

GATEWAY_BRIDGE: Final = "docker_gwbridge"
"""The engine's network for the way out of containers. It has no names."""

SIOCGIFCONF, SIOCGIFADDR, SIOCGIFNETMASK = 0x8912, 0x8915, 0x891B
INTERFACE_BYTES: Final = 16 + 3 * struct.calcsize("P")  # struct ifreq
MAX_INTERFACES: Final = 64

Place = tuple[str, str]
"""A network's ID and the address of a container in it."""


class Decision(msgspec.Struct, frozen=True):
    """What to do with a query.

    `responses` are taken in turn, without their identifiers; they are valid until the next view
    if `is_fixed`. Without any, the query is for an external name.
    """

    responses: tuple[bytes, ...] = ()
    is_fixed: bool = True
    is_unknown: bool = False


EXTERNAL: Final = Decision()


class NameCounter:
    """Counts the queries in one network, as `cluster.model.network_counters.NameCounts`."""

    def __init__(self) -> None:
        self.questions = self.unknown = self.forwarded = self.failed = 0


class Names(Protocol):
    """The names of the node's networks."""

    def decide(self, place: Place, query: Query) -> Decision | None:
        """Decide what to do with a query; None to relay it to the engine's resolver."""

    def counter(self, network_id: str) -> NameCounter:
        """Return the counter of a network."""


class ContainerResolvers:
    """The resolvers of all tasks on the node; lives in the event loop."""

    def __init__(
        self, names: Names, forwarder: Forwarder, tasks: TaskGroup, rng: random.Random
    ) -> None:
        self._names = names
        self._forwarder = forwarder
        self._tasks = tasks
        self._rng = rng
        self._resolvers: dict[str, ContainerResolver] = {}
        self._opening: dict[str, asyncio.Task[None]] = {}
        self._probes: dict[bytes, Place | None] = {}
        self._is_supported = True

    def update(self, sandboxes: Mapping[str, frozenset[str]]) -> None:
        """Have resolvers for exactly these containers, as far as that is possible.

        `sandboxes` are addresses in networks of the cluster, by path of the network namespace.
        """
        self.retain(sandboxes)
        for sandbox, addresses in sandboxes.items():
            resolver = self._resolvers.get(sandbox)
            if resolver is not None:
                resolver.refresh(addresses)
                if resolver.is_replaceable:
                    self._resolvers.pop(sandbox).close()
            elif self._is_supported and sandbox not in self._opening:
                opening = self._tasks.create_task(self._open(sandbox, addresses))
                self._opening[sandbox] = opening
                # not in the task, which may be cancelled before it begins
                opening.add_done_callback(functools.partial(self._forget_opening, sandbox))

    def retain(self, sandboxes: Mapping[str, object]) -> None:
        """Close the resolvers of all other containers, whose namespaces end only after that."""
        for sandbox in self._resolvers.keys() - sandboxes.keys():
            self._resolvers.pop(sandbox).close()
        for sandbox in self._opening.keys() - sandboxes.keys():
            self._opening[sandbox].cancel()

    def close(self) -> None:
        """Close all resolvers."""
        self.retain({})

    def is_probe(self, name: bytes, place: Place) -> bool:
        """Return whether a forwarded query is one of `_locate`, and note where it came from."""
        if name not in self._probes:
            return False
        self._probes[name] = place
        return True

    async def _open(self, sandbox: str, addresses: frozenset[str]) -> None:
        try:
            place = await self._locate(sandbox, addresses)
            if place is not None:
                turn = self._rng.getrandbits(16)
                self._resolvers[sandbox] = ContainerResolver(
                    self._names, self._forwarder, sandbox, place, addresses, turn
                )
        except RedirectUnsupported as error:
            self._is_supported = False
            log.info("names are resolved through the engine only", reason=str(error))
        except OSError as error:  # the container has not started yet, or has ended
            log.debug("no resolver in a container yet", sandbox=sandbox, reason=str(error))
        except Exception:  # names resolve without it
            log.exception("cannot respond to DNS queries in a container", sandbox=sandbox)

    def _forget_opening(self, sandbox: str, _: asyncio.Task[None]) -> None:
        del self._opening[sandbox]

    async def _locate(self, sandbox: str, addresses: frozenset[str]) -> Place | None:
        """Return the place from which the engine forwards a container's queries to this process.

        None if it does not, or if the container is in networks of the engine, too.
        """
        with namespaces.inside(sandbox):
            inside = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        with inside:
            if is_in_other_networks(inside, addresses):
                return None
        name = f"{self._rng.getrandbits(64):016x}.{SEARCH_DOMAIN}".encode()
        self._probes[name] = None
        try:
            with connect_to_engine(sandbox) or contextlib.nullcontext() as connected:
                if connected is not None:
                    responded = asyncio.Event()
                    query = encode_query(self._rng.getrandbits(16), encode_name(name), A)
                    queries = self._forwarder.queries
                    sent = queries.send(
                        connected, query, PROBE_TIMEOUT_S, lambda _: responded.set()
                    )
                    try:
                        await responded.wait()
                    finally:
                        queries.cancel(sent)
        finally:
            place = self._probes.pop(name)
        return place if place is not None and place[1] in addresses else None


class ContainerResolver:
    """The resolver in one container's namespace."""

    def __init__(
        self,
        names: Names,
        forwarder: Forwarder,
        sandbox: str,
        place: Place,
        addresses: frozenset[str],
        turn: int,
    ) -> None:
        """Get the queries of the container whose network namespace is at `sandbox` from now on.

        The engine forwards its queries from `place`. `addresses` are its own in networks of the
        cluster. `turn`, a random number, selects which of several tasks comes first.

        Raises:
            OSError: the namespace does not exist any more, or the kernel cannot redirect queries.
        """
        self._names = names
        self._forwarder = forwarder
        self._sandbox = sandbox
        self._place = place
        self._addresses = addresses
        self._counter = names.counter(place[0])
        self._known: dict[bytes, Decision] = {}
        self._turn = turn
        self._forwarded = 0  # queries that wait for external resolvers
        self._relayed: dict[socket.socket, UdpQuery] = {}
        self._idle: list[socket.socket] = []
        self._is_in_other_networks = False
        self._loop = asyncio.get_running_loop()
        self._check_at = self._loop.time() + CHECK_INTERVAL_S
        with namespaces.inside(sandbox):
            self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
            try:
                if is_reserved(self._socket.fileno()):
                    raise OSError(errno.EMFILE, "too many open files")
                self._socket.bind((ENGINE_RESOLVER, 0))
                self._redirect = Redirect(self._socket.getsockname()[1])
            except OSError:
                self._socket.close()
                raise
        self._loop.add_reader(self._socket, self._read)

    def refresh(self, addresses: frozenset[str]) -> None:
        """Use a new view."""
        self._addresses = addresses
        self._known.clear()
        self._drop_idle()
        self._counter = self._names.counter(self._place[0])

    @property
    def is_replaceable(self) -> bool:
        """Whether the engine's resolver should get the queries again, and can without a loss."""
        return self._is_in_other_networks and not (self._forwarded or self._relayed)

    def close(self) -> None:
        """Leave the queries to the engine's resolver."""
        self._redirect.close()
        self._loop.remove_reader(self._socket)
        self._socket.close()
        for connected, query in self._relayed.items():
            self._forwarder.queries.cancel(query)
            connected.close()
        self._drop_idle()

    def _read(self) -> None:
        if self._loop.time() >= self._check_at:
            self._check_at = self._loop.time() + CHECK_INTERVAL_S
            self._is_in_other_networks = is_in_other_networks(self._socket, self._addresses)
        external: list[ForwardedQuery] = []
        budget = BATCH
        while budget > 0:
            budget -= 1
            try:
                data, client = self._socket.recvfrom(MAX_QUERY_BYTES)
            except OSError:  # none is left
                break
            rest = data[2:]
            decision = self._known.get(rest) or self._decide(data)
            if decision is None or self._is_in_other_networks:
                self._relay(data, client)
                budget -= RELAY_COST
                continue
            self._counter.questions += 1
            if decision.responses:
                self._counter.unknown += decision.is_unknown
                response = decision.responses[self._turn % len(decision.responses)]
                self._turn += len(decision.responses) > 1  # not for AAAA, which comes with each A
                self._send(data[:2] + response, client)
            else:
                external.append((data[:2], rest, client))
        if external:
            self._forward(external)

    def _decide(self, data: bytes) -> Decision | None:
        query = parse_query(data)
        decision = self._names.decide(self._place, query) if query else None
        if decision is not None and decision.is_fixed and decision.responses:
            self._remember(data[2:], decision)
        return decision

    def _remember(self, rest: bytes, decision: Decision) -> None:
        if len(self._known) >= MAX_KNOWN:
            self._known.clear()
        self._known[rest] = decision

    def _relay(self, data: bytes, client: tuple[str, int]) -> None:
        """Let the engine's resolver respond, through a socket that may have been used before."""
        is_used = bool(self._idle)
        connected = self._idle.pop() if is_used else connect_to_engine(self._sandbox)

        def respond(response: bytes | None) -> None:
            assert connected is not None
            self._relayed.pop(connected)
            if response is not None and len(self._idle) < MAX_IDLE:
                self._idle.append(connected)
            else:
                connected.close()
            if response is None and is_used:  # a restarted engine listens on another port
                self._drop_idle()
                self._relay(data, client)
            else:
                self._send(response or failure(data), client)

        if connected is not None and len(self._relayed) < MAX_RELAYED:
            with contextlib.suppress(OSError):
                self._relayed[connected] = self._forwarder.queries.send(
                    connected, data, RELAY_TIMEOUT_S, respond
                )
                return
        if connected is not None:
            connected.close()
        self._send(failure(data), client)

    def _drop_idle(self) -> None:
        for connected in self._idle:
            connected.close()
        self._idle.clear()

    def _forward(self, queries: Sequence[ForwardedQuery]) -> None:
        """Respond to queries for external names."""
        new = []
        for query, response in zip(queries, self._forwarder.cached(queries), strict=True):
            if response is None:
                new.append(query)
            else:
                self._remember(query[1], EXTERNAL)  # only here, since most names are asked once
                self._send(query[0] + response, query[2])
        self._counter.forwarded += len(new)
        self._forwarded += len(new)
        if new:
            self._forwarder.submit(self._place[1], new, self._receive)

    def _receive(self, query: ForwardedQuery, response: bytes | None) -> None:
        """Send a response to a forwarded query, also after `close`, when that does nothing."""
        self._forwarded -= 1
        identifier, rest, client = query
        if response is None:
            self._counter.failed += 1
            self._send(failure(identifier + rest), client)
        else:
            self._send(identifier + response, client)

    def _send(self, response: bytes, client: tuple[str, int]) -> None:
        if response:
            try:  # noqa: SIM105 - `suppress` takes as long as a third of this function
                self._socket.sendto(response, client)
            except OSError:  # as lost: the client sends its query again
                pass


def connect_to_engine(sandbox: str) -> socket.socket | None:
    """Return a socket connected with the engine's resolver in a container, None if that fails."""
    try:
        with namespaces.inside(sandbox):
            connected = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    except OSError:
        return None
    try:
        if not is_reserved(connected.fileno()):
            connected.bind((ENGINE_RESOLVER, 0))  # the source that is not redirected
            connected.connect((ENGINE_RESOLVER, DNS_PORT))
            return connected
    except OSError:
        pass
    connected.close()
    return None


def is_in_other_networks(inside: socket.socket, addresses: frozenset[str]) -> bool:
    """Return whether the namespace of a socket has IPv4 addresses of the engine's own networks.

    `addresses` are the container's in networks of the cluster.
    """
    buffer = array.array("B", bytes(MAX_INTERFACES * INTERFACE_BYTES))
    request = struct.pack("iP", len(buffer), buffer.buffer_info()[0])
    (size,) = struct.unpack_from("i", fcntl.ioctl(inside, SIOCGIFCONF, request))
    found = {
        socket.inet_ntoa(buffer[start + 20 : start + 24].tobytes())
        for start in range(0, size, INTERFACE_BYTES)
    }
    others = {address for address in found - addresses if not address.startswith("127.")}
    if not others:
        return False
    bridge = _gateway_bridge()
    return bridge is None or any(ipaddress.IPv4Address(other) not in bridge for other in others)


def _gateway_bridge() -> ipaddress.IPv4Network | None:
    """Return the subnet of `GATEWAY_BRIDGE` on the host, None if there is none."""
    request = struct.pack(f"{INTERFACE_BYTES}s", GATEWAY_BRIDGE.encode())
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as on_host:
        try:
            address, mask = (
                socket.inet_ntoa(fcntl.ioctl(on_host, number, request)[20:24])
                for number in (SIOCGIFADDR, SIOCGIFNETMASK)
            )
        except OSError:
            return None
    return ipaddress.IPv4Network(f"{address}/{mask}", strict=False)


def failure(data: bytes) -> bytes:
    """Return the response that a query has failed, b"" if it is invalid."""
    query = parse_query(data)
    return error_response(query, SERVFAIL) if query else b""
