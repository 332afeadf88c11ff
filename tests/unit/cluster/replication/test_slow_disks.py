"""Managers with slow disks keep their leader, unless the others are fast or it is lost."""

import asyncio
import itertools
import random
from pathlib import Path

import pytest

from cluster.errors import NotLeader
from cluster.replication.driver import DriverOptions
from cluster.store.transaction import Transaction
from tests.support.slow_disks import hang_next_write, run_on_slow_disks, slow_down
from tests.unit.cluster.replication.cluster_in_one_process import RaftGroup, create, running_group

OPTIONS = DriverOptions(tick_s=0.1)


NUMBERS = itertools.count()


def create_another(tx: Transaction) -> None:
    create(f"n{next(NUMBERS)}")(tx)


async def write_for(group: RaftGroup, seconds: float) -> int:
    """Write one thing after the other; how many were committed."""
    loop = asyncio.get_running_loop()
    end_s, count = loop.time() + seconds, 0
    while loop.time() < end_s:
        await group.update(create_another)
        count += 1
    return count


@pytest.mark.parametrize(("members", "takes_s"), [(3, 0.6), (3, 1.5), (5, 1.5)])
def test_slow_writes_do_not_depose_the_leader(tmp_path: Path, members: int, takes_s: float) -> None:
    async def main() -> None:
        async with running_group(tmp_path, members, OPTIONS) as group:
            leader = await group.leader()
            term = leader.driver.soft.term
            # A write goes to the leader's disk and to the others' at the same time.
            assert await write_for(group, 30) >= 30 / takes_s / 3
            assert leader.is_leader
            assert leader.driver.soft.term == term

    run_on_slow_disks(main(), takes_s)


@pytest.mark.parametrize(("members", "takes_s"), [(3, 0.6), (3, 1.5), (5, 1.5)])
def test_a_lost_leader_is_replaced_although_votes_are_written_slowly(
    tmp_path: Path, members: int, takes_s: float
) -> None:
    async def main() -> None:
        async with running_group(tmp_path, members, OPTIONS) as group:
            old = await group.leader()
            await write_for(group, 5)
            group.cut_off.add(group.id_of(old))
            async with asyncio.timeout(60):
                await group.update(create("after"))

    run_on_slow_disks(main(), takes_s)


@pytest.mark.parametrize(("members", "slower_s"), [(3, 1.5), (3, 9.0), (5, 5.0)])
def test_a_leader_with_the_only_slow_disk_hands_over_once(
    tmp_path: Path, members: int, slower_s: float
) -> None:
    async def main() -> None:
        async with running_group(tmp_path, members, OPTIONS) as group:
            old = await group.leader()
            term = old.driver.soft.term
            slow_down(old.driver, lambda: slower_s)
            async with asyncio.TaskGroup() as writers:
                counts = [writers.create_task(write_for(group, 4)) for _ in range(3)]
            assert min(count.result() for count in counts) > 20
            new = await group.leader()
            assert new is not old
            assert new.driver.soft.term == term + 1

    run_on_slow_disks(main(), 0.05)


@pytest.mark.parametrize(("members", "slow"), [(1, 1), (2, 1), (3, 2), (5, 3)])
def test_a_slow_leader_stays_without_a_fast_majority(
    tmp_path: Path, members: int, slow: int
) -> None:
    async def main() -> None:
        async with running_group(tmp_path, members, OPTIONS) as group:
            leader = await group.leader()
            term = leader.driver.soft.term
            others = [store for store in group.stores.values() if store is not leader]
            for store in [leader, *others][:slow]:
                slow_down(store.driver, lambda: 3.0)
            await write_for(group, 30)
            assert (leader.is_leader, leader.driver.soft.term) == (True, term)

    run_on_slow_disks(main(), 0.01)


def test_leadership_does_not_wander_among_disks_that_are_slow_by_turns(tmp_path: Path) -> None:
    async def main() -> None:
        async with running_group(tmp_path, 3, OPTIONS) as group:
            leader = await group.leader()
            term, rng = leader.driver.soft.term, random.Random(0)
            for driver in group.drivers.values():
                slow_down(driver, lambda: rng.uniform(0, 3))
            await write_for(group, 200)
            assert (leader.is_leader, leader.driver.soft.term) == (True, term)

    run_on_slow_disks(main(), 1.0)


def test_an_update_waits_for_a_transfer_that_fails(tmp_path: Path) -> None:
    async def main() -> None:
        async with running_group(tmp_path, 3, OPTIONS) as group:
            leader = await group.leader()
            away = group.id_of(leader) % 3 + 1
            group.cut_off.add(away)
            leader.driver.transfer_leadership(away)
            assert await leader.update(create("a")) == "a"

    run_on_slow_disks(main(), 0.01)


def test_a_leader_whose_disk_hangs_is_replaced(tmp_path: Path) -> None:
    async def main() -> None:
        async with running_group(tmp_path, 3, OPTIONS) as group:
            old = await group.leader()
            hang_next_write()
            async with asyncio.timeout(60):
                with pytest.raises(NotLeader):
                    await old.update(create("lost"))
            await group.update(create("after"))

    run_on_slow_disks(main(), 0.01)
