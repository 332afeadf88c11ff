"""Waits until the server in a new container has started, so that `dumps` can restore into it.

Images of databases set an empty volume up with a temporary server, which runs their init scripts
and is then stopped. It passes the usual health checks, but it listens only on a Unix socket or on
loopback. So a container that exposes a TCP port is ready when it listens on another address.
"""

import asyncio
import ipaddress
import struct
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from cluster.engine.engine import Engine
from cluster.features.volumes.node.files import in_thread
from cluster.task_group import wait_at_most

LONGEST_S: Final = 600.0
"""After that the restore begins anyway: a container need not use the ports of its image."""

LOOK_S: Final = 1.0
_LISTENING: Final = "0A"


async def wait_for_server(engine: Engine, container: str) -> None:
    """Return when a container listens, has ended, or has had `LONGEST_S` for that."""

    async def wait() -> None:
        is_starting = True
        while is_starting:
            is_starting = await in_thread(_is_starting, await engine.inspect(container))
            await asyncio.sleep(LOOK_S)  # also at last: servers listen before they accept clients

    await wait_at_most(LONGEST_S, wait())


def _is_starting(inspected: Mapping[str, Any]) -> bool:
    ports = (one.partition("/") for one in inspected["Config"].get("ExposedPorts") or ())
    exposed = {number for number, _, protocol in ports if protocol in ("", "tcp")}
    if not exposed or not inspected["State"]["Running"]:
        return False
    try:
        listening = set(_open_ports(Path(f"/proc/{inspected['State']['Pid']}/net")))
    except OSError:  # it has just ended
        return False
    is_on_host = inspected["HostConfig"].get("NetworkMode") == "host"
    return not (listening & exposed if is_on_host else listening)


def _open_ports(tables: Path) -> Iterator[str]:
    """Yield the TCP ports of a network namespace that listen beyond loopback; see proc_net(5)."""
    names = ("tcp", "tcp6") if (tables / "tcp6").exists() else ("tcp",)
    for line in (line for name in names for line in (tables / name).read_text().splitlines()):
        _, local, _, state, *_ = line.split()
        if state == _LISTENING:
            digits, port = local.split(":")  # words of 32 bits, in the byte order of this host
            words = (int(digits[at : at + 8], 16) for at in range(0, len(digits), 8))
            address = ipaddress.ip_address(b"".join(struct.pack("=I", word) for word in words))
            if not (getattr(address, "ipv4_mapped", None) or address).is_loopback:
                yield str(int(port, 16))
