"""Simulates the storage of one member with crashes and disk faults, and checks what it recovers.

A run is a sequence of the calls that Raft makes: append entries, replace entries, take and receive
snapshots, change keys. The process crashes at any file operation, power fails, syncs fail, the disk is
full. After a restart, all completed calls must be there, and an interrupted one either completely or not
at all. What one restart has not found must not appear later.
"""

import contextlib
import dataclasses
import random
from collections.abc import Callable
from pathlib import Path

from cluster.errors import FatalStorageError
from cluster.raft.entry import ConfState, Entry, HardState, Snapshot
from cluster.replication.storage import RaftStorage, holds_member
from tests.support.simulated_disk import Died, SimulatedDisk, simulated_disks

CONF = ConfState((1, 2, 3))
FIRST = Snapshot(1, 1, CONF)


@dataclasses.dataclass(frozen=True)
class State:
    """The expected content: entries from 2 on, some of which only a snapshot has now."""

    hard: HardState = HardState(1, 0, 1)  # noqa: RUF009 - it is frozen
    log: tuple[Entry, ...] = ()
    replaced_to: int = 1  # a leader's snapshot took the place of everything up to here
    replaced_term: int = 1

    @property
    def last(self) -> int:
        return self.replaced_to + len(self.log)

    @property
    def commit(self) -> int:
        """The highest index that no leader can replace."""
        return max(self.hard.commit, self.replaced_to)

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry, None where a leader's snapshot is all there is."""
        if index == self.replaced_to:
            return self.replaced_term
        return self.log[index - self.replaced_to - 1].term

    def with_entries(self, entries: tuple[Entry, ...], hard: HardState) -> State:
        kept = self.log[: entries[0].index - self.replaced_to - 1]
        return dataclasses.replace(self, hard=hard, log=kept + entries)


class StorageSimulation:
    def __init__(self, seed: int) -> None:
        """Choose the rates of faults at random."""
        self.rng = rng = random.Random(f"storage {seed}")
        self.disk = SimulatedDisk(rng)
        self.place = self.disk.root / "raft"
        self.segment_bytes = rng.choice([1024, 2048, 8192])
        self.deaths = rng.choice([0.05, 0.2, 0.5])
        self.bad_syncs = rng.choice([0.0, 0.0, 0.01, 0.1])
        self.full = rng.choice([0.0, 0.05])
        self.sizes = rng.choice([[1], [1, 40], [10, 3000]])
        self.noted = FIRST
        self.state = State()
        self.begun: list[State] = []
        """Other possible states, from interrupted calls."""
        self.term = 1
        self.storage: RaftStorage | None = None

    def play(self, steps: int = 40) -> None:
        """Run a number of steps.

        Raises:
            AssertionError: the recovered state is wrong.
            FatalStorageError: the storage does not open.
        """
        with simulated_disks(self.rng):
            self.create()
            for _ in range(steps):
                self.live()
            self.end(power_lost=True)
            self.start()
            self.end(power_lost=False)
            self.start()

    def create(self) -> None:
        """Create the member; after a crash it is complete, or is created again."""
        while self.storage is None:
            self.maybe_hurt()
            make = RaftStorage if holds_member(self.place) else self.new_member
            with contextlib.suppress(Died, FatalStorageError):
                self.storage = make(self.place, segment_bytes=self.segment_bytes)
                return
            self.end(power_lost=self.rng.random() < 0.5)

    @staticmethod
    def new_member(place: Path, *, segment_bytes: int) -> RaftStorage:
        return RaftStorage.create(place, FIRST, b"\1", segment_bytes=segment_bytes)

    def live(self) -> None:
        """Make one call, and restart after a crash."""
        self.maybe_hurt()
        doing = self.rng.choice(
            [self.append] * 8
            + [self.replace] * 3
            + [self.take_snapshot] * 3
            + [self.receive_snapshot, self.change_key, self.restart]
        )
        try:
            doing()
        except Died, FatalStorageError:
            self.end(power_lost=self.rng.random() < 0.5)
            self.start()

    def maybe_hurt(self) -> None:
        """Plan a fault, at random."""
        disk = self.disk
        disk.sync_fails = self.bad_syncs
        disk.is_full = self.rng.random() < self.full
        if self.rng.random() < self.deaths:
            disk.die_after(self.rng.randint(0, 12))

    # -- calls that Raft makes ---------------------------------------------------------------

    def append(self) -> None:
        self.write(self.state.last + 1)

    def replace(self) -> None:
        if self.state.commit < self.state.last:
            self.term += 1
            self.write(self.rng.randint(self.state.commit + 1, self.state.last))

    def write(self, first: int) -> None:
        """Write entries and a hard state that commits some."""
        self.term += self.rng.random() < 0.2
        count = self.rng.randint(1, 6)
        entries = tuple(
            Entry(i, self.term, self.rng.randbytes(self.rng.choice(self.sizes)))
            for i in range(first, first + count)
        )
        commit = self.rng.randint(self.state.commit, first + count - 1)
        hard = HardState(self.term, self.rng.randint(0, 3), commit)
        wanted = self.state.with_entries(entries, hard)
        self.do(wanted, lambda storage: storage.persist(entries, hard))

    def take_snapshot(self) -> None:
        """Save a snapshot of the committed entries; others may be written before it is recorded."""
        index = self.state.commit
        if index <= self.noted.index:
            return
        taken = Snapshot(index, self.state.term_at(index), CONF)
        self.save(taken)
        if self.rng.random() < 0.5:
            self.append()
        self.do(self.state, lambda storage: storage.persist(snapshot=taken))
        self.noted = taken

    def receive_snapshot(self) -> None:
        """Receive a snapshot from a leader, which replaces the log."""
        self.term += 1
        commit, last = self.state.commit, self.state.last
        index = self.rng.randint(commit + 1, last + 5)
        taken = Snapshot(index, self.term, CONF)
        self.begun = [State(self.state.hard, (), index, self.term)]
        self.save(taken)
        hard = HardState(self.term, 0, index)
        self.do(State(hard, (), index, self.term), lambda storage: storage.persist((), hard, taken))
        self.noted = taken

    def save(self, taken: Snapshot) -> None:
        data = bytes([taken.index % 256]) * self.rng.choice(self.sizes)
        assert self.storage is not None
        self.storage.save_snapshot(taken, data)

    def change_key(self) -> None:
        """Change the key while another thread saves a snapshot."""
        assert self.storage is not None
        storage, index = self.storage, self.state.commit
        if index > self.noted.index and self.rng.random() < 0.5:
            taken = Snapshot(index, self.state.term_at(index), CONF)
            self.disk.after(self.rng.randint(0, 8), lambda: self.save(taken))
        storage.wrap_keys(with_new=True)

    def restart(self) -> None:
        assert self.storage is not None
        self.storage.close()
        self.end(power_lost=False)
        self.start()

    def do(self, wanted: State, call: Callable[[RaftStorage], None]) -> None:
        """Write; until the call returns, both states are possible."""
        assert self.storage is not None
        self.begun.append(wanted)
        call(self.storage)
        self.state, self.begun = wanted, []

    # -- crashes and restarts ----------------------------------------------------------------

    def end(self, *, power_lost: bool) -> None:
        self.disk.restart(power_lost=power_lost)
        self.storage = None

    def start(self) -> None:
        """Open the storage, which may crash as well."""
        while self.storage is None:
            self.maybe_hurt()
            if self.rng.random() < 0.5:  # in the end it works
                self.disk.restart(power_lost=False)
                self.disk.sync_fails, self.disk.is_full = 0.0, False
            calm = not self.disk.is_hurt
            try:
                self.storage = RaftStorage(self.place, segment_bytes=self.segment_bytes)
            except Died:
                self.end(power_lost=self.rng.random() < 0.5)
            except FatalStorageError:
                if calm:
                    raise
                self.end(power_lost=self.rng.random() < 0.5)
        self.check(self.storage)

    def check(self, storage: RaftStorage) -> None:
        """Compare the recovered state with the possible ones, and continue from it."""
        found = storage.recovered
        assert set(found.data) == {found.snapshot.index % 256}, "another state"
        assert found.snapshot.index >= self.noted.index, "an older snapshot"
        possible = [state for state in (self.state, *self.begun) if self.is_in(state, found)]
        assert possible, f"found {found}, not {[self.state, *self.begun]}"
        self.state, self.begun = possible[0], []
        self.noted = found.snapshot
        self.term = max(self.term, found.snapshot.term)

    @staticmethod
    def is_in(state: State, found: object) -> bool:
        """Return whether `found` is this state."""
        snapshot, entries, hard = found.snapshot, found.entries, found.hard  # type: ignore[attr-defined]
        if hard != state.hard or not state.replaced_to <= snapshot.index <= state.last:
            return False
        if state.term_at(snapshot.index) != snapshot.term:
            return False
        return tuple(entries) == state.log[snapshot.index - state.replaced_to :]
