"""Keeps a task from starting beside the container whose volume it takes over.

That is the container of a compose project, or any other that is no task of this cluster. Two
databases on one volume destroy it, and neither notices the other, as each has its own process IDs.
"""

from __future__ import annotations

from typing import Any, Final

from cluster.engine.engine import Engine
from cluster.errors import Unavailable
from cluster.executor.create_payload import CLUSTER_LABEL
from cluster.model.stack import stack_of
from cluster.model.task import Task
from cluster.model.volume import is_own
from stack.engine_api.well_known import SERVICE_ID_LABEL

_PROJECT_LABEL: Final = "com.docker.compose.project"
_SERVICE_LABEL: Final = "com.docker.compose.service"
_LIVE: Final = ["running", "paused", "restarting"]
_STARTED: Final = [*_LIVE, "exited"]


async def check_former_writers(engine: Engine, task: Task, container_id: str) -> None:
    """Check that the created container of a task would not be the second writer of a volume.

    A container that joins a volume of the service, as one for backups does, stops no task. That of
    the same service in the compose project with the stack's name always does.

    Raises:
        Unavailable: the task must wait; the text says what to stop.
    """
    for volume in sorted(_written(await engine.inspect(container_id))):
        writers = [
            one
            for one in await engine.list_containers({"volume": [volume], "status": _LIVE})
            if CLUSTER_LABEL not in (one.get("Labels") or {}) and volume in _written(one)
        ]
        if writers and await _may_be_shared(engine, task, volume):
            writers = [one for one in writers if _service_name(one) == task.service_name]
        if writers:
            names = sorted(min(w.get("Names") or [w["Id"]], key=len).lstrip("/") for w in writers)
            host = (await engine.info())["Name"]
            raise Unavailable(
                f"waiting: container {names[0]} still writes to volume {volume}: run "
                f"`docker stop {' '.join(names)}` on {host}"
            )


async def _may_be_shared(engine: Engine, task: Task, volume: str) -> bool:
    """Whether a volume is shared by its driver, made by the task's stack, or used by it before."""
    stack, found = stack_of(task.service_labels), await engine.volume(volume)
    if not is_own(found["Driver"], found.get("Options")):
        return True
    if stack and stack_of(found.get("Labels") or {}) == stack:
        return True
    service = f"{SERVICE_ID_LABEL}={task.service_id}"
    filters = {"volume": [volume], "label": [service], "status": _STARTED}
    return bool(await engine.list_containers(filters))


def _service_name(container: dict[str, Any]) -> str:
    """Return what the service of a compose project's container is called in a stack."""
    labels = container.get("Labels") or {}
    return f"{labels.get(_PROJECT_LABEL, '')}_{labels.get(_SERVICE_LABEL, '')}"


def _written(container: dict[str, Any]) -> set[str]:
    mounts = container.get("Mounts") or ()
    return {mount["Name"] for mount in mounts if mount.get("RW") and mount.get("Name")}
