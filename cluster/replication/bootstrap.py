"""Creates and opens a manager's Raft member: for a new cluster, a join, or after a restart.

`open_store` puts `storage`, `RaftCore`, `driver` and `replicated_store` together.
"""

import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from cluster.ca.node_lock import NodeLock
from cluster.errors import FatalStorageError
from cluster.model.nodes.generation import FIRST_RAFT_ID
from cluster.raft.core import RaftCore
from cluster.raft.entry import ConfState, Entry, HardState, Snapshot
from cluster.raft.membership import Membership, encode_conf
from cluster.raft.raft_config import RaftConfig
from cluster.replication.driver import Driver, DriverOptions, Peers
from cluster.replication.replicated_store import ReplicatedStore
from cluster.replication.storage import RaftStorage
from cluster.runtime.clock import Clock
from cluster.store.codec import decode_entry, decode_snapshot, encode_entry, encode_snapshot
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

ELECTION_TICKS: Final = 8
"""With ticks of 100 ms a leader is replaced 0.8 to 1.6 s after its last message. Even on a busy
machine eight heartbeats in a row are not late."""

# A group starts from a snapshot at entry 1, not from an empty log, so that a member that joins
# always gets a snapshot first.
_FIRST_INDEX: Final = 1
_FIRST_TERM: Final = 1


def create_cluster(directory: Path, state: ClusterState, raft_id: int = FIRST_RAFT_ID) -> None:
    """Create the member of a new cluster, with this manager as its only voter.

    Args:
        directory: of the member; a crash leaves a complete one or none.
        state: the initial state of the cluster.
        raft_id: Raft ID of this manager.

    Raises:
        FailedPrecondition: the directory holds a member, or another process uses it.
        FatalStorageError: the disk failed.
    """
    snapshot = Snapshot(_FIRST_INDEX, _FIRST_TERM, ConfState((raft_id,)))
    RaftStorage.create(directory, snapshot, encode_snapshot(state)).close()


def create_joiner(directory: Path, lock: NodeLock | None = None) -> None:
    """Create the empty member of a manager that joins; the leader sends it the state.

    Raises:
        FailedPrecondition: the directory holds a member, or another process uses it.
        FatalStorageError: the disk failed.
    """
    RaftStorage.create(directory, Snapshot(), encode_snapshot(ClusterState()), lock=lock).close()


def restart_alone(
    directory: Path,
    clock: Clock,
    new_raft_id: int,
    work: Callable[[Transaction, tuple[int, int]], None],
    lock: NodeLock | None = None,
) -> None:
    """Make this member the only voter, after a majority was lost permanently.

    All entries in its log become committed, as they may have been acknowledged. Entries that only
    other members had are lost. The member gets a new ID, so that former members, if they return,
    form no group with it.

    Args:
        directory: of the member, which must not be running.
        clock: gives changes their timestamps.
        new_raft_id: the new Raft ID of this member.
        work: changes the state in the same write. It gets a transaction, and the term and index of
            the last entry of the old log.
        lock: wraps the data keys.

    Raises:
        FailedPrecondition: the directory holds no member, or another process uses it.
        FatalStorageError: a file is damaged, or the disk failed.
    """
    with _opened(directory, lock) as opened:
        recovered = opened.recovered
        state = decode_snapshot(recovered.data)
        last_index = recovered.snapshot.index
        last_term = recovered.snapshot.term
        for entry in recovered.entries:
            if entry.data and not entry.changes_members:
                state = state.apply(decode_entry(entry.data))
            last_index = entry.index
            last_term = entry.term
        tx = Transaction(state, clock.now())
        work(tx, (last_term, last_index))
        # The new term is above all earlier ones, so that no other member has been its leader.
        term = max(recovered.hard.term, last_term) + 1
        alone = encode_conf(ConfState((new_raft_id,)))
        entries = [Entry(last_index + 1, term, alone, changes_members=True)]
        if tx.changes:
            entries.append(Entry(last_index + 2, term, encode_entry(tx.changes, tx.state)))
        opened.persist(entries, HardState(term, new_raft_id, entries[-1].index))


def is_alone(directory: Path, raft_id: int, lock: NodeLock | None = None) -> bool:
    """Return whether the member in a directory has this ID and is the only one of its group.

    Raises:
        FailedPrecondition: the directory holds no member, or another process uses it.
        FatalStorageError: a file is damaged, or the disk failed.
    """
    with _opened(directory, lock) as opened:
        recovered = opened.recovered
        return Membership(recovered.snapshot, recovered.entries).current.members == (raft_id,)


@contextmanager
def _opened(directory: Path, lock: NodeLock | None) -> Iterator[RaftStorage]:
    """Open the storage of a member that is not running; undecodable data is fatal."""
    opened = RaftStorage(directory, lock=lock)
    try:
        yield opened
    except ValueError as error:
        raise FatalStorageError(f"{directory}: {error}") from error
    finally:
        opened.close()


def open_store(
    directory: Path,
    clock: Clock,
    *,
    raft_id: int = FIRST_RAFT_ID,
    peers: Peers,
    options: DriverOptions = DriverOptions(),  # noqa: B008 - it is frozen
    lock: NodeLock | None = None,
) -> ReplicatedStore:
    """Open an existing member. This blocks while it reads the files.

    Args:
        directory: of the member.
        clock: gives changes their timestamps.
        raft_id: Raft ID of this manager.
        peers: transport to the other members.
        options: settings of the driver.
        lock: wraps the data keys.

    Returns:
        The store, with the state of the newest snapshot. `ReplicatedStore.run` applies the log
        after it.

    Raises:
        FailedPrecondition: the directory holds no member, or another process uses it.
        FatalStorageError: a file is damaged, or the disk failed.
    """
    opened = RaftStorage(directory, lock=lock)
    try:
        recovered = opened.recovered
        core = RaftCore(
            RaftConfig(id=raft_id, election_ticks=ELECTION_TICKS),
            random.Random(),  # noqa: S311 - election timeouts are no secret
            recovered.snapshot,
            recovered.hard,
            recovered.entries,
        )
        state = decode_snapshot(recovered.data)
    except ValueError as error:
        opened.close()
        raise FatalStorageError(f"{directory}: {error}") from error
    driver = Driver(core, opened, peers, options)
    return ReplicatedStore(driver, clock, state)
