"""Managers with slow links: large entries arrive at the first attempt, and the leader stays."""

import asyncio
from pathlib import Path

import msgspec
import pytest

from cluster.model.networks.network import NetworkSpec
from cluster.store.transaction import Transaction
from tests.support.slow_link import SlowLink
from tests.unit.cluster.replication.cluster_in_one_process import create, names, network
from tests.unit.cluster.replication.managers_over_links import managers_over

SLOW = 10e6 / 8, 0.1
"""10 Mbit/s, and 200 ms there and back."""

LARGE_BYTES = 2_500_000


def large(name: str):
    def work(tx: Transaction) -> None:
        spec = NetworkSpec(name=name, labels={"text": "x" * LARGE_BYTES})
        tx.create(msgspec.structs.replace(network(name), spec=spec))

    return work


@pytest.mark.slow
async def test_a_large_entry_does_not_depose_the_leader(tmp_path: Path) -> None:
    links = {raft_id: SlowLink(*SLOW) for raft_id in (1, 2, 3)}
    async with managers_over(tmp_path, links) as managers, asyncio.timeout(60):
        leader = await managers.leader()
        term = leader.driver.soft.term
        await leader.update(large("a"))
        await leader.update(create("b"))
        assert leader.driver.soft.term == term
        while any(names(store.view()) != ["a", "b"] for store in managers.stores.values()):
            await asyncio.sleep(0.05)
        assert leader.driver.tracker.reachable() == {1, 2, 3}
