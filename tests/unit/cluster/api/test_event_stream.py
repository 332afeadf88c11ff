import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from msgspec.structs import replace

from cluster.api.event_stream import _CHECK_S, ClusterEvents, EventQueue
from cluster.errors import Unavailable
from cluster.model.ids import NodeId
from cluster.store.transaction import ClusterStore
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.support.memory_store import MemoryStore
from tests.support.virtual_time import in_virtual_time
from tools.support.builders import make_node, make_service


class Node(MemoryNode):
    """A node with a store at hand, which may not be shown at times."""

    def __init__(self) -> None:
        super().__init__()
        self.memory = MemoryStore(make_node("n"))
        self.error: Exception | None = None
        self.leader: NodeId | None = None

    def leader_id(self) -> NodeId | None:
        return self.leader

    def store(self) -> ClusterStore:
        if self.error is not None:
            raise self.error
        assert self.memory is not None
        return self.memory


@asynccontextmanager
async def running(node: Node) -> AsyncIterator[ClusterEvents]:
    events = ClusterEvents(node, ManualClock())
    async with asyncio.TaskGroup() as group:
        task = group.create_task(events.run())
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        yield events
        task.cancel()


async def next_of(listener: EventQueue) -> str:
    async with asyncio.timeout(60):
        async for event in listener:
            return f"{event.type} {event.action}"
    raise AssertionError("cut off")


async def test_subscribers_get_new_events_and_past_ones_are_kept() -> None:
    node = Node()
    assert node.memory is not None
    async with running(node) as events:
        with events.subscribe() as (past, listener):
            assert past == [], "what was there before is no event"
            node.memory.put(make_service("web"))
            assert await next_of(listener) == "service create"
        with events.subscribe() as (past, _):
            assert [event.action for event in past] == ["create"]


async def test_several_changes_of_an_object_have_separate_events() -> None:
    node = Node()
    memory = node.memory
    assert memory is not None
    async with running(node) as events:
        with events.subscribe() as (_, listener):
            service = make_service("web", replicas=1)
            memory.put(service)
            memory.put(replace(service, spec=make_service("web", replicas=2).spec))
            memory.put(replace(service, spec=make_service("web", replicas=5).spec))
            await next_of(listener)
            await next_of(listener)
            await next_of(listener)
        with events.subscribe() as (past, _):
            shown = [event.attributes.get("replicas.old") for event in past]
            assert shown == [None, "1", "2"]


@in_virtual_time
async def test_an_unavailable_state_is_read_again() -> None:
    node = Node()
    node.error = Unavailable("no leader")
    async with running(node) as events:
        with events.subscribe() as (_, listener):
            node.error = None
            received = asyncio.ensure_future(next_of(listener))
            number = 0
            while not received.done():
                number += 1
                assert node.memory is not None
                node.memory.put(make_service(f"s{number}"))
                await asyncio.sleep(0.02)
            assert received.result() == "service create"


async def test_a_slow_client_is_disconnected() -> None:
    node = Node()
    memory = node.memory
    assert memory is not None
    async with running(node) as events:
        with events.subscribe() as (_, listener):
            for number in range(5000):
                memory.put(make_service(f"s{number}"))
                await asyncio.sleep(0)
            received = [event async for event in listener]
            assert len(received) == 4096


@in_virtual_time
async def test_a_change_of_leaders_is_published() -> None:
    node = Node()
    assert node.memory is not None
    node.memory.put(make_node("m2"))
    node.leader = NodeId("n")
    async with running(node) as events:
        with events.subscribe() as (_, listener):
            node.leader = None  # no leader for a moment
            await asyncio.sleep(0.3)
            node.leader = NodeId("m2")
            assert await next_of(listener) == "node update"
            assert await next_of(listener) == "node update"
        with events.subscribe() as (past, _):
            shown = [(event.actor_id, event.attributes["leader.new"]) for event in past]
            assert shown == [("n", "false"), ("m2", "true")]


class WokenNode(Node):
    """A node that notifies of changes."""

    def __init__(self) -> None:
        super().__init__()
        self.news = asyncio.Event()

    async def wait_news(self) -> None:
        await self.news.wait()
        self.news.clear()


@in_virtual_time
async def test_a_new_manager_and_a_new_leader_are_noticed_without_polling() -> None:
    node = WokenNode()
    assert node.memory is not None
    node.memory.put(make_node("m2"))
    node.leader = NodeId("n")
    node.error = Unavailable("it has just started")
    async with running(node) as events:
        with events.subscribe() as (_, listener):
            node.error = None
            node.news.set()
            for _ in range(9):
                await asyncio.sleep(0)
            node.memory.put(make_service("web"))
            assert await next_of(listener) == "service create"
            node.leader = NodeId("m2")
            node.news.set()
            began = asyncio.get_running_loop().time()
            assert await next_of(listener) == "node update"
            assert asyncio.get_running_loop().time() - began < _CHECK_S
