"""TLS for the API's TCP port, which can close each direction of a connection by itself.

asyncio's own TLS ends a connection when the client has sent its last byte. ``docker run -i`` over
TLS sends the end of its input and then waits for output, so there it would print nothing. Here TLS
runs on buffers in memory: the client's closing alert ends its data and nothing else.

Behind it are a `request_gate` and a `client_connection`. `cluster.rpc.connection_limit` limits
clients that have not authenticated.
"""

import asyncio
import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from cluster.errors import InvalidArgument
from cluster.rpc.connection_limit import (
    FREE_BYTES,
    STALLED_HANDSHAKE_BYTES,
    ConnectionLimit,
    UnauthenticatedClient,
)
from cluster.rpc.refusal_log import RefusalLog
from cluster.system.open_files import is_reserved

UNAUTHENTICATED_CLIENT: Final = "unauthenticated_client"
"""Extra information of a transport: the `UnauthenticatedClient`, None with a certificate."""

_CHUNK_BYTES: Final = 64 * 1024

_USUAL_HANDSHAKE_BYTES: Final = 8 * 1024
"""A client sends less in a handshake, even with a certificate. OpenSSL may keep what it gets."""

_arrived: Final = memoryview(bytearray(64 * 1024))
"""The receive buffer that all connections share, so that none keeps a large buffer of its own."""


def server_context(
    authority: Path,
    certificate: Path,
    key: Path,
    *,
    accepts_tokens: bool = False,
    password: str | None = None,
) -> ssl.SSLContext:
    """Return the TLS settings: the server's certificate, and which clients are accepted.

    Args:
        authority: PEM file of the CA that signs clients' certificates.
        certificate: PEM file of this server's certificate, and of those between it and its root.
        key: PEM file of its private key.
        accepts_tokens: accept clients without a certificate, who then need a deploy token for each
            request; a certificate of another CA is rejected all the same.
        password: of an encrypted key; with None, OpenSSL asks for it at the terminal.

    Raises:
        InvalidArgument: a file cannot be read or used; the message names it.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.verify_mode = ssl.CERT_OPTIONAL if accepts_tokens else ssl.CERT_REQUIRED
    with InvalidArgument.wraps(f"{authority}: cannot load the CA's certificates", OSError):
        context.load_verify_locations(cafile=str(authority))
    invalid = f"{certificate} and {key}: not a valid certificate and its key"
    with InvalidArgument.wraps(invalid, OSError):
        context.load_cert_chain(str(certificate), str(key), password)
    return context


@dataclass(eq=False, repr=False)
class TlsProtocol(asyncio.BufferedProtocol):
    """One TCP connection; the inner protocol begins after the handshake."""

    _context: ssl.SSLContext
    _limit: ConnectionLimit
    _refusals: RefusalLog
    _make_inner: Callable[[], asyncio.Protocol]  # returns the protocol behind TLS

    def __post_init__(self) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = self._context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self.unauthenticated: UnauthenticatedClient | None = None
        self._inner: asyncio.Protocol | None = None
        self._has_client_ended = False
        self._handshake_bytes = 0
        self._is_charged = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin the handshake, which must not take long; there may be too many others."""
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        if is_reserved(transport.get_extra_info("socket").fileno()):
            self._limit.log_refused(self._peer(), "too many open files")
        else:
            self.unauthenticated = self._limit.admit(self._peer(), self._disconnect)
        if self.unauthenticated is None:
            transport.abort()

    def get_buffer(self, sizehint: int) -> memoryview:  # noqa: ARG002 - it is one for all
        """Return memory that all connections can share: `buffer_updated` follows at once."""
        if self.unauthenticated is None or self.unauthenticated.is_released:
            return _arrived
        return _arrived[:FREE_BYTES]  # the buffer for incoming bytes never shrinks again

    def buffer_updated(self, nbytes: int) -> None:
        """Decrypt data and pass it to the inner protocol."""
        if self._inner is None:
            self._continue_handshake(_arrived[:nbytes])
        else:
            self._incoming.write(_arrived[:nbytes])
        if self._inner is not None:
            self._decrypt()

    def eof_received(self) -> bool:
        """Handle an end without a closing alert as an end of data, too."""
        self._incoming.write_eof()
        if self._inner is None:
            return False
        self._decrypt()
        return True  # the inner protocol was notified, and closes

    def pause_writing(self) -> None:
        if self._inner is not None:
            self._inner.pause_writing()

    def resume_writing(self) -> None:
        if self._inner is not None:
            self._inner.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        if self.unauthenticated is not None:
            self.unauthenticated.release()
        if self._inner is not None:
            self._inner.connection_lost(exc)
            self._inner = None
        # The transports and protocols may wait long for the garbage collector, which does not know
        # how much memory OpenSSL has for them.
        if hasattr(self, "_tls"):
            del self._tls

    # -- for the inner transport --------------------------------------------------------------

    def encrypt(self, data: bytes) -> None:
        """Send data to the client."""
        if self.unauthenticated is not None:
            self.unauthenticated.responded()
        view = memoryview(data)
        try:
            while view:
                view = view[self._tls.write(view[:_CHUNK_BYTES]) :]
                self._flush()  # after each chunk, as the buffer never shrinks again
        except ssl.SSLError:
            self._transport.abort()
        self._flush()

    def end_data(self) -> None:
        """Send the closing alert, and go on reading."""
        # The alert is sent; it is no error that the client's own is still missing.
        with suppress(ssl.SSLError):
            self._tls.unwrap()
        self._flush()

    # -- handshake and decryption --------------------------------------------------------------

    def _disconnect(self) -> None:
        """End the connection, and free the memory of an unfinished handshake at once.

        Thousands of other clients may be read before the event loop calls `connection_lost`.
        """
        self._transport.abort()
        if self._inner is None and hasattr(self, "_tls"):
            del self._tls

    def _continue_handshake(self, data: memoryview) -> None:
        """Give bytes to the handshake, and charge a client for which OpenSSL may keep much.

        OpenSSL does not tell whether it waits in the middle of a message. So it gets the last byte
        separately: if it responds to that very byte, no part of another message has followed.
        """
        self._handshake_bytes += len(data)
        has_responded = False
        for part in (data[:-1], data[-1:]):
            self._incoming.write(part)
            if self._inner is None and not self._transport.is_closing():
                has_responded = self._shake_hands()
        is_stalled = self._inner is None and not has_responded
        # Before TLS 1.3, a client can begin another handshake at any time.
        may_restart = self._inner is not None and self._tls.version() != "TLSv1.3"
        is_long = self._handshake_bytes > _USUAL_HANDSHAKE_BYTES
        self._set_charge(is_costly=is_stalled or may_restart or is_long)

    def _set_charge(self, *, is_costly: bool) -> None:
        if self.unauthenticated is None or is_costly == self._is_charged:
            return
        self._is_charged = is_costly
        if is_costly:
            self.unauthenticated.charge(STALLED_HANDSHAKE_BYTES)
        else:
            self.unauthenticated.refund()

    def _shake_hands(self) -> bool:
        """Go on with the handshake, and return whether the server has responded."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            has_responded = self._outgoing.pending > 0
            self._flush()
            return has_responded
        except ssl.SSLError as error:
            self._refusals.refused(self._peer(), error.reason or str(error))
            self._flush()  # the alert that gives the reason
            self._transport.close()
            return True
        self._flush()
        if self.unauthenticated is not None:
            self.unauthenticated.received()
            self.unauthenticated.responded()
            if self._tls.getpeercert():
                self.unauthenticated.release()
                self.unauthenticated = None
        self._inner = self._make_inner()
        self._inner.connection_made(TlsTransport(self, self._transport, self._tls))
        return True

    def _decrypt(self) -> None:
        while not self._has_client_ended and not self._transport.is_closing():
            try:
                data = self._tls.read(_CHUNK_BYTES)
            except ssl.SSLWantReadError:
                break
            except ssl.SSLZeroReturnError, ssl.SSLEOFError:
                data = b""
            except ssl.SSLError as error:
                self._refusals.refused(self._peer(), error.reason or str(error))
                self._flush()
                self._transport.close()
                return
            assert self._inner is not None
            if data:
                self._inner.data_received(data)
                continue
            self._has_client_ended = True
            if not self._inner.eof_received():
                self.end_data()
                self._transport.close()
        self._flush()

    def _flush(self) -> None:
        data = self._outgoing.read()
        if data and not self._transport.is_closing():
            self._transport.write(data)

    def _peer(self) -> str:
        peer = self._transport.get_extra_info("peername")
        return str(peer[0]) if peer else ""


@dataclass(frozen=True)
class _Session:
    """Stands for the `ssl.SSLObject`, also after that is freed.

    `authentication` trusts a connection that has none, so it must outlast the connection.
    """

    context: ssl.SSLContext


class LayeredTransport(asyncio.Transport):
    """A transport on top of another one, to which it leaves aborting and the flow of reading."""

    def __init__(self, below: asyncio.Transport) -> None:
        super().__init__()
        self._below = below

    def abort(self) -> None:
        self._below.abort()

    def is_closing(self) -> bool:
        return self._below.is_closing()

    def pause_reading(self) -> None:
        self._below.pause_reading()

    def resume_reading(self) -> None:
        self._below.resume_reading()


class TlsTransport(LayeredTransport):
    """The connection as the inner protocol sees it."""

    def __init__(
        self, protocol: TlsProtocol, transport: asyncio.Transport, tls: ssl.SSLObject
    ) -> None:
        super().__init__(transport)
        self._protocol = protocol
        self._certificate = tls.getpeercert()
        self._session = _Session(tls.context)
        self._has_ended = False

    def write(self, data: Any) -> None:
        if not self._has_ended and not self._below.is_closing():
            self._protocol.encrypt(bytes(data))

    def write_eof(self) -> None:
        """Close the direction to the client, and go on reading."""
        if not self._has_ended and not self._below.is_closing():
            self._has_ended = True
            self._protocol.end_data()

    def can_write_eof(self) -> bool:
        """Return True: the closing alert ends one direction only."""
        return True

    def close(self) -> None:
        self.write_eof()
        self._below.close()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return what is known of the connection, also under `UNAUTHENTICATED_CLIENT`."""
        if name == "peercert":
            return self._certificate
        if name == "ssl_object":
            return self._session
        if name == UNAUTHENTICATED_CLIENT:
            return self._protocol.unauthenticated
        return self._below.get_extra_info(name, default)
