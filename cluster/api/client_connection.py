"""The protocol of each client connection: HTTP, until a request asks the engine for an upgrade.

The HTTP library ends a connection when the client has sent its last byte, and supports no upgrade
to a raw stream. So the head of each request is read here first. A request for an upgrade on a path
of the local engine turns the connection into an `EngineRelay`; everything else goes to the
library's own protocol, byte for byte. *Every* request must be checked, because clients reuse
connections, and ask for an upgrade on one that has served others before.

For some paths only a handler knows the other end of the upgrade: the container may run
on another node, or the caller may have a deploy token. Then the library gets the request as an
ordinary one, and what follows it is held. The handler finds an `Upgrade` with the transport, and
either takes the connection over or responds, which closes it.

BuildKit's clients may speak HTTP/2 from the first byte on (RFC 9113, section 3.4). Such connections
go to the engine without a look at their requests, so only administrators on the unix socket may
open them.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import msgspec
from aiohttp import web

from cluster.api.callers.authentication import is_administrator, is_local_administrator
from cluster.api.callers.dashboard_session import COOKIE
from cluster.api.callers.foreign_pages import check_page
from cluster.api.transport.engine_relay import EngineRelay
from cluster.api.transport.http_framing import Head, MalformedMessage, MessageScanner, error_message
from cluster.api.transport.remote_relay import RemoteRelay
from cluster.engine.client import EngineClient
from cluster.errors import InvalidArgument, PermissionDenied
from cluster.model.units import MIB_BYTES
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup
from cluster.system.open_files import is_reserved
from stack.engine_api.cookies import cookie_value

_HTTP2: Final = b"PRI * HTTP/2.0"
"""The first line of every HTTP/2 connection, which looks like that of a request."""

_NO_UPGRADES: Final = (b"", b"h2c")
"""Some clients offer HTTP/2 with any request, and continue with HTTP/1 if it is not accepted."""

_MAX_BODY_BYTES: Final = 1024 * 1024
"""Limit for the body of a request for an upgrade."""

_MAX_HELD_BYTES: Final = 64 * 1024
"""How much data may follow a request for an upgrade before reading pauses until the decision."""


Relay = EngineRelay | RemoteRelay
"""Takes over a connection, and closes the client's transport in the end."""


class ConnectionSettings(msgspec.Struct):
    """What all connections of one server share.

    `http` returns the HTTP library's protocol for one connection. An upgrade goes to the engine if
    `is_relayed` says so of its method and path; a handler decides about it if `is_handled` does.
    `group` runs the tasks that connect to the engine.
    """

    http: Callable[[], asyncio.Protocol]
    engine: EngineClient
    group: TaskGroup
    is_relayed: Callable[[str, str], bool] = lambda _method, _path: False
    is_handled: Callable[[str, str], bool] = lambda _method, _path: False
    # A half-closed connection has no reader in the event loop: without this reference it would be
    # collected as garbage while data still flows in the other direction.
    connections: set[ClientConnection] = msgspec.field(default_factory=set)


class ClientConnection(asyncio.Protocol):
    """One connection of a client: HTTP until a request asks for an upgrade, then a relay."""

    def __init__(self, settings: ConnectionSettings) -> None:
        self._settings = settings
        self._scanner: MessageScanner | None = MessageScanner()
        self._relay: Relay | None = None
        self._upgrade: Upgrade | None = None  # for the handler of the last request
        self._has_begun = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._settings.connections.add(self)
        self._http_transport = DetachableTransport(transport)
        self._http = self._settings.http()
        self._http.connection_made(self._http_transport)
        if is_reserved(transport.get_extra_info("socket").fileno(), for_administrators=True):
            log.warning("connection refused: too many open files")
            transport.abort()

    def data_received(self, data: bytes) -> None:
        if self._relay is not None:
            self._relay.from_client(data)
        elif self._upgrade is not None and self._upgrade.is_complete:
            self._upgrade.hold(data)
        elif self._scanner is None:
            self._http.data_received(data)
        else:
            self._scan(self._scanner, data)

    def eof_received(self) -> bool | None:
        if self._relay is not None:
            self._relay.client_ended()
            return True
        if self._upgrade is not None and self._upgrade.is_complete:
            self._upgrade.has_client_ended = True
            return True  # the handler responds, or takes the connection over
        return self._http.eof_received()

    def pause_writing(self) -> None:
        if self._relay is None:
            self._http.pause_writing()
        else:
            self._relay.pause()

    def resume_writing(self) -> None:
        if self._relay is None:
            self._http.resume_writing()
        else:
            self._relay.resume()

    def connection_lost(self, exc: Exception | None) -> None:
        self._settings.connections.discard(self)
        if self._relay is not None:
            self._relay.close()
        if self._relay is None or self._upgrade is not None:  # an upgrade's handler still runs
            self._http.connection_lost(exc)

    def abort(self) -> None:
        self._transport.abort()

    def _scan(self, scanner: MessageScanner, data: bytes) -> None:
        """Pass bytes to the HTTP library, up to a head that asks for an upgrade."""
        passed = bytearray()
        try:
            for chunk in scanner.feed(data):
                if isinstance(chunk, bytes):
                    passed += chunk
                    if self._upgrade is not None:
                        self._upgrade.add_body(chunk)
                elif self._requests_relay(chunk):
                    if passed:
                        self._http.data_received(bytes(passed))
                    self._begin_relay(chunk, scanner.rest())
                    return
                elif self._is_for_handler(chunk):
                    self._upgrade = Upgrade(chunk, self._transport, self._take_over)
                    self._http_transport.upgrade = self._upgrade
                    passed += chunk.with_field(b"Connection", b"close")
                else:
                    passed += chunk.raw
                if self._upgrade is not None and scanner.has_ended_message:
                    self._upgrade.is_complete = True
                    self._upgrade.hold(scanner.rest())
                    break
        except MalformedMessage:
            # The library reports what is wrong, and closes.
            passed += scanner.rest()
            self._scanner = None
        if passed:
            self._http.data_received(bytes(passed))

    def _requests_relay(self, head: Head) -> bool:
        """Whether a request asks for an upgrade that may go straight to the engine.

        It must be called once for each head, as it also notes that a request has arrived.
        """
        is_first = not self._has_begun
        self._has_begun = True
        if head.first_line == _HTTP2:
            return is_first and is_local_administrator(self._transport)
        if not head.field(b"upgrade") or not is_administrator(self._transport):
            return False
        has_token = head.field(b"authorization").lower().startswith(b"bearer")
        if has_token or cookie_value(head.field(b"cookie").decode("latin-1"), COOKIE):
            return False  # the server checks what a deploy token and the dashboard may do
        method, path, _ = _request_line(head)
        if not path or not self._settings.is_relayed(method, path):
            return False
        try:
            check_page(lambda name: _text_of(head, name), self._transport, has_effect=True)
        except PermissionDenied:
            return False  # the server says why
        return True

    def _is_for_handler(self, head: Head) -> bool:
        if head.field(b"upgrade").lower() in _NO_UPGRADES or head.first_line == _HTTP2:
            return False
        method, path, _ = _request_line(head)
        return bool(path) and self._settings.is_handled(method, path)

    def _take_over(self, relay: Relay) -> None:
        self._http_transport.detach()
        self._relay = relay

    def _begin_relay(self, head: Head, rest: bytes) -> None:
        self._http_transport.detach()
        self._http.connection_lost(None)
        is_http1 = head.first_line != _HTTP2
        self._relay = relay = EngineRelay(self._transport, self._forget, has_response=is_http1)
        if rest:
            relay.from_client(rest)
        self._settings.group.create_task(self._open_relay(relay, head))

    async def _open_relay(self, relay: EngineRelay, head: Head) -> None:
        engine = self._settings.engine
        try:
            await relay.open(engine.socket, await self._for_engine(head))
        except OSError as error:
            self._transport.write(engine_error(engine.socket, error))
            relay.close()

    async def _for_engine(self, head: Head) -> bytes:
        """Return a head with the path's version moved into what the engine serves."""
        if head.first_line == _HTTP2:
            return head.raw
        method, path, version = _request_line(head)
        path = await self._settings.engine.path_for(path)
        return head.with_first_line(f"{method} {path} {version}".encode("latin-1"))

    def _forget(self) -> None:
        self._settings.connections.discard(self)


def _request_line(head: Head) -> tuple[str, str, str]:
    parts = head.first_line.decode("latin-1").split(" ")
    if len(parts) != 3:
        return "", "", ""
    return parts[0], parts[1], parts[2]


def _text_of(head: Head, name: str) -> str:
    return head.field(name.lower().encode()).decode("latin-1")


def engine_error(socket: Path, error: OSError) -> bytes:
    """Return the response to a client whose connection cannot be relayed to the engine."""
    message = f"cannot reach the local Docker Engine at {socket}: {error.strerror}"
    return error_message("503 Service Unavailable", message)


@dataclass(eq=False, repr=False)
class Upgrade:
    """A request for an upgrade about which a handler decides, and what the client sent after it."""

    head: Head
    client: asyncio.Transport
    _take_over: Callable[[Relay], None]  # gives the connection to a relay
    is_complete: bool = False
    has_client_ended: bool = False
    _body: bytearray = field(default_factory=bytearray)
    _is_too_long: bool = False
    _held: bytearray = field(default_factory=bytearray)

    @property
    def protocol(self) -> str:
        """The protocol that the client asks for, such as "tcp"."""
        return self.head.field(b"upgrade").decode("latin-1")

    def add_body(self, data: bytes) -> None:
        """Keep a part of the request's body, with the sizes of its chunks, if it has any."""
        self._is_too_long = self._is_too_long or len(self._body) + len(data) > _MAX_BODY_BYTES
        if self._is_too_long:
            self._body.clear()
        else:
            self._body += data

    def message(self, first_line: bytes) -> bytes:
        """Return the request, as far as it has come, with another first line.

        Raises:
            InvalidArgument: its body is too long.
        """
        if self._is_too_long:
            raise InvalidArgument(f"the body exceeds {_MAX_BODY_BYTES // MIB_BYTES} MiB")
        return self.head.with_first_line(first_line) + self._body

    def hold(self, data: bytes) -> None:
        """Keep data that follows the request, but not without limit."""
        self._held += data
        if len(self._held) > _MAX_HELD_BYTES:
            self.client.pause_reading()

    def take_over(self, relay: Relay) -> None:
        """Give the connection to a relay, with what the client has sent; the handler must wait."""
        self._take_over(relay)
        if self._held:
            relay.from_client(bytes(self._held))
            self._held.clear()
        if self.has_client_ended:
            relay.client_ended()


def upgrade_of(http: web.BaseRequest) -> Upgrade | None:
    """Return the upgrade that a request asks for, None if it asks for none.

    A client may have sent the request with the upgrade before this one was answered.
    """
    transport = http.transport
    upgrade = transport.upgrade if isinstance(transport, DetachableTransport) else None
    if upgrade is None or http.headers.get("Upgrade", "") != upgrade.protocol:
        return None
    is_same = _request_line(upgrade.head)[:2] == (http.method, http.raw_path)
    return upgrade if is_same else None


class DetachableTransport(asyncio.Transport):
    """A transport for the HTTP library that can be detached without closing the connection."""

    def __init__(self, transport: asyncio.Transport) -> None:
        super().__init__()
        self._attached: asyncio.Transport | None = transport
        self._real = transport
        self.upgrade: Upgrade | None = None

    def detach(self) -> None:
        """Detach from the connection: further calls by the HTTP library have no effect."""
        self._attached = None

    def write(self, data: Any) -> None:
        if self._attached is not None:
            self._attached.write(data)

    def close(self) -> None:
        if self._attached is not None:
            self._attached.close()

    def abort(self) -> None:
        """Close at once, also when a relay that a handler waits for has the connection."""
        if self._attached is not None or self.upgrade is not None:
            self._real.abort()

    def is_closing(self) -> bool:
        """Whether the connection is closed or closing, or was detached."""
        return self._attached is None or self._attached.is_closing()

    def pause_reading(self) -> None:
        if self._attached is not None:
            self._attached.pause_reading()

    def resume_reading(self) -> None:
        if self._attached is not None:
            self._attached.resume_reading()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._real.get_extra_info(name, default)
