"""The members of a network are queried for its counters; those without a response are listed."""

import asyncio
from contextlib import aclosing

import msgspec
import pytest

from cluster.errors import NotFound
from cluster.features.doctor.leader.network_stats import TIMEOUT_S
from cluster.model.ids import NetworkId, NodeId, TaskId
from cluster.model.messages.network_counters import (
    CountersOrder,
    CountersReport,
    NetworkCounters,
    NodeCounters,
    Traffic,
)
from cluster.model.meta import Meta
from cluster.model.networks.attachment import Attachment
from cluster.model.networks.network import Network, NetworkSpec
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.tasks.task_state import TaskState
from cluster.rpc.messages import ReportRequest
from tests.unit.cluster.dispatcher.peers import Peer, leading, node, task
from tests.unit.cluster.features.leader_parts import doctor_of

FRONT = Network(id=NetworkId("front"), meta=Meta(), spec=NetworkSpec(name="shop_front"))
INGRESS = Network(id=NetworkId("ingress"), meta=Meta(), spec=NetworkSpec(ingress=True))


def in_front(name: str, node_id: str, state: TaskState = TaskState.RUNNING):
    place = NetworkAttachment(network_id=FRONT.id, address="10.0.1.5/24")
    return msgspec.structs.replace(task(name, node_id, state), networks=(place,))


PLAIN = Attachment(
    id=TaskId("plain"),
    meta=Meta(),
    node_id=NodeId("w3"),
    network_id=FRONT.id,
    address="10.0.1.9/24",
)


def counters(network: Network, connections: int) -> CountersReport:
    counted = NetworkCounters(
        id=network.id,
        name=network.spec.name,
        traffic=Traffic(),
        tunnel=Traffic(),
        connections={"shop_web": connections},
        forged_packets=0,
    )
    return CountersReport(
        counters=NodeCounters(networks=(counted,), ports={"80/tcp": 7}, refused_tunnel_packets=2)
    )


NOT_THERE = CountersReport(counters=NodeCounters(networks=(), ports={}, refused_tunnel_packets=0))


class Counter(Peer):
    """A node that sends heartbeats and responds to each order with `says`, unless that is None."""

    def __init__(self, dispatcher, name: str, says: CountersReport | None) -> None:
        super().__init__(dispatcher, name)
        self.says = says
        self.orders: list[CountersOrder] = []

    async def run(self) -> None:
        async with aclosing(self.open()) as stream, asyncio.TaskGroup() as group:
            async for message in stream:
                if not self.session_id:
                    self.session_id = message.session_id
                    group.create_task(self._live())
                for order in message.counters:
                    if order not in self.orders:
                        self.orders.append(order)
                        await self.respond(order)

    async def respond(self, order: CountersOrder) -> None:
        if self.says is not None:
            request = ReportRequest(order_id=order.id, answer=self.says)
            await self.dispatcher.report_answer(self.caller, request)

    async def _live(self) -> None:
        while True:
            await self.beat()
            await asyncio.sleep(1)


async def count_all(store, dispatcher, peers: list[Counter], *networks: Network):
    """Return the count of each network, all queried at the same time, while nodes run."""
    async with asyncio.TaskGroup() as group:
        lives = [group.create_task(peer.run()) for peer in peers]
        await asyncio.sleep(0.1)
        asked = [
            group.create_task(doctor_of(store, dispatcher).count(network.id))
            for network in networks
        ]
        await asyncio.wait(asked)
        for life in lives:
            life.cancel()
    return [one.result() for one in asked]


@leading(FRONT, node("w1"), node("w2"), node("w3"), node("w4"), in_front("a", "w1"), PLAIN)
async def test_only_members_of_the_network_are_queried(store, dispatcher) -> None:
    peers = [Counter(dispatcher, f"w{i}", counters(FRONT, i)) for i in (1, 2, 3)]
    began = asyncio.get_running_loop().time()
    [count] = await count_all(store, dispatcher, peers, FRONT)
    assert asyncio.get_running_loop().time() - began < 1
    assert [one["Node"] for one in count["Nodes"]] == ["host-w1", "host-w3"]
    assert [one["Connections"]["shop_web"] for one in count["Nodes"]] == [1, 3]
    assert [(one["Ports"], one["RefusedTunnelPackets"]) for one in count["Nodes"]] == [({}, 2)] * 2
    assert count["Missing"] == []
    assert [len(peer.orders) for peer in peers] == [1, 0, 1]


@leading(
    FRONT,
    *(node(f"w{i}") for i in (1, 2, 3, 4)),
    node("w5", "down"),
    *(in_front(f"t{i}", f"w{i}") for i in range(1, 6)),
)
async def test_nodes_that_do_not_respond_are_listed_after_the_timeout(store, dispatcher) -> None:
    says = (counters(FRONT, 1), None, CountersReport(error="stack-netd does not run"), NOT_THERE)
    peers = [Counter(dispatcher, f"w{i}", said) for i, said in enumerate(says, 1)]
    began = asyncio.get_running_loop().time()
    [count] = await count_all(store, dispatcher, peers, FRONT)
    assert TIMEOUT_S <= asyncio.get_running_loop().time() - began < TIMEOUT_S + 1
    assert [one["Node"] for one in count["Nodes"]] == ["host-w1"]
    assert {one["Node"]: one["Reason"] for one in count["Missing"]} == {
        "host-w2": "it did not respond within 10 s",
        "host-w3": "stack-netd does not run",
        "host-w4": "it has not set up the network yet",
        "w5": "it is down",
    }


@leading(FRONT, INGRESS, node("w1"), node("w2"), in_front("a", "w1"))
async def test_queries_may_run_at_the_same_time(store, dispatcher) -> None:
    peers = [Counter(dispatcher, "w1", counters(FRONT, 4)), Counter(dispatcher, "w2", NOT_THERE)]
    first, second, ingress = await count_all(store, dispatcher, peers, FRONT, FRONT, INGRESS)
    assert first == second
    assert [one["Node"] for one in first["Nodes"]] == ["host-w1"]
    assert [one["Ports"] for one in ingress["Nodes"]] == [{"80/tcp": 7}]
    assert ingress["Missing"] == []  # a node without published ports needs no ingress network
    assert [len(peer.orders) for peer in peers] == [3, 1]


@leading(FRONT, node("w1"), in_front("a", "w1"))
async def test_a_node_that_opens_another_session_gets_its_order_again(store, dispatcher) -> None:
    silent = Counter(dispatcher, "w1", None)
    async with asyncio.TaskGroup() as group:
        life = group.create_task(silent.run())
        await asyncio.sleep(0.1)
        asked = group.create_task(doctor_of(store, dispatcher).count(FRONT.id))
        await asyncio.sleep(1)
        assert len(silent.orders) == 1
        life.cancel()
        again = Counter(dispatcher, "w1", counters(FRONT, 9))
        life = group.create_task(again.run())
        count = await asked
        life.cancel()
    assert [one["Connections"] for one in count["Nodes"]] == [{"shop_web": 9}]
    assert again.orders == silent.orders


@leading(FRONT, node("w1"), node("w2"), in_front("a", "w1"))
async def test_unsolicited_responses_are_ignored(store, dispatcher) -> None:
    peer, other = Counter(dispatcher, "w1", None), Counter(dispatcher, "w2", counters(FRONT, 1))
    await other.respond(CountersOrder(id="former", network_id=FRONT.id))
    async with asyncio.TaskGroup() as group:
        lives = [group.create_task(one.run()) for one in (peer, other)]
        await asyncio.sleep(0.1)
        asked = group.create_task(doctor_of(store, dispatcher).count(FRONT.id))
        await asyncio.sleep(0.1)
        await other.respond(peer.orders[0])
        count = await asked
        for life in lives:
            life.cancel()
    assert count["Nodes"] == []


@leading()
async def test_an_unknown_network_is_not_found(store, dispatcher) -> None:
    with pytest.raises(NotFound, match="network front not found"):
        await doctor_of(store, dispatcher).count(FRONT.id)
