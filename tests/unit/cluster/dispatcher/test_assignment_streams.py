"""Streams of assignments to nodes and the statuses that nodes report, over virtual time."""

import asyncio
import sys
from contextlib import aclosing

import msgspec
import pytest

from cluster.dispatcher.dispatcher import (
    Dispatcher,
)
from cluster.errors import NotFound, PermissionDenied
from cluster.model.ids import TaskId
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.networks.network_view_change import merge
from cluster.model.services.container import ContainerSpec
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.services.service import TaskSpec
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.rpc.messages import (
    AssignmentsMessage,
)
from tests.support.growth import no_garbage_collection
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.dispatcher.peers import (
    Peer,
    leading,
    node,
    task,
)
from tools.support.builders import make_network, make_service


async def next_message(stream) -> AssignmentsMessage:
    async with asyncio.timeout(1):
        return await anext(stream)


@leading(node("w1"), task("a"), task("x", "w2"), task("p", "", TaskState.PENDING))
async def test_the_first_message_is_complete_and_the_next_ones_are_differences(
    store, dispatcher
) -> None:
    peer = Peer(dispatcher, "w1")
    await peer.register()
    async with aclosing(peer.assignments()) as stream:
        message = await next_message(stream)
        assert (message.is_complete, [t.id for t in message.tasks]) == (True, ["a"])
        store.put(task("b"))
        message = await next_message(stream)
        assert (message.is_complete, [t.id for t in message.tasks]) == (False, ["b"])
        store.remove(task("a"))
        assert (await next_message(stream)).removed == ("a",)
        store.put(task("x", "w2", TaskState.RUNNING))
        with pytest.raises(TimeoutError):
            await next_message(stream)


@leading(node("w1"))
async def test_changes_during_a_transmission_are_sent_as_one_message(store, dispatcher) -> None:
    peer = Peer(dispatcher, "w1")
    await peer.register()
    async with aclosing(peer.assignments()) as stream:
        await next_message(stream)
        for name in "abcdef":
            store.put(task(name))
            await asyncio.sleep(0.01)
        message = await next_message(stream)
        assert "".join(t.id for t in message.tasks) == "abcdef"


@leading(node("w1"), node("w2"))
async def test_assignments_need_the_nodes_own_session(store, dispatcher) -> None:
    peer, other = Peer(dispatcher, "w1"), Peer(dispatcher, "w2")
    await peer.register()
    other.session_id = peer.session_id
    with pytest.raises(NotFound):
        await anext(other.assignments())


@leading(node("w1"))
async def test_a_new_login_of_a_service_reaches_the_nodes_of_its_tasks(store, dispatcher) -> None:
    web = make_service("web")
    store.put(
        web, msgspec.structs.replace(task("a"), spec=TaskSpec(container_spec=ContainerSpec()))
    )
    peer = Peer(dispatcher, "w1")
    await peer.register()
    async with aclosing(peer.assignments()) as stream:
        await next_message(stream)
        store.put(msgspec.structs.replace(web, registry_auth=RegistryAuth(encoded="new")))
        assert [one.auth.encoded for one in (await next_message(stream)).logins] == ["new"]
        store.put(web)
        assert (await next_message(stream)).removed_logins == ("web",)


def lines_for_one_removal(services: int) -> int:
    """Count the lines of source that run until a node is told that one of its services has gone."""
    lines = 0

    def count(frame, event, _):
        nonlocal lines
        lines += event == "line"
        return count if frame.f_globals["__name__"].startswith("cluster.") else None

    def its_task(number: int, desired: TaskState = TaskState.RUNNING) -> Task:
        place = NetworkAttachment(network_id="front", address=f"10.0.1.{number + 2}/24")
        made = task(f"t{number}", state=TaskState.RUNNING, desired=desired)
        return msgspec.structs.replace(made, service_id=f"s{number}", networks=(place,))

    specs = [make_service(f"s{number}", networks=("front",)) for number in range(services)]
    front = make_network("front", subnet="10.0.1.0/24")

    @leading(node("w1", network_index=1), front, *specs, *map(its_task, range(services)))
    async def remove(store, dispatcher) -> None:
        peer = Peer(dispatcher, "w1")
        await peer.register()
        async with aclosing(peer.assignments()) as stream:
            await next_message(stream)
            store.put(its_task(5, TaskState.REMOVE))
            store.remove(specs[5])
            tracer = sys.gettrace()
            sys.settrace(count)
            try:
                message = await next_message(stream)
            finally:
                sys.settrace(tracer)
        assert [t.id for t in message.tasks] == ["t5"]
        assert message.view.networks[0].removed_services == ("s5",)

    with no_garbage_collection():
        remove()
    return lines


def test_a_change_needs_no_step_for_each_other_task_and_service() -> None:
    assert 0 < lines_for_one_removal(200) < lines_for_one_removal(10) + 50


# -- reports -------------------------------------------------------------------------------------


@leading(node("w1"), task("a"))
async def test_a_reported_status_is_stored(store, dispatcher) -> None:
    peer = Peer(dispatcher, "w1")
    await peer.register()
    await peer.report("a", TaskState.RUNNING)
    assert store.view().task(TaskId("a")).status.state == TaskState.RUNNING


@leading(node("w1"), task("x", "w2"))
async def test_a_report_on_a_task_of_another_node_is_refused(store, dispatcher) -> None:
    peer = Peer(dispatcher, "w1")
    await peer.register()
    with pytest.raises(PermissionDenied, match="cannot update a task not assigned this node"):
        await peer.report("x", TaskState.RUNNING)
    assert store.view().task(TaskId("x")).status.state == TaskState.ASSIGNED


@leading(node("w1"))
async def test_a_report_on_a_removed_task_is_ignored(store, dispatcher) -> None:
    peer = Peer(dispatcher, "w1")
    await peer.register()
    await peer.report("gone", TaskState.RUNNING)


@leading(node("w1"), task("a"))
async def test_a_report_without_session_is_refused(store, dispatcher) -> None:
    with pytest.raises(NotFound):
        await Peer(dispatcher, "w1").report("a", TaskState.RUNNING)


FRONT = make_network("front", subnet="10.0.1.0/24")
PEERS = [
    node(name, network_index=index, ingress_address="")
    for index, name in enumerate(("w1", "w2"), 1)
]


def joined(name: str, node_id: str, address: str, **fields) -> Task:
    place = NetworkAttachment(network_id=FRONT.id, address=f"{address}/24")
    made = task(name, node_id, state=TaskState.RUNNING, **fields)
    return msgspec.structs.replace(made, networks=(place,))


@leading(*PEERS, FRONT, joined("t1", "w1", "10.0.1.3"), joined("t2", "w2", "10.0.1.4"))
async def test_a_task_is_drained_after_all_nodes_have_applied_its_removal(
    store: MemoryStore, dispatcher: Dispatcher
) -> None:
    one, two = Peer(dispatcher, "w1"), Peer(dispatcher, "w2")
    await one.register()
    await two.register()
    async with aclosing(one.assignments()) as first, aclosing(two.assignments()) as second:
        views = {}
        for peer, stream in ((one, first), (two, second)):
            message = await anext(stream)
            views[peer] = merge(None, message.view)
            (front,) = views[peer].networks
            assert [t.state for t in front.tasks] == ["serving", "serving"]
            await peer.applied(views[peer].revision)

        ending = store.view().task(TaskId("t1"))
        shutdown = msgspec.structs.replace(ending, desired_state=TaskState.SHUTDOWN)
        await store.update(lambda tx: tx.update(shutdown))
        for peer, stream in ((one, first), (two, second)):
            message = await anext(stream)
            assert not message.drained
            views[peer] = merge(views[peer], message.view)
            (front,) = views[peer].networks
            assert [t.state for t in front.tasks] == ["draining", "serving"]

        await one.applied(views[one].revision)
        waiting = asyncio.ensure_future(anext(first))
        await asyncio.sleep(1)
        assert not waiting.done()
        await two.applied(views[two].revision)
        assert (await waiting).drained == ("t1",)


ENDING = joined("t1", "w1", "10.0.1.3", desired=TaskState.SHUTDOWN)


async def wait_drained(peer: Peer, stream) -> tuple[str, ...]:
    """Apply views until tasks are called drained."""
    view = None
    async for message in stream:
        if message.drained:
            return message.drained
        if message.view is not None:
            view = merge(view, message.view)
            await peer.applied(view.revision)
    raise AssertionError("the stream ended")


@leading(*PEERS, FRONT, ENDING, joined("t2", "w2", "10.0.1.4"))
async def test_a_new_leader_waits_for_nodes_that_have_not_registered(
    store: MemoryStore, dispatcher: Dispatcher
) -> None:
    one, two = Peer(dispatcher, "w1"), Peer(dispatcher, "w2")
    await one.register()
    async with aclosing(one.assignments()) as first, asyncio.TaskGroup() as group:
        waiting = group.create_task(wait_drained(one, first))
        await asyncio.sleep(1)
        assert not waiting.done()  # w2 may still send connections to the task
        await two.register()
        async with aclosing(two.assignments()) as second, asyncio.TaskGroup() as other:
            applying = other.create_task(wait_drained(two, second))
            assert await waiting == ("t1",)
            applying.cancel()


@leading(*PEERS, FRONT, ENDING, joined("t2", "w2", "10.0.1.4"))
async def test_a_node_that_is_down_does_not_delay_draining(
    store: MemoryStore, dispatcher: Dispatcher
) -> None:
    one, two = Peer(dispatcher, "w1"), Peer(dispatcher, "w2")
    await one.register()
    await two.register()
    await two.goodbye()
    async with aclosing(one.assignments()) as stream:
        assert await wait_drained(one, stream) == ("t1",)
    await one.register()
    async with aclosing(one.assignments()) as stream:
        assert (await anext(stream)).drained == ("t1",)  # known in the next session as well


@leading(*PEERS)
async def test_every_node_is_notified_of_joined_and_removed_nodes(
    store: MemoryStore, dispatcher: Dispatcher
) -> None:
    one = Peer(dispatcher, "w1")
    await one.register()
    async with aclosing(one.assignments()) as stream:
        view = merge(None, (await next_message(stream)).view)
        third = msgspec.structs.replace(node("w3"), network_index=3)
        third = msgspec.structs.replace(
            third, status=msgspec.structs.replace(third.status, addr="192.0.2.3")
        )
        store.put(third)
        view = merge(view, (await next_message(stream)).view)
        assert [(peer.node_id, peer.address) for peer in view.nodes if peer.index == 3] == [
            ("w3", "192.0.2.3")
        ]
        store.remove(third)
        view = merge(view, (await next_message(stream)).view)
        assert not [peer for peer in view.nodes if peer.index == 3]


@leading(*PEERS, *(node(f"other-{number}") for number in range(1000)))
async def test_nodes_that_join_a_large_cluster_together_share_a_message(
    store: MemoryStore, dispatcher: Dispatcher
) -> None:
    async with asyncio.TaskGroup() as group:
        for number in range(1000):
            group.create_task(Peer(dispatcher, f"other-{number}").register())
    one = Peer(dispatcher, "w1")
    await one.register()

    async def join() -> None:
        for index in range(3, 8):
            await asyncio.sleep(0.1)
            new = node(f"w{index}", network_index=index)
            status = msgspec.structs.replace(new.status, addr=f"192.0.2.{index}")
            store.put(msgspec.structs.replace(new, status=status))

    async with aclosing(one.assignments()) as stream, asyncio.TaskGroup() as group:
        view = merge(None, (await anext(stream)).view)
        group.create_task(join())
        view = merge(view, (await anext(stream)).view)
    assert [peer.index for peer in view.nodes] == [1, 3, 4, 5, 6, 7]
