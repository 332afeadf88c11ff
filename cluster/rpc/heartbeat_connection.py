"""Exchanges heartbeats over a TLS connection of their own, in a tenth of the time of gRPC.

`cluster.rpc.multiplexer` passes connections with this server name to a `HeartbeatServer`, and
`cluster.rpc.channel` has a `HeartbeatConnection`. The leader sends each node a key in its session.
A heartbeat is that key, and the response says when to send the next one. The leader closes the
connection if it does not know the key. If there is a problem, the node sends the heartbeat through
gRPC, whose error says what is wrong.

A node that sends a heartbeat every second reads the response only just before it sends the next
heartbeat, because waking up costs its host more than the exchange itself. A missing response is
noticed at the same time as if the node had waited for it.

The leader of a quiet Raft group sends its heartbeats to the other managers in the same way, with a
key from each of them (`cluster.replication.repeats`).
"""

import asyncio
import itertools
import socket
import ssl
from collections.abc import Callable
from typing import Final

from cluster.ca.credentials import NodeCredentials
from cluster.ca.identity import identity_of
from cluster.errors import ClusterError
from cluster.model.units import SECOND_NS
from cluster.rpc.connection_limit import STALLED_HANDSHAKE_BYTES, UnauthenticatedClient
from cluster.rpc.settings import HEARTBEAT_SERVER_NAME
from cluster.rpc.tls_context import client_context, server_context
from cluster.runtime.task_group import wait_at_most

KEY_BYTES: Final = 32
PERIOD_BYTES: Final = 8

WAIT_FROM_NS: Final = 2 * SECOND_NS
"""With a period of at least this length, a node waits for each response. The response may shorten
the period, and the manager then expects the next heartbeat within four of the new periods, which
are at least a second each."""

SILENCE_S: Final = 60
PROBE_INTERVAL_S: Final = 10
PROBES: Final = 3
"""After a silence the kernel probes the connection. Without that the connections of nodes that have
lost their power or their network would stay open for as long as the manager runs."""

_HANDSHAKE_STEPS: Final = 2  # a client sends its ClientHello, and later its Finished

Beat = Callable[[str], int | None]
"""Takes the heartbeat with a key; returns the nanoseconds until the next, None if it is refused."""


class HeartbeatServer:
    """Takes the heartbeats that arrive over such connections."""

    def __init__(self, credentials: NodeCredentials, beat: Beat) -> None:
        """Serve as the manager of `credentials`."""
        self._context = server_context(credentials)
        self._beat = beat

    def replace_credentials(self, credentials: NodeCredentials) -> None:
        """Use a renewed certificate for new connections."""
        self._context = server_context(credentials)

    async def serve_connection(
        self, connection: socket.socket, client: UnauthenticatedClient
    ) -> None:
        """Serve one connection of the public port until it ends."""
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, SILENCE_S)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, PROBE_INTERVAL_S)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, PROBES)
        # asyncio's own TLS would take 256 KiB for each connection
        with self._context.wrap_socket(
            connection, server_side=True, do_handshake_on_connect=False
        ) as tls:
            await accept_handshake(tls, client)
            loop = asyncio.get_running_loop()
            ended = asyncio.Event()
            # a callback takes half the CPU time of a task that waits for each heartbeat
            loop.add_reader(tls, self._respond, tls, bytearray(), client, ended)
            try:
                await ended.wait()
            finally:
                loop.remove_reader(tls)

    def _respond(
        self,
        tls: ssl.SSLSocket,
        key: bytearray,
        client: UnauthenticatedClient,
        ended: asyncio.Event,
    ) -> None:
        """Respond to the heartbeats in one TLS record; `key` buffers a partly read key."""
        try:
            while data := tls.recv(KEY_BYTES - len(key)):
                key += data
                if len(key) == KEY_BYTES:
                    period_ns = self._beat(key.decode(errors="replace").rstrip())
                    if period_ns is None:
                        break
                    key.clear()
                    client.release()
                    tls.send(period_ns.to_bytes(PERIOD_BYTES, "big"))
                if not tls.pending():
                    return
        except ssl.SSLWantReadError:
            return
        except OSError, ClusterError:
            pass  # the node sends its next heartbeat through gRPC, which names the problem
        ended.set()


class HeartbeatConnection:
    """A node's connection to one manager, opened with the first heartbeat."""

    def __init__(self, host: str, port: int, root_ca_pem: str) -> None:
        """Prepare to connect with a manager whose certificate is under that root."""
        self._address = host, port
        self._root_ca_pem = root_ca_pem
        self._tls: ssl.SSLSocket | None = None
        self._period_ns = 0
        # The deadline for the response to the last heartbeat, None if it has been read.
        self._respond_by_s: float | None = None

    async def beat(self, key: str, *, timeout_s: float) -> int | None:
        """Send a heartbeat, one at a time, and return the nanoseconds until the next.

        Returns:
            None if the manager cannot be reached, or has refused this or the last heartbeat.

        Raises:
            TimeoutError: there was no response in time; close the connection.
        """
        deadline_s = asyncio.get_running_loop().time() + timeout_s
        try:
            if self._tls is None:
                async with asyncio.timeout_at(deadline_s):
                    self._tls = await self._connect()
                self._period_ns = WAIT_FROM_NS  # the manager may refuse the key
            elif self._respond_by_s is not None:
                self._period_ns = await _read_period_ns(self._tls, self._respond_by_s)
            self._tls.send(key.encode().ljust(KEY_BYTES))  # so few bytes always fit into the buffer
            self._respond_by_s = deadline_s
            if self._period_ns >= WAIT_FROM_NS:
                self._period_ns = await _read_period_ns(self._tls, deadline_s)
                self._respond_by_s = None
        except TimeoutError:
            raise
        except OSError, ClusterError:
            self.close()
            return None
        return self._period_ns

    async def open(self, *, timeout_s: float) -> bool:
        """Prepare for `send`, unless that is possible already; return whether it is."""
        is_answered = self.has_responded()
        if self._tls is not None:
            now_s = asyncio.get_running_loop().time()
            if self._respond_by_s is None or now_s < self._respond_by_s:
                return is_answered
            self.close()
        try:
            async with asyncio.timeout(timeout_s):
                self._tls = await self._connect()
        except OSError, ClusterError:
            return False
        self._respond_by_s = None
        return True

    def send(self, key: str, *, timeout_s: float) -> bool:
        """Send a heartbeat after `has_responded`, without waiting; return whether it has left.

        If the response takes longer than `timeout_s`, `open` replaces the connection.
        """
        assert self._tls is not None
        try:
            self._tls.send(key.encode().ljust(KEY_BYTES))
        except OSError:
            self.close()
            return False
        self._respond_by_s = asyncio.get_running_loop().time() + timeout_s
        return True

    def has_responded(self) -> bool:
        """Return whether the connection is open, and the manager has taken the last `send`."""
        if self._tls is None:
            return False
        try:
            response = self._tls.recv(PERIOD_BYTES)  # it is one TLS record
        except ssl.SSLWantReadError:
            return self._respond_by_s is None
        except OSError:
            response = b""
        if len(response) != PERIOD_BYTES:
            self.close()
            return False
        self._respond_by_s = None
        return True

    def close(self) -> None:
        """End the connection."""
        if self._tls is not None:
            self._tls.close()
            self._tls = None

    async def _connect(self) -> ssl.SSLSocket:
        loop = asyncio.get_running_loop()
        host, port = self._address
        [(family, kind, protocol, _, address), *_] = await loop.getaddrinfo(
            host, port, type=socket.SOCK_STREAM
        )
        connection = socket.socket(family, kind, protocol)
        try:
            connection.settimeout(0)
            await loop.sock_connect(connection, address)
            tls = client_context(self._root_ca_pem).wrap_socket(
                connection, do_handshake_on_connect=False, server_hostname=HEARTBEAT_SERVER_NAME
            )
        except BaseException:
            connection.close()
            raise
        try:
            await _shake_hands(tls)
            certificate = tls.getpeercert(binary_form=True)
            assert certificate is not None, "the context requires one"
            if identity_of(ssl.DER_cert_to_PEM_cert(certificate)).role != "manager":
                raise ConnectionRefusedError("the peer is not a manager")
        except BaseException:
            tls.close()
            raise
        return tls


async def accept_handshake(tls: ssl.SSLSocket, client: UnauthenticatedClient) -> None:
    """Do a server's part of the handshake, once the ClientHello has arrived.

    A node then sends one more flight of messages. A client that takes more steps may be waiting in
    the middle of a long message, and is charged for that.
    """
    for step in itertools.count(1):
        try:
            tls.do_handshake()
        except ssl.SSLWantReadError:
            if step == _HANDSHAKE_STEPS:
                client.charge(STALLED_HANDSHAKE_BYTES)
            await wait_readable(tls)
        else:
            break
    client.responded()


async def _shake_hands(tls: ssl.SSLSocket) -> None:
    while True:
        try:
            return tls.do_handshake()
        except ssl.SSLWantReadError:
            await wait_readable(tls)


async def _read_period_ns(tls: ssl.SSLSocket, deadline_s: float) -> int:
    """Read a response, and return the nanoseconds until the next heartbeat is due.

    Raises:
        OSError: the connection has ended, or there was no response in time.
    """
    loop = asyncio.get_running_loop()
    received = b""
    is_late = False
    while len(received) < PERIOD_BYTES:
        try:
            part = tls.recv(PERIOD_BYTES - len(received))
        except ssl.SSLWantReadError:
            if is_late:
                raise TimeoutError from None
            await wait_readable(tls, deadline_s - loop.time())
            is_late = loop.time() >= deadline_s  # but it may have come while this node was busy
            continue
        if not part:
            raise ConnectionResetError("the manager has closed the connection")
        received += part
    return int.from_bytes(received, "big")


async def wait_readable(connection: socket.socket, limit_s: float | None = None) -> None:
    """Return when there is something to read, or the time is over."""
    loop = asyncio.get_running_loop()
    descriptor = connection.fileno()
    readable = asyncio.Event()
    loop.add_reader(descriptor, readable.set)
    try:
        await wait_at_most(limit_s, readable.wait())
    finally:
        loop.remove_reader(descriptor)
