"""Default backups leave a quarter of each disk free, and give their room back; on real disks."""

import asyncio
import contextlib
import os
import shutil
import subprocess
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.errors import DiskFull
from cluster.features.backups.findings import backup_findings
from cluster.features.backups.leader.pinned_runs import PinnedRuns
from cluster.features.backups.leader.turns import silent
from cluster.features.backups.node import free_space
from cluster.features.backups.rules import keepers, offsite_choice, plans
from cluster.features.backups.rules.groups import BackupSet, groups_of, lacks_room
from cluster.features.backups.rules.restore_plan import consequences_of
from cluster.features.volumes.node.files import room_at
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.volumes.offsite import OffsiteSnapshot
from cluster.runtime.clock import SystemClock
from stack.engine_api.backup_policy import BackupPolicy
from tests.support.root_mark import needs_root
from tests.support.volume_trees import MIB
from tests.unit.cluster.features.backups.backup_lab import Lab
from tests.unit.cluster.features.volumes.volume_nodes import FakeNode, connected
from tools.support.builders import make_service

pytestmark = [needs_root, pytest.mark.slow]

SIZES_MIB = {"large": 20, "small": 1}
TIGHT_MIB = 256
SHORT_MIB = 192


class Disks(Lab):
    """Each node has a small disk of its own; one service on a has a large and a small volume."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory, tuple(SIZES_MIB), 0)
        self.directory = directory
        self.store.put(replace(self.store.view().cluster, reached_release="0.8.0"))
        self.deploy()
        for name, size_mib in SIZES_MIB.items():
            self.write(name, size_mib)
        for node in self.nodes.values():
            node.backups.free_space.ask_leader.provide(
                partial(self.runs.removals.dispensable, node.id)
            )

    def deploy(self, *with_policy: str) -> None:
        options = VolumeOptions(labels=BackupPolicy(backups=1).labels())
        mounts = tuple(
            Mount(source=n, target=f"/{n}", volume_options=options if n in with_policy else None)
            for n in self.names
        )
        service = replace(make_service("db"), has_default_backups=True)
        container = ContainerSpec(image="db", mounts=mounts)
        template = replace(service.spec.task_template, container_spec=container)
        self.store.put(replace(service, spec=replace(service.spec, task_template=template)))

    def write(self, name: str, size_mib: int) -> None:
        (self.a.data(name) / "file").write_bytes(os.urandom(size_mib * MIB))

    def leave(self, node: str, free_mib: int) -> None:
        """Let a disk have so much free. It is in memory, so it shrinks in place of filling."""

        disk = os.statvfs(self.directory / node)
        used_bytes = (disk.f_blocks - disk.f_bfree) * disk.f_frsize
        size = f"remount,size={used_bytes + free_mib * MIB}"
        subprocess.run(["mount", "-o", size, self.directory / node], check=True)

    async def scheduled(self) -> str:
        for node in self.nodes.values():
            node.actions.clear()
        groups = groups_of(self.store.view())
        running = asyncio.ensure_future(self.runs._run_and_record(groups, silent, keepers.targets))
        await self.until(running.done)
        await self.report()
        return "".join(running.result().values())

    def keepers(self, name: str) -> set[str]:
        return {node for node, _ in self.backups(name)}

    def mirrors(self) -> set[str]:
        return {path.parent.name for path in self.a.engine.root.glob("*/.stackyard-mirror-*")}

    def errors(self) -> list[str]:
        found = backup_findings(self.store.view(), SystemClock().now(), lambda *_, **__: "")
        return [f"{one.text}: {one.remedy}" for one in found if one.severity == "error"]

    def lose(self, node_id: str) -> None:
        node = self.store.view().node(node_id)
        self.store.put(replace(node, status=replace(node.status, state="down")))

    async def relieve(self, node: FakeNode) -> None:
        await node.backups.free_space._relieve(self.directory / node.id)
        await self.report()

    async def until(self, is_done: Callable[[], bool]) -> None:
        async with asyncio.timeout(120):
            while not is_done():
                await asyncio.sleep(0.2)
                await self.report()


@pytest.fixture
def mounted(tmp_path: Path) -> Iterator[Path]:
    with contextlib.ExitStack() as mounts:
        for name in "abc":
            (tmp_path / name).mkdir()
            options = "size=400m,nr_inodes=1000"
            command = ["mount", "-t", "tmpfs", "-o", options, "tmpfs", tmp_path / name]
            subprocess.run(command, check=True)
            mounts.callback(subprocess.run, ["umount", "--lazy", tmp_path / name], check=True)
        yield tmp_path


@pytest.fixture
async def disks(mounted: Path) -> AsyncIterator[Disks]:
    lab = Disks(mounted)
    async with connected(lab.requests, lab.nodes.values()) as lab.addr:
        yield lab


async def test_a_volume_that_does_not_fit_is_neither_copied_nor_holds_up_the_rest(
    disks: Disks,
) -> None:
    disks.leave("b", TIGHT_MIB + 10)
    disks.leave("c", TIGHT_MIB + 10)
    disks.deploy("small")
    assert await disks.scheduled() == ""
    assert (disks.keepers("small"), disks.keepers("large")) == ({"b"}, set())
    assert disks.mirrors() == {"small"}
    [error] = disks.errors()
    for part in ("volume large has no room", "node b: a copy of its 21", "/b;", "`backups: 0`"):
        assert part in error
    assert plans.is_sound(disks.store.view(), disks.group)
    assert not plans.is_due(disks.store.view(), disks.group, SystemClock().now())

    pinned = []

    async def pin(names: list[str], _: int) -> None:
        pinned.extend(names)

    running = asyncio.ensure_future(disks.runs.run_now(["large"], silent, pin))
    await disks.until(running.done)
    running.result()
    assert pinned == ["small"]

    disks.leave("c", TIGHT_MIB + 30)
    assert await disks.scheduled() == ""
    assert "c" in disks.keepers("small") & disks.keepers("large")
    assert disks.errors() == []


@pytest.mark.parametrize("lacking", ["bytes", "inodes"])
async def test_a_source_without_room_pauses_nothing_unless_a_user_insists(
    disks: Disks, lacking: str
) -> None:
    if lacking == "bytes":
        disks.leave("a", TIGHT_MIB - 1)
    else:
        for number in range(os.statvfs(disks.directory / "a").f_favail - 250):
            (disks.directory / "a" / str(number)).touch()
    assert "node a: a copy of" in await disks.scheduled()
    assert {"lend", "freeze"}.isdisjoint(disks.a.actions)
    assert len(disks.errors()) == 2

    with pytest.raises(DiskFull):
        await disks.runs.run_now(["large"], silent)

    manual = PinnedRuns(disks.store, disks.runs, SystemClock(), disks.new_id)
    running = asyncio.ensure_future(manual.run_manual(["large"], None, silent))
    await disks.until(running.done)
    running.result()
    disks.leave("b", SHORT_MIB - 50)
    await disks.relieve(disks.b)
    assert disks.keepers("large") == {"b"}, "a user has asked for it"


async def test_a_mirror_that_outgrows_the_room_ends_and_is_not_made_again(disks: Disks) -> None:
    await disks.scheduled()
    disks.write("large", 60)
    disks.write("small", 2)
    disks.leave("a", TIGHT_MIB + 10)
    assert await disks.scheduled() == ""
    assert disks.mirrors() == {"small"}
    assert lacks_room(disks.store.view(), "large")
    assert (len(disks.backups("large")), len(disks.backups("small"))) == (1, 2)
    await disks.scheduled()
    assert disks.a.actions.count("lend") == 1

    disks.lose("a")
    plan = disks.plan(name="small")
    sizes = {part.volume: part.source.backup.size_bytes // MIB for part in plan.parts}
    assert sizes == {"small": 2, "large": 20}
    assert any("different moments" in one for one in consequences_of(disks.store.view(), plan))


async def test_a_transfer_that_outgrows_the_room_is_not_repeated(disks: Disks) -> None:
    await disks.scheduled()
    disks.leave("b", TIGHT_MIB + 3)
    disks.leave("c", TIGHT_MIB - 1)
    disks.write("large", 20)
    assert await disks.scheduled() == ""
    assert "receive blocks" in disks.b.actions
    assert "node b: " in disks.errors()[0]
    assert len(disks.backups("large")) == 1
    await disks.scheduled()
    assert disks.a.actions.count("lend") == 1
    await disks.until(lambda: shutil.disk_usage(disks.directory / "b").free > TIGHT_MIB * MIB)


async def test_a_small_volume_displaces_a_large_one(disks: Disks) -> None:
    await disks.scheduled()
    disks.leave("b", TIGHT_MIB - 5)
    disks.leave("c", TIGHT_MIB - 5)
    disks.write("small", 2)
    for _ in range(2):
        assert await disks.scheduled() == ""
        assert disks.keepers("large") == set()
        assert disks.backups("small")[-1][1].size_bytes // MIB == 2


async def test_a_filling_disk_gets_its_room_back_in_order(
    disks: Disks, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(free_space, "LOOK_EVERY_S", 0.01)
    watches = [
        asyncio.ensure_future(node.backups.free_space.run(disks.directory / "images"))
        for node in (disks.a, disks.b)
    ]
    await disks.scheduled()
    disks.write("small", 2)
    await disks.scheduled()
    disks.leave("a", TIGHT_MIB - 5)
    await disks.until(lambda: disks.mirrors() == {"small"})
    disks.leave("b", SHORT_MIB + 5)
    await disks.until(lambda: len(disks.backups("small")) == 1)
    await disks.relieve(disks.b)
    assert disks.keepers("large") == {"b"}
    disks.leave("b", SHORT_MIB - 100)
    await disks.until(lambda: not disks.backups("large"))
    await disks.relieve(disks.b)
    assert disks.keepers("small") == {"b"}, "its room would help nobody"
    for watch in watches:
        watch.cancel()


async def test_no_only_copy_gives_way(disks: Disks) -> None:
    async def stays() -> bool:
        await disks.relieve(disks.b)
        return disks.keepers("large") == {"b"}

    await disks.scheduled()
    disks.leave("b", SHORT_MIB - 5)
    ready = disks.store.view().node("a")
    disks.lose("a")
    assert await stays(), "its node is down"
    disks.store.put(replace(ready, volumes=()))
    assert await stays(), "the volume has vanished"
    disks.store.put(ready)
    disks.a.breaks = "describe live"
    assert await stays(), "its node has died a moment ago"
    disks.a.breaks = ""
    disks.store.put(ready)
    disks.write("large", 1)
    assert await stays(), "it has shrunk since its last backup"
    disks.write("large", 20)
    disks.deploy("large")
    assert await stays(), "it has got a policy"
    disks.deploy()
    [(_, backup)] = disks.backups("large")
    disks.runs.being_read.append(BackupSet(disks.store.view().node("b"), 0, (backup,)))
    assert await stays(), "a restore is about to read it"
    disks.runs.being_read.clear()
    assert not await stays()


async def test_the_last_full_backup_of_a_shrunk_volume_stays(
    disks: Disks, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(free_space, "TRIFLE_BYTES", 0)  # its newest backup is tiny
    await disks.scheduled()
    disks.write("large", 1)
    await disks.scheduled()
    disks.write("large", 20)  # with other data
    disks.leave("b", SHORT_MIB - 50)
    await disks.relieve(disks.b)
    assert [backup.size_bytes // MIB for _, backup in disks.backups("large")] == [20]


async def test_what_somebody_has_asked_for_outranks_the_default(disks: Disks) -> None:
    await disks.scheduled()
    node = disks.store.view().node("b")
    room_bytes = room_at(disks.directory / "b")
    assert await disks.runs.removals.extra_bytes(node) // MIB == 21
    await disks.runs.removals.make_room(node, room_bytes + 30 * MIB)
    await disks.report()
    assert disks.keepers("large") == {"b"}, "what cannot fit costs nothing"

    # Only a first backup is refused in advance. A later one may arrive before the disk is measured.
    await disks.runs.removals.remove("small", only_left=False)
    await disks.report()
    disks.deploy("small")
    disks.write("small", 12)
    disks.leave("b", 64 + 5)
    disks.leave("c", 64)
    assert await disks.scheduled() == ""
    assert disks.keepers("large") == set()
    assert disks.backups("small")[-1][1].size_bytes // MIB == 12


def test_a_volume_without_room_takes_no_snapshot_of_its_group_back() -> None:
    old, new = OffsiteSnapshot(id="1", at=1), OffsiteSnapshot(id="2", at=2)
    found = {"db": [old, new], "large": [old], "never": []}
    choose = partial(offsite_choice.choose_beside, found, unfit=["large", "never"])
    assert choose("") == {"db": new, "large": old}
    assert choose("2") == {"db": new}
