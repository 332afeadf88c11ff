"""Requests that a manager forwards to the leader."""

from pathlib import Path

import pytest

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
