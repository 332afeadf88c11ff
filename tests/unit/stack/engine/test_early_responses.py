"""Requests that are sent ahead share a round trip, and never give an outdated response."""

import socket
import threading
from functools import partial

import pytest

from stack.engine import early_responses, http_connection
from stack.engine.client import EngineClient
from stack.engine.http_connection import Message
from stack.errors import Conflict, LateResponse, NotFound, Unavailable
from tests.support.round_trips import RoundTrips
from tests.unit.stack.engine_server import EngineServer, Failure, serving


@pytest.fixture
def server():
    server = EngineServer()
    server.api_version = "1.52"
    return server


@pytest.fixture
def client(server, tmp_path):
    with serving(server, tmp_path) as host, EngineClient.at(host) as client:
        yield client


@pytest.fixture
def trips(monkeypatch):
    return RoundTrips(monkeypatch)


def test_reads_and_their_errors_share_the_round_trip_of_the_ping(client, server, trips):
    with client.reading_ahead(client.nodes, partial(client.service, "gone"), client.networks):
        for _ in range(2):
            assert client.nodes() == server.nodes
            assert client.networks() == []
            with pytest.raises(NotFound):
                client.service("gone")
    assert [len(trip) for trip in trips.taken()] == [4]


def test_all_requests_are_sent_before_the_first_response_arrives():
    received = b""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve():
            nonlocal received
            accepted, _ = listener.accept()
            with accepted:
                while received.count(b"\r\n\r\n") < 3:
                    received += accepted.recv(65536)
                head = "HTTP/1.1 200 OK\r\nApi-Version: 1.50\r\nContent-Type: application/json\r\n"
                bodies = ("[]", "[1]", "[2]")
                texts = (f"{head}Content-Length: {len(body)}\r\n\r\n{body}" for body in bodies)
                accepted.sendall("".join(texts).encode())

        thread = threading.Thread(target=serve)
        thread.start()
        client = EngineClient.at(f"tcp://127.0.0.1:{listener.getsockname()[1]}")
        with client, client.reading_ahead(client.nodes, client.tasks):
            assert (client.tasks(), client.nodes()) == ([2], [1])
        thread.join()


def test_many_requests_with_large_responses_do_not_block_each_other(client, server):
    server.nodes[0]["Spec"]["Labels"] = {"large": "x" * 20_000}
    calls = [partial(client.nodes, {"name": f"{number}" * 300}) for number in range(600)]
    with client.reading_ahead(*calls):
        calls[0]()
        server.nodes = []
        assert len(calls[-1]()) == 1


def test_large_uploads_do_not_wait_for_each_other():
    upload = Message("POST", "/", {"Content-Type": "application/octet-stream"}, bytes(1 << 20))
    read = Message("GET", "/", {}, None)
    messages = [one._replace(headers={**one.headers, "Host": "h"}) for one in (upload, read)]
    batches = http_connection._batches([messages[0], *messages, messages[1], *messages])
    assert [len(protocols) for protocols, _ in batches] == [4, 2]
    question = messages[0]._replace(headers={"Host": "h"})
    batches = http_connection._batches([question, messages[1], question])
    assert [len(protocols) for protocols, _ in batches] == [2, 1]


def test_a_server_of_an_older_version_gets_the_reads_again_together(client, server, trips):
    server.api_version = "1.41"
    with client.reading_ahead(client.nodes, client.networks):
        assert client.nodes() == server.nodes
        assert client.networks() == []
    assert trips.taken()[1:] == [["GET /v1.41/nodes", "GET /v1.41/networks"]]


def test_a_nested_context_sends_only_what_is_new(client, trips):
    with client.reading_ahead(client.nodes):
        client.nodes()
        client.read_ahead(client.nodes, client.tasks)
        client.networks()
        client.tasks()
    assert trips.taken()[1:] == [["GET /v1.50/tasks", "GET /v1.50/networks"]]


def test_a_change_is_not_sent_once_its_context_has_ended(client, server):
    with client.reading_ahead():
        with client.reading_ahead(partial(client.lease_stack, "shop", "me", 30, "mine")):
            pass
        client.nodes()
    assert server.leases == {}


@pytest.mark.parametrize("cause", ["a change", "another connection's change", "age", "the end"])
def test_a_response_is_not_used_once_it_may_be_outdated(client, server, monkeypatch, cause):
    with client.reading_ahead(client.nodes):
        client.nodes()
        server.nodes = []
        assert client.nodes()
        if cause == "a change":
            client.release_stack("shop", "token")
        elif cause == "another connection's change":
            with client.another() as other:
                other.release_stack("shop", "token")
        elif cause == "age":
            monkeypatch.setattr(early_responses, "MAX_AGE_S", 0)
        assert bool(client.nodes()) == (cause == "the end")
    assert client.nodes() == []


def test_reads_behind_a_change_are_sent_anew_and_the_change_serves_once(client, server, trips):
    lease = partial(client.lease_stack, "shop", "me", 30, "mine")
    with client.reading_ahead(client.nodes):
        client.nodes()
        server.nodes = []
        with client.reading_ahead(lease, client.nodes):
            assert lease() == {"Token": "mine"}
            assert client.nodes() == []
            assert len(trips.taken()) == 2
            server.leases["shop"] = "theirs"
            with pytest.raises(Conflict):
                lease()


def test_a_manager_without_a_leader_is_not_waited_for_once_for_each_read(client, server):
    answer = server.answer

    def without_leader(method, path, query, body):
        if path.endswith("/nodes"):
            raise Failure(503, "no leader")
        return answer(method, path, query, body)

    server.answer = without_leader
    client.info()
    with client.reading_ahead(client.nodes, client.tasks):
        with pytest.raises(Unavailable):
            client.nodes()
        server.answer = answer
        server.tasks = [{"ID": "late", "ServiceID": "s"}]
        assert client.tasks() == server.tasks
        assert client.nodes() == server.nodes


def test_slow_work_is_not_reported_as_a_failed_connection(client, server):
    is_over = threading.Event()
    answer = server.answer

    def slow(method, path, query, body):
        if path.endswith("/nodes"):
            is_over.wait()
        return answer(method, path, query, body)

    server.answer = slow
    client.info()
    client.timeout_s = 0.5
    with pytest.raises(LateResponse, match="GET /nodes") as raised:
        client.nodes()
    is_over.set()
    assert "connect" not in str(raised.value)
