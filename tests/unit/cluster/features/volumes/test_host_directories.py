"""A directory that was taken over stays the data, or is marked; files and mounts are real."""

import asyncio
import contextlib
import itertools
import json
import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from cluster.engine import outdated_directories, volume_directory
from cluster.errors import FailedPrecondition
from cluster.executor.volumes.node_volumes import check_volumes
from cluster.features.volumes import steps
from cluster.features.volumes.directory_rules import about_directories, lately_left
from cluster.features.volumes.directory_steps import (
    KEEPS_DIRECTORIES,
    KeepDirectory,
    LeaveDirectory,
)
from cluster.features.volumes.leader import host_directories, transfers
from cluster.features.volumes.node import directory_exchange
from cluster.features.volumes.node.directories import Directories
from cluster.features.volumes.node.host_directories import HostDirectories
from cluster.features.volumes.node.pending_dumps import staged_dump
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.model.volumes.volume import NodeVolume, VolumeHome
from cluster.runtime.clock import SystemClock
from stack.engine_api.host_paths import PATH_LABEL
from stack.engine_api.path_records import PathRecord
from stack.engine_api.volume_markers import OUTDATED_FILES, OUTDATED_NOTE, PENDING_DUMP
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.volumes.deaths import dying_at
from tests.unit.cluster.features.volumes.transfer_lab import Lab, running
from tests.unit.cluster.features.volumes.volume_nodes import FakeNode

FORMER = {"rows": "former", "logs/log": "former", "late": "former"}
NEW = {"rows": "new", "logs/old": "new"}


def write(directory: Path, texts: dict[str, str]) -> None:
    for name, text in texts.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def files(directory: Path) -> dict[str, str]:
    found = (one for one in directory.rglob("*") if one.is_file())
    return {str(one.relative_to(directory)): one.read_text() for one in found}


class Host:
    """A node with a project, whose ./data the volume ``data`` takes over."""

    def __init__(self, root: Path) -> None:
        self.node = FakeNode("a", root, Mock())
        self.disk = root / "disk"
        self.directory = self.disk / "project/data"
        self.top = self.node.data()
        HostDirectories(self.node.steps, self.node.engine)
        self.node.steps.handle(*Directories(self.node.steps, self.node.engine, root / "s").taking)

    async def start(self, path: str = "data") -> Host:
        write(self.directory, FORMER)
        write(self.directory.parent, {"compose.yaml": "services: {db: {volumes: [./data:/d]}}"})
        await self.node.steps.recover()
        await self.take_over(path)
        return self

    async def take_over(self, path: str = "data") -> None:
        labels = {PATH_LABEL: path}
        await self.do(
            steps.TakeDirectory(volume="data", directory=str(self.directory), labels=labels)
        )

    async def do(self, step: Any) -> Any:
        send = AsyncMock()
        await self.node.steps.carry_out(step, Mock(), send)
        return json.loads(send.call_args.args[0]) if send.called else None

    async def stage(self, transfer_id: str, source: str = "") -> str:
        keep = KeepDirectory(volume="data", transfer_id=transfer_id, source=source)
        if not source:
            write(await self.node.steps.staged(keep), NEW)
            write(staged_dump(await self.node.steps.staged(keep)), {"dump": "new"})
        return await self.do(keep)

    async def prepare(self, aside: str, source: str = "") -> None:
        await self.do(
            steps.PrepareExchange(volume="data", transfer_id=aside, aside=aside, source=source)
        )

    async def settle(self, transfer_id: str, *, is_decided: bool = True) -> None:
        await self.do(
            steps.SettleExchange(volume="data", transfer_id=transfer_id, is_decided=is_decided)
        )

    async def restore(self, aside: str, source: str = "") -> str:
        said = await self.stage(aside, source)
        await self.prepare(aside, source)
        await self.settle(aside)
        return said

    async def restart(self) -> None:
        await VolumeSteps(self.node.engine).recover()

    def data_of(self, name: str) -> tuple[dict[str, str], str]:
        data = volume_directory.data_of_aside(self.node.data(name))
        return files(data), (data.with_name(PENDING_DUMP) / "dump").read_text()


@pytest.fixture(autouse=True)
def without_syncs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.system.libc.syncfs", lambda *_: None)  # no power fails here


@pytest.fixture
def mount() -> Iterator[Callable[..., None]]:
    def mount_disk(place: Path, options: str = "mode=755") -> None:
        place.mkdir(parents=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", options, "none", place], check=True)
        mounted.callback(subprocess.run, ["umount", "--lazy", place], check=True)

    with contextlib.ExitStack() as mounted:
        yield mount_disk


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize("place", ["Docker's disk", "another disk", "a mount point"])
async def test_a_directory_stays_the_data_through_a_death_at_each_change(
    tmp_path: Path, mount: Callable[..., None], place: str
) -> None:
    for number in itertools.count():
        host = Host(tmp_path / str(number))
        if place != "Docker's disk":
            mount(host.disk if place == "another disk" else host.directory)
        await host.start()
        os.chown(host.directory, 77, 88)
        write(host.top.with_name(PENDING_DUMP), {"dump": "former"})
        before = host.directory.stat()
        mark = volume_directory.mark_of(host.top)

        await host.stage("first")
        await host.prepare("first")
        with dying_at(number) as in_exchange:
            await host.settle("first")
        await host.restart()
        if files(host.directory) not in (FORMER, NEW):
            with pytest.raises(FailedPrecondition, match="is unfinished"):
                volume_directory.prepare_for_task(host.top)
        await host.settle("first")
        volume_directory.prepare_for_task(host.top)
        assert (files(host.directory), host.directory.stat().st_uid) == (NEW, 77)
        assert volume_directory.mark_of(host.top) != mark

        with dying_at(number) as in_undo:
            await host.stage("given-up", "first")
            await host.prepare("given-up", "first")
            await host.settle("given-up", is_decided=False)
        await host.restart()
        await host.settle("given-up", is_decided=False)
        assert (host.data_of("data"), host.data_of("first")) == ((NEW, "new"), (FORMER, "former"))

        await host.restore("second", "first")
        assert (host.data_of("data"), host.data_of("second")) == ((FORMER, "former"), (NEW, "new"))
        assert (host.top.stat().st_ino, host.top.stat().st_uid) == (before.st_ino, 77)
        assert volume_directory.source_of(host.node.data("second")) == ""
        await host.do(steps.Remove(volume="second"))
        assert not list(host.disk.rglob(".stackyard*"))
        if not (in_exchange or in_undo):
            break
    assert number > 10


@needs_root
@pytest.mark.parametrize(("options", "is_copied"), [("mode=755", False), ("uid=1000", True)])
async def test_nothing_is_copied_in_the_outage_if_the_other_disk_has_a_place_for_root_alone(
    tmp_path: Path, mount: Callable[..., None], options: str, *, is_copied: bool
) -> None:
    host = Host(tmp_path)
    mount(host.disk, options)
    await host.start()
    assert ("has to be copied" in await host.stage("first")) == is_copied
    inodes = {one.stat().st_ino for one in host.disk.rglob("rows")}
    assert len(inodes) == (1 if is_copied else 2)
    await host.prepare("first")
    await host.settle("first")
    assert (files(host.directory), files(host.node.data("first"))) == (NEW, FORMER)
    assert is_copied or inodes == {one.stat().st_ino for one in host.disk.rglob("rows")}


async def test_a_deleted_directory_is_made_again(tmp_path: Path) -> None:
    host = await Host(tmp_path).start()
    shutil.rmtree(host.directory)
    await host.restore("first")
    assert files(host.directory) == files(host.top) == NEW


@pytest.mark.parametrize("is_link", [False, True])
async def test_nothing_is_written_to_what_has_taken_the_directorys_place(
    tmp_path: Path, *, is_link: bool
) -> None:
    host = await Host(tmp_path).start()
    host.directory.rename(tmp_path / "away")
    if is_link:
        write(tmp_path / "other", {"file": "another's"})
        host.directory.symlink_to(tmp_path / "other")
    else:
        host.directory.mkdir()  # as if its disk were not mounted
    before = files(host.directory)
    assert "is not marked" in await host.do(LeaveDirectory(volume="data"))
    await host.restore("first")
    assert (files(host.directory), files(host.top)) == (before, NEW)


@needs_root
@pytest.mark.parametrize("why", ["the project itself", "deployments read", "no room"])
async def test_a_directory_that_cannot_take_the_data_has_a_note_until_the_undo(
    tmp_path: Path, mount: Callable[..., None], monkeypatch: pytest.MonkeyPatch, why: str
) -> None:
    host = Host(tmp_path)
    mount(host.disk)
    await host.start("." if why == "the project itself" else "data")
    if why == "deployments read":
        write(host.directory.parent, {"prod.yml": "a: {env_file: !override [./data/late]}"})
    if why == "no room":
        monkeypatch.setattr(directory_exchange, "room_at", lambda _: 0)
    assert why in await host.restore("first")
    assert files(host.top) == NEW
    assert files(host.directory).keys() == {*FORMER, OUTDATED_NOTE}
    await host.restore("second", "first")
    assert files(host.top) == files(host.directory) == FORMER


@pytest.mark.parametrize("is_repeated", [False, True])
async def test_files_are_put_away_and_brought_back_through_a_death_at_each_change(
    tmp_path: Path, *, is_repeated: bool
) -> None:
    for number in itertools.count():
        host = await Host(tmp_path / str(number)).start()
        with dying_at(number) as in_leaving:
            await host.do(LeaveDirectory(volume="data"))
        if is_repeated:
            await host.do(LeaveDirectory(volume="data"))
            assert {one.name for one in host.directory.iterdir()} == {OUTDATED_FILES, OUTDATED_NOTE}
            assert files(host.top) == FORMER
        with dying_at(number) as in_return:
            outdated_directories.bring_back(host.top)
        outdated_directories.bring_back(host.top)
        assert files(host.directory) == files(host.top) == FORMER
        if not (in_leaving or in_return):
            break
    assert number > 5


@pytest.mark.parametrize("is_pruned", [False, True])
async def test_a_bind_mount_gets_the_files_back_through_a_death_at_each_change(
    tmp_path: Path, *, is_pruned: bool
) -> None:
    for number in itertools.count():
        host = await Host(tmp_path / str(number)).start()
        await host.do(LeaveDirectory(volume="data"))
        if is_pruned:
            await host.do(steps.Remove(volume="data"))
        bind = {"Type": "bind", "Source": str(host.directory / "logs")}
        payload = {"HostConfig": {"Mounts": [bind]}}
        with dying_at(number) as deaths:
            await check_volumes(host.node.engine, payload, 0, "shop")
        await check_volumes(host.node.engine, payload, 0, "shop")
        assert files(host.directory).items() >= FORMER.items()
        assert is_pruned or host.top.samefile(host.directory)
        if not deaths:
            break
    assert files(host.directory) == FORMER


async def test_files_that_were_put_away_are_never_mixed_with_new_ones(tmp_path: Path) -> None:
    host = await Host(tmp_path).start()
    await host.do(LeaveDirectory(volume="data"))
    write(host.directory, {"fresh": "of Compose"})
    with pytest.raises(FailedPrecondition, match="such as 'fresh'"):
        outdated_directories.bring_back(host.top)
    await host.take_over()
    assert {one.name for one in host.top.iterdir()} == {OUTDATED_FILES, "fresh"}


@pytest.mark.parametrize(
    ("script", "said"),
    [
        ("git init -q; touch data/.gitkeep; git add data/.gitkeep", "are set aside"),
        ("git init -q; git add data/logs", "git tracks files"),
        ("echo 'a: {build: .}' > compose.yaml", "may be built"),
        ("echo 'a: {build: .}' > compose.yaml; git init -q; git add compose.yaml", "are set aside"),
        ("echo 'a: {image: data, depends_on: [data]}' > compose.yaml", "are set aside"),
        ("touch data/Dockerfile", "the project's Dockerfile"),
        ("", "container front mounts it"),
    ],
)
async def test_files_stay_in_place_if_others_need_them(
    tmp_path: Path, script: str, said: str
) -> None:
    host = await Host(tmp_path).start()
    await asyncio.to_thread(
        subprocess.run, ["sh", "-ec", script], cwd=host.directory.parent, check=True
    )
    if not script:
        bind = {"Type": "bind", "Source": str(host.directory / "logs")}
        host.node.engine.users.append({"Id": "1", "Names": ["/front"], "Mounts": [bind]})
    assert said in await host.do(LeaveDirectory(volume="data"))
    assert (host.directory / "rows").exists() == (said != "are set aside")
    assert (host.directory / ".gitkeep").exists() == (".gitkeep" in script)
    assert (host.directory / OUTDATED_NOTE).exists()


def lab_with_directory(directory: Path, *features: str) -> Lab:
    lab = Lab(directory.parent)
    lab.a.data().rename(directory)
    lab.a.data().symlink_to(directory)
    HostDirectories(lab.a.steps, lab.a.engine)
    node = lab.node("a")
    described = replace(node.description, features=(*node.description.features, *features))
    volume = NodeVolume(name="data", directory=str(directory))
    lab.store.put(replace(node, description=described, volumes=(volume,)))
    return lab


@needs_root
async def test_a_node_that_forbids_host_binds_changes_no_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transfers, "REPORTING_S", 0)
    lab = lab_with_directory(tmp_path / "data")
    [sentence] = about_directories(lab.store.view(), {"data": lab.node("a")})
    assert "stays as it is" in sentence
    async with running(lab):
        archive = await lab.save()
        (tmp_path / "data/late").touch()
        job_id = lab.control.load("data", lab.node("a"))
        await lab.control.write(job_id, 0, archive, is_end=True)
        assert not (await lab.finished(job_id)).error
    assert {one.name for one in (tmp_path / "data").iterdir()} == {"file", "late"}


async def test_a_new_leader_marks_the_directory_of_a_recent_move(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(host_directories, "LOOK_S", 0.01)
    directory = tmp_path / "data"
    lab = lab_with_directory(directory, KEEPS_DIRECTORIES)
    now = SystemClock().now()
    record = PathRecord(
        path="data",
        kind="volume",
        volume="data",
        directory=str(directory),
        node_id="a",
        left_at=now,
    )
    cluster = replace(lab.store.view().cluster, project_paths={"shop": (record,)})
    lab.store.put(cluster)
    assert not list(lately_left(lab.store.view(), now)), "its home is still there"
    lab.store.put(replace(cluster, volume_homes={"data": VolumeHome(node_id="b", node_name="b")}))
    assert not list(lately_left(lab.store.view(), now + 25 * 3600 * 10**9))
    async with running(lab), asyncio.timeout(30):
        while not (directory / OUTDATED_FILES / "file").exists():
            await asyncio.sleep(0.01)
