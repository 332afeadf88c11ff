"""Members that reply to heartbeats but get no entries count as unreachable."""

import asyncio
from pathlib import Path

import pytest

from cluster.errors import Unavailable
from cluster.raft.messages import AppendEntries, Message
from cluster.replication.driver import DriverOptions
from tests.support.slow_disks import run_on_slow_disks
from tests.unit.cluster.replication.cluster_in_one_process import RaftGroup, create, running_group


def starve(group: RaftGroup, members: set[int]) -> None:
    """Let no entries arrive at some members from now on; heartbeats do."""
    deliver = group.deliver

    def deliver_rest(message: Message) -> None:
        if not (isinstance(message, AppendEntries) and message.to in members):
            deliver(message)

    group.deliver = deliver_rest  # type: ignore[method-assign]


def test_a_member_that_gets_no_entries_is_not_reachable(tmp_path: Path) -> None:
    async def main() -> None:
        async with running_group(tmp_path, 3, DriverOptions()) as group:
            leader = await group.leader()
            slow = max(set(group.ids) - {group.id_of(leader)})
            await leader.update(create("a"))
            await asyncio.sleep(1)
            starve(group, {slow})
            await leader.update(create("b"))
            await asyncio.sleep(5)
            assert leader.driver.tracker.reachable() == {1, 2, 3}
            await asyncio.sleep(10)
            assert leader.driver.tracker.reachable() == {1, 2, 3} - {slow}
            [lag] = leader.driver.tracker.lagging()
            assert (lag.raft_id, lag.entries) == (slow, 1)
            assert 14 <= lag.seconds <= 16
            [other] = set(group.ids) - {slow, group.id_of(leader)}
            assert leader.driver.missing_entries() == {slow: 1, other: 0}
            starve(group, set())

    run_on_slow_disks(main(), 0.01)


def test_a_stalled_write_fails_and_names_the_members_that_lack_it(tmp_path: Path) -> None:
    async def main() -> None:
        async with running_group(tmp_path, 3, DriverOptions()) as group:
            leader = await group.leader()
            await leader.update(create("a"))
            starve(group, set(group.ids))
            with pytest.raises(Unavailable) as refusal:
                await leader.update(create("b"))
            for member in {1, 2, 3} - {group.id_of(leader)}:
                assert f"raft member {member} is 30 s behind the leader: 1 entry" in str(
                    refusal.value
                )

    run_on_slow_disks(main(), 0.01)
