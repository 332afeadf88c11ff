"""Nodes keep older backups, give up the oldest on a full disk, and restore the one that is named.

Files, rsync and connections are real.
"""

import asyncio
import contextlib
import os
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest
from msgspec.structs import replace

from cluster.errors import ClusterError, DiskFull, FailedPrecondition
from cluster.features.backups.convert import backups_json
from cluster.features.backups.leader.dump_waits import until_read
from cluster.features.backups.leader.restore_tests import RestoreTests
from cluster.features.backups.rules import groups, keepers
from cluster.features.backups.rules.groups import desired_backups
from cluster.features.backups.rules.lost_volumes import choose_backups
from cluster.features.backups.rules.retention import expendable
from cluster.features.backups.steps import ReceivePages, VerifyChecksums
from cluster.features.volumes.node.handlers import Action, plain
from cluster.features.volumes.steps import Measure
from cluster.locality.homes import homes_of, set_home
from cluster.model.ids import NodeId
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.tasks.task import TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import Measures, VolumeBackup
from stack.engine_api.backup_policy import BACKUPS_LABEL, KEEP_LABEL, BackupPolicy, policy_in
from stack.engine_api.well_known import NAMESPACE_LABEL, SHARED, VOLUME_LABEL
from tests.support.root_mark import needs_root
from tests.support.volume_trees import MIB, fill
from tests.unit.cluster.features.backups.backup_days import (
    Days,
    days,
    names,
    size_bytes,
)
from tests.unit.cluster.features.backups.backup_lab import NAMES, Lab
from tools.support.builders import counting_ids, make_node, make_service, make_task

__all__ = ["days", "names", "size_bytes"]


with_two_volumes = pytest.mark.parametrize("names", [NAMES], ids=["two volumes"])


def ruin(lab: Lab) -> None:
    (lab.a.data() / "file").write_text("bad")


def mount(lab: Lab, service: Any, *mounts: Mount) -> Any:
    container = ContainerSpec(image="db", mounts=mounts)
    template = replace(service.spec.task_template, container_spec=container)
    service = replace(service, spec=replace(service.spec, task_template=template))
    lab.store.put(service)
    return service


@needs_root
@pytest.mark.slow
async def test_the_last_backup_of_each_day_stays_and_shares_its_files(lab: Lab, days: Days) -> None:
    lab.ask(backups=1, keep_days=2)
    for day, hour in ((0, 9), (1, 9), (1, 23), (2, 0), (2, 5), (3, 1), (3, 2)):
        await days.run(day, hour)
    assert days.kept() == {
        ("b", 1, 23): "daily",
        ("b", 2, 5): "daily",
        ("b", 3, 1): "recent",
        ("b", 3, 2): "newest",
    }
    assert len({lab.file(*one).stat().st_ino for one in lab.backups()}) == 1
    assert days.findings() == []
    await days.run(50)
    assert list(days.kept()) == [("b", 2, 5), ("b", 3, 2), ("b", 50, 12)], "an outage costs one"
    lab.ask(backups=1, keep_days=0)
    await days.run(51)
    assert days.kept() == {("b", 51, 12): "newest"}


@needs_root
@pytest.mark.slow
async def test_a_volume_that_was_unchanged_for_days_has_a_yesterday(lab: Lab, days: Days) -> None:
    await days.run(0)
    await days.run(9, 1, changes=False)
    await days.run(9, 2)
    assert days.kept() == {("b", 9, 1): "daily", ("b", 9, 2): "newest"}


@needs_root
@pytest.mark.slow
@with_two_volumes
async def test_a_ruin_is_a_warning_and_its_remedy_undoes_it(lab: Lab, days: Days) -> None:
    (lab.a.data() / "tree").mkdir()
    fill(lab.a.data() / "tree")
    good, before = await days.run(0, 1), lab.present()
    (lab.a.data() / "tree").rename(lab.a.engine.root.parent / "lost")
    ruin(lab)
    await days.run(0, 2)
    ruined, after = await days.run(0, 3), lab.present()
    assert days.kept() == {
        ("b", 0, 1): "fallback",
        ("b", 0, 2): "recent",
        ("b", 0, 3): "newest",
    }
    older = backups_json(lab.store.view(), days.now())[0]["Older"]
    assert older[-1]["KeptAs"] == ["before shrinking"], "`stack node rm` looks for these words"
    [finding] = days.findings()
    assert "volume data has shrunk from " in finding
    assert f"`stack backup restore data --id {good}" in finding
    assert "has shrunk" in backups_json(lab.store.view(), days.now())[0]["Trouble"]

    await days.restore(good)
    assert lab.present() == before
    assert {home.node_id for home in homes_of(lab.store.view()).values()} == {"a"}
    await days.run(0, 4)
    reasons = [text.partition(" until ")[0] for text in days.kept().values()]
    assert reasons == ["fallback", "recent", "fallback", "newest"]
    assert days.findings() == []
    await days.restore(ruined)
    assert lab.present() == after, "a restore can be undone"
    await days.run(8)
    assert ("b", 0, 4) in days.kept()
    await lab.runs.removals.expire(days.now())
    await lab.report()
    assert list(days.kept()) == [("b", 0, 1), ("b", 0, 3), ("b", 8, 12)]


@needs_root
@pytest.mark.slow
async def test_the_warning_ends_and_the_backup_from_before_stays(lab: Lab, days: Days) -> None:
    lab.ask(backups=1, keep_days=1)
    good = await days.run(0)
    ruin(lab)
    await days.run(1)
    assert days.findings()
    await days.run(3, changes=False)
    assert (days.findings(), days.kept()["b", 0, 12]) == ([], "fallback")
    await lab.runs.removals.remove("data", only_left=False, backup_id=good)
    await lab.report()
    assert list(days.kept()) == [("b", 3, 12)]


@needs_root
@pytest.mark.slow
async def test_a_run_keeps_the_backup_that_is_being_verified_and_has_been(
    lab: Lab, days: Days
) -> None:
    async def read_slowly(_: VerifyChecksums) -> str:
        await days.run(0, 1 + len(lab.backups()))
        return ""

    lab.ask(backups=1, keep_days=0, verify=False)
    tests = RestoreTests(lab.store, lab.requests, lab.runs, days, counting_ids("t"))
    lab.b.steps.handle(plain(VerifyChecksums, read_slowly))
    await days.run(0, 1)
    await tests.verify("data", lab.said.append)
    await days.run(7)
    assert days.kept() == {("b", 0, 1): "verified", ("b", 7, 12): "newest"}


@needs_root
@pytest.mark.slow
async def test_the_origin_stays_and_what_was_before_it_until_a_test(lab: Lab, days: Days) -> None:
    lab.ask(backups=1, keep_days=0)
    await days.run(0)
    await days.verified()
    await days.restore(await days.run(1))
    await days.run(2)
    assert list(days.kept().values()) == ["fallback", "fallback", "newest"]
    await days.verified()
    await days.run(3)
    assert list(days.kept().values()) == ["fallback", "verified", "newest"]


@needs_root
@pytest.mark.slow
async def test_a_former_node_keeps_the_days_that_its_successor_lacks(lab: Lab, days: Days) -> None:
    lab.ask(backups=1, keep_days=1)
    await days.run(0)
    await days.run(1, 1)
    lab.b.mark("down")
    await days.run(1, 2)
    lab.b.mark("ready")
    await days.run(1, 3)
    assert days.kept() == {
        ("b", 0, 12): "daily",
        ("b", 1, 1): "recent",
        ("c", 1, 2): "recent",
        ("c", 1, 3): "newest",
    }
    await days.run(2)
    assert list(days.kept()) == [("c", 1, 3), ("c", 2, 12)]


@needs_root
@pytest.mark.slow
@with_two_volumes
async def test_a_backup_is_restored_with_the_others_of_its_moment(lab: Lab, days: Days) -> None:
    await days.run(0)
    (lab.a.data("logs") / "more").write_text("day 1")
    only, before = await days.run(1, changes=False), lab.present()
    of_logs = lab.backups("logs")[-1][1].id
    (lab.a.data("logs") / "most").write_text("day 2")
    assert await days.run(2, changes=False) == only
    ruin(lab)
    lab.a.mark("down")
    chosen = choose_backups(lab.store.view(), "logs", None, days.now(), of_logs)
    assert [one.id for one in chosen.backups] == [only, of_logs]
    lab.a.mark("ready")
    await days.restore(of_logs, "logs")
    assert lab.present() == before


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize(
    ("why", "names"),
    [
        ("is damaged", NAMES),
        *((why, NAMES[:1]) for why in ("which is down", "no backup", "several", "a dump")),
    ],
)
async def test_a_restore_that_fails_changes_nothing(lab: Lab, days: Days, why: str) -> None:
    backup_id = await days.run(0)
    await days.run(1)
    if why == "is damaged":
        lab.file(*lab.backups("logs")[0], "written").write_text("rot")
    elif why == "which is down":
        lab.b.mark("down")
    elif why == "a dump":
        await lab.b.backups.directories.write(replace(lab.backups()[0][1], is_dump=True))
        await lab.report()
    else:
        backup_id = "r" if why == "several" else "x"
    before, homes = lab.present(), homes_of(lab.store.view())
    with pytest.raises(ClusterError, match=why):
        await days.restore(backup_id)
    assert (lab.present(), homes_of(lab.store.view())) == (before, homes)


@needs_root
async def test_a_restore_test_starts_no_service_on_a_node_that_must_not_run_it(
    lab: Lab, days: Days
) -> None:
    async def read(_: VerifyChecksums) -> str:
        return ""

    lab.ask("node.hostname==a", backups=1)
    lab.b.steps.handle(plain(VerifyChecksums, read))
    await days.run(0, 1)
    await RestoreTests(lab.store, lab.requests, lab.runs, days, counting_ids("t")).verify(
        "data", lab.said.append
    )
    assert "db was not started" in lab.said[-1]


FULL = DiskFull("no room is left for volume data")
FULL_IN_WORDS_OF_RSYNC = FailedPrecondition("rsync: write failed: No space left on device (28)")


def limit_disk(lab: Lab, most: int, refusal: ClusterError = FULL) -> None:
    """Let b refuse a backup while it has so many of `data`, and c any."""
    usual = lab.b.steps._actions[ReceivePages]

    async def receive(step: ReceivePages, *streams: Any) -> object:
        if len(await lab.b.backups.directories.list("data")) >= most:
            raise refusal
        return await usual.handler(step, *streams)

    async def measure(_: Measure) -> Measures:
        return Measures(room_bytes=0)

    lab.b.steps.handle(Action(ReceivePages, receive), plain(Measure, measure))
    lab.c.mark("down")


@needs_root
@pytest.mark.slow
@with_two_volumes
@pytest.mark.parametrize("refusal", [FULL, FULL_IN_WORDS_OF_RSYNC])
async def test_a_full_disk_gives_up_the_oldest_and_says_so(
    lab: Lab, days: Days, refusal: ClusterError
) -> None:
    await days.run(0)
    await days.verified()
    for day in (1, 2, 3):
        await days.run(day)
    limit_disk(lab, 4, refusal)
    await days.run(4)
    assert [day for _, day, _ in days.kept()] == [0, 2, 3, 4]
    assert "warning: removed the oldest backup of data on b, as its disk is full" in lab.said
    assert (
        "volume data has lost its oldest backups on b, as the disk was full" in days.findings()[0]
    )
    limit_disk(lab, 1)
    lab.change()
    assert "no room" in await lab.back_up()
    assert list(days.kept().values()) == ["daily, verified", "newest"], "the last good ones stay"


@needs_root
@pytest.mark.slow
async def test_a_full_node_gives_up_the_oldest_of_an_unchanged_volume(lab: Lab, days: Days) -> None:
    for day in (0, 1, 2):
        await days.run(day)
    limit_disk(lab, 9)
    node = lab.store.view().node(NodeId("b"))
    lab.store.put(replace(node, description=replace(node.description, full_disks=("/",))))
    await days.run(2, 13, changes=False)
    assert [day for _, day, _ in days.kept()] == [1, 2]


@pytest.mark.parametrize("error", ["", "restore exited with 1"])
async def test_a_restore_ends_as_the_reading_of_its_dump_does(lab: Lab, error: str) -> None:
    home = lab.store.view().node(NodeId("a"))
    task = make_task("t", lab.group.members["data"].service, node="a", state=TaskState.STARTING)
    lab.store.put(task)
    waiting = asyncio.ensure_future(until_read(lab.store, "data", home, lab.said.append))
    await asyncio.sleep(0)
    assert not waiting.done()
    status = TaskStatus(state=TaskState.FAILED if error else TaskState.RUNNING, error=error)
    lab.store.put(replace(task, status=status, running_since=Timestamp(int(not error))))
    with pytest.raises(FailedPrecondition, match=error) if error else contextlib.nullcontext():
        await waiting
    assert len(lab.said) == 1


@needs_root
@pytest.mark.slow
async def test_a_backup_that_can_never_fit_costs_no_older_one(lab: Lab, days: Days) -> None:
    for day in (0, 1):
        await days.run(day)
    limit_disk(lab, 1)
    (lab.a.data() / "huge").write_bytes(os.urandom(5 * MIB))
    assert "no room" in await lab.back_up()
    assert len(days.kept()) == 2


@needs_root
@pytest.mark.slow
async def test_a_full_disk_costs_no_other_stack_its_backups(lab: Lab, days: Days) -> None:
    for day in (0, 1):
        await days.run(day)
    own, options = lab.group, VolumeOptions(labels=BackupPolicy(backups=1).labels())
    other = make_service("other")
    other = replace(other, spec=replace(other.spec, labels={NAMESPACE_LABEL: "other"}))
    mount(lab, other, Mount(source="theirs", target="/t", volume_options=options))
    state = lab.store.view()
    assert expendable(state, own, state.node(NodeId("b")))
    assert not expendable(state, groups.group_of(state, "theirs"), state.node(NodeId("b")))


@needs_root
@pytest.mark.slow
@with_two_volumes
async def test_nobody_is_advised_to_remove_the_last_backup(lab: Lab, days: Days) -> None:
    await days.run(0)
    await days.verified()
    await days.run(1)
    lab.ask()
    assert len(days.findings()) == len(NAMES), "one for each volume and node"
    assert not any(" rm " in one for one in days.findings())


@needs_root
@pytest.mark.slow
@with_two_volumes
async def test_stale_backups_stay_while_a_volume_has_no_others(lab: Lab, days: Days) -> None:
    await days.run(0)
    await days.verified()
    anew = replace(homes_of(lab.store.view())["data"], generation=0)
    await lab.store.update(lambda tx: set_home(tx, "data", anew))
    assert not any(" rm " in one for one in days.findings())
    with pytest.raises(FailedPrecondition, match="the stale ones are its last"):
        await lab.runs.removals.remove("data", only_left=True)
    await days.run(1)
    assert await lab.runs.removals.remove("data", only_left=True)


async def test_the_constraints_of_every_service_of_a_volume_hold(lab: Lab) -> None:
    asking = lab.group.members["data"].service
    mounts = asking.spec.task_template.container_spec.mounts
    mount(lab, make_service("reader", constraints=("node.hostname!=b",)), *mounts[:1])
    state = lab.store.view()
    assert [n.id for n in keepers.targets(state, lab.group, state.node(NodeId("a")))] == ["c"]


@needs_root
@with_two_volumes
async def test_replicas_have_one_group_on_shared_volumes_and_one_for_each_slot(lab: Lab) -> None:
    labels = BackupPolicy(backups=1).labels()
    shared = VolumeOptions(labels={**labels, VOLUME_LABEL: SHARED})
    both = (Mount(source=n, target=f"/{n}", volume_options=shared) for n in NAMES)
    mount(lab, make_service("db", replicas=3), *both)
    assert lab.group.names == NAMES
    assert await lab.back_up() == ""
    own = Mount(source="s{{.Task.Slot}}", target="/s", volume_options=VolumeOptions(labels=labels))
    service = mount(lab, make_service("db", replicas=2), own)
    for slot in (1, 3):  # the slots of stored tasks may have gaps
        lab.store.put(make_task(f"t{slot}", service, node="a", slot=slot))
    assert set(desired_backups(lab.store.view())) == {"s1", "s3"}


def test_older_backups_do_not_crowd_the_newest_out_of_a_report(monkeypatch) -> None:
    monkeypatch.setattr(groups, "MOST_BACKUPS", 3)
    reported = [VolumeBackup(volume=name, id=one) for name in ("v1", "v2") for one in "abc"]
    kept = groups.with_backups(Mock(cluster=None), make_node("n"), reported).backups
    assert [(one.volume, one.id) for one in kept] == [("v1", "c"), ("v2", "b"), ("v2", "c")]


def test_keep_days_is_stored_in_a_label_of_its_own() -> None:
    labels = BackupPolicy(backups=1, keep_days=7).labels()
    assert labels == {BACKUPS_LABEL: '{"copies":1}', KEEP_LABEL: "7"}
    assert policy_in(labels).keep_days == 7
    for wrong in ({BACKUPS_LABEL: '{"copies":1,"keep_days":7}'}, {**labels, KEEP_LABEL: "a week"}):
        with pytest.raises(msgspec.DecodeError, match=KEEP_LABEL):
            policy_in(wrong)
