"""The volumes of a stack are backed up in one run, and come back from one run."""

import re
from functools import partial
from unittest.mock import Mock

import pytest

from cluster.errors import FailedPrecondition
from cluster.features.backups.restore_findings import restore_findings
from cluster.features.backups.rules import plans
from cluster.features.backups.rules.data_rollbacks import Target, check_is_whole
from cluster.features.backups.rules.groups import BackupSet, backup_sets, volumes_in
from cluster.features.backups.rules.offsite import write_offsite
from cluster.features.backups.rules.own_backups import WantedBackup, plan_stack
from cluster.features.backups.rules.restore_plan import RestorePlan
from cluster.features.backups.rules.restore_test_orders import judge_start
from cluster.features.backups.rules.restore_tests import due_offsite_tests, note_offsite_test
from cluster.features.backups.rules.retention import DAY_NS
from cluster.features.volumes.steps import Freeze
from cluster.locality.homes import homes_of
from cluster.model.messages.restore_test import RestoreTestResult
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.backup_pin import BackupPin
from cluster.model.volumes.offsite import Destination, Offsite, Saved
from cluster.model.volumes.volume import RestoreTest
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.backup_days import HOUR_NS, Days, days, size_bytes
from tests.unit.cluster.features.backups.backup_lab import NAMES, Lab
from tests.unit.cluster.features.backups.stack_lab import (
    deploy_stack,
    move_to_b,
    stack_service,
    texts,
    write_texts,
)

__all__ = ["days", "size_bytes"]

pytestmark = [
    pytest.mark.slow,
    pytest.mark.usefixtures("days"),
]


def freezes(lab: Lab) -> list[tuple[str, ...]]:
    """Return a list to which the nodes add the volumes of each pause."""
    found = []
    for node in lab.nodes.values():
        node.before = lambda step: isinstance(step, Freeze) and found.append(step.volumes)
    return found


@needs_root
async def test_one_node_pauses_once_and_two_nodes_begin_with_the_database(lab: Lab) -> None:
    deploy_stack(lab)
    paused = freezes(lab)
    await lab.run_now("data")
    assert paused == [("logs", "data")]
    assert backup_sets(lab.store.view(), NAMES), "one node has both, of one moment"
    await move_to_b(lab, "logs")
    assert await lab.back_up() == ""
    assert paused[1:] == [("logs",), ("data",)]


@needs_root
async def test_a_failing_volume_holds_no_other_back_and_the_last_whole_run_is_restored(
    lab: Lab,
) -> None:
    deploy_stack(lab, keep_days=0)
    write_texts(lab, "whole run")
    assert await lab.back_up() == ""
    write_texts(lab, "later")
    lab.a.data().rename(lab.a.data().with_name("moved"))
    await lab.run_now("logs")
    assert len(lab.backups("logs")) == 2
    state = lab.store.view()
    later = Timestamp(lab.store.clock.now() + 2 * 3600 * SECOND_NS)
    assert list(map(volumes_in, plans.due_runs(state, {}, set(), later, 0))) == [
        ("logs",),
        ("data",),
    ]
    lab.a.mark("down")
    assert "`stack backup restore data`" in lab.plan(name="logs").notes[-1]
    for name in ("logs", "data"):
        await lab.restore(lab.plan(name=name))
    assert texts(lab) == ["whole run", "whole run"]
    assert len({home.node_id for home in homes_of(lab.store.view()).values()}) == 1


@needs_root
async def test_different_moments_are_said(lab: Lab, days: Days) -> None:
    lab.store.put(stack_service("web", "data"), stack_service("db", "logs", every_s=60))
    for name in NAMES:
        days.at += SECOND_NS
        await lab.run_now(name)
    plan = plan_stack(lab.store.view(), "shop", WantedBackup(), days.now())
    assert "come from different moments" in " ".join(lab.control.restores.consequences(plan))
    deploy_stack(lab)
    assert "logs stays at a different moment" in lab.plan(lab.backups()[0][1].id).notes[-1]


@needs_root
async def test_an_id_that_is_listed_with_two_times_names_the_newer_data(
    lab: Lab, days: Days
) -> None:
    def plan_with(backup_id: str) -> RestorePlan:
        return plan_stack(lab.store.view(), "shop", WantedBackup(backup_id), days.now())

    def advice_in(plan: RestorePlan) -> list[tuple[str, str]]:
        return re.findall(r"`stack backup restore (\S+) --id (\S+)`", " ".join(plan.notes))

    deploy_stack(lab)
    write_texts(lab, "first")
    await lab.run_now("data")
    ((_, first),) = lab.backups("data")
    assert advice_in(plan_with(first.id)) == []
    days.at += DAY_NS
    added = lab.a.data("logs") / "added"
    added.write_text("later")
    await lab.run_now("data")
    ((_, listed),) = lab.backups("data")
    assert listed.id == first.id
    assert listed.taken_at > first.taken_at

    plan = plan_with(listed.id)
    ((name, later_id),) = advice_in(plan)
    assert advice_in(plan_with(later_id)) == []
    await lab.restore(plan)
    assert not added.exists()
    await lab.restore(lab.plan(later_id, name=name))
    assert added.read_text() == "later"


async def test_a_rollback_that_would_leave_a_volume_is_refused(lab: Lab) -> None:
    deploy_stack(lab, before_deploy=True)
    state = lab.store.view()
    revision = Mock(stack="shop", number=4, services=[one.spec for one in state.services])
    pin = BackupPin(id="p", occasion="deploy", made_at=0, until=0, moments={"data": 1})
    with pytest.raises(
        FailedPrecondition, match=r"no backup of logs.*shop 4 --with-data --partial"
    ):
        check_is_whole(state, Target(revision, pin))
    revision.services = [state.service_by_name("web").spec]  # the release has added the other
    check_is_whole(state, Target(revision, pin))


@pytest.mark.parametrize(
    ("variable", "is_red"),
    [
        ("DB_HOST=db", False),
        ("URL=postgres://me:secret@db/shop", False),
        ("CACHE=db:6379", False),
        ("NAME=db", True),
        ("URL=postgres://db:secret@elsewhere/db", True),
    ],
)
async def test_only_a_service_that_needs_another_may_be_unhealthy_in_its_test(
    lab: Lab, variable: str, is_red: bool
) -> None:
    web = stack_service("web", "data", variable)
    lab.store.put(web, stack_service("db", "logs"))
    state = lab.store.view()
    judge = partial(judge_start, state, web, BackupSet(state.node("b"), 1, ()))
    assert bool(judge(RestoreTestResult(error="unhealthy", is_unready=True)).error) == is_red
    assert judge(RestoreTestResult(error="no such image")).error


@needs_root
async def test_snapshots_are_tested_weekly_and_after_a_failure_nightly(
    lab: Lab, days: Days
) -> None:
    lab.ask(backups=1, offsite=True)
    await days.run(0)
    saved = dict.fromkeys(NAMES, Saved(at=days.now()))
    setting = Offsite(destination=Destination(url="/a"), key="k", line=1, keep={}, saved=saved)
    await lab.store.update(partial(write_offsite, setting=setting))
    tested = []
    for day in range(12):
        days.at = days.first + day * DAY_NS + 4 * HOUR_NS
        if day and due_offsite_tests(lab.store.view(), days.now()):
            test = RestoreTest(error="" if tested else "a pack is missing")
            await lab.store.update(partial(note_offsite_test, url="/a", group=lab.group, test=test))
            tested.append(day)
        assert len(list(restore_findings(lab.store.view(), days.now()))) == (day == 1)
    assert tested == [1, 2, 9]
