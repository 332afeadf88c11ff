"""Responses of HTTP servers, complete and broken, over a real socket."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from stack.engine.http_connection import HttpError, Response, exchange


@contextmanager
def server(*pieces: bytes) -> Iterator[tuple[socket.socket, list[bytes]]]:
    """A connection whose n-th request is answered by the n-th piece, and the requests."""
    received: list[bytes] = []
    ours, theirs = socket.socketpair()
    ours.settimeout(30)

    def serve() -> None:
        with theirs:
            for piece in pieces:
                request = b""
                while b"\r\n\r\n" not in request:
                    got = theirs.recv(65536)
                    if not got:
                        return
                    request += got
                received.append(request)
                theirs.sendall(piece)

    thread = threading.Thread(target=serve)
    thread.start()
    with ours:
        yield ours, received
    thread.join(30)


def ask(connection: socket.socket, body: bytes | None = None) -> Response:
    method = "GET" if body is None else "POST"
    return exchange(connection, method, "/x?a=b", {"Host": "stack"}, body)


def test_a_request_is_written_according_to_http() -> None:
    with server(b"HTTP/1.1 204 No Content\r\n\r\n") as (connection, received):
        answer = ask(connection, b"{}")
        assert (answer.status, answer.read()) == (204, b"")
    assert received == [b"POST /x?a=b HTTP/1.1\r\nHost: stack\r\nContent-Length: 2\r\n\r\n{}"]


def test_one_connection_serves_several_requests() -> None:
    sized = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nX-Some: Thing\r\n\r\nok"
    chunked = (
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
        b"3\r\nabc\r\nA;name=value\r\n0123456789\r\n0\r\nTrailer: x\r\n\r\n"
    )
    with server(sized, chunked, sized) as (connection, received):
        first = ask(connection)
        assert first.headers["x-some"] == "Thing"
        assert first.read() == b"ok"
        assert ask(connection).read() == b"abc0123456789"
        assert ask(connection).read() == b"ok"
        assert len(received) == 3


@pytest.mark.parametrize(
    "head",
    [
        b"HTTP/1.1 200 OK\r\n\r\n",
        b"HTTP/1.0 200 OK\r\nContent-Length: 4\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\nConnection: close\r\n\r\n",
    ],
)
def test_a_connection_that_the_server_closes_is_closed_after_the_body(head: bytes) -> None:
    with server(head + b"body") as (connection, _):
        answer = ask(connection)
        assert not answer.is_kept_open
        assert answer.read() == b"body"
        assert connection.fileno() == -1


def test_an_interim_response_is_skipped() -> None:
    both = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 201 Created\r\nContent-Length: 1\r\n\r\n1"
    with server(both) as (connection, _):
        answer = ask(connection, b"x")
        assert (answer.status, answer.read()) == (201, b"1")


def test_chunks_are_returned_as_they_arrive() -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.settimeout(30)
        theirs.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n")
        answer = exchange(ours, "GET", "/", {})
        pieces = answer.chunks()
        assert next(pieces) == b"ab"
        theirs.sendall(b"1\r\nc\r\n0\r\n\r\n")
        assert list(pieces) == [b"c"]
        assert answer.is_over


@pytest.mark.parametrize(
    ("sent", "said"),
    [
        (b"", "closed the connection"),
        (b"HTTP/1.1 200 OK\r\nContent-Le", "closed the connection"),
        (b"SSH-2.0-OpenSSH_9.2\r\n", "not HTTP: 'SSH-2.0-OpenSSH_9.2'"),
        (b"HTTP/1.1 abc\r\n\r\n", "not HTTP"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n", "invalid Content-Length"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nabc", "truncated response"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n", "invalid chunk size"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nab", "truncated response"),
        (b"HTTP/1.1 200 OK\r\n" + b"A" * 70_000, "too long"),
        (b"HTTP/1.1 200 OK\r\n" + b"".join(b"H%d: x\r\n" % n for n in range(300)), "too many"),
    ],
)
def test_an_incomplete_response_is_an_error(sent: bytes, said: str) -> None:
    with server(sent) as (connection, _), pytest.raises(HttpError, match=said):
        ask(connection).read()
