"""A deploy token gets the same responses whether or not another stack's objects exist.

Two managers have the token and its stack "shop". Only one also has the stack "vault". Each request
goes to both, and names objects of that stack in its path, its query or its body.
"""

import json
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote

import pytest
from aiohttp import web
from msgspec.structs import replace

from cluster.api.serving.request_handler import TOKEN_ROUTES
from cluster.dispatcher.node_requests import NodeRequests
from cluster.model.volumes.volume import NodeVolume, VolumeBackup
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.compat.memory_node import MANAGER_ID, counting_ids
from tests.support.all_routes import ROUTES
from tests.support.manual_clock import ManualClock
from tests.support.remote_engine import Containers, RemoteAccessNode
from tests.unit.cluster.api.api_client import cluster_client
from tests.unit.cluster.features.registry.images import digest_of
from tests.unit.cluster.features.registry.registry_client import BLOBS, DIGEST, Client
from tools.support.builders import make_task

pytestmark = pytest.mark.slow

SHOP = {NAMESPACE_LABEL: "shop"}
VAULT = {NAMESPACE_LABEL: "vault"}
IMAGE_ID = "ab" * 32
FILE = {"Name": "file", "UID": "0", "GID": "0", "Mode": 292}


class Request(NamedTuple):
    method: str
    path: str
    body: Any = None


class Managers(NamedTuple):
    """The token's clients, and the IDs of the other stack's objects by their kind."""

    with_vault: Client
    without: Client
    ids: dict[str, str]

    async def differences(self, requests: Iterator[Request]) -> list[str]:
        found = []
        for request in requests:
            first = await _shown(self.with_vault, request)
            second = await _shown(self.without, request)
            assert not first.startswith('[500, {"message": "internal'), request
            if first != second:
                found.append(f"{request}\n  exists: {first}\n  absent: {second}")
        return found


async def _shown(client: Client, request: Request) -> str:
    """Return a response without the numbers that count the writes of all stacks."""
    status, content = await client(*request)
    if status == 201:
        del content["ID"]  # these managers number their objects, while real IDs are random
    text = json.dumps([status, content], default=repr)
    return re.sub(r'"Index": \d+', "", text)


def service(name: str, labels: dict[str, str], network: str = "none", **container: Any) -> Any:
    template = {
        "ContainerSpec": {"Image": "busybox", **container},
        "Networks": [{"Target": network}],
    }
    return {"Name": name, "Labels": labels, "TaskTemplate": template}


async def _engine(directory: Path, *, has_vault: bool) -> web.AppRunner:
    async def answer(request: web.Request) -> web.Response:
        if request.path.endswith("/version"):
            return web.json_response({"ApiVersion": "1.45", "MinAPIVersion": "1.24"})
        if request.path.endswith("/info"):
            return web.json_response({"Name": "vm"})
        if request.path.endswith("/networks"):
            return web.json_response([])
        if has_vault and re.search(r"/images/(vault-app|(sha256:)?ab)", request.path):
            return web.json_response({"Id": IMAGE_ID, "RepoDigests": [f"vault-app@{DIGEST}"]})
        return web.json_response({"message": "not found"}, status=404)

    application = web.Application()
    application.router.add_route("*", "/{anything:.*}", answer)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.UnixSite(runner, str(directory / "engine.sock")).start()
    return runner


def _report_no_volumes(tx: Transaction) -> None:
    for host in tx.state.nodes:
        tx.update(replace(host, volumes=()))


async def _add_vault(api: Client, node: RemoteAccessNode) -> dict[str, str]:
    assert node.memory is not None
    for digest, content in BLOBS.items():
        await api.send(digest, content)
    await api("POST", "/stackyard/images/push?stack=vault", {"Name": "vault-app", "Digest": DIGEST})
    mounts = [{"Type": "volume", "Source": "vault_x", "Target": "/data"}]
    spec = service("vault_x", VAULT, "vault_x", Image=f"vault-app:latest@{DIGEST}", Mounts=mounts)
    file = {"Name": "vault_x", "Labels": VAULT, "Data": "eA=="}
    deployment = {
        "Networks": [{"Name": "vault_x", "Labels": VAULT, "Driver": "overlay"}],
        "Secrets": [file],
        "Configs": [file],
        "Services": [{"Spec": spec}],
    }
    status, said = await api("POST", "/stacks/vault/deploy", deployment)
    assert status == 200, said
    stored = node.memory.view().service_by_name("vault_x")
    assert stored is not None
    task = make_task("t" * 25, stored, node=MANAGER_ID)

    def add(tx: Transaction) -> None:
        tx.create(task)
        host = tx.state.node(MANAGER_ID)
        assert host is not None
        volume = NodeVolume(name="vault_x", labels=VAULT)
        backup = VolumeBackup(volume="vault_x", id="b" * 25, labels=VAULT)
        tx.update(replace(host, volumes=(volume,), backups=(backup,)))

    await node.memory.update(add)
    ids: dict[str, str] = {"tasks": task.id}
    for kind in ("services", "networks", "secrets", "configs"):
        found = (await api("GET", f"/{kind}/vault_x"))[1]
        ids[kind] = found.get("ID") or found["Id"]
    return ids


@pytest.fixture
async def managers(tmp_path: Path) -> AsyncIterator[Managers]:
    async def no_line(_: object) -> None:
        raise AssertionError("a request of the token has reached a node")

    clients = []
    ids: dict[str, str] = {}
    async with AsyncExitStack() as opened:
        for has_vault in (True, False):
            directory = tmp_path / str(has_vault)
            directory.mkdir()
            opened.push_async_callback((await _engine(directory, has_vault=has_vault)).cleanup)
            node = RemoteAccessNode()
            node.images_dir = directory / "images"
            client = cluster_client(Client, node, ManualClock(), directory)
            api = await opened.enter_async_context(client)
            assert node.memory is not None
            node.reached = Containers(NodeRequests(node.memory, no_line, counting_ids()), node)
            wanted = {"Name": "ci", "Stacks": ["shop"], "Allow": ["exec"]}
            _, made = await api("POST", "/stackyard/tokens/create", wanted)
            await api("POST", "/services/create", service("shop_web", SHOP))
            await node.memory.update(_report_no_volumes)
            if has_vault:
                ids = await _add_vault(api, node)
            api.token = made["Token"]
            clients.append(api)
        yield Managers(*clients, ids)


def naming_paths(ids: dict[str, str]) -> Iterator[Request]:
    """Yield requests for all routes of tokens, with each name of the other stack in their paths."""
    texts = {
        "id": ("vault_x", "vault_x.1", *ids.values(), ids["services"][:-1]),
        "name": ("vault", "vault_x"),
        "image": ("vault-app", f"vault-app@{DIGEST}", IMAGE_ID[:2], f"sha256:{IMAGE_ID}"),
        "digest": (DIGEST, digest_of(b"app")),
    }
    for route in (*ROUTES.routes, *TOKEN_ROUTES.routes):
        placeholder = re.search(r"{(\w+)}", route.pattern)
        if route.tokens == "never" or placeholder is None:
            continue
        body = {} if route.method in {"POST", "PUT"} else None
        for text in texts[placeholder[1]]:
            path = re.sub(r"{\w+}", "1", route.pattern.replace(placeholder[0], text))
            yield Request(route.method, path, body)


def naming_queries(ids: dict[str, str]) -> Iterator[Request]:
    for kind, object_id in ids.items():
        yield Request("GET", f"/{kind}")
        for filters in ({"name": ["vault_x"]}, {"id": [object_id]}, {"service": ["vault_x"]}):
            yield Request("GET", f"/{kind}?filters={quote(json.dumps(filters))}")
    for path in ("/stacks", "/stackyard/volumes", "/stackyard/entry", "/stackyard/usage"):
        yield Request("GET", path)
    for query in ("stack=vault", "stack=shop", "pushed=1"):
        yield Request("GET", f"/distribution/vault-app/json?{query}")
        yield Request("GET", f"/stackyard/digests?images={quote('{"vault-app": false}')}&{query}")
    for query in ("whole=1", "name=shop-web", "name=vault-app", f"name=vault-app@{DIGEST}"):
        yield Request("GET", f"/stackyard/images/blobs/{DIGEST}?{query}")
    yield Request("GET", f"/stackyard/images/blobs/{DIGEST}/content?image={DIGEST}")
    yield Request("GET", "/stacks/vault?images=true")
    yield Request("POST", f"/stackyard/images/blobs/{DIGEST}?offset=0&size=999")


def naming_bodies(ids: dict[str, str]) -> Iterator[Request]:
    specs = [
        service("vault_x", VAULT),
        service("vault_x", SHOP),
        service("shop_a", SHOP, "vault_x"),
        service("shop_a", SHOP, ids["networks"]),
        service("shop_a", SHOP, Mounts=[{"Type": "volume", "Source": "vault_x", "Target": "/d"}]),
        service("shop_a", SHOP, Image=IMAGE_ID),
    ]
    for kind in ("Secret", "Config"):
        for file_id in ("", ids[f"{kind.lower()}s"]):
            reference = {f"{kind}ID": file_id, f"{kind}Name": "vault_x", "File": FILE}
            specs.append(service("shop_a", SHOP, **{f"{kind}s": [reference]}))
    deployments: list[Any] = [{"Services": [{"Spec": spec}]} for spec in specs]
    replacing = {"ID": ids["services"], "Version": 1, "Spec": service("shop_a", SHOP)}
    deployments.append({"Services": [replacing]})
    for spec in specs:
        yield Request("POST", "/services/create", spec)
    for labels in (SHOP, VAULT):
        network = {"Name": "vault_x", "Labels": labels, "Driver": "overlay"}
        file = {"Name": "vault_x", "Labels": labels, "Data": "eA=="}
        for kind, made in (("networks", network), ("secrets", file), ("configs", file)):
            yield Request("POST", f"/{kind}/create", made)
            deployments.append({kind.title(): [made]})
    for member in ("Remove", "Outgoing"):
        deployments += ({member: [text]} for text in ("vault_x", ids["services"]))
    for deployment in deployments:
        for path in ("/stacks/shop/try", "/stacks/shop/deploy", "/stackyard/runs"):
            yield Request("POST", path, deployment)
    for name in ("shop-web", f"vault-app@{DIGEST}"):
        yield Request("POST", "/stackyard/images/push", {"Name": name, "Digest": DIGEST})
    yield Request("POST", "/stackyard/tasks/stop-timeout", {"Services": [ids["services"]]})
    yield Request("POST", "/stacks/shop/backups", {"Volumes": ["vault_x"]})


@pytest.mark.parametrize("requests", [naming_paths, naming_queries, naming_bodies])
async def test_responses_do_not_depend_on_another_stack(managers: Managers, requests: Any) -> None:
    differences = await managers.differences(requests(managers.ids))
    assert not differences, "\n".join(differences)
