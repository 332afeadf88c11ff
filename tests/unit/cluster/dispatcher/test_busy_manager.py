"""A manager that does not keep up marks only dead nodes down, in virtual time."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import pytest

from cluster.dispatcher.dispatcher import Dispatcher
from cluster.dispatcher.heartbeats import GRACE_FACTOR, SPARE_PERIODS
from cluster.dispatcher.session import CROWDED_NODES
from cluster.model.tasks.task_state import TaskState
from cluster.rpc.messages import RestartRequest
from tests.support.memory_store import MemoryStore
from tests.support.virtual_time import VirtualClock, in_virtual_time, jump
from tests.unit.cluster.dispatcher.peers import CLUSTER, Peer, new_dispatcher, node, task


class Queue:
    """Keeps every call waiting for the same time."""

    def __init__(self, delay_s: float) -> None:
        self.delay_s = delay_s
        self.calls = 0

    async def wait(self) -> None:
        self.calls += 1
        await asyncio.sleep(self.delay_s)


@asynccontextmanager
async def cluster(
    nodes: int, queue: Queue | None = None
) -> AsyncIterator[tuple[MemoryStore, list[Peer]]]:
    names = [f"w{number}" for number in range(nodes)]
    store = MemoryStore(CLUSTER, *map(node, names), clock=VirtualClock())
    dispatcher: Dispatcher = new_dispatcher(store, VirtualClock())
    dispatcher.catch_up = (queue or Queue(0)).wait
    async with asyncio.TaskGroup() as group:
        duty = group.create_task(dispatcher.run())
        await asyncio.sleep(0.001)
        yield store, [Peer(dispatcher, name) for name in names]
        duty.cancel()


def down(store: MemoryStore) -> list[str]:
    return [one.id for one in store.view().nodes if one.status.state == "down"]


@pytest.mark.parametrize("delay_s", [0.5, 5, 50])
@in_virtual_time
async def test_only_the_dead_node_is_marked_down_however_long_calls_wait(delay_s: float) -> None:
    queue = Queue(delay_s)
    async with cluster(2, queue) as (store, (living, dead)):
        await queue.wait()
        assert not down(store)
        await living.register()
        await dead.register()
        for _ in range(int(GRACE_FACTOR + SPARE_PERIODS) + 2):
            await asyncio.sleep(1)
            await queue.wait()
            await living.beat()
        assert down(store) == ["w1"]


@in_virtual_time
async def test_a_node_that_gave_up_on_a_busy_manager_has_time_to_register_again() -> None:
    queue = Queue(10)
    async with cluster(1, queue) as (store, (peer,)):
        await peer.register()
        await asyncio.sleep(11)
        queue.delay_s = 0
        await asyncio.sleep(6.5)
        assert not down(store)
        await asyncio.sleep(1)
        assert down(store)


@in_virtual_time
async def test_a_manager_that_stalls_again_and_again_still_finds_a_dead_node() -> None:
    async with cluster(1) as (store, (peer,)):
        await peer.register()
        for _ in range(50):
            jump(3)
            await asyncio.sleep(0.1)
        assert down(store)


@in_virtual_time
async def test_a_node_that_gives_up_while_its_registration_is_written_is_not_down() -> None:
    async with cluster(1) as (store, (peer,)):
        store.hold()
        with suppress(TimeoutError):
            await asyncio.wait_for(peer.register(), 4)
        await asyncio.sleep(20)
        store.release()
        await asyncio.sleep(3)
        assert not down(store)


@in_virtual_time
async def test_a_manager_does_not_call_itself_while_no_node_is_overdue() -> None:
    queue = Queue(0)
    async with cluster(1, queue) as (_, (peer,)):
        await peer.register()
        for _ in range(20):
            await asyncio.sleep(1.1)
            await peer.beat()
    assert not queue.calls


@in_virtual_time
async def test_a_new_leader_waits_for_as_long_as_many_nodes_return() -> None:
    async with cluster(200) as (store, peers):
        for back in range(12, 200, 12):
            for peer in peers[back - 12 : back]:
                await peer.register()
            for peer in peers[:back]:
                await peer.beat()
            await asyncio.sleep(1)
            assert not down(store)


@in_virtual_time
async def test_one_node_that_returns_again_and_again_keeps_no_dead_node_up() -> None:
    async with cluster(2) as (store, (peer, _)):
        for _ in range(130):
            await peer.register()
            await peer.dispatcher.announce_restart(
                peer.caller, RestartRequest(session_id=peer.session_id)
            )
            await asyncio.sleep(0.05)
        assert down(store) == ["w1"]


@pytest.mark.parametrize(
    ("nodes", "most_entries", "is_delayed"), [(5, 200, False), (1000, 6, True)]
)
@in_virtual_time
async def test_reports_that_arrive_one_by_one_share_writes_only_in_a_large_cluster(
    nodes: int, most_entries: int, is_delayed: bool
) -> None:
    async with cluster(nodes) as (store, (peer, *_)):
        assert (await peer.register()).is_crowded == (nodes > CROWDED_NODES)
        store.put(*(task(str(number), "w0") for number in range(200)))
        before, waited = store.entries, False
        async with asyncio.TaskGroup() as group:
            for number in range(200):
                report = group.create_task(peer.report(str(number), TaskState.RUNNING))
                await asyncio.sleep(0.0001)
                waited |= not report.done()
        assert store.entries - before <= most_entries
        assert waited == is_delayed


@in_virtual_time
async def test_a_new_leader_waits_as_long_as_nodes_may_put_off_their_return() -> None:
    async with cluster(400) as (store, (first, last, *_)):
        message = await first.register()
        await first.beat()
        await last.register()  # and gives up before the response
        await asyncio.sleep(message.spread_s + GRACE_FACTOR)
        assert down(store) == ["w0"]
        await asyncio.sleep(SPARE_PERIODS)
        assert last.caller.node_id in down(store)


@pytest.mark.parametrize(("nodes", "groups"), [(CROWDED_NODES, {12}), (2000, {3, 4})])
@in_virtual_time
async def test_only_large_clusters_register_their_workers_in_groups(nodes, groups) -> None:
    async def register(number: int, peer: Peer) -> float:
        await asyncio.sleep(number / 12)
        await peer.register()
        return round(asyncio.get_running_loop().time(), 3)

    async with cluster(nodes) as (_, peers), asyncio.TaskGroup() as group:
        times = [group.create_task(register(number, peers[number])) for number in range(12)]
    assert len({one.result() for one in times}) in groups
