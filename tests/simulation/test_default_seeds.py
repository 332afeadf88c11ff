"""The default backups protect data and do no harm, and the simulation finds bugs in them."""

from collections.abc import Callable
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from cluster.features.backups.leader.release_backups import ReleaseBackups
from cluster.features.backups.rules import default_policy, failover, fitting_nodes, lost_volumes
from stack.deploy.data.volume_backups import AtRisk
from stack.engine_api.backup_policy import BackupPolicy
from tests.simulation.data_defaults import (
    FAILED_RELEASE,
    FORBIDDEN_BACKUP,
    PINNED,
    UNASKED_RESTORE,
    UNPROTECTED,
    DefaultSimulation,
    default_scenario_of,
)
from tests.simulation.data_scenarios import Project, Scenario, Step
from tests.simulation.data_simulation import failure_of, story_of
from tools.support.random_cases import cases, seeds, variants_after


@pytest.mark.timeout(3600)  # hundreds of seeds, on a busy machine
@pytest.mark.parametrize("seed_count", variants_after(1, [1, cases(100)]))
def test_the_default_keeps_its_promises(seed_count: int, only_seed: int | None) -> None:
    for seed in seeds(seed_count, only_seed):
        scenario = default_scenario_of(seed)
        assert failure_of(scenario, DefaultSimulation) is None, (
            f"{story_of(scenario, DefaultSimulation)}\nscripts/simulate --seeds {seed} --defaults"
        )


def test_the_retries_of_a_failing_volume_do_not_delay_another_one() -> None:
    assert failure_of(default_scenario_of(308), DefaultSimulation) is None


def the_default_is_hourly(monkeypatch: pytest.MonkeyPatch) -> None:
    hourly = replace(default_policy.DEFAULT_POLICY, every_s=3600)
    monkeypatch.setattr(default_policy, "DEFAULT_POLICY", hourly)


def a_pinned_service_trusts_all_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fitting_nodes, "is_tied_to_one_node", lambda _: False)


def a_file_cannot_decline(monkeypatch: pytest.MonkeyPatch) -> None:
    policy_of = default_policy.policy_of
    monkeypatch.setattr(
        default_policy,
        "policy_of",
        lambda mount: BackupPolicy() if policy_of(mount).is_off else policy_of(mount),
    )


def a_failover_takes_other_data_along(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lost_volumes, "_left_behind", lambda *_: iter(()))
    monkeypatch.setattr(failover, "check_target", lambda *_: None)


def a_release_needs_its_backup(monkeypatch: pytest.MonkeyPatch) -> None:
    back_up = ReleaseBackups.back_up

    async def strictly(self, revision, volumes, *others):
        await back_up(self, revision, volumes._replace(optional=()), *others)

    monkeypatch.setattr(ReleaseBackups, "back_up", strictly)
    monkeypatch.setattr(AtRisk, "is_asked_for", True)


class Bug(NamedTuple):
    """A bug, the invariant that it breaks, and a scenario that shows it."""

    put_in: Callable[[pytest.MonkeyPatch], None]
    invariant: str
    steps: str
    project: Project
    constraint: str = ""


PLAIN: Project = {"db": ("plain",)}
BUGS = (
    Bug(a_release_needs_its_backup, FAILED_RELEASE, "break_volume release", PLAIN),
    Bug(the_default_is_hourly, UNPROTECTED, "expect_backups expect_backups", PLAIN),
    Bug(a_pinned_service_trusts_all_nodes, FORBIDDEN_BACKUP, "expect_backups", PLAIN, PINNED),
    Bug(a_file_cannot_decline, FORBIDDEN_BACKUP, "expect_backups", {**PLAIN, "web": ("declined",)}),
    Bug(
        a_failover_takes_other_data_along,
        UNASKED_RESTORE,
        "expect_backups outage",
        {"db": ("fenced", "plain")},
    ),
)


@pytest.mark.slow
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.put_in.__name__)
def test_the_simulation_finds_a_bug(bug: Bug, monkeypatch: pytest.MonkeyPatch) -> None:
    steps = tuple(Step(kind) for kind in ("update", *bug.steps.split()))
    scenario = Scenario(bug.project, steps, constraint=bug.constraint)
    assert failure_of(scenario, DefaultSimulation) is None
    bug.put_in(monkeypatch)
    error = failure_of(scenario, DefaultSimulation)
    assert getattr(error, "invariant", error) == bug.invariant
