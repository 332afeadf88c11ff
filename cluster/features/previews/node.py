"""Tells the leader what a node's engine still has of a preview.

The state cannot tell that about a node that has just returned: its tasks were given up meanwhile,
and its report of volumes may be on the way.
"""

from collections.abc import AsyncIterator, Awaitable, Callable

import msgspec

from cluster.engine.engine import Engine
from cluster.features.previews.steps import FindRemains, Remains
from cluster.model.stack import stack_of
from stack.engine_api.well_known import SERVICE_NAME_LABEL, TASK_ID_LABEL


async def find_remains(
    engine: Engine,
    step: FindRemains,
    _: AsyncIterator[bytes],
    send: Callable[[bytes], Awaitable[None]],
) -> None:
    """Send the `Remains` of a preview."""
    containers = await engine.list_containers({"label": [TASK_ID_LABEL]})
    services = ((one.get("Labels") or {}).get(SERVICE_NAME_LABEL, "") for one in containers)
    volumes = await engine.list_volumes()
    remains = Remains(
        has_containers=any(service.startswith(f"{step.stack}_") for service in services),
        volumes=tuple(one["Name"] for one in volumes if stack_of(one.get("Labels")) == step.stack),
    )
    await send(msgspec.json.encode(remains))
