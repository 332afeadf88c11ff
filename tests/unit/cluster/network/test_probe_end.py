"""The doctor's probes end once both sides have proven their path, and not before."""

import asyncio
import random
import socket
from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from cluster.model.messages.diagnosis import DiagnosisOrder
from cluster.model.networks.network_view import PeerNode
from cluster.network import probe
from cluster.runtime.task_group import results_of
from tools.support.free_port import free_port

ROUNDS = 40
PEERS = tuple(PeerNode(node_id=f"n{index}", index=index, address="") for index in (1, 2))


@pytest.fixture
def rounds(monkeypatch) -> list[int]:
    """Probes go over the loopback; the list gets the number of each round that a node begins."""
    begun = []

    def delays_s(_rng) -> Iterator[float]:
        for number in range(ROUNDS):
            begun.append(number)
            yield 0

    monkeypatch.setattr(probe, "probe_address", "127.0.0.{}".format)
    monkeypatch.setattr(probe, "PORT", free_port())
    monkeypatch.setattr(probe, "SEND_INTERVAL_S", 0.005)
    monkeypatch.setattr(probe, "send_delays_s", delays_s)
    return begun


async def reach_from(index: int, *, after_s: float = 0) -> list[bool]:
    await asyncio.sleep(after_s)
    opened = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    opened.bind((probe.probe_address(index), probe.PORT))
    network = SimpleNamespace(socket=opened, mtu=1400, max_periods=1)
    order = DiagnosisOrder(id="order", own_index=index, peers=PEERS)
    result = await probe.try_peers(network, order, random.Random(1))
    return [peer.has_large for peer in result.peers]


async def test_nodes_that_reach_each_other_end_early_although_one_begins_late(rounds):
    assert await results_of([reach_from(1), reach_from(2, after_s=0.01)]) == [[True], [True]]
    assert max(rounds) < ROUNDS - 1


async def test_a_peer_that_does_not_say_that_it_is_satisfied_is_answered_to_the_end(rounds):
    class Answering(asyncio.DatagramProtocol):
        def datagram_received(self, data, addr):
            if data[:1] == probe.REQUEST:
                peer.sendto(probe.REPLY + data[1:], addr)

    loop = asyncio.get_running_loop()
    peer, _ = await loop.create_datagram_endpoint(Answering, (probe.probe_address(2), probe.PORT))
    assert await reach_from(1) == [True]
    peer.close()
    assert len(rounds) == ROUNDS


async def test_a_silent_peer_is_probed_to_the_end(rounds):
    assert await reach_from(1) == [False]
    assert len(rounds) == ROUNDS
