"""Plain containers in networks of the cluster are found, with an engine in memory."""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any, cast

from cluster.agent.plain_containers import PlainContainerMonitor
from cluster.engine.engine import Engine
from cluster.executor.engine_networks import EngineNetworks
from cluster.model.ids import ClusterId
from cluster.model.networks.network_view import ATTACHMENT_OPTION, DRIVER_NAME
from stack.engine_api.well_known import TASK_ID_LABEL
from tests.support.virtual_time import in_virtual_time

Json = dict[str, Any]


def of_container(action: str, container: str, labels: Json | None = None) -> Json:
    return {"Type": "container", "Action": action, "Actor": {"ID": container, "Attributes": labels}}


def connection(container: str, driver: str = DRIVER_NAME) -> Json:
    actor = {"ID": "n1", "Attributes": {"container": container, "type": driver}}
    return {"Type": "network", "Action": "connect", "Actor": actor}


class BusyEngine:
    """Sends the event of a connection before it lists it, as Docker Engine does."""

    def __init__(self, *events: Json) -> None:
        self.sent: asyncio.Queue[Json] = asyncio.Queue()
        for event in events:
            self.sent.put_nowait(event)

    @asynccontextmanager
    async def events(
        self, filters: Mapping[str, Sequence[str]]
    ) -> AsyncIterator[AsyncIterator[Json]]:
        yield self._events()

    async def _events(self) -> AsyncIterator[Json]:
        while True:
            yield await self.sent.get()

    async def list_networks(self, filters: object) -> list[Json]:
        return [{"Name": "yard"}]

    async def list_containers(self, filters: object) -> list[Json]:
        return []

    async def inspect(self, container_id: str) -> Json:
        assert container_id == "c1"
        place = {"DriverOpts": {ATTACHMENT_OPTION: "p1"}, "Aliases": ["crate"]}
        return {
            "Id": container_id,
            "Name": "/box",
            "Config": {},
            "State": {"Running": True},
            "NetworkSettings": {"Networks": {"yard": place}},
        }


async def test_a_container_that_was_just_connected_is_found() -> None:
    engine = cast("Engine", BusyEngine(connection("c1")))
    feed = PlainContainerMonitor(engine, EngineNetworks(engine, ClusterId("c")).ensure)
    async with asyncio.TaskGroup() as group:
        running = group.create_task(feed.run())
        await feed.wait_plain_change()
        [place] = await feed.plain_endpoints()
        assert (place.name, place.aliases) == ("box", ("c1", "crate"))
        running.cancel()


@in_virtual_time
async def test_only_plain_containers_in_networks_of_the_cluster_count_as_changes() -> None:
    busy = BusyEngine()
    engine = cast("Engine", busy)
    feed = PlainContainerMonitor(engine, EngineNetworks(engine, ClusterId("c")).ensure)

    async def is_noticed(*events: Json) -> bool:
        for event in events:
            busy.sent.put_nowait(event)
        try:
            await asyncio.wait_for(feed.wait_plain_change(), 60)
        except TimeoutError:
            return False
        await feed.plain_endpoints()
        return True

    async with asyncio.TaskGroup() as group:
        running = group.create_task(feed.run())
        assert await is_noticed()  # what was there before
        for container, driver, labels in (
            ("t1", DRIVER_NAME, {TASK_ID_LABEL: "t"}),
            ("other", "bridge", None),
        ):
            created, *later = (
                of_container(action, container, labels)
                for action in ("create", "start", "die", "destroy")
            )
            assert not await is_noticed(created, connection(container, driver), *later)
        assert await is_noticed(connection("c1"))
        for action in ("start", "rename", "die", "destroy"):
            assert await is_noticed(of_container(action, "c1"))
        running.cancel()
