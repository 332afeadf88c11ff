"""A service gets its data or waits for it, and the simulation finds the bugs that break this."""

from collections import Counter
from collections.abc import Callable
from typing import NamedTuple

import pytest

from cluster.commands.guard import replica_data
from cluster.dispatcher import assignments
from cluster.locality import caches, drains, homes, storage
from tests.simulation.data_homes import NEEDLESS_WAIT, HomeSimulation, home_scenario_of
from tests.simulation.data_ledger import OLDER_DATA, SECOND_WRITER
from tests.simulation.data_scenarios import Project, Scenario, Step
from tests.simulation.data_simulation import failure_of, story_of
from tools.support.random_cases import cases, seeds, variants_after

SEEDS = cases(1000)
BUDGET = 30

MUST_HAPPEN = (
    "replicas on one storage judged",
    "replicas expected",
    "second servers refused",
    "updates by the API",
    "drains by the API",
    "returns after drains expected",
    "stalls",
    "vanished volumes",
    "tasks refused by their nodes",
    "empty volumes in place of vanished ones",
    "returns after restores expected",
)


@pytest.mark.timeout(3600)  # a thousand seeds, on a busy machine
@pytest.mark.parametrize("seed_count", variants_after(1, [2, SEEDS]))
def test_no_service_starts_without_its_data(seed_count: int, only_seed: int | None) -> None:
    seen: Counter[str] = Counter()
    for seed in seeds(seed_count, only_seed):
        simulation = HomeSimulation(home_scenario_of(seed))
        try:
            simulation.play()
        except Exception as error:
            error.add_note(story_of(home_scenario_of(seed), HomeSimulation))
            error.add_note(f"repeat it with: scripts/simulate --seeds {seed} --homes")
            raise
        seen += simulation.seen
    if seeds(seed_count, only_seed) == range(SEEDS):  # other seeds may miss a rare event
        assert [name for name in MUST_HAPPEN if not seen[name]] == []


def replicas_have_a_volume_on_each_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(storage, "_is_common", lambda _: False)


def a_database_gets_a_second_replica(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replica_data, "database_mounts", lambda *_: ())


def all_anonymous_data_is_a_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(caches, "is_cache_server", lambda *_: True)


def only_the_client_moves_data_at_a_drain(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(drains, "_leaves", lambda *_: False)


def a_vanished_volume_is_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(homes, "is_missed", lambda *_: False)


def a_node_replaces_a_vanished_volume(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(assignments, "needed_volumes", lambda *_: [])


class Bug(NamedTuple):
    """A bug, the invariant that it breaks, and a project and a step that show it."""

    put_in: Callable[[pytest.MonkeyPatch], None]
    invariant: str
    project: Project
    step: str


BUGS = (
    Bug(replicas_have_a_volume_on_each_node, OLDER_DATA, {"web": ("plain",)}, "scale_by_api"),
    Bug(a_database_gets_a_second_replica, SECOND_WRITER, {"postgres": ("plain",)}, "scale_by_api"),
    Bug(all_anonymous_data_is_a_cache, OLDER_DATA, {"postgres": ("VOLUME",)}, "stall"),
    Bug(only_the_client_moves_data_at_a_drain, NEEDLESS_WAIT, {"web": ("VOLUME",)}, "drain_by_api"),
    Bug(a_vanished_volume_is_forgotten, OLDER_DATA, {"web": ("VOLUME",)}, "prune_while_stopped"),
    Bug(a_node_replaces_a_vanished_volume, OLDER_DATA, {"web": ("plain",)}, "prune_while_stopped"),
)


@pytest.mark.parametrize("bug", variants_after(1, BUGS), ids=lambda bug: bug.put_in.__name__)
def test_the_simulation_finds_a_bug(bug: Bug) -> None:
    for choice in range(BUDGET):
        scenario = Scenario(bug.project, (Step("update"), Step(bug.step, choice)))
        with pytest.MonkeyPatch.context() as monkeypatch:
            bug.put_in(monkeypatch)
            error = failure_of(scenario, HomeSimulation)
        if getattr(error, "invariant", "") == bug.invariant:
            assert failure_of(scenario, HomeSimulation) is None
            return
    pytest.fail(f"not found with {BUDGET} choices")
