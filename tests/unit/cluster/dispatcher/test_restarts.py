"""The dispatcher waits for a stackd that restarts, but not for a host that is gone."""

import asyncio
import itertools
import random
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager

import pytest

from cluster.dispatcher.dispatcher import Dispatcher
from cluster.errors import NotFound
from cluster.model.nodes.node import ManagerStatus
from cluster.rpc.messages import RestartRequest
from tests.support.memory_store import MemoryStore
from tests.support.virtual_time import VirtualClock, run_virtual
from tests.unit.cluster.dispatcher.peers import CLUSTER, Peer, node


class Bench:
    """One node, its host, and the leaders that wait for it."""

    def __init__(self) -> None:
        self.is_host_on = True
        manager = ManagerStatus(raft_id=1, addr="10.0.0.5:2377")
        self.store = MemoryStore(CLUSTER, node("n", manager_status=manager), clock=VirtualClock())
        self._numbers = itertools.count()

    @asynccontextmanager
    async def term(self) -> AsyncIterator[Peer]:
        dispatcher = Dispatcher(
            self.store,
            clock=VirtualClock(),
            rng=random.Random(7),
            new_id=lambda: f"id{next(self._numbers)}",
            responds=self._responds,
        )
        async with asyncio.TaskGroup() as group:
            duty = group.create_task(dispatcher.run())
            await asyncio.sleep(0.001)
            yield Peer(dispatcher, "n")
            duty.cancel()

    async def state_after(self, seconds: float) -> str:
        await asyncio.sleep(seconds)
        [only] = self.store.view().nodes
        return only.status.state

    async def _responds(self, _address: str) -> bool:
        if not self.is_host_on:
            await asyncio.sleep(3)
        return self.is_host_on


def on_bench(test: Callable[[Bench], Coroutine[None, None, None]]) -> Callable[[], None]:
    async def main() -> None:
        await test(Bench())

    return lambda: run_virtual(main())


async def announce(peer: Peer) -> None:
    await peer.register()
    await peer.dispatcher.announce_restart(peer.caller, RestartRequest(session_id=peer.session_id))


@on_bench
async def test_an_announced_restart_gets_half_a_minute_also_behind_a_firewall(bench: Bench) -> None:
    async with bench.term() as peer:
        for responds in (True, False):
            bench.is_host_on = responds
            await announce(peer)
            assert await bench.state_after(29) == "unknown"
            request = RestartRequest(session_id=peer.session_id)
            with pytest.raises(NotFound):  # it cannot ask for more
                await peer.dispatcher.announce_restart(peer.caller, request)
            assert await bench.state_after(2) == "down"


@on_bench
async def test_the_wait_ends_when_the_host_no_longer_responds(bench: Bench) -> None:
    async with bench.term() as peer:
        await announce(peer)
        assert await bench.state_after(10) == "unknown"
        bench.is_host_on = False
        assert await bench.state_after(4.1) == "down"


@on_bench
async def test_a_new_leader_goes_on_waiting(bench: Bench) -> None:
    async with bench.term() as peer:
        await announce(peer)
    async with bench.term():
        assert await bench.state_after(29) == "unknown"
        assert await bench.state_after(2) == "down"


@on_bench
async def test_a_stackd_that_is_killed_after_a_restart_gets_the_usual_time(bench: Bench) -> None:
    async with bench.term() as peer:
        await announce(peer)
        await peer.register()
        assert await bench.state_after(3) == "ready"
        assert await bench.state_after(1.1) == "down"


def seconds_until_down(*, is_host_on):
    async def main():
        bench = Bench()
        bench.is_host_on = is_host_on
        async with bench.term() as peer:
            await peer.register()
            await peer.beat()
            tenths = 0
            while await bench.state_after(0.1) != "down":
                tenths += 1
            assert bench.store.view().node("n").status.may_serve == is_host_on
            return tenths / 10

    return run_virtual(main())


def test_asking_the_host_tells_whether_it_may_serve_and_delays_no_replacement():
    assert seconds_until_down(is_host_on=False) == seconds_until_down(is_host_on=True) < 5
