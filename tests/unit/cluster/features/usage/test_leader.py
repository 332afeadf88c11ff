"""Usage is queried from all nodes, and several viewers share one query."""

import asyncio
from contextlib import aclosing

import msgspec
import pytest

from cluster.features.usage.leader import (
    REPORT_DELAY_S,
    SHARED_S,
    SILENT_S,
    TIMEOUT_S,
    times_of,
)
from cluster.model.ids import NodeId
from cluster.model.messages.usage import (
    LONG_STEP_S,
    STEP_S,
    NodeUsage,
    UsageOrder,
    UsageReport,
    UsageSample,
    UsageSeries,
)
from cluster.rpc.messages import ReportRequest
from tests.unit.cluster.dispatcher.peers import Peer, leading, node
from tests.unit.cluster.features.leader_parts import usage_of


class Measured(Peer):
    """A node that responds to each order with `says`, unless that is None."""

    def __init__(self, dispatcher, name: str, says: UsageReport | None) -> None:
        super().__init__(dispatcher, name)
        self.says = says
        self.orders: list[UsageOrder] = []
        self.messages = 0

    async def run(self) -> None:
        async with aclosing(self.open()) as stream, asyncio.TaskGroup() as group:
            async for message in stream:
                self.messages += 1
                if not self.session_id:
                    self.session_id = message.session_id
                    group.create_task(self._live())
                for order in message.usage:
                    if order not in self.orders:
                        self.orders.append(order)
                        if self.says is not None:
                            request = ReportRequest(order_id=order.id, answer=self.says)
                            await self.dispatcher.report_answer(self.caller, request)

    async def _live(self) -> None:
        while True:
            await self.beat()
            await asyncio.sleep(1)


def sample(cores: int) -> UsageReport:
    return UsageReport(sample=UsageSample(at=1.0, node=NodeUsage(cores=cores)))


def history(*cpu: float | None) -> UsageReport:
    return UsageReport(
        history=UsageSeries(
            id="web",
            cpu_cores=cpu,
            memory_bytes=cpu,
            received_bytes_per_s=cpu,
            sent_bytes_per_s=cpu,
        )
    )


async def while_running(peers: list[Measured], work):
    async with asyncio.TaskGroup() as group:
        lives = [group.create_task(peer.run()) for peer in peers]
        await asyncio.sleep(0.1)
        result = await work()
        await asyncio.sleep(0.1)
        for life in lives:
            life.cancel()
    return result


@leading(*(node(f"w{i}") for i in (1, 2, 4)), node("w5", "down"))
async def test_nodes_without_a_sample_are_listed_with_the_reason(store, dispatcher) -> None:
    peers = [
        Measured(dispatcher, "w1", sample(4)),
        Measured(dispatcher, "w2", None),
        Measured(dispatcher, "w4", UsageReport(error="it cannot read")),
    ]
    began = asyncio.get_running_loop().time()
    used = await while_running(peers, usage_of(store, dispatcher).usage)
    assert TIMEOUT_S <= asyncio.get_running_loop().time() - began < TIMEOUT_S + 1
    assert [(n.hostname, one.sample.node.cores) for n, one in used if one.sample] == [
        ("host-w1", 4)
    ]
    assert {n.shown_name: one.error for n, one in used if one.error} == {
        "host-w2": "it did not respond within 3 s",
        "host-w4": "it cannot read",
        "w5": "it is down",
    }


@leading(node("w1"))
async def test_viewers_share_a_sample_for_a_second(store, dispatcher) -> None:
    peer = Measured(dispatcher, "w1", sample(4))

    async def view() -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(5):
                group.create_task(usage_of(store, dispatcher).usage())
        await usage_of(store, dispatcher).usage()
        assert len(peer.orders) == 1
        await asyncio.sleep(1.1)
        await usage_of(store, dispatcher).usage()

    await while_running([peer], view)
    assert len(peer.orders) == 2
    assert peer.messages == 3, "the end of a query is no news to a node"


@leading(node("w1"))
async def test_a_node_that_went_down_during_a_shared_query_is_called_down(store, dispatcher):
    peer = Measured(dispatcher, "w1", None)
    async with asyncio.TaskGroup() as group:
        life = group.create_task(peer.run())
        await asyncio.sleep(0.1)
        group.create_task(usage_of(store, dispatcher).usage())
        await asyncio.sleep(1)
        life.cancel()
        await peer.goodbye(is_leaving=True)
        [(_, report)] = await usage_of(store, dispatcher).usage()
    assert report.error == "it is down"


@leading(*(node(f"w{i}") for i in (1, 2, 3)))
async def test_the_history_of_a_service_is_the_sum_over_nodes(store, dispatcher) -> None:
    peers = [
        Measured(dispatcher, "w1", history(1.0, None, None)),
        Measured(dispatcher, "w2", history(0.5, 2.0, None)),
        Measured(dispatcher, "w3", UsageReport()),
    ]
    wanted = {NodeId(f"w{i}"): "web" for i in (1, 2, 3)}
    found = await while_running(
        peers, lambda: usage_of(store, dispatcher).usage_history(wanted, 0, 3)
    )
    times, [series], reports = found
    assert not any(one.error for _, one in reports)
    assert (series.id, series.cpu_cores) == ("web", (1.5, 2.0, None))
    assert {peer.orders[0].times for peer in peers} == {times}


NOW = 1_700_000_000


@pytest.mark.parametrize("ago", [0, 20, 600, 3600, 3700, 40_000, 86_400, 10**9])
@pytest.mark.parametrize("points", [1, 7, 240, 1000])
@pytest.mark.parametrize("now", [NOW, NOW + 7.5, NOW + 14.9])
def test_times_are_multiples_of_the_steps_that_nodes_store(
    ago: int, points: int, now: float
) -> None:
    times = times_of(now, now - ago, points)
    assert 0 <= times.count <= points
    unit = STEP_S if ago <= 3600 else LONG_STEP_S
    assert times.step_s % unit == times.start % times.step_s == 0
    last = times.start + (times.count - 1) * times.step_s
    assert last < now - REPORT_DELAY_S
    if ago >= STEP_S + REPORT_DELAY_S:
        assert now - last <= times.step_s + STEP_S + REPORT_DELAY_S
        covered = last + times.step_s - times.start
        assert covered >= min(ago, 86_400) - times.step_s - STEP_S - REPORT_DELAY_S


def test_an_order_for_a_history_can_be_decoded() -> None:
    order = UsageOrder(id="o", times=times_of(NOW, 0, 10), series="web")
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(order), type=UsageOrder) == order


@leading(node("w1"), node("w2"))
async def test_a_hanging_node_delays_others_only_occasionally(store, dispatcher) -> None:
    hanging = Measured(dispatcher, "w2", None)
    now = asyncio.get_running_loop().time

    async def view() -> list[tuple[int, int]]:
        found = []
        for _ in range(4):
            began = now()
            used = await usage_of(store, dispatcher).usage()
            found.append((round(now() - began), sum(bool(one.sample) for _, one in used)))
            await asyncio.sleep(SHARED_S)
            if len(found) == 2:
                hanging.says = sample(2)  # it responds again
        await asyncio.sleep(SILENT_S)
        hanging.says = None
        began = now()
        await usage_of(store, dispatcher).usage()
        return [*found, (round(now() - began), 0)]

    times = await while_running([Measured(dispatcher, "w1", sample(4)), hanging], view)
    assert times == [(3, 1), (0, 1), (0, 2), (0, 2), (3, 0)]
