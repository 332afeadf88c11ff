"""Docker's client prunes the volumes of a node's engine, but never the cluster's data."""

import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiohttp import web
from msgspec.structs import replace

from cluster.model.volumes.volume import VolumeHome
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import ASIDE_LABEL, NAMESPACE_LABEL, SCRATCH, VOLUME_LABEL
from tests.compat.memory_node import MANAGER_ID, MemoryNode
from tests.unit.cluster.api.api_client import Client

ANONYMOUS = "a" * 64
MIGRATED = "b" * 64
OF_ENGINE = {"com.docker.volume.anonymous": ""}
UNUSED = {
    ANONYMOUS: OF_ENGINE,
    MIGRATED: OF_ENGINE,
    "named": {"of": "test"},
    "shop_cache": {NAMESPACE_LABEL: "shop", VOLUME_LABEL: SCRATCH},
    "shop_data": {NAMESPACE_LABEL: "shop"},
    "rows-aside-1": {ASIDE_LABEL: "rows"},
}
"""The labels of the volumes that no container has."""


@pytest.fixture(params=["1.41", "1.44"])
async def left(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[set[str]]:
    """The volumes of an engine at the socket of `manager`, whose own prune takes them all."""
    names = {*UNUSED, "nfs"}

    async def engine(asked: web.Request) -> web.Response:
        if asked.path.endswith("/version"):
            return web.json_response({"ApiVersion": request.param, "MinAPIVersion": "1.24"})
        if asked.path.endswith("/volumes/prune"):
            names.clear()
        elif asked.method == "DELETE":
            names.remove(asked.path.rpartition("/")[2])
        listed = [{"Name": name, "Labels": labels} for name, labels in UNUSED.items()]
        listed.append({"Name": "nfs", "Labels": None, "Options": {"type": "nfs"}})
        return web.json_response({"Volumes": [{**one, "UsageData": {"Size": 5}} for one in listed]})

    application = web.Application()
    application.router.add_route("*", "/{path:.*}", engine)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.UnixSite(runner, str(tmp_path / "nothing.sock")).start()
    yield names
    await runner.cleanup()


@pytest.mark.parametrize(
    ("version", "filters", "removed"),
    [
        ("1.44", {}, {ANONYMOUS}),
        ("1.44", {"all": ["true"]}, {ANONYMOUS, "named", "shop_cache"}),
        ("1.44", {"all": ["true"], "label": ["of=test"]}, {"named"}),
        ("1.41", {}, {ANONYMOUS, "named", "shop_cache"}),
    ],
)
async def test_a_prune_keeps_the_data_of_stopped_services(
    left: set[str],
    manager: Client,
    local_node: MemoryNode,
    version: str,
    filters: dict[str, list[str]],
    removed: set[str],
) -> None:
    def record_home(tx: Transaction) -> None:
        homes = {MIGRATED: VolumeHome(node_id=MANAGER_ID, node_name="one")}
        tx.update(replace(tx.state.cluster, volume_homes=homes))

    assert local_node.memory is not None
    await local_node.memory.update(record_home)
    path = f"/v{version}/volumes/prune"
    status, content = await manager("POST", path, filters=json.dumps(filters))
    assert (status, set(content["VolumesDeleted"])) == (200, removed)
    assert content["SpaceReclaimed"] == 5 * len(removed)
    assert left == {*UNUSED, "nfs"} - removed
