"""Runs a container on the engine's own bridge."""

import contextlib
from collections.abc import Iterator

from tools.workloads.data_plane import IMAGE, PORT, Container, DataPlane

PUBLISHED = 9100


@contextlib.contextmanager
def plain_container(plane: DataPlane, host: int) -> Iterator[str]:
    """Have a container of the engine alone, with one port published; its address."""
    body = {
        "Image": IMAGE,
        "Cmd": ["sleep", "100000"],
        "ExposedPorts": {f"{PORT}/tcp": {}},
        "HostConfig": {"PortBindings": {f"{PORT}/tcp": [{"HostPort": str(PUBLISHED)}]}},
    }
    made = plane.lab.engine(host, "POST", "/containers/create?name=plain", body)["Id"]
    try:
        plane.lab.engine(host, "POST", f"/containers/{made}/start")
        about = plane.lab.engine(host, "GET", f"/containers/{made}/json")
        plane.containers["plain"] = Container(host, "plain", made, about["State"]["Pid"], {})
        servers = [plane.start_in("plain", "serve", "plain", str(p)) for p in (PORT, PORT + 1)]
        for server in servers:
            assert server.stdout
            assert server.stdout.readline() == "ready\n"
        yield about["NetworkSettings"]["Networks"]["bridge"]["IPAddress"]
        for server in servers:
            server.communicate("")
    finally:
        plane.containers.pop("plain", None)
        plane.lab.engine(host, "DELETE", f"/containers/{made}?force=1")
