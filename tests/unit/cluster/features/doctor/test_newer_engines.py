"""Nodes understand what Docker Engine 29 says about its registries and its disk.

Debian has no such engine, so a small server answers as the Engine API describes.
"""

import contextlib
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from aiohttp import web
from msgspec.structs import replace

from cluster.daemon.install.host_check import engine_problems
from cluster.engine.engine import Engine
from cluster.features.doctor.findings.cluster import findings
from cluster.features.doctor.node.checks import NodeChecks
from cluster.features.doctor.node.disk_survey import DiskSurvey, split_layers
from cluster.model.messages.diagnosis import Amount
from cluster.runtime.clock import SystemClock
from tests.unit.cluster.features.doctor.node_responses import NOW, A, response
from tools.support.builders import make_state

CACHE = [{"ID": "a", "Size": 30, "Shared": False}, {"ID": "b", "Size": 50, "Shared": True}]
CONTAINERS = [{"SizeRw": 5}, {}]
Answer = Callable[[web.BaseRequest], Any]


@contextlib.asynccontextmanager
async def engine_with(path: str, answer: Answer, directory: Path) -> AsyncIterator[Engine]:
    async def handle(request: web.BaseRequest) -> web.Response:
        if request.path.endswith("/version"):
            return web.json_response({"Version": "29.10.0", "ApiVersion": "1.57"})
        return web.json_response(answer(request) if request.path.endswith(path) else [])

    runner = web.ServerRunner(web.Server(handle))
    await runner.setup()
    try:
        await web.UnixSite(runner, directory / "e.sock").start()
        async with Engine(directory / "e.sock") as engine:
            yield engine
    finally:
        await runner.cleanup()


def usage_in_lists(_: web.BaseRequest) -> Any:
    return {"LayersSize": 700, "Containers": CONTAINERS, "BuildCache": CACHE}


def usage_in_summaries(request: web.BaseRequest) -> Any:
    usage: Any = {"ImageUsage": {"TotalSize": 700}, "ContainerUsage": {}, "BuildCacheUsage": {}}
    if request.query.get("verbose") == "1":
        usage["ContainerUsage"]["Items"] = CONTAINERS
        usage["BuildCacheUsage"]["Items"] = CACHE
    return usage


@pytest.mark.parametrize("answer", [usage_in_lists, usage_in_summaries])
async def test_the_build_cache_is_listed(tmp_path: Path, answer: Answer) -> None:
    async with engine_with("/system/df", answer, tmp_path) as engine:
        assert await engine.list_build_cache() == CACHE


@pytest.mark.parametrize("answer", [usage_in_lists, usage_in_summaries])
async def test_the_layers_are_divided(tmp_path: Path, answer: Answer) -> None:
    async with engine_with("/system/df", answer, tmp_path) as engine:
        sizes = await DiskSurvey(engine, tmp_path, SystemClock())._engine_sizes()
    parts = split_layers(Amount(size_bytes=100, is_partial=True), sizes)
    assert [part.size_bytes for part in parts.values()] == [700, 30, 5]


@pytest.mark.parametrize(
    ("ranges", "address", "is_missing"),
    [
        (["::1/128", "127.0.0.0/8"], "lan:5000", False),
        (["0.0.0.0/0"], "lan:5000", False),
        (None, "127.0.0.1:2374", False),
        (None, "127.0.0.1:5000", True),
        ([], "localhost:2374", True),
        (["::1/128", "10.0.0.0/8"], "lan:5000", True),
    ],
)
async def test_installation_and_doctor_name_the_missing_registry_and_do_not_fail(
    tmp_path: Path, ranges: list[str] | None, address: str, is_missing: bool
) -> None:
    config = {"InsecureRegistryCIDRs": ranges, "IndexConfigs": {address: {"Secure": False}}}
    info = {"DockerRootDir": str(tmp_path), "RegistryConfig": config}
    async with engine_with("/info", lambda _: info, tmp_path) as engine:
        problems = await engine_problems(engine.socket)
        node = Mock(engine=engine, clock=SystemClock(), directories=Mock(tasks=tmp_path))
        node.network_process.accepts.return_value = False
        diagnosis = await NodeChecks(node, AsyncMock()).run(Mock(managers=(), volume_peers=()))
    said = replace(response().content, is_registry_distrusted=diagnosis.is_registry_distrusted)
    found = findings(make_state(A), {A.id: replace(response(), content=said)}, NOW)
    assert [one.severity for one in found] == (["note"] if is_missing else [])
    assert all('add "127.0.0.0/8"' in one.remedy for one in found)
    assert [problem.is_error for problem in problems] == ([False] if is_missing else [])
    assert all('add "127.0.0.0/8"' in problem.text for problem in problems)
