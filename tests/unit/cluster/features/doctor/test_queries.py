"""Nodes get orders in their sessions, and their responses are collected until a timeout."""

import asyncio
from contextlib import aclosing

import pytest

from cluster.errors import NotFound, Unavailable
from cluster.features.doctor.findings.cluster import TIMEOUT_S
from cluster.features.doctor.leader.queries import HANG_S
from cluster.model.messages.diagnosis import DiagnosisOrder, NodeDiagnosis
from cluster.rpc.messages import DiagnosisRequest
from tests.support.virtual_time import VirtualClock
from tests.unit.cluster.dispatcher.peers import Peer, leading, node
from tests.unit.cluster.features.leader_parts import doctor_of


class DiagnosedNode(Peer):
    """A node that responds to an order for a diagnosis when the test allows it."""

    def __init__(self, dispatcher, name: str) -> None:
        super().__init__(dispatcher, name)
        self.orders: asyncio.Queue[DiagnosisOrder] = asyncio.Queue()

    async def run(self) -> None:
        async with aclosing(self.open()) as stream, asyncio.TaskGroup() as group:
            async for message in stream:
                if not self.session_id:
                    self.session_id = message.session_id
                    group.create_task(self._beat())
                if message.diagnosis is not None:
                    self.orders.put_nowait(message.diagnosis)

    async def respond(self, order: DiagnosisOrder, **changes: str) -> None:
        now = VirtualClock().now()
        names = {"session_id": self.session_id, "order_id": order.id} | changes
        found = NodeDiagnosis(asked_at=now, answered_at=now, error="stack-netd does not run")
        await self.dispatcher.report_diagnosis(
            self.caller, DiagnosisRequest(diagnosis=found, **names)
        )

    async def _beat(self) -> None:
        while True:
            await self.beat()
            await asyncio.sleep(1)


@leading(node("w1"), node("w2"), node("w3", "down"))
async def test_a_diagnosis_ends_with_the_last_response(store, dispatcher) -> None:
    peers = [DiagnosedNode(dispatcher, name) for name in ("w1", "w2")]
    async with asyncio.TaskGroup() as group:
        sessions = [group.create_task(peer.run()) for peer in peers]
        await asyncio.sleep(0.1)
        began_s = asyncio.get_running_loop().time()
        diagnosing = group.create_task(doctor_of(store, dispatcher).diagnose())
        for peer in peers:
            order = await peer.orders.get()
            assert order.own_address == "10.0.0.5"
            assert not diagnosing.done()
            await peer.respond(order)
        found = await diagnosing
        assert asyncio.get_running_loop().time() - began_s < 1
        for session in sessions:
            session.cancel()
    assert [(one.check, one.node) for one in found] == [
        ("nodes", "w3"),
        ("stack-netd", "host-w1"),
        ("stack-netd", "host-w2"),
    ]


@leading(node("w1"))
async def test_one_diagnosis_runs_at_a_time_and_ends_after_its_timeout(store, dispatcher) -> None:
    peer = DiagnosedNode(dispatcher, "w1")
    async with asyncio.TaskGroup() as group:
        session = group.create_task(peer.run())
        await asyncio.sleep(0.1)
        diagnosing = group.create_task(doctor_of(store, dispatcher).diagnose())
        order = await peer.orders.get()
        with pytest.raises(Unavailable, match="a diagnosis is already running: retry"):
            await doctor_of(store, dispatcher).diagnose()
        await peer.respond(order, order_id="another")
        with pytest.raises(NotFound):
            await peer.respond(order, session_id="another")
        began_s = asyncio.get_running_loop().time()
        [finding] = await diagnosing
        assert asyncio.get_running_loop().time() - began_s == pytest.approx(TIMEOUT_S, abs=0.1)
        session.cancel()
    assert finding.node == "host-w1"
    assert finding.text == "did not respond in time: it is slow or hangs, and was not tested"


@leading(node("w1"))
async def test_a_user_gets_the_hang_that_the_query_for_alerts_has_met(store, dispatcher) -> None:
    peer = DiagnosedNode(dispatcher, "w1")
    doctor = doctor_of(store, dispatcher)
    async with asyncio.TaskGroup() as group:
        session = group.create_task(peer.run())
        await asyncio.sleep(0.1)
        for duration_s, is_shared in ((HANG_S + 1, True), (1, False)):
            group.create_task(doctor.monitor()())
            for_alerts = await peer.orders.get()
            diagnosing = group.create_task(doctor.diagnose())
            await asyncio.sleep(duration_s)
            await peer.respond(for_alerts)
            await asyncio.sleep(1)
            assert peer.orders.empty() == is_shared
            if not is_shared:
                await peer.respond(await peer.orders.get())
            assert [one.check for one in await diagnosing] == ["stack-netd"]
        session.cancel()


@leading(node("w1"))
async def test_an_order_is_repeated_in_the_next_session_of_a_node(store, dispatcher) -> None:
    first, second = DiagnosedNode(dispatcher, "w1"), DiagnosedNode(dispatcher, "w1")
    async with asyncio.TaskGroup() as group:
        session = group.create_task(first.run())
        await asyncio.sleep(0.1)
        diagnosing = group.create_task(doctor_of(store, dispatcher).diagnose())
        order = await first.orders.get()
        session.cancel()
        session = group.create_task(second.run())
        assert await second.orders.get() == order
        await second.respond(order)
        assert [one.check for one in await diagnosing] == ["stack-netd"]
        session.cancel()
