"""A task waits while a container from outside the cluster writes to its volume."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import Unavailable
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.executor.volumes.former_writers import check_former_writers
from cluster.model.services.container import ContainerSpec, Mount
from tests.unit.cluster.executor.tasks import a_task

VOLUME = "shop_data"
COMPOSE = {"com.docker.compose.project": "shop", "com.docker.compose.service": "db"}
WRITTEN = {"Type": "volume", "Name": VOLUME, "RW": True}


class EngineWithNeighbour:
    """An engine on which one running container has the task's volume."""

    def __init__(self, labels: dict[str, str], *, writes: bool, has_run_task: bool) -> None:
        mounts = [{**WRITTEN, "RW": writes}]
        self._neighbour = {"Id": "1", "Names": ["/other"], "Labels": labels, "Mounts": mounts}
        self._former_tasks = [{"Id": "2"}] if has_run_task else []

    async def inspect(self, _container_id: str) -> dict[str, Any]:
        return {"Mounts": [WRITTEN]}

    async def list_containers(self, filters: dict[str, list[str]]) -> list[dict[str, Any]]:
        return self._former_tasks if "label" in filters else [self._neighbour]

    async def volume(self, _name: str) -> dict[str, Any]:
        return {"Driver": "local"}

    async def info(self) -> dict[str, Any]:
        return {"Name": "h1"}


async def start(labels: dict[str, str], *, writes: bool = True, has_run_task: bool = False) -> None:
    mount = Mount(type="volume", source=VOLUME, target="/data")
    task = replace(a_task(ContainerSpec(image="db:1", mounts=(mount,))), service_name="shop_db")
    engine: Any = EngineWithNeighbour(labels, writes=writes, has_run_task=has_run_task)
    await check_former_writers(engine, task, "new")


@pytest.mark.parametrize("labels", [COMPOSE, {}])
async def test_any_writer_keeps_a_task_from_taking_a_volume_over(labels: dict[str, str]) -> None:
    with pytest.raises(Unavailable, match="docker stop other"):
        await start(labels)


async def test_later_only_the_same_service_of_the_compose_project_does() -> None:
    await start({**COMPOSE, "com.docker.compose.service": "backup"}, has_run_task=True)
    with pytest.raises(Unavailable, match="docker stop other"):
        await start(COMPOSE, has_run_task=True)


async def test_readers_and_tasks_of_the_cluster_do_not() -> None:
    await start(COMPOSE, writes=False)
    await start({CLUSTER_LABEL: "cluster"})
