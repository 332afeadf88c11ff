"""A deploy token cannot run the private image of another stack, even with its digest."""

import base64
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import NotFound
from cluster.rpc.messages import BlobRequest
from stack.engine_api.well_known import EXTENSION_LABEL, NAMESPACE_LABEL
from tests.compat.memory_node import counting_ids
from tests.support.manual_clock import ManualClock
from tests.support.remote_engine import Containers, RemoteAccessNode
from tests.unit.cluster.api.api_client import cluster_client
from tests.unit.cluster.features.registry.images import digest_of, for_platforms, image, named
from tests.unit.cluster.features.registry.registry_client import BLOBS, DIGEST, Client
from tools.support.identities import credentials

REFUSAL = "has not confirmed that"
NEEDS_DIGEST = "write the image with its digest"
PRIVATE = "registry.test/team/app"


def login(password: str) -> str:
    return base64.b64encode(json.dumps({"username": "u", "password": password}).encode()).decode()


def spec(stack: str, image: str, step: str = "") -> dict[str, Any]:
    labels = {NAMESPACE_LABEL: stack}
    if step:
        labels[EXTENSION_LABEL] = json.dumps(
            {"pre_start": [{"template": {"ContainerSpec": {"Image": step}}}]}
        )
    template = {"ContainerSpec": {"Image": image}, "Networks": [{"Target": "none"}]}
    return {"Name": f"{stack}_web", "Labels": labels, "TaskTemplate": template}


class Pipelines(Client):
    """Requests with the token of the stack "shop" or "vault", or as an administrator."""

    tokens: dict[str, str]

    def of(self, stack: str) -> Pipelines:
        self.token = self.tokens.get(stack, "")
        return self

    async def deploy(self, stack: str, image: str, auth: str = "") -> tuple[int, Any]:
        wanted: dict[str, Any] = {"Spec": spec(stack, image), "RegistryAuth": auth}
        status, found = await self("GET", f"/services/{stack}_web")
        if status == 200:
            wanted |= {"ID": found["ID"], "Version": found["Version"]["Index"]}
        return await self("POST", f"/stacks/{stack}/deploy", {"Services": [wanted]})

    async def name(self, name: str, digest: str = DIGEST, stack: str = "") -> tuple[int, Any]:
        body = {"Name": name, "Digest": digest}
        return await self("POST", f"/stackyard/images/push?stack={stack}", body)

    async def send_all(self, blobs: dict[str, bytes] = BLOBS) -> None:
        for digest, content in blobs.items():
            assert (await self.send(digest, content))[1]["Complete"]


@pytest.fixture
def node(tmp_path: Path) -> RemoteAccessNode:
    node = RemoteAccessNode()
    node.images_dir = tmp_path / "images"
    return node


@pytest.fixture
async def api(tmp_path: Path, node: RemoteAccessNode) -> AsyncIterator[Pipelines]:
    """A manager whose engine finds postgres, all at liar.test, and `PRIVATE` with a password."""

    async def engine(request: web.Request) -> web.Response:
        if request.path.endswith("/version"):
            return web.json_response({"ApiVersion": "1.45", "MinAPIVersion": "1.24"})
        is_known = request.headers.get("X-Registry-Auth") == login("right")
        asked = request.path.partition("/distribution/")[2]
        if asked.startswith(("postgres", "liar.test/")) or (is_known and asked.startswith(PRIVATE)):
            return web.json_response({"Descriptor": {"digest": DIGEST}})
        return web.json_response({"message": "denied"}, status=403)

    async def no_line(_: object) -> None:
        raise AssertionError

    application = web.Application()
    application.router.add_route("*", "/{anything:.*}", engine)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.UnixSite(runner, str(tmp_path / "engine.sock")).start()
    async with cluster_client(Pipelines, node, ManualClock(), tmp_path) as client:
        assert node.memory is not None
        node.reached = Containers(NodeRequests(node.memory, no_line, counting_ids()), node)
        client.tokens = {}
        for stack in ("shop", "vault"):
            wanted = {"Name": stack, "Stacks": [stack], "Allow": ["exec"]}
            _, made = await client("POST", "/stackyard/tokens/create", wanted)
            client.tokens[stack] = made["Token"]
        yield client
    await runner.cleanup()


@pytest.mark.parametrize(
    ("sender", "name", "built_for"),
    [
        ("vault", "vault-app", ""),
        ("vault", f"{PRIVATE}@{DIGEST}", ""),
        ("administrator", "app", "vault"),
        ("administrator", f"{PRIVATE}@{DIGEST}", ""),
    ],
)
async def test_the_digest_of_a_private_image_is_not_enough(
    api: Pipelines, sender: str, name: str, built_for: str
) -> None:
    await api.of(sender).send_all()
    assert (await api.name(name, stack=built_for))[0] == 200
    api.of("shop")
    for repository in (name.partition("@")[0], "shop-web", "liar.test/app", "127.0.0.1:2374/app"):
        status, said = await api.deploy("shop", f"{repository}@{DIGEST}")
        assert (status, REFUSAL in said["message"]) == (403, True), repository
    assert (await api("GET", "/services"))[1] == []


async def test_each_way_of_running_an_image_is_guarded(api: Pipelines) -> None:
    await api.of("vault").push("vault-app")
    assert (await api.of("shop").deploy("shop", "busybox"))[0] == 200
    version = (await api("GET", "/services/shop_web"))[1]["Version"]["Index"]
    wanted = f"vault-app@{DIGEST}"
    for sent in (spec("shop", wanted), spec("shop", "busybox", step=wanted)):
        other = {**sent, "Name": "shop_other"}
        for path, body in (
            ("/services/create", other),
            (f"/services/shop_web/update?version={version}", sent),
            ("/stacks/shop/deploy", {"Services": [{"Spec": other}]}),
        ):
            status, said = await api("POST", path, body)
            assert (status, REFUSAL in said["message"]) == (403, True), (path, said)
    run = {"Services": [{"Spec": spec("shop", wanted)}]}
    assert REFUSAL in (await api("POST", "/stackyard/runs", run))[1]["message"]


@pytest.mark.parametrize("name", ["ab", "ab" * 32, "sha256:ab", f"sha256:{'ab' * 32}"])
async def test_a_token_cannot_name_an_image_by_its_id(api: Pipelines, name: str) -> None:
    status, said = await api.of("shop").deploy("shop", name)
    assert (status, "reads as an ID" in said["message"]) == (403, True)
    assert (await api.deploy("shop", "ab:latest"))[0] == 200


async def test_an_image_that_another_stack_pulls_with_a_login_needs_a_login(api: Pipelines) -> None:
    assert (await api.of("vault").deploy("vault", f"{PRIVATE}:1@{DIGEST}", login("right")))[
        0
    ] == 200
    api.of("shop")
    for name in (f"{PRIVATE}:1", f"{PRIVATE}:older", f"{PRIVATE}@{DIGEST}", f"other@{DIGEST}"):
        for auth in ("", login("wrong")):
            assert (await api.deploy("shop", name, auth))[0] == 403, name
    assert (await api.deploy("shop", f"{PRIVATE}:1@{DIGEST}", login("right")))[0] == 200


async def test_an_image_that_was_built_on_a_node_is_private_by_its_name(api: Pipelines) -> None:
    await api.deploy("vault", "vault-app:latest")
    assert (await api.of("shop").deploy("shop", "docker.io/library/vault-app"))[0] == 403


async def test_a_tag_that_was_pushed_for_all_opens_no_other_tag(api: Pipelines) -> None:
    await api.push("tools/box:1")
    digest, blobs = image(b"of vault")
    await api.send_all(blobs)
    assert (await api.name("tools/box:2", digest, stack="vault"))[0] == 200
    api.of("shop")
    for name in ("tools/box:2", "tools/box:other", f"tools/box@{digest_of(b'on a node')}"):
        assert (await api.deploy("shop", name))[0] == 403, name
    assert (await api.deploy("shop", f"tools/box:1@{DIGEST}"))[0] == 200


@pytest.mark.parametrize("built_as", ["postgres:latest", "postgres:stack-run-latest"])
async def test_a_registry_cannot_confirm_a_tag_under_which_another_stack_has_built(
    api: Pipelines, built_as: str
) -> None:
    await api.send_all()
    assert (await api.name(built_as, stack="vault"))[0] == 200
    api.of("shop")
    for name in ("postgres", "docker.io/library/postgres:latest"):
        status, said = await api.deploy("shop", name)
        assert (status, NEEDS_DIGEST in said["message"]) == (403, True), name
    for name in (f"postgres:latest@{digest_of(b'public')}", "postgres:16"):
        assert (await api.deploy("shop", name))[0] == 200, name


async def test_a_second_token_cannot_make_a_registry_trusted_for_a_digest(api: Pipelines) -> None:
    await api.push(f"{PRIVATE}@{DIGEST}")
    assert (await api.of("vault").deploy("vault", "liar.test/x:1", login("any")))[0] == 200
    status, said = await api.of("shop").deploy("shop", f"liar.test/x@{DIGEST}", login("any"))
    assert (status, REFUSAL in said["message"]) == (403, True)


async def test_a_public_image_that_another_stack_has_stored_is_usable_from_a_mirror(
    api: Pipelines,
) -> None:
    await api.of("vault").push(f"postgres@{DIGEST}")
    assert (await api.of("shop").deploy("shop", f"mirror.test/postgres:16@{DIGEST}"))[0] == 200


async def test_a_private_image_from_a_mirror_has_to_be_stored(api: Pipelines) -> None:
    """The mirror's login would open the other registry, and must not be sent there."""
    await api.of("vault").push(f"{PRIVATE}@{DIGEST}")
    mirrored = f"mirror.test/app@{DIGEST}"
    status, said = await api.of("shop").deploy("shop", mirrored, login("right"))
    assert status == 403
    assert "deploy with --store-images," in said["message"]
    await api.push(mirrored)
    assert (await api.deploy("shop", mirrored))[0] == 200


@pytest.mark.parametrize(
    ("name", "auth", "expected"),
    [("abc", "", 403), (f"{PRIVATE}:1", "", 403), (f"{PRIVATE}:1", login("right"), 200)],
)
async def test_a_trial_checks_images_as_the_deployment_does_if_they_are_final(
    api: Pipelines, name: str, auth: str, expected: int
) -> None:
    await api.deploy("vault", f"{PRIVATE}:1", login("right"))
    body = {"Services": [{"Spec": spec("shop", name), "RegistryAuth": auth}]}
    status, said = await api.of("shop")("POST", "/stacks/shop/try", body)
    assert (status, said["Refusals"]) == (200, [])
    assert (await api("POST", "/stacks/shop/try?images=true", body))[0] == expected
    assert (await api("GET", "/services"))[1] == []
    assert (await api.deploy("shop", name, auth))[0] == expected


async def test_public_images_stay_usable(api: Pipelines) -> None:
    await api.of("vault").push(f"postgres@{DIGEST}")
    await api.deploy("vault", f"postgres:16@{DIGEST}", login("for a higher rate limit"))
    assert (await api.of("shop").deploy("shop", f"postgres:16@{DIGEST}"))[0] == 200
    await api.of("vault").deploy("vault", "loaded-on-nodes:1", base64.b64encode(b"{}").decode())
    assert (await api.of("shop").deploy("shop", "loaded-on-nodes:1"))[0] == 200


@pytest.mark.parametrize("name", ["tools/box:1", "vault-app:1"])
async def test_an_image_that_was_pushed_for_all_stays_usable(api: Pipelines, name: str) -> None:
    await api.push(name)
    assert (await api.of("shop").deploy("shop", f"{name}@{DIGEST}"))[0] == 200


async def test_a_stack_keeps_and_returns_to_an_image_that_it_has_run(api: Pipelines) -> None:
    await api.of("vault").push("vault-app")
    shared = f"vault-app:latest@{DIGEST}"
    assert (await api.of("administrator").deploy("shop", shared))[0] == 200
    api.of("shop")
    assert (await api("POST", "/stackyard/services/shop_web/restart"))[0] == 200
    for name in ("busybox:1", "busybox:2"):
        assert (await api.deploy("shop", name))[0] == 200
    assert (await api("POST", "/stacks/shop/rollback", {"Revision": 1}))[0] == 200
    assert (await api.deploy("shop", shared))[0] == 200


async def test_a_manifest_names_only_layers_that_the_token_has_sent(api: Pipelines) -> None:
    await api.of("vault").push("vault-app")
    digest, blobs = image(b"app")
    layer = digest_of(b"app")
    del blobs[layer]
    await api.of("shop").send_all(blobs)
    status, said = await api.name("shop-web", digest)
    assert (status, f"blob {layer} has not been sent" in said["message"]) == (400, True)
    assert (await api.send(layer, b"bad"))[0] == 400
    await api.send_all({layer: b"app"})
    assert (await api.name("shop-web", digest))[0] == 200
    assert (await api.deploy("shop", f"shop-web@{digest}"))[0] == 200


async def test_an_index_hides_no_foreign_image_under_another_platform(api: Pipelines) -> None:
    await api.of("vault").push("vault-app")
    part = {**named(BLOBS[DIGEST]), "platform": {"architecture": "386", "os": "linux"}}
    index = json.dumps({"schemaVersion": 2, "manifests": [part]}).encode()
    await api.of("shop").send_all({digest_of(index): index})
    status, said = await api.name(f"mine@{digest_of(index)}", digest_of(index))
    assert (status, "has not been sent" in said["message"]) == (400, True)


async def test_a_token_sends_no_layer_of_its_own_images_again(api: Pipelines) -> None:
    await api.send_all()
    await api.name("app", stack="shop")
    _, found = await api.of("shop")("GET", f"/stackyard/images/blobs/{digest_of(b'app')}")
    assert found["Complete"]
    assert (await api.name("shop-web"))[0] == 200


async def test_a_token_that_copies_the_same_image_may_run_it(api: Pipelines) -> None:
    name = f"{PRIVATE}@{DIGEST}"
    await api.of("vault").push(name)
    _, asked = await api.of("shop")("GET", f"/stackyard/images/blobs/{DIGEST}?name={name}")
    assert asked["StoreFor"] is not None
    await api.push(name)
    assert (await api.deploy("shop", name))[0] == 200


async def test_nodes_get_only_a_named_manifest_as_an_image(
    api: Pipelines, node: RemoteAccessNode
) -> None:
    """A part of an index has a digest of its own, and anyone can send a manifest as a blob."""
    index, blobs = for_platforms("amd64")
    await api.of("vault").send_all(blobs)
    await api.name("vault-app", index)

    async def ask(digest: str) -> list[object]:
        request = BlobRequest(digest=digest, is_image=True)
        return [
            one async for one in node.images().blob(credentials("w1", "worker").identity, request)
        ]

    assert await ask(index)
    with pytest.raises(NotFound):
        await ask(image(b"amd64")[0])
