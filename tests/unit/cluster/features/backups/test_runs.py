"""Backup runs keep a whole backup of a group on other nodes, whatever fails.

Files, rsync and connections are real, engines are not.
"""

from __future__ import annotations

import asyncio
import os
import random
import shutil
import socket
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from cluster.agent.node_lines import NodeLines
from cluster.clock import SystemClock
from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import (
    RUN_AGAIN,
    ClusterError,
    FailedPrecondition,
    NotFound,
    NotLeader,
    PermissionDenied,
    Unavailable,
)
from cluster.features.backups.findings import backup_findings
from cluster.features.backups.leader import runs
from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.leader.offsite import OffsiteBackups
from cluster.features.backups.leader.runs import BackupRuns
from cluster.features.backups.node.checksums import damaged_files
from cluster.features.backups.node.steps import BackupSteps
from cluster.features.backups.rules import offsite as offsite_rules
from cluster.features.backups.rules import plans
from cluster.features.backups.rules.groups import (
    MOST_OF_VOLUME,
    Group,
    backup_sets,
    groups_of,
    with_backups,
)
from cluster.features.backups.steps import Dump, PublishBackup
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.node.direct_links import DirectLinks
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.steps import Create, Freeze, Push
from cluster.locality.homes import forget_home, homes_of, set_home
from cluster.model.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.container_request import FEATURE as CONTAINERS
from cluster.model.ids import NodeId
from cluster.model.node_step import NodeStep
from cluster.model.offsite import Destination, Offsite, OffsiteSnapshot
from cluster.model.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import (
    BACKUPS_FEATURE,
    FEATURE,
    LINK_PORT,
    LINKED,
    LISTEN,
    MAX_PAUSE_HINT,
    NodeVolume,
    VolumeBackup,
    VolumeHold,
    VolumeHome,
)
from cluster.rpc.bounded_stream import BoundedStream
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import LineOrder
from stack.engine_api.backup_policy import RATE_LABEL, BackupPolicy
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.builders import counting_ids, make_cluster, make_node, make_service, make_task
from tests.support.identities import credentials
from tests.support.memory_store import MemoryStore
from tests.support.volume_trees import MIB, digest, fill
from tests.unit.cluster.features.volumes.volume_nodes import FakeNode, connected

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root: files of other owners")

NAMES = ("data", "logs")


class Lab:
    """Node a has the volumes of one service, b and c can keep backups."""

    def __init__(self, directory: Path) -> None:
        homes = dict.fromkeys(NAMES, VolumeHome(node_id=NodeId("a"), node_name="a"))
        self.store = MemoryStore(replace(make_cluster(), volume_homes=homes))
        self.requests = NodeRequests(self.store, self.order_line, counting_ids("o"))
        self.runs = BackupRuns(self.store, self.requests, SystemClock(), counting_ids("r"))
        self.said: list[str] = []
        self.new_id, self.addr, self.sent = counting_ids("l"), "", 0
        self.nodes = {name: self.add_node(name, directory) for name in "abc"}
        self.a, self.b, self.c = self.nodes.values()
        for name in NAMES:
            self.a.data(name).mkdir(parents=True)
            (self.a.data(name) / "file").write_bytes(os.urandom(2 * MIB))
        self.ask(backups=1)
        pace = self.runs._pace

        async def count(size_bytes: int) -> None:
            self.sent += size_bytes
            await pace(size_bytes)

        self.runs._pace = count

    def add_node(self, name: str, directory: Path) -> FakeNode:
        address = "127.{}.{}.{}".format(*random.SystemRandom().sample(range(2, 250), 3))
        made = make_node(name, features=(CONTAINERS, FEATURE, BACKUPS_FEATURE), addr=address)
        volumes = tuple(NodeVolume(name=one) for one in NAMES if name == "a")
        self.store.put(replace(made, volumes=volumes))
        node, identity = FakeNode(name, directory, self.store), credentials(name, "worker")
        node.links = DirectLinks(node.carry_out, lambda: identity, partial(str, address))
        node.lines = NodeLines(
            lambda to: NodeChannel(to, identity), Mock(), node.links.carry_out, node.steps.kinds
        )
        return node

    async def order_line(self, node_id: NodeId) -> None:
        self.nodes[node_id].lines.receive((LineOrder(id=self.new_id(), addr=self.addr),))

    def ask(self, *constraints: str, **policy: Any) -> None:
        options = VolumeOptions(labels=BackupPolicy(**policy).labels())
        mounts = tuple(Mount(source=n, target=f"/{n}", volume_options=options) for n in NAMES)
        service = make_service("db", constraints=constraints)
        container = ContainerSpec(image="db", mounts=mounts)
        template = replace(service.spec.task_template, container_spec=container)
        self.store.put(replace(service, spec=replace(service.spec, task_template=template)))

    @property
    def group(self) -> Group:
        [group] = groups_of(self.store.view())
        return group

    async def report(self) -> None:
        for node in self.nodes.values():
            backups, state = await node.backups.directories.list(), self.store.view()
            self.store.put(with_backups(state, state.node(node.id), backups))

    async def back_up(self) -> str:
        self.sent = 0
        error = await self.runs._back_up(self.group, self.said.append)
        await self.report()
        return error

    async def run_now(self, name: str = "data") -> None:
        """Back up as a user asks for it, while the nodes report."""
        running = asyncio.ensure_future(self.runs.run_now(name, self.said.append))
        while not (await asyncio.wait([running], timeout=0.05))[0]:
            await self.report()
        await self.report()  # of what the run has removed at its end
        running.result()

    def backups(self, name: str = "data") -> list[tuple[str, VolumeBackup]]:
        return [(n.id, c) for n in self.store.view().nodes for c in n.backups if c.volume == name]

    def files(self, node: str, backup: VolumeBackup) -> Path:
        return (
            self.nodes[node].engine.root.parent
            / f"stackyard-copies/{backup.volume}/{backup.id}/files"
        )

    def newest(self) -> list[Any]:
        """The digests of the newest backups of one moment; they agree with their checksums."""
        found = backup_sets(self.store.view(), NAMES)[0]
        directories = [self.files(found.node.id, backup) for backup in found.backups]
        assert not any(damaged_files(one, one.with_name("checksums")) for one in directories)
        return [digest(one) for one in directories]

    def present(self) -> list[Any]:
        return [digest(self.a.data(name)) for name in NAMES]

    def change(self) -> None:
        for name in NAMES:
            with (self.a.data(name) / "file").open("r+b") as file:
                file.seek(MIB)
                file.write(os.urandom(4096))

    def findings(self, later_s: int = 0) -> list[str]:
        now = Timestamp(SystemClock().now() + later_s * SECOND_NS)
        return [one.text for one in backup_findings(self.store.view(), now)]


@pytest.fixture
async def lab(tmp_path: Path) -> AsyncIterator[Lab]:
    lab = Lab(tmp_path)
    async with connected(lab.requests, lab.nodes.values()) as lab.addr:
        yield lab


async def test_only_changes_travel_and_nothing_for_an_unchanged_volume(lab: Lab) -> None:
    (lab.a.data() / "tree").mkdir()
    fill(lab.a.data() / "tree")
    lab.a.engine.run("db")
    assert await lab.back_up() == ""
    assert lab.newest() == lab.present()
    assert lab.a.engine.calls == ["pause db", "unpause db"], "one pause for both"
    lab.change()
    assert await lab.back_up() == ""
    assert 8192 < lab.sent < 200_000
    assert lab.newest() == lab.present()
    [(node, backup)] = lab.backups()
    assert not backup.is_relayed
    assert await lab.back_up() == ""
    [(same_node, same)] = lab.backups()
    assert (lab.sent, same_node, same.id) == (0, node, backup.id)
    assert same.taken_at > backup.taken_at
    assert lab.findings() == []
    assert "has only backups that are too old" in lab.findings(later_s=7300)[0]


@pytest.mark.parametrize("change", ["same size and time", "link broken", "mode"])
async def test_changes_that_rsync_passes_over_arrive(lab: Lab, change: str) -> None:
    file, twin = lab.a.data() / "file", lab.a.data() / "twin"
    os.link(file, twin)
    assert await lab.back_up() == ""
    [(node, backup)], times = lab.backups(), file.stat()
    former = (lab.files(node, backup) / "file").open("rb")
    if change == "same size and time":
        lab.change()
        os.utime(file, ns=(times.st_atime_ns, times.st_mtime_ns))
    elif change == "link broken":
        twin.unlink()
        shutil.copy2(file, twin)
    else:
        file.chmod(0o600)
    with former:
        assert await lab.back_up() == ""
        assert os.fstat(former.fileno()).st_mode == times.st_mode, "the last backup is not written"
    assert lab.newest() == lab.present()


@pytest.mark.parametrize(
    ("who", "action", "count"),
    [
        *(("a", action, 1) for action in ("lend", "freeze", "describe", "push")),
        *(("b", action, 2) for action in ("copy", "sums", "publish", "drop")),
        ("leader", "publish", 2),
    ],
)
async def test_a_whole_moment_remains_wherever_a_run_ends(
    lab: Lab, who: str, action: str, count: int
) -> None:
    lab.c.mark("down")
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
    assert lab.newest() == (lab.present() if action == "drop" else before)
    node.breaks, node.before = "", lambda _: None
    node.mark("ready")
    assert await lab.back_up() == ""
    assert lab.newest() == lab.present()
    assert [len(lab.backups(name)) for name in NAMES] == [1, 1]
    async with asyncio.timeout(30):
        while list(lab.b.engine.root.parent.glob("stackyard-copies/*/.*")):
            await asyncio.sleep(0.05)


async def test_an_empty_or_missing_volume_replaces_no_copy(lab: Lab) -> None:
    await lab.back_up()
    before = lab.present()
    (lab.a.data() / "file").unlink()
    assert "volume data is empty, so its backups stay" in await lab.back_up()
    lab.a.data().rmdir()
    assert "No such file" in await lab.back_up()
    assert lab.newest() == before


async def test_the_backup_of_a_volume_that_was_made_anew_stays_beside_the_new_one(lab: Lab) -> None:
    await lab.back_up()
    [(node, old)], before = lab.backups(), digest(lab.a.data())
    lab.a.data().rename(lab.a.data().with_name("moved"))
    lab.a.data().mkdir()
    (lab.a.data() / "file").write_text("as an image begins")
    for _ in range(2):
        assert await lab.back_up() == ""
    assert lab.newest() == lab.present()
    assert digest(lab.files(node, old)) == before
    [finding] = lab.findings()
    assert "a backup of volume data is kept, but not renewed, as the volume has other" in finding
    await lab.runs.remove("data", only_left=True)
    await lab.report()
    assert (lab.findings(), lab.newest()) == ([], lab.present())


async def test_another_node_takes_over_and_the_surplus_goes(lab: Lab) -> None:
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
    short = next(backup_findings(lab.store.view(), Timestamp(now + 600 * SECOND_NS)))
    assert "has 2 of 3 backups" in short.text
    assert "and has 2: add one, or ask for fewer" in short.remedy
    assert not plans.is_due(lab.store.view(), lab.group, SystemClock().now())


async def test_a_damaged_backup_is_sent_anew(lab: Lab) -> None:
    await lab.back_up()
    [(node, backup)] = lab.backups()
    file = lab.files(node, backup) / "file"
    times = file.stat()
    file.write_bytes(bytes(2 * MIB))
    os.utime(file, ns=(times.st_atime_ns, times.st_mtime_ns))
    assert damaged_files(file.parent, file.parent.with_name("checksums")) == ["file"]
    await lab.nodes[node].backups.directories.write(replace(backup, is_damaged=True))
    await lab.report()
    assert await lab.back_up() == ""
    assert lab.newest() == lab.present()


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

    monkeypatch.setattr(runs, "asyncio", Mock(sleep=sleep))
    for _ in range(3):
        await backup_runs._pace(2_000_000)
    assert waits == pytest.approx([0.9, 1.9, 2.9])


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
        while lab.a.files() != {"_data", "_data/file"}:
            await asyncio.sleep(0.05)
    running.cancel()
    assert "no service asks for backups" in lab.findings()[0]


async def test_nothing_is_paused_while_a_manager_cannot_store_the_result(lab: Lab) -> None:
    """An older leader accepts the label unchecked."""
    lab.store.put(make_node("old", role="manager", features=()))
    assert not plans.is_due(lab.store.view(), lab.group, SystemClock().now())


async def test_no_first_backup_is_made_while_the_service_starts(lab: Lab) -> None:
    service = lab.group.members["data"].service
    for state, is_due in ((TaskState.STARTING, False), (TaskState.RUNNING, True)):
        lab.store.put(make_task("t", service, node="a", state=state))
        assert plans.is_due(lab.store.view(), lab.group, SystemClock().now()) == is_due


async def test_constraints_keep_backups_off_a_node_unless_they_name_the_one(lab: Lab) -> None:
    def targets() -> list[str]:
        state = lab.store.view()
        return [one.id for one in plans.targets(state, lab.group, state.node(NodeId("a")))]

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
    assert digest(lab.files(node, old)) == before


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
    assert ("is not one plain file" in error, len(lab.backups())) == (
        (False, 1) if kind == "plain" else (True, 0)
    )


async def test_a_node_that_forbids_exec_runs_no_dump(lab: Lab, tmp_path: Path) -> None:
    BackupSteps(lab.a.steps, lab.a.engine, tmp_path, frozenset({"exec"}))
    step = Dump(volume="data", transfer_id="t", task_id="t", command=("dump",))
    with pytest.raises(PermissionDenied, match="--forbid exec"):
        await lab.a.steps.carry_out(step, Mock(), Mock())


async def test_runs_of_one_stack_that_never_end_leave_room_for_others(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    desired, home = lab.group.members["data"], homes_of(lab.store.view())["data"]
    groups = []
    for number, stack in enumerate(["slow"] * runs.AT_ONCE + ["other"]):
        spec = replace(desired.service.spec, labels={NAMESPACE_LABEL: stack})
        own = desired._replace(service=replace(desired.service, spec=spec))
        groups.append(Group({f"{stack}_{number}": own}))
    homes = {one.names[0]: home for one in groups}
    lab.store.put(replace(lab.store.view().cluster, volume_homes=homes))
    begun: list[Group] = []

    async def never_end(group: Group, _: object) -> None:
        begun.append(group)
        await asyncio.Event().wait()

    monkeypatch.setattr(plans, "groups_of", lambda _: groups)
    monkeypatch.setattr(lab.runs, "_back_up", never_end)
    running = asyncio.ensure_future(lab.runs.run())
    for _ in range(20):
        await asyncio.sleep(0)
    running.cancel()
    assert groups[-1] in begun


async def test_a_user_gets_a_backup_that_is_not_due_and_sees_it_at_once(lab: Lab) -> None:
    await lab.run_now()
    lab.change()
    assert not plans.is_due(lab.store.view(), lab.group, SystemClock().now())
    await lab.run_now("logs")
    assert lab.newest() == lab.present()
    assert lab.said == ["backed up data, logs on b"] * 2


async def test_a_run_that_a_user_asks_for_waits_for_the_one_under_way(lab: Lab) -> None:
    leading = asyncio.ensure_future(lab.runs.run())
    while not lab.a.actions:
        await asyncio.sleep(0)
    lab.a.before = lambda step: lab.b.actions.append(f"a: {step.action}")
    await lab.run_now()
    leading.cancel()
    assert lab.said[0] == "waiting for another backup run to end"
    order = [one for one in lab.b.actions if one in ("a: freeze", "publish", "renew")]
    assert order == ["a: freeze", "publish", "publish", "a: freeze", "renew", "renew"]


async def test_a_failed_run_tells_the_user_and_is_recorded(lab: Lab) -> None:
    await lab.run_now()
    (lab.a.data() / "file").unlink()
    with pytest.raises(FailedPrecondition, match="backup of volume data failed: volume data is em"):
        await lab.run_now()
    assert "is empty" in homes_of(lab.store.view())["data"].backup_error


@pytest.mark.parametrize(
    "why",
    ["no backups on nodes", "no task has used", "a, which is down", "is being moved", "has 0"],
)
async def test_a_run_that_cannot_begin_is_refused_and_is_no_failure(lab: Lab, why: str) -> None:
    cluster = lab.store.view().cluster
    if why == "no backups on nodes":
        lab.ask(offsite=True)
    elif why == "no task has used":
        lab.store.put(replace(cluster, volume_homes={}))
    elif why == "a, which is down":
        lab.a.mark("down")
    elif why == "is being moved":
        held = replace(cluster.volume_homes["logs"], hold=VolumeHold(id="h", reason=why))
        await lab.store.update(lambda tx: set_home(tx, "logs", held))
    else:
        lab.ask("node.labels.trusted==yes", backups=1)
    with pytest.raises(ClusterError, match=why):
        await lab.run_now()
    assert not any(home.backup_error for home in homes_of(lab.store.view()).values())
    assert lab.a.actions == []


async def test_a_run_passes_over_drained_nodes_and_reads_a_drained_source(lab: Lab) -> None:
    def drain(name: str) -> None:
        node = lab.store.view().node(NodeId(name))
        lab.store.put(replace(node, spec=replace(node.spec, availability="drain")))

    await lab.run_now()
    drain("a")
    drain("b")
    lab.change()
    await lab.run_now()
    assert [node for node, _ in lab.backups()] == ["c"]
    assert lab.newest() == lab.present()
    lab.ask(backups=1, dump=("dump",), restore=("restore",))
    with pytest.raises(FailedPrecondition, match="the dump needs a task of service db"):
        await lab.run_now()
    drain("c")
    with pytest.raises(FailedPrecondition, match=r"other active nodes .* has 0"):
        await lab.run_now()


@pytest.mark.parametrize("action", ["freeze", "publish"])
@pytest.mark.parametrize("change", [{"node_id": "b"}, {"generation": 1}])
async def test_a_run_fails_if_a_move_or_a_load_overtakes_it(
    lab: Lab, action: str, change: dict[str, Any]
) -> None:
    def overtake(step: NodeStep) -> None:
        if step.action == action:
            cluster = lab.store.view().cluster
            homes = {name: replace(home, **change) for name, home in cluster.volume_homes.items()}
            lab.store.put(replace(cluster, volume_homes=homes))

    lab.ask("node.hostname!=b", backups=1)
    await lab.run_now()
    [before] = lab.backups()
    lab.ask("node.hostname!=c", backups=1)
    lab.a.before = lab.b.before = overtake
    with pytest.raises(FailedPrecondition, match="was moved or replaced meanwhile"):
        await lab.run_now()
    await lab.report()
    assert before in lab.backups(), "after the move it is the only one on another node"


async def test_an_error_without_a_text_ends_a_run(lab: Lab) -> None:
    async def time_out(_: Freeze) -> None:
        raise TimeoutError

    lab.a.steps.handle(plain(Freeze, time_out))
    with pytest.raises(FailedPrecondition, match="the backup of volume data failed"):
        await lab.run_now()


@pytest.mark.parametrize(("node", "step"), [("a", Freeze), ("b", PublishBackup)])
async def test_a_run_ends_with_the_term_of_its_leader_and_can_be_repeated(
    lab: Lab, node: str, step: type[NodeStep]
) -> None:
    volumes = VolumeControl(lab.store, lab.requests, SystemClock(), counting_ids("j"))
    control = BackupControl(lab.store, lab.requests, volumes, SystemClock(), counting_ids("s"))
    volumes.loops.clear()  # only the user's runs
    steps, is_stuck = lab.nodes[node].steps, asyncio.Event()

    async def stick(_: NodeStep) -> None:
        is_stuck.set()
        await asyncio.Event().wait()

    async def lead_and_back_up() -> tuple[asyncio.Future[None], str]:
        term = asyncio.ensure_future(volumes.run())
        while volumes._group is None:
            await asyncio.sleep(0)
        return term, control.back_up("data")

    usual = steps._actions[step]
    steps.handle(plain(step, stick))
    term, lost = await lead_and_back_up()
    await is_stuck.wait()
    term.cancel()
    await asyncio.wait([term])
    with pytest.raises(NotLeader):
        control.back_up("data")

    steps.handle(usual)
    term, job = await lead_and_back_up()
    with pytest.raises(NotFound, match="the leader has changed"):
        volumes.job(lost)
    while not volumes.job(job).is_done:
        await lab.report()
        await asyncio.sleep(0.05)
    assert volumes.job(job).error == ""
    term.cancel()
    await lab.report()
    assert lab.newest() == lab.present()


async def test_a_run_ends_when_its_source_is_lost(lab: Lab) -> None:
    lab.a.breaks = "freeze"
    with pytest.raises(FailedPrecondition, match="node a went away"):
        await lab.run_now()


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
    volumes = VolumeControl(lab.store, lab.requests, SystemClock(), counting_ids("j"))
    saver = OffsiteBackups(
        lab.store, lab.requests, volumes, lab.runs, Mock(), Mock(), SystemClock()
    )
    monkeypatch.setattr(saver, "_admit_nodes", AsyncMock())  # it needs restic
    if is_restore:
        homes = dict.fromkeys(NAMES, VolumeHome(node_id=NodeId(""), node_name="", is_awaited=True))
        lab.store.put(replace(lab.store.view().cluster, volume_homes=homes))
        for node in lab.store.view().nodes:
            lab.store.put(replace(node, volumes=()))
            lab.nodes[node.id].steps.handle(plain(Create, fail))
        monkeypatch.setattr(saver, "snapshots", AsyncMock(return_value=[OffsiteSnapshot(id="1")]))
        term = asyncio.ensure_future(volumes.run())
        while volumes._group is None:
            await asyncio.sleep(0)
        await saver._attempt(offsite_rules.Fetch(NAMES))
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


def test_a_stored_error_has_no_advice_for_the_command_line() -> None:
    again = Unavailable("it is gone", "run the command again")
    text = plans.error_text([again, again, FailedPrecondition("too slow", MAX_PAUSE_HINT)])
    assert text == "it is gone; too slow: allow more with max_pause in x-stack"
