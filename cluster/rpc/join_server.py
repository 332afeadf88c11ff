"""Serves joining nodes, over TLS that requires no client certificate.

`cluster.rpc.multiplexer` passes connections with the server name of the join protocol to a
`JoinServer`, and `cluster.ca.issuer` decides on new members. The other side is
`cluster.rpc.join_client`.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable
from typing import Final

from cluster.ca.credentials import NodeCredentials
from cluster.ca.issuer import CertificateIssuer
from cluster.errors import ClusterError, InvalidArgument, NotLeader, Unavailable
from cluster.rpc import join_messages
from cluster.rpc.attempt_limit import AttemptLimit
from cluster.rpc.connection_limit import FREE_BYTES, UnauthenticatedClient
from cluster.rpc.error_status import LeaderRedirect, kind_of
from cluster.rpc.heartbeat_connection import accept_handshake, wait_readable
from cluster.rpc.tls_context import server_context
from cluster.runtime.clock import Clock
from cluster.runtime.log import log

_TIMEOUT_S: Final = 20.0
_SEND_RETRY_S: Final = 0.05  # a response of a few KiB hardly ever fills the socket's buffer


class JoinServer:
    """Responds to joining nodes, with one request for each connection."""

    def __init__(
        self,
        credentials: NodeCredentials,
        issuer: CertificateIssuer,
        *,
        clock: Clock,
        leader_addr: Callable[[], str],
    ) -> None:
        """Serve as the manager of `credentials`.

        Args:
            credentials: the manager's certificate and key.
            issuer: decides on new members.
            clock: measures the pause after many failures.
            leader_addr: returns host:port of the leader, "" if unknown; sent with `NotLeader`.
        """
        self._context = server_context(credentials)
        self._issuer = issuer
        self._clock = clock
        self._leader_addr = leader_addr
        self._limit = AttemptLimit()

    def replace_credentials(self, credentials: NodeCredentials) -> None:
        """Use a renewed certificate for new connections."""
        self._context = server_context(credentials)

    async def serve_connection(
        self, connection: socket.socket, client: UnauthenticatedClient
    ) -> None:
        """Serve one connection of the public port until it ends."""
        address = str(connection.getpeername()[0])
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                # asyncio's own TLS would take 256 KiB for each connection
                with self._context.wrap_socket(
                    connection, server_side=True, do_handshake_on_connect=False
                ) as tls:
                    await accept_handshake(tls, client)
                    reader = _TlsReader(tls, client)
                    request = await join_messages.read_frame(reader, join_messages.REQUESTS)
                    client.received()
                    response = await self._respond(request, address)
                    await _send(tls, join_messages.frame_of(response))
        except (join_messages.InvalidFrame, ssl.SSLError, OSError, TimeoutError) as error:
            log.debug("connection of a joining node failed", peer=address, error=str(error))

    async def _respond(
        self, request: join_messages.JoinRequest, address: str
    ) -> join_messages.JoinResponse:
        try:
            match request:
                case join_messages.GetRootCa():
                    return join_messages.RootCaResponse(root_ca_pem=self._issuer.root_ca_pem())
                case join_messages.IssueCertificate():
                    return await self._admit(request, address)
        except ClusterError as error:
            leader = ""
            if isinstance(error, NotLeader):
                known = error.leader_addr if isinstance(error, LeaderRedirect) else ""
                leader = known or self._leader_addr()
            return join_messages.ErrorResponse(
                kind=kind_of(error), message=str(error), leader_addr=leader
            )

    async def _admit(
        self, request: join_messages.IssueCertificate, address: str
    ) -> join_messages.JoinResponse:
        now_s = self._clock.monotonic_s()
        wait_s = self._limit.wait_s(address, now_s)
        if wait_s > 0:
            raise Unavailable(
                f"too many failed attempts to join from {address}: try again in {wait_s:.0f} s"
            )
        try:
            issued = await self._issuer.admit(
                request.token,
                request.csr_pem,
                request.availability,
                request.manager_addr,
                request.network_addr,
                version=request.version,
            )
        except InvalidArgument as error:
            self._limit.failed(address, now_s)
            log.warning("joining node refused", peer=address, error=str(error))
            raise
        self._limit.succeeded(address)
        log.info("node admitted", node=issued.node_id, peer=address)
        return join_messages.IssuedResponse(certificate=issued)


class _TlsReader:
    """Reads no more from a connection than is asked for, and charges its client for much."""

    def __init__(self, tls: ssl.SSLSocket, client: UnauthenticatedClient) -> None:
        self._tls = tls
        self._client = client

    async def readexactly(self, size_bytes: int, /) -> bytes:
        if size_bytes > FREE_BYTES:
            self._client.charge(2 * size_bytes)  # as it has arrived, and decoded
        received = bytearray()
        while len(received) < size_bytes:
            try:
                part = self._tls.recv(size_bytes - len(received))
            except ssl.SSLWantReadError:
                await wait_readable(self._tls)
                continue
            if not part:
                raise asyncio.IncompleteReadError(bytes(received), size_bytes)
            received += part
        return bytes(received)


async def _send(tls: ssl.SSLSocket, data: bytes) -> None:
    while data:
        try:
            data = data[tls.send(data) :]
        except ssl.SSLWantWriteError:
            await asyncio.sleep(_SEND_RETRY_S)
