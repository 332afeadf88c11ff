import asyncio
import contextlib
import gc
import threading
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from cluster.errors import AlreadyExists, FatalStorageError, InvalidArgument, NotLeader
from cluster.replication.driver import DriverOptions
from cluster.replication.replicated_store import MAX_ENTRY_BYTES
from cluster.replication.storage import RaftStorage
from cluster.store.change import Change, Created
from cluster.store.codec import encode_entry
from cluster.store.formats import NEWEST_FORMAT
from cluster.store.state import ClusterState
from cluster.store.transaction import Committed, Transaction
from tests.unit.cluster.replication.cluster_in_one_process import (
    SEGMENT_BYTES,
    STEADY,
    create,
    names,
    network,
    running_group,
)


async def test_a_completed_update_is_in_the_view(tmp_path: Path) -> None:
    async with running_group(tmp_path, 1) as group:
        store = await group.leader()
        assert await store.update(create("a")) == "a"
        assert names(store.view()) == ["a"]
        assert store.view().revision == 1
        assert store.view().network_by_name("a").meta.version == 1


async def test_concurrent_updates_see_each_other_without_waiting(tmp_path: Path) -> None:
    def count(tx: Transaction) -> int:
        number = len(tx.state.networks)
        tx.create(network(f"n{number:03}"))
        return number

    async with running_group(tmp_path, 1) as group:
        store = await group.leader()
        async with asyncio.TaskGroup() as tasks:
            running = [tasks.create_task(store.update(count)) for _ in range(100)]
        assert [task.result() for task in running] == list(range(100))
        assert store.view().revision == 100


async def test_an_update_without_changes_waits_for_the_updates_it_saw(tmp_path: Path) -> None:
    async with running_group(tmp_path, 1) as group:
        store = await group.leader()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(store.update(create("a")))
            await asyncio.sleep(0)
            assert names(store.view()) == []
            seen = await store.update(lambda tx: names(tx.state))
            assert seen == ["a"] == names(store.view())
        assert store.view().revision == 1


@pytest.mark.parametrize(
    "work", [lambda tx: names(tx.state), create("a")], ids=["no changes", "refused"]
)
async def test_a_replaced_leader_confirms_no_update_without_changes(
    tmp_path: Path, work: Callable[[Transaction], object]
) -> None:
    async with running_group(tmp_path, 3) as group:
        await group.update(create("a"))
        old = await group.leader()
        # It is suspended while another one takes over, and does not notice the time.
        old.driver._core.tick = lambda _: None  # type: ignore[method-assign]
        group.cut_off.add(group.id_of(old))
        await group.update(create("b"))
        asked = asyncio.ensure_future(old.update(work))
        await group.update(create("c"))
        assert not asked.done()
        group.cut_off.clear()
        with pytest.raises(NotLeader):
            await asked


async def test_a_manager_stops_at_data_of_a_newer_version(tmp_path: Path) -> None:
    async with running_group(tmp_path, 1) as group:
        store = await group.leader()
        newer = bytes((NEWEST_FORMAT + 1,)) + encode_entry((), ClusterState())[1:]
        with pytest.raises(FatalStorageError, match=r"entry 7 of the log .* newer stackd"):
            store.apply(7, 1, newer)
        with pytest.raises(
            FatalStorageError, match=r"the snapshot from the leader .* newer stackd"
        ):
            store.restore(newer)


async def test_a_failed_update_waits_for_the_updates_it_saw(tmp_path: Path) -> None:
    async with running_group(tmp_path, 1) as group:
        store = await group.leader()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(store.update(create("a")))
            await asyncio.sleep(0)
            with pytest.raises(AlreadyExists):
                await store.update(create("a"))
            assert names(store.view()) == ["a"]


async def test_an_entry_too_large_for_the_other_managers_is_rejected(tmp_path: Path) -> None:
    async with running_group(tmp_path, 1) as group:
        store = await group.leader()
        with pytest.raises(InvalidArgument, match="the limit for one request is 48 MiB"):
            await store.update(put("a", "x" * MAX_ENTRY_BYTES))
        await store.update(create("b"))
        assert names(store.view()) == ["b"]


async def test_a_cancelled_update_does_not_affect_others(tmp_path: Path) -> None:
    async with running_group(tmp_path, 1) as group:
        store = await group.leader()
        async with asyncio.TaskGroup() as tasks:
            cancelled = tasks.create_task(store.update(create("a")))
            await asyncio.sleep(0)
            other = tasks.create_task(store.update(create("b")))
            await asyncio.sleep(0)
            cancelled.cancel()
        assert other.result() == "b"
        assert names(store.view()) == ["a", "b"]


async def test_a_feed_delivers_each_change_once(tmp_path: Path) -> None:
    async with running_group(tmp_path, 1) as group:
        store = await group.leader()

        async def write(prefix: str) -> None:
            for number in range(30):
                await store.update(create(f"{prefix}{number}"))

        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(write("a"))
            tasks.create_task(write("b"))
            while store.view().revision < 7:
                await asyncio.sleep(0)
            async with store.subscribe() as feed:
                assert feed.start is store.view()
                state: ClusterState = feed.start
                seen: list[Change] = []
                while state.revision < 60:
                    committed = await anext(feed)
                    state = state.preview(committed.changes, committed.state.revision)
                    assert names(state) == names(committed.state)
                    seen.extend(committed.changes)
        assert len(seen) == 60 - feed.start.revision > 0
        assert all(isinstance(change, Created) for change in seen)
        assert [committed async for committed in feed] == []  # it is closed


async def test_a_closed_feed_keeps_no_later_state_in_memory(tmp_path: Path) -> None:
    def kept_states() -> int:
        gc.collect()
        return sum(type(item) is Committed for item in gc.get_objects())

    async with running_group(tmp_path, 1) as group:
        store = await group.leader()
        async with store.subscribe() as feed:
            pass
        before = kept_states()
        for number in range(20):
            await store.update(create(f"n{number}"))
        assert kept_states() <= before + 1  # the store has the newest
        assert [committed async for committed in feed] == []


async def test_a_stopped_store_rejects_updates(tmp_path: Path) -> None:
    async with running_group(tmp_path, 1) as group:
        store = await group.leader()
        await group.stop(1)
        with pytest.raises(NotLeader):
            await store.update(create("a"))
        await store.wait_not_leader()


async def test_a_restart_recovers_the_state(tmp_path: Path) -> None:
    async with running_group(tmp_path, 1) as group:
        for number in range(70):  # several snapshots
            await (await group.leader()).update(create(f"n{number:02}"))
        before = group.stores[1].view()
        await group.stop(1)
        group.start(1)
        after = (await group.leader()).view()
        assert after.revision == before.revision == 70
        assert list(after.everything()) == list(before.everything())
    RaftStorage(tmp_path / "1").close()  # drops what a stop in the middle left
    assert len(list((tmp_path / "1/snapshots").iterdir())) == 2


async def test_three_members_have_the_same_state(tmp_path: Path) -> None:
    async with running_group(tmp_path, 3, STEADY) as group:
        store = await group.leader()
        async with asyncio.TaskGroup() as tasks:
            for number in range(40):
                tasks.create_task(store.update(create(f"n{number}")))
        await group.agree(40)
        everything = [list(s.view().everything()) for s in group.stores.values()]
        assert everything[0] == everything[1] == everything[2]
        assert sum(s.is_leader for s in group.stores.values()) == 1
        follower = next(s for s in group.stores.values() if not s.is_leader)
        with pytest.raises(NotLeader, match=f"member {group.id_of(store)} leads"):
            await follower.update(create("x"))


async def test_a_leader_without_a_quorum_fails_its_updates_and_another_takes_over(
    tmp_path: Path,
) -> None:
    async with running_group(tmp_path, 3, STEADY) as group:
        old = await group.leader()
        await old.update(create("kept"))
        known: list[tuple[int, int]] = []  # who has learned that who leads
        for number, store in group.stores.items():
            store.on_leader = lambda n=number, s=store: known.append((n, s.leader))  # type: ignore[misc]
        group.cut_off = {group.id_of(old)}
        with pytest.raises(NotLeader, match="may still take effect"):
            await old.update(create("lost"))
        new = await group.leader()
        assert (group.id_of(new), group.id_of(new)) in known
        await new.update(create("next"))
        group.cut_off = set()
        await group.agree(2)
        assert {tuple(names(s.view())) for s in group.stores.values()} == {("kept", "next")}


async def test_a_read_barrier_needs_a_majority(tmp_path: Path) -> None:
    async with running_group(tmp_path, 3, STEADY) as group:
        store = await group.leader()
        await store.update(create("a"))
        assert names(await store.read_barrier()) == ["a"]
        group.cut_off = {group.id_of(store)}
        with pytest.raises(NotLeader):
            await store.read_barrier()


async def test_a_member_that_was_down_catches_up_with_a_snapshot(tmp_path: Path) -> None:
    async with running_group(tmp_path, 3) as group:
        leader = await group.leader()
        sleeper = next(raft_id for raft_id in group.ids if raft_id != group.id_of(leader))
        await group.stop(sleeper)
        for number in range(70):
            await group.update(put(f"n{number:02}", ""))
        group.start(sleeper)
        async with group.stores[sleeper].subscribe() as feed:
            assert names(feed.start) == []
            await group.agree(70)
            committed = await anext(aiter(feed))
        assert len(committed.changes) > 20
        everything = [list(s.view().everything()) for s in group.stores.values()]
        assert everything[0] == everything[1] == everything[2]
        await group.stop(sleeper)
        group.start(sleeper)
        await group.agree(70)


async def test_the_size_of_logs_and_snapshots_is_limited(tmp_path: Path) -> None:
    """Ten objects, changed again and again, take the room of ten objects."""

    def change(number: int):
        return put(f"n{number % 10}", str(number))

    async with running_group(tmp_path, 3) as group:
        for number in range(10):
            await group.update(change(number))
        leader = await group.leader()
        sleeper = next(raft_id for raft_id in group.ids if raft_id != group.id_of(leader))
        await group.stop(sleeper)
        for first in range(10, 2010, 50):
            async with asyncio.TaskGroup() as updates:
                for number in range(first, first + 50):
                    updates.create_task(group.update(change(number)))
        group.start(sleeper)
        await group.agree(2010)
        number = 2010
        async with asyncio.timeout(120):  # a disk that stood still has held snapshots up
            while any(bytes_in(member) > 4 * SEGMENT_BYTES for member in tmp_path.iterdir()):
                await group.update(change(number := number + 1))
    for member in tmp_path.iterdir():
        # two are kept, and one more where a member was stopped while it took the next
        assert len(list(member.rglob("*.snapshot"))) <= 3
        # the segment in use, and those the older snapshot needs
        assert bytes_in(member) < 6 * SEGMENT_BYTES


async def test_large_objects_that_were_removed_take_no_space(tmp_path: Path) -> None:
    """Long before there are as many entries as a snapshot usually waits for."""
    options = DriverOptions(tick_s=0.1, snapshot_bytes=4 * SEGMENT_BYTES)
    large = "x" * (SEGMENT_BYTES // 2)
    async with running_group(tmp_path, 1, options) as group:
        for number in range(200):
            await group.update(put("large", f"{number}{large}"))
        async with asyncio.timeout(120):
            while bytes_in(tmp_path) > 20 * SEGMENT_BYTES:
                await asyncio.sleep(0.02)  # the last snapshot is on its way


def bytes_in(member: Path) -> int:
    """How much room a member takes; files may come and go meanwhile."""
    total = 0
    for path in member.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_size if path.is_file() else 0
    return total


def put(name: str, label: str):
    """Make or change a network; once it is done, doing it again changes nothing."""

    def work(tx: Transaction) -> None:
        item = network(name)
        spec = msgspec.structs.replace(item.spec, labels={"label": label})
        item = msgspec.structs.replace(item, spec=spec)
        if item.id in tx.state.networks:
            tx.update(item)
        else:
            tx.create(item)

    return work


class HeldWork:
    """Creates a network once the test lets it."""

    def __init__(self) -> None:
        self.has_begun = threading.Event()
        self.may_end = threading.Event()

    def __call__(self, tx: Transaction) -> None:
        self.has_begun.set()
        self.may_end.wait(60)
        tx.create(network("slow"))


async def test_raft_goes_on_during_a_computed_update_and_other_updates_wait(tmp_path: Path) -> None:
    async with running_group(tmp_path, 1) as group, asyncio.TaskGroup() as tasks:
        store = await group.leader()
        work = HeldWork()
        tasks.create_task(store.compute_update(work))
        await asyncio.to_thread(work.has_begun.wait)
        computed = tasks.create_task(store.compute_update(create("computed")))
        plain = tasks.create_task(store.update(lambda tx: names(tx.state)))
        assert names(await store.read_barrier()) == []
        work.may_end.set()
        assert await plain == ["slow"]  # it does not wait for the next computation too
        await computed
        assert names(store.view()) == ["computed", "slow"]


async def test_a_computed_update_that_fails_lets_the_next_one_run(tmp_path: Path) -> None:
    async with running_group(tmp_path, 1) as group:
        store = await group.leader()
        await store.compute_update(create("a"))
        with pytest.raises(AlreadyExists):
            await store.compute_update(create("a"))
        await store.update(create("b"))
        assert store.view().revision == 2


async def test_a_computed_update_of_a_replaced_leader_changes_nothing(tmp_path: Path) -> None:
    async with running_group(tmp_path, 3) as group:
        work = HeldWork()
        while not work.has_begun.is_set():  # a slow machine may cause an election before it
            store = await group.leader()
            updating = asyncio.ensure_future(store.compute_update(work))
            await asyncio.to_thread(work.has_begun.wait, 1)
        group.cut_off.add(group.id_of(store))
        await group.update(lambda tx: tx.state.networks or tx.create(network("a")))
        group.cut_off.clear()
        await group.agree(1)
        work.may_end.set()
        with pytest.raises(NotLeader):
            await updating
        assert all(names(one.view()) == ["a"] for one in group.stores.values())
