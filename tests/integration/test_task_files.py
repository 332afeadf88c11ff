"""Files of tasks, on real mounts."""

import asyncio
import os
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.errors import InvalidArgument
from cluster.executor.mounts.mounted_files import MountedFile
from cluster.executor.mounts.project_files import MountedTree
from cluster.executor.mounts.read_only_paths import write_files
from cluster.executor.mounts.task_files import FileRules, TaskFiles, file_rules
from cluster.model.ids import TaskId
from cluster.model.services.container import ContainerSpec, FileTarget, SecretReference
from cluster.model.services.secrets_configs import SecretSpec
from cluster.model.services.service import TaskExtensions
from cluster.model.tasks.task import Task
from cluster.runtime.task_group import TaskGroup
from stack.engine_api.extensions import ContainerExtensions, ProjectFile
from stack.engine_api.project_files import TARGETS, Entry, pack
from tests.unit.cluster.executor.tasks import a_task

ONE, TWO = TaskId("one"), TaskId("two")
FILE = MountedFile(target="/run/secrets/a", content=b"canary", uid=7, gid=8, mode=0o440)


@pytest.fixture
def files(tmp_path: Path) -> Iterator[TaskFiles]:
    files = TaskFiles(tmp_path / "tasks")
    yield files
    for task_id in files.task_ids:
        files.discard(task_id)


def _kind_of_filesystem(path: str) -> str:
    return subprocess.check_output(["stat", "-f", "-c", "%T", path], text=True).strip()


def test_files_are_in_memory_with_owner_and_mode(files: TaskFiles, tmp_path: Path) -> None:
    files.write(ONE, (FILE, FILE))
    first, second = files.mounts(ONE, (FILE, FILE))
    assert first == {
        "Type": "bind",
        "Source": str(tmp_path / "tasks/one/0"),
        "Target": "/run/secrets/a",
        "ReadOnly": True,
    }
    for mount in (first, second):
        path = Path(mount["Source"])
        seen = path.stat()
        assert path.read_bytes() == b"canary"
        assert (seen.st_uid, seen.st_gid, stat.S_IMODE(seen.st_mode)) == (7, 8, 0o440)
        assert _kind_of_filesystem(str(path)) == "tmpfs"
    assert stat.S_IMODE((tmp_path / "tasks").stat().st_mode) == 0o700
    assert stat.S_IMODE((tmp_path / "tasks/one").stat().st_mode) == 0o700


def test_files_are_never_swapped_if_the_kernel_supports_it(
    files: TaskFiles, tmp_path: Path
) -> None:
    files.write(ONE, (FILE,))
    mounts = [line.split() for line in Path("/proc/self/mounts").read_text().splitlines()]
    (options,) = (one[3] for one in mounts if one[1] == str(tmp_path / "tasks/one"))
    release = tuple(int(part) for part in os.uname().release.split(".")[:2])
    assert ("noswap" in options.split(",")) is (release >= (6, 4))


def test_files_belong_to_the_mapped_users_of_the_container(files: TaskFiles) -> None:
    files.rules = FileRules(root_uid=100000, root_gid=200000)
    for is_mapped, owner in ((True, (100007, 200008)), (False, (7, 8))):
        files.write(ONE, (FILE,), is_mapped=is_mapped)
        seen = Path(files.mounts(ONE, (FILE,))[0]["Source"]).stat()
        assert (seen.st_uid, seen.st_gid) == owner


def test_files_have_the_selinux_label_of_their_container(files: TaskFiles) -> None:
    label = "system_u:object_r:container_file_t:s0:c1,c2"
    files.write(ONE, (FILE, FILE))
    files.label(ONE, label)
    for mount in files.mounts(ONE, (FILE, FILE)):
        assert os.getxattr(mount["Source"], "security.selinux").rstrip(b"\0") == label.encode()


@pytest.mark.parametrize(
    ("info", "rules"),
    [
        ({"SecurityOptions": ["name=seccomp,profile=default"]}, FileRules()),
        ({"SecurityOptions": ["name=selinux"]}, FileRules(has_labels=True)),
        (
            {"SecurityOptions": ["name=userns"], "DockerRootDir": "/var/lib/docker/100000.200000"},
            FileRules(root_uid=100000, root_gid=200000),
        ),
        ({"SecurityOptions": None, "DockerRootDir": "/var/lib/docker/1.2"}, FileRules()),
    ],
)
def test_rules_for_files_come_from_the_engines_info(info: dict[str, Any], rules: FileRules) -> None:
    assert file_rules(info) == rules


def test_nothing_is_left_of_removed_files(files: TaskFiles, tmp_path: Path) -> None:
    files.write(ONE, (FILE,))
    files.write(TWO, (FILE,))
    assert files.task_ids == (ONE, TWO)
    assert files.has(ONE)
    files.discard(ONE)
    files.discard(ONE)
    assert files.task_ids == (TWO,)
    assert not files.has(ONE)
    assert not (tmp_path / "tasks/one").exists()
    assert "tasks/one" not in Path("/proc/self/mountinfo").read_text()


def test_files_are_removed_although_a_process_reads_them(files: TaskFiles, tmp_path: Path) -> None:
    files.write(ONE, (FILE,))
    with (tmp_path / "tasks/one/0").open("rb") as opened:
        files.discard(ONE)
        assert files.task_ids == ()
        assert opened.read() == b"canary"


def test_writing_again_replaces_the_files(files: TaskFiles, tmp_path: Path) -> None:
    files.write(ONE, (FILE, FILE))
    files.write(ONE, (FILE,))
    assert [path.name for path in (tmp_path / "tasks/one").iterdir()] == ["0"]
    assert Path("/proc/self/mountinfo").read_text().count("tasks/one") == 1


def test_the_largest_config_fits(files: TaskFiles, tmp_path: Path) -> None:
    big = MountedFile(target="/a", content=b"x" * 1_023_999, uid=0, gid=0, mode=0o400)
    files.write(ONE, (big,) * 3)
    assert (tmp_path / "tasks/one/2").stat().st_size == 1_023_999


def test_a_directory_of_the_project_is_written_with_links_and_execute_bits(
    files: TaskFiles,
) -> None:
    entries = (
        Entry("bin", "", "directory"),
        Entry("bin", "empty", "file", is_private=True),
        Entry("bin", "lib", "directory"),
        Entry("bin", "lib/run", "file", b"#!/bin/sh\n", is_executable=True),
        Entry("bin", "start", "link", b"lib/run"),
    )
    mounts = [
        ProjectFile(archive="a", path="bin", target=target, subpath=subpath)
        for target, subpath in (("/bin", ""), ("/run.sh", "lib/run"))
    ]
    files.rules = FileRules(root_uid=100000, root_gid=200000)
    mounted = (FILE, MountedTree(entries, mounts))
    files.write(ONE, mounted)
    files.label(ONE, "system_u:object_r:container_file_t:s0")
    _, whole, part = files.mounts(ONE, mounted)
    assert (whole["Target"], part["Target"], whole["ReadOnly"]) == ("/bin", "/run.sh", True)
    top = Path(whole["Source"])
    assert Path(part["Source"]) == (top / "start").resolve()
    assert (top / "start").read_bytes() == b"#!/bin/sh\n"
    seen = [(top / entry.path).lstat() for entry in entries]
    assert [stat.S_IMODE(one.st_mode) for one in seen] == [0o755, 0o600, 0o755, 0o755, 0o777]
    assert {(one.st_uid, one.st_gid) for one in seen} == {(100000, 200000)}
    assert os.getxattr(top / "lib/run", "security.selinux").startswith(b"system_u")


def a_task_with(count: int, files_each: int) -> tuple[Task, Any]:
    """Return a task with so many read-only paths of empty files, and the source of its secrets."""
    entries = [Entry("d", str(number), "file") for number in range(files_each)]
    secret = SecretSpec(name="files", data=pack([Entry("d", "", "directory"), *entries]))
    targets = [f"{TARGETS}{number}" for number in range(count)]
    secrets = tuple(SecretReference(secret_id="s", file=FileTarget(name=one)) for one in targets)
    mounts = tuple(ProjectFile(archive=one, path="d", target=one) for one in targets)
    extensions = TaskExtensions(container=ContainerExtensions(project_files=mounts))
    task = a_task(ContainerSpec(image="app:1", secrets=secrets), extensions=extensions)
    return task, SimpleNamespace(secret=lambda *_: secret, created_at=lambda _: 0)


async def test_a_task_with_too_many_files_in_all_its_paths_is_refused(files: TaskFiles) -> None:
    task, source = a_task_with(20, 4900)
    with pytest.raises(InvalidArgument, match="read-only paths of a task may have 60000 files"):
        await write_files(task, (), source, files, None)
    assert not files.task_ids


async def test_the_event_loop_goes_on_while_files_are_written_and_can_cancel_that(
    files: TaskFiles, tmp_path: Path
) -> None:
    task, source = a_task_with(4, 4900)
    async with TaskGroup() as group:
        writing = group.create_task(write_files(task, (), source, files, None))
        while not files.has(task.id):
            await asyncio.sleep(0)
        assert not os.path.lexists(tmp_path / "tasks" / task.id / "3/999")
        writing.cancel()
    assert not files.task_ids
