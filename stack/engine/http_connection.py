"""Sends HTTP/1.1 requests to Engine APIs, on connections that `stack.engine.transport` has opened.

h11 writes and reads the messages. It does no I/O, so a connection may be a socket, TLS in memory or
the pipes of ssh. `stack.engine.http_server` has the other side.
"""

import math
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from socket import socket
from typing import TYPE_CHECKING, Final, NamedTuple

import h11

from stack.errors import UsageError

if TYPE_CHECKING:
    from stack.engine.raw_stream import RawStream

    Stream = socket | RawStream

MAX_HEAD_BYTES: Final = 64 * 1024
_CHUNK_BYTES: Final = 64 * 1024
_SENT_AT_ONCE_BYTES: Final = 1 << 20  # the socket's time limit is for each call, on slow links too
_MAX_UNANSWERED_BYTES: Final = 64 * 1024
"""Sockets hold so many bytes of requests, also while the server waits to send a large response."""

_SHOWN_LENGTH: Final = 120
"""An error message quotes so much of an invalid message, which is enough to recognize it."""


class HttpError(Exception):
    """The other side sent an invalid or truncated HTTP message."""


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
        UsageError: HTTP cannot carry the target or a header.
    """
    protocol = h11.Connection(h11.CLIENT, MAX_HEAD_BYTES)
    try:
        if chunks is None:
            opened.sendall(_encoded(protocol, Message(method, target, headers, body)))
        else:
            head = _request(method, target, {**headers, "Transfer-Encoding": "chunked"})
            opened.sendall(protocol.send(head))
            with suppress(BrokenPipeError, ConnectionResetError):  # the response says why
                send_body(protocol, opened, chunks)
        return Response(protocol, opened)
    except BaseException:
        opened.close()
        raise


class Message(NamedTuple):
    """A request as it is sent."""

    method: str
    target: str
    headers: Mapping[str, str]
    body: bytes | None


def exchange_all(opened: Stream, messages: Iterable[Message]) -> Iterator[tuple[Response, bytes]]:
    """Send requests without waiting for each response, and yield the responses with their bodies.

    This is the pipelining of RFC 9112, section 9.3.2: the server handles the requests in order.
    Further requests need a new connection, unless the last response is read and `is_kept_open`.
    The errors are those of `exchange`.
    """
    for protocols, data in _batches(messages):
        for start in range(0, len(data), _SENT_AT_ONCE_BYTES):
            opened.sendall(data[start : start + _SENT_AT_ONCE_BYTES])
        surplus = b""
        for protocol in protocols:
            response = Response(protocol, opened, surplus)
            body = b"".join(receive_body(protocol, opened))
            surplus = response.early_data()
            yield response, body
            if not is_complete(protocol):
                return


def _batches(messages: Iterable[Message]) -> Iterator[tuple[list[h11.Connection], bytes]]:
    """Encode requests, and group them so that sending a group cannot wait for its responses.

    Only what follows a request with a long response can be held up. The response to an upload of
    bytes is a short receipt.
    """
    protocols: list[h11.Connection] = []
    batch = b""
    max_bytes = math.inf
    for message in messages:
        protocol = h11.Connection(h11.CLIENT, MAX_HEAD_BYTES)
        data = _encoded(protocol, message)
        if len(batch) + len(data) > max_bytes:
            yield protocols, batch
            protocols = []
            batch = b""
            max_bytes = math.inf
        protocols.append(protocol)
        batch += data
        if message.headers.get("Content-Type") != "application/octet-stream":
            max_bytes = min(max_bytes, len(batch) + _MAX_UNANSWERED_BYTES)
    yield protocols, batch


class Response:
    """The status, the headers with lower-case names, and a body that is read as it arrives."""

    def __init__(self, protocol: h11.Connection, opened: Stream, arrived: bytes = b"") -> None:
        """Wait for the head, of which a part may have `arrived` with the previous response."""
        self._protocol = protocol
        self._socket = opened
        self._receive_beginning(arrived)
        head = next_event(protocol, opened)
        while protocol.their_state is h11.SEND_RESPONSE:  # that was an interim response
            head = next_event(protocol, opened)
        assert isinstance(head, h11.Response | h11.InformationalResponse)
        self.status = head.status_code
        self.headers = decoded_headers(head.headers)

    @property
    def is_kept_open(self) -> bool:
        """Whether the body has been read, and another request may follow."""
        surplus, is_closed = self._protocol.trailing_data
        return is_complete(self._protocol) and not surplus and not is_closed

    def early_data(self) -> bytes:
        """Return what has arrived beyond this response: the next one, or an upgrade's protocol."""
        data, _is_closed = self._protocol.trailing_data
        return data

    def read(self) -> bytes:
        """Read the whole body; raises the errors of `chunks`."""
        return b"".join(self.chunks())

    def chunks(self) -> Iterator[bytes]:
        """Iterate over the body as it arrives, and then close a connection that is not kept open.

        Raises:
            OSError: the connection failed.
            HttpError: the body is truncated.
        """
        yield from receive_body(self._protocol, self._socket)
        if not self.is_kept_open:
            self._socket.close()

    def _receive_beginning(self, arrived: bytes) -> None:
        """Refuse the greeting of another protocol, after which h11 would wait for an empty line."""
        data = arrived or self._socket.recv(_CHUNK_BYTES)
        if not data:
            raise HttpError("the server closed the connection without a response")
        if not b"HTTP/".startswith(data[: len("HTTP/")]):
            line = data[:_SHOWN_LENGTH].splitlines()[0].decode("latin-1")
            raise HttpError(f"the response is not HTTP: {line!r}")
        self._protocol.receive_data(data)


def next_event(protocol: h11.Connection, opened: Stream) -> object:
    """Wait for the next part of the other side's message, and return it as an event of h11.

    Raises:
        OSError: the connection failed.
        HttpError: the message is invalid or truncated.
    """
    try:
        while (event := protocol.next_event()) is h11.NEED_DATA:
            protocol.receive_data(opened.recv(_CHUNK_BYTES))
    except h11.RemoteProtocolError as error:
        raise HttpError(f"invalid or truncated HTTP: {str(error)[:_SHOWN_LENGTH]}") from None
    return event


def receive_body(protocol: h11.Connection, opened: Stream) -> Iterator[bytes]:
    """Iterate over the rest of the other side's body; raises the errors of `next_event`."""
    while protocol.their_state is h11.SEND_BODY:
        event = next_event(protocol, opened)
        if isinstance(event, h11.Data):
            yield bytes(event.data)


def send_body(protocol: h11.Connection, opened: Stream, chunks: Iterable[bytes]) -> None:
    """Send each part of a body as it comes, and then the end of the message."""
    for chunk in chunks:
        if chunk:  # an empty chunk would end the body
            opened.sendall(protocol.send(h11.Data(chunk)))
    if end := protocol.send(h11.EndOfMessage()):
        opened.sendall(end)


def is_complete(protocol: h11.Connection) -> bool:
    """Whether request and response are over, and neither has asked to close the connection."""
    return protocol.our_state is h11.DONE and protocol.their_state is h11.DONE


def decoded_headers(headers: Iterable[tuple[bytes, bytes]]) -> dict[str, str]:
    """Return the headers of h11 as text, with lower-case names."""
    return {name.decode(): value.decode("latin-1") for name, value in headers}


def encoded_headers(headers: Mapping[str, str]) -> list[tuple[bytes, bytes]]:
    """Return headers as h11 takes them."""
    return [(name.encode(), value.encode("latin-1")) for name, value in headers.items()]


def _encoded(protocol: h11.Connection, message: Message) -> bytes:
    headers = message.headers
    if message.body is not None:
        headers = {**headers, "Content-Length": str(len(message.body))}
    head = protocol.send(_request(message.method, message.target, headers))
    content = protocol.send(h11.Data(message.body or b""))
    return head + content + protocol.send(h11.EndOfMessage())


def _request(method: str, target: str, headers: Mapping[str, str]) -> h11.Request:
    try:
        return h11.Request(method=method, target=target, headers=encoded_headers(headers))
    except h11.LocalProtocolError, UnicodeEncodeError:  # their texts may quote a token
        raise UsageError(
            f"{method} {target[:_SHOWN_LENGTH].partition('?')[0]!r}: a name or a header has a "
            "character that HTTP does not allow, such as a line break: remove it"
        ) from None
