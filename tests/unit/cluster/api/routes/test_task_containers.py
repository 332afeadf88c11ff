"""Containers of other nodes through a manager, over real sockets with small engines."""

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from pathlib import Path

import aiohttp
import pytest
from msgspec.structs import replace

from cluster.api.transport.remote_relay import StreamNotices
from cluster.model.messages.container_request import exec_id_on
from tests.compat.memory_node import WORKER_ID
from tests.support.remote_engine import (
    CONTAINER_ID,
    EXEC_ID,
    FILE_BYTES,
    PLAIN_ID,
    TASK_ID,
    RemoteEngine,
    remote_engine,
)
from tests.unit.cluster.api.api_client import Client, HeaderClient, client_of

NAMES = (
    CONTAINER_ID,
    CONTAINER_ID[:12],
    "shop_web.2",
    f"shop_web.2.{TASK_ID}",
    f"/shop_web.2.{TASK_ID}".replace("/", "%2F"),
)
START = f"/exec/{exec_id_on(WORKER_ID, EXEC_ID)}/start"


@pytest.fixture
async def reached(tmp_path: Path) -> AsyncIterator[RemoteEngine]:
    async with remote_engine(tmp_path) as found:
        yield found


@pytest.fixture
async def api(reached: RemoteEngine) -> AsyncIterator[Client]:
    async with client_of(reached.socket) as client:
        yield client


async def start_command(
    socket: Path, *, tty: bool = False, token: str = ""
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Send the request for an upgrade, and return the connection after it."""
    reader, writer = await asyncio.open_unix_connection(str(socket))
    body = json.dumps({"Tty": tty}).encode()
    head = f"POST /v1.41{START} HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n"
    if token:
        head += f"Authorization: Bearer {token}\r\n"
    writer.write(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body + b"early ")
    answer = await reader.readuntil(b"\r\n\r\n")
    assert answer.startswith(b"HTTP/1.1 101 UPGRADED\r\n")
    assert b"Upgrade: tcp\r\n" in answer
    return reader, writer


@pytest.mark.parametrize("name", NAMES)
async def test_a_container_of_another_node_has_several_names(
    api: Client, reached: RemoteEngine, name: str
) -> None:
    assert await api("POST", f"/containers/{name}/kill?signal=HUP") == (200, {"did": "kill"})
    assert reached.far.asked[-1] == f"POST containers/{CONTAINER_ID}/kill"


async def test_a_task_id_names_its_container_except_to_docker_inspect(api: Client) -> None:
    assert await api("POST", f"/containers/{TASK_ID[:12]}/restart") == (200, {"did": "restart"})
    status, said = await api("GET", f"/containers/{TASK_ID}/json")
    assert status == 404
    assert f"is a task; its container is shop_web.2.{TASK_ID}" in said["message"]
    assert (await api("GET", "/containers/shop_web.2/json"))[1]["Id"] == CONTAINER_ID


async def test_containers_of_the_local_engine_take_precedence(
    api: Client, reached: RemoteEngine
) -> None:
    reached.here.containers["shop_web.2"] = {"id": PLAIN_ID}
    assert (await api("POST", "/containers/shop_web.2/kill"))[0] == 200
    assert not reached.far.asked
    assert (await api("POST", "/containers/own/kill"))[0] == 200
    status, said = await api("POST", "/containers/nothing/kill")
    assert (status, said["message"]) == (404, "No such container: nothing")


async def test_a_plain_container_of_another_node_is_not_found(api: Client) -> None:
    assert (await api("POST", f"/containers/{PLAIN_ID}/kill"))[0] == 404


async def test_a_command_runs_on_the_other_node_and_each_direction_closes_separately(
    api: Client, reached: RemoteEngine
) -> None:
    command = {"Cmd": ["sh", "-c", "x"], "Env": ["PASSWORD=secret"]}
    status, created = await api("POST", "/containers/shop_web.2/exec", command)
    assert (status, created["Id"]) == (201, exec_id_on(WORKER_ID, EXEC_ID))
    assert created["Asked"] == command
    reader, writer = await start_command(reached.socket)
    assert await reader.readexactly(6) == b"EARLY "
    writer.write(b"late")
    writer.write_eof()
    assert await reader.read() == b"LATE|end"
    writer.close()
    assert (await api("GET", f"/exec/{created['Id']}/json"))[1]["ExitCode"] == 3
    (entry,) = (await api("GET", "/stackyard/audit?limit=1"))[1]
    assert (entry["Action"], entry["Stack"]) == ("container exec", "shop")
    assert entry["Changes"] == [
        {"Deed": "entered", "Kind": "container", "Name": "shop_web.2", "Note": "sh on h2"}
    ]
    assert "secret" not in str(entry)


async def test_an_upgrade_behind_a_pipelined_request_is_relayed(reached: RemoteEngine) -> None:
    reader, writer = await asyncio.open_unix_connection(str(reached.socket))
    writer.write(
        b"POST /containers/shop_web.2/kill HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n"
        + f"POST {START} HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\n".encode()
        + b"Upgrade: tcp\r\nContent-Length: 2\r\n\r\n{}early "
    )
    async with asyncio.timeout(5):
        assert (await reader.readline()).startswith(b"HTTP/1.1 200 ")
        assert (await reader.readuntil(b"}")).endswith(b'{"did": "kill"}')
        assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 101 ")
        assert (await reader.read(100)).endswith(b"EARLY ")
    writer.close()


async def test_a_disconnected_client_ends_its_session_on_the_other_node(
    reached: RemoteEngine,
) -> None:
    _, writer = await start_command(reached.socket)
    writer.close()
    async with asyncio.timeout(5):
        while reached.far.open_commands:
            await asyncio.sleep(0.01)


async def test_a_lost_node_ends_the_session_with_a_reason(reached: RemoteEngine) -> None:
    reader, writer = await start_command(reached.socket, tty=True)
    await reader.readexactly(6)
    reached.lose_worker()
    assert await reader.read() == b"\r\nnode h2 went away: heartbeat failure\r\n"
    writer.close()


async def test_a_demoted_manager_loses_its_sessions(reached: RemoteEngine) -> None:
    reader, writer = await start_command(reached.socket, tty=True)
    await reader.readexactly(6)
    reached.demote_manager()
    assert await reader.read() == b"\r\nthe connection to node h2 was lost\r\n"
    writer.close()


async def test_a_slow_client_slows_the_transfer(reached: RemoteEngine) -> None:
    reader, writer = await asyncio.open_unix_connection(str(reached.socket))
    writer.write(b"GET /containers/shop_web.2/archive?path=/ HTTP/1.1\r\nHost: x\r\n\r\n")
    head = await reader.readuntil(b"\r\n\r\n")
    assert b"X-Docker-Container-Path-Stat: e30=" in head
    await asyncio.sleep(0.5)
    assert reached.far.sent_bytes < FILE_BYTES / 2
    size = 0
    while chunk := int((await reader.readline()).strip(), 16):
        await reader.readexactly(chunk + 2)
        size += chunk
    assert size == FILE_BYTES
    writer.close()


async def test_files_are_copied_into_the_container(api: Client, reached: RemoteEngine) -> None:
    async def content() -> AsyncIterator[bytes]:
        for _ in range(20):
            yield b"y" * 300_000

    async with api.session.put(
        "http://d/containers/shop_web.2/archive?path=/tmp", data=content()
    ) as response:
        assert response.status == 200
    assert reached.far.received_bytes == 6_000_000


async def test_a_disconnect_during_a_copy_does_not_affect_other_requests(
    api: Client, reached: RemoteEngine
) -> None:
    _, writer = await asyncio.open_unix_connection(str(reached.socket))
    head = b"PUT /containers/shop_web.2/archive?path=/ HTTP/1.1\r\nHost: x\r\n"
    writer.write(head + b"Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n")
    async with asyncio.timeout(5):
        while not reached.far.received_bytes:
            await asyncio.sleep(0.01)
    writer.close()
    await asyncio.sleep(0.1)
    assert (await api("GET", "/containers/shop_web.2/top"))[0] == 200


async def test_a_node_may_forbid_commands(tmp_path: Path) -> None:
    async with (
        remote_engine(tmp_path, forbidden=frozenset({"exec"})) as reached,
        client_of(reached.socket) as api,
    ):
        status, said = await api("POST", "/containers/shop_web.2/exec", {"Cmd": ["sh"]})
        assert (status, "stackd --forbid exec" in said["message"]) == (403, True)
        assert (await api("GET", "/containers/shop_web.2/top"))[0] == 200


async def test_a_node_that_has_not_described_itself_is_named(
    reached: RemoteEngine, api: Client
) -> None:
    memory = reached.node.memory
    memory.put(replace(memory.view().node(WORKER_ID), description=None))
    status, said = await api("GET", "/containers/shop_web.2/top")
    assert (status, "has not reported to the managers yet" in said["message"]) == (503, True)


async def test_a_token_enters_only_containers_that_it_may_deploy(reached: RemoteEngine) -> None:
    async with aiohttp.ClientSession(
        connector=aiohttp.UnixConnector(str(reached.socket))
    ) as session:
        client = HeaderClient(session)
        tokens = {}
        for name, stack, allow in (
            ("plain", "shop", []),
            ("ops", "shop", ["exec", "host-namespaces"]),
            ("other", "blog", ["exec", "host-namespaces"]),
            ("bare", "shop", ["exec"]),
        ):
            asked = {"Name": name, "Stacks": [stack], "Allow": allow}
            status, made = await client("POST", "/stackyard/tokens/create", asked)
            assert status == 201, made
            tokens[name] = made["Token"]
        path, command = "/containers/shop_web.2/exec", {"Cmd": ["sh"]}
        client.token = tokens["plain"]
        status, said = await client("POST", path, command)
        assert (status, "--allow exec" in said["message"]) == (403, True)
        client.token = tokens["other"]
        assert (await client("POST", path, command))[0] == 404
        client.token = tokens["bare"]  # the service has no network: it could not deploy that
        status, said = await client("POST", path, command)
        assert (status, "host-namespaces" in said["message"]) == (403, True)
        client.token = tokens["ops"]
        status, created = await client("POST", path, command)
        assert status == 201
        assert (await client("GET", f"/exec/{created['Id']}/json"))[0] == 200
        status, said = await client("POST", path, {**command, "privileged": True})
        assert (status, "--allow privileged" in said["message"]) == (403, True)
        client.token = tokens["other"]
        assert (await client("GET", f"/exec/{created['Id']}/json"))[0] == 404
        client.token = ""
        (refused,) = [
            entry
            for entry in (await client("GET", "/stackyard/audit"))[1]
            if entry["Who"] == "token plain"
        ]
        assert "--allow exec" in refused["Refusal"]


async def test_a_token_does_not_enter_a_container_with_secrets_of_others(
    api: Client, reached: RemoteEngine
) -> None:
    asked = {"Name": "ops", "Stacks": ["shop"], "Allow": ["exec", "host-namespaces"]}
    _, made = await api("POST", "/stackyard/tokens/create", asked)
    reached.give_secret("of-the-administrator")
    headers = {"Authorization": f"Bearer {made['Token']}"}
    place = "http://d/containers/shop_web.2/archive?path=/run/secrets"
    async with api.session.get(place, headers=headers) as response:
        assert response.status == 403
        assert "of-the-administrator" in (await response.json())["message"]
    assert not reached.far.asked


async def test_an_upgrade_to_http_2_is_ignored(api: Client) -> None:
    headers = {"Connection": "Upgrade, HTTP2-Settings", "Upgrade": "h2c", "HTTP2-Settings": ""}
    for name in ("shop_web.2", "own"):
        async with api.session.get(f"http://d/containers/{name}/top", headers=headers) as response:
            assert (response.status, await response.json()) == (200, {"did": "top"})


async def test_many_sessions_run_at_once(reached: RemoteEngine) -> None:
    async def converse(number: int) -> None:
        reader, writer = await start_command(reached.socket)
        await reader.readexactly(6)
        text = f"session {number}\n".encode()
        for _ in range(5):
            writer.write(text)
            assert await reader.readexactly(len(text)) == text.upper()
        writer.write_eof()
        assert await reader.read() == b"|end"
        writer.close()

    async with asyncio.TaskGroup() as group:
        for number in range(100):
            group.create_task(converse(number))


async def test_a_session_ends_when_its_token_is_removed(api: Client, reached: RemoteEngine) -> None:
    asked = {"Name": "ops", "Stacks": ["shop"], "Allow": ["exec", "host-namespaces"]}
    _, made = await api("POST", "/stackyard/tokens/create", asked)
    reader, writer = await start_command(reached.socket, token=made["Token"])
    assert await reader.readexactly(6) == b"EARLY "
    assert (await api("DELETE", "/stackyard/tokens/ops"))[0] in {200, 204}
    async with asyncio.timeout(5):
        with contextlib.suppress(ConnectionResetError):
            assert await reader.read() == b""
    writer.close()


def test_no_notice_is_written_into_a_forwarded_connection() -> None:
    assert StreamNotices(has_terminal=True, is_raw=True).notice("node h2 went away") == b""
