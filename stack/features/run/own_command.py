"""Recognises a command of ``stack run`` as the one that the service has from its image.

The managers keep a run of a service's own command away from the data that the service writes to
(`cluster.locality.runs`). They see only specs, which lack the ``CMD`` of the image. The container
of a running task has it.
"""

from collections.abc import Sequence
from contextlib import suppress

from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.errors import StackError


def is_command_of_image(client: EngineClient, spec: Json, command: Sequence[str]) -> bool:
    """Whether a service that writes to storage runs this command, although its spec names none."""
    container = spec["TaskTemplate"]["ContainerSpec"]
    writes = any(not mount.get("ReadOnly") for mount in container.get("Mounts") or ())
    if not writes or container.get("Args"):
        return False
    with suppress(StackError):  # the service is not deployed, or its container is out of reach
        for task in client.tasks({"service": spec["Name"], "desired-state": "running"}):
            container_id = (task["Status"].get("ContainerStatus") or {}).get("ContainerID")
            if container_id:
                settings = client.containers.inspect(container_id)["Config"]
                return tuple(settings.get("Cmd") or ()) == tuple(command)
    return False
