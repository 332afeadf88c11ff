"""A member stops when another caller than its own loop finds that the disk cannot be trusted."""

import asyncio
import resource
import shutil
import threading
from collections.abc import Sequence
from pathlib import Path

import pytest

from cluster.errors import FatalStorageError, Unavailable
from cluster.raft.entry import ConfState, Entry, Snapshot
from cluster.raft.messages import AppendEntries, Heartbeat, InstallSnapshot, Message, VoteRequest
from cluster.replication.bootstrap import open_store
from cluster.replication.replicated_store import ReplicatedStore
from cluster.replication.storage import RaftStorage
from cluster.runtime.clock import SystemClock
from cluster.store.codec import encode_snapshot
from cluster.store.state import ClusterState

MEMBERS = ConfState((1, 2, 3))
EMPTY = encode_snapshot(ClusterState())


class Outbox(list[Message]):
    def send(self, messages: Sequence[Message]) -> None:
        self.extend(messages)

    def __bool__(self) -> bool:
        return True  # also while empty, or `open_store` takes it for no transport


def follower(directory: Path, outbox: Outbox) -> ReplicatedStore:
    RaftStorage.create(directory, Snapshot(1, 1, MEMBERS), EMPTY).close()
    return open_store(directory, SystemClock(), raft_id=1, peers=outbox)


async def test_a_member_that_has_lost_entries_stops_and_never_votes_again(tmp_path: Path) -> None:
    directory, outbox = tmp_path / "raft", Outbox()
    store = follower(directory, outbox)
    store.driver.step(Heartbeat(sender=2, to=1, term=1, commit=7))
    store.driver.step(
        VoteRequest(sender=3, to=1, term=2, last_index=1, last_term=1, is_transfer=True)
    )
    with pytest.raises(FatalStorageError, match=r"had entry 7.*Remove this manager.*join again"):
        await asyncio.wait_for(store.run(), 60)
    assert outbox == []
    with pytest.raises(FatalStorageError, match=r"has lost entries.*join again.*raft/lost-entries"):
        open_store(directory, SystemClock(), raft_id=1, peers=outbox)
    (directory / "lost-entries").unlink()
    open_store(directory, SystemClock(), raft_id=1, peers=outbox).close()


async def test_a_member_that_cannot_save_a_snapshot_stops_and_tells_the_leader_why(
    tmp_path: Path,
) -> None:
    store = follower(tmp_path, Outbox())
    shutil.rmtree(tmp_path / "snapshots")
    message = InstallSnapshot(sender=2, to=1, term=1, snapshot=Snapshot(9, 1, MEMBERS))
    line = f"{tmp_path}/snapshots/.*check the disk"
    with pytest.raises(Unavailable, match=line):
        await store.driver.receive_snapshot(message, EMPTY)
    with pytest.raises(FatalStorageError, match=line):
        await asyncio.wait_for(store.run(), 60)


async def test_a_member_without_open_files_takes_the_snapshot_later(tmp_path: Path) -> None:
    store = follower(tmp_path, Outbox())
    message = InstallSnapshot(sender=2, to=1, term=1, snapshot=Snapshot(9, 1, MEMBERS))
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, limits[1]))
    try:
        with pytest.raises(Unavailable, match="LimitNOFILE"):
            await store.driver.receive_snapshot(message, EMPTY)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        running = group.create_task(store.run())
        await store.driver.receive_snapshot(message, EMPTY)
        await store.driver.wait_applied(9)
        running.cancel()


async def test_an_own_snapshot_that_ends_after_a_newer_one_of_the_leader_is_dropped(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = follower(tmp_path, Outbox())
    driver, save, persist = store.driver, RaftStorage.save_snapshot, RaftStorage.persist
    may_save = {9: threading.Event(), 2: threading.Event()}
    recorded = []

    def save_in_turn(self: RaftStorage, snapshot: Snapshot, data: bytes) -> None:
        assert may_save[snapshot.index].wait(60)
        save(self, snapshot, data)

    def record(self: RaftStorage, entries=(), hard=None, snapshot=None) -> None:
        persist(self, entries, hard, snapshot)
        if snapshot is not None:
            recorded.append(snapshot.index)
            may_save[2].set()

    monkeypatch.setattr(RaftStorage, "save_snapshot", save_in_turn)
    monkeypatch.setattr(RaftStorage, "persist", record)
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        running = group.create_task(store.run())
        newer = InstallSnapshot(sender=2, to=1, term=1, snapshot=Snapshot(9, 1, MEMBERS))
        group.create_task(driver.receive_snapshot(newer, EMPTY))
        await driver.wrap_keys(with_new=True)  # a snapshot is due with the next entry
        entries = (Entry(2, 1),)
        driver.step(
            AppendEntries(
                sender=2, to=1, term=1, prev_index=1, prev_term=1, commit=2, entries=entries
            )
        )
        await driver.wait_applied(2)
        may_save[9].set()
        await driver.wait_applied(9)
        await driver.wrap_keys(with_new=False)  # waits for the writes before it
        running.cancel()
    assert (tmp_path / "snapshots" / f"{2:020d}-{1:020d}.snapshot").exists()
    assert recorded == [9]
