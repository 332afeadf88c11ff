"""A node tells the manager how a request has ended."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import FailedPrecondition
from cluster.features.volumes.steps import Measure
from cluster.model.container_request import FEATURE as CONTAINERS
from cluster.model.ids import NodeId
from cluster.model.node_step import NodeStep
from cluster.model.volume import FEATURE
from cluster.rpc.messages import LineOrder
from tests.support.builders import counting_ids, make_node
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.features.volumes.volume_nodes import FakeNode, connected


async def test_an_error_without_a_text_ends_the_step(tmp_path: Path) -> None:
    def fail(_: NodeStep) -> None:
        raise FailedPrecondition("")

    async def order_line(_: NodeId) -> None:
        agent.lines.receive((LineOrder(id="line", addr=addr),))

    node = make_node("a", features=(CONTAINERS, FEATURE))
    store = MemoryStore(node)
    agent = FakeNode("a", tmp_path, store)
    agent.before = fail
    requests = NodeRequests(store, order_line, counting_ids("o"))
    async with connected(requests, [agent]) as addr:
        with pytest.raises(FailedPrecondition, match="node a: FailedPrecondition"):
            await requests.carry_out(node, Measure(volumes=()), timeout_s=20)
