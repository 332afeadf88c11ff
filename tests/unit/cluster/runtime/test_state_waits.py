"""A wait for the state ends with the change that it awaits, and checks its condition sparingly."""

import asyncio

import pytest

from cluster.errors import NotLeader
from cluster.runtime.state_waits import MAX_SILENCE_S, wait_for_state
from cluster.store.state import ClusterState
from tests.support.memory_store import MemoryStore
from tests.support.virtual_time import in_virtual_time
from tools.support.builders import make_node


class HasNode:
    """The condition that the node "awaited" exists; it counts its checks."""

    def __init__(self) -> None:
        self.checks = 0

    def __call__(self, state: ClusterState) -> bool:
        self.checks += 1
        return "awaited" in state.nodes


def add_node(store: MemoryStore, node_id: str, *, after_s: float) -> None:
    asyncio.get_running_loop().call_later(after_s, store.put, make_node(node_id))


def now_s() -> float:
    return asyncio.get_running_loop().time()


@in_virtual_time
async def test_a_condition_that_holds_needs_no_time() -> None:
    assert await wait_for_state(MemoryStore(make_node("awaited")), HasNode(), limit_s=0)
    assert now_s() == 0


@in_virtual_time
async def test_a_change_ends_the_wait_at_once() -> None:
    store = MemoryStore()
    holds = HasNode()
    add_node(store, "awaited", after_s=0.77)
    assert await wait_for_state(store, holds, limit_s=None)
    assert now_s() == pytest.approx(0.77)
    assert holds.checks == 2


@in_virtual_time
async def test_a_change_during_the_pause_is_seen_when_that_ends() -> None:
    store = MemoryStore()
    add_node(store, "awaited", after_s=0.1)
    assert await wait_for_state(store, HasNode(), limit_s=None, pause_s=0.5)
    assert now_s() == pytest.approx(0.5)


@in_virtual_time
async def test_a_busy_store_neither_multiplies_the_checks_nor_extends_the_limit() -> None:
    store = MemoryStore()
    holds = HasNode()
    for number in range(1000):
        add_node(store, f"other{number}", after_s=number / 100)
    assert not await wait_for_state(store, holds, limit_s=4.9, pause_s=0.5)
    assert now_s() == pytest.approx(4.9)
    assert holds.checks == 11


@in_virtual_time
async def test_a_change_just_before_the_limit_counts() -> None:
    store = MemoryStore()
    add_node(store, "awaited", after_s=1)
    assert await wait_for_state(store, HasNode(), limit_s=2, pause_s=5)


@in_virtual_time
async def test_a_condition_notices_a_lost_leadership_without_a_change() -> None:
    store = MemoryStore()

    def holds(_: ClusterState) -> bool:
        if not store.is_leader:
            raise NotLeader("another manager leads")
        return False

    asyncio.get_running_loop().call_later(0.2, setattr, store, "is_leader", False)
    with pytest.raises(NotLeader):
        await wait_for_state(store, holds, limit_s=60)
    assert now_s() < 0.2 + MAX_SILENCE_S


@in_virtual_time
async def test_the_limit_of_the_caller_is_passed_on() -> None:
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(3):
            await wait_for_state(MemoryStore(), HasNode(), limit_s=60)
    assert now_s() == pytest.approx(3)
