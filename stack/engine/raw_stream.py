"""Carries raw bytes after an HTTP upgrade, as for commands in containers.

Each direction can end on its own, also over TLS. There the end of the input is a closing alert,
after which output still arrives. `ssl.SSLSocket` cannot do that, so TLS runs on buffers in memory.
"""

import socket
import ssl
from contextlib import suppress
from typing import Final

from stack.engine.endpoint import Endpoint
from stack.engine.transport import check_fingerprint, open_socket, tls_context

_CHUNK_BYTES: Final = 64 * 1024


class RawStream:
    """A connection that blocks like a socket until `begin` is called, and never afterwards."""

    def __init__(self, opened: socket.socket) -> None:
        self._socket = opened
        self._outgoing = bytearray()
        self._is_shutdown_pending = False

    # -- for the head of the response --------------------------------------------------------

    def recv(self, size: int) -> bytes:
        return self._socket.recv(size)

    def sendall(self, data: bytes) -> None:
        self._socket.sendall(data)

    def close(self) -> None:
        self._socket.close()

    # -- afterwards --------------------------------------------------------------------------

    def begin(self) -> None:
        """Stop blocking."""
        self._socket.settimeout(0)

    def fileno(self) -> int:
        return self._socket.fileno()

    @property
    def waiting(self) -> int:
        """The bytes that are still to be sent."""
        return len(self._outgoing)

    def read(self) -> bytes | None:
        """Return what has arrived, b"" at the end, None if there is nothing yet."""
        try:
            return self._socket.recv(_CHUNK_BYTES)
        except BlockingIOError, InterruptedError:
            return None
        except ConnectionError:
            return b""

    def write(self, data: bytes) -> None:
        """Queue data; `flush` sends it."""
        self._outgoing += data

    def end(self) -> None:
        """End this direction after what is queued."""
        self._is_shutdown_pending = True
        self.flush()

    def flush(self) -> None:
        """Send as much as the other side takes now."""
        try:
            while self._outgoing:
                del self._outgoing[: self._socket.send(self._outgoing[:_CHUNK_BYTES])]
            if self._is_shutdown_pending:
                self._is_shutdown_pending = False
                self._socket.shutdown(socket.SHUT_WR)
        except BlockingIOError, InterruptedError:
            pass
        except OSError:
            self._outgoing.clear()  # the other side has closed; its output says why


class TlsStream(RawStream):
    """The same over TLS."""

    def __init__(self, opened: socket.socket, endpoint: Endpoint) -> None:
        """Shake hands.

        Raises:
            OSError: that failed.
        """
        super().__init__(opened)
        self._incoming = ssl.MemoryBIO()
        self._encrypted = ssl.MemoryBIO()
        context = tls_context(endpoint)
        host = endpoint.address
        self._tls = context.wrap_bio(self._incoming, self._encrypted, server_hostname=host)
        while True:
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                self._send_encrypted()
                self._receive()
            else:
                break
        check_fingerprint(endpoint, self._tls.getpeercert(binary_form=True), opened)
        self._send_encrypted()

    def recv(self, size: int) -> bytes:
        while True:
            try:
                return self._tls.read(size)
            except ssl.SSLWantReadError:
                self._receive()
            except ssl.SSLZeroReturnError:
                return b""

    def sendall(self, data: bytes) -> None:
        self._tls.write(data)
        self._send_encrypted()

    def read(self) -> bytes | None:
        try:
            self._receive()
        except BlockingIOError, InterruptedError:
            pass
        except ConnectionError:
            self._incoming.write_eof()
        found = bytearray()
        try:
            while data := self._tls.read(_CHUNK_BYTES):
                found += data
        except ssl.SSLWantReadError:
            return bytes(found) or None
        except ssl.SSLError:
            pass
        return bytes(found)

    def write(self, data: bytes) -> None:
        self._tls.write(data)
        self._outgoing += self._encrypted.read()

    def end(self) -> None:
        with suppress(ssl.SSLError):  # the alert is sent; the other side's is still missing
            self._tls.unwrap()
        self._outgoing += self._encrypted.read()
        self.flush()

    def _receive(self) -> None:
        data = self._socket.recv(_CHUNK_BYTES)
        if data:
            self._incoming.write(data)
        else:
            self._incoming.write_eof()

    def _send_encrypted(self) -> None:
        self._socket.sendall(self._encrypted.read())


def open_stream(endpoint: Endpoint) -> RawStream:
    """Connect to the API.

    Raises:
        OSError: the connection failed.
        UsageError: the TLS files are invalid.
    """
    opened = open_socket(endpoint._replace(tls=False))
    if not endpoint.tls:
        return RawStream(opened)
    try:
        return TlsStream(opened, endpoint)
    except BaseException:
        opened.close()
        raise
