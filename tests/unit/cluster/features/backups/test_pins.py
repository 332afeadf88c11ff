"""Pinned backups outlast later runs, a full disk and a move, for the stated time and no longer."""

import asyncio

import pytest

from cluster.errors import FailedPrecondition
from cluster.features.backups.leader.pinned_runs import PinnedRuns
from cluster.features.backups.leader.release_backups import ReleaseBackups
from cluster.features.backups.rules import pins
from cluster.features.backups.rules.data_rollbacks import Target, plan_revision
from cluster.features.backups.rules.deployments import release_volumes
from cluster.features.backups.rules.groups import removable_backups
from cluster.features.backups.rules.retention import DAY_NS, expendable
from cluster.model.ids import NodeId, RevisionId
from cluster.model.meta import Meta
from cluster.model.stack import StackRevision
from cluster.store.backup_pins import pins_in
from stack.engine_api.backup_policy import BACKUPS_LABEL, BackupPolicy, policy_in
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.backup_days import Days, days, names, size_bytes
from tests.unit.cluster.features.backups.backup_lab import NAMES, Lab

__all__ = ["days", "names", "size_bytes"]


REVISION = StackRevision(id=RevisionId("first"), meta=Meta(), stack="shop", number=1)


@pytest.fixture
def pinned(lab: Lab, days: Days) -> PinnedRuns:
    lab.ask(backups=1, keep_days=0)
    days.at += DAY_NS // 24
    return PinnedRuns(lab.store, lab.runs, days, lab.new_id)


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize(("keep_s", "kept_days"), [(None, 7), (2 * 24 * 3600, 2)])
async def test_a_manual_backup_is_kept_for_the_stated_time(
    lab: Lab, days: Days, pinned: PinnedRuns, keep_s: int | None, kept_days: int
) -> None:
    await lab.reporting(pinned.run_manual(["data"], keep_s, lab.said.append))
    until = lab.said[-1].removeprefix("the backup is kept until ")
    await days.run(0)
    await days.run(kept_days - 1)
    assert days.kept() == {("b", 0, 1): f"manual until {until}", ("b", kept_days - 1, 12): "newest"}
    state = lab.store.view()
    assert not expendable(state, lab.group, state.node(NodeId("b")))
    assert not pins.expired_pins(state, days.now())

    days.at += DAY_NS
    expiring = asyncio.ensure_future(pinned.run())
    while pins_in(lab.store.view()):
        await asyncio.sleep(0)
    expiring.cancel()
    await days.run(kept_days, 13)
    assert days.kept() == {("b", kept_days, 13): "newest"}


@needs_root
@pytest.mark.slow
async def test_a_pinned_backup_stays_on_a_node_that_gets_no_new_ones(
    lab: Lab, days: Days, pinned: PinnedRuns
) -> None:
    await lab.reporting(pinned.run_manual(["data"], None, lab.said.append))
    await days.run(0)
    lab.ask("node.hostname!=b", backups=1, keep_days=0)
    await days.run(1)
    assert set(days.kept()) == {("b", 0, 1), ("c", 1, 12)}


@needs_root
@pytest.mark.slow
async def test_a_backup_that_cannot_be_kept_says_so_or_is_refused(
    lab: Lab, pinned: PinnedRuns, monkeypatch: pytest.MonkeyPatch
) -> None:
    obstacle = "already has 1 manual backups"
    monkeypatch.setattr(pins, "MOST_MANUAL_BACKUPS", 1)
    await lab.reporting(pinned.run_manual(["data"], None, lab.said.append))
    before = pins_in(lab.store.view())
    with pytest.raises(FailedPrecondition, match=obstacle):
        await pinned.run_manual(["data"], 60, lab.said.append)
    await lab.reporting(pinned.run_manual(["data"], None, lab.said.append))
    assert lab.said[-1].startswith("warning: the next backup may replace this one")
    assert obstacle in lab.said[-1]
    assert pins_in(lab.store.view()) == before


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize("names", [NAMES])
async def test_a_revision_gets_back_the_moment_of_its_pin_though_one_volume_has_not_changed(
    lab: Lab, days: Days, pinned: PinnedRuns
) -> None:
    lab.store.put(REVISION)
    then = lab.present()
    releases = ReleaseBackups(lab.store, lab.runs, days)
    volumes = release_volumes(lab.store.view(), ["data"], ())
    await lab.reporting(releases.back_up(REVISION, volumes, "deploy", "p", print))
    (lab.a.data("logs") / "later").write_text("a row")
    await days.run(0, changes=False)
    await lab.reporting(releases.back_up(REVISION, volumes, "rollback", "undo", print))
    now = lab.present()
    for pin_id, expected in (("p", then), ("undo", now)):
        target = Target(REVISION, pins.find_pin(lab.store.view(), pin_id))
        said: list[str] = []
        await lab.control.restores.replace(plan_revision(lab.store.view(), target), said.append)
        [kept] = (line for line in said if "is kept until" in line)
        assert "--undo" not in kept, "only a rollback undoes a rollback"
        assert lab.present() == expected
        assert not list(removable_backups(lab.store.view())), "--stale must not remove the undo"


async def test_no_service_is_paused_for_a_release_whose_backups_cannot_be_whole(lab: Lab) -> None:
    with pytest.raises(FailedPrecondition, match="volume other has data, but no deployed service"):
        release_volumes(lab.store.view(), ["data", "other"], ())


def test_before_deploy_is_stored_in_a_label_of_its_own() -> None:
    labels = BackupPolicy(backups=1, before_deploy=True).labels()
    assert labels[BACKUPS_LABEL] == BackupPolicy(backups=1).labels()[BACKUPS_LABEL]
    assert policy_in(labels).before_deploy
