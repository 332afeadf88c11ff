"""Requests of clients, valid and invalid, over a real socket."""

import socket
from collections.abc import Iterator
from http import HTTPStatus
from threading import Thread

import pytest

from stack.engine.http_server import HttpHandler, HttpServer


class Echo(HttpHandler):
    def answer(self) -> None:
        self.respond(HTTPStatus.OK, {}, [self.target.encode(), *self.body()])


@pytest.fixture
def client() -> Iterator[socket.socket]:
    with HttpServer(("127.0.0.1", 0), Echo) as server:
        Thread(target=server.handle_request).start()
        with socket.create_connection(("127.0.0.1", server.server_port), timeout=30) as opened:
            yield opened


def rest_of(client: socket.socket) -> bytes:
    with client.makefile("rb") as received:
        return received.read()


def test_one_connection_serves_several_requests(client: socket.socket) -> None:
    client.sendall(
        b"PUT /a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n1\r\n0\r\n\r\n"
        b"HEAD /b HTTP/1.1\r\nHost: x\r\n\r\n"
        b"GET /c HTTP/1.0\r\n\r\n"
    )
    responses = rest_of(client).split(b"HTTP/1.1 200 OK\r\n")[1:]
    bodies = [response.partition(b"\r\n\r\n")[2] for response in responses]
    assert bodies == [b"2\r\n/a\r\n1\r\n1\r\n0\r\n\r\n", b"", b"/c"]


def test_a_client_that_waits_is_asked_for_its_body(client: socket.socket) -> None:
    client.sendall(
        b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n"
    )
    assert client.recv(1000).startswith(b"HTTP/1.1 100 ")


@pytest.mark.parametrize(
    "sent",
    [
        b"\x16\x03\x01\x02\x00\x01",  # engines try TLS first
        b"PUT / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n",
    ],
)
def test_an_invalid_request_is_answered_at_once(client: socket.socket, sent: bytes) -> None:
    client.sendall(sent)
    assert rest_of(client).startswith(b"HTTP/1.1 400 Bad Request\r\n")
