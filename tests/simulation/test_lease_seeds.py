"""No volume ever has two writers, no container is fenced for nothing, and the simulation sees both."""

from collections.abc import Callable
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from cluster.features.backups.leader import recovery
from cluster.features.backups.rules import failover, leases, lost_volumes
from tests.simulation.data_leases import (
    NEEDLESS_KILL,
    TWO_WRITERS,
    LeaseSimulation,
    lease_scenario_of,
)
from tests.simulation.data_ledger import Violation
from tests.simulation.data_scenarios import Scenario, Step
from tests.simulation.data_simulation import failure_of, story_of
from tools.support.random_cases import cases, seeds, variants_after


@pytest.mark.timeout(3600)  # hundreds of seeds, on a busy machine
@pytest.mark.parametrize("seed_count", variants_after(1, [1, cases(100)]))
def test_a_volume_never_has_two_writers(seed_count: int, only_seed: int | None) -> None:
    for seed in seeds(seed_count, only_seed):
        scenario = lease_scenario_of(seed)
        assert failure_of(scenario, LeaseSimulation) is None, (
            f"{story_of(scenario, LeaseSimulation)}\nscripts/simulate --seeds {seed} --leases"
        )


def the_leader_ignores_that_a_node_is_unfenced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lost_volumes, "UNFENCED", "another feature")


def a_lease_in_an_outage_does_not_prolong_the_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    first_seen = {}

    def seen_down(state, before, now_s):
        outages = ((node.id, node.status.since) for node in state.nodes.find("state", "down"))
        return {outage: first_seen.setdefault(outage, now_s) for outage in outages}

    due_in_s = failover.due_in_s
    monkeypatch.setattr(
        failover,
        "due_in_s",
        lambda state, name, seen, now_s: due_in_s(
            state, name, seen_down(state, seen, now_s), now_s
        ),
    )


def a_node_without_its_engine_gets_no_lease(monkeypatch: pytest.MonkeyPatch) -> None:
    def granted_lease(state, node, request):
        return leases.granted_lease(state, node, replace(request, in_outage=False))

    monkeypatch.setattr(recovery, "granted_lease", granted_lease)


def every_node_fences(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leases, "_is_needless", lambda *_: False)


class Bug(NamedTuple):
    """A bug, the invariant that it breaks, and the steps that show it, each with a wait after it."""

    put_in: Callable[[pytest.MonkeyPatch], None]
    invariant: str
    steps: dict[str, float]


BUGS = (
    Bug(
        the_leader_ignores_that_a_node_is_unfenced,
        TWO_WRITERS,
        {"change_managers": 8, "stop_daemon": 40},
    ),
    Bug(a_lease_in_an_outage_does_not_prolong_the_wait, TWO_WRITERS, {"hang_engine": 40}),
    Bug(a_node_without_its_engine_gets_no_lease, NEEDLESS_KILL, {"outlast_leases": 0}),
    Bug(every_node_fences, NEEDLESS_KILL, {"change_managers": 0, "outlast_leases": 0}),
)


@pytest.mark.parametrize("bug", variants_after(1, BUGS), ids=lambda bug: bug.put_in.__name__)
def test_the_simulation_finds_a_bug_in_the_leases(bug: Bug) -> None:
    steps = (Step(kind, 1, wait_s) for kind, wait_s in bug.steps.items())
    scenario = Scenario({"db": ("fenced",)}, (Step("update", 1), Step("back_up", 1), *steps))
    assert failure_of(scenario, LeaseSimulation) is None
    with pytest.MonkeyPatch.context() as monkeypatch:
        bug.put_in(monkeypatch)
        error = failure_of(scenario, LeaseSimulation)
    assert isinstance(error, Violation)
    assert error.invariant == bug.invariant
