"""A member of a simulated group: `RaftCore` with the real storage on a simulated disk."""

import contextlib
import dataclasses
import random
from collections.abc import Callable

from cluster.errors import FatalStorageError
from cluster.raft.core import RaftCore
from cluster.raft.entry import ConfState, HardState, Snapshot
from cluster.raft.membership import Membership
from cluster.raft.raft_config import RaftConfig
from cluster.raft.ready import Ready
from cluster.replication.storage import RaftStorage
from tests.support.simulated_disk import Died, SimulatedDisk


@dataclasses.dataclass
class Node:
    """One member; it uses the disk in the same order as `cluster.replication.driver`.

    Attributes:
        life: number of restarts; events of an earlier life are ignored.
        digest: checksum of all applied entries, which is the state in snapshots.
        saving: a snapshot of its own state that is being saved.
        waiting: work for the disk after the current write.
        ends: possible ends of the log on disk: index and term of the last entry.
        received: index and term of the snapshots from leaders.
    """

    id: int
    config: RaftConfig
    disk: SimulatedDisk
    segment_bytes: int
    core: RaftCore | None = None
    storage: RaftStorage | None = None
    life: int = 0
    applied: int = 0
    digest: int = 0
    pace: float = 1.0
    reads: dict[int, int] = dataclasses.field(default_factory=dict)
    outstanding: Ready | None = None
    unwritten_hard: HardState | None = None
    last_snapshot: int = 0
    saving: tuple[Snapshot, bytes] | None = None
    waiting: list[Callable[[], None]] = dataclasses.field(default_factory=list)
    ends: set[tuple[int, int]] = dataclasses.field(default_factory=set)
    received: set[tuple[int, int]] = dataclasses.field(default_factory=set)
    last_term: int = 0

    @property
    def state(self) -> bytes:
        return b"%d" % self.digest

    def create(self, start: Snapshot) -> None:
        """Create the files of a member that starts from a snapshot."""
        place = self.disk.root / "raft"
        RaftStorage.create(place, start, b"0", segment_bytes=self.segment_bytes).close()
        self.ends = {(start.index, start.term)}

    def open(self, rng: random.Random) -> None:
        """Start from what is on disk.

        Raises:
            FatalStorageError: the disk fails, or a file is damaged.
            Died: the process crashes meanwhile.
        """
        self.storage = RaftStorage(self.disk.root / "raft", segment_bytes=self.segment_bytes)
        found = self.storage.recovered
        core = RaftCore(self.config, rng, found.snapshot, found.hard, list(found.entries))
        end = core.log.last_index, core.log.last_term
        assert end in self.ends, f"the log ends at {end}, not at one of {self.ends}"
        assert found.hard.term >= self.last_term, "the durable term went back"
        self.ends = {end}
        self.last_snapshot = self.applied = found.snapshot.index
        self.digest = int(found.data)
        self.core = core

    def write(self) -> None:
        """Write the outstanding `Ready` to disk."""
        ready = self.outstanding
        assert ready is not None
        hard = self.unwritten_hard = ready.hard or self.unwritten_hard
        if not ready.must_sync:
            return
        end = None
        if ready.entries:
            end = ready.entries[-1].index, ready.entries[-1].term
        elif ready.snapshot is not None:
            end = ready.snapshot.index, ready.snapshot.term
        self.ends |= {end} if end else set()
        self.storage.persist(ready.entries, hard, ready.snapshot)
        if end:  # or at a leader's snapshot that is saved and not noted yet
            self.ends = {end, *(saved for saved in self.received if saved > end)}
        self.last_term = self.last_term if hard is None else hard.term
        self.unwritten_hard = None

    def receive(self, snapshot: Snapshot, data: bytes) -> None:
        """Save a snapshot from the leader, unless it is outdated."""
        if snapshot.index > self.core.hard.commit:
            self.received.add((snapshot.index, snapshot.term))
            self.ends.add((snapshot.index, snapshot.term))
            self.storage.save_snapshot(snapshot, data)

    def die(self, rng: random.Random) -> None:
        """Crash, usually during a write."""
        if self.storage is not None:
            self.disk.die_after(rng.randint(0, 6))
            with contextlib.suppress(Died, FatalStorageError):
                if self.saving is not None and rng.random() < 0.5:
                    self.storage.save_snapshot(*self.saving)
                if self.outstanding is not None:
                    self.write()
        self.stop(power_lost=rng.random() < 0.5)

    def stop(self, *, power_lost: bool) -> None:
        """Lose all state in memory."""
        self.disk.restart(power_lost=power_lost)
        self.core = self.storage = self.outstanding = self.unwritten_hard = self.saving = None
        self.waiting = []
        self.reads = {}
        self.life += 1

    def believed_members(self) -> ConfState:
        """Return the members that this one knows, or will know after its start."""
        if self.core is not None:
            return self.core.conf
        storage = RaftStorage(self.disk.root / "raft", segment_bytes=self.segment_bytes)
        storage.close()
        return Membership(storage.recovered.snapshot, storage.recovered.entries).current
