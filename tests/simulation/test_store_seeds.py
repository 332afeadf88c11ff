"""Stores with random faults are linearizable, and the simulation finds inserted bugs."""

import asyncio
from collections.abc import Callable

import pytest

from cluster.daemon.roles import leader_duties
from cluster.raft.ready import SoftState
from cluster.replication.driver import Driver
from cluster.replication.replicated_store import ReplicatedStore
from tests.simulation.store_simulation import SimulatedStorage, StoreSimulation
from tools.support.random_cases import cases, seeds, variants_after

SEEDS = cases(60)


@pytest.mark.parametrize("seed_count", variants_after(1, [3, SEEDS]))
def test_every_history_is_linearizable(seed_count: int, only_seed: int | None) -> None:
    for seed in seeds(seed_count, only_seed):
        run(seed)


def run(seed: int) -> None:
    try:
        StoreSimulation(seed).play()
    except BaseException as error:
        error.add_note(f"repeat it with: pytest tests/simulation/test_store_seeds.py --seed {seed}")
        raise


# Bugs that are put in on purpose, each in the code that stands between the log and the client.


def updates_are_acknowledged_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    async def wait_committed(self: ReplicatedStore) -> None:
        await asyncio.sleep(0)

    monkeypatch.setattr(ReplicatedStore, "_wait_committed", wait_committed)


def leaders_read_what_they_have(monkeypatch: pytest.MonkeyPatch) -> None:
    async def read_barrier(self: Driver) -> int:
        await asyncio.sleep(0)
        return self._core.log.applied

    monkeypatch.setattr(Driver, "read_barrier", read_barrier)


def followers_do_not_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    async def wait_applied(self: Driver, index: int) -> None:
        await asyncio.sleep(0)

    monkeypatch.setattr(Driver, "wait_applied", wait_applied)


def lost_changes_count_as_made(monkeypatch: pytest.MonkeyPatch) -> None:
    change = ReplicatedStore.role_changed

    def role_changed(self: ReplicatedStore, soft: SoftState) -> None:
        for proposed in self._proposed:
            for future in proposed.waiting:
                future.set_result(None)
            proposed.waiting.clear()
        change(self, soft)

    monkeypatch.setattr(ReplicatedStore, "role_changed", role_changed)


def disks_forget(monkeypatch: pytest.MonkeyPatch) -> None:
    """What is written is only in a cache: a crash loses the last batch though it was "durable"."""
    persist = SimulatedStorage.persist

    def late(self: SimulatedStorage, *batch: object) -> None:
        held = getattr(self, "held", None)
        if held is not None:
            persist(self, *held)
        self.held = batch if len(batch) == 3 else None
        if self.held is None:
            persist(self, *batch)

    monkeypatch.setattr(SimulatedStorage, "persist", late)


def cancellations_are_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    """The duties go on if one of them fails in the moment in which they are cancelled."""

    class ForgetfulGroup(asyncio.TaskGroup):
        async def __aexit__(self, *failure: object) -> None:
            try:
                await super().__aexit__(*failure)
            except BaseExceptionGroup:
                asyncio.current_task().uncancel()  # or Python would cancel again
                raise

    monkeypatch.setattr(leader_duties, "TaskGroup", ForgetfulGroup)


def disk_errors_of_received_snapshots_are_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    """A full disk counts as a failed one here, as other errors seldom meet such a snapshot."""
    for module in ("cluster.replication.driver", "tests.simulation.store_simulation"):
        monkeypatch.setattr(f"{module}.lacks_room", lambda error: False)
    monkeypatch.setattr("tests.simulation.store_simulation.FAULTS", ("cut off", "full disk"))
    monkeypatch.setattr(Driver, "_fail", lambda self, error: None)


@pytest.mark.slow
@pytest.mark.parametrize(
    "break_it",
    variants_after(
        2,
        [
            updates_are_acknowledged_at_once,
            leaders_read_what_they_have,
            followers_do_not_wait,
            lost_changes_count_as_made,
            disks_forget,
            cancellations_are_lost,
            disk_errors_of_received_snapshots_are_ignored,
        ],
    ),
    ids=lambda value: value.__name__,
)
def test_the_simulation_finds_an_inserted_bug(
    break_it: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    break_it(monkeypatch)
    for seed in range(100):
        try:
            StoreSimulation(seed).play()
        except (AssertionError, TimeoutError, BaseExceptionGroup) as error:
            print(f"found with seed {seed}: {str(error).splitlines()[0]}")
            return
    pytest.fail("not found in 100 seeds")
