"""What a push to a manager costs: round trips, connections, and layers taken from the engine."""

import asyncio
import random
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from stack.engine import connection
from stack.engine.client import EngineClient
from stack.engine.endpoint import Endpoint, find_endpoint
from stack.engine.local_engine import LocalEngine
from stack.features.registry.blob_sender import CHUNK_BYTES
from stack.features.registry.push import push_images
from tests.support.round_trips import RoundTrips
from tests.unit.cluster.features.registry.image_pipeline import Pipeline, pipeline
from tests.unit.cluster.features.registry.images import digest_of, image
from tests.unit.stack.cli.image_cluster import Cluster, cluster
from tests.unit.stack.deploy.sent_images import Engine, own_cache

__all__ = ["cluster", "own_cache", "pipeline"]

BASE = [f"layer {number}".encode() for number in range(12)]
LAPTOP = {"Name": "laptop", "SystemTime": "2026-01-31T12:00:00Z"}


class Pushing(LocalEngine):
    """An engine that asks about each blob before it uploads that, as containerd does."""

    def __init__(self, images: dict[str, list[bytes]]) -> None:
        super().__init__(Endpoint("unix", "/engine.sock"))
        self.images = images
        self.uploaded: list[bytes] = []

    def request(self, *_: Any, **__: Any) -> Any:
        return {}

    def inspect(self, name: str) -> dict[str, Any]:
        layers = self.images[name]
        diff_ids = [digest_of(b"plain " + layer) for layer in layers]
        return {"Id": image(*layers)[0], "RootFS": {"Layers": diff_ids}}

    def push(self, repository: str, tag: str, login: str) -> Iterator[dict[str, Any]]:
        address, _, name = repository.partition("/")
        call = Engine(SimpleNamespace(address=address, login=login))
        digest, blobs = image(*self.images[name])
        manifest = blobs.pop(digest)
        for part, content in blobs.items():
            if call("HEAD", f"/v2/{name}/blobs/{part}")[0] == 404:
                self.uploaded.append(content)
                place = call("POST", f"/v2/{name}/blobs/uploads/")[1]["Location"]
                assert call("PUT", f"{place}?digest={part}", content)[0] == 201
        assert call("PUT", f"/v2/{name}/manifests/{tag}", manifest)[0] == 201
        yield {}


async def push(pipeline: Pipeline, images: dict[str, list[bytes]]) -> tuple[list[bytes], list[str]]:
    """Push with a deploy token; returns the layers that the engine has uploaded, and the output."""
    engine = Pushing(images)
    said: list[str] = []
    socket = f"unix://{pipeline.directory}/stackd.sock"
    with EngineClient(find_endpoint(socket, {"STACK_TOKEN": pipeline.token})) as client:
        await asyncio.to_thread(push_images, engine, client, list(images), said.append, "shop")
    assert await pipeline.manager.images().files.incomplete() == ()
    return [one for one in engine.uploaded if b"architecture" not in one[:20]], said


def release(version: bytes) -> dict[str, list[bytes]]:
    return {f"shop-{name}": [*BASE, name.encode() + version] for name in ("a", "b", "c")}


async def test_a_release_of_several_images_takes_two_round_trips(
    pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch
) -> None:
    await push(pipeline, release(b"1"))
    trips = RoundTrips(monkeypatch)
    uploaded, _ = await push(pipeline, release(b"2"))
    assert uploaded == [b"a2", b"b2", b"c2"]
    assert len([trip for trip in trips.taken() if trip != ["GET /_ping"]]) == 2

    _, said = await push(pipeline, release(b"2"))
    assert said == [f"shop-{name}: pushed, 0 B sent" for name in "abc"]


async def test_a_remembered_layer_that_the_cluster_has_lost_is_sent_again(
    pipeline: Pipeline, tmp_path: Path
) -> None:
    await push(pipeline, release(b"1"))
    (tmp_path / "images/blobs" / digest_of(BASE[3]).removeprefix("sha256:")).unlink()
    uploaded, _ = await push(pipeline, release(b"1"))
    assert uploaded == [BASE[3]]


async def test_without_its_memory_a_machine_asks_about_each_layer(
    pipeline: Pipeline, tmp_path: Path
) -> None:
    await push(pipeline, release(b"1"))
    [memory] = (tmp_path / "cache/stackyard/digests").iterdir()
    memory.write_bytes(b"damaged")
    uploaded, _ = await push(pipeline, release(b"2"))
    assert uploaded == [b"a2", b"b2", b"c2"]


async def test_a_small_blob_that_was_sent_in_part_is_completed(pipeline: Pipeline) -> None:
    await push(pipeline, release(b"1"))
    await pipeline.manager.images().files.write(digest_of(b"b2"), 0, 2, b"b", "ci")
    await push(pipeline, release(b"2"))
    assert len(pipeline.manager.images().images) == 6


@pytest.mark.parametrize("size", [CHUNK_BYTES // 4, CHUNK_BYTES + 1])
async def test_a_large_layer_takes_the_open_connection_and_is_not_sent_twice(
    pipeline: Pipeline, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int
) -> None:
    await push(pipeline, release(b"1"))
    [memory] = (tmp_path / "cache/stackyard/digests").iterdir()
    before = memory.read_bytes()
    opened = []
    open_socket = connection.open_socket
    monkeypatch.setattr(connection, "open_socket", lambda to: opened.append(to) or open_socket(to))
    images = {"shop-a": [*BASE, random.Random(1).randbytes(size)]}
    await push(pipeline, images)
    assert len(opened) == 1

    memory.write_bytes(before)  # as if another machine had pushed it
    _, said = await push(pipeline, images)
    assert "MB sent" not in said[0]


PROJECT = """
services:
  a: {build: .}
  b: {build: .}
  c: {build: ., volumes: ["data:/data"]}
volumes: {data: {}}
"""


async def test_building_adds_few_round_trips_to_a_release(
    cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = Pushing(release(b"1"))
    monkeypatch.setenv("STACK_BUILD_HOST", cluster.engine.url(tmp_path))
    monkeypatch.setattr("stack.cli.builds.build.LocalEngine", lambda _: engine)
    monkeypatch.setattr("stack.cli.builds.build.build_images", lambda *_: None)
    monkeypatch.setattr("stack.features.registry.node_builds._info", lambda _: LAPTOP)
    builder = SimpleNamespace(own_platform="linux/amd64", runnable=(), has_buildx=False)
    monkeypatch.setattr(
        "stack.deploy.building.build_platforms._inspect_builder", lambda *_: builder
    )
    Path("compose.yml").write_text(PROJECT)
    await cluster.stack("deploy", "--build", "--detach", "shop")
    engine.images = release(b"2")
    trips = RoundTrips(monkeypatch)
    await cluster.stack("deploy", "--build", "--detach", "shop")
    taken = trips.taken()
    pushed = next(index for index, trip in enumerate(taken) if "/images/push" in trip[-1])
    assert len(taken[: pushed + 1]) == 5  # one of them is for the comparison of c
