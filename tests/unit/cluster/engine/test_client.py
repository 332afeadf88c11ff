"""The versions that the engine behind a socket serves, even after it was replaced."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web

from cluster.engine.api_version import ApiVersion
from cluster.engine.client import EngineClient


class SmallEngine:
    """Returns its version and counts the requests."""

    def __init__(self, oldest: str, newest: str, release: str) -> None:
        self.asked = 0
        self._says = {"MinAPIVersion": oldest, "ApiVersion": newest, "Version": release}

    @asynccontextmanager
    async def at(self, socket: Path) -> AsyncIterator[None]:
        application = web.Application()
        application.router.add_get("/version", self._version)
        runner = web.AppRunner(application)
        await runner.setup()
        socket.unlink(missing_ok=True)
        await web.UnixSite(runner, str(socket)).start()
        try:
            yield
        finally:
            await runner.cleanup()

    async def _version(self, request: web.Request) -> web.Response:
        self.asked += 1
        return web.json_response(self._says, headers={"Api-Version": self._says["ApiVersion"]})


@pytest.fixture
def socket(tmp_path: Path) -> Path:
    return tmp_path / "engine.sock"


@pytest.fixture
async def engine(socket: Path) -> AsyncIterator[EngineClient]:
    async with EngineClient(socket) as engine:
        yield engine


async def test_the_first_request_after_a_rollback_uses_the_older_engines_version(
    engine: EngineClient, socket: Path
) -> None:
    async with SmallEngine("1.24", "1.51", "28.5.2").at(socket):
        assert await engine.path_for("/v1.50/containers/create") == "/v1.50/containers/create"
    async with SmallEngine("1.12", "1.41", "20.10.24").at(socket):
        assert await engine.path_for("/v1.50/containers/create") == "/v1.41/containers/create"
        assert await engine.newest_version() == ApiVersion(1, 41)
        assert await engine.release() == "20.10.24"


async def test_a_raised_minimum_version_is_noticed(engine: EngineClient, socket: Path) -> None:
    async with SmallEngine("1.24", "1.51", "28.5.2").at(socket):
        assert await engine.path_for("/v1.30/info") == "/v1.30/info"
    async with SmallEngine("1.44", "1.51", "28.5.3").at(socket):
        assert await engine.path_for("/v1.30/info") == "/v1.44/info"
        assert await engine.release() == "28.5.3"


async def test_the_version_is_queried_once_for_each_engine(
    engine: EngineClient, socket: Path
) -> None:
    small = SmallEngine("1.24", "1.51", "28.5.2")
    async with small.at(socket):
        for _ in range(3):
            assert await engine.path_for("/v1.52/info") == "/v1.51/info"
            assert await engine.release() == "28.5.2"
    assert small.asked == 1


async def test_the_last_known_version_is_used_while_the_engine_is_away(
    engine: EngineClient, socket: Path
) -> None:
    assert await engine.newest_version() is None
    async with SmallEngine("1.12", "1.41", "20.10.24").at(socket):
        assert await engine.newest_version() == ApiVersion(1, 41)
    assert await engine.newest_version() == ApiVersion(1, 41)
