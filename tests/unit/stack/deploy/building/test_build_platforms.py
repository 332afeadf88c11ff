"""A deploy token learns the nodes' platforms from a manager's API, which hides the nodes' details."""

import asyncio
from pathlib import Path

import pytest

from cluster.model.placement import Platform
from stack.compose.loader import load
from stack.deploy.building.build_platforms import for_nodes
from stack.engine.client import EngineClient
from stack.engine.endpoint import find_address, find_endpoint
from tests.unit.cluster.features.registry.image_pipeline import Pipeline, pipeline
from tests.unit.stack.compose.build_sources import source
from tests.unit.stack.engine_server import EngineServer, serving

__all__ = ["pipeline"]


async def test_a_deploy_token_builds_for_the_platforms_of_all_nodes(
    pipeline: Pipeline, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    described = "Platforms: linux/arm64, linux/amd64"
    monkeypatch.setattr(
        "stack.deploy.building.build_platforms.describe_builder", lambda *_: described
    )
    loaded = load(source("services: {web: {build: .}}"), builds=True)
    engine = EngineServer()
    engine.has_containerd_store = True
    manager = find_endpoint(f"unix://{tmp_path}/stackd.sock", {"STACK_TOKEN": pipeline.token})

    def platforms(host: str) -> tuple[str, ...]:
        with EngineClient(manager) as client:
            builder = find_address(host, {})
            (build,) = for_nodes(loaded.builds, loaded.root, client, builder, pytest.fail)
        return build.platforms

    (tmp_path / "laptop").mkdir()
    with serving(engine, tmp_path / "laptop") as host:
        assert await asyncio.to_thread(platforms, host) == ("linux/amd64",)
        await pipeline.add_node(platform=Platform(architecture="aarch64", os="linux"))
        assert await asyncio.to_thread(platforms, host) == ("linux/amd64", "linux/arm64")
