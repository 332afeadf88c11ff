"""Checks whether a container accepts connections on the ports of its domains, or as a backend.

The check reads the kernel's sockets (`tcp_sockets`) and opens no connection, so it needs no program
in the image, and the server logs nothing. The kernel completes connections even for a program that
hangs. So a port is closed too, as *busy*, if its program leaves all of them waiting.

A *backend* is a service that one with a domain needs. No file tells on which ports it listens.
"""

import math
from collections.abc import Collection, Sequence
from ipaddress import IPv4Address
from pathlib import Path
from typing import Final, NamedTuple

from cluster.executor.ports.tcp_sockets import TcpSocket, listeners, waiting_connections
from cluster.model.spec_struct import Json
from cluster.model.tasks.observed_container import PortState
from cluster.model.tasks.task import Task
from stack.engine_api.extensions import routes_of
from stack.engine_api.wording import name_some

REOPEN_S: Final = 3.0
"""A port that was open may be closed for this long, as when a server reloads."""

MAX_ACCEPT_WAIT_S: Final = 10.0
"""A program is busy or hangs if it accepts none of the waiting connections for this long."""

OTHER_PORTS_S: Final = 30.0
"""A backend that has opened fewer ports than before gets this long for the others."""

_MAX_BACKEND_PORTS: Final = 8  # the managers store them, and a media server may have thousands

_MAX_NAMED_PORTS: Final = 3
_PLAIN_RUNTIMES: Final = frozenset({"", "runc", "io.containerd.runc.v2", "crun", "nvidia"})
_NETWORK_CAPABILITIES: Final = frozenset({"ALL", "NET_ADMIN", "CAP_NET_ADMIN"})


class _Queue(NamedTuple):
    """Connections that have all been waiting since a time."""

    cookies: frozenset[bytes]
    since_s: float


class PortCheck:
    """Checks one container again and again; visitors arrive at its `address`.

    A backend has none, as the service in front may share any of its networks.
    """

    def __init__(self, address: IPv4Address | None, mounted: Sequence[str] = ()) -> None:
        self._address = address
        self._mounted = mounted  # the directories that it may share with other containers
        self._first_listened_s = math.inf
        self._listened_s: dict[int, float] = {}  # when each port last had a listener
        self._queues: dict[int, _Queue] = {}

    def look(self, pid: int, ports: Collection[int], now_s: float) -> list[PortState]:
        """Return the state of each port. This blocks, and raises as `tcp_sockets` does."""
        sockets = listeners(pid)
        if self._address is None:
            ports = self._backend_ports(pid, ports, sockets, now_s)
        return [self._state(pid, port, sockets, now_s) for port in ports]

    def _backend_ports(
        self, pid: int, former: Collection[int], sockets: Sequence[TcpSocket], now_s: float
    ) -> list[int]:
        """Return the ports that a backend has open, and the `former` ones that it has yet to open.

        A release may move a port or give one up on purpose, or change to a Unix socket.
        """
        reached = {listener.port for listener in sockets if _is_reached(listener, None)}
        ports = sorted(reached)[:_MAX_BACKEND_PORTS]
        if ports:
            self._first_listened_s = min(self._first_listened_s, now_s)
        has_had_time = bool(ports) and now_s - self._first_listened_s >= OTHER_PORTS_S
        if len(ports) >= len(former) or has_had_time or _shares_unix_socket(pid, self._mounted):
            return ports
        return sorted({*ports, *former})

    def _state(self, pid: int, port: int, sockets: Sequence[TcpSocket], now_s: float) -> PortState:
        on_port = (listener for listener in sockets if listener.port == port)
        reached = [listener for listener in on_port if _is_reached(listener, self._address)]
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
            return PortState(port, is_open=False, is_busy=True)
        return PortState(port, is_open=True)


def unreached_ports(task: Task, pid: int, address: str) -> dict[str, str]:
    """Return a warning with its cause for each port that listens, but not where clients arrive."""
    ports = task.endpoint_spec.ports if task.endpoint_spec is not None else ()
    published = {port.target_port for port in ports if port.protocol in {"", "tcp"}}
    published.update(route.port for route in routes_of(task.service_labels or {}))
    sockets = [listener for listener in listeners(pid) if not listener.address.is_loopback]
    # The relay of published ports may use IPv6.
    reached = {
        listener.port
        for listener in sockets
        if listener.address.is_unspecified or str(listener.address) == address
    }
    unreached = published & {listener.port for listener in sockets} - reached
    warning = f"published ports and domains do not reach {task.service_name} on port"
    return {f"{warning} {port}": _why_closed(port, sockets) for port in sorted(unreached)}


def may_hide_listeners(inspected: Json) -> bool:
    """Whether a container may serve a port on which the kernel shows no listener.

    A sandbox such as gVisor has sockets of its own, and a VPN's container may forward the port.
    """
    host = inspected["HostConfig"]
    capabilities = {name.upper() for name in host.get("CapAdd") or ()}
    may_forward = host.get("Privileged") or capabilities & _NETWORK_CAPABILITIES
    return bool(may_forward) or host.get("Runtime", "") not in _PLAIN_RUNTIMES


def _is_reached(listener: TcpSocket, address: IPv4Address | None) -> bool:
    if address is None:
        return not listener.address.is_loopback
    return listener.address in {IPv4Address(0), address}


def _shares_unix_socket(pid: int, mounted: Sequence[str]) -> bool:
    """Whether a container has bound a Unix socket in one of these directories; see proc_net(5)."""
    table = Path(f"/proc/{pid}/net/unix").read_text(errors="replace")
    return any(f" {directory}/" in table for directory in mounted)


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
