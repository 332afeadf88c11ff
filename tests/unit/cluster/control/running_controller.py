"""Runs a controller, and waits until it has done its work."""

import asyncio
import itertools
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from cluster.control.controller import Controller
from cluster.model.ids import NewId


@asynccontextmanager
async def running(controller: Controller) -> AsyncIterator[None]:
    async with asyncio.TaskGroup() as group:
        task = group.create_task(controller.run())
        yield
        task.cancel()


async def settle() -> None:
    for _ in range(30):
        await asyncio.sleep(0)


def ids() -> NewId:
    numbers = itertools.count(1)
    return lambda: f"t{next(numbers)}"
