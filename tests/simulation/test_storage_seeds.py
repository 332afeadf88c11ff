"""Simulated storages lose no data, and the simulation finds bugs that are inserted on purpose."""

from collections.abc import Callable

import pytest

from cluster.errors import FailedPrecondition, FatalStorageError
from cluster.replication import storage, wal
from cluster.replication.log_content import LogContent
from cluster.replication.segment import SegmentReader
from tests.simulation.storage_simulation import StorageSimulation
from tools.support.random_cases import cases, seeds

SEEDS = cases(300)
BUDGET = 400


def test_no_written_data_is_lost_after_crashes(only_seed: int | None) -> None:
    for seed in seeds(SEEDS, only_seed):
        try:
            StorageSimulation(seed).play()
        except (AssertionError, FailedPrecondition, FatalStorageError) as error:
            error.add_note(f"repeat it with: scripts/simulate --seeds {seed} --storage")
            raise


# Bugs that are put in on purpose; the first three were there once.


def the_last_batch_is_trusted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SegmentReader, "last_batch", lambda self: b"")


def the_logs_start_is_guessed(monkeypatch: pytest.MonkeyPatch) -> None:
    add = LogContent.add_entry

    def add_entry(self: LogContent, entry: object) -> None:
        assert entry.index > self.base_index, "damaged"  # type: ignore[attr-defined]
        add(self, entry)  # type: ignore[arg-type]

    monkeypatch.setattr(LogContent, "add_entry", add_entry)


def names_are_taken_for_durable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(storage, "sync_directory", lambda path: None)


def segments_go_too_early(monkeypatch: pytest.MonkeyPatch) -> None:
    remove = wal.WriteAheadLog.remove_before
    monkeypatch.setattr(
        wal.WriteAheadLog, "remove_before", lambda self, index: remove(self, index + 5)
    )


@pytest.mark.parametrize(
    "break_it",
    [
        the_last_batch_is_trusted,
        the_logs_start_is_guessed,
        names_are_taken_for_durable,
        segments_go_too_early,
    ],
    ids=lambda value: value.__name__,
)
def test_the_simulation_finds_an_inserted_bug(
    break_it: Callable[[pytest.MonkeyPatch], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    break_it(monkeypatch)
    for seed in range(BUDGET):
        try:
            StorageSimulation(seed).play()
        except (AssertionError, FailedPrecondition, FatalStorageError) as error:
            print(f"found with seed {seed}: {str(error)[:200]}")
            return
    pytest.fail(f"not found in {BUDGET} seeds")
