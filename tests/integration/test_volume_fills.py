"""Volumes that stand for paths of a project, on a real Docker Engine."""

import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.executor.fills.volume_files import content_of
from cluster.model.ids import SecretId, TaskId
from cluster.model.meta import Meta
from cluster.model.services.container import FileTarget, Mount, SecretReference, VolumeOptions
from cluster.model.services.secrets_configs import Secret, SecretSpec
from cluster.model.services.service import TaskExtensions
from cluster.model.tasks.task import OneOff, Task, TaskStatus
from cluster.model.volumes.volume import DUMP_FILE
from stack.engine_api.extensions import ContainerExtensions, ProjectFile, VolumeFill
from stack.engine_api.project_files import TARGETS, Entry, pack
from stack.engine_api.volume_markers import PENDING_DUMP
from tests.integration.conftest import RealEngine
from tests.integration.nodes import MARKS, Node, S, a_node, a_task, ended, until

pytestmark = MARKS


@pytest.fixture
def top(engine: RealEngine) -> Iterator[Path]:
    """The directory of an empty volume."""
    yield Path(engine.api("POST", "/volumes/create", {"Name": "filled"})["Mountpoint"])
    engine.clear()
    engine.api("DELETE", "/volumes/filled")


def a_script(
    engine: RealEngine,
    version: int,
    script: str,
    content: bytes = b"1",
    *,
    subpath: str = "",
    **container: object,
) -> tuple[Task, Secret]:
    """Return a task with the volume at /tmp/d, and its archive, which has the file f."""
    name = f"version{version}"
    entries = [Entry("data", "", "directory"), Entry("data", "f", "file", content)]
    secret = Secret(id=SecretId(name), meta=Meta(), spec=SecretSpec(name=name, data=pack(entries)))
    file = FileTarget(name=f"{TARGETS}data")
    options = VolumeOptions(no_copy=True, subpath=subpath)
    task = a_task(
        engine,
        TaskId(name),
        command=("sh", "-ec", script),
        mounts=(Mount(type="volume", source="filled", target="/tmp/d", volume_options=options),),
        secrets=(SecretReference(secret_id=name, secret_name=name, file=file),),
        **container,
    )
    fill = VolumeFill(volume="filled", path="data", archive=file.name)
    extensions = TaskExtensions(container=ContainerExtensions(volume_fills=(fill,)))
    spec = replace(task.spec, extensions=extensions)
    return replace(task, spec_version=version, spec=spec), secret


async def run(engine: RealEngine, node: Node, *arguments: Any, **more: Any) -> TaskStatus:
    """Run `a_script` to its end."""
    task, secret = a_script(engine, *arguments, **more)
    node.assign(task, secrets=(secret,))
    return await ended(node, task.id)


async def test_a_waiting_dump_gets_no_files_and_a_link_is_not_mounted(
    engine: RealEngine, top: Path, tmp_path: Path
) -> None:
    top.with_name(PENDING_DUMP).mkdir()
    (top.with_name(PENDING_DUMP) / DUMP_FILE).touch()
    async with a_node(engine, tmp_path, frozenset({"host-binds"})) as node:
        script = 'test -z "$(ls -A /tmp/d)"; ln -s /etc /tmp/d/out'
        assert not (await run(engine, node, 1, script, user="nobody")).error
        (top.with_name(PENDING_DUMP) / DUMP_FILE).unlink()
        assert not (await run(engine, node, 2, "grep 1 /tmp/d", subpath="f")).error
        refused = await run(engine, node, 3, "true", subpath="out")
        assert "volume filled cannot be prepared for data: 'out' is a symlink" in refused.error
        node.assign()


async def test_a_full_disk_is_named_and_damages_no_file(
    engine: RealEngine, top: Path, tmp_path: Path
) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64k", "tmpfs", top], check=True)
    try:
        async with a_node(engine, tmp_path) as node:
            await run(engine, node, 1, "true")
            for version, subpath in enumerate(("", "f"), 2):
                status = await run(engine, node, version, "true", bytes(100_000), subpath=subpath)
                assert "prepared for data: the disk of this node is full" in status.error
                assert [(one.name, one.read_text()) for one in top.glob("[!.]*")] == [("f", "1")]
            node.assign()
    finally:
        subprocess.run(["umount", "--lazy", top], check=True)


async def test_users_in_a_user_namespace_own_their_files(
    engine: RealEngine, tmp_path: Path
) -> None:
    with engine.with_user_namespaces(first_id=100000):
        async with a_node(engine, tmp_path) as node:
            for version, (user, subpath) in enumerate((("", ""), ("nobody", "f")), 1):
                script = 'test -z "$(find /tmp/d ! -user $(id -u))"; test -w /tmp/d'
                status = await run(engine, node, version, script, subpath=subpath, user=user)
                assert not status.error
            node.assign()
        engine.clear()
        engine.api("DELETE", "/volumes/filled")


async def test_a_task_names_the_change_that_was_withheld(
    engine: RealEngine, top: Path, tmp_path: Path
) -> None:
    async with a_node(engine, tmp_path) as node:
        await run(engine, node, 1, "echo own >/tmp/d/f")
        task, secret = a_script(engine, 2, "sleep 100", b"2")
        node.assign(task, secrets=(secret,))
        (warning,) = (await node.reaches(S.RUNNING, task.id)).warnings
        assert warning.endswith("run `stack deploy --overwrite ./data/f`")
        assert (top / "f").read_text() == "own\n"


async def test_the_files_of_a_service_come_back_when_a_run_with_local_edits_ends(
    engine: RealEngine, top: Path, tmp_path: Path
) -> None:
    service, deployed = a_script(engine, 1, "sleep 100", b"deployed")
    one_off, edited = a_script(engine, 2, "grep edited /tmp/d/f", b"edited")
    async with a_node(engine, tmp_path) as node:
        node.assign(service, secrets=(deployed,))
        await node.reaches(S.RUNNING, service.id)
        node.assign(service, replace(one_off, one_off=OneOff()), secrets=(deployed, edited))
        assert (await ended(node, one_off.id)).state is S.COMPLETE
        assert (top / "f").read_text() == "deployed"


async def test_what_the_engine_creates_for_inner_mounts_is_no_write(
    engine: RealEngine, top: Path, tmp_path: Path
) -> None:
    task, secret = a_script(engine, 1, "chown -R 7 /tmp/d/f; touch /tmp/d/f", dir="/tmp/d/work")
    inner = Mount(type="tmpfs", target="/tmp/d/var/cache")
    container = replace(task.spec.container, mounts=(*task.spec.container.mounts, inner))
    async with a_node(engine, tmp_path) as node:
        task = replace(task, spec=replace(task.spec, container_spec=container))
        node.assign(task, secrets=(secret,))
        assert not (await ended(node, task.id)).error
        assert sorted(one.name for one in top.glob("*")) == ["f", "var", "work"]
        assert content_of(top) == "given"


def image_with_a_volume_of_user_7(engine: RealEngine) -> str:
    script = "mkdir /tmp/rows; chown 7 /tmp/rows"
    body = {"Image": engine.image, "Entrypoint": ["sh", "-ec", script]}
    engine.api("POST", "/containers/create?name=source", body)
    engine.api("POST", "/containers/source/start")
    engine.api("POST", "/containers/source/wait")
    engine.api("POST", "/commit?container=source&repo=server", {"Volumes": {"/tmp/rows": {}}})
    return "server:latest"


@pytest.mark.parametrize("starts_as_root", [False, True])
async def test_a_private_file_is_only_for_the_user_of_a_container_that_mounts_it_itself(
    engine: RealEngine, tmp_path: Path, starts_as_root: bool
) -> None:
    key = Entry("key", "", "file", is_private=True, mode=0o600, owner=(501, 20), is_deployers=True)
    entries = (
        key,
        replace(key, top="foreign", owner=(70, 70), is_deployers=False),
        Entry("site", "", "directory"),
        replace(key, top="site", path=".env"),
    )
    secret = Secret(id=SecretId("s"), meta=Meta(), spec=SecretSpec(name="s", data=pack(entries)))
    file = FileTarget(name=f"{TARGETS}files")
    script = (
        """test "$(stat -c '%u %a' /key /foreign /site/.env | xargs)" = '7 600 70 600 501 600'"""
    )
    secrets = (SecretReference(secret_id="s", secret_name="s", file=file),)
    task = a_task(engine, command=("sh", "-ec", script), secrets=secrets, user="7")
    if starts_as_root:
        image = image_with_a_volume_of_user_7(engine)
        container = replace(task.spec.container, image=image, user="")
        task = replace(task, spec=replace(task.spec, container_spec=container))
    paths = ("key", "foreign", "site")
    mounts = tuple(ProjectFile(archive=file.name, path=one, target=f"/{one}") for one in paths)
    extensions = TaskExtensions(container=ContainerExtensions(project_files=mounts))
    task = replace(task, spec=replace(task.spec, extensions=extensions))
    async with a_node(engine, tmp_path) as node:
        node.assign(task, secrets=(secret,))
        assert (await ended(node, task.id)).state is S.COMPLETE


async def test_a_task_waits_for_the_compose_container_that_writes_to_its_path(
    engine: RealEngine, tmp_path: Path
) -> None:
    (data := tmp_path / "shop/data").mkdir(parents=True)
    for service in ("web", "backup"):
        labels = {
            "com.docker.compose.service": service,
            "com.docker.compose.project.working_dir": str(data.parent),
        }
        body = {"Image": engine.image, "Labels": labels, "HostConfig": {"Binds": [f"{data}:/d"]}}
        engine.api("POST", f"/containers/create?name=shop-{service}-1", body)
        engine.api("POST", f"/containers/shop-{service}-1/start")
    async with a_node(engine, tmp_path) as node:
        node.assign(a_task(engine, mounts=(Mount(type="bind", source=str(data), target="/d"),)))
        why = f"container shop-web-1 still writes to {data}: run `docker stop shop-web-1`"
        await until(lambda: (status := node.status()) is not None and why in status.error)
        engine.api("POST", "/containers/shop-web-1/kill")
        await node.reaches(S.RUNNING)
