"""The address of the API, and how its responses are handled."""

import os
import re
import signal
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from stack.engine.client import EngineClient
from stack.engine.connection import Connection
from stack.engine.endpoint import Endpoint, find_endpoint
from stack.errors import (
    Conflict,
    EngineError,
    EngineUnreachable,
    NotFound,
    OutOfSequence,
    StackError,
    Unavailable,
    UsageError,
)
from tests.unit.stack.engine_server import EngineServer, serving


@pytest.mark.parametrize(
    ("host", "environment", "endpoint"),
    [
        ("unix:///x/y.sock", {"DOCKER_HOST": "tcp://a:1"}, Endpoint("unix", "/x/y.sock")),
        ("", {"DOCKER_HOST": "unix:///z"}, Endpoint("unix", "/z")),
        ("tcp://h:1234", {"HOME": "/r"}, Endpoint("tcp", "h", 1234, certificates="/r/.docker")),
        ("ssh://h", {"DOCKER_TLS_VERIFY": "1"}, Endpoint("ssh", "h")),
        ("ssh://me@h:2222/", {}, Endpoint("ssh", "h", 2222, user="me")),
        ("ssh://[fe80::1]/x/y.sock", {}, Endpoint("ssh", "fe80::1", path="/x/y.sock")),
        ("h", {"HOME": "/r"}, Endpoint("tcp", "h", 2375, certificates="/r/.docker")),
        (
            "tcp://h",
            {"DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": "/c"},
            Endpoint("tcp", "h", 2376, tls=True, verify=True, certificates="/c"),
        ),
        (
            "tcp://[::1]:9",
            {"DOCKER_TLS": "1", "DOCKER_CERT_PATH": "/c"},
            Endpoint("tcp", "::1", 9, tls=True, verify=False, certificates="/c"),
        ),
    ],
)
def test_the_endpoint_is_found_from_host_and_environment(
    host: str, environment: dict[str, str], endpoint: Endpoint
) -> None:
    found = find_endpoint(host, environment)
    if endpoint.scheme == "tcp" and not endpoint.tls:
        endpoint = Endpoint("tcp", endpoint.address, endpoint.port, verify=False, certificates=endpoint.certificates)  # fmt: skip
    assert found == endpoint


@pytest.mark.parametrize(
    "host",
    [
        "ssh://",
        "ssh://h?a=b",
        "ssh://h:x",
        "tcp://",
        "tcp://h:99999",
        "npipe:////./pipe",
        "tcp://a..b:1",
        "../x",
        "tcp://[::1",
        "tcp://" + "a" * 64,
        "\udcff",
    ],
)
def test_an_invalid_host_is_rejected(host: str) -> None:
    with pytest.raises(UsageError, match=f"^{re.escape(f'invalid host {host!r}')}"):
        find_endpoint(host, {})


def test_a_password_in_an_address_is_rejected_and_not_repeated() -> None:
    with pytest.raises(UsageError, match="use an SSH key") as caught:
        find_endpoint("ssh://me:canary@h", {})
    assert "canary" not in str(caught.value)


def test_a_deploy_token_can_be_used_over_ssh() -> None:
    token = "stk_a_b"
    assert find_endpoint("ssh://h", {"STACK_TOKEN": token}).token == token


@pytest.mark.parametrize(
    "host", ["unix:///x", "tcp://h:1", "ssh://h", "ssh://me@h:22/x", "ssh://[::1]:22"]
)
def test_an_endpoint_is_shown_as_it_was_given(host: str) -> None:
    assert find_endpoint(host, {}).url == host


def test_the_lower_api_version_of_both_is_used(tmp_path: Path) -> None:
    paths: list[str] = []

    class Recording(EngineServer):
        def answer(self, method, path, query, body):
            paths.append(path)
            return super().answer(method, path, query, body)

    with serving(Recording(), tmp_path) as host, Connection.at(host) as connection:
        connection.request("GET", "/services", {"status": "true"})
        connection.request("GET", "/nodes")
    assert paths == ["/_ping", "/v1.50/services", "/v1.41/services", "/v1.41/nodes"]


@pytest.mark.parametrize(
    ("status", "message", "kind"),
    [
        (404, "no", NotFound),
        (409, "no", Conflict),
        (503, "no", Unavailable),
        (500, "rpc error: code = Unknown desc = update out of sequence", OutOfSequence),
        (400, "no", EngineError),
    ],
)
def test_an_error_response_raises_the_matching_exception(
    tmp_path: Path, status: int, message: str, kind: type[EngineError]
) -> None:
    from tests.unit.stack.engine_server import Failure

    class Failing(EngineServer):
        def answer(self, method, path, query, body):
            if path != "/_ping":
                raise Failure(status, message)

    with (
        serving(Failing(), tmp_path) as host,
        EngineClient.at(host) as client,
        pytest.raises(EngineError) as caught,
    ):
        client.services()
    assert type(caught.value) is kind
    assert caught.value.status == status
    assert str(caught.value) == message.rsplit("desc = ", maxsplit=1)[-1]


def test_an_unreachable_server_is_one_clear_error(tmp_path: Path) -> None:
    with pytest.raises(EngineUnreachable, match=r"cannot connect to unix://.*: No such file"):
        EngineClient.at(f"unix://{tmp_path}/none.sock").services()


def test_a_socket_without_permission_names_the_group(tmp_path: Path) -> None:
    tmp_path.chmod(0)
    client, user = EngineClient.at(f"unix://{tmp_path}/api.sock"), os.geteuid()
    os.seteuid(65534 if user == 0 else user)  # root may open everything
    try:
        with pytest.raises(EngineUnreachable, match=r"Permission denied \(only root .* try sudo"):
            client.services()
    finally:
        os.seteuid(user)
        tmp_path.chmod(0o700)


@pytest.mark.parametrize(
    ("status", "said"), [(200, "is not an Engine API: set"), (502, "<html> <h1>a page</h1>")]
)
def test_a_web_server_at_the_address_is_one_clear_error(status: int, said: str) -> None:
    page = b"<html>\n<h1>a page</h1>\n" + b"x" * 100_000
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            connection, _ = listener.accept()
            with connection:
                connection.recv(65536)
                head = (
                    f"HTTP/1.1 {status} X\r\nContent-Type: text/html\r\nContent-Length: {len(page)}"
                )
                connection.sendall(head.encode() + b"\r\n\r\n" + page)

        thread = threading.Thread(target=serve)
        thread.start()
        host = f"tcp://127.0.0.1:{listener.getsockname()[1]}"
        with EngineClient.at(host) as client, pytest.raises(StackError) as caught:
            client.services()
        thread.join()
    assert said in str(caught.value)
    assert len(str(caught.value)) <= 300


def test_a_read_is_repeated_if_the_server_closed_the_idle_connection(tmp_path: Path) -> None:
    head = b"HTTP/1.1 200 OK\r\nApi-Version: 1.41\r\nContent-Type: application/json\r\n"
    answer = head + b"Content-Length: 2\r\n\r\n[]"
    path = tmp_path / "s.sock"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()

        def serve() -> None:
            for requests in (1, 2):  # the first connection is closed after the ping
                connection, _ = listener.accept()
                with connection:
                    for _ in range(requests):
                        if connection.recv(65536):
                            connection.sendall(answer)

        thread = threading.Thread(target=serve)
        thread.start()
        with Connection(Endpoint("unix", str(path))) as connection:
            assert connection.request("GET", "/services") == []
            assert connection.request("GET", "/services") == []
        thread.join()


def test_a_connection_closed_by_the_server_is_reopened(tmp_path: Path) -> None:
    head = b"HTTP/1.1 200 OK\r\nApi-Version: 1.41\r\nContent-Type: application/json\r\n"
    path = tmp_path / "s.sock"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()

        def serve() -> None:
            for number in range(3):  # the ping comes first
                connection, _ = listener.accept()
                with connection:
                    connection.recv(65536)
                    connection.sendall(head + b"Connection: close\r\n\r\n%d" % number)

        thread = threading.Thread(target=serve)
        thread.start()
        with Connection(Endpoint("unix", str(path))) as connection:
            assert [connection.request("POST", "/services/create") for _ in range(2)] == [1, 2]
        thread.join()


def test_an_interrupted_response_is_not_used_for_the_next_request(tmp_path: Path) -> None:
    class Interrupting(EngineServer):
        def answer(self, method, path, query, body):
            if path.endswith("/nodes"):  # as Ctrl-C does while the answer is waited for
                signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
            return super().answer(method, path, query, body)

    with serving(Interrupting(), tmp_path) as host, EngineClient.at(host) as client:
        with pytest.raises(KeyboardInterrupt):
            client.nodes()
        assert client.services() == []


def test_tcp_works_without_a_date_from_the_server() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]

        def serve() -> None:
            connection, _ = listener.accept()
            with connection, connection.makefile("rb") as requests:
                for body in (b"OK", b'[{"ID": "n"}]'):
                    while requests.readline().strip():
                        pass
                    head = f"HTTP/1.1 200 OK\r\nApi-Version: 1.99\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
                    if body == b"OK":
                        head = head.replace("application/json", "text/plain")
                    connection.sendall(head.encode() + body)

        thread = threading.Thread(target=serve)
        thread.start()
        with EngineClient.at(f"tcp://127.0.0.1:{port}") as client:
            assert client.nodes() == [{"ID": "n"}]
            assert client.now_s() == pytest.approx(time.time(), abs=5)  # noqa: TID251
        thread.join()


def test_a_replaced_older_engine_is_supported(tmp_path: Path) -> None:
    engine = EngineServer()
    engine.log = b"still here"
    engine.api_version = "1.47"
    with serving(engine, tmp_path) as host, Connection.at(host) as connection:
        assert connection.request("GET", "/nodes") == engine.nodes
        engine.api_version = "1.41"
        assert b"".join(connection.stream("/services/web/logs")) == engine.log
        engine.api_version = "1.40"
        connection.request("POST", "/configs/create", body={"Name": "a", "Data": ""})
        assert engine.requests == ["POST /configs/create"]


def test_the_time_is_taken_from_the_server(tmp_path: Path) -> None:
    engine = EngineServer()
    engine.clock = lambda: 1000.0
    with serving(engine, tmp_path) as host, EngineClient.at(host) as client:
        assert 1000 <= client.now_s() < 1060
        engine.clock = lambda: 5000.0  # it was set
        client.services()
        assert 5000 <= client.now_s() < 5060


def test_threads_that_share_a_connection_get_their_own_responses(tmp_path: Path) -> None:
    server = EngineServer()
    server.digests = {f"i:{number}": f"sha256:{number}" for number in range(200)}
    with serving(server, tmp_path) as host, EngineClient.at(host) as client:
        client.timeout_s = 10
        with ThreadPoolExecutor(8) as pool:
            found = list(pool.map(client.distribution, server.digests))
    assert [one["Descriptor"]["digest"] for one in found] == list(server.digests.values())
