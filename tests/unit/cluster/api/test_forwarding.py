"""Requests that a manager forwards to the leader."""

import asyncio
from collections.abc import AsyncGenerator
from pathlib import Path

import pytest

from cluster.errors import Unavailable
from cluster.rpc.messages import ForwardPart, ForwardRequest
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tests.unit.cluster.api.follower import Follower


@pytest.mark.parametrize(
    ("status", "body", "message"),
    [
        (404, b'{"message":"no such thing"}\n', "no such thing"),
        (409, b'{"message":"page not found"}\n', "page not found"),
    ],
)
@pytest.mark.with_features
async def test_the_client_gets_the_leaders_refusal(
    tmp_path: Path, status: int, body: bytes, message: str
) -> None:
    node = Follower()
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as client:
        node.answer = status, body
        found, said = await client("GET", "/stackyard/images/nodes")
    assert (found, said["message"].startswith(message)) == (status, True), said


@pytest.mark.with_features
async def test_the_client_gets_the_leaders_answer(tmp_path: Path) -> None:
    node = Follower()
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as client:
        node.answer = 200, b'{"NodeID":"two"}'
        found = await client("POST", "/stackyard/volumes/data/use?node=two")
    assert found == (200, {"NodeID": "two"})


async def test_the_leader_learns_that_a_request_is_of_dockers_client(tmp_path: Path) -> None:
    node = Follower()
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as client:
        node.answer = 201, b"{}"
        await client("POST", "/services/create", {}, **{"User-Agent": "Docker-Client/28.2.2"})
    assert node.forwarded is not None
    assert ("User-Agent", "Docker-Client/28.2.2") in node.forwarded.headers


async def test_a_leader_that_fails_after_the_head_breaks_the_connection(tmp_path: Path) -> None:
    class Orphaned(Follower):
        async def forward(self, request: ForwardRequest) -> AsyncGenerator[ForwardPart]:
            yield ForwardPart(status=200, headers=(("Content-Length", "20"),))
            raise Unavailable("the leader was killed")

    node = Orphaned()
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path):
        node.answer = 200, b""
        reader, writer = await asyncio.open_unix_connection(tmp_path / "stackd.sock")
        writer.write(b"POST /services/create HTTP/1.0\r\nContent-Length: 2\r\n\r\n{}")
        received = await reader.read()
        writer.close()
    head, _, body = received.partition(b"\r\n\r\n")
    assert (b" 200 " in head, body) == (True, b"")
