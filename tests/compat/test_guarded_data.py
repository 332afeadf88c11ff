"""Docker's client, which sends one request for each service, cannot take data from a stack."""

import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.model.volumes.volume import NodeVolume, VolumeBackup
from stack.engine_api.anonymous_volumes import anonymous_labels, anonymous_name
from tests.compat.conftest import DockerCli
from tests.compat.memory_node import MemoryNode

pytestmark = pytest.mark.integration

FILES = "/var/lib/postgresql/data"
DB = {"image": "postgres:17", "volumes": [f"data:{FILES}"]}
WEB = {"image": "app:1", "volumes": ["uploads:/uploads"]}
ANONYMOUS = anonymous_name("shop_web", 1, "/keys")
VOLUMES = {
    **{name: {} for name in ("data", "pgdata", "uploads", "saved")},
    "missing": {"external": True},
    "taken": {"name": "shop_uploads"},
    "shared": {"name": "shop_uploads", "external": True},
}


class Shop:
    """A stack whose services have written to their volumes."""

    def __init__(self, docker: DockerCli, node: MemoryNode, file: Path) -> None:
        assert node.memory is not None
        self.docker = docker
        self.store = node.memory
        self._file = file

    async def deploy(self, services: Any, *options: str, name: str = "shop", rc: int = 0) -> str:
        self._file.write_text(
            json.dumps({"version": "3.8", "services": services, "volumes": VOLUMES})
        )
        usual = ("--detach=true", "--resolve-image=never", "-c", str(self._file))
        return await self.docker("stack", "deploy", *usual, *options, name, rc=rc)

    def containers(self) -> dict[str, object]:
        services = self.store.view().services
        return {one.spec.name: one.spec.task_template.container for one in services}


@pytest.fixture
async def shop(swarm: DockerCli, local_node: MemoryNode, tmp_path: Path) -> Shop:
    made = Shop(swarm, local_node, tmp_path / "compose.yml")
    await made.deploy({"db": DB, "web": WEB})
    volumes = (
        NodeVolume(name="shop_data", content="written"),
        NodeVolume(name="shop_uploads", content="written"),
        NodeVolume(name=ANONYMOUS, labels=anonymous_labels("shop", "shop_web", 1, "/keys")),
    )
    backups = (VolumeBackup(volume="shop_saved", id="first"),)
    [node] = made.store.view().nodes
    await made.store.update(lambda tx: tx.update(replace(node, volumes=volumes, backups=backups)))
    return made


async def test_it_is_refused_each_loss_of_data(shop: Shop) -> None:
    before = shop.containers()
    for lost, stack, services in (
        ("shop_data", "shop", {"db": {**DB, "volumes": [f"pgdata:{FILES}"]}}),
        ("shop_data", "shop", {"db": {**DB, "hostname": "other"}}),
        ("shop_data", "shop", {"pg": DB}),
        (ANONYMOUS, "shop", {"web": {**WEB, "volumes": ["uploads:/uploads", "pgdata:/keys"]}}),
        ("missing", "shop", {"new": {**WEB, "volumes": ["missing:/data"]}}),
        ("shop_saved", "shop", {"new": {**WEB, "volumes": ["saved:/data"]}}),
        ("shop_uploads", "other", {"web": {**WEB, "volumes": ["taken:/uploads"]}}),
    ):
        assert f"--accept {lost}" in await shop.deploy(services, name=stack, rc=1)
    said = await shop.docker("service", "update", "-d", "--mount-rm", FILES, "shop_db", rc=1)
    assert "--accept shop_data" in said
    assert shop.containers() == before


async def test_it_does_ordinary_work(shop: Shop) -> None:
    await shop.deploy({"pg": DB, "web": WEB, "worker": WEB}, "--prune")
    await shop.deploy({"web": {**WEB, "volumes": ["shared:/uploads"]}}, name="other")
    await shop.docker("service", "update", "-d", "--mount-add", "src=new,dst=/new", "shop_web")
    assert set(shop.containers()) == {"shop_pg", "shop_web", "shop_worker", "other_web"}
