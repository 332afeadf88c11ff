"""No preview removes or changes another stack's data, and the simulation finds one that does."""

from collections import Counter
from collections.abc import Callable

import pytest

from cluster.commands.deployments import previews
from cluster.features.backups.leader import preview_data
from cluster.features.previews import rules
from cluster.store.previews import preview_of
from tests.simulation.data_ledger import Violation
from tests.simulation.data_owners import EARLY_REMOVAL, HALF_FILLED, OTHERS_DATA, SHARED_DATA
from tests.simulation.data_previews import PreviewSimulation, preview_scenario_of
from tests.simulation.data_simulation import failure_of, story_of
from tools.support.random_cases import cases, seeds, variants_after

FEW_SEEDS = 3
SEEDS = cases(30)
BUDGET = 300

MUST_HAPPEN = ("fills", "fills that fail", "filled volumes judged", "volumes of previews removed")


@pytest.mark.slow
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("seed_count", variants_after(1, [FEW_SEEDS, SEEDS]))
def test_previews_keep_to_their_own_data(seed_count: int, only_seed: int | None) -> None:
    seen: Counter[str] = Counter()
    for seed in seeds(seed_count, only_seed):
        simulation = PreviewSimulation(preview_scenario_of(seed))
        try:
            simulation.play()
        except Exception as error:
            error.add_note(story_of(preview_scenario_of(seed), PreviewSimulation))
            error.add_note(f"repeat it with: scripts/simulate --seeds {seed} --previews")
            raise
        seen += simulation.seen
    if seeds(seed_count, only_seed) == range(SEEDS):  # other seeds may miss a rare event
        assert [name for name in MUST_HAPPEN if not seen[name]] == []


def test_a_volume_that_is_moved_while_its_preview_ends_does_not_stay() -> None:
    assert failure_of(preview_scenario_of(861407), PreviewSimulation) is None


def test_an_ordinary_volume_that_fails_over_and_moves_is_no_leftover() -> None:
    assert failure_of(preview_scenario_of(731799), PreviewSimulation) is None


def any_name_is_free(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(previews, "_check_name_is_free", lambda *_: None)


def removal_goes_by_a_bare_prefix(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(rules, "is_volume_of", lambda name, volume, _: volume.startswith(name))


def a_fill_leaves_no_mark(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(preview_data, "begin_filling", lambda tx, one: preview_of(tx.state, one.preview))


ANOTHER_BUG = pytest.mark.variant(of="test_a_bug_is_found")


@pytest.mark.slow
@pytest.mark.timeout(1200)
@pytest.mark.parametrize(
    ("bug", "invariants", "first_seed"),
    [
        (any_name_is_free, {SHARED_DATA, OTHERS_DATA}, 0),
        pytest.param(
            removal_goes_by_a_bare_prefix, {OTHERS_DATA, EARLY_REMOVAL}, 68, marks=ANOTHER_BUG
        ),
        pytest.param(a_fill_leaves_no_mark, {HALF_FILLED}, 7, marks=ANOTHER_BUG),
    ],
)
def test_a_bug_is_found(
    bug: Callable[[pytest.MonkeyPatch], None],
    invariants: set[str],
    first_seed: int,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The search begins at a seed that has found the bug, so it is short unless the steps change."""
    bug(monkeypatch)
    for seed in range(first_seed, first_seed + BUDGET):
        error = failure_of(preview_scenario_of(seed), PreviewSimulation)
        if isinstance(error, Violation) and error.invariant in invariants:
            return
    pytest.fail(f"{BUDGET} seeds have not found it")
