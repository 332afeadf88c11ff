"""Tests the cluster's ports between hosts, and reports which of them are closed.

`stack.hosts.port_probe` is the program that sends and listens on each host. A newcomer is a host
that is not a node yet, and so has no `node_id`.
"""

import json
import secrets
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from stack.engine.payloads import Json
from stack.engine_api.well_known import DEFAULT_ENCRYPTION_PORT, ENCRYPTION_PORT_LABEL
from stack.engine_api.wording import name_some
from stack.hosts.host import Host, HostError
from stack.hosts.nodes import is_encrypted
from stack.hosts.steps import step

CONTROL: Final = "2377/tcp"
VOLUMES: Final = "2378/tcp"
"""The port of volume transfers. It is tested only on newcomers, as a node may be using it."""

_PROBE_TIMEOUT_S: Final = 15
"""How long a probe waits for packets; the others may start late, over a slow connection."""

_DEFAULT_DATA_PORT: Final = 4789
_WORD_BYTES: Final = 8
_MAX_ADDRESS_LENGTH: Final = 45
"""No IP address is longer; a host's answer is not trusted to be one."""

_SHOWN_PORTS: Final = 4
"""A message names so many closed ports, and counts the others."""


@dataclass(eq=False)
class Peer:
    """A node, or a host that is to become one."""

    name: str
    address: str
    is_manager: bool
    host: Host | None = None  # None if ssh does not reach it
    node_id: str = ""
    control: str = CONTROL
    directory: str = ""  # of the package that was brought


class Ports(NamedTuple):
    """The UDP ports of a cluster, as ``4789/udp``.

    `needed` carries the cluster's default kind of network, encrypted or plain, and `optional`
    carries the other kind.
    """

    needed: str
    optional: str

    @classmethod
    def of(cls, cluster: Json) -> Ports:
        """Read them from the response of ``GET /swarm``."""
        labels = (cluster.get("Spec") or {}).get("Labels") or {}
        plain = f"{int(cluster.get('DataPathPort') or _DEFAULT_DATA_PORT)}/udp"
        encrypted = f"{int(labels.get(ENCRYPTION_PORT_LABEL, DEFAULT_ENCRYPTION_PORT))}/udp"
        return cls(encrypted, plain) if is_encrypted(cluster) else cls(plain, encrypted)


class Arrivals(NamedTuple):
    """What the probe of one host has printed; `stack.hosts.port_probe` explains the members."""

    busy: set[str]
    connected: set[str]
    heard: set[str]
    seen: dict[str, str]


class PortCheck:
    """Packets between each newcomer and all other peers."""

    def __init__(self, peers: Sequence[Peer], ports: Ports) -> None:
        """Prepare it; `probe` has to run for all of `peers` that have a host, at the same time."""
        self._peers = peers
        self._ports = ports
        self._word = secrets.token_hex(_WORD_BYTES)

    def probe(self, peer: Peer) -> Arrivals:
        """Send and listen on one host."""
        assert peer.host is not None
        others = [other for other in self._peers if other is not peer]
        if peer.node_id:  # the ports between two nodes are not tested
            others = [other for other in others if not other.node_id]
        order = {
            "own": peer.address,
            "is_node": bool(peer.node_id),
            "word": self._word,
            "ports": [*self._ports] if peer.node_id else [CONTROL, VOLUMES, *self._ports],
            "targets": [
                f"{to.address} {port}" for to in others for port in self._tested_ports(peer, to)
            ],
            "senders": [other.address for other in others if other.host],
            "seconds": _PROBE_TIMEOUT_S,
        }
        program = Path(__file__).with_name("port_probe.py").read_text()
        printed = step(peer.host, "python", peer.directory, program, json.dumps(order))
        try:
            found = json.loads(printed)
            arrivals = Arrivals(
                busy=set(found["busy"]),
                connected=set(found["connected"]),
                heard=set(found["heard"]),
                seen={**found["seen"]},
            )
        except ValueError, TypeError, KeyError, RecursionError:
            raise HostError("the check of its ports gave no valid answer") from None
        for port in (CONTROL, self._ports.needed):
            if port in arrivals.busy and not peer.node_id:
                raise HostError(f"port {port} is in use: stop the program that 'ss -ltunp' shows")
        return arrivals

    def problems(
        self, peer: Peer, others: Sequence[Peer], arrivals: Mapping[Peer, Arrivals]
    ) -> tuple[str, str]:
        """Return an error if a peer cannot work with the others now, and a warning about later.

        Each is "" if there is none.
        """
        needed_now = []
        needed_later = []
        for other in others:
            for source, to in ((peer, other), (other, peer)):
                on_link = arrivals[to].seen if to in arrivals else {}
                if error := self._nat_error(source, to, on_link):
                    return error, ""
                for port in self._blocked_ports(source, to, arrivals):
                    text = f"{port} from {source.address} to {to.address}"
                    if f"{source.address} {port}" in on_link:
                        text += " by its own firewall"
                    is_control_port = to.is_manager and port == to.control
                    if is_control_port or port == self._ports.needed:
                        needed_now.append(text)
                    else:
                        needed_later.append(text)
        error = warning = ""
        if needed_now:
            shown = name_some(needed_now, _SHOWN_PORTS)
            error = f"closed: {shown}: check the provider's and the host's firewall"
        if needed_later:
            shown = name_some(needed_later, _SHOWN_PORTS)
            warning = f"closed, and needed by later managers, networks or backups: {shown}"
        return error, warning

    def _nat_error(self, source: Peer, to: Peer, on_link: Mapping[str, str]) -> str:
        """Return an error if a peer's packets have arrived with another address than its own."""
        seen = on_link.get(f"{source.address} {self._ports.needed}", source.address)
        if seen == source.address:
            return ""
        return (
            f"{source.name} is behind NAT: {to.name} sees {source.address} as"
            f" {str(seen)[:_MAX_ADDRESS_LENGTH]}: name an address at which the others reach it, as"
            " HOST=ADDRESS"
        )

    def _tested_ports(self, source: Peer, to: Peer) -> list[str]:
        """Return the ports that are tested from one peer to another."""
        ports = []
        if not to.node_id:  # the probe of a newcomer listens on both
            ports += [to.control, VOLUMES]
        elif to.is_manager:
            ports.append(to.control)
        if source.host and to.host:  # UDP needs a probe at both ends
            ports += self._ports
        return ports

    def _blocked_ports(
        self, source: Peer, to: Peer, arrivals: Mapping[Peer, Arrivals]
    ) -> Iterator[str]:
        """Yield the tested ports on which nothing has got through from one peer to another."""
        if source not in arrivals:  # no probe has run there
            return
        for port in self._tested_ports(source, to):
            if "tcp" in port:
                if f"{to.address} {port}" not in arrivals[source].connected:
                    yield port
            elif to in arrivals and f"{source.address} {port}" not in arrivals[to].heard:
                yield port
