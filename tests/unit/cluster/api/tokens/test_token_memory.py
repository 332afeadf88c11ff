"""Limits for the memory that requests with deploy tokens take of a manager."""

import asyncio
import base64
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from cluster.api.tokens.token_memory import (
    MOST_CONNECTIONS,
    MOST_OF_A_REQUEST,
    MOST_WAITING,
    OF_ONE_REQUEST,
    OF_ONE_TOKEN,
    WAIT_S,
    TokenMemory,
)
from cluster.errors import InvalidArgument, Unavailable
from cluster.model.ids import TokenId
from cluster.model.meta import Meta
from cluster.model.token import DeployToken
from stack.engine_api.project_files import ARCHIVE_LABEL, MOST_BYTES, Entry, pack
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.support.virtual_time import run_virtual
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client

LARGE = 15 << 20
CONFIG: dict[str, Any] = {
    "Name": "shop_a",
    "Labels": {NAMESPACE_LABEL: "shop"},
    "Data": base64.b64encode(bytes(900_000)).decode(),
}


def token(name: str) -> DeployToken:
    return DeployToken(id=TokenId(name), meta=Meta(), name=name, digest="", stacks=("shop",))


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[HeaderClient]:
    async with cluster_client(HeaderClient, MemoryNode(), ManualClock(), tmp_path) as client:
        yield client


async def deploy_token(api: HeaderClient, name: str = "ci") -> str:
    status, made = await api("POST", "/stackyard/tokens/create", {"Name": name, "Stacks": ["shop"]})
    assert status == 201, made
    return str(made["Token"])


@asynccontextmanager
async def incomplete_request(
    directory: Path, credential: str, size: int = LARGE
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    """Send a body without its last byte."""
    reader, writer = await asyncio.open_unix_connection(str(directory / "stackd.sock"))
    head = f"Host: d\r\nAuthorization: Bearer {credential}\r\nContent-Length: {size}\r\n\r\n"
    writer.write(f"POST /configs/create HTTP/1.1\r\n{head}".encode())
    writer.write(b" " * (size - 1))
    try:
        await writer.drain()
        yield reader, writer
    finally:
        writer.transport.abort()


async def test_an_incomplete_body_leaves_room_for_administrators_and_small_requests(
    api: HeaderClient, tmp_path: Path
) -> None:
    credential = await deploy_token(api)
    async with incomplete_request(tmp_path, credential):
        await asyncio.sleep(0.2)  # until it has its room
        large = {**CONFIG, "Name": "plain", "Labels": {"text": "a" * (LARGE - (1 << 20))}}
        assert (await api("POST", "/configs/create", large))[0] == 201
        api.token = credential
        assert (await api("GET", "/services"))[0] == 200
        second = {**CONFIG, "Labels": {**CONFIG["Labels"], "text": "a" * (1 << 20)}}
        waiting = asyncio.ensure_future(api("POST", "/configs/create", second))
        done, _ = await asyncio.wait([waiting], timeout=0.5)
        assert not done
    assert (await waiting)[0] == 201  # as soon as the other has ended


async def test_a_request_with_too_many_values_is_refused(
    api: HeaderClient,
) -> None:
    api.token = await deploy_token(api)
    spec = {"Name": "shop_web", "TaskTemplate": {"ContainerSpec": {"Mounts": [{}] * 200_000}}}
    status, said = await api("POST", "/services/create", spec)
    assert (status, "values, which is too many for deploy token ci" in said["message"]) == (
        400,
        True,
    )


async def test_a_large_request_with_few_values_is_refused_for_its_size(api: HeaderClient) -> None:
    api.token = await deploy_token(api)
    status, said = await api("POST", "/configs/create", {**CONFIG, "Data": "a" * (12 << 20)})
    assert status == 400
    assert "has 12.0 MiB, which is too much for deploy token ci" in said["message"]


async def test_the_most_files_of_a_project_fit_into_a_request(api: HeaderClient) -> None:
    api.token = await deploy_token(api)
    data = base64.b64encode(pack([Entry("site", "", "file", bytes(MOST_BYTES - 100))])).decode()
    labels = {**CONFIG["Labels"], ARCHIVE_LABEL: '["site"]'}
    status, said = await api("POST", "/secrets/create", {**CONFIG, "Labels": labels, "Data": data})
    assert status == 201, said


async def test_unread_responses_take_a_limited_amount_of_memory(
    api: HeaderClient, tmp_path: Path
) -> None:
    credential = await deploy_token(api)
    for number in range(12):
        status, said = await api("POST", "/configs/create", {**CONFIG, "Name": f"shop_{number}"})
        assert status == 201, said
    head = f"GET /configs HTTP/1.1\r\nHost: d\r\nAuthorization: Bearer {credential}\r\n\r\n"
    opened = []
    for _ in range(3):  # of 14 MiB each
        reader, writer = await asyncio.open_unix_connection(
            str(tmp_path / "stackd.sock"), limit=1024
        )
        writer.write(head.encode())
        opened.append((reader, writer))
    heads = [asyncio.ensure_future(reader.readline()) for reader, _ in opened]
    _, missing = await asyncio.wait(heads, return_when=asyncio.FIRST_COMPLETED)
    if len(missing) == 2:
        await asyncio.wait(missing, return_when=asyncio.FIRST_COMPLETED)
    done, missing = await asyncio.wait(heads, timeout=1)
    assert (len(done), len(missing)) == (2, 1)
    for one in missing:
        one.cancel()
    for _, writer in opened:
        writer.transport.abort()
    api.token = credential
    status, configs = await api("GET", "/configs")  # a whole list, sent in parts
    assert (status, len(configs)) == (200, 12)


def test_requests_that_wait_too_long_or_in_a_full_queue_are_refused() -> None:
    async def run() -> None:
        memory, loop = TokenMemory(), asyncio.get_running_loop()

        async def ask(name: str) -> float:
            began_s = loop.time()
            with memory.request(token(name)) as request, pytest.raises(Unavailable, match=name):
                await request.take(MOST_OF_A_REQUEST)
            return loop.time() - began_s

        with memory.request(token("first")) as first:
            await first.take(MOST_OF_A_REQUEST)
            async with asyncio.TaskGroup() as group:
                waiting = [group.create_task(ask("first")) for _ in range(MOST_WAITING)]
                await asyncio.sleep(1)
                assert await ask("second") == 0
            assert {round(one.result()) for one in waiting} == {WAIT_S}
            with memory.request(token("second")) as second:  # others still have some room
                await second.take(OF_ONE_TOKEN // 4)
            with memory.request(token("first")) as small:
                assert small.take_now(OF_ONE_REQUEST)
        with memory.request(token("second")) as second:
            await second.take(OF_ONE_TOKEN)  # a larger one gets all but a little
            assert second.taken_bytes == MOST_OF_A_REQUEST
            with pytest.raises(InvalidArgument, match="3 values"):
                await second.take_for_values(json.dumps([1, 2, 3]).encode())

    run_virtual(run())


def test_the_number_of_open_connections_of_a_token_is_limited() -> None:
    memory = TokenMemory()
    opened = [Connection() for _ in range(MOST_CONNECTIONS + 1)]
    assert [memory.may_connect(token("ci"), one) for one in opened].count(False) == 1
    assert memory.may_connect(token("other"), opened[-1])
    assert memory.may_connect(token("ci"), opened[0])
    opened[0].is_over = True
    assert memory.may_connect(token("ci"), opened[-1])


class Connection(asyncio.Transport):
    is_over = False

    def is_closing(self) -> bool:
        return self.is_over
