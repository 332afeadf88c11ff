"""Passes only one small request of an unauthenticated client to an HTTP server.

The HTTP library reads bodies and further requests ahead, so anyone could make it hold a lot of
memory. The gate stands before it, on a plain port or behind `tls_protocol`. It passes one head on,
and stops reading. If the handler calls `release`, the client has authenticated, and the gate lets
everything through. If the handler responds without that, the gate discards what follows, so that a
client can finish sending and read the response. `closing_unauthenticated` then ends the connection.

Long heads and large responses are charged to the server's `cluster.rpc.connection_limit`.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final

from aiohttp import web

from cluster.api.transport.http_framing import Head, MalformedMessage, error_message
from cluster.api.transport.tls_protocol import UNAUTHENTICATED_CLIENT, LayeredTransport
from cluster.model.units import KIB_BYTES
from cluster.rpc.connection_limit import FREE_BYTES, ConnectionLimit, UnauthenticatedClient

HttpHandler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]

_MAX_HEAD_BYTES: Final = 32 * KIB_BYTES
"""A head of this size has room for a browser's cookies, or for the login of any registry."""

_MAX_BODY_BYTES: Final = KIB_BYTES
"""So much of a body passes, which is enough to sign in to the dashboard."""

_FREE_LINES: Final = 32
"""Browsers send about 20 lines. A head with more is charged, however short they are."""

_LINE_BYTES: Final = 512  # what the objects of one parsed line take
_COPIES: Final = 5  # of a head or a response, in the HTTP library, TLS and the transport
_HEAD_END: Final = b"\r\n\r\n"
_TLS_HANDSHAKE: Final = b"\x16"

_arrived: Final = memoryview(bytearray(64 * KIB_BYTES))
"""The receive buffer that all plain connections share."""


class RequestGate(asyncio.Protocol):
    """One connection, whose transport names the client under `UNAUTHENTICATED_CLIENT`.

    For the `inner` protocol that name stands for the gate, until the client has authenticated.
    """

    def __init__(self, inner: asyncio.Protocol) -> None:
        self._inner = inner
        self._client: UnauthenticatedClient | None = None
        self._held = bytearray()
        self._body_left: int | None = None  # bytes that may still pass; None before the head
        self._largest_write_bytes = 0  # the library waits before it writes a further part
        self._is_answered = False
        self._has_client_ended = False

    @property
    def is_open(self) -> bool:
        """Whether the client has authenticated."""
        return self._client is None

    def release(self) -> None:
        """Let everything through from now on, as the client has authenticated."""
        if self._client is None or self._is_answered:
            return
        self._client.release()
        self._client = None
        held = bytes(self._held)
        self._held.clear()
        self._transport.resume_reading()
        if held:
            self._inner.data_received(held)
        if self._has_client_ended and not self._inner.eof_received():
            self._transport.close()

    def charge(self, size_bytes: int) -> None:
        """Count memory that is kept for an unauthenticated client."""
        if self._client is not None:
            self._client.charge(size_bytes)

    def responding(self, size_bytes: int) -> None:
        """Note that the server writes so many bytes to the client."""
        if self._client is None:
            return
        if size_bytes > max(FREE_BYTES, self._largest_write_bytes):
            self.charge((size_bytes - self._largest_write_bytes) * _COPIES)
            self._largest_write_bytes = size_bytes
        if not self._is_answered:
            self._is_answered = True
            self._held.clear()
            self._transport.resume_reading()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._begin(transport, transport.get_extra_info(UNAUTHENTICATED_CLIENT))

    def data_received(self, data: bytes) -> None:
        if self._client is None:
            self._inner.data_received(data)
        elif not self._is_answered:
            self._held += data
            if len(self._held) > FREE_BYTES:
                self.charge(len(data))
            if self._body_left is None:
                self._pass_head(self._client)
            self._pass_body()

    def eof_received(self) -> bool | None:
        if self._body_left is not None and self._held:
            self._has_client_ended = True
            return True  # the end follows the bytes that are held
        return self._inner.eof_received()

    def pause_writing(self) -> None:
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        self._inner.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        self._is_answered = True
        self._held.clear()
        if self._client is not None:
            self._client.release()
        self._inner.connection_lost(exc)

    def _begin(
        self, transport: asyncio.BaseTransport, client: UnauthenticatedClient | None
    ) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._client = client
        self._inner.connection_made(_GatedTransport(self, transport))

    def _pass_head(self, client: UnauthenticatedClient) -> None:
        """Pass the head on if it is complete, and refuse one that is too long."""
        if self._held.startswith(_TLS_HANDSHAKE):
            # The Docker Engine tries TLS first, and needs the library's plain refusal to go on.
            self._body_left = FREE_BYTES
            return
        blank_bytes = len(self._held) - len(self._held.lstrip(b"\r\n"))
        end = self._held.find(_HEAD_END, blank_bytes, _MAX_HEAD_BYTES)
        if end < 0:
            if len(self._held) >= _MAX_HEAD_BYTES:
                self._refuse_head()
            return
        head = bytes(self._held[: end + len(_HEAD_END)])
        del self._held[: len(head)]
        lines = head.count(b"\n")
        if len(head) > FREE_BYTES or lines > _FREE_LINES:
            self.charge(len(head) * _COPIES + lines * _LINE_BYTES)
        self._body_left = _passing_body_bytes(Head(head))
        client.received()
        self._inner.data_received(head)

    def _refuse_head(self) -> None:
        message = (
            f"the header exceeds {_MAX_HEAD_BYTES // KIB_BYTES} KiB: authenticate with a shorter"
            " request first"
        )
        self.responding(0)
        self._transport.write(error_message("431 Request Header Fields Too Large", message))
        self._transport.close()

    def _pass_body(self) -> None:
        """Pass a small body on, and stop reading once anything else has arrived."""
        if self._body_left is None:
            return
        if body := bytes(self._held[: self._body_left]):
            del self._held[: len(body)]
            self._body_left -= len(body)
            self._inner.data_received(body)
        if self._held:
            self._transport.pause_reading()


class PlainRequestGate(RequestGate, asyncio.BufferedProtocol):
    """The gate of a connection without TLS, which `limit` may refuse."""

    def __init__(self, inner: asyncio.Protocol, limit: ConnectionLimit) -> None:
        super().__init__(inner)
        self._limit = limit

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        peer = transport.get_extra_info("peername")
        client = self._limit.admit(str(peer[0]) if peer else "", transport.abort)
        self._begin(transport, client)
        if client is None:
            transport.abort()

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - it is one for all
        """Return memory that all connections can share: `buffer_updated` follows at once."""
        return _arrived if self.is_open else _arrived[:FREE_BYTES]

    def buffer_updated(self, nbytes: int) -> None:
        self.data_received(bytes(_arrived[:nbytes]))


def closed_gate_of(http: web.BaseRequest) -> RequestGate | None:
    """Return the gate of a request's connection, None if its client has authenticated."""
    gate: RequestGate | None = http.get_extra_info(UNAUTHENTICATED_CLIENT)
    return gate


def closing_unauthenticated(handle: HttpHandler) -> HttpHandler:
    """Return a handler whose response ends the connection, unless `handle` has released it."""

    async def answer(http: web.BaseRequest) -> web.StreamResponse:
        response = await handle(http)
        if closed_gate_of(http) is not None:
            response.force_close()
        return response

    return answer


def release_client(http: web.BaseRequest) -> None:
    """Open the gate of a request's connection, as its client has authenticated."""
    if gate := closed_gate_of(http):
        gate.release()


def gated(server: web.Server) -> Callable[[], PlainRequestGate]:
    """Return the protocol for the connections of a plain port, which has limits of its own."""
    limit = ConnectionLimit()
    return lambda: PlainRequestGate(server(), limit)


def _passing_body_bytes(head: Head) -> int:
    """Return how much of a request's body passes before its client has authenticated."""
    try:
        size_bytes = head.content_length
    except MalformedMessage:
        return 0  # the library reports what is wrong
    return size_bytes if size_bytes <= _MAX_BODY_BYTES else 0


class _GatedTransport(LayeredTransport):
    """The connection as the protocol behind the gate sees it."""

    def __init__(self, gate: RequestGate, transport: asyncio.Transport) -> None:
        super().__init__(transport)
        self._gate = gate

    def write(self, data: Any) -> None:
        self._gate.responding(len(data))
        self._below.write(data)

    def write_eof(self) -> None:
        self._below.write_eof()

    def can_write_eof(self) -> bool:
        return self._below.can_write_eof()

    def close(self) -> None:
        self._below.close()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name == UNAUTHENTICATED_CLIENT:
            return None if self._gate.is_open else self._gate
        return self._below.get_extra_info(name, default)
