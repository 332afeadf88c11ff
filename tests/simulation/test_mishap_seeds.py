"""No volume holds up another, Ctrl-C does what it says, and the simulation finds bugs in both."""

from collections.abc import Callable, Iterator
from itertools import count, islice
from typing import NamedTuple

import pytest

from cluster.errors import FailedPrecondition
from cluster.features.backups.leader import freezes
from cluster.features.backups.rules import generations, held_moments, shrinking
from cluster.features.volumes.leader import cancellation
from tests.simulation.data_ledger import FALSE_ALARM, KEPT_BACKUP, LAST_COPY
from tests.simulation.data_mishaps import (
    HELD_UP,
    NO_WHOLE_MOMENT,
    NOT_CANCELLED,
    MishapSimulation,
    mishap_scenario_of,
)
from tests.simulation.data_simulation import failure_of, story_of
from tools.support.random_cases import cases, seeds, variants_after

BUDGET = 200


@pytest.mark.timeout(3600)  # hundreds of seeds, on a busy machine
@pytest.mark.parametrize("seed_count", variants_after(1, [1, cases(100)]))
def test_mishaps_cost_no_other_data(seed_count: int, only_seed: int | None) -> None:
    for seed in seeds(seed_count, only_seed):
        scenario = mishap_scenario_of(seed)
        assert failure_of(scenario, MishapSimulation) is None, (
            f"{story_of(scenario, MishapSimulation)}\nscripts/simulate --seeds {seed} --mishaps"
        )


def test_a_rollback_that_is_interrupted_while_its_services_start_says_that_it_is_done() -> None:
    assert failure_of(mishap_scenario_of(7200552), MishapSimulation) is None


def test_the_whole_run_stays_if_a_volume_fails_after_it_was_loaded() -> None:
    assert failure_of(mishap_scenario_of(5300183), MishapSimulation) is None


def test_the_last_full_backup_stays_when_an_empty_one_is_restored() -> None:
    assert failure_of(mishap_scenario_of(7300848), MishapSimulation) is None


def an_empty_volume_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    accept = generations.accept

    def unless_empty(tx, before, frozen, backup):
        if frozen.is_empty:
            raise FailedPrecondition("the volume is empty")
        return accept(tx, before, frozen, backup)

    monkeypatch.setattr(generations, "accept", unless_empty)


def an_empty_volume_replaces_all_backups(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(held_moments, "before_shrinking", lambda _: [])


def a_small_file_replaces_the_last_full_backup(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        held_moments, "before_shrinking", lambda sizes: shrinking.before_shrinking(sizes)[-1:]
    )


def an_unreadable_volume_stops_its_group(monkeypatch: pytest.MonkeyPatch) -> None:
    async def blame_none(*_):
        pass

    monkeypatch.setattr(freezes.Freezer, "_blame", blame_none)


def partial_runs_replace_the_whole_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(held_moments, "before_failures", lambda *_: None)


def older_data_replaces_a_newer_backup(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(generations, "has_gone_back", lambda *_: False)


def a_move_counts_as_going_back(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        generations, "has_gone_back", lambda _state, _name, frozen: not frozen.last_run
    )


def an_interrupt_cancels_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cancellation.Cancellation, "request", lambda _: None)


def a_decided_job_counts_as_cancelled(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cancellation, "decide", lambda *_: cancellation.check())


class Bug(NamedTuple):
    """A bug, the invariant that it breaks, the steps that it needs in their order, and a seed."""

    put_in: Callable[[pytest.MonkeyPatch], None]
    invariant: str
    needs: str
    first: int = 0

    def seeds(self) -> Iterator[int]:
        for seed in count(self.first):
            kinds = (step.kind for step in mishap_scenario_of(seed).steps)
            if all(kind in kinds for kind in self.needs.split()):
                yield seed


BUGS = (
    Bug(an_empty_volume_is_refused, HELD_UP, "empty", 2),
    Bug(an_empty_volume_replaces_all_backups, LAST_COPY, "empty", 1),
    Bug(a_small_file_replaces_the_last_full_backup, LAST_COPY, "empty refill back_up empty", 287),
    Bug(
        an_unreadable_volume_stops_its_group,
        HELD_UP,
        "break_volume expect_backups expect_backups",
        7,
    ),
    Bug(
        partial_runs_replace_the_whole_one,
        NO_WHOLE_MOMENT,
        "break_volume break_volume break_volume",
        45,
    ),
    Bug(older_data_replaces_a_newer_backup, KEPT_BACKUP, "put_disk_back"),
    Bug(a_move_counts_as_going_back, FALSE_ALARM, "move"),
    Bug(an_interrupt_cancels_nothing, NOT_CANCELLED, "interrupt_restore", 10),
    Bug(a_decided_job_counts_as_cancelled, NOT_CANCELLED, "interrupt_restore", 3),
)


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("bug", variants_after(1, BUGS), ids=lambda bug: bug.put_in.__name__)
def test_the_simulation_finds_a_bug(bug: Bug) -> None:
    for seed in islice(bug.seeds(), BUDGET):
        scenario = mishap_scenario_of(seed)
        with pytest.MonkeyPatch.context() as monkeypatch:
            bug.put_in(monkeypatch)
            error = failure_of(scenario, MishapSimulation)
        is_found = getattr(error, "invariant", "") == bug.invariant
        if is_found and failure_of(scenario, MishapSimulation) is None:
            print(f"found {bug.put_in.__name__} with seed {seed}: {error}")
            return
    pytest.fail(f"not found in {BUDGET} seeds")
