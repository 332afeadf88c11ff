"""Checks whether a container accepts connections on the ports of its domains.

The check reads the kernel's sockets (`tcp_sockets`) and opens no connection, so it needs no program
in the image, and the server logs nothing. The kernel completes connections even for a program that
hangs. So a port is closed too if its program leaves all of them waiting.
"""

import math
from collections.abc import Collection, Sequence
from ipaddress import IPv4Address
from typing import Final, NamedTuple

from cluster.executor.ports.tcp_sockets import TcpSocket, listeners, waiting_connections
from cluster.model.spec_struct import Json
from cluster.model.tasks.observed_container import PortState
from stack.engine_api.wording import name_some

REOPEN_S: Final = 3.0
"""A port that was open may be closed for this long, as when a server reloads."""

MAX_ACCEPT_WAIT_S: Final = 10.0
"""A program hangs if it accepts none of the waiting connections for this long."""

_MAX_NAMED_PORTS: Final = 3
_PLAIN_RUNTIMES: Final = frozenset({"", "runc", "io.containerd.runc.v2", "crun", "nvidia"})
_NETWORK_CAPABILITIES: Final = frozenset({"ALL", "NET_ADMIN", "CAP_NET_ADMIN"})


class _Queue(NamedTuple):
    """Connections that have all been waiting since a time."""

    cookies: frozenset[bytes]
    since_s: float


class PortCheck:
    """Checks one container again and again; visitors arrive at its `address`."""

    def __init__(self, address: IPv4Address) -> None:
        self._reaching = {IPv4Address(0), address}
        self._listened_s: dict[int, float] = {}  # when each port last had a listener
        self._queues: dict[int, _Queue] = {}

    def look(self, pid: int, ports: Collection[int], now_s: float) -> list[PortState]:
        """Return the state of each port. This blocks, and raises as `tcp_sockets` does."""
        sockets = listeners(pid)
        return [self._state(pid, port, sockets, now_s) for port in ports]

    def _state(self, pid: int, port: int, sockets: Sequence[TcpSocket], now_s: float) -> PortState:
        on_port = (listener for listener in sockets if listener.port == port)
        reached = [listener for listener in on_port if listener.address in self._reaching]
        if not reached:
            if now_s - self._listened_s.get(port, -math.inf) < REOPEN_S:
                return PortState(port, is_open=True)
            return PortState(port, is_open=False, reason=_why_closed(port, sockets))
        self._listened_s[port] = now_s
        has_queue = any(listener.queued for listener in reached)
        waiting = waiting_connections(pid, port) if has_queue else frozenset()
        queue = self._queues.get(port)
        if queue is None or not queue.cookies or not queue.cookies <= waiting:
            self._queues[port] = _Queue(waiting, now_s)
        elif now_s - queue.since_s >= MAX_ACCEPT_WAIT_S:
            return PortState(port, is_open=False, reason="its program leaves them waiting")
        return PortState(port, is_open=True)


def may_hide_listeners(inspected: Json) -> bool:
    """Whether a container may serve a port on which the kernel shows no listener.

    A sandbox such as gVisor has sockets of its own, and a VPN's container may forward the port.
    """
    host = inspected["HostConfig"]
    capabilities = {name.upper() for name in host.get("CapAdd") or ()}
    may_forward = host.get("Privileged") or capabilities & _NETWORK_CAPABILITIES
    return bool(may_forward) or host.get("Runtime", "") not in _PLAIN_RUNTIMES


def _why_closed(port: int, sockets: Sequence[TcpSocket]) -> str:
    """Return where the container listens instead, "" if it does not."""
    addresses = [listener.address for listener in sockets if listener.port == port]
    if addresses:
        place = "IPv6" if addresses[0].is_unspecified else addresses[0]
        return f"it listens only on {place}: have it listen on 0.0.0.0"
    others = sorted({listener.port for listener in sockets if not listener.address.is_loopback})
    if others:
        return f"it listens on {name_some([str(other) for other in others], _MAX_NAMED_PORTS)}"
    return ""
