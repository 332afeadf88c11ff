"""A deploy token at the server: how it authenticates, what it may see, and what is refused."""

import asyncio
import base64
import json
import re
import socket
import time
from typing import Any
from urllib.parse import quote

import aiohttp
import pytest
from msgspec.structs import replace

from cluster.api.callers.authentication import CALLER
from cluster.api.routing import Route
from cluster.commands.access.token_quota import MOST_TASKS
from cluster.commands.access.tokens import disable_tokens
from cluster.model.tasks.task import TaskStatus
from cluster.model.tasks.task_state import TaskState
from stack.engine_api.well_known import MAX_LOOKUPS
from tests.compat.memory_node import MemoryNode
from tests.support.all_routes import ROUTES
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.serving.token_api import (
    SHOP,
    Client,
    api,
    clock,
    engine_paths,
    node,
    service,
)
from tools.support.builders import make_task

__all__ = ["api", "clock", "engine_paths", "node"]


async def test_lists_show_only_the_stacks_of_the_token(api: Client) -> None:
    api.token = await api.create_token()
    _, services = await api("GET", "/services")
    assert [one["Spec"]["Name"] for one in services] == ["shop_web"]
    _, stacks = await api("GET", "/stacks")
    assert [one["Name"] for one in stacks] == ["shop"]
    _, networks = await api("GET", "/networks")
    assert "bridge" not in [one["Name"] for one in networks]
    _, nodes = await api("GET", "/nodes")
    assert {key for one in nodes for key in one["Description"]} == {"Hostname", "Features"}
    assert "ManagerStatus" not in nodes[0]
    _, info = await api("GET", "/info")
    assert info["Swarm"]["ControlAvailable"]
    assert "secret@proxy" not in json.dumps(info)
    assert "RemoteManagers" not in info["Swarm"]


@pytest.mark.with_features
async def test_objects_of_other_stacks_are_refused(api: Client) -> None:
    api.token = await api.create_token()
    for method, path in (
        ("GET", "/services/other_web"),
        ("DELETE", "/services/other_web"),
        ("GET", "/services/other_web/logs?stdout=1"),
        ("GET", "/secrets/nobody"),
        ("GET", "/networks/bridge2"),
        ("GET", "/stacks/other"),
        ("GET", "/stacks/other/logs?stdout=1"),
        ("POST", "/stacks/other/lease"),
        ("GET", "/stacks/other/revisions"),
        ("POST", "/stackyard/services/other_web/restart"),
        ("POST", "/stackyard/services/other_web/run"),
        ("POST", "/stackyard/services/other_web/pull"),
        ("POST", "/stackyard/services/other_web/redeploy"),
    ):
        status, said = await api(method, path)
        assert status == 403, (path, said)
        assert said["message"].startswith("deploy token ci may only deploy shop, and may not use ")
        assert said["message"].endswith("ask an administrator")
    assert (await api("GET", "/services/shop_web"))[0] == 200
    assert (await api("GET", "/services/shop_missing"))[0] == 404
    assert (await api("GET", f"/services/{'0' * 25}"))[0] == 404
    status, said = await api("POST", "/services/create", service("other_x", {}))
    assert (status, "of no stack" in said["message"]) == (403, True)
    assert (await api("DELETE", "/services/shop_web"))[0] == 200
    api.token = ""
    _, services = await api("GET", "/services")
    assert [one["Spec"]["Name"] for one in services] == ["other_web"]


@pytest.mark.parametrize(
    ("members", "may_read"),
    [({}, False), ({"Stacks": ["other"]}, True), ({"Stacks": [], "ReadOnly": True}, True)],
)
async def test_the_error_of_a_task_is_shown_to_those_who_may_read_its_logs(
    api: Client, node: MemoryNode, members: dict[str, Any], may_read: bool
) -> None:
    """It may end with the output of a health check."""
    (other,) = (one for one in node.store().view().services if one.spec.name == "other_web")
    task = make_task("task1", other, slot=1)
    task = replace(task, status=TaskStatus(state=TaskState.FAILED, error="unhealthy: printed"))
    await node.store().update(lambda tx: tx.create(task))
    api.token = await api.create_token(**members)
    assert ((await api("GET", "/tasks/task1/logs?stdout=1"))[0] == 200) == may_read
    for path in ("/tasks", "/tasks/task1", "/stackyard/changes"):
        assert ("printed" in str(await api("GET", path))) == may_read, path


async def test_all_other_requests_are_refused(api: Client, engine_paths: list[str]) -> None:
    api.token = await api.create_token()
    before = len(engine_paths)
    for method, path in (
        ("GET", "/swarm"),
        ("GET", "/swarm/unlockkey"),
        ("POST", "/swarm/leave?force=1"),
        ("POST", "/swarm/init"),
        ("POST", "/swarm/update?version=1"),
        ("POST", "/nodes/x/update?version=1"),
        ("DELETE", "/nodes/x"),
        ("GET", "/stackyard/tokens"),
        ("POST", "/stackyard/tokens/create"),
        ("POST", "/stackyard/tokens/ci/rotate"),
        ("POST", "/stackyard/backup"),
        ("GET", "/stackyard/networks/ingress/counters"),
        ("POST", "/networks/prune"),
        ("POST", "/networks/shop_x/connect"),
        ("GET", "/events"),
        ("GET", "/containers/json"),
        ("POST", "/containers/create"),
        ("POST", "/containers/x/exec"),
        ("POST", "/build"),
        ("GET", "/images/json"),
        ("POST", "/distribution/x/json"),
        ("GET", "/distribution/../containers/json"),
        ("GET", "/distribution/a/../../containers/b/json"),
        ("GET", "/distribution/%2e%2e/x/json"),
        ("GET", "/distribution//x/json"),
        ("GET", "/v1.40/containers/json"),
        ("PUT", "/services/shop_web"),
    ):
        status, said = await api(method, path)
        assert status == 403, (path, status, said)
        assert "may not send" in said["message"]
    assert all(path.endswith(("/version", "/_ping")) for path in engine_paths[before:])


async def test_routes_are_closed_to_tokens_by_default(api: Client) -> None:
    api.token = await api.create_token()
    silent = [route for route in ROUTES.routes if "tokens" not in members_set_by(route)]
    assert len(silent) > 20
    for route in silent:
        path = re.sub(r"\{\w+\}", "shop_web", route.pattern)
        status, said = await api(route.method, path, {})
        assert (status, "may not send" in said["message"]) == (403, True), route


def members_set_by(route: Route) -> set[str]:
    """The members of a route that are not left at their defaults."""
    return {name for name, value in Route._field_defaults.items() if getattr(route, name) != value}


def test_only_the_intended_routes_are_open_to_tokens() -> None:
    allowed = [(route.method, route.pattern) for route in ROUTES.routes if route.tokens != "never"]
    assert {pattern.split("/")[1] for _, pattern in allowed} == {
        "_ping", "version", "info", "nodes", "tasks", "services", "networks", "secrets",
        "configs", "stacks", "distribution", "stackyard", "ui", "containers", "exec",
    }  # fmt: skip
    assert not [one for one in allowed if one[1].startswith("/nodes") and one[0] != "GET"]


async def test_images_are_looked_up_by_the_engine(api: Client, engine_paths: list[str]) -> None:
    api.token = await api.create_token()
    status, _ = await api("GET", "/distribution/registry.example:5000/a/b:1.0/json")
    assert status == 200
    assert engine_paths[-1].endswith("/distribution/registry.example:5000/a/b:1.0/json")
    status, shown = await api("GET", "/images/registry.example:5000/a/b:1.0/json")
    assert (status, shown) == (200, {"RepoDigests": ["registry.example:5000/a/b@sha256:1"]})
    assert "/images/registry.example:5000/a/b:1.0/json" in engine_paths


async def test_a_token_cannot_make_a_manager_call_its_own_ports(
    api: Client, engine_paths: list[str]
) -> None:
    listener = socket.create_server(("127.0.0.1", 0))
    host = f"127.0.0.1:{listener.getsockname()[1]}"
    text = api.token = await api.create_token()
    status, said = await api("GET", f"/distribution/{host}/x/json")
    assert status == 403
    assert f"make a manager connect to {host}" in said["message"]
    assert not [path for path in engine_paths if "/distribution/" in path]
    api.token = ""
    used = service("shop_own", SHOP)
    used["TaskTemplate"]["ContainerSpec"]["Image"] = f"{host}/web:1"
    assert (await api("POST", "/services/create", used))[0] == 201
    api.token = text
    assert (await api("GET", f"/distribution/{host}/other/json"))[0] == 200
    assert engine_paths[-1].endswith(f"/distribution/{host}/other/json")
    listener.close()


async def test_each_image_of_a_joint_lookup_has_the_limits_of_a_single_one(
    api: Client, engine_paths: list[str]
) -> None:
    async def look_up(*images: str, stack: str = "shop") -> tuple[int, Any]:
        names = quote(json.dumps(dict.fromkeys(images, False)))
        return await api("GET", f"/stackyard/digests?images={names}&stack={stack}")

    api.token = await api.create_token()
    wanted = {"a/b:1": 200, "127.0.0.1:1/x": 403, "a/../../containers/b": 400, "a?b": 400}
    _, shown = await look_up(*wanted)
    assert {image: shown[image]["Status"] for image in shown} == wanted
    _, shown = await look_up("a/c:1", stack="other")
    assert shown["a/c:1"]["Status"] == 403
    asked = [path.partition("/distribution/")[2] for path in engine_paths if "/distrib" in path]
    assert asked == ["a/b:1/json"]
    assert (await look_up(*(f"a{number}" for number in range(MAX_LOOKUPS + 1))))[0] == 400


async def test_failed_attempts_are_logged_with_their_origin_and_slowed_down(
    api: Client, clock: ManualClock, capsys: pytest.CaptureFixture[str]
) -> None:
    text = await api.create_token()
    began_s = time.monotonic()
    for _ in range(12):
        api.token = f"{text[:-1]}{'1' if text[-1] == '0' else '0'}"
        assert (await api("GET", "/services"))[0] == 401
    assert time.monotonic() - began_s > 1.9  # a second for each after the tenth
    lines = [line for line in capsys.readouterr().err.splitlines() if "client refused" in line]
    assert len(lines) == 10
    assert "unix uid" in lines[0]
    assert "was rotated or removed" in lines[0]
    assert text.rpartition("_")[2][:-1] not in "".join(lines)
    clock.advance(61)
    assert (await api("GET", "/services"))[0] == 401
    assert "client refused" in capsys.readouterr().err
    api.token = text
    assert (await api("GET", "/services"))[0] == 200


async def test_an_invalid_or_removed_token_gets_status_401(api: Client, clock: ManualClock) -> None:
    text = await api.create_token()
    for wrong in ("stk_x", "nonsense", f"{text}0", "Basic"):
        clock.advance(61)  # many failures are answered late
        api.token = wrong
        for path in ("/_ping", "/services", "/containers/json", "/no/such/path"):
            status, _ = await api("GET", path)
            assert status == 401, path
    api.token = ""
    _, made = await api("POST", "/stackyard/tokens/ci/rotate", {})
    api.token = text
    assert (await api("GET", "/services"))[0] == 401
    api.token = made["Token"]
    assert (await api("GET", "/services"))[0] == 200
    api.token = ""
    assert (await api("DELETE", "/stackyard/tokens/ci"))[0] == 204
    api.token = made["Token"]
    assert (await api("GET", "/services"))[0] == 401


async def test_a_disabled_token_is_refused_until_it_is_confirmed(
    api: Client, node: MemoryNode
) -> None:
    text = await api.create_token()
    await node.store().update(disable_tokens)
    assert [token["Disabled"] for token in (await api("GET", "/stackyard/tokens"))[1]] == [True]
    api.token = text
    status, refusal = await api("GET", "/services")
    assert status == 401
    assert "`stack token confirm ci`" in refusal["message"]
    assert (await api("POST", "/stackyard/tokens/ci/confirm"))[0] == 401
    api.token = ""
    assert (await api("POST", "/stackyard/tokens/ci/confirm"))[0] == 204
    api.token = text
    assert (await api("GET", "/services"))[0] == 200


async def test_a_token_is_shown_only_when_it_is_created(api: Client) -> None:
    text = await api.create_token(Until=4_000_000_000)
    secret = text.rpartition("_")[2]
    for path in ("/stackyard/tokens", "/stackyard/tokens/ci"):
        _, shown = await api("GET", path)
        assert secret not in json.dumps(shown)
        assert "igest" not in json.dumps(shown)
    _, shown = await api("GET", "/stackyard/tokens/ci")
    assert shown["ExpiresAt"].startswith("2096-10-02T07:06:40")


async def test_a_deployment_has_the_token_as_its_author(api: Client) -> None:
    api.token = await api.create_token()
    body = {"Author": "the king", "Services": [{"Spec": service("shop_new", SHOP)}]}
    status, said = await api("POST", "/stacks/shop/deploy", body)
    assert status == 200, said
    _, revisions = await api("GET", "/stacks/shop/revisions")
    assert revisions[0]["Author"] == "token ci"
    _, lease = await api("POST", "/stacks/shop/lease", {"Holder": "the king", "Seconds": 9})
    assert lease["Token"]
    _, shown = await api("GET", "/stacks/shop")
    assert shown["Lease"]["Holder"] == "token ci"


async def test_pruning_for_a_token_removes_only_what_it_may_remove(api: Client) -> None:
    ids = {}
    for name, labels in (("foreign", SHOP), ("shop_old", SHOP), ("other_old", {})):
        _, made = await api("POST", "/services/create", service(name, labels))
        ids[name] = made["ID"]
    api.token = await api.create_token()
    for name, expected in (("foreign", 403), ("other_old", 404), ("shop_old", 200)):
        watch = {"Timeout": 10**9, "Stable": 0, "PruneServices": [ids[name]]}
        status, said = await api("POST", "/stacks/shop/deploy", {"Services": [], "Atomic": watch})
        assert status == expected, said


async def test_a_deployment_does_not_reveal_services_of_other_stacks(api: Client) -> None:
    _, other = await api("GET", "/services/other_web")
    api.token = await api.create_token()
    wanted = {"Version": other["Version"]["Index"], "Spec": service("shop_new", SHOP)}
    watch = {"Timeout": 10**9, "Stable": 0}
    for name in ("other_web", "nobody", other["ID"]):
        for body in (
            {"Services": [{"ID": name, **wanted}]},
            {"Remove": [name]},
            {"Atomic": {**watch, "PruneServices": [name]}},
            {"Atomic": {**watch, "PruneNetworks": [name]}},
        ):
            status, said = await api("POST", "/stacks/shop/deploy", body)
            assert status == 404, said
            assert said["message"].endswith(f" {name} not found")


async def test_a_client_cannot_forge_its_identity(api: Client) -> None:
    api.token = await api.create_token()
    status, _ = await api("GET", "/swarm", **{CALLER: "certificate root"})
    assert status == 403


@pytest.mark.parametrize(
    "ending",
    [
        ("DELETE", "/stackyard/tokens/ci"),
        ("POST", "/stackyard/tokens/ci/revoke", {"Stacks": ["shop"]}),
    ],
    ids=["removed", "revoked"],
)
async def test_a_followed_log_ends_when_the_token_loses_its_stack(
    api: Client, node: MemoryNode, ending: tuple[Any, ...]
) -> None:
    text = await api.create_token()
    await api("POST", "/stackyard/tokens/ci/grant", {"Stacks": ["blog"]})
    api.token = text

    async def follow() -> None:
        with pytest.raises(aiohttp.ClientError):
            await api("GET", "/services/shop_web/logs?stdout=1&follow=1")

    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        reading = group.create_task(follow())
        while not node.printed.open_count:
            await asyncio.sleep(0.01)
        api.token = ""
        await api(*ending)
        await reading


async def test_the_number_of_tasks_of_a_token_is_limited(api: Client) -> None:
    api.token = await api.create_token()
    replicas = {"Mode": {"Replicated": {"Replicas": MOST_TASKS + 1}}}
    status, said = await api("POST", "/services/create", service("shop_many", SHOP) | replicas)
    assert (status, f"may have {MOST_TASKS} tasks" in said["message"]) == (403, True)


async def test_repeated_writes_of_a_token_are_limited(
    api: Client, clock: ManualClock, node: MemoryNode
) -> None:
    """What it makes and removes again and again goes through every manager's log."""
    node.memory.clock = clock
    api.token = await api.create_token()
    data = base64.b64encode(bytes(700_000)).decode()
    wanted = {"Name": "shop_big", "Labels": SHOP, "Data": data}
    written = 0
    while (made := await api("POST", "/configs/create", wanted))[0] == 201:
        written += 1
        assert written < 100
        assert (await api("DELETE", f"/configs/{made[1]['ID']}"))[0] == 204
    assert written > 25
    assert made[0] == 503
    assert "has changed too much in a short time: try again in " in made[1]["message"]
    clock.advance(int(made[1]["message"].split()[-2]))
    assert (await api("POST", "/configs/create", {**wanted, "Name": "shop_x"}))[0] == 201
    api.token = ""
    assert (await api("POST", "/configs/create", {**wanted, "Name": "shop_y"}))[0] == 201
