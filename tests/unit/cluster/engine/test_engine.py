"""Errors, versions and cancellation; what the calls do is tested on a real engine."""

import asyncio
import contextlib
import gc
import json
import re
import socket
import socketserver
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

import pytest

from cluster.engine.api_version import ApiVersion
from cluster.engine.engine import Engine
from cluster.engine.errors import EngineFailure
from cluster.errors import (
    ClusterError,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    Unavailable,
)


class Refusal(BaseHTTPRequestHandler):
    """Answers in its versions; everything but the question for them with the server's one error."""

    def do_POST(self) -> None:
        self.do_GET()

    def do_GET(self) -> None:
        server = self.server
        assert isinstance(server, RefusingEngine)
        status, body = server.status, server.answer or {"message": server.message}
        spoken = re.match(r"/v([0-9.]+)/", self.path)
        if self.path.endswith("/version"):
            status, body = 200, {"ApiVersion": server.newest}
        elif spoken and not server.oldest <= spoken[1] <= server.newest:
            status, body = 400, {"message": f"client version {spoken[1]} is not served"}
        else:
            server.paths.append(self.path)
            server.asked.set()
            if "/images/create" not in self.path:
                server.held.wait(10)
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Api-Version", server.newest)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def log_message(self, *_: object) -> None:
        pass

    def address_string(self) -> str:
        return "unix"


class RefusingEngine(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True
    status = 500
    message = ""
    oldest, newest = "1.24", "1.41"
    answer: dict[str, Any] | None = None  # instead of the error

    def __init__(self, *settings: Any) -> None:
        super().__init__(*settings)
        self.paths: list[str] = []
        self.asked = threading.Event()
        self.held = threading.Event()  # answers wait until it is set, except to pulls
        self.held.set()
        self.connections: list[socket.socket] = []

    def process_request(self, request: Any, client_address: Any) -> None:
        self.connections.append(request)
        super().process_request(request, client_address)

    def become(self, oldest: str, newest: str, *, is_noticed: bool = True) -> None:
        """Be another release from now on; connections end with the engine that accepted them."""
        self.oldest, self.newest = oldest, newest
        if is_noticed:
            for connection in self.connections:
                with contextlib.suppress(OSError):
                    connection.shutdown(socket.SHUT_RDWR)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[RefusingEngine]:
    with RefusingEngine(str(tmp_path / "e.sock"), Refusal) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.mark.parametrize(
    ("status", "message", "kind"),
    [
        (400, "invalid mount", InvalidArgument),
        (404, "No such image: x", NotFound),
        (409, "name is in use", FailedPrecondition),
        (500, "driver failed: port is already allocated", EngineFailure),
        (500, "dial unix /run/containerd/containerd.sock: connection refused", Unavailable),
        (503, "starting", Unavailable),
    ],
)
async def test_an_error_response_raises_the_matching_exception(
    server: RefusingEngine, status: int, message: str, kind: type[ClusterError]
) -> None:
    server.status, server.message = status, message
    async with Engine(Path(str(server.server_address))) as engine:
        with pytest.raises(ClusterError, match=message) as raised:
            await engine.inspect("x")
        assert type(raised.value) is kind


@pytest.mark.parametrize("place", ["tcp://10.0.0.1:2375", "docker.sock"])
def test_a_remote_engine_is_rejected(place: str) -> None:
    with pytest.raises(InvalidArgument, match="must be unix://"):
        Engine(Path(place))


@pytest.mark.parametrize(("oldest", "newest"), [("1.44", "1.52"), ("1.24", "1.39")])
async def test_requests_use_the_version_of_a_replaced_engine(
    server: RefusingEngine, oldest: str, newest: str
) -> None:
    server.status = 200
    async with Engine(Path(str(server.server_address))) as engine:
        assert (await engine.running()).newest == (1, 41)
        await engine.inspect("x")
        server.become(oldest, newest)
        await engine.inspect("x")
        assert str((await engine.running()).newest) == newest


async def test_the_root_directory_is_asked_for_once_in_each_run_of_an_engine(
    server: RefusingEngine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Refusal, "protocol_version", "HTTP/1.1")  # connections stay open
    server.status, server.answer = 200, {"DockerRootDir": "/first"}
    async with Engine(Path(str(server.server_address))) as engine:
        assert await engine.root_directory() == Path("/first")
        server.answer = {"DockerRootDir": "/second"}
        assert await engine.root_directory() == Path("/first")
        server.become(server.oldest, server.newest)
        assert await engine.root_directory() == Path("/second")


@pytest.mark.parametrize(("oldest", "newest"), [("1.44", "1.52"), ("1.24", "1.39")])
async def test_a_request_in_progress_while_the_engine_is_replaced_can_be_repeated(
    server: RefusingEngine, oldest: str, newest: str
) -> None:
    server.status = 200
    async with Engine(Path(str(server.server_address))) as engine:
        await engine.inspect("x")
        server.become(oldest, newest, is_noticed=False)
        with pytest.raises(Unavailable, match=f"replaced by one with API {newest}"):
            await engine.inspect("x")
        await engine.inspect("x")


async def test_a_container_is_not_created_with_a_payload_for_another_version(
    server: RefusingEngine,
) -> None:
    server.status = 200
    async with Engine(Path(str(server.server_address))) as engine:
        version = (await engine.running()).newest
        assert version == ApiVersion(1, 41)
        server.become("1.24", "1.39")
        server.asked.clear()
        with pytest.raises(Unavailable, match=r"changed to API 1\.39"):
            await engine.create("x", {}, version)
        assert not server.asked.is_set()


async def test_a_refused_event_stream_raises_an_error_before_it_opens(
    server: RefusingEngine,
) -> None:
    server.status, server.message = 500, "no events today"
    async with Engine(Path(str(server.server_address))) as engine:
        with pytest.raises(EngineFailure, match="no events today"):
            async with engine.events({}):
                pytest.fail("is open")


async def test_the_end_of_an_event_stream_is_an_error(server: RefusingEngine) -> None:
    server.status, server.answer = 200, {"Action": "die"}
    async with Engine(Path(str(server.server_address))) as engine, engine.events({}) as events:
        assert await anext(events) == {"Action": "die"}
        with pytest.raises(Unavailable, match="ended its event stream"):
            await anext(events)


async def test_an_unreachable_engine_is_unavailable(tmp_path: Path) -> None:
    async with Engine(tmp_path / "none.sock") as engine:
        with pytest.raises(Unavailable, match=r"cannot reach .*: No such file or directory"):
            await engine.info()


async def test_the_error_of_a_cancelled_call_is_not_logged(
    server: RefusingEngine,
) -> None:
    complaints: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: complaints.append(context))
    server.held.clear()
    async with Engine(Path(str(server.server_address))) as engine:
        asking = asyncio.ensure_future(engine.inspect("x"))
        await asyncio.to_thread(server.asked.wait, 10)
        asking.cancel()
        await asyncio.sleep(0.05)
        server.held.set()
        await asyncio.wait({asking})
        assert asking.cancelled()
        del asking
        gc.collect()
    assert complaints == []


@pytest.mark.parametrize(
    "line",
    [
        {"errorDetail": {"message": "no such host"}, "error": "no such host"},
        {"errorDetail": {"message": "no such host"}},
        {"error": "no such host"},
    ],
)
async def test_a_failed_pull_has_the_engines_reason(
    server: RefusingEngine, line: dict[str, Any]
) -> None:
    server.status, server.answer = 200, line
    async with Engine(Path(str(server.server_address))) as engine:
        with pytest.raises(EngineFailure, match=r"^no such host$"):
            await engine.pull("app:1")


async def test_tasks_share_the_inspection_of_an_image_unless_a_pull_has_ended_since(
    server: RefusingEngine,
) -> None:
    server.status, server.answer = 200, {"Config": {"Volumes": {"/data": {}}}}
    server.held.clear()
    async with Engine(Path(str(server.server_address))) as engine, asyncio.TaskGroup() as group:
        asking = [group.create_task(engine.image_volumes("app:1")) for _ in range(3)]
        await asyncio.to_thread(server.asked.wait)
        await engine.pull("app:1")
        asking += [group.create_task(engine.image_volumes("app:1")) for _ in range(3)]
        await asyncio.sleep(0)
        server.held.set()
    assert [one.result() for one in asking] == [["/data"]] * 6
    assert sum(path.endswith("/json") for path in server.paths) == 2
