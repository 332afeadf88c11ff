"""Waits until the server in a new container has started, so that `dumps` can restore into it."""

import asyncio
from typing import Final

from cluster.engine.engine import Engine
from cluster.executor.initialisation import is_not_listening
from cluster.features.volumes.node.files import in_thread
from cluster.runtime.task_group import wait_at_most

LONGEST_S: Final = 600.0
"""After that the restore begins anyway: a container need not use the ports of its image."""

LOOK_S: Final = 1.0


async def wait_for_server(engine: Engine, container: str) -> None:
    """Return when a container listens, has ended, or has had `LONGEST_S` for that."""

    async def wait() -> None:
        is_starting = True
        while is_starting:
            is_starting = await in_thread(is_not_listening, await engine.inspect(container))
            await asyncio.sleep(LOOK_S)  # even after success: servers listen before they are ready

    await wait_at_most(LONGEST_S, wait())
