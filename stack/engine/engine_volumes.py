"""Reads a volume of a Docker Engine without ``stackd``, in a Docker Swarm or not.

The Engine API has no call for that, but it copies files out of a container that never starts.
"""

import contextlib
import os
from collections.abc import Iterator, Sequence
from urllib.parse import quote

from stack.engine.connection import Connection
from stack.engine.containers import Containers
from stack.engine_api.volume_archive import END_OF_TAR, ArchiveWriter
from stack.errors import NotFound, StackError

_DIRECTORY = "/volume"
_NAME_BYTES = 6
"""The random part of the temporary image's name, so that commands can run side by side."""


def engine_archives(engine: Connection, names: Sequence[str], *, is_live: bool) -> Iterator[bytes]:
    """Iterate over archives of volumes with their checksums, one after the other.

    Raises:
        StackError: a volume is missing, or a container can write to one and `is_live` is not set.
    """
    for name in names:
        try:
            engine.request("GET", f"/volumes/{quote(name, safe='')}")
        except NotFound:
            raise StackError(
                f"volume {name} not found on the Docker Engine at {engine.endpoint.url}: run the "
                "command on the host that has it, where 'docker volume ls' lists it"
            ) from None
    without_writers = () if is_live else names
    _refuse_writers(engine, without_writers)
    with _reader(engine, names) as container:
        for number in range(len(names)):
            written = ArchiveWriter()
            for chunk in Containers(engine).archive(container, f"{_DIRECTORY}{number}/."):
                written.add(chunk)
                yield chunk
            _refuse_writers(engine, without_writers)
            yield written.trailer()


def _refuse_writers(engine: Connection, names: Sequence[str]) -> None:
    """Fail if a running container can write to one of the volumes.

    Such a container is not paused, because nothing would end the pause if this process died.
    """
    if not names:
        return
    for container in engine.request("GET", "/containers/json"):
        for mount in container.get("Mounts") or ():
            if (
                mount.get("Name") in names
                and mount.get("RW")
                and container.get("State") != "paused"
            ):
                # Its other names are those of links, which are longer.
                name = min(container.get("Names") or [container["Id"]], key=len).removeprefix("/")
                service = (container.get("Labels") or {}).get("com.docker.swarm.service.name")
                stop = f"docker service scale {service}=0" if service else f"docker stop {name}"
                raise StackError(
                    f"container {name} can write to volume {mount['Name']}: stop it first with "
                    f"'{stop}', or use --live to save it while it runs"
                )


@contextlib.contextmanager
def _reader(engine: Connection, names: Sequence[str]) -> Iterator[str]:
    """Create a container of an empty image that has the volumes; remove both in the end."""
    image = f"stack-volume-save-{os.urandom(_NAME_BYTES).hex()}"
    mounts = [
        {
            "Type": "volume",
            "Source": name,
            "Target": f"{_DIRECTORY}{number}",
            "ReadOnly": True,
            "VolumeOptions": {"NoCopy": True},
        }
        for number, name in enumerate(names)
    ]
    host = {"Mounts": mounts, "NetworkMode": "none"}
    with contextlib.ExitStack() as made:
        query = {"fromSrc": "-", "repo": image}
        response, stream = engine.begin("POST", "/images/create", query, chunks=[END_OF_TAR])
        response.read()
        stream.close()
        made.callback(_remove, engine, f"/images/{image}")
        body = {"Image": image, "Cmd": ["none"], "HostConfig": host}
        engine.request("POST", "/containers/create", {"name": image}, body)
        made.callback(_remove, engine, f"/containers/{image}")
        yield image


def _remove(engine: Connection, path: str) -> None:
    with contextlib.suppress(StackError):  # it must not hide the result
        engine.request("DELETE", path, {"force": "1"})
