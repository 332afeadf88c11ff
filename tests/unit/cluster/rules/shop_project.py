"""A project that the real client deploys to an API in memory."""

import asyncio
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web as http

from cluster.store.state import ClusterState
from stack.cli.main import run
from stack.compose.loader import load
from stack.compose.source import read_source
from stack.deploy.apply import deployment_request
from stack.deploy.planning.plan import ObservedStack, make_plan
from stack.translate.stack_spec import StackSpec, stack_spec
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tests.unit.cluster.api.watched_commands import run_watched

DEPLOY = ("deploy", "--detach", "--resolve-image", "never")
DRY_RUN = (*DEPLOY, "--dry-run")


class Shop:
    """A project in the current directory, and a cluster."""

    def __init__(self, api: HeaderClient, node: MemoryNode, socket: Path, capsys: Any) -> None:
        self.api, self.node, self._capsys = api, node, capsys
        self.host = ("-H", f"unix://{socket}")
        self.out = ""

    @property
    def state(self) -> ClusterState:
        return self.node.store().view()

    async def __call__(self, *arguments: str, code: int = 0, file: str = "") -> str:
        """Run a command that must end with `code`; return its standard error."""
        if file:
            Path("compose.yaml").write_text(file)
        if {"up", "deploy"} & set(arguments) and "--detach" not in arguments:
            found = await run_watched(self.node, [*self.host, *arguments])
        else:
            found = await asyncio.to_thread(run, [*self.host, *arguments])
        self.out, err = self._capsys.readouterr()
        assert found == code, err + self.out[:2000]
        return str(err)

    async def refused(self, *arguments: str, file: str = "") -> list[str]:
        """Run a command that must change nothing; return what its refusal offers to accept."""
        before = list(self.state.services)
        said = await self(*arguments, code=1, file=file)
        assert list(self.state.services) == before
        return accepts_in(said)

    async def send(self, file: str) -> tuple[int, Any]:
        """Send a new stack to the managers, past the client's checks."""
        steps = make_plan(wanted_by(file), ObservedStack({}, {}), prune=False)
        return await self.api("POST", "/stacks/shop/deploy", deployment_request(steps, {}))

    async def token(self, **members: Any) -> str:
        wanted = {"Name": "ci", "Stacks": ["shop"], **members}
        return str((await self.api("POST", "/stackyard/tokens/create", wanted))[1]["Token"])


def accepts_in(text: str) -> list[str]:
    return re.findall(r"--accept ([^\s)]+)", text)


def wanted_by(file: str) -> StackSpec:
    Path("compose.yaml").write_text(file)
    loaded = load(read_source((), env_files=(), directory=""), "shop")
    return stack_spec(loaded.compose, loaded.root)


@pytest.fixture
async def shop(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Shop]:
    async def engine(request: http.Request) -> http.Response:
        if request.path.endswith("/networks"):
            if "label" in request.query.get("filters", ""):
                return http.json_response([])
            return http.json_response([{"Name": "bridge", "Id": "b1", "Scope": "local"}])
        if request.path.endswith("/version"):
            return http.json_response({"ApiVersion": "1.50", "MinAPIVersion": "1.24"})
        return http.json_response({"message": "not found"}, status=404)

    runner = http.ServerRunner(http.Server(engine))
    await runner.setup()
    await http.UnixSite(runner, str(tmp_path / "engine.sock")).start()
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    Path("empty").touch()
    node = MemoryNode()
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as api:
        yield Shop(api, node, tmp_path / "stackd.sock", capsys)
    await runner.cleanup()
