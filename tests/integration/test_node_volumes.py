"""The plain containers that write to a node's volumes, followed on a real Docker Engine."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from cluster.engine.engine import Engine
from cluster.executor.slots.slot_volumes import SlotVolumes
from cluster.executor.volumes.node_volumes import WRITER_CHANGES, NodeVolumes
from cluster.features.volumes.node.steps import VolumeSteps
from cluster.features.volumes.steps import Remove
from stack.engine_api.host_paths import DIRECTORY_LABEL
from tests.integration.conftest import RealEngine

pytestmark = pytest.mark.timeout(300)


class CountingEngine(Engine):
    listings = 0

    async def list_containers(self, filters: Mapping[str, Sequence[str]]) -> list[dict[str, Any]]:
        self.listings += 1
        return await super().list_containers(filters)


async def test_writers_are_followed_with_one_listing(engine: RealEngine) -> None:
    def run(name: str, *binds: str) -> None:
        body = {"Image": engine.image, "Entrypoint": ["sleep", "300"]}
        engine.api(
            "POST", f"/containers/create?name={name}", body | {"HostConfig": {"Binds": binds}}
        )
        engine.api("POST", f"/containers/{name}/start")

    run("early", "followed:/data")
    async with CountingEngine(engine.socket) as client:
        volumes = NodeVolumes(client, SlotVolumes(client, "").adoptions)

        async def writers() -> tuple[str, ...]:
            return next(one.writers for one in await volumes.list() if one.name == "followed")

        async with volumes.changes() as changes:

            async def until_they_are(*names: str) -> None:
                while await writers() != names:
                    await anext(changes)

            assert await writers() == ("early",)
            run("reader", "followed:/data:ro")
            run("other")
            run("late", "followed:/data")
            await until_they_are("early", "late")
            engine.api("POST", "/containers/late/rename?name=later")
            await until_they_are("early", "later")
            engine.api("POST", "/containers/early/kill")
            await until_they_are("later")
    assert client.listings == 1
    engine.clear()
    engine.api("DELETE", "/volumes/followed")


async def test_the_end_of_a_reported_writer_is_reported_after_any_number_of_changes(
    engine: RealEngine,
) -> None:
    body = {"Image": engine.image, "Entrypoint": ["sleep", "300"]}
    binds = {"HostConfig": {"Binds": ["kept:/data"]}}
    engine.api("POST", "/containers/create?name=writer", body | binds)
    async with Engine(engine.socket) as client:
        volumes = NodeVolumes(client, SlotVolumes(client, "").adoptions)

        async def next_report() -> tuple[str, ...]:
            await asyncio.wait_for(anext(changes), 60)
            return next(one.writers for one in await volumes.list() if one.name == "kept")

        async with volumes.changes() as changes:
            engine.api("POST", "/containers/writer/start")
            assert await next_report() == ("writer",)
            for number in range(WRITER_CHANGES - 1):  # these use up the allowance, as restarts do
                engine.api(
                    "POST", f"/containers/writer{number or ''}/rename?name=writer{number + 1}"
                )
                (name,) = await next_report()
            engine.api("POST", f"/containers/{name}/kill")
            assert await next_report() == (), "the stopped container is kept, and is no writer"
    engine.clear()
    engine.api("DELETE", "/volumes/kept")


async def test_a_container_that_binds_the_directory_of_a_volume_is_its_writer(
    engine: RealEngine,
) -> None:
    directory = engine.shared / "project/data"
    directory.mkdir(parents=True)
    made = {"Name": "in-place", "Labels": {DIRECTORY_LABEL: "/forged"}}
    top = Path(engine.api("POST", "/volumes/create", made)["Mountpoint"])
    top.rmdir()
    top.symlink_to(directory)
    for name, bound in (("above", directory.parent), ("beside", engine.shared / "other")):
        body = {"Image": engine.image, "Entrypoint": ["sleep", "300"]}
        binds = {"HostConfig": {"Binds": [f"{bound}:/data"]}}
        engine.api("POST", f"/containers/create?name={name}", body | binds)
        engine.api("POST", f"/containers/{name}/start")
    async with Engine(engine.socket) as client:
        listed = await NodeVolumes(client, SlotVolumes(client, "").adoptions).list()
    (volume,) = (one for one in listed if one.name == "in-place")
    assert (volume.directory, volume.writers, volume.labels) == (str(directory), ("above",), {})
    top.unlink()
    engine.api("DELETE", "/volumes/in-place")


async def test_only_the_nodes_own_removals_are_reported_as_such(engine: RealEngine) -> None:
    for name in ("pruned", "removed"):
        engine.api("POST", "/volumes/create", {"Name": name})
    async with Engine(engine.socket) as client:
        volumes = NodeVolumes(client, SlotVolumes(client, "").adoptions)
        async with volumes.changes() as changes, asyncio.timeout(60):
            engine.api("DELETE", "/volumes/pruned")
            await client.remove_volume("removed")
            assert await anext(name async for name in changes if name) == "removed"


async def test_a_volume_that_the_node_has_just_removed_itself_counts_as_removed(
    engine: RealEngine, tmp_path: Path
) -> None:
    async def nothing() -> AsyncIterator[bytes]:
        yield b""

    async def send(data: bytes) -> None:
        pytest.fail(f"a removal has no result, but sent {data!r}")

    async with Engine(engine.socket) as client:
        node = VolumeSteps(client)
        await node.recover()
        await node.carry_out(Remove(volume="gone"), nothing(), send)
