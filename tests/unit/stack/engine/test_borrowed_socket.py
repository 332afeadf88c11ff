"""Streams use the connection of the requests, as each further one is a session of SSH."""

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from stack.engine.client import EngineClient
from stack.errors import NotFound
from tests.unit.stack.engine_server import EngineServer, serving


@pytest.fixture
def engine() -> EngineServer:
    return EngineServer()


@pytest.fixture
def client(engine: EngineServer, tmp_path: Path) -> Iterator[EngineClient]:
    with serving(engine, tmp_path) as host, EngineClient.at(host) as client:
        client.nodes()
        yield client


def test_streams_and_requests_take_turns_on_one_connection(
    engine: EngineServer, client: EngineClient
) -> None:
    assert b"alpha" in b"".join(client.stream("/nodes"))
    with pytest.raises(NotFound):
        list(client.stream("/services/missing"))
    assert client.nodes()
    assert engine.connections == 1


def test_a_request_does_not_read_the_rest_of_an_unfinished_stream(
    engine: EngineServer, client: EngineClient
) -> None:
    with client.responding("GET", "/nodes"):
        assert client.services() == []
    with client.responding("GET", "/nodes"):
        pass
    assert client.services() == []
    assert engine.connections == 3


def test_a_stream_replaces_a_connection_that_has_ended(client: EngineClient) -> None:
    client._socket.shutdown(socket.SHUT_RDWR)
    assert b"alpha" in b"".join(client.stream("/nodes"))
