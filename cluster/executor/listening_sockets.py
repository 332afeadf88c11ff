"""Reads on which TCP addresses a container listens, or one of its processes.

All functions block.
"""

import ipaddress
import struct
from pathlib import Path
from typing import Final, NamedTuple

from cluster.model.tasks.task import Task
from stack.engine_api.extensions import routes_of

_LISTENING: Final = "0A"  # the state of a socket in /proc/net/tcp
_WORD_DIGITS: Final = 8  # addresses there consist of 32-bit words in this host's byte order

_Address = ipaddress.IPv4Address | ipaddress.IPv6Address


class ListeningSocket(NamedTuple):
    """A TCP socket that accepts connections."""

    address: _Address
    port: int
    inode: int = 0  # as in the links of /proc/PID/fd


def listening_sockets(pid: int) -> list[ListeningSocket]:
    """Return the sockets in the network namespace of a process; see proc_net(5).

    Raises:
        OSError: the process has ended.
    """
    tables = Path(f"/proc/{pid}/net")
    names = ("tcp", "tcp6") if (tables / "tcp6").exists() else ("tcp",)
    sockets = []
    for name in names:
        for line in (tables / name).read_text().splitlines():
            _, local, _, state, _, _, _, _, _, inode, *_ = line.split()
            if state == _LISTENING:
                address, port = local.split(":")
                sockets.append(ListeningSocket(_address(address), int(port, 16), int(inode)))
    return sockets


def unreached_ports(task: Task, pid: int, visited_address: str) -> dict[str, str]:
    """Return a warning with advice for each port that clients from outside cannot reach.

    They arrive at one address, and a container with several interfaces may listen on another.
    """
    ports = task.endpoint_spec.ports if task.endpoint_spec is not None else ()
    published = {one.target_port for one in ports if one.protocol in {"", "tcp"}}
    published.update(route.port for route in routes_of(task.service_labels or {}))
    sockets = [one for one in listening_sockets(pid) if not one.address.is_loopback]
    reaching = {"0.0.0.0", "::", visited_address}  # noqa: S104 - only compared
    reached = {one.port for one in sockets if str(one.address) in reaching}
    return {
        f"{task.service_name} listens on port {port} only in its own network, where published"
        " ports and domains do not reach it": "have it listen on 0.0.0.0"
        for port in sorted(published & {one.port for one in sockets} - reached)
    }


def _address(digits: str) -> _Address:
    """Read an address in the hexadecimal form of ``/proc/net/tcp``."""
    starts = range(0, len(digits), _WORD_DIGITS)
    words = (int(digits[start : start + _WORD_DIGITS], 16) for start in starts)
    address = ipaddress.ip_address(b"".join(struct.pack("=I", word) for word in words))
    if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is not None:
        return address.ipv4_mapped
    return address
