"""Volumes that stand for paths of a project, on a real Docker Engine."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.model.container import FileTarget, Mount, SecretReference, VolumeOptions
from cluster.model.ids import SecretId, TaskId
from cluster.model.meta import Meta
from cluster.model.secrets_configs import Secret, SecretSpec
from cluster.model.service import TaskExtensions
from cluster.model.task import TaskStatus
from cluster.model.volume import DUMP_FILE, PENDING_DUMP
from stack.engine_api.extensions import ContainerExtensions, VolumeFill
from stack.engine_api.project_files import TARGETS, Entry, pack
from tests.integration.conftest import RealEngine
from tests.integration.nodes import MARKS, Node, S, a_node, a_task, ended, until

pytestmark = MARKS


@pytest.fixture
def top(engine: RealEngine) -> Iterator[Path]:
    """The directory of an empty volume."""
    yield Path(engine.api("POST", "/volumes/create", {"Name": "filled"})["Mountpoint"])
    engine.clear()
    engine.api("DELETE", "/volumes/filled")


async def run(
    engine: RealEngine,
    node: Node,
    version: int,
    script: str,
    content: bytes = b"1",
    *,
    subpath: str = "",
    **container: object,
) -> TaskStatus:
    """Run a script to its end; the volume is at /tmp/d, and the project has the file f for it."""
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
    task = replace(task, spec_version=version, spec=replace(task.spec, extensions=extensions))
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
