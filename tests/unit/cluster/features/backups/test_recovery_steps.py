"""A copy becomes a volume only as a checked clone, and an old volume keeps its data aside."""

import contextlib
import os
import shutil
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition, NotFound
from cluster.features.backups.node.checksums import list_files, write_listing
from cluster.features.backups.node.directories import BackupDirectories
from cluster.features.backups.node.dumps import prepare_restore, stage_dump
from cluster.features.backups.node.recovery import set_aside, take_backup
from cluster.features.backups.node.steps import BackupSteps
from cluster.features.backups.node.stored_backup import CHECKSUMS, FILES
from cluster.features.backups.steps import DiscardUnwritten, RestoreBackup
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.model.services.container import VolumeOptions
from cluster.model.tasks.task import OneOff
from cluster.model.volumes.volume import VolumeBackup
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from stack.engine_api.anonymous_volumes import anonymous_labels, anonymous_name
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.host_paths import PATH_LABEL
from stack.engine_api.volume_markers import PENDING_DUMP
from stack.engine_api.well_known import NAMESPACE_LABEL, TASK_ID_LABEL
from tests.support.root_mark import needs_root
from tests.support.storage_cases import mounting, volume
from tests.support.volume_trees import digest, fill
from tools.support.builders import make_task

STEP = RestoreBackup(volume="data", transfer_id="t", record=VolumeBackup(volume="data", id="one"))


class FakeEngine:
    """The volumes of an engine, in a directory."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.socket = root / "engine.sock"
        self.containers: list[dict[str, Any]] = []  # all have the volume "data"
        self.labels: dict[str, object] = {}

    async def root_directory(self) -> Path:
        return self.root

    async def volume(self, name: str) -> dict[str, Any]:
        if not (self.root / name).exists():
            raise NotFound(name)
        place = {"Name": name, "Driver": "local", "Mountpoint": str(self.root / name)}
        return {**place, "Labels": self.labels.get(name)}

    async def list_volumes(self) -> list[dict[str, Any]]:
        return [await self.volume(name) for name in self.labels if (self.root / name).exists()]

    async def create_volume(self, name: str, labels: object) -> None:
        (self.root / name).mkdir(exist_ok=True)
        self.labels.setdefault(name, labels)

    async def remove_volume(self, name: str) -> None:
        if self.containers:
            raise FailedPrecondition("volume is in use")
        shutil.rmtree(self.root / name)

    async def list_containers(self, filters: dict[str, list[str]]) -> list[dict[str, Any]]:
        return [c for c in self.containers if c["Labels"].keys() >= set(filters.get("label", ()))]

    async def inspect(self, container: str) -> dict[str, Any]:
        return {"State": {"Status": self.containers[0]["State"]}}

    async def remove(self, container: str) -> None:
        if self.containers[0]["State"] == "removing":
            raise FailedPrecondition("removal is already in progress")
        self.containers.clear()

    remove_ended = remove


@pytest.fixture
async def directories(tmp_path: Path) -> BackupDirectories:
    directories = BackupDirectories(FakeEngine(tmp_path))  # type: ignore[arg-type]
    grown = await directories.directory("data") / ".grown"
    (grown / FILES).mkdir(parents=True)
    fill(grown / FILES)
    (grown / FILES / "shared").write_text("with the copy before")
    os.link(grown / FILES / "shared", tmp_path / "before")
    write_listing(grown / CHECKSUMS, list_files(grown / FILES, {}))
    assert STEP.record is not None
    await directories.publish(grown, STEP.record)
    (tmp_path / "staged").mkdir()
    return directories


@needs_root
async def test_a_clone_has_all_of_its_backup_and_shares_no_file(
    directories: BackupDirectories, tmp_path: Path
) -> None:
    await take_backup(directories, STEP, tmp_path / "staged")
    assert digest(tmp_path / "staged") == digest(await directories.directory("data", "one") / FILES)
    (tmp_path / "staged/shared").write_text("by the database")
    assert (tmp_path / "before").read_text() == "with the copy before"


@needs_root
async def test_a_backup_with_one_other_byte_is_refused_and_marked(
    directories: BackupDirectories, tmp_path: Path
) -> None:
    status = (tmp_path / "before").stat()
    (tmp_path / "before").write_text("with the copy befora")
    os.utime(tmp_path / "before", ns=(status.st_atime_ns, status.st_mtime_ns))
    with pytest.raises(FailedPrecondition, match=r"is damaged \('shared'\)"):
        await take_backup(directories, STEP, tmp_path / "staged")
    assert [one.is_damaged for one in await directories.list()] == [True]


@needs_root
async def test_a_backup_is_not_taken_where_a_path_of_the_service_is_missing(
    directories: BackupDirectories, tmp_path: Path
) -> None:
    step = replace(STEP, paths=(str(tmp_path), str(tmp_path / "db.conf")))
    with pytest.raises(FailedPrecondition, match=r"db\.conf, which is missing"):
        await take_backup(directories, step, tmp_path / "staged")
    assert not any((tmp_path / "staged").iterdir())


async def test_setting_aside_can_be_interrupted_and_repeated(tmp_path: Path) -> None:
    async def die(name: str) -> None:
        raise OSError(name)

    async def remove(name: str) -> None:
        shutil.rmtree(tmp_path / name)

    engine: Any = FakeEngine(tmp_path)
    await engine.create_volume("data", {NAMESPACE_LABEL: "shop", "other": "label"})
    (tmp_path / "data/file").write_text("newer")
    with pytest.raises(OSError, match="data"):
        await set_aside(engine, "data", "aside", die)
    for _ in range(2):
        await set_aside(engine, "data", "aside", remove)
    assert [path.name for path in tmp_path.rglob("*")] == ["aside", "file"]
    assert engine.labels["aside"] == {NAMESPACE_LABEL: "shop", ASIDE_LABEL: "data"}


def test_no_link_beside_a_dump_is_followed(tmp_path: Path) -> None:
    (tmp_path / "of the host").write_text("as it was")
    (tmp_path / "staged").mkdir()
    (tmp_path / "staged/dump").write_text("rows")
    (tmp_path / "staged/service").symlink_to(tmp_path / "of the host")
    with contextlib.suppress(FailedPrecondition):
        stage_dump(tmp_path / "staged", "db")
    assert (tmp_path / "of the host").read_text() == "as it was"


async def test_a_one_off_task_does_not_start_on_a_volume_that_is_a_dump(tmp_path: Path) -> None:
    engine = volume_with_container(tmp_path, "exited")
    (tmp_path / PENDING_DUMP).mkdir()
    (tmp_path / PENDING_DUMP / "dump").touch()
    task = replace(make_task("t", mounting("db", volume("data"))), one_off=OneOff())
    with pytest.raises(FailedPrecondition, match="still a dump"):
        await prepare_restore(engine, task)


def volume_with_container(root: Path, state: str, *labels: str) -> Any:
    engine, mounts = FakeEngine(root), [{"Name": "data"}]
    engine.containers.append(
        {"Id": "c", "State": state, "Labels": dict.fromkeys(labels, "t"), "Mounts": mounts}
    )
    (root / "data").mkdir()
    (root / "data/file").write_text("newer")
    return engine


async def test_setting_aside_fails_while_the_agent_removes_the_container_of_a_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader repeats a step that fails, and forgets the volume after one that succeeds."""
    monkeypatch.setattr("cluster.features.volumes.node.local_volumes.RETRY_S", 0)
    engine = volume_with_container(tmp_path, "removing", TASK_ID_LABEL)
    remove = VolumeSteps(engine).remove
    with pytest.raises(FailedPrecondition, match="in use"):
        await set_aside(engine, "data", "aside", remove)
    engine.containers.clear()
    await set_aside(engine, "data", "aside", remove)
    assert [path.name for path in tmp_path.rglob("*")] == ["aside", "file"]


@pytest.mark.parametrize("state", ["created", "exited"])
@pytest.mark.parametrize("labels", [(), (TASK_ID_LABEL,)])
async def test_only_a_container_of_the_user_keeps_the_old_name(
    tmp_path: Path, state: str, labels: tuple[str, ...]
) -> None:
    engine = volume_with_container(tmp_path, state, *labels)
    await set_aside(engine, "data", "aside", VolumeSteps(engine).remove)
    assert (tmp_path / "data").exists() == (not labels)
    assert (tmp_path / "aside/file").read_text() == "newer"


async def test_setting_aside_leaves_a_directory_that_was_taken_over(tmp_path: Path) -> None:
    engine: Any = FakeEngine(tmp_path)
    (tmp_path / "project").mkdir()
    (tmp_path / "project/file").write_text("the user's")
    (tmp_path / "data").symlink_to(tmp_path / "project")
    await set_aside(engine, "data", "aside", VolumeSteps(engine).remove)
    assert (tmp_path / "project/file").read_text() == "the user's"
    assert (tmp_path / "aside").readlink() == tmp_path / "project"
    assert not (tmp_path / "data").exists()


async def test_a_waiting_dump_empties_only_the_anonymous_volumes_below_its_mount(
    tmp_path: Path,
) -> None:
    engine: Any = FakeEngine(tmp_path)
    await engine.create_volume("data", {})
    (tmp_path / PENDING_DUMP).mkdir()
    (tmp_path / PENDING_DUMP / "dump").write_text("rows")
    (tmp_path / PENDING_DUMP / "service").write_text("db")
    owners = [("db", "/data/rows"), ("db", "/data"), ("db", "/database"), ("other", "/data/rows")]
    names = [anonymous_name(service, 1, target) for service, target in owners]
    for name, (service, target) in zip(names, owners, strict=True):
        await engine.create_volume(name, anonymous_labels("shop", service, 1, target))
        (tmp_path / name / "file").write_text("old")
    policy = BackupPolicy(backups=1, dump=("dump",), restore=("restore",))
    mount = replace(volume("data"), volume_options=VolumeOptions(labels=policy.labels()))
    await prepare_restore(engine, make_task("task", mounting("db", mount)))
    assert [(tmp_path / name / "file").exists() for name in names] == [False, True, True, True]


@pytest.mark.parametrize("is_written", [False, True])
async def test_a_node_looks_again_before_it_discards_a_volume(
    tmp_path: Path, is_written: bool
) -> None:
    engine: Any = FakeEngine(tmp_path)
    await engine.create_volume("data", {PATH_LABEL: "data"})
    if is_written:
        (tmp_path / "data/file").write_text("after the last report")
    backups = BackupSteps(VolumeSteps(engine), engine, tmp_path, frozenset())
    assert await backups._discard(DiscardUnwritten(volume="data")) != is_written
    assert (tmp_path / "data").exists() == is_written
