"""A token's stream through a follower leaves memory for the other requests of tokens."""

import asyncio
from collections.abc import AsyncGenerator
from pathlib import Path

import pytest

from cluster.api.tokens import token_memory
from cluster.rpc.messages import ForwardPart, ForwardRequest
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, client_of, cluster_client
from tests.unit.cluster.api.follower import Follower


class StreamingFollower(Follower):
    """Its leader never ends a response."""

    async def forward(self, request: ForwardRequest) -> AsyncGenerator[ForwardPart]:
        async for part in super().forward(request):
            yield part
        await asyncio.Event().wait()


async def test_a_request_without_a_body_reserves_no_memory_for_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(token_memory, "WAIT_S", 0)
    node = StreamingFollower()
    async with (
        cluster_client(HeaderClient, node, ManualClock(), tmp_path) as administrator,
        client_of(tmp_path / "stackd.sock") as client,
    ):
        request = {"Name": "ci", "Stacks": ["shop"]}
        _, created = await administrator("POST", "/stackyard/tokens/create", request)
        headers = {"Authorization": f"Bearer {created['Token']}"}
        node.answer = 200, b"\n"
        url = "http://d/stacks/shop/rollout?follow=1000000000"
        async with (
            client.session.get(url, headers=headers) as first,
            client.session.get(url, headers=headers) as second,
        ):
            assert (first.status, second.status) == (200, 200)
