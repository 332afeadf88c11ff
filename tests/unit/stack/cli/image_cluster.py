"""A cluster in memory that keeps pushed images."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from cluster.features.registry.storage.deployments import follow_deployments
from cluster.runtime.task_group import TaskGroup
from stack.cli.main import run
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tests.unit.cluster.features.registry.images import fill, image
from tests.unit.stack.engine_server import EngineServer, serving

BUILDS = "services: {web: {image: app, build: ., environment: {N: '${N:-0}'}}}"


@dataclass
class Cluster:
    node: MemoryNode
    api: HeaderClient
    clock: ManualClock
    host: str
    capsys: pytest.CaptureFixture[str]
    engine: EngineServer

    async def push(
        self, code: str, stack: str = "shop", name: str = "app", status: int = 200
    ) -> None:
        """Push an image as a build for a stack, or with "" explicitly."""
        self.clock.advance(1)
        digest, blobs = image(code.encode())
        await fill(self.node.images().files, blobs.values())
        body = {"Name": name, "Digest": digest}
        assert (await self.api("POST", f"/stackyard/images/push?stack={stack}", body))[0] == status

    async def stack(self, *words: str, code: int = 0) -> str:
        self.clock.advance(1)
        found = await asyncio.to_thread(run, ["-H", self.host, *words])
        out, err = self.capsys.readouterr()
        assert found == code, err + out
        return err

    async def deploy(self, stack: str = "shop", file: str = BUILDS, code: int = 0) -> str:
        Path("compose.yml").write_text(file)
        return await self.stack("deploy", "--detach", "--no-build", stack, code=code)

    async def release(self, *codes: str, stack: str = "shop", file: str = BUILDS) -> None:
        for code in codes:
            await self.push(code, stack)
            await self.deploy(stack, file)

    async def remove(self, service: str = "shop_web") -> None:
        self.clock.advance(1)
        assert (await self.api("DELETE", f"/services/{service}"))[0] == 200

    def runs(self, code: str, service: str = "shop_web") -> bool:
        found = self.node.store().view().service_by_name(service)
        assert found is not None
        return found.spec.image == f"app:latest@{image(code.encode())[0]}"


@pytest.fixture
async def cluster(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Cluster]:
    monkeypatch.chdir(tmp_path)
    node, clock, engine = MemoryNode(), ManualClock(), EngineServer()
    node.images_dir, node.images_clock = tmp_path / "images", clock
    engine.digests["app"] = engine.digests["app:latest"] = ""
    with serving(engine, tmp_path):
        async with cluster_client(HeaderClient, node, clock, tmp_path) as api:
            assert node.memory is not None
            node.memory.clock = clock
            async with TaskGroup() as group:
                following = group.create_task(follow_deployments(node.memory, node.images().files))
                yield Cluster(node, api, clock, f"unix://{tmp_path}/stackd.sock", capsys, engine)
                following.cancel()


async def use_token(cluster: Cluster, monkeypatch: pytest.MonkeyPatch, stack: str = "shop") -> str:
    request = {"Name": stack, "Stacks": [stack]}
    _, made = await cluster.api("POST", "/stackyard/tokens/create", request)
    monkeypatch.setenv("STACK_TOKEN", made["Token"])
    return str(made["Token"])


async def take_down(cluster: Cluster) -> None:
    for service in list(cluster.node.store().view().services):
        await cluster.remove(service.spec.name)
