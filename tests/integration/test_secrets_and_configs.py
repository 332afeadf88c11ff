"""Secrets and configs of tasks on a real Docker Engine."""

import asyncio
from pathlib import Path
from typing import Literal

import pytest
from msgspec.structs import replace

from cluster.model.ids import ConfigId, SecretId, TaskId
from cluster.model.meta import Meta
from cluster.model.services.container import (
    ConfigReference,
    FileTarget,
    SecretReference,
)
from cluster.model.services.secrets_configs import Config, ConfigSpec, Secret, SecretSpec
from cluster.model.services.service import TaskExtensions
from cluster.model.tasks.task import Task
from stack.engine_api.extensions import ContainerExtensions
from tests.integration.conftest import RealEngine
from tests.integration.nodes import (
    MARKS,
    ONE,
    Node,
    S,
    a_node,
    a_task,
    until,
)

pytestmark = MARKS


SECRET = Secret(id=SecretId("s"), meta=Meta(), spec=SecretSpec(name="pass", data=b"canary"))
CONFIG = Config(id=ConfigId("c"), meta=Meta(), spec=ConfigSpec(name="conf", data=b"setting"))


SHOW = (
    "stat -c '%n %u %g %a' /run/secrets/pass /etc/conf; cat /run/secrets/pass /etc/conf; "
    "(echo x >/etc/conf) 2>/dev/null || echo kept; exec sleep 1000"
)
SHOWN = "/run/secrets/pass 7 8 440\n/etc/conf 0 0 555\ncanarysettingkept\n"


def with_files(engine: RealEngine, task_id: TaskId = ONE, **members: object) -> Task:
    secret = FileTarget(name="pass", uid="7", gid="8", mode=0o440)
    config = FileTarget(name="/etc/conf", uid="0", gid="0", mode=0o555)
    return a_task(
        engine,
        task_id,
        secrets=(SecretReference(file=secret, secret_id="s", secret_name="pass"),),
        configs=(ConfigReference(file=config, config_id="c", config_name="conf"),),
        **members,
    )


def mounted(engine: RealEngine) -> bool:
    return str(engine.shared / "files") in Path("/proc/self/mountinfo").read_text()


async def container_that_shows_its_files(engine: RealEngine, node: Node, task: Task) -> str:
    """Start a task that prints its files, check them, and return its container's ID."""
    node.assign(task, secrets=(SECRET,), configs=(CONFIG,))
    status = await node.reaches(S.RUNNING)
    assert status.container is not None
    container = status.container.container_id
    await until(lambda: "kept" in engine.logs(container))
    assert engine.logs(container) == SHOWN
    return container


async def test_secrets_and_configs_are_files_while_the_task_runs(
    engine: RealEngine, tmp_path: Path
) -> None:
    async with a_node(engine, tmp_path) as node:
        task = with_files(engine, command=("sh", "-c", SHOW))
        container = await container_that_shows_its_files(engine, node, task)
        assert mounted(engine)
        engine.api("POST", f"/containers/{container}/kill")
        await node.reaches(S.FAILED)
        assert not mounted(engine)


@pytest.mark.parametrize("userns_mode", ["", "host"])
async def test_containers_in_user_namespaces_own_their_files(
    engine: RealEngine, tmp_path: Path, userns_mode: Literal["", "host"]
) -> None:
    extensions = TaskExtensions(container=ContainerExtensions(userns_mode=userns_mode))
    with engine.with_user_namespaces(first_id=100000):
        async with a_node(engine, tmp_path) as node:
            task = with_files(engine, command=("sh", "-c", SHOW))
            task = replace(task, spec=replace(task.spec, extensions=extensions))
            await container_that_shows_its_files(engine, node, task)
            node.assign()


async def test_files_survive_a_restart_of_the_agent_and_are_removed_with_their_task(
    engine: RealEngine, tmp_path: Path
) -> None:
    async with a_node(engine, tmp_path) as node:
        node.assign(with_files(engine), secrets=(SECRET,), configs=(CONFIG,))
        await node.reaches(S.RUNNING)
        await asyncio.sleep(0.2)  # until the local state has been written
    assert mounted(engine)
    for kept in tmp_path.glob("agent.*"):
        assert b"canary" not in kept.read_bytes()
        assert b"Y2FuYXJ5" not in kept.read_bytes()
    async with a_node(engine, tmp_path) as node:
        await node.reaches(S.RUNNING)
        assert mounted(engine), "the container runs on with its files, though no manager spoke"
        node.assign()
        await until(lambda: not engine.containers())
        await until(lambda: not mounted(engine))


async def test_a_task_with_a_missing_config_is_rejected(engine: RealEngine, tmp_path: Path) -> None:
    async with a_node(engine, tmp_path) as node:
        node.assign(with_files(engine), secrets=(SECRET,))
        status = await node.reaches(S.REJECTED)
        assert status.error == "config conf not found: it was removed from the cluster"
        assert not mounted(engine)


async def test_files_of_a_rejected_task_are_removed(engine: RealEngine, tmp_path: Path) -> None:
    async with a_node(engine, tmp_path) as node:
        task = with_files(engine, image="stackyard/nowhere:1")
        node.assign(task, secrets=(SECRET,), configs=(CONFIG,))
        await node.reaches(S.REJECTED)
        assert not mounted(engine)


async def test_a_node_that_forbids_host_binds_still_mounts_secrets(
    engine: RealEngine, tmp_path: Path
) -> None:
    async with a_node(engine, tmp_path, frozenset({"host-binds"})) as node:
        node.assign(with_files(engine), secrets=(SECRET,), configs=(CONFIG,))
        await node.reaches(S.RUNNING)
