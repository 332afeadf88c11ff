"""A minimal HTTP/1.1 client (RFC 9112) for Engine APIs.

``http.client`` is not used because it imports the email parser and TLS, which takes a tenth of a
command's time.
"""

from collections.abc import Iterable, Iterator, Mapping
from http import HTTPStatus
from socket import socket
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from stack.engine.raw_stream import RawStream

    Stream = socket | RawStream

_CHUNK_BYTES = 64 * 1024
_MAX_LINE_BYTES = 64 * 1024
_MAX_HEADERS = 200
_SHOWN_LENGTH = 40
"""An error message quotes so much of an invalid response, which is enough to recognize it."""

_UNTIL_CLOSED = float("inf")


class HttpError(Exception):
    """The server sent an invalid or truncated HTTP response."""


def exchange(
    opened: Stream,
    method: str,
    target: str,
    headers: Mapping[str, str],
    body: bytes | None = None,
    chunks: Iterable[bytes] | None = None,
) -> Response:
    """Send a request on an open connection, and wait for the headers of the response.

    The body may come in `chunks`; a server that refuses them may respond, and close, before it has
    got all.  The response must be read to its end before the next request.  After an error the
    connection is closed.

    Raises:
        OSError: the connection failed.
        HttpError: the response is invalid.
    """
    lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {text}" for name, text in headers.items())]
    if body is not None:
        lines.append(f"Content-Length: {len(body)}")
    try:
        opened.sendall("\r\n".join([*lines, "", ""]).encode("latin-1") + (body or b""))
        try:
            for chunk in chunks or ():
                opened.sendall(b"%x\r\n%b\r\n" % (len(chunk), chunk))
            if chunks is not None:
                opened.sendall(b"0\r\n\r\n")
        except BrokenPipeError, ConnectionResetError:
            pass  # the response says why
        return Response(opened)
    except BaseException:
        opened.close()
        raise


class Response:
    """The status, the headers with lower-case names, and a body that is read as it arrives.

    `is_over` is true once the body was read, and `is_kept_open` if another request may follow then;
    otherwise the connection is closed at the end of the body.
    """

    def __init__(self, opened: Stream) -> None:
        self._socket = opened
        self._received = bytearray()
        version = self._read_head()
        while _is_interim(self.status):
            version = self._read_head()
        has_body = self.status not in (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)
        encoding = self.headers.get("transfer-encoding", "").lower()
        self._is_chunked = has_body and "chunked" in encoding
        self._length = self._content_length() if has_body and not self._is_chunked else 0
        options = self.headers.get("connection", "").lower()
        is_persistent = "close" not in options and (version != "1.0" or "keep-alive" in options)
        self.is_kept_open = is_persistent and self._length != _UNTIL_CLOSED
        self.is_over = not self._is_chunked and not self._length

    def early_data(self) -> bytes:
        """Return, and forget, what has arrived after the head."""
        data = bytes(self._received)
        self._received.clear()
        return data

    def read(self) -> bytes:
        """Read the whole body; raises the errors of `chunks`."""
        return b"".join(self.chunks())

    def chunks(self) -> Iterator[bytes]:
        """Iterate over the body as it arrives.

        Raises:
            OSError: the connection failed.
            HttpError: the body is truncated.
        """
        if self._is_chunked:
            while size := self._chunk_size():
                yield from self._receive(size)
                self._line()  # the end of the chunk
            self._read_headers()  # the trailer
        else:
            yield from self._receive(self._length)
        self.is_over = True
        if not self.is_kept_open:
            self._socket.close()

    def _receive(self, size: float) -> Iterator[bytes]:
        """Yield so many bytes of the body, buffered ones first."""
        while size:
            limit = int(min(size, _CHUNK_BYTES))
            data = bytes(self._received[:limit]) or self._socket.recv(limit)
            del self._received[:limit]
            if not data:
                if size == _UNTIL_CLOSED:
                    return
                raise HttpError("truncated response")
            size -= len(data)
            yield data

    def _chunk_size(self) -> int:
        text = self._line().partition(b";")[0].strip()
        try:
            return int(text, 16)
        except ValueError:
            raise HttpError(
                f"invalid chunk size in the response: {text[:_SHOWN_LENGTH]!r}"
            ) from None

    def _content_length(self) -> float:
        text = self.headers.get("content-length", "")
        if not text:
            return _UNTIL_CLOSED
        if not (text.isascii() and text.isdigit()):
            raise HttpError(f"invalid Content-Length in the response: {text[:_SHOWN_LENGTH]!r}")
        return int(text)

    def _read_head(self) -> str:
        """Read the status and the headers; returns the version of HTTP."""
        line = self._line().decode("latin-1")
        version, _, rest = line.partition(" ")
        code = rest[:3]
        if not (version.startswith("HTTP/1.") and code.isascii() and code.isdigit()):
            raise HttpError(f"the response is not HTTP: {line[:_SHOWN_LENGTH]!r}")
        self.status = int(code)
        self.headers = self._read_headers()
        return version.removeprefix("HTTP/")

    def _read_headers(self) -> dict[str, str]:
        headers: dict[str, str] = {}
        while line := self._line().decode("latin-1"):
            if len(headers) >= _MAX_HEADERS:
                raise HttpError("too many headers in the response")
            name, _, value = line.partition(":")
            headers[name.strip().lower()] = value.strip()
        return headers

    def _line(self) -> bytes:
        while (end := self._received.find(b"\n")) < 0:
            if len(self._received) > _MAX_LINE_BYTES:
                raise HttpError("too long line in the response")
            chunk = self._socket.recv(_CHUNK_BYTES)
            if not chunk:
                raise HttpError("the server closed the connection without a response")
            self._received += chunk
        line = bytes(self._received[:end])
        del self._received[: end + 1]
        return line.removesuffix(b"\r")


def _is_interim(status: int) -> bool:
    """Whether the final response is still to come; none follows a change of the protocol."""
    is_informational = HTTPStatus.CONTINUE <= status < HTTPStatus.OK
    return is_informational and status != HTTPStatus.SWITCHING_PROTOCOLS
