"""Responses of HTTP servers, complete and broken, over a real socket."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from stack.engine.http_connection import HttpError, Response, exchange
from stack.errors import UsageError

HOST = {"Host": "stack"}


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
    return exchange(connection, method, "/x?a=b", HOST, body)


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
        assert answer.read() == b"body"
        assert not answer.is_kept_open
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
        answer = exchange(ours, "GET", "/", HOST)
        pieces = answer.chunks()
        assert next(pieces) == b"ab"
        theirs.sendall(b"1\r\nc\r\n0\r\n\r\n")
        assert list(pieces) == [b"c"]
        assert answer.is_kept_open


@pytest.mark.parametrize(
    ("sent", "said"),
    [
        (b"", "closed the connection"),
        (b"SSH-2.0-OpenSSH_9.2\r\n", "not HTTP: 'SSH-2.0-OpenSSH_9.2'"),
        (b"HTTP/1.1 200 OK\r\nContent-Le", "invalid or truncated"),
        (b"HTTP/1.1 " + b"x" * 1000 + b"\r\n\r\n", "^invalid or truncated HTTP: .{120}$"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nabc", "received 3 bytes, expected 5"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nab", "invalid or truncated"),
        (b"HTTP/1.1 200 OK\r\n" + b"A" * 70_000, "too long"),
    ],
)
def test_an_incomplete_response_is_an_error(sent: bytes, said: str) -> None:
    with server(sent) as (connection, _), pytest.raises(HttpError, match=said):
        ask(connection).read()


@pytest.mark.parametrize("status", [101, 200])
def test_what_follows_the_head_of_an_upgrade_is_not_lost(status: int) -> None:
    with server(b"HTTP/1.1 %d OK\r\n\r\nprompt" % status) as (connection, _):
        answer = exchange(connection, "POST", "/", {**HOST, "Upgrade": "tcp"})
        assert (answer.status, answer.early_data()) == (status, b"prompt")


def test_an_empty_chunk_does_not_end_an_upload() -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        theirs.sendall(b"HTTP/1.1 204 No Content\r\n\r\n")
        exchange(ours, "PUT", "/", HOST, chunks=[b"a", b"", b"bc"])
        assert theirs.recv(1000).endswith(b"\r\n\r\n1\r\na\r\n2\r\nbc\r\n0\r\n\r\n")


@pytest.mark.parametrize("token", ["sec\r\nret", "sec\0ret", "sec…ret"])
def test_a_header_that_http_cannot_carry_is_refused_and_not_shown(token: str) -> None:
    with server(b"") as (connection, received), pytest.raises(UsageError) as raised:
        exchange(connection, "GET", "/_ping", {**HOST, "Authorization": f"Bearer {token}"})
    assert str(raised.value).startswith("GET '/_ping': a name or a header has a character")
    assert "sec" not in str(raised.value)
    assert received == []
