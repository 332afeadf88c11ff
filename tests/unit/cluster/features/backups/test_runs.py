"""Backup runs keep a whole backup of a group on other nodes, whatever fails.

Files, rsync and connections are real, engines are not.
"""

import asyncio
import os
import shutil
import socket
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from cluster.errors import (
    RUN_AGAIN,
    FailedPrecondition,
    PauseTimeout,
    PermissionDenied,
    Unavailable,
)
from cluster.features.backups.findings import backup_findings
from cluster.features.backups.leader import deliveries
from cluster.features.backups.leader.offsite import OffsiteBackups
from cluster.features.backups.leader.runs import BackupRuns
from cluster.features.backups.rules import keepers, offsite_jobs, plans
from cluster.features.backups.rules import offsite as offsite_rules
from cluster.features.backups.rules.groups import (
    MOST_OF_VOLUME,
    backup_sets,
    with_backups,
)
from cluster.features.backups.rules.pauses import WAYS_OUT
from cluster.features.backups.steps import Dump, ExpectBackups
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.steps import Create, Freeze, Push
from cluster.locality.homes import forget_home, homes_of, set_home
from cluster.model.ids import NodeId
from cluster.model.messages.node_step import NodeStep
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import Destination, Offsite, OffsiteSnapshot
from cluster.model.volumes.volume import (
    LINK_PORT,
    LINKED,
    LISTEN,
    MAX_PAUSE_HINT,
    VolumeBackup,
    VolumeHome,
)
from cluster.rpc.bounded_stream import BoundedStream
from cluster.runtime.clock import SystemClock
from stack.engine_api.backup_policy import RATE_LABEL
from tests.support.root_mark import needs_root
from tests.support.volume_trees import MIB, digest, fill
from tests.unit.cluster.features.backups.backup_lab import NAMES, Lab
from tools.support.builders import make_task


@needs_root
@pytest.mark.slow
async def test_only_changes_travel_and_nothing_for_an_unchanged_volume(lab: Lab) -> None:
    (lab.a.data() / "tree").mkdir()
    fill(lab.a.data() / "tree")
    lab.a.engine.run("db")
    assert await lab.back_up() == ""
    assert lab.newest() == lab.present()
    assert lab.a.engine.pauses == ["db"], "one pause for both"
    lab.change()
    assert await lab.back_up() == ""
    assert 8192 < lab.sent < 200_000
    assert lab.newest() == lab.present()
    [(node, backup)] = lab.regular_backups()
    assert not backup.is_relayed
    assert await lab.back_up() == ""
    [(same_node, same)] = lab.regular_backups()
    assert (lab.sent, same_node, same.id) == (0, node, backup.id)
    assert same.taken_at > backup.taken_at
    assert lab.findings() == []
    assert "has only backups that are too old" in lab.findings(later_s=7300)[0]


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize("change", ["same size and time", "link broken", "mode"])
async def test_changes_that_keep_the_size_and_time_arrive(lab: Lab, change: str) -> None:
    file, twin = lab.a.data() / "file", lab.a.data() / "twin"
    os.link(file, twin)
    assert await lab.back_up() == ""
    [(node, backup)] = lab.backups()
    times = file.stat()
    before = digest(lab.a.data())
    if change == "same size and time":
        lab.change()
        os.utime(file, ns=(times.st_atime_ns, times.st_mtime_ns))
    elif change == "link broken":
        twin.unlink()
        shutil.copy2(file, twin)
    else:
        file.chmod(0o600)
    assert await lab.back_up() == ""
    assert lab.digest(node, backup) == before, "the last backup is not written"
    assert lab.newest() == lab.present()


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize(
    ("who", "action", "count"),
    [
        *(("a", action, 1) for action in ("lend", "freeze", "describe", "send pages")),
        *(("b", action, 2) for action in ("receive pages", "publish", "mark", "drop")),
        ("leader", "publish", 2),
    ],
)
async def test_a_whole_moment_remains_wherever_a_run_ends(
    lab: Lab, who: str, action: str, count: int
) -> None:
    lab.c.mark("down")
    if action == "drop":
        lab.ask(backups=1, keep_days=0)  # or the earlier backups would stay as extra ones
    assert await lab.back_up() == ""
    before = lab.present()
    lab.change()
    node, seen = lab.nodes.get(who, lab.b), []
    running = asyncio.ensure_future(lab.back_up())

    def die(step: NodeStep) -> None:
        seen.append(step.action)
        if seen.count(action) == count and step.action == action:
            node.breaks = action
            if who == "leader":
                running.cancel()

    node.before = die
    await asyncio.wait([running])
    assert running.cancelled() or "went away" in running.result()
    await lab.report()
    assert lab.newest() == (lab.present() if action in ("mark", "drop") else before)
    node.breaks, node.before = "", lambda _: None
    node.mark("ready")
    assert await lab.back_up() == ""
    assert lab.newest() == lab.present()
    assert [len(lab.regular_backups(name)) for name in NAMES] == [1, 1]
    async with asyncio.timeout(30):
        while list(lab.b.engine.root.parent.glob("stackyard-copies/*/.*")):
            await asyncio.sleep(0.05)


@needs_root
async def test_a_volume_whose_first_backup_fails_is_reported(lab: Lab) -> None:
    lab.a.data().rename(lab.a.data().with_name("moved"))
    assert "No such file" in await lab.back_up()
    assert any("has no backup of its current data yet" in one for one in lab.findings())


@needs_root
@pytest.mark.slow
async def test_the_backup_of_a_volume_that_was_made_anew_stays_beside_the_new_one(lab: Lab) -> None:
    await lab.back_up()
    [(node, old)], before = lab.backups(), digest(lab.a.data())
    lab.a.data().rename(lab.a.data().with_name("moved"))
    lab.a.data().mkdir()
    (lab.a.data() / "file").write_text("as an image begins")
    for _ in range(2):
        assert await lab.back_up() == ""
    assert lab.newest() == lab.present()
    assert lab.digest(node, old) == before
    [finding] = lab.findings()
    assert "volume data has got another directory" in finding
    await lab.runs.removals.remove("data", only_left=True)
    await lab.report()
    assert (lab.findings(), lab.newest()) == ([], lab.present())


@needs_root
@pytest.mark.slow
async def test_another_node_takes_over_and_the_surplus_goes(lab: Lab) -> None:
    lab.ask(backups=1, keep_days=0)  # or the surplus would stay as an extra backup
    await lab.back_up()
    lab.b.mark("down")
    state, now = lab.store.view(), SystemClock().now()
    assert not plans.is_due(state, lab.group, now), "a reboot costs no whole backup"
    assert plans.is_due(state, lab.group, Timestamp(now + 3600 * SECOND_NS))
    assert await lab.back_up() == ""
    assert [node for node, _ in lab.backups()] == ["b", "c"]
    lab.b.mark("ready")
    assert await lab.back_up() == ""
    assert len(lab.backups()) == 1
    lab.ask(backups=3)
    assert plans.is_due(lab.store.view(), lab.group, SystemClock().now())
    assert await lab.back_up() == ""
    short = next(
        backup_findings(
            lab.store.view(), Timestamp(now + 600 * SECOND_NS), lab.runs.turns.backup_delay
        )
    )
    assert "has 2 of 3 backups" in short.text
    assert "and has 2: start or add one, or ask for fewer" in short.remedy
    assert not plans.is_due(lab.store.view(), lab.group, SystemClock().now())


@needs_root
@pytest.mark.slow
async def test_a_damaged_backup_is_sent_anew(lab: Lab) -> None:
    await lab.back_up()
    [(node, backup)] = lab.backups()
    file = lab.file(node, backup)
    times = file.stat()
    file.write_bytes(bytes(2 * MIB))
    os.utime(file, ns=(times.st_atime_ns, times.st_mtime_ns))
    assert lab.stored(node, backup).damaged_files() == ["file"]
    await lab.nodes[node].backups.directories.write(replace(backup, is_damaged=True))
    await lab.report()
    assert await lab.back_up() == ""
    assert lab.newest() == lab.present()


@needs_root
@pytest.mark.slow
async def test_data_passes_through_the_leader_if_the_port_is_taken(lab: Lab) -> None:
    with socket.create_server((lab.store.view().node(NodeId("b")).address, LINK_PORT)):
        assert await lab.back_up() == ""
    assert lab.newest() == lab.present()
    assert lab.findings() == ["backups of volumes reach this node through the leader"]


async def test_a_link_needs_the_ticket_and_the_certificate_that_the_leader_has_passed(
    lab: Lab,
) -> None:
    said: BoundedStream[bytes] = BoundedStream(10)
    step = Push(volume="data", transfer_id="t", link=LISTEN)
    listening = asyncio.ensure_future(lab.b.links.carry_out(step, BoundedStream(1), said.put))
    certificate, ticket = (await anext(said))[1:].decode().split()
    address = lab.store.view().node(NodeId("b")).address
    for wrong in (f"{certificate} {'0' * len(ticket)}", f"{'0' * len(certificate)} {ticket}"):
        order = replace(step, link=f"{address} {wrong}")
        await lab.a.links.carry_out(order, BoundedStream(1), said.put)
        assert await anext(said) != LINKED
    assert lab.a.actions == lab.b.actions == []
    listening.cancel()
    await asyncio.wait([listening])
    with pytest.raises(ConnectionRefusedError):
        await asyncio.open_connection(address, LINK_PORT)


@needs_root
@pytest.mark.slow
async def test_a_backup_that_no_leader_has_sent_does_not_count(lab: Lab) -> None:
    await lab.back_up()
    state = lab.store.view()
    claimed = [replace(c, taken_at=c.taken_at + 1) for c in state.node(NodeId("b")).backups]
    lab.store.put(with_backups(state, state.node(NodeId("c")), claimed))
    assert [one.node.id for one in backup_sets(lab.store.view(), NAMES)] == ["b"]


async def test_a_report_brings_no_odd_names_and_not_thousands_of_one_volume(lab: Lab) -> None:
    state = lab.store.view()
    claimed = [VolumeBackup(volume="data", id=str(number)) for number in range(4000)]
    odd = VolumeBackup(volume="data; reboot", id="x")
    node = with_backups(state, state.node(NodeId("c")), [*claimed, odd])
    assert list(node.backups) == claimed[-MOST_OF_VOLUME:]


async def test_the_rate_is_shared_by_all_backups(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, waits = lab.store.view().cluster, []
    lab.store.put(replace(cluster, spec=replace(cluster.spec, labels={RATE_LABEL: "2"})))
    backup_runs = BackupRuns(lab.store, lab.requests, Mock(monotonic_s=lambda: 100.0), lab.new_id)

    async def sleep(seconds: float) -> None:
        waits.append(seconds)

    monkeypatch.setattr(deliveries, "asyncio", Mock(sleep=sleep))
    for _ in range(3):
        await backup_runs.deliveries._pace(2_000_000)
    assert waits == pytest.approx([0.9, 1.9, 2.9])


@needs_root
@pytest.mark.slow
async def test_the_leader_begins_by_itself_and_removes_the_mirror_with_the_key(lab: Lab) -> None:
    cluster = lab.store.view().cluster
    lab.store.put(replace(cluster, volume_homes={}))  # no task has made the volumes yet
    running = asyncio.ensure_future(lab.runs.run())
    await asyncio.sleep(0)
    lab.store.put(cluster)
    async with asyncio.timeout(60):
        while not backup_sets(lab.store.view(), NAMES):
            assert not running.done()
            await asyncio.sleep(0.05)
            await lab.report()
        assert homes_of(lab.store.view())["data"].generation
        lab.ask()
        while lab.a.files() != {"_data", "_data/file", ".last-backup-run"}:
            await asyncio.sleep(0.05)
    running.cancel()
    assert "no service asks for backups" in lab.findings()[0]


async def test_no_first_backup_is_made_while_the_service_starts(lab: Lab) -> None:
    service = lab.group.members["data"].service
    for state, is_due in ((TaskState.STARTING, False), (TaskState.RUNNING, True)):
        lab.store.put(make_task("t", service, node="a", state=state))
        assert plans.is_due(lab.store.view(), lab.group, SystemClock().now()) == is_due


async def test_constraints_keep_backups_off_a_node_unless_they_name_the_one(lab: Lab) -> None:
    def targets() -> list[str]:
        state = lab.store.view()
        return [one.id for one in keepers.targets(state, lab.group, state.node(NodeId("a")))]

    lab.ask("node.hostname==a", "node.hostname!=b", backups=1)
    assert targets() == ["c"]
    lab.ask("node.labels.trusted==yes", backups=1)
    assert (
        "other active nodes that meet the service's constraints, and has 0" in await lab.back_up()
    )
    assert lab.a.actions == []


async def test_a_node_without_a_backup_cannot_move_the_time_of_backups(lab: Lab) -> None:
    state, now = lab.store.view(), SystemClock().now()
    claimed = VolumeBackup(volume="data", id="x", taken_at=Timestamp(now + 10**7 * SECOND_NS))
    lab.store.put(with_backups(state, state.node(NodeId("c")), [claimed]))
    assert plans.next_moment(lab.store.view(), lab.group, now) == now


@needs_root
@pytest.mark.slow
async def test_backups_of_a_volume_that_was_moved_and_removed_are_not_replaced(lab: Lab) -> None:
    await lab.back_up()
    [(node, old)], before = lab.backups(), digest(lab.a.data())
    moved = replace(homes_of(lab.store.view())["data"], mark="", former_nodes=(NodeId("c"),))
    await lab.store.update(lambda tx: set_home(tx, "data", moved))
    with_volume = lab.store.view().node(NodeId("a"))
    await lab.store.update(lambda tx: forget_home(tx, "data", NodeId("a")))
    (lab.a.data() / "file").write_text("as an image begins")
    lab.store.put(with_volume)  # it reports the new one
    assert await lab.back_up() == ""
    assert (node, old) in lab.backups()
    assert lab.digest(node, old) == before


async def test_a_new_dump_command_enters_no_container_of_other_settings(lab: Lab) -> None:
    """A token that may not run the former settings must not get a command into them."""

    def ask(version: int, image: str, command: str) -> None:
        lab.ask(backups=1, dump=(command,), restore=("cat",))
        service = lab.group.members["data"].service
        template = service.spec.task_template
        template = replace(template, container_spec=replace(template.container_spec, image=image))
        spec = replace(service.spec, task_template=template)
        lab.store.put(replace(service, spec=spec, spec_version=version))

    def task() -> str:
        state = lab.store.view()
        return plans.dumping_task(state, lab.group, "data", state.node(NodeId("a")))

    ask(1, "db", "first")
    lab.store.put(make_task("t", lab.group.members["data"].service, node="a"))
    for version, image, command in ((2, "db", "second"), (3, "other", "first")):
        ask(version, image, command)
        assert task() == "t"
    ask(4, "other", "second")
    with pytest.raises(Unavailable, match="with its present settings"):
        task()


@needs_root
@pytest.mark.parametrize("kind", ["plain", "link", "pipe", "link beside it"])
async def test_only_one_plain_file_is_kept_as_a_dump(lab: Lab, kind: str) -> None:
    async def dump(step: Dump) -> int:
        files = lab.a.steps.mirrors[step.transfer_id, step.volume].files
        files.mkdir(parents=True)
        if kind == "link":
            (files / "dump").symlink_to(lab.b.engine.root)
        elif kind == "pipe":
            os.mkfifo(files / "dump")
        else:
            (files / "dump").write_text("rows")
        if kind == "link beside it":
            (files / "service").symlink_to(lab.b.engine.root / "file")
        return 1

    lab.ask(backups=1, dump=("dump",), restore=("restore",))
    lab.store.put(make_task("t", lab.group.members["data"].service, node="a"))
    lab.a.steps.handle(plain(Dump, dump))
    error = await lab.back_up()
    assert ("expected a single regular file" in error, len(lab.backups())) == (
        (False, 1) if kind == "plain" else (True, 0)
    )


async def test_a_node_that_forbids_exec_runs_no_dump(lab: Lab) -> None:
    lab.a.backups._forbidden = frozenset({"exec"})
    step = Dump(volume="data", transfer_id="t", task_id="t", command=("dump",))
    with pytest.raises(PermissionDenied, match="--forbid exec"):
        await lab.a.steps.carry_out(step, Mock(), Mock())


@needs_root
@pytest.mark.parametrize("is_restore", [False, True])
async def test_a_failed_off_site_job_is_stored_without_its_hint(
    lab: Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_restore: bool
) -> None:
    async def fail(*_: object, **__: object) -> None:
        raise Unavailable("it is gone", RUN_AGAIN)

    setting = Offsite(
        destination=Destination(url=str(tmp_path), password="long enough"), key="k", line=1, keep={}
    )
    await lab.store.update(lambda tx: offsite_rules.write_offsite(tx, setting))
    lab.ask(offsite=True)
    volumes = lab.volumes
    saver = OffsiteBackups(
        lab.store, lab.requests, volumes, lab.control, Mock(), Mock(), SystemClock()
    )
    monkeypatch.setattr(lab.repositories, "admit_nodes", AsyncMock())  # it needs restic
    if is_restore:
        homes = dict.fromkeys(NAMES, VolumeHome(node_id=NodeId(""), node_name="", is_awaited=True))
        lab.store.put(replace(lab.store.view().cluster, volume_homes=homes))
        for node in lab.store.view().nodes:
            lab.store.put(replace(node, volumes=()))
            lab.nodes[node.id].steps.handle(plain(Create, fail))
        monkeypatch.setattr(
            lab.repositories, "snapshots", AsyncMock(return_value=[OffsiteSnapshot(id="1")])
        )
        term = asyncio.ensure_future(volumes.run())
        while volumes._group is None:
            await asyncio.sleep(0)
        await saver._attempt(offsite_jobs.Fetch(NAMES))
        term.cancel()
    else:
        lab.a.steps.handle(plain(Freeze, fail))
        with pytest.raises(FailedPrecondition, match=f"it is gone: {RUN_AGAIN}"):
            await saver.save_now(["data"])
    assert offsite_rules.the_offsite(lab.store.view()).saved["data"].error.endswith("it is gone")


async def test_failures_double_the_wait_and_a_changed_policy_ends_it(lab: Lab) -> None:
    def is_due(now_s: float, *busy: str) -> bool:
        return any(plans.due_groups(lab.store.view(), {NAMES: last}, set(busy), now, now_s))

    last, now = None, SystemClock().now()
    for wait_s in (10, 20, 40):
        last = plans.ended_run(lab.group, last, "no room", now, 100)
        assert (is_due(99 + wait_s), is_due(100 + wait_s)) == (False, True)
    lab.ask(backups=1, max_pause_s=60)
    assert is_due(100)
    assert not is_due(100, "logs")


@needs_root
@pytest.mark.slow
async def test_a_run_that_took_its_whole_interval_is_followed_once_it_is_reported(lab: Lab) -> None:
    def is_due() -> bool:
        later = Timestamp(SystemClock().now() + lab.group.every_ns)
        return any(plans.due_groups(lab.store.view(), {NAMES: last}, set(), later, 101))

    last = plans.ended_run(lab.group, None, "", SystemClock().now(), 100)
    assert await lab.runs._back_up([lab.group], lab.said.append) == {NAMES: ""}
    assert not is_due()
    await lab.report()
    assert is_due()


def test_a_stored_error_has_no_advice_for_the_command_line() -> None:
    again = Unavailable("it is gone", "run the command again")
    text = plans.error_text([again, again, PauseTimeout("too slow", MAX_PAUSE_HINT)])
    assert text == f"it is gone; too slow: {WAYS_OUT}"


async def test_a_second_attempt_of_a_run_waits_until_the_first_has_cleaned_up(lab: Lab) -> None:
    step = ExpectBackups(volumes=("data",), transfer_id="run")
    incoming = await lab.b.backups.directories.incoming("data", "run")
    begun: asyncio.Queue[bytes] = asyncio.Queue()
    async with asyncio.timeout(30), asyncio.TaskGroup() as group:
        first = group.create_task(lab.b.steps.carry_out(step, Mock(), begun.put))
        await begun.get()
        (incoming / "half").touch()
        second = group.create_task(lab.b.steps.carry_out(step, Mock(), begun.put))
        await asyncio.wait([second], timeout=0.2)  # the end of the first is still on its way
        first.cancel()
        await begun.get()
        assert first.done()
        assert not list(incoming.iterdir())
        second.cancel()
