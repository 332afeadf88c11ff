"""The page and read-only tokens see the whole cluster without secret values, and change little."""

import json
from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from msgspec.structs import replace

from cluster.api.routing import Route
from cluster.model.stack import Rollout
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import DurationNs, Timestamp
from cluster.model.volumes.volume import NodeVolume
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL, PAGE_HEADER
from tests.compat.memory_node import MemoryNode
from tests.support.all_routes import ROUTES
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tools.support.builders import make_task

SECRET = "open-sesame"
EXTENSIONS = {"container": {"annotations": {"api_key": SECRET}}}
SERVICE: dict[str, Any] = {
    "Name": "shop_web",
    "Labels": {
        NAMESPACE_LABEL: "shop",
        EXTENSION_LABEL: json.dumps(EXTENSIONS),
        "traefik.http.middlewares.door.basicauth.users": SECRET,
    },
    "TaskTemplate": {
        "ContainerSpec": {
            "Image": "busybox:1.36@sha256:" + "0" * 64,
            "Env": [f"PASSWORD={SECRET}", f"PLAIN={SECRET}", "UNSET"],
            "Args": ["serve", "--token", SECRET, f"--url=http://me:{SECRET}@db/"],
        },
    },
    "Mode": {"Replicated": {"Replicas": 2}},
}
PAGE = {PAGE_HEADER: "1"}


@pytest.fixture
def node() -> MemoryNode:
    return MemoryNode()


@pytest.fixture
async def engine(tmp_path: Path) -> AsyncIterator[dict[str, str]]:
    """The digests that registries have, by image."""
    digests: dict[str, str] = {}

    async def answer(request: web.Request) -> web.StreamResponse:
        if request.path.endswith("/version"):
            return web.json_response({"ApiVersion": "1.45", "MinAPIVersion": "1.24"})
        if "/distribution/" in request.path:
            image = request.path.partition("/distribution/")[2].removesuffix("/json")
            if image not in digests:
                return web.json_response({"message": "denied"}, status=403)
            return web.json_response({"Descriptor": {"digest": digests[image]}})
        if request.path.endswith("/events"):
            attributes = {"name": "web", "password": SECRET}
            event = {"Action": f"exec_create: login {SECRET}", "Actor": {"Attributes": attributes}}
            healthy = {"Action": "health_status: healthy"}
            return web.Response(
                body=b"".join(json.dumps(e).encode() + b"\n" for e in (event, healthy))
            )
        if request.path.endswith("/networks"):
            return web.json_response([{"Name": "bridge", "Labels": {"password": SECRET}}])
        return web.json_response({"Name": "vm", "HttpProxy": f"http://me:{SECRET}@proxy"})

    app = web.Application()
    app.router.add_route("*", "/{anything:.*}", answer)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.UnixSite(runner, str(tmp_path / "engine.sock")).start()
    yield digests
    await runner.cleanup()


@pytest.fixture
async def api(
    node: MemoryNode, engine: dict[str, str], tmp_path: Path
) -> AsyncIterator[HeaderClient]:
    async with cluster_client(HeaderClient, node, ManualClock(), tmp_path) as client:
        status, said = await client("POST", "/services/create", SERVICE)
        assert status == 201, said
        config = {"Name": "shop_conf", "Data": "b3Blbi1zZXNhbWU=", "Labels": {}}
        assert (await client("POST", "/configs/create", config))[0] == 201
        deployed = await client("POST", "/stacks/shop/deploy", {"Services": [], "Author": "me"})
        assert deployed[0] == 200, deployed
        await node.memory.update(fail)
        yield client


def fail(tx: Transaction) -> None:
    """Let a task, and with it a deployment, fail with an engine's error about a mount."""
    [service], [stack] = tx.state.services, tx.state.stacks
    why = f"failed to mount local volume: data: username=me,password={SECRET}: denied"
    tx.create(make_task("failed", service, state=TaskState.REJECTED, error=why))
    rollout = Rollout(
        revision=1,
        former=0,
        began_at=Timestamp(0),
        timeout_ns=DurationNs(1),
        stable_ns=DurationNs(0),
        state="stuck",
        failure="failed",
        reason=why,
    )
    tx.update(replace(stack, rollout=rollout))
    [node] = tx.state.nodes
    volume = NodeVolume(name="shop_data", labels={"password": SECRET})
    tx.update(replace(node, volumes=(volume,)))


async def use_read_only_token(api: HeaderClient) -> None:
    """Go on with a read-only token."""
    status, made = await api("POST", "/stackyard/tokens/create", {"Name": "tv", "ReadOnly": True})
    assert status == 201, made
    api.token = made["Token"]


async def responses_to(
    api: HeaderClient, routes: Iterable[Route], **headers: str
) -> dict[str, tuple[int, str]]:
    """Return status and text of what each path shows that can be read at once."""
    seen = {}
    for route in routes:
        if route.method != "GET" or "logs" in route.pattern:
            continue
        names = {"services": "shop_web", "configs": "shop_conf", "stacks": "shop"}
        name = names.get(route.pattern.split("/")[1], "x")
        path = route.pattern.removesuffix("/?").replace("{number}", "1")
        path = path.replace("{id}", name).replace("{name}", name)
        status, content = await api("GET", path, **headers)
        text = content.decode() if isinstance(content, bytes) else json.dumps(content)
        seen[path] = status, text
    return seen


@pytest.mark.parametrize("who", ["the page", "a token"])
@pytest.mark.with_features
async def test_viewers_see_no_secret_values(api: HeaderClient, who: str) -> None:
    headers = PAGE if who == "the page" else {}
    if not headers:
        await use_read_only_token(api)
    seen = await responses_to(
        api, (one for one in ROUTES.routes if one.dashboard == "look"), **headers
    )
    for path, (_, text) in seen.items():
        assert SECRET not in text, path
        assert "b3Blbi1zZXNhbWU" not in text, path
    assert {
        "/services", "/services/shop_web", "/configs/shop_conf", "/stacks/shop/revisions/1",
        "/nodes", "/networks", "/networks/x", "/tasks", "/events", "/info", "/stackyard/audit",
        "/stacks", "/stackyard/changes", "/stackyard/volumes",
    } <= {path for path, (status, _) in seen.items() if status == 200}  # fmt: skip


async def test_the_key_of_the_authority_is_never_shown(api: HeaderClient, node: MemoryNode) -> None:
    cluster = node.store().view().cluster
    assert cluster is not None
    key = cluster.root_ca.key_pem.splitlines()[1]
    seen = await responses_to(api, (one for one in ROUTES.routes if one.owner != "node"))
    assert cluster.manager_token in seen["/swarm"][1]
    assert not [path for path, (_, text) in seen.items() if key in text or "PRIVATE KEY" in text]


async def test_names_of_variables_are_shown_without_their_values(api: HeaderClient) -> None:
    _, [service] = await api("GET", "/services", **PAGE)
    container = service["Spec"]["TaskTemplate"]["ContainerSpec"]
    assert container["Env"] == ["PASSWORD=(not shown)", "PLAIN=(not shown)", "UNSET"]
    _, [known] = await api("GET", "/services")
    assert known["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"][0] == f"PASSWORD={SECRET}"


async def test_events_show_an_exec_without_its_command(api: HeaderClient) -> None:
    _, content = await api("GET", "/events", **PAGE)
    actions = [json.loads(line)["Action"] for line in content.splitlines()]
    assert actions == ["exec_create", "health_status: healthy"]


async def test_a_read_only_token_changes_nothing(api: HeaderClient) -> None:
    await use_read_only_token(api)
    for route in ROUTES.routes:
        if route.dashboard == "look":
            continue
        path = route.pattern.replace("{id}", "shop_web").replace("{name}", "shop")
        status, said = await api(route.method, path, {})
        assert status == 403, route
        if route.method != "HEAD":
            assert said["message"].startswith("token tv is read-only, and may not send "), route
    status, _ = await api("GET", "/containers/json")
    assert status == 403
    api.token = ""
    _, entries = await api("GET", "/stackyard/audit")
    assert "read-only" in entries[0]["Refusal"]


async def test_the_dashboard_may_send_only_its_own_requests(api: HeaderClient) -> None:
    for method, path in (
        ("POST", "/containers/create"),
        ("GET", "/containers/json"),
        ("GET", "/swarm/unlockkey"),
        ("POST", "/stackyard/backup"),
        ("DELETE", "/services/shop_web"),
        ("POST", "/services/create"),
        ("POST", "/stackyard/tokens/create"),
    ):
        status, said = await api(method, path, {}, **PAGE)
        assert (status, "the dashboard may not send" in said["message"]) == (403, True), path


@pytest.mark.parametrize("site", ["cross-site", "same-site"])
async def test_another_page_in_the_same_browser_makes_no_changes(
    api: HeaderClient, site: str
) -> None:
    foreign = {"Sec-Fetch-Site": site, "Content-Type": "text/plain"}  # which needs no permission
    evil = {**SERVICE, "Name": "evil"}
    status, said = await api("POST", "/services/create", evil, **foreign)
    assert (status, said["message"]) == (403, "the request comes from another page")
    own = {"Sec-Fetch-Site": "same-origin", "Origin": "http://proxy.example"}
    assert (await api("POST", "/services/create", evil, **own))[0] == 201


async def test_the_dashboard_cannot_store_a_redacted_spec(api: HeaderClient) -> None:
    _, [service] = await api("GET", "/services", **PAGE)
    path = f"/services/shop_web/update?version={service['Version']['Index']}"
    status, said = await api("POST", path, service["Spec"], **PAGE)
    assert (status, "does not see whole specs" in said["message"]) == (400, True)


async def spec(api: HeaderClient) -> Any:
    _, service = await api("GET", "/services/shop_web")
    return service["Spec"]


async def test_scaling_and_restarting_from_the_dashboard_keep_variables(api: HeaderClient) -> None:
    before = await spec(api)
    path = "/stackyard/services/shop_web"
    assert await api("POST", f"{path}/scale", {"Replicas": 5}, **PAGE) == (200, {"Warnings": []})
    assert (await api("POST", f"{path}/restart", **PAGE))[0] == 200
    after = await spec(api)
    assert after["Mode"] == {"Replicated": {"Replicas": 5}}
    assert after["TaskTemplate"]["ForceUpdate"] == before["TaskTemplate"]["ForceUpdate"] + 1
    assert after["TaskTemplate"]["ContainerSpec"] == before["TaskTemplate"]["ContainerSpec"]
    _, entries = await api("GET", "/stackyard/audit")
    assert [entry["Action"] for entry in entries[:2]] == ["service restart", "service scale"]
    for wrong in ({}, {"Replicas": -1}, {"Replicas": "two"}):
        assert (await api("POST", f"{path}/scale", wrong, **PAGE))[0] == 400


async def test_a_redeployed_service_gets_the_current_digest_of_its_tag(
    api: HeaderClient, engine: dict[str, str]
) -> None:
    path = "/stackyard/services/shop_web/redeploy"
    status, said = await api("POST", path, **PAGE)
    assert (status, "gave no digest, and nothing was changed" in said["message"]) == (400, True)
    engine["busybox:1.36"] = "sha256:" + "1" * 64
    status, said = await api("POST", path, **PAGE)
    assert (status, said["IsNew"]) == (200, True)
    now = (await spec(api))["TaskTemplate"]["ContainerSpec"]["Image"]
    assert now == "busybox:1.36@sha256:" + "1" * 64
    assert (await api("POST", path, **PAGE))[1]["IsNew"] is False


async def test_a_revision_names_its_changed_variables(api: HeaderClient) -> None:
    before = await spec(api)
    _, service = await api("GET", "/services/shop_web")
    changed = json.loads(json.dumps(before))
    variables = ["PASSWORD=other", f"PLAIN={SECRET}", "NEW=1"]
    changed["TaskTemplate"]["ContainerSpec"]["Env"] = variables
    path = f"/services/shop_web/update?version={service['Version']['Index']}"
    assert (await api("POST", path, changed))[0] == 200
    assert (await api("POST", "/stacks/shop/deploy", {"Services": []}))[1]["Revision"] == 2
    _, revision = await api("GET", "/stacks/shop/revisions/2", **PAGE)
    assert revision["ChangedVariables"] == {"shop_web": ["PASSWORD"]}
    _, first = await api("GET", "/stacks/shop/revisions/1", **PAGE)
    assert first["ChangedVariables"] == {}


async def test_a_revision_names_the_place_of_a_changed_password(api: HeaderClient) -> None:
    for password in ("hush1", "hush2"):
        _, service = await api("GET", "/services/shop_web")
        service["Spec"]["TaskTemplate"]["ContainerSpec"]["Args"] = [f"--password={password}"]
        path = f"/services/shop_web/update?version={service['Version']['Index']}"
        assert (await api("POST", path, service["Spec"]))[0] == 200
        await api("POST", "/stacks/shop/deploy", {"Services": []})
    assert (await api("GET", "/stacks/shop/revisions/1", **PAGE))[1]["ChangedHidden"] == {}
    _, revision = await api("GET", "/stacks/shop/revisions/3", **PAGE)
    assert revision["ChangedHidden"] == {"shop_web": [["TaskTemplate", "ContainerSpec", "Args"]]}
    assert "hush" not in json.dumps(revision)


async def test_a_revision_is_compared_with_the_running_spec(api: HeaderClient) -> None:
    before = await spec(api)
    _, service = await api("GET", "/services/shop_web")
    changed = json.loads(json.dumps(before))
    changed["TaskTemplate"]["ContainerSpec"]["Env"] = ["PASSWORD=other", f"PLAIN={SECRET}"]
    path = f"/services/shop_web/update?version={service['Version']['Index']}"
    assert (await api("POST", path, changed))[0] == 200
    _, revision = await api("GET", "/stacks/shop/revisions/1?present=true", **PAGE)
    assert revision["ChangedVariables"] == {"shop_web": ["PASSWORD"]}
    [present] = revision["PresentSpecs"]
    assert present["TaskTemplate"]["ContainerSpec"]["Env"][0] == "PASSWORD=(not shown)"


@pytest.mark.with_features
async def test_a_scheduled_service_is_run_only_by_callers_who_may_deploy_it(
    api: HeaderClient,
) -> None:
    _, service = await api("GET", "/services/shop_web")
    service["Spec"]["Labels"] |= {"swarm.cronjob.enable": "1", "swarm.cronjob.schedule": "@daily"}
    service["Spec"]["Mode"] = {"Replicated": {"Replicas": 0}}
    path = f"/services/shop_web/update?version={service['Version']['Index']}"
    assert (await api("POST", path, service["Spec"]))[0] == 200
    for name, allowed in (("plain", []), ("strong", ["host-namespaces", "unconfined"])):
        token = {"Name": name, "Stacks": ["shop"], "Allow": allowed}
        api.token = (await api("POST", "/stackyard/tokens/create", token))[1]["Token"]
        status, said = await api("POST", "/stackyard/services/shop_web/run")
        assert status == (200 if allowed else 403), said
        api.token = ""
    _, [last, *_] = await api("GET", "/stackyard/audit")
    assert (last["Who"], last["Action"], last["Stack"]) == ("token strong", "service run", "shop")


async def test_a_task_is_restarted_only_by_callers_who_may_deploy_it(
    api: HeaderClient, node: MemoryNode
) -> None:
    def run(tx: Transaction) -> None:
        [service], [here] = tx.state.services, tx.state.nodes
        made = make_task("web1", service, slot=1, node=here.id)
        tx.create(
            replace(made, spec=service.spec.task_template, service_labels=service.spec.labels)
        )

    await node.memory.update(run)
    path = "/stackyard/tasks/web1/restart"
    for name, allowed in (("plain", []), ("strong", ["host-namespaces", "unconfined"])):
        token = {"Name": name, "Stacks": ["shop"], "Allow": allowed}
        status, made = await api("POST", "/stackyard/tokens/create", token)
        assert status == 201, made
        api.token = made["Token"]
        status, said = await api("POST", path)
        assert status == (204 if allowed else 403), said
        api.token = ""
    task = node.memory.view().tasks.get("web1")
    assert task is not None
    assert task.is_restarted
    _, [last, *_] = await api("GET", "/stackyard/audit")
    assert (last["Who"], last["Action"], last["Stack"]) == ("token strong", "task restart", "shop")
    assert last["Changes"][0]["Name"] == "shop_web.1"
    assert (await api("POST", "/stackyard/tasks/failed/restart", **PAGE))[0] == 400
