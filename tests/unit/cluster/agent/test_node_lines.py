"""A node tells the manager how a request has ended."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path

import pytest

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import FailedPrecondition, NotFound
from cluster.features.volumes.steps import Measure
from cluster.model.ids import NodeId
from cluster.model.messages.node_step import NodeStep
from cluster.model.units import SECOND_NS
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import Empty, LineOrder, ResponsePart
from cluster.runtime.clock import SystemClock
from cluster.runtime.task_group import TaskGroup
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.features.volumes.volume_nodes import FakeNode, connected
from tools.support.builders import counting_ids, make_node
from tools.support.identities import credentials, renewed_credentials


async def test_an_error_without_a_text_ends_the_step(tmp_path: Path) -> None:
    def fail(_: NodeStep) -> None:
        raise FailedPrecondition("")

    async def order_line(_: NodeId) -> None:
        agent.lines.receive((LineOrder(id="line", addr=addr),))

    node = make_node("a")
    store = MemoryStore(node)
    agent = FakeNode("a", tmp_path, store)
    agent.before = fail
    requests = NodeRequests(store, order_line, counting_ids("o"))
    async with connected(requests, [agent]) as addr:
        with pytest.raises(FailedPrecondition, match="node a: FailedPrecondition"):
            await requests.carry_out(node, Measure(volumes=()), timeout_s=20)


async def test_a_line_serves_after_the_certificate_that_opened_it_has_expired(
    tmp_path, monkeypatch
):
    def fail(_):
        raise FailedPrecondition("it has arrived")

    async def order_line(_):
        agent.lines.receive((LineOrder(id="line", addr=addr),))

    node = make_node("a")
    store = MemoryStore(node)
    agent = FakeNode("a", tmp_path, store)
    agent.before = fail
    renewed = renewed_credentials("a", "worker")
    requests = NodeRequests(store, order_line, counting_ids("o"))
    async with connected(requests, [agent]) as addr:
        with pytest.raises(FailedPrecondition, match="it has arrived"):
            await requests.carry_out(node, Measure(volumes=()), timeout_s=20)
        agent.lines.connect = lambda to: NodeChannel(to, renewed)
        later = credentials("a", "worker").identity.not_after + SECOND_NS
        monkeypatch.setattr(SystemClock, "now", lambda _: later)
        with pytest.raises(FailedPrecondition, match="it has arrived"):
            await requests.carry_out(node, Measure(volumes=()), timeout_s=20)


async def test_a_request_whose_line_was_dead_is_ordered_on_a_new_one(tmp_path: Path) -> None:
    def fail(_: NodeStep) -> None:
        raise FailedPrecondition("it has arrived")

    async def order_line(_: NodeId) -> None:
        agent.lines.receive((LineOrder(id="line", addr=addr),))

    async def lose_an_order() -> None:
        async with aclosing(requests.line(identity, Empty())) as orders:
            await anext(orders)

    node = make_node("a")
    store = MemoryStore(node)
    agent = FakeNode("a", tmp_path, store)
    agent.before = fail
    identity = credentials(node.id, "worker").identity
    requests = NodeRequests(store, order_line, counting_ids("o"))
    async with connected(requests, [agent]) as addr, TaskGroup() as group:
        group.create_task(lose_an_order())
        await asyncio.sleep(0)
        with pytest.raises(FailedPrecondition, match="it has arrived"):
            await requests.carry_out(node, Measure(volumes=()), timeout_s=20)


async def test_a_request_that_is_fetched_after_the_manager_has_stopped_is_refused() -> None:
    async def order_line(_: NodeId) -> None:
        raise AssertionError("the node has a line")

    async def open_request() -> None:
        async with requests.open(node, Measure(volumes=())):
            pass

    async def parts() -> AsyncIterator[ResponsePart]:
        yield ResponsePart(id=order.id)

    node = make_node("a")
    identity = credentials(node.id, "worker").identity
    requests = NodeRequests(MemoryStore(node), order_line, counting_ids("o"))
    async with TaskGroup() as group, aclosing(requests.line(identity, Empty())) as orders:
        serving = group.create_task(requests.run())
        opening = group.create_task(open_request())
        order = await anext(orders)
        serving.cancel()
        await asyncio.wait([serving])
        with pytest.raises(NotFound, match="the request has ended"):
            await anext(requests.fetch(identity, parts()))
        opening.cancel()
