"""What ``--preview`` makes of a project, and what other commands do with a preview.

The command talks to a real API server, whose cluster is in memory. tests/e2e runs real previews.
"""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.features.previews.rules import expire_preview
from cluster.model.volumes.volume import NodeVolume
from stack.cli.main import run
from stack.deploy.deployment import Deployment
from stack.engine.client import EngineClient
from stack.errors import StackError
from tests.compat.memory_node import MANAGER_ID, MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tests.unit.stack.cli.command_line import Cli
from tests.unit.stack.engine_server import EngineServer, serving

FILE = """
name: shop
services:
  web:
    image: web
    ports: ["8080:80"]
    volumes: [data:/data]
    deploy: {replicas: 3}
    x-stack: {http: shop.example.com}
volumes:
  data: {name: shop-data}
"""
DEPLOY = ("deploy", "--detach", "--resolve-image", "never")
PREVIEW = (*DEPLOY, "--preview")
HOUR_NS = 3600 * 10**9


@dataclass
class Cluster:
    node: MemoryNode
    api: HeaderClient
    clock: ManualClock
    host: str
    capsys: pytest.CaptureFixture[str]
    loop: asyncio.AbstractEventLoop

    async def stack(self, *words: str, code: int = 0) -> str:
        self.clock.advance(1)
        found = await asyncio.to_thread(run, ["-H", self.host, *words])
        out, err = self.capsys.readouterr()
        assert found == code, err + out
        return out + err

    async def get(self, path: str) -> Any:
        return (await self.api("GET", path))[1]

    async def stacks(self) -> list[str]:
        return [one["Name"] for one in await self.get("/stacks")]


@pytest.fixture
async def cluster(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Cluster]:
    monkeypatch.chdir(tmp_path)
    Path("compose.yml").write_text(FILE)
    node, clock = MemoryNode(), ManualClock()
    with serving(EngineServer(), tmp_path):
        async with cluster_client(HeaderClient, node, clock, tmp_path) as api:
            assert node.memory is not None
            node.memory.clock = clock
            host = f"unix://{tmp_path}/stackd.sock"
            yield Cluster(node, api, clock, host, capsys, asyncio.get_running_loop())


async def test_a_preview_runs_beside_production_and_says_what_differs(cluster: Cluster) -> None:
    await cluster.stack(*DEPLOY)
    said = await cluster.stack(*PREVIEW, "shop-pr-1")
    names = "shop-pr-1.shop.example.com for shop.example.com, shop-pr-1_data for shop-data"
    assert [line for line in said.splitlines() if line.startswith("note:")] == [
        f"note: the preview has its own {names}",
        "note: the preview has no published ports for web",
        "note: the preview has one replica of web",
    ]
    assert "Preview shop-pr-1 expires at " in said
    assert (await cluster.get("/stacks/shop-pr-1"))["Preview"]["Lifetime"] == 72 * HOUR_NS
    await cluster.stack("diff", "--resolve-image", "never")
    await cluster.stack("diff", "--resolve-image", "never", "--preview", "shop-pr-1")


async def test_dockers_stack_deploy_is_told_that_the_stack_is_a_preview(cluster: Cluster) -> None:
    await cluster.stack(*PREVIEW, "shop-pr-1")
    expiry = "stack shop-pr-1 is a preview, and is deleted with its data when it expires"
    web = await cluster.get("/services/shop-pr-1_web")
    other = {**web["Spec"], "Name": "shop-pr-1_db"}
    status, answer = await cluster.api("POST", "/services/create", other)
    assert status == 400
    assert expiry in answer["message"]
    update = f"/services/shop-pr-1_web/update?version={web['Version']['Index']}"
    assert expiry in (await cluster.api("POST", update, web["Spec"]))[1]["Warnings"]
    assert expiry not in await cluster.stack("service", "scale", "-d", "shop-pr-1_web=0")


async def test_an_unchanged_deployment_moves_the_expiry(cluster: Cluster) -> None:
    await cluster.stack(*PREVIEW, "--expires", "1h", "shop-pr-1")
    first = (await cluster.get("/stacks/shop-pr-1"))["Preview"]["ExpiresAt"]
    said = await cluster.stack(*PREVIEW, "--expires", "1h", "--output", "json", "shop-pr-1")
    second = (await cluster.get("/stacks/shop-pr-1"))["Preview"]["ExpiresAt"]
    events = [json.loads(line) for line in said.splitlines() if line.startswith("{")]
    assert [one["expires_at"] for one in events if one["event"] == "preview"] == [second]
    assert second > first


def during_the_build(monkeypatch: pytest.MonkeyPatch, act: Callable[[EngineClient], None]) -> None:
    """Give the project a build, which calls `act` in place of an engine and pushes nothing."""
    Path("compose.yml").write_text("services: {web: {build: .}}")
    monkeypatch.setattr("stack.cli.builds.build.check_server", lambda *_: None)
    monkeypatch.setattr("stack.cli.builds.build._build_for", lambda client, *_, **__: act(client))
    monkeypatch.setattr("stack.cli.builds.build.push_images", lambda *_: {})


BUILDING = [(*PREVIEW, "--build"), ("build", "--push", "--preview")]


@pytest.mark.slow
@pytest.mark.parametrize("command", BUILDING)
async def test_a_preview_outlives_a_build_that_is_longer_than_its_lifetime(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...]
) -> None:
    loop = cluster.loop
    memory = cluster.node.memory
    assert memory is not None

    def build_slowly(client: EngineClient) -> None:
        for _ in range(2):
            before = client.stack("pr")["Preview"]["ExpiresAt"]
            loop.call_soon_threadsafe(cluster.clock.advance, 0.75)
            deadline_s = time.monotonic() + 30
            while client.stack("pr")["Preview"]["ExpiresAt"] == before:
                assert time.monotonic() < deadline_s, "the expiry does not move"
                time.sleep(0.02)
            asyncio.run_coroutine_threadsafe(memory.update(expire_preview), loop).result()

    during_the_build(monkeypatch, build_slowly)
    await cluster.stack(*command, "--expires", "1s", "pr")
    assert "EndedAt" not in (await cluster.get("/stacks/pr"))["Preview"]


@pytest.mark.parametrize("command", BUILDING)
@pytest.mark.parametrize("is_new", [True, False])
async def test_a_failed_build_ends_only_a_preview_that_it_has_begun(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...], *, is_new: bool
) -> None:
    def fail(_: EngineClient) -> None:
        raise StackError("the build has failed")

    if not is_new:
        await cluster.api("POST", "/stacks/pr/preview", {"Lifetime": HOUR_NS})
    during_the_build(monkeypatch, fail)
    assert "the build has failed" in await cluster.stack(*command, "pr", code=1)
    assert ("EndedAt" in (await cluster.get("/stacks/pr"))["Preview"]) == is_new


def remove_wholly(cluster: Cluster, client: EngineClient) -> None:
    """End the preview pr, and forget it as the leader does once the nodes have nothing of it."""
    client.remove_preview("pr")
    memory = cluster.node.memory
    assert memory is not None
    stack = memory.view().stack_by_name("pr")
    assert stack is not None
    asyncio.run_coroutine_threadsafe(
        memory.update(lambda tx: tx.delete(stack)), cluster.loop
    ).result()


@pytest.mark.parametrize("command", BUILDING)
async def test_a_preview_that_is_removed_during_its_build_does_not_return_empty(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, command: tuple[str, ...]
) -> None:
    during_the_build(monkeypatch, lambda client: remove_wholly(cluster, client))
    assert "was removed while" in await cluster.stack(*command, "pr", code=1)
    assert await cluster.stacks() == []


async def test_a_deployment_notices_that_its_preview_was_replaced(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def replace_it(client: EngineClient) -> None:
        remove_wholly(cluster, client)
        cluster.loop.call_soon_threadsafe(cluster.clock.advance, 1)
        client.keep_preview("pr", {"Lifetime": HOUR_NS})

    during_the_build(monkeypatch, replace_it)
    assert "begun anew" in await cluster.stack(*PREVIEW, "--build", "pr", code=1)
    assert await cluster.get("/services") == []


@pytest.mark.parametrize("is_sent", [False, True])
async def test_a_preview_that_is_removed_outside_the_lease_stays_away(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, *, is_sent: bool
) -> None:
    deploy = Deployment.run

    def interrupted(deployment: Deployment) -> None:
        if is_sent:
            deploy(deployment)
        with EngineClient.at(cluster.host) as client:
            remove_wholly(cluster, client)
        if not is_sent:
            deploy(deployment)

    monkeypatch.setattr(Deployment, "run", interrupted)
    assert "was removed while" in await cluster.stack(*PREVIEW, "pr", code=1)
    assert await cluster.get("/services") == []
    assert not any("Preview" in one for one in await cluster.get("/stacks"))


@pytest.mark.parametrize(
    "command",
    [
        "deploy --detach shop-pr-1",
        "deploy --detach --build shop-pr-1",
        "deploy --dry-run shop-pr-1",
        "diff shop-pr-1",
        "-p shop-pr-1 up -d",
    ],
)
async def test_the_plain_files_are_refused_for_a_preview(cluster: Cluster, command: str) -> None:
    await cluster.stack(*PREVIEW, "shop-pr-1")
    before = await cluster.get("/services")
    assert "add --preview" in await cluster.stack(*command.split(), code=2)
    assert await cluster.get("/services") == before


async def test_a_preview_stays_one_when_it_is_scaled_and_rolled_back(cluster: Cluster) -> None:
    await cluster.stack(*PREVIEW, "shop-pr-1")
    Path("compose.yml").write_text(FILE.replace("image: web", "image: web:2"))
    await cluster.stack(*PREVIEW, "shop-pr-1")
    await cluster.stack("rollback", "--detach", "shop-pr-1")
    await cluster.stack("service", "scale", "--detach", "shop-pr-1_web=2")
    [service] = await cluster.get("/services")
    assert service["Spec"]["Mode"] == {"Replicated": {"Replicas": 2}}
    container = service["Spec"]["TaskTemplate"]["ContainerSpec"]
    assert "web:2" not in container["Image"]
    assert [one["Source"] for one in container["Mounts"]] == ["shop-pr-1_data"]
    assert "Preview" in await cluster.get("/stacks/shop-pr-1")


async def test_down_for_a_service_of_a_preview_chooses_no_volume_of_production(
    cluster: Cluster,
) -> None:
    await cluster.stack(*PREVIEW, "shop-pr-1")
    memory = cluster.node.memory
    assert memory is not None
    manager = memory.view().node(MANAGER_ID)
    assert manager is not None
    volumes = (NodeVolume(name="shop-data"), NodeVolume(name="shop-pr-1_data"))
    memory.put(replace(manager, volumes=volumes))
    question = await cluster.stack("-p", "shop-pr-1", "down", "-v", "web", code=2)
    assert "shop-pr-1_data" in question
    assert "shop-data" not in question


@pytest.mark.parametrize("command", ["down --yes", "down -v", "-p shop-pr-1 down", "rm shop-pr-1"])
async def test_a_script_removes_a_preview_only_if_it_names_it_or_its_data(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    await cluster.stack(*PREVIEW, "shop-pr-1")
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", "shop-pr-1")
    removed = []  # this cluster has no nodes whose reports could end a removal
    monkeypatch.setattr(
        "stack.console.stack_removal.remove_preview",
        lambda _client, stack, *_, **__: removed.append(stack),
    )
    assert "shop-pr-1" in await cluster.stack("down", code=2)
    assert removed == []
    await cluster.stack(*command.split())
    assert removed == ["shop-pr-1"]


async def test_production_does_not_become_a_preview(cluster: Cluster) -> None:
    assert "a name of its own" in await cluster.stack(*PREVIEW, code=2)
    await cluster.stack(*DEPLOY)
    before = await cluster.get("/services")
    assert "is no preview" in await cluster.stack(*PREVIEW, "shop", code=1)
    assert "is no preview" in await cluster.stack(*PREVIEW, "--dry-run", "shop", code=1)
    assert await cluster.get("/services") == before


async def test_neither_a_comparison_nor_a_mistake_begins_a_preview(cluster: Cluster) -> None:
    await cluster.stack(*PREVIEW, "--dry-run", "shop-pr-1", code=10)
    await cluster.stack("diff", "--resolve-image", "never", "--preview", "shop-pr-1", code=10)
    Path("compose.yml").write_text(FILE.replace("name: shop-data", "external: true"))
    assert "compose.yml:11: volumes.data.external" in await cluster.stack(*PREVIEW, "p", code=2)
    Path("compose.yml").write_text(FILE.replace("shop.example.com", "not_a.domain"))
    await cluster.stack(*PREVIEW, "p", code=2)
    assert await cluster.stacks() == []


async def test_a_plan_for_a_preview_applies_only_to_a_preview(cluster: Cluster) -> None:
    Path("compose.yml").write_text("services: {web: {image: web}}")
    planning = ("diff", "--resolve-image", "never", "-o")
    await cluster.stack(*planning, "preview.json", "--preview", "shop-pr-1", code=10)
    await cluster.stack(*planning, "plain.json", "shop-pr-1", code=10)
    assert "--preview" in await cluster.stack(*DEPLOY, "--plan", "preview.json", code=2)
    assert "--preview" in await cluster.stack(*PREVIEW, "--plan", "plain.json", code=2)
    assert await cluster.stacks() == []
    await cluster.stack(*PREVIEW, "--plan", "preview.json")
    assert "Preview" in await cluster.get("/stacks/shop-pr-1")


async def test_a_build_for_a_preview_has_its_own_name(cluster: Cluster) -> None:
    await cluster.stack(*PREVIEW, "shop-pr-1")
    Path("compose.yml").write_text(FILE.replace("image: web", "image: web\n    build: ."))
    assert await cluster.stack("build", "--dry-run") == "would build web\n"
    said = await cluster.stack("build", "--dry-run", "shop-pr-1")
    assert said == "would build shop-pr-1-web:preview-web\n"
    said = await cluster.stack("build", "--dry-run", "--preview", "shop-pr-2")
    assert "would build shop-pr-2-web:preview-web\n" in said


async def test_only_a_deployment_needs_a_domain_beside_a_wildcard(cluster: Cluster) -> None:
    text = FILE.replace("shop.example.com", "[example.com, '*.example.com']")
    Path("compose.yml").write_text(text)
    await cluster.stack(*DEPLOY)
    assert "pass --preview-domain" in await cluster.stack(*PREVIEW, "pr", code=2)
    await cluster.stack(*PREVIEW, "--preview-domain", "example.net", "pr")
    await cluster.stack("build", "--dry-run", "pr")
    await cluster.stack("build", "--dry-run", "--preview", "pr")


async def test_check_reports_the_obstacles_of_a_preview(cluster: Cluster) -> None:
    await cluster.stack("check", "--preview")
    Path("compose.yml").write_text(FILE.replace("name: shop-data", "external: true"))
    await cluster.stack("check")
    said = await cluster.stack("check", "--preview", code=1)
    assert "compose.yml:11" in said
    assert "a preview would share the external volume" in said
    Path("compose.yml").write_text("services: {web: {image: web, scale: many}}")
    assert await cluster.stack("check", "--preview", code=1) == await cluster.stack("check", code=1)


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ("--expires 3d", "add --preview"),
        ("--preview-domain example.net", "add --preview"),
        ("--preview --expires 0", "not from 1s to 90d"),
        ("--preview --expires 91d", "--expires: 91d is not from 1s to 90d"),
        ("--preview --expires inf", "not from 1s to 90d"),
        ("--preview --preview-domain *.example.net", "is not a domain"),
        ("--preview --preview-domain=", "is not a domain"),
    ],
)
def test_wrong_options_deploy_nothing(cli: Cli, options: str, reason: str) -> None:
    cli(*DEPLOY, *options.split(), "shop-pr-1", code=2)
    assert reason in cli.err
    assert cli.engine.requests == []
