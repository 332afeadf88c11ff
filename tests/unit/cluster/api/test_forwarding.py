"""Requests that a manager forwards to the leader."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from pathlib import Path

import pytest

from cluster.api.local_node import LeaderRequired
from cluster.rpc.messages import ForwardPart, ForwardRequest
from cluster.store.transaction import ClusterStore
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client


class Follower(MemoryNode):
    """A manager whose leader gives one answer to everything."""

    answer: tuple[int, bytes] | None = None

    def store(self) -> ClusterStore:
        if self.answer is not None:
            raise LeaderRequired("another manager leads")
        return super().store()

    def replica(self) -> ClusterStore:
        return super().store()

    async def wait_leader(self) -> bool:
        return False

    async def forward(self, request: ForwardRequest) -> AsyncGenerator[ForwardPart, None]:
        assert self.answer is not None, request
        status, body = self.answer
        yield ForwardPart(status=status, headers=(("Content-Type", "application/json"),))
        if body:
            yield ForwardPart(body=body)


@pytest.mark.parametrize(
    ("status", "body", "message"),
    [
        (404, b'{"message":"page not found"}\n', "the leader one has an older release of stackd"),
        (404, b'{"message":"no such thing"}\n', "no such thing"),
        (409, b'{"message":"page not found"}\n', "page not found"),
    ],
)
@pytest.mark.with_features
async def test_a_leader_of_an_older_release_is_named_if_it_lacks_a_route(
    tmp_path: Path, status: int, body: bytes, message: str
) -> None:
    node = Follower()
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as client:
        node.answer = status, body
        found, said = await client("GET", "/stackyard/images/nodes")
    assert (found, said["message"].startswith(message)) == (status, True), said


@pytest.mark.with_features
async def test_volume_requests_are_rejected_until_the_leader_is_upgraded(tmp_path: Path) -> None:
    node = Follower()
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as client:
        node.answer = 200, b""
        found, said = await client("POST", "/stackyard/volumes/data/move")
    assert found == 400
    assert said["message"].startswith(
        "the leader one has an older release of stackd: finish the upgrade there before"
    )


@pytest.mark.with_features
async def test_an_older_leader_can_still_choose_the_node_of_a_volume(tmp_path: Path) -> None:
    node = Follower()
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as client:
        node.answer = 200, b'{"NodeID":"two"}'
        found = await client("POST", "/stackyard/volumes/data/use?node=two")
    assert found == (200, {"NodeID": "two"})
