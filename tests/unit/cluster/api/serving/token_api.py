"""An API that accepts deploy tokens, and its clients."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client

SHOP = {NAMESPACE_LABEL: "shop"}


def service(name: str, labels: dict[str, str]) -> dict[str, Any]:
    return {
        "Name": name,
        "Labels": labels,
        "TaskTemplate": {
            "ContainerSpec": {"Image": "busybox"},
            "Networks": [{"Target": "none"}],
        },
    }


class Client(HeaderClient):
    """Requests as an administrator or with a token."""

    async def create_token(self, **members: Any) -> str:
        wanted = {"Name": "ci", "Stacks": ["shop"], **members}
        status, made = await self("POST", "/stackyard/tokens/create", wanted)
        assert status == 201, made
        return str(made["Token"])


@pytest.fixture
def node() -> MemoryNode:
    return MemoryNode()


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
async def engine_paths(tmp_path: Path) -> AsyncIterator[list[str]]:
    """Paths that the local engine is asked for."""
    paths: list[str] = []

    async def engine(request: web.Request) -> web.Response:
        paths.append(request.path)
        assert "Authorization" not in request.headers
        if request.path.endswith("/version"):
            return web.json_response(
                {"Version": "1", "ApiVersion": "1.45", "MinAPIVersion": "1.24"}
            )
        if request.path.endswith("/info"):
            return web.json_response({"Name": "vm", "HttpProxy": "http://secret@proxy"})
        if request.path.endswith("/networks"):
            return web.json_response([{"Name": "bridge", "Id": "b1"}])
        if "/images/" in request.path:
            digests = ["registry.example:5000/a/b@sha256:1", "private@sha256:2"]
            return web.json_response({"RepoDigests": digests, "Config": {"Env": ["P=hush"]}})
        return web.json_response({"Descriptor": {}})

    app = web.Application()
    app.router.add_route("*", "/{anything:.*}", engine)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.UnixSite(runner, str(tmp_path / "engine.sock")).start()
    yield paths
    await runner.cleanup()


@pytest.fixture
async def api(
    node: MemoryNode, clock: ManualClock, engine_paths: list[str], tmp_path: Path
) -> AsyncIterator[Client]:
    async with cluster_client(Client, node, clock, tmp_path) as client:
        for name, labels in (("shop_web", SHOP), ("other_web", {NAMESPACE_LABEL: "other"})):
            status, _ = await client("POST", "/services/create", service(name, labels))
            assert status == 201
        yield client
