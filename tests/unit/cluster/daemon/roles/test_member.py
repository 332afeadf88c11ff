"""A member on its own, with real certificates, log and port, and without an engine."""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cluster.ca.credentials_file import CredentialsFile
from cluster.ca.node_lock import NodeLock
from cluster.daemon.membership.addresses import NodeAddresses
from cluster.daemon.membership.cluster_init import join_cluster
from cluster.daemon.membership.state_dir import Membership, StateDir
from cluster.daemon.roles.member import Member, until_ready
from cluster.errors import NotLeader
from cluster.model.ids import NodeId
from cluster.model.units import SECOND_NS, Timestamp
from cluster.runtime.clock import SystemClock
from tests.support.captured_logs import captured_logs
from tests.unit.cluster.daemon.roles.members import member
from tools.support.free_port import free_port
from tools.support.identities import CLUSTER_ID, credentials
from tools.support.new_cluster import new_cluster

DAY_NS = 86_400 * SECOND_NS


class OtherClock(SystemClock):
    """A clock that is so many days ahead."""

    def __init__(self, days: int) -> None:
        self.ahead_ns = days * DAY_NS

    def now(self) -> Timestamp:
        return Timestamp(super().now() + self.ahead_ns)


class StandingClock(OtherClock):
    """One for which no pause ends."""

    def monotonic_s(self) -> float:
        return 0.0


async def run_until(one: Member, is_done: Callable[[], bool]) -> None:
    """Run a member until something is so."""
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        running = group.create_task(one.run())
        while not is_done():
            await asyncio.sleep(0.05)
        running.cancel()


async def test_a_cluster_starts_again_after_its_certificate_has_expired(
    tmp_path: Path,
) -> None:
    membership, credentials, state = new_cluster(free_port(), clock=OtherClock(-100))
    state_dir = StateDir(tmp_path / "state")
    lock = NodeLock(state_dir.root)
    files = CredentialsFile(state_dir.certificates, lock)

    def is_renewed() -> bool:
        found = files.load()
        return found is not None and found.identity.not_after > SystemClock().now()

    with state_dir.lock():
        manager = member(state_dir, lock, membership, credentials, initial=state)
        assert not is_renewed()
        await run_until(manager, is_renewed)


async def test_a_certificate_that_a_wrong_clock_has_dated_ahead_is_replaced(tmp_path: Path) -> None:
    membership, credentials, state = new_cluster(free_port())
    state_dir, clock = StateDir(tmp_path / "state"), OtherClock(100)
    lock = NodeLock(state_dir.root)
    files = CredentialsFile(state_dir.certificates, lock)

    def is_valid_again() -> bool:
        found = files.load()
        assert found is not None
        if found.identity.not_before > SystemClock().now():
            clock.ahead_ns = 0
            return False
        return clock.ahead_ns == 0

    with state_dir.lock():
        manager = member(state_dir, lock, membership, credentials, initial=state, clock=clock)
        await run_until(manager, is_valid_again)


async def test_a_node_whose_clock_is_ahead_pauses_its_renewals_until_the_clock_jumps(
    tmp_path: Path,
) -> None:
    membership, own, state = new_cluster(free_port())
    assert state.cluster is not None
    first_dir, second_dir = StateDir(tmp_path / "first"), StateDir(tmp_path / "second")
    with first_dir.lock(), second_dir.lock(), captured_logs() as logs:
        first = member(first_dir, NodeLock(first_dir.root), membership, own, initial=state)
        assert first.manager is not None

        def renewals() -> int:
            return sum(entry["event"] == "certificate renewed" for entry in logs)

        async with asyncio.timeout(60), asyncio.TaskGroup() as group:
            running = [group.create_task(first.run())]
            await first.manager.store.wait_leader()
            addresses = NodeAddresses("127.0.0.1:0", "127.0.0.1", "127.0.0.1:0")
            joined = await join_cluster(
                membership.managers, state.cluster.worker_token, "active", addresses
            )
            clock = StandingClock(80)
            second = member(second_dir, NodeLock(second_dir.root), *joined, clock=clock)
            running.append(group.create_task(second.run()))
            while not renewals():
                await asyncio.sleep(0.05)
            await asyncio.sleep(0.5)
            assert renewals() == 1
            clock.ahead_ns += DAY_NS
            while renewals() == 1:
                await asyncio.sleep(0.05)
            for task in running:
                task.cancel()


async def test_a_new_manager_waits_for_an_election() -> None:
    class LateLeader:
        looks = 0

        async def wait_ready(self) -> None:
            self.looks += 1
            if self.looks < 3:
                raise NotLeader("nobody leads")

    late: Any = LateLeader()
    await until_ready(late)
    assert late.looks == 3


async def test_a_worker_with_an_expired_certificate_names_the_fix(tmp_path: Path) -> None:
    membership = Membership(
        node_id=NodeId("w1"),
        cluster_id=CLUSTER_ID,
        role="worker",
        listen_addr="127.0.0.1:0",
        advertise_addr="127.0.0.1",
        managers=(f"127.0.0.1:{free_port()}",),
    )
    state_dir = StateDir(tmp_path / "state")
    with state_dir.lock(), captured_logs() as logs:
        worker = member(
            state_dir,
            NodeLock(state_dir.root),
            membership,
            credentials("w1", "worker"),
            clock=OtherClock(2),
        )
        await run_until(
            worker, lambda: any("stack cluster renew" in entry.get("remedy", "") for entry in logs)
        )


async def test_a_manager_that_joined_and_never_started_does_not_count_for_the_quorum(
    tmp_path: Path,
) -> None:
    membership, own, state = new_cluster(free_port())
    assert state.cluster is not None
    first, second = StateDir(tmp_path / "first"), StateDir(tmp_path / "second")
    with first.lock(), second.lock():
        leader = member(first, NodeLock(first.root), membership, own, initial=state)
        assert leader.manager is not None
        store = leader.manager.store
        async with asyncio.timeout(60), asyncio.TaskGroup() as group:
            running = group.create_task(leader.run())
            await leader.manager.listening.wait()
            await leader.manager.wait_leader()
            theirs, credentials = await join_cluster(
                membership.managers,
                state.cluster.manager_token,
                "active",
                NodeAddresses("127.0.0.1:1", "127.0.0.1", "127.0.0.1:1"),
            )
            joined = store.view().node(theirs.node_id)
            assert joined is not None
            assert joined.manager_status is not None
            await member(second, NodeLock(second.root), theirs, credentials).withdraw()
            assert store.view().node(theirs.node_id) is None
            running.cancel()
