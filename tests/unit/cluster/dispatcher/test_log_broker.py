"""The log broker between readers and nodes; tests play the nodes."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, aclosing, asynccontextmanager
from typing import Any

import msgspec
import pytest

from cluster.ca.identity import NodeIdentity
from cluster.dispatcher.log_broker import FULL_BYTES, FULL_LINES, LogBroker, LogReader
from cluster.model.ids import ClusterId, NodeId, TaskId
from cluster.model.messages.logs import LogLine, LogOptions, LogSelection
from cluster.model.tasks.task import ContainerStatus, Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.rpc.messages import Empty, LogOrder, PublishLogsRequest
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.manual_clock import ManualClock
from tests.support.memory_store import MemoryStore
from tools.support.builders import counting_ids, make_node, make_service, make_task

FOLLOW = LogOptions(is_followed=True)
ABSENT = b"warning: node n2 is not available: its part of the log is missing\n"


def _identity(node_id: str) -> NodeIdentity:
    return NodeIdentity(
        node_id=NodeId(node_id),
        role="worker",
        cluster_id=ClusterId("c"),
        not_before=Timestamp(0),
        not_after=Timestamp(1 << 62),
    )


def _task(task_id: str, node_id: str, state: TaskState = TaskState.RUNNING) -> Task:
    status = TaskStatus(state=state, container=ContainerStatus(container_id=f"c-{task_id}"))
    task = make_task(task_id, make_service("web"), node=node_id)
    return msgspec.structs.replace(task, status=status)


class Node:
    """A node that takes orders and publishes by hand."""

    def __init__(self, broker: LogBroker, node_id: str) -> None:
        self._broker = broker
        self._identity = _identity(node_id)
        self._orders: asyncio.Queue[LogOrder] = asyncio.Queue()

    async def listen(self) -> None:
        async with aclosing(self._broker.orders(self._identity, Empty())) as orders:
            async for order in orders:
                self._orders.put_nowait(order)

    async def order(self) -> LogOrder:
        async with asyncio.timeout(60):
            return await self._orders.get()

    async def publish(
        self, order: LogOrder, *texts: str, at: int = 1, is_end: bool = False, error: str = ""
    ) -> Any:
        lines = tuple(
            LogLine(task_id=order.task_id, stream=1, timestamp=Timestamp(at + n), data=t.encode())
            for n, t in enumerate(texts)
        )
        request = PublishLogsRequest(
            log_id=order.log_id, task_id=order.task_id, lines=lines, is_end=is_end, error=error
        )
        return await self._broker.publish(self._identity, request)


class World:
    """A service ``web`` with task t1 on n1 and t2 on n2."""

    def __init__(self) -> None:
        self.service = make_service("web")
        self.store = MemoryStore(
            make_node("n1"), make_node("n2"), self.service, _task("t1", "n1"), _task("t2", "n2")
        )
        self.broker = LogBroker(self.store, clock=ManualClock(), new_id=counting_ids("log"))
        self.of_service = LogSelection(service_id=self.service.id)

    @asynccontextmanager
    async def node(self, node_id: str) -> AsyncIterator[Node]:
        """A node that listens; to leave the context is to lose it."""
        node = Node(self.broker, node_id)
        async with asyncio.TaskGroup() as group:
            listening = group.create_task(node.listen())
            await asyncio.sleep(0)
            yield node
            listening.cancel()


@pytest.fixture
def world() -> World:
    return World()


async def _rest(reader: LogReader) -> list[tuple[str, bytes]]:
    async with asyncio.timeout(60):
        return [pair async for arrived in reader for pair in _pairs(arrived)]


async def _next(reader: LogReader) -> list[bytes]:
    """The lines that have arrived, at least one."""
    async with asyncio.timeout(60):
        return [data for _, data in _pairs(await anext(reader))]


def _pairs(arrived: Sequence[tuple[Task, Sequence[LogLine]]]) -> list[tuple[str, bytes]]:
    return [(task.id, line.data) for task, lines in arrived for line in lines]


async def test_a_reader_gets_the_lines_of_all_nodes(world: World) -> None:
    async with world.node("n1") as one, world.node("n2") as two:
        with world.broker.open(world.of_service, LogOptions()) as reader:
            for node, text in ((one, "a\n"), (two, "b\n")):
                order = await node.order()
                assert (await node.publish(order, text)).is_wanted
                await node.publish(order, is_end=True)
            assert await _rest(reader) == [("t1", b"a\n"), ("t2", b"b\n")]


async def test_the_log_of_a_stack_has_its_services_and_no_others(world: World) -> None:
    for name, stack in (("shop_a", "shop"), ("shop_b", "shop"), ("shop_c", "shop_2")):
        service = make_service(name, labels={NAMESPACE_LABEL: stack})
        world.store.put(service, msgspec.structs.replace(_task(name, "n1"), service_id=service.id))
    async with world.node("n1") as one:
        with world.broker.open(LogSelection(stack="shop"), LogOptions()) as reader:
            for _ in range(2):
                await one.publish(await one.order(), "a\n", is_end=True)
            assert sorted(await _rest(reader)) == [("shop_a", b"a\n"), ("shop_b", b"a\n")]
        with world.broker.open(LogSelection(stack="shop"), FOLLOW) as reader:
            assert reader.may_grow
        for chosen, tasks in (({"shop_b", "shop_c"}, ["shop_b"]), ({"shop_c"}, [])):
            selection = LogSelection(stack="shop", chosen_services=frozenset(chosen))
            with world.broker.open(selection, FOLLOW) as reader:
                assert (list(reader.known), reader.may_grow) == (tasks, bool(tasks))


async def test_an_absent_node_is_named_and_not_awaited(world: World) -> None:
    async with world.node("n1") as one:
        with world.broker.open(world.of_service, LogOptions()) as reader:
            await one.publish(await one.order(), "a\n", is_end=True)
            assert sorted(await _rest(reader)) == [("t1", b"a\n"), ("t2", ABSENT)]


async def test_a_removed_node_is_named_only_to_the_reader_of_its_task(world: World) -> None:
    world.store.put(_task("t3", "gone"))
    with world.broker.open(world.of_service, LogOptions()) as reader:
        assert [task for task, _ in await _rest(reader)] == ["t1", "t2"]
    with world.broker.open(LogSelection(task_id=TaskId("t3")), LogOptions()) as reader:
        assert [task for task, _ in await _rest(reader)] == ["t3"]


async def test_a_node_that_disconnects_during_a_log_is_named(world: World) -> None:
    with ExitStack() as stack:
        async with world.node("n1") as one, world.node("n2") as two:
            reader = stack.enter_context(world.broker.open(world.of_service, LogOptions()))
            await two.publish(await two.order(), "b\n")
            await one.publish(await one.order(), is_end=True)
        assert await _rest(reader) == [("t2", b"b\n"), ("t2", ABSENT)]


@pytest.mark.parametrize("options", [LogOptions(), FOLLOW])
async def test_the_stream_of_a_node_that_is_down_is_closed(
    world: World, options: LogOptions
) -> None:
    """As with a node that lost its power: its connection is never closed."""
    lost = make_node("n2", state="down")
    async with (
        asyncio.timeout(60),
        asyncio.TaskGroup() as group,
        world.node("n1") as one,
        world.node("n2") as two,
    ):
        running = group.create_task(world.broker.run())
        await asyncio.sleep(0)
        with world.broker.open(world.of_service, options) as reader:
            await one.publish(await one.order(), is_end=True)
            await two.order()
            world.store.put(lost)
            assert await _next(reader) == [ABSENT]
        with world.broker.open(world.of_service, options) as reader:
            assert await _next(reader) == [ABSENT]
        async with world.node("n2") as again:
            with world.broker.open(world.of_service, options):
                assert (await again.order()).task_id == "t2"
        running.cancel()


async def test_the_reason_for_an_unreadable_log_is_a_warning(world: World) -> None:
    async with world.node("n1") as one:
        with world.broker.open(LogSelection(task_id=TaskId("t1")), LogOptions()) as reader:
            await one.publish(await one.order(), is_end=True, error="no log driver")
            assert await _rest(reader) == [("t1", b"warning: no log driver\n")]


async def test_unsolicited_log_lines_are_refused(world: World) -> None:
    async with world.node("n1") as one, world.node("n2") as two:
        with world.broker.open(LogSelection(task_id=TaskId("t1")), LogOptions()) as reader:
            order = await one.order()
            assert not (await two.publish(order, "forged\n")).is_wanted
            await one.publish(order, is_end=True)
            assert not (await one.publish(order, "late\n")).is_wanted
            assert await _rest(reader) == []
        assert not (await one.publish(order, "after the end\n")).is_wanted


async def test_a_followed_log_includes_new_tasks_and_nodes_that_return(
    world: World,
) -> None:
    async with asyncio.TaskGroup() as group, world.node("n1") as one:
        running = group.create_task(world.broker.run())
        await asyncio.sleep(0)
        with world.broker.open(world.of_service, FOLLOW) as reader:
            order = await one.order()
            assert order.options == FOLLOW
            await one.publish(order, "a\n")
            assert await _next(reader) == [ABSENT, b"a\n"]
            async with world.node("n2") as two:
                second = await two.order()
                await two.publish(second, "b\n", at=70)
                assert await _next(reader) == [b"b\n"]
            assert await _next(reader) == [ABSENT]
            async with world.node("n2") as two:
                again = await two.order()
                assert (again.task_id, again.options.since) == ("t2", 71)
                world.store.put(_task("t3", "n2"))
                assert (await two.order()).task_id == "t3"
        running.cancel()


async def test_a_followed_log_waits_for_a_prepared_task(world: World) -> None:
    """The engine ends the log of a container that has not been started."""
    world.store.put(_task("t3", "n1", TaskState.READY))
    async with asyncio.TaskGroup() as group, world.node("n1") as one:
        running = group.create_task(world.broker.run())
        await asyncio.sleep(0)
        with world.broker.open(world.of_service, FOLLOW):
            assert (await one.order()).task_id == "t1"
            world.store.put(_task("t3", "n1"))
            assert (await one.order()).task_id == "t3"
        running.cancel()


async def test_following_ends_after_the_last_task_of_a_removed_service(world: World) -> None:
    async with asyncio.TaskGroup() as group, world.node("n1") as one, world.node("n2") as two:
        running = group.create_task(world.broker.run())
        await asyncio.sleep(0)
        with world.broker.open(world.of_service, FOLLOW) as reader:
            orders = [await one.order(), await two.order()]
            world.store.remove(world.service)
            await one.publish(orders[0], is_end=True)
            await two.publish(orders[1], "last\n", is_end=True)
            assert await _rest(reader) == [("t2", b"last\n")]
        running.cancel()


async def test_following_ends_with_leadership(world: World) -> None:
    async with asyncio.TaskGroup() as group, world.node("n1"), world.node("n2"):
        running = group.create_task(world.broker.run())
        await asyncio.sleep(0)
        with world.broker.open(world.of_service, FOLLOW) as reader:
            running.cancel()
            assert await _rest(reader) == []


async def test_a_node_waits_for_a_slow_reader_and_is_notified_when_it_closes(world: World) -> None:
    selection = LogSelection(task_id=TaskId("t1"))
    async with world.node("n1") as one, asyncio.TaskGroup() as group:
        with world.broker.open(selection, FOLLOW) as reader:
            order = await one.order()
            publishing = group.create_task(one.publish(order, *["x\n"] * FULL_LINES))
            await asyncio.sleep(0)
            assert not publishing.done()
            assert len(await _next(reader)) == FULL_LINES
            assert not (await publishing).is_full
            long = "x" * FULL_BYTES + "\n"
            publishing = group.create_task(one.publish(order, long))
            await asyncio.sleep(0)
            assert not publishing.done()
            assert await _next(reader) == [long.encode()]
            assert not (await publishing).is_full
            blocked = group.create_task(one.publish(order, *["x\n"] * FULL_LINES))
            await asyncio.sleep(0)
        assert not (await blocked).is_wanted
        closing = await one.order()
        assert (closing.log_id, closing.is_closed) == (order.log_id, True)
