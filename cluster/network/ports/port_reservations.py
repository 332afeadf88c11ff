"""Binds the host's sockets of published ports, for `ingress`, and finds ports that are in use."""

import errno
import socket
from collections.abc import Mapping
from typing import Final, NamedTuple

from cluster.network.ports.ingress_rules import PortRule

FREEBIND: Final = 15  # IP_FREEBIND of linux/in.h


class _Binding(NamedTuple):
    """Where a socket is bound."""

    protocol: str
    address: str  # "" for all addresses
    port: int


class PortReservations:
    """Binds a socket of one IP version to each published port on the host.

    The routing mesh does not need the IPv4 sockets. They keep a program of the host from listening
    on a port where nothing would reach it, and they detect a program that already listens there
    before the port is redirected. The IPv6 sockets do listen, for the relay.
    """

    def __init__(self, version: int = 4) -> None:
        self._version = version
        self._sockets: dict[_Binding, socket.socket] = {}

    def reserve(self, ports: Mapping[str, PortRule]) -> dict[str, str]:
        """Reserve exactly these ports; return the reason for each that is not available."""
        wanted = self._bindings(ports)
        for binding in self._sockets.keys() - wanted.keys():
            self._sockets.pop(binding).close()
        return self._bind_missing(wanted, self._sockets)

    def check(self, ports: Mapping[str, PortRule]) -> dict[str, str]:
        """Return what `reserve` would, and change nothing."""
        tried: dict[_Binding, socket.socket] = {}
        problems = self._bind_missing(self._bindings(ports), tried)
        for bound in tried.values():
            bound.close()
        return problems

    def _bind_missing(
        self, wanted: Mapping[_Binding, str], into: dict[_Binding, socket.socket]
    ) -> dict[str, str]:
        problems = {}
        for binding, key in sorted(wanted.items()):
            if binding in self._sockets:
                continue
            try:
                into[binding] = _open(self._version, *binding)
            except OSError as error:
                if error.errno == errno.EAFNOSUPPORT and not binding.address:
                    continue  # a kernel without IPv6
                problems[key] = (
                    f"port {self._shown(binding)} cannot be published on this"
                    f" node: {error.strerror}; stop what listens there, or publish another port"
                )
        return problems

    def _shown(self, binding: _Binding) -> str:
        """Return a binding as ``80/tcp``, ``10.0.0.1:80/tcp`` or ``[::]:80/tcp``."""
        address = binding.address if self._version == 4 else f"[{binding.address or '::'}]"
        port = f"{binding.port}/{binding.protocol}"
        return f"{address}:{port}" if address else port

    def sockets(self, ports: Mapping[str, PortRule]) -> dict[socket.socket, PortRule]:
        """Return the sockets that these ports have."""
        bindings = self._bindings(ports).items()
        return {self._sockets[one]: ports[key] for one, key in bindings if one in self._sockets}

    def close(self) -> None:
        """Release all ports."""
        self.reserve({})

    def _bindings(self, ports: Mapping[str, PortRule]) -> dict[_Binding, str]:
        return {
            _Binding(rule.protocol, address, rule.published_port): key
            for key, rule in ports.items()
            for address in rule.addresses(self._version)
        }


def _open(version: int, protocol: str, address: str, port: int) -> socket.socket:
    family, bind = (socket.AF_INET, _bind) if version == 4 else (socket.AF_INET6, _listen)
    kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
    bound = socket.socket(family, kind | socket.SOCK_NONBLOCK)
    try:
        bound.setsockopt(socket.IPPROTO_IP, FREEBIND, 1)  # the node may not have the address yet
        bind(bound, (address, port))
    except OSError:
        bound.close()
        raise
    return bound


def _bind(bound: socket.socket, place: tuple[str, int]) -> None:
    try:
        bound.bind(place)
    except OSError as error:
        if bound.type != socket.SOCK_STREAM or error.errno != errno.EADDRINUSE:
            raise
        # The connections of a listener that has ended hold the port for another minute. With
        # SO_REUSEADDR only a real listener makes this attempt fail. The option is then cleared, so
        # that other programs cannot bind the port.
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind(place)
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)


def _listen(bound: socket.socket, place: tuple[str, int]) -> None:
    bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
    if bound.type == socket.SOCK_STREAM:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind(place)
        bound.listen(socket.SOMAXCONN)
    else:  # a response must come from the address that was called
        bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        bound.bind(place)
