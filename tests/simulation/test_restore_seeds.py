"""No fault leaves a restore half done, and the simulation notices if a safeguard is taken out."""

import pytest

from cluster.features.backups.rules import retention
from cluster.locality import places
from tests.simulation.data_exchanges import MIXTURE
from tests.simulation.data_ledger import KEPT_BACKUP
from tests.simulation.data_restores import RestoreSimulation, restore_scenario_of
from tests.simulation.data_simulation import failure_of, story_of
from tools.support.random_cases import cases, seeds, variants_after

BUDGET = 200


@pytest.mark.timeout(3600)  # hundreds of seeds, on a busy machine
@pytest.mark.parametrize("seed_count", variants_after(1, [2, cases(150)]))
def test_a_restore_exchanges_all_volumes_or_none(seed_count: int, only_seed: int | None) -> None:
    for seed in seeds(seed_count, only_seed):
        scenario = restore_scenario_of(seed)
        assert failure_of(scenario, RestoreSimulation) is None, (
            f"{story_of(scenario, RestoreSimulation)}\nscripts/simulate --seeds {seed} --restores"
        )


def test_a_node_that_returns_keeps_its_volume_until_the_restored_one_is_in_place() -> None:
    assert failure_of(restore_scenario_of(860017), RestoreSimulation) is None


@pytest.mark.parametrize("seed", [7200737, 7200962])
def test_an_undo_waits_until_a_node_that_returns_has_set_its_volumes_aside(seed: int) -> None:
    assert failure_of(restore_scenario_of(seed), RestoreSimulation) is None


def tasks_do_not_wait_for_an_exchange(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(places, "unfinished_volumes", lambda _: set())


def damaged_backups_are_not_needed(monkeypatch: pytest.MonkeyPatch) -> None:
    unneeded = retention._unneeded

    def with_damaged(state, group, own, *rest):
        return [one for one in own if one.is_damaged or one in unneeded(state, group, own, *rest)]

    monkeypatch.setattr(retention, "_unneeded", with_damaged)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("put_in", "invariant", "first"),  # the search begins at a seed that has found the bug
    [
        (tasks_do_not_wait_for_an_exchange, MIXTURE, 0),
        (damaged_backups_are_not_needed, KEPT_BACKUP, 14),
    ],
)
def test_the_simulation_finds_a_bug(
    monkeypatch: pytest.MonkeyPatch, put_in, invariant, first
) -> None:
    put_in(monkeypatch)
    tried = range(first, first + BUDGET)
    errors = (failure_of(restore_scenario_of(seed), RestoreSimulation) for seed in tried)
    assert any(getattr(error, "invariant", "") == invariant for error in errors)
