"""The server over its socket; behind it a small engine, or none."""

import asyncio
import io
import socket
import stat
from contextlib import suppress
from datetime import UTC
from email.utils import parsedate_to_datetime
from pathlib import Path

import pytest

from cluster.api.serving.server import ApiServer, listen
from cluster.api.transport.tcp_endpoint import TcpEndpoint
from tests.compat.memory_node import MemoryNode, counting_ids
from tests.support.captured_logs import captured_logs
from tests.support.manual_clock import START, ManualClock
from tests.unit.cluster.api.api_client import SERVICE, Client, client_of


async def test_ping_shows_the_role_of_the_node(api: Client, local_node: MemoryNode) -> None:
    for method in ("GET", "HEAD"):
        async with api.session.request(method, "http://d/_ping") as answer:
            assert answer.status == 200
            assert answer.headers["Swarm"] == "inactive"
            assert answer.headers["Api-Version"] == "1.52"
            assert answer.headers["Ostype"] == "linux"
            assert answer.headers["Cache-Control"] == "no-cache, no-store, must-revalidate"
            assert await answer.read() == (b"OK" if method == "GET" else b"")
    local_node.become_worker()
    async with api.session.get("http://d/v1.50/_ping") as answer:
        assert answer.headers["Swarm"] == "active/worker"


async def test_errors_are_json_without_a_character_set(api: Client) -> None:
    async with api.session.get("http://d/nodes") as answer:
        assert answer.status == 503
        assert answer.headers["Content-Type"] == "application/json"
        assert "not a swarm manager" in (await answer.json())["message"]


async def test_every_response_has_a_date(manager: Client, tmp_path: Path) -> None:
    """Clients take ages from it, as their own clocks may be wrong."""
    paths = ("_ping", "services", "v1.99/info", "containers/json", "metrics", "nosuch", "ui/")
    for path in paths:
        async with manager.session.get(f"http://d/{path}") as answer:
            sent_at = parsedate_to_datetime(answer.headers["Date"])
            assert (sent_at.tzinfo, sent_at.timestamp() * 10**9) == (UTC, START), path
    reader, writer = await asyncio.open_unix_connection(str(tmp_path / "stackd.sock"))
    writer.write(
        b"POST /session HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"
    )
    assert b"\r\nDate: " in await reader.readuntil(b"\r\n\r\n")  # not by the HTTP library
    writer.close()


@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("PUT", "/services"),
        ("GET", "/services/a/b"),
        ("DELETE", "/swarm"),
        ("POST", "/nodes"),
        ("GET", "/v1.41/tasks/"),
    ],
)
async def test_an_unknown_path_or_method_is_not_found(
    manager: Client, method: str, path: str
) -> None:
    assert await manager(method, path) == (404, {"message": "page not found"})


async def test_unsupported_versions_are_rejected_on_every_path(manager: Client) -> None:
    """On every path, whoever answers it; the headers say what is served."""
    for path in ("_ping", "info", "services", "nodes/self", "containers/json", "nosuch"):
        async with manager.session.get(f"http://d/v1.99/{path}") as answer:
            assert answer.status == 400
            assert answer.headers["Api-Version"] == "1.52"
            content = await answer.json()
            message = "client version 1.99 is too new. Maximum supported API version is 1.52"
            assert content == {"message": message}
        async with manager.session.get(f"http://d/v1.9/{path}") as answer:
            assert answer.status == 400
            assert answer.headers["Api-Version"] == "1.52"
            assert answer.headers["Content-Type"] == "text/plain; charset=utf-8"
            assert (await answer.text()).startswith("client version 1.9 is too old. Minimum ")


@pytest.mark.parametrize("version", ["1.24", "1.30", "1.40", "1.41", "1.44", "1.50"])
async def test_every_version_from_the_oldest_to_the_newest_is_served(
    manager: Client, version: str
) -> None:
    assert (await manager("POST", f"/v{version}/services/create", SERVICE))[0] == 201
    _, (service,) = await manager("GET", f"/v{version}/services", status="true")
    assert ("ServiceStatus" in service) is (tuple(map(int, version.split("."))) >= (1, 41))
    async with manager.session.head(f"http://d/v{version}/_ping") as answer:
        assert (answer.status, answer.headers["Api-Version"]) == (200, "1.52")
        assert ("Builder-Version" in answer.headers) is (version in {"1.44", "1.50"})


async def test_cluster_requests_work_without_an_engine(manager: Client) -> None:
    status, created = await manager("POST", "/services/create", SERVICE)
    assert status == 201
    status, (service,) = await manager("GET", "/services", status="true")
    assert status == 200
    assert service["ID"] == created["ID"]
    assert service["ServiceStatus"] == {
        "RunningTasks": 0,
        "DesiredTasks": 2,
        "CompletedTasks": 0,
    }
    status, content = await manager("GET", "/info")
    assert status == 503
    assert "cannot reach the local Docker Engine at" in content["message"]
    assert "is dockerd running?" in content["message"]
    assert (await manager("GET", "/containers/json"))[0] == 503


async def test_a_body_that_is_too_large_is_refused(manager: Client) -> None:
    status, content = await manager("POST", "/services/create", io.BytesIO(b" " * (17 << 20)))
    assert status == 413
    assert "the request exceeds 16 MiB" in content["message"]


async def test_a_stale_socket_is_replaced_and_one_in_use_is_not(tmp_path: Path) -> None:
    path = tmp_path / "s.sock"
    listener = listen(path)
    assert stat.S_IMODE(path.stat().st_mode) == 0o660
    with pytest.raises(OSError, match="another process serves on this socket"):
        listen(path)
    listener.close()
    listen(path).close()


def test_a_file_that_is_not_a_socket_is_kept(tmp_path: Path) -> None:
    (tmp_path / "notes").write_text("mine")
    with pytest.raises(OSError, match="notes: is not a socket"):
        listen(tmp_path / "notes")
    assert (tmp_path / "notes").read_text() == "mine"


async def test_the_socket_is_removed_with_the_server(
    local_node: MemoryNode, tmp_path: Path
) -> None:
    path = tmp_path / "s.sock"
    server = ApiServer(local_node, tmp_path / "e.sock", ManualClock(), counting_ids())
    async with asyncio.TaskGroup() as group:
        task = group.create_task(server.serve(path))
        while not path.exists():
            await asyncio.sleep(0)
        task.cancel()
    assert not path.exists()


async def test_requests_wait_until_all_addresses_are_open(
    local_node: MemoryNode, tmp_path: Path
) -> None:
    path = tmp_path / "s.sock"
    server = ApiServer(local_node, tmp_path / "e.sock", ManualClock(), counting_ids())

    async def ping() -> bytes:
        while not path.exists():
            await asyncio.sleep(0)
        reader, writer = await asyncio.open_unix_connection(str(path))
        writer.write(b"GET /_ping HTTP/1.1\r\nHost: x\r\n\r\n")
        with suppress(ConnectionError):
            return await reader.read(100)
        return b""

    with socket.create_server(("127.0.0.1", 0)) as taken:
        endpoint = TcpEndpoint("127.0.0.1", taken.getsockname()[1])
        async with asyncio.TaskGroup() as group:
            asked = group.create_task(ping())
            with pytest.raises(ExceptionGroup):
                await server.serve(path, [endpoint])
    assert asked.result() == b""


@pytest.mark.parametrize("is_for_metrics", [True, False])
async def test_a_port_in_use_is_opened_once_it_is_free(
    manager: Client, local_node: MemoryNode, tmp_path: Path, *, is_for_metrics: bool
) -> None:
    socket_path = tmp_path / "again.sock"
    server = ApiServer(local_node, tmp_path / "e.sock", ManualClock(), counting_ids())
    taken = socket.create_server(("127.0.0.1", 0))
    port = taken.getsockname()[1]
    endpoint = TcpEndpoint("127.0.0.1", port, is_for_metrics=is_for_metrics)
    with captured_logs() as logged:
        async with server.serving(socket_path, [endpoint]) as ports:
            assert ports == (port,)
            async with client_of(socket_path) as client:
                assert (await client("GET", "/_ping"))[0] == 200
            taken.close()
            async with asyncio.timeout(10):
                while len(logged) < 2:
                    await asyncio.sleep(0.01)
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n")
            assert b" 200 " in await reader.readline()
            writer.close()
    option = "--metrics" if is_for_metrics else "--host"
    assert logged[0]["remedy"].endswith(f"sport = :{port}' shows, or change {option}")


async def test_an_address_that_the_host_lacks_is_logged_with_a_fix(
    manager: Client, local_node: MemoryNode, tmp_path: Path
) -> None:
    server = ApiServer(local_node, tmp_path / "e.sock", ManualClock(), counting_ids())
    with captured_logs() as logged:
        async with server.serving(tmp_path / "again.sock", [TcpEndpoint("192.0.2.1", 2376)]):
            await asyncio.sleep(0)
    [line] = logged
    assert "192.0.2.1" in line["error"]
    assert line["remedy"] == (
        "run 'ip address' to check that this host has 192.0.2.1, or change --host"
    )


async def test_a_long_value_is_abridged_in_a_refusal(manager: Client) -> None:
    spec = {"Name": "web", "TaskTemplate": {"ContainerSpec": {"Image": "X" * 5000}}}
    status, content = await manager("POST", "/services/create", spec)
    assert status == 400
    assert "not a valid repository/tag" in content["message"]
    assert len(content["message"]) < 400
