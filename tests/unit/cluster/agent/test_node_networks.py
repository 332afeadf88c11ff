"""The agent and its network process: views in order, containers that wait, tasks that drain."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from cluster.agent import node_networks as module
from cluster.agent.node_networks import Acknowledge, IsWanted, NodeNetworks
from cluster.errors import Unavailable
from cluster.model.ids import NetworkId, TaskId
from cluster.model.networks.network_view import NetworkView, NodeView, ReservedNames, TaskEndpoint
from cluster.model.networks.network_view_change import difference
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.tasks.task import Task
from cluster.rpc.messages import AssignmentsMessage
from tests.support.virtual_time import in_virtual_time
from tools.support.builders import make_service, make_task
from tools.support.fake_networks import FakeNetworkProcess, nothing_to_remove

FRONT = NetworkView(
    id=NetworkId("front"), name="front", vni=1, subnet="10.0.1.0/24", gateway="10.0.1.1"
)
EMPTY = NodeView(own_index=1, own_address="192.0.2.1", revision=3)
WITH_FRONT = replace(EMPTY, networks=(FRONT,), revision=4)


def task() -> Task:
    place = NetworkAttachment(network_id=NetworkId("front"), address="10.0.1.3/24")
    return replace(make_task("t", make_service("web"), node="a"), networks=(place,))


@asynccontextmanager
async def running(process: FakeNetworkProcess) -> AsyncIterator[NodeNetworks]:
    networks = NodeNetworks(process, nothing_to_remove)
    async with asyncio.TaskGroup() as group:
        work = group.create_task(networks.run())
        await asyncio.sleep(0)
        yield networks
        work.cancel()


def acknowledge_into(acknowledged: asyncio.Queue[int]) -> Acknowledge:
    """Put each acknowledged revision into a queue."""

    async def acknowledge_revision(revision: int, _failed: tuple[NetworkId, ...]) -> None:
        await acknowledged.put(revision)

    return acknowledge_revision


@in_virtual_time
async def test_a_container_waits_until_the_process_knows_its_network() -> None:
    process = FakeNetworkProcess()
    process.is_away = True
    async with running(process) as networks, asyncio.TaskGroup() as group:
        waiting = group.create_task(networks.wait_task_networks(task()))
        networks.update_view(difference(None, EMPTY))
        networks.update_view(difference(EMPTY, WITH_FRONT))
        await asyncio.sleep(0.03)
        assert not waiting.done()
        process.is_away = False
        await waiting
        assert process.views[-1] == WITH_FRONT
        assert networks.network(NetworkId("front")) == FRONT


async def test_every_applied_view_is_acknowledged() -> None:
    acknowledged: asyncio.Queue[int] = asyncio.Queue()
    async with running(FakeNetworkProcess()) as networks, asyncio.TaskGroup() as group:
        acknowledging = group.create_task(networks.acknowledge(acknowledge_into(acknowledged)))
        networks.update_view(difference(None, EMPTY))
        assert await acknowledged.get() == 3
        networks.update_view(difference(EMPTY, WITH_FRONT))
        assert await acknowledged.get() == 4
        acknowledging.cancel()


async def test_settling_connections_delay_only_the_acknowledgement() -> None:
    acknowledged: asyncio.Queue[int] = asyncio.Queue()
    process = FakeNetworkProcess()
    process.settled.clear()
    async with running(process) as networks, asyncio.TaskGroup() as group:
        acknowledging = group.create_task(networks.acknowledge(acknowledge_into(acknowledged)))
        networks.update_view(difference(None, EMPTY))
        networks.update_view(difference(EMPTY, WITH_FRONT))
        await networks.wait_task_networks(task())
        assert acknowledged.empty()
        process.settled.set()
        while await acknowledged.get() != WITH_FRONT.revision:
            pass
        acknowledging.cancel()


@in_virtual_time
async def test_a_hanging_engine_delays_no_view() -> None:
    acknowledged: asyncio.Queue[int] = asyncio.Queue()
    calls = []

    async def hang(is_wanted: IsWanted, _: ReservedNames) -> None:
        calls.append(is_wanted)
        await asyncio.Event().wait()

    networks = NodeNetworks(FakeNetworkProcess(), hang)
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(networks.run())]
        tasks.append(group.create_task(networks.acknowledge(acknowledge_into(acknowledged))))
        networks.update_view(difference(None, EMPTY))
        assert await acknowledged.get() == 3
        while not calls:
            await asyncio.sleep(0.001)
        networks.update_view(difference(EMPTY, WITH_FRONT))
        assert await acknowledged.get() == 4
        await asyncio.sleep(0.05)
        for one in tasks:
            one.cancel()
    (is_wanted,) = calls  # never two at once
    assert is_wanted(FRONT.id)  # what came since is asked for, too
    assert not is_wanted(NetworkId("another"))


@in_virtual_time
async def test_a_failed_network_is_reported_and_retried() -> None:
    acknowledged: asyncio.Queue[tuple[int, tuple[NetworkId, ...]]] = asyncio.Queue()

    async def acknowledge_revision(revision: int, failed: tuple[NetworkId, ...]) -> None:
        await acknowledged.put((revision, failed))

    process = FakeNetworkProcess()
    process.problems = {"front": "no names", "host": "no iptables"}
    networks = NodeNetworks(process, nothing_to_remove)
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(networks.run())]
        tasks.append(group.create_task(networks.acknowledge(acknowledge_revision)))
        networks.update_view(difference(None, WITH_FRONT))
        assert await acknowledged.get() == (4, (FRONT.id,))
        with pytest.raises(
            Unavailable, match=r"network front is not set up correctly .*: no names"
        ):
            await networks.wait_task_networks(task())
        assert acknowledged.empty()
        process.problems = {"host": "no iptables"}
        assert await acknowledged.get() == (4, ())
        await networks.wait_task_networks(task())
        tries = len(process.views)
        await asyncio.sleep(0.05)
        assert len(process.views) == tries  # what concerns no network is the process's own matter
        for one in tasks:
            one.cancel()


async def test_a_view_applied_before_a_restart_is_known_and_not_acknowledged() -> None:
    process = FakeNetworkProcess()
    process.views.append(WITH_FRONT)
    acknowledged: asyncio.Queue[int] = asyncio.Queue()
    async with running(process) as networks, asyncio.TaskGroup() as group:
        acknowledging = group.create_task(networks.acknowledge(acknowledge_into(acknowledged)))
        await networks.wait_task_networks(task())
        assert acknowledged.empty()
        acknowledging.cancel()


async def test_a_view_without_networks_needs_no_network_process() -> None:
    process = FakeNetworkProcess(is_available=False)
    acknowledged: asyncio.Queue[int] = asyncio.Queue()
    async with running(process) as networks, asyncio.TaskGroup() as group:
        acknowledging = group.create_task(networks.acknowledge(acknowledge_into(acknowledged)))
        networks.update_view(difference(None, EMPTY))
        assert await acknowledged.get() == 3
        assert not process.views
        acknowledging.cancel()


@in_virtual_time
async def test_a_network_process_that_starts_later_gets_the_current_view() -> None:
    process = FakeNetworkProcess(is_available=False)
    async with running(process) as networks:
        networks.update_view(difference(None, EMPTY))
        await asyncio.sleep(0.03)
        process.has_socket = True
        await wait_for_view(process, EMPTY)


@in_virtual_time
async def test_a_restarted_network_process_gets_the_view_it_missed() -> None:
    process = FakeNetworkProcess()
    acknowledged: asyncio.Queue[int] = asyncio.Queue()
    async with running(process) as networks, asyncio.TaskGroup() as group:
        acknowledging = group.create_task(networks.acknowledge(acknowledge_into(acknowledged)))
        networks.update_view(difference(None, EMPTY))
        assert await acknowledged.get() == 3
        process.has_socket = False
        networks.update_view(difference(EMPTY, WITH_FRONT))
        await asyncio.sleep(0.03)
        assert acknowledged.empty()
        process.has_socket = True
        await wait_for_view(process, WITH_FRONT)
        assert await acknowledged.get() == 4
        acknowledging.cancel()


@in_virtual_time
async def test_a_network_process_that_lost_its_view_gets_it_again() -> None:
    process = FakeNetworkProcess()
    async with running(process) as networks:
        networks.update_view(difference(None, EMPTY))
        await wait_for_view(process, EMPTY)
        process.views.clear()
        process.has_ended.set()
        await wait_for_view(process, EMPTY)


@in_virtual_time
async def test_a_task_waits_for_a_network_process_that_starts_later() -> None:
    process = FakeNetworkProcess(is_available=False)
    async with running(process) as networks, asyncio.TaskGroup() as group:
        networks.update_view(difference(None, WITH_FRONT))
        waiting = group.create_task(networks.wait_task_networks(task()))
        await asyncio.sleep(0.03)
        process.has_socket = True
        await waiting
        assert process.views == [WITH_FRONT]


@pytest.mark.parametrize(
    ("change", "view", "error"),
    [
        ({"has_socket": False}, WITH_FRONT, "stack-netd does not run on this node"),
        ({"is_away": True}, WITH_FRONT, "stack-netd on this node has not applied"),
        ({}, EMPTY, "no manager has sent network front to this node yet"),
    ],
)
@in_virtual_time
async def test_a_task_whose_networks_time_out_names_the_reason(
    change: dict[str, bool], view: NodeView, error: str
) -> None:
    process = FakeNetworkProcess()
    networks = NodeNetworks(process, nothing_to_remove)
    async with asyncio.TaskGroup() as group:
        work = group.create_task(networks.run())
        networks.update_view(difference(None, replace(EMPTY, revision=1)))
        await wait_for_view(process, replace(EMPTY, revision=1))
        for name, value in change.items():
            setattr(process, name, value)
        networks.update_view(difference(replace(EMPTY, revision=1), view))
        if not change:
            await wait_for_view(process, view)
        with pytest.raises(Unavailable, match=error):
            await networks.wait_task_networks(task())
        work.cancel()


async def wait_for_view(process: FakeNetworkProcess, view: NodeView) -> None:
    async with asyncio.timeout(60):
        while view not in process.views:
            await asyncio.sleep(0.005)


@in_virtual_time
async def test_the_end_of_a_task_waits_until_it_is_drained() -> None:
    async with running(FakeNetworkProcess()) as networks, asyncio.TaskGroup() as group:
        waiting = group.create_task(networks.wait_drained(task()))
        await asyncio.sleep(0.01)
        assert not waiting.done()
        networks.apply(AssignmentsMessage(sequence=1, drained=(TaskId("t"),)))
        await waiting


@in_virtual_time
async def test_the_wait_for_draining_is_limited() -> None:
    async with running(FakeNetworkProcess()) as networks:
        async with asyncio.timeout(module.DRAIN_TIMEOUT_S + 0.1):
            await networks.wait_drained(task())


@in_virtual_time
async def test_leaving_the_cluster_shortens_the_wait_for_draining() -> None:
    async with running(FakeNetworkProcess()) as networks, asyncio.TaskGroup() as group:
        before = group.create_task(networks.wait_drained(task()))
        await asyncio.sleep(0)
        networks.shorten_drains()
        await networks.wait_drained(task())
        assert not before.done()


async def test_leaving_the_cluster_clears_the_view_of_the_network_process() -> None:
    process = FakeNetworkProcess()
    async with running(process) as networks:
        networks.update_view(difference(None, WITH_FRONT))
        await networks.wait_task_networks(task())
        await networks.leave()
    assert not process.views[-1].networks


async def test_leaving_the_cluster_removes_its_networks_from_the_engine() -> None:
    removed: list[bool] = []

    async def remove_unused(is_wanted: IsWanted, _: ReservedNames) -> None:
        removed.append(not is_wanted(FRONT.id))

    networks = NodeNetworks(FakeNetworkProcess(), remove_unused)
    await networks.leave()
    assert removed == [True]


@in_virtual_time
async def test_removal_of_unused_networks_is_retried() -> None:
    tries: asyncio.Queue[IsWanted] = asyncio.Queue()

    async def busy_twice(is_wanted: IsWanted, _: ReservedNames) -> None:
        tries.put_nowait(is_wanted)
        if tries.qsize() <= 2:
            raise Unavailable("a container is still in it")

    networks = NodeNetworks(FakeNetworkProcess(), busy_twice)
    async with asyncio.TaskGroup() as group:
        work = group.create_task(networks.run())
        networks.update_view(difference(None, EMPTY))
        while tries.qsize() < 3:
            await asyncio.sleep(0.001)
        await asyncio.sleep(0.05)
        assert tries.qsize() == 3
        work.cancel()


@in_virtual_time
async def test_the_engine_is_searched_for_unused_networks_only_when_one_has_left() -> None:
    searches = []

    async def search(is_wanted: IsWanted, _: ReservedNames) -> None:
        searches.append(is_wanted(FRONT.id))

    networks = NodeNetworks(FakeNetworkProcess(), search)
    views = [EMPTY, WITH_FRONT, replace(WITH_FRONT, revision=5), replace(EMPTY, revision=6)]
    async with asyncio.TaskGroup() as group:
        work = group.create_task(networks.run())
        for before, view in zip([None, *views], views, strict=False):
            networks.update_view(difference(before, view))
            await asyncio.sleep(1)
        work.cancel()
    assert searches == [False, False]


@in_virtual_time
async def test_new_backends_are_collected_and_a_withdrawn_one_is_applied_at_once() -> None:
    process = FakeNetworkProcess()
    views: list[NodeView] = []
    async with running(process) as networks:

        async def applied_after(*states: str) -> list[int]:
            tasks = tuple(
                TaskEndpoint(
                    task_id=TaskId(f"t{n}"), name="t", address=f"10.0.1.{n}", node_index=1, state=s
                )
                for n, s in enumerate(states, 2)
            )
            view = replace(EMPTY, networks=(replace(FRONT, tasks=tasks),), revision=len(views) + 1)
            networks.update_view(difference(views[-1] if views else None, view))
            views.append(view)
            await asyncio.sleep(module.PACE_S / 10)
            return [one.revision for one in process.views]

        assert await applied_after("starting", "starting") == [1]
        assert await applied_after("serving", "starting") == [1]
        assert await applied_after("serving", "serving") == [1]
        await asyncio.sleep(module.PACE_S)
        assert await applied_after("draining", "serving") == [1, 3, 4]
        assert await applied_after("serving", "serving") == [1, 3, 4]
        await asyncio.wait_for(networks.wait_task_networks(task()), module.PACE_S / 10)
