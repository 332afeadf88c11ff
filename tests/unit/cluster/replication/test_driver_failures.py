"""A member stops when another caller than its own loop finds that the disk cannot be trusted."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Sequence
from pathlib import Path

import pytest

from cluster.clock import SystemClock
from cluster.errors import FatalStorageError, Unavailable
from cluster.raft.entry import ConfState, Snapshot
from cluster.raft.messages import Heartbeat, InstallSnapshot, Message, VoteRequest
from cluster.replication.bootstrap import open_store
from cluster.replication.replicated_store import ReplicatedStore
from cluster.replication.storage import RaftStorage
from cluster.store.codec import encode_snapshot
from cluster.store.state import ClusterState

MEMBERS = ConfState((1, 2, 3))
EMPTY = encode_snapshot(ClusterState())


class Outbox(list[Message]):
    def send(self, messages: Sequence[Message]) -> None:
        self.extend(messages)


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
