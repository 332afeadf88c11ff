"""How a node reports its plain containers in networks, with an engine in memory."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, cast

from cluster.agent.plain_containers import PlainContainers
from cluster.agent.session import Session
from cluster.model.ids import TaskId
from cluster.model.networks.attachment import PlainEndpoint
from cluster.model.networks.network_view import NetworkView
from cluster.rpc.messages import PlainContainersRequest, PlainContainersResponse
from tests.support.virtual_time import in_virtual_time
from tools.support.fake_networks import no_networks

BOX = PlainEndpoint(id=TaskId("p1"), container_id="c1", name="box")


class Engine:
    """Has the endpoints that a test sets, and notifies of them on request."""

    def __init__(self) -> None:
        self.places: tuple[PlainEndpoint, ...] = ()
        self.changed = asyncio.Event()

    async def plain_endpoints(self) -> tuple[PlainEndpoint, ...]:
        return self.places

    async def wait_plain_change(self) -> None:
        await self.changed.wait()
        self.changed.clear()

    def note_change(self) -> None:
        self.changed.set()

    async def create_network(self, network: NetworkView) -> None:
        raise AssertionError(network)


class Manager:
    """Receives the reports of the node."""

    def __init__(self) -> None:
        self.requests: asyncio.Queue[PlainContainersRequest] = asyncio.Queue()

    async def call(self, _method: object, request: Any, **_: object) -> PlainContainersResponse:
        self.requests.put_nowait(request)
        return PlainContainersResponse(unseen=0)

    async def next(self) -> tuple[tuple[PlainEndpoint, ...], tuple[TaskId, ...]]:
        async with asyncio.timeout(60):
            request = await self.requests.get()
        return request.endpoints, request.released


@asynccontextmanager
async def at_work(engine: Engine, manager: Manager) -> AsyncIterator[PlainContainers]:
    plain = PlainContainers(cast("Session", manager), no_networks(), engine)
    async with asyncio.TaskGroup() as group:
        running = group.create_task(plain.run())
        assert await manager.next() == ((), ())
        yield plain
        running.cancel()


@in_virtual_time
async def test_an_attachment_without_a_container_is_reported_once() -> None:
    """A container that is connected and at once disconnected: nothing differs from before."""
    engine, manager = Engine(), Manager()
    async with at_work(engine, manager) as plain:
        plain.confirm(TaskId("p1"))
        assert await manager.next() == ((), (TaskId("p1"),))
        engine.changed.set()  # it is not reported again
        await asyncio.sleep(0.05)
        assert manager.requests.empty()


async def test_containers_are_reported_until_they_are_removed() -> None:
    engine, manager = Engine(), Manager()
    async with at_work(engine, manager) as plain:
        engine.places = (BOX,)
        plain.confirm(BOX.id)
        assert await manager.next() == ((BOX,), ())
        engine.places = ()
        engine.changed.set()
        assert await manager.next() == ((), ())
