"""A pipeline that stores the images of a registry in the cluster."""

import asyncio
import base64
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.model.ids import NodeId
from stack.deploy.planning.plan import Step
from stack.engine.client import EngineClient
from stack.engine.endpoint import find_endpoint
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.features.registry.store import store_images
from tests.compat.memory_node import counting_ids, node
from tests.support.manual_clock import ManualClock
from tests.support.remote_engine import Containers, RemoteAccessNode
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tests.unit.cluster.features.registry.images import (
    digest_of,
    for_platforms,
    with_attestations,
)
from tests.unit.cluster.features.registry.registry_client import no_line

LOGIN = base64.b64encode(b"ann:password").decode()
ARCHITECTURES = ("amd64", "arm64", "s390x", "unknown")
DIGEST, BLOBS = for_platforms(*ARCHITECTURES)


class Pipeline:
    """A client with a deploy token, and a registry whose tokens expire after three requests."""

    api: HeaderClient
    host = token = ""

    def __init__(self, directory: Path) -> None:
        self.directory, self.manager = directory, RemoteAccessNode()
        self.manager.images_dir = directory / "images"
        self.blobs, self.served = dict(BLOBS), list[str]()
        self.failures = dict[str, list[web.Response]]()  # the next answers, by the end of a path

    async def registry(self, request: web.BaseRequest) -> web.Response:
        sent, digest = request.headers.get("Authorization"), request.path.rpartition("/")[2]
        valid = f"t{len(self.served) // 3}"
        if self.failures.get(digest):
            return self.failures[digest].pop(0)
        if request.path == "/token":
            asked = {**request.query, **await request.post()}
            assert (asked["service"], asked["scope"]) == ("lab", "repository:team/web:pull")
            if asked.get("refresh_token") == "identity":
                return web.json_response({"access_token": valid})
            is_known = sent == f"Basic {LOGIN}"
            return web.json_response({"token": valid if is_known else "anonymous"})
        if request.path.startswith("/storage/"):
            assert sent is None
        elif sent != f"Bearer {valid}":
            challenge = f'Bearer realm="http://{self.host}/token",service="lab"'
            return web.Response(status=401, headers={"WWW-Authenticate": challenge})
        elif request.path.startswith("/v2/team/web/blobs/"):
            return web.Response(status=307, headers={"Location": f"/storage/{digest}"})
        self.served.append(digest)
        return web.Response(body=self.blobs[digest])

    def log_in(self, **login: str) -> None:
        (self.directory / "config.json").write_text(json.dumps({"auths": {self.host: login}}))

    async def store(self, digest: str = DIGEST, *, as_step: bool = False) -> set[str]:
        """Store the image, and return the architectures whose layers were downloaded."""
        template = {"ContainerSpec": {"Image": f"{self.host}/team/web:1@{digest}"}}
        spec: dict[str, Any] = {"Name": "shop_web", "TaskTemplate": template}
        if as_step:
            spec["Labels"] = {EXTENSION_LABEL: json.dumps({"pre_start": [{"template": template}]})}
            spec["TaskTemplate"] = {"ContainerSpec": {"Image": "local"}}
        steps = [Step("keep", "service", "shop_web", current={"Spec": spec})]
        self.served.clear()
        endpoint = find_endpoint(
            f"unix://{self.directory}/stackd.sock", {"STACK_TOKEN": self.token}
        )
        with EngineClient(endpoint) as client:
            await asyncio.to_thread(store_images, client, steps)
        return {one for one in ARCHITECTURES if digest_of(one.encode()) in self.served}

    async def store_attested(self) -> set[str]:
        """Store an image with attestations; returns the architectures of the downloaded ones."""
        digest, self.blobs = with_attestations("amd64", "arm64", "s390x")
        await self.store(digest)
        return {one for one in ARCHITECTURES if digest_of(f"about {one}".encode()) in self.served}

    async def add_node(self, *, is_manager: bool = False, **description: Any) -> None:
        new = node(NodeId("n" * 25), "new", is_manager=is_manager)
        assert new.description is not None
        assert self.manager.memory is not None
        new = replace(new, description=replace(new.description, **description))
        await self.manager.memory.update(lambda tx: tx.create(new))


@pytest.fixture
async def pipeline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Pipeline]:
    made = Pipeline(tmp_path)
    async with (
        RawTestServer(made.registry) as server,
        cluster_client(HeaderClient, made.manager, ManualClock(), tmp_path) as made.api,
    ):
        assert made.manager.memory is not None
        requests = NodeRequests(made.manager.memory, no_line, counting_ids())
        made.manager.reached = Containers(requests, made.manager)
        request = {"Name": "ci", "Stacks": ["shop"]}
        made.token = (await made.api("POST", "/stackyard/tokens/create", request))[1]["Token"]
        made.host = f"127.0.0.1:{server.port}"
        made.log_in(auth=LOGIN)
        monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
        monkeypatch.setenv("STACK_INSECURE_REGISTRIES", made.host)
        monkeypatch.setenv("no_proxy", "*")
        yield made
