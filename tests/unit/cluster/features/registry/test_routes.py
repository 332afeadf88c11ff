"""The API through which clients push images, and what a deploy token may push."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
from aiohttp import web

from cluster.dispatcher.node_requests import NodeRequests
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.compat.memory_node import counting_ids
from tests.support.manual_clock import ManualClock
from tests.support.remote_engine import Containers, RemoteAccessNode
from tests.unit.cluster.api.api_client import SERVICE, cluster_client
from tests.unit.cluster.features.registry.images import digest_of
from tests.unit.cluster.features.registry.registry_client import BLOBS, DIGEST, Client, no_line


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
async def api(tmp_path: Path, clock: ManualClock) -> AsyncIterator[Client]:
    node = RemoteAccessNode()
    node.images_dir, node.images_clock = tmp_path / "images", clock
    async with cluster_client(Client, node, clock, tmp_path) as client:
        assert node.memory is not None
        node.reached = Containers(NodeRequests(node.memory, no_line, counting_ids()), node)
        yield client


async def test_a_pushed_image_is_pinned_by_its_name(api: Client) -> None:
    status, pushed = await api.push("shop-web:1")
    assert (status, pushed["Digest"], pushed["Copies"], pushed["Managers"]) == (200, DIGEST, 1, 1)
    _, listed = await api("GET", "/stackyard/images")
    assert [one["Name"] for one in listed] == ["shop-web:1"]
    _, found = await api("GET", "/distribution/shop-web:1/json")
    assert found["Descriptor"]["digest"] == DIGEST
    assert found["Platforms"] == [{"architecture": "amd64", "os": "linux"}]
    _, blob = await api("GET", f"/stackyard/images/blobs/{DIGEST}")
    assert blob["PushedBy"] == pushed["Author"]
    assert (await api("GET", "/distribution/shop-web:2/json"))[0] == 503  # there is no engine


async def test_an_interrupted_push_is_continued(api: Client) -> None:
    content, digest = b"0123456789", digest_of(b"0123456789")
    path = f"/stackyard/images/blobs/{digest}"
    headers = {"Content-Type": "application/octet-stream"}
    async with api._session.post(
        f"http://d{path}?offset=0&size=10", data=content[:4], headers=headers
    ) as answer:
        assert await answer.json() == {"Received": 4, "Complete": False}
    assert await api("GET", path) == (200, {"Received": 4, "Complete": False})
    assert await api.send(digest, content, 4) == (200, {"Received": 10, "Complete": True})


async def test_a_refused_push_removes_only_its_own_blobs(api: Client) -> None:
    def path(content: bytes, push: str, size: int = 3) -> str:
        return f"/stackyard/images/blobs/{digest_of(content)}?offset=0&size={size}&push={push}"

    for content, push in ((b"own", "a"), (b"two", "a"), (b"its", "b")):
        async with api._session.post(f"http://d{path(content, push)}", data=content):
            pass
    await api("GET", path(b"two", "b"))
    assert "no space" in (await api("POST", path(b"big", "a", 10**15 - 1), {}))[1]["message"]
    left = [(await api("GET", path(one, "b")))[1]["Complete"] for one in (b"own", b"two", b"its")]
    assert left == [False, True, True]


@pytest.mark.parametrize(
    ("path", "problem"),
    [
        ("blobs/sha256:x?offset=0&size=1", "invalid digest 'sha256:x'"),
        (f"blobs/{DIGEST}?size=1", "invalid offset '': expected a number of bytes"),
        (f"blobs/{DIGEST}?offset=0&size=-1", "invalid size '-1': expected a number of bytes"),
        ("push", "Name: is missing"),
    ],
)
async def test_an_invalid_request_is_explained(api: Client, path: str, problem: str) -> None:
    status, said = await api("POST", f"/stackyard/images/{path}", {})
    assert (status, said["message"].startswith(problem)) == (400, True), said


@pytest.mark.parametrize("name", ["Shop", "shop-web/../x", "shop\x1b[2J", "shop" + "-" * 300_000])
async def test_an_invalid_name_is_rejected_before_anything_else(api: Client, name: str) -> None:
    _, made = await api("POST", "/stackyard/tokens/create", {"Name": "ci", "Stacks": ["shop"]})
    for api.token in ("", made["Token"]):
        status, said = await api("POST", "/stackyard/images/push", {"Name": name, "Digest": "x"})
        assert (status, said["message"][:6], len(said["message"]) < 400) == (400, "Name: ", True)
    query = urlencode({"name": name[:1000]})
    assert (await api("GET", f"/stackyard/images/blobs/{DIGEST}?{query}"))[0] == 400


async def test_only_used_images_survive_a_prune(api: Client, clock: ManualClock) -> None:
    await api.push("shop-web:1")
    pinned = f"shop-web:1@{DIGEST}"
    service = {**SERVICE, "TaskTemplate": {"ContainerSpec": {"Image": pinned}}}
    await api("POST", "/services/create", service)
    pruned = (await api("POST", "/stackyard/images/prune"))[1]
    assert (pruned["Removed"], pruned["Nodes"][0]["Removed"]) == ([], ["old:1"])
    [node] = (await api("GET", "/stackyard/images/nodes"))[1]
    assert (node["Node"], node["Images"], node["Removed"]) == ("vm", 1, [])
    await api("DELETE", "/services/web")
    assert (await api("POST", "/stackyard/images/prune"))[1]["Removed"] == []  # just pushed
    clock.advance(600)
    _, pruned = await api("POST", "/stackyard/images/prune")
    assert [one["Digest"] for one in pruned["Removed"]] == [DIGEST]
    assert pruned["FreedBytes"] == sum(map(len, BLOBS.values()))
    assert (await api("GET", "/stackyard/images"))[1] == []


async def test_the_audit_log_names_who_has_pushed_and_removed_an_image(
    api: Client, clock: ManualClock
) -> None:
    _, made = await api("POST", "/stackyard/tokens/create", {"Name": "ci", "Stacks": ["shop"]})
    api.token = made["Token"]
    for _ in range(2):  # the second push changes nothing
        assert (await api.push("shop-web:1"))[0] == 200
    api.token = ""
    clock.advance(600)
    await api("POST", "/stackyard/images/prune")
    removed, pushed, made = (await api("GET", "/stackyard/audit?limit=3"))[1]
    assert (pushed["Action"], pushed["Who"], pushed["Stack"]) == ("image push", "token ci", "shop")
    assert pushed["Changes"] == [
        {"Deed": "created", "Kind": "image", "Name": "shop-web:1", "Note": DIGEST}
    ]
    assert removed["Action"] == "image prune"
    assert removed["Changes"] == [
        {"Deed": "removed", "Kind": "image", "Name": "shop-web:1", "Note": ""}
    ]
    assert made["Action"] == "token create"


async def test_the_longest_matching_stack_name_owns_an_image(api: Client) -> None:
    for stack in ("shop", "shop-admin"):
        service = {**SERVICE, "Name": f"{stack}_web", "Labels": {NAMESPACE_LABEL: stack}}
        await api("POST", "/services/create", service)
    tokens = {}
    for stack in ("shop", "shop-admin", "shop-new"):
        wanted = {"Name": stack, "Stacks": [stack]}
        tokens[stack] = (await api("POST", "/stackyard/tokens/create", wanted))[1]["Token"]
    for stack, images in {
        "shop": {"shop-web": 200, "shop/admin-web": 200, "shop-admin-web": 403, "shop-new-a": 403},
        "shop-admin": {"shop-admin-web": 200, "shop-admin": 200, "shop-web": 403},
        "shop-new": {"shop-new-web": 200, "shop-admin-web": 403},
    }.items():
        api.token = tokens[stack]
        for name, expected in images.items():
            status, said = await api.push(name)
            assert status == expected, (stack, name, said)
    api.token = tokens["shop"]
    assert "use `image: shop/admin-web`" in (await api.push("shop-admin-web"))[1]["message"]


async def test_an_image_that_another_stack_runs_is_not_replaced(api: Client) -> None:
    runs = {"ContainerSpec": {"Image": f"shop-admin-web:latest@{DIGEST}"}}
    service = {**SERVICE, "Labels": {NAMESPACE_LABEL: "shop"}, "TaskTemplate": runs}
    await api("POST", "/services/create", service)
    wanted = {"Name": "ci", "Stacks": ["shop-admin"]}
    api.token = (await api("POST", "/stackyard/tokens/create", wanted))[1]["Token"]
    assert (await api.push("shop-admin-web"))[0] == 403
    assert (await api.push("shop-admin/web"))[0] == 200


async def test_an_image_that_was_pushed_later_is_pinned_by_the_next_deployment(api: Client) -> None:
    """As after a deployment that was too early; an update of something else changes no image."""
    assert (await api("POST", "/services/create", _service("redis")))[0] == 201
    wanted = {"Name": "ci", "Stacks": ["redis"]}
    api.token = (await api("POST", "/stackyard/tokens/create", wanted))[1]["Token"]
    assert (await api.push("redis:8"))[0] == 200
    api.token = ""
    scaled = {**_service("redis"), "Mode": {"Replicated": {"Replicas": 7}}}
    for sent, expected in ((scaled, "redis:8"), (scaled, f"redis:8@{DIGEST}")):
        _, found = await api("GET", "/services/redis_db")
        path = f"/services/redis_db/update?version={found['Version']['Index']}"
        assert (await api("POST", path, sent))[0] == 200
        assert await _images_of(api) == {"redis_db": expected}


async def test_a_stack_may_name_images_by_tag_and_secrets_without_ids(api: Client) -> None:
    data = {"Name": "shop_pass", "Data": "eA==", "Labels": {NAMESPACE_LABEL: "shop"}}
    assert (await api("POST", "/secrets/create", data))[0] == 201
    spec = _service("shop")
    file = {"Name": "pass", "UID": "0", "GID": "0", "Mode": 292}
    spec["TaskTemplate"]["ContainerSpec"]["Secrets"] = [{"SecretName": "shop_pass", "File": file}]
    sent: dict[str, Any] = {"Spec": spec}
    for replicas in (1, 2):
        spec["Mode"] = {"Replicated": {"Replicas": replicas}}
        status, said = await api("POST", "/stacks/shop/deploy", {"Services": [sent]})
        assert status == 200, said
        _, found = await api("GET", "/services/shop_db")
        sent = {"ID": found["ID"], "Version": found["Version"]["Index"], "Spec": spec}


async def _images_of(api: Client) -> dict[str, str]:
    """The images of all services, by their names."""
    _, services = await api("GET", "/services")
    found = {s["Spec"]["Name"]: s["Spec"]["TaskTemplate"]["ContainerSpec"] for s in services}
    return {name: container["Image"] for name, container in found.items()}


def _service(stack: str, image: str = "redis:8") -> dict[str, Any]:
    labels = {NAMESPACE_LABEL: stack} if stack else {}
    template = {"ContainerSpec": {"Image": image}, "Networks": [{"Target": "none"}]}
    return {**SERVICE, "Name": f"{stack or 'plain'}_db", "Labels": labels, "TaskTemplate": template}


async def test_an_image_pushed_by_a_token_is_used_only_by_its_stacks(api: Client) -> None:
    tokens = {}
    for stack in ("redis", "shop"):
        wanted = {"Name": stack, "Stacks": [stack]}
        tokens[stack] = (await api("POST", "/stackyard/tokens/create", wanted))[1]["Token"]
    api.token = tokens["redis"]
    assert (await api.push("redis:8"))[0] == 200
    for caller, query, expected in (
        ("redis", "", 200),
        ("redis", "?stack=redis", 200),
        ("redis", "?stack=shop", 403),
        ("", "?stack=redis", 200),
        ("", "?stack=shop", 503),  # goes to a registry, for which there is no engine
        ("", "", 503),
        ("shop", "", 503),
        ("shop", "?stack=shop", 503),
    ):
        api.token = tokens.get(caller, "")
        status, said = await api("GET", f"/distribution/redis:8/json{query}")
        assert status == expected, (caller, query, said)
    api.token = ""  # a client that gets no digest sends the tag
    pinned = f"redis:8@{DIGEST}"
    for stack in ("redis", "shop", ""):
        assert (await api("POST", "/services/create", _service(stack)))[0] == 201
    assert await _images_of(api) == {
        "redis_db": pinned,
        "shop_db": "redis:8",
        "plain_db": "redis:8",
    }
    for stack, expected in (("redis", pinned), ("shop", "redis:8")):
        _, found = await api("GET", f"/services/{stack}_db")
        path = f"/services/{stack}_db/update?version={found['Version']['Index']}"
        assert (
            await api("POST", path, {**_service(stack), "Mode": {"Replicated": {"Replicas": 7}}})
        )[0] == 200
        assert (await _images_of(api))[f"{stack}_db"] == expected
    for stack in ("redis", "shop"):
        await api("DELETE", f"/services/{stack}_db")
        await api("POST", f"/stacks/{stack}/deploy", {"Services": [{"Spec": _service(stack)}]})
    assert await _images_of(api) == {
        "redis_db": pinned,
        "shop_db": "redis:8",
        "plain_db": "redis:8",
    }
    await api("DELETE", "/stackyard/tokens/redis")
    assert (await api("GET", "/distribution/redis:8/json?stack=redis"))[0] == 200
    [listed] = (await api("GET", "/stackyard/images"))[1]
    assert (listed["Author"], listed["Stacks"]) == ("token redis", ["redis"])


@pytest.fixture
async def registry(tmp_path: Path) -> AsyncIterator[None]:
    """An engine whose registry has the image redis:9 only."""

    async def engine(request: web.Request) -> web.Response:
        if request.path.endswith("/version"):
            return web.json_response({"ApiVersion": "1.45", "MinAPIVersion": "1.24"})
        if request.path.endswith("/redis:9/json"):
            return web.json_response({"Descriptor": {"digest": "sha256:9"}})
        return web.json_response({"message": "denied"}, status=403)

    app = web.Application()
    app.router.add_route("*", "/{anything:.*}", engine)
    runner = web.AppRunner(app)
    await runner.setup()
    await web.UnixSite(runner, str(tmp_path / "engine.sock")).start()
    yield
    await runner.cleanup()


@pytest.mark.usefixtures("registry")
async def test_a_missing_digest_is_explained_by_a_push_for_other_stacks(api: Client) -> None:
    _, made = await api("POST", "/stackyard/tokens/create", {"Name": "ci", "Stacks": ["redis"]})
    api.token = made["Token"]
    for name in ("redis:8", "redis:9"):
        assert (await api.push(name))[0] == 200
    api.token = ""
    status, said = await api("GET", "/distribution/redis:8/json?stack=shop")
    hint = "deploy token ci has pushed redis:8 for its own stacks only"
    assert (status, said) == (403, {"message": f"denied; {hint}"})
    _, said = await api("GET", "/distribution/redis:8/json")
    assert said["message"].endswith(f"{hint}, and this client did not specify a stack")
    _, found = await api("GET", "/distribution/redis:9/json?stack=shop")
    assert found["Descriptor"]["digest"] == "sha256:9"


async def test_a_redeployment_uses_the_image_pushed_for_the_stack(api: Client) -> None:
    former = f"redis:8@sha256:{'0' * 64}"
    await api("POST", "/services/create", _service("redis", former))
    wanted = {"Name": "ci", "Stacks": ["redis"]}
    api.token = (await api("POST", "/stackyard/tokens/create", wanted))[1]["Token"]
    assert (await api.push("redis:8"))[0] == 200
    api.token = ""
    await api("POST", "/services/create", _service("shop", former))
    status, said = await api("POST", "/stackyard/services/redis_db/redeploy")
    assert (status, said["Image"], said["IsNew"]) == (200, f"redis:8@{DIGEST}", True)
    status, _ = await api("POST", "/stackyard/services/shop_db/redeploy")
    assert status == 503, "it asks a registry, for which there is no engine"
    assert await _images_of(api) == {"redis_db": f"redis:8@{DIGEST}", "shop_db": former}


async def test_a_deploy_token_pushes_only_for_its_stacks(api: Client) -> None:
    other = {**SERVICE, "Name": "shop-admin_web", "Labels": {NAMESPACE_LABEL: "shop-admin"}}
    await api("POST", "/services/create", other)
    await api.push("base:1")
    _, made = await api("POST", "/stackyard/tokens/create", {"Name": "ci", "Stacks": ["shop"]})
    api.token = made["Token"]
    for name in ("shop-web:1", "shop", "shop/web", "shop_web"):
        assert (await api.push(name))[0] == 200, name
    for name in ("base:1", "registry.example/shop-web", "shopping", "shop-admin-web"):
        status, said = await api.push(name)
        assert (status, "may not use the pushed image" in said["message"]) == (403, True), said
        asked = await api("GET", f"/stackyard/images/blobs/{DIGEST}?name={name}")
        assert asked == (403, said), "clients ask before they send anything"
    assert (await api("GET", f"/stackyard/images/blobs/{DIGEST}?name=shop-web"))[0] == 200
    assert (await api("GET", "/distribution/shop-web:1/json"))[0] == 200
    assert (await api("GET", "/distribution/base:1/json"))[0] == 403
    assert (await api("GET", "/stackyard/images"))[0] == 403
    assert (await api("POST", "/stackyard/images/prune"))[0] == 403


async def test_an_image_is_whole_only_with_all_its_blobs(api: Client, tmp_path: Path) -> None:
    whole = f"/stackyard/images/blobs/{DIGEST}?whole=1"
    assert (await api("GET", whole))[1]["Complete"] is False
    await api.push("shop-web:1")
    [layer] = (tmp_path / "images").rglob(f"*{digest_of(b'app').removeprefix('sha256:')}")
    layer.unlink()  # as on a manager that is still fetching it
    assert (await api("GET", whole))[1]["Complete"] is False
    await api.send(digest_of(b"app"), b"app")
    assert (await api("GET", whole))[1]["Complete"] is True


async def test_a_token_reads_only_the_blobs_of_images_that_it_may_run(api: Client) -> None:
    inputs = digest_of(b"inputs")
    for digest, content in BLOBS.items():
        await api.send(digest, content)
    body = {"Name": "shop-db", "Digest": DIGEST}
    assert (await api("POST", "/stackyard/images/push?stack=shop&inputs=x", body))[0] == 400
    await api("POST", f"/stackyard/images/push?stack=shop&inputs={inputs}", body)
    _, shown = await api("GET", f"/stackyard/images/blobs/{DIGEST}?whole=1")
    assert shown == {"Complete": True, "IsPushed": True, "Inputs": inputs}

    async def read(**request: Any) -> tuple[int, bytes]:
        _, made = await api("POST", "/stackyard/tokens/create", request)
        url = f"http://d/stackyard/images/blobs/{digest_of(b'app')}/content?image={DIGEST}"
        login = {"Authorization": f"Bearer {made['Token']}"}
        async with api._session.get(url, headers=login) as answer:
            return answer.status, await answer.read()

    assert await read(Name="own", Stacks=["shop"]) == (200, b"app")
    assert (await read(Name="other", Stacks=["blog"]))[0] == 404
    assert (await read(Name="looking", ReadOnly=True))[0] == 403
