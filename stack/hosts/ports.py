"""Tries the cluster's ports between hosts with `port_probe`, and says which are closed."""

from __future__ import annotations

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
"""Tried only towards newcomers: a node may need it for a transfer just then."""

_SECONDS: Final = 15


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
    """The UDP ports of a cluster, as ``4789/udp``."""

    needed: str
    optional: str

    @classmethod
    def of(cls, cluster: Json) -> Ports:
        """Read them from the response of ``GET /swarm``."""
        labels = (cluster.get("Spec") or {}).get("Labels") or {}
        plain = f"{int(cluster.get('DataPathPort') or 4789)}/udp"
        encrypted = f"{int(labels.get(ENCRYPTION_PORT_LABEL, DEFAULT_ENCRYPTION_PORT))}/udp"
        return cls(encrypted, plain) if is_encrypted(cluster) else cls(plain, encrypted)


class Arrivals(NamedTuple):
    """What the probe of one host has printed."""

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
        self._word = secrets.token_hex(8)

    def probe(self, peer: Peer) -> Arrivals:
        """Send and listen on one host."""
        assert peer.host is not None
        others = [p for p in self._peers if p is not peer and not (p.node_id and peer.node_id)]
        order = {
            "own": peer.address,
            "is_node": bool(peer.node_id),
            "word": self._word,
            "ports": [*self._ports] if peer.node_id else [CONTROL, VOLUMES, *self._ports],
            "targets": [f"{to.address} {port}" for to in others for port in self._tried(peer, to)],
            "senders": [other.address for other in others if other.host],
            "seconds": _SECONDS,
        }
        program = Path(__file__).with_name("port_probe.py").read_text()
        printed = step(peer.host, "python", peer.directory, program, json.dumps(order))
        try:
            found = json.loads(printed)
            arrivals = Arrivals(
                {*found["busy"]}, {*found["connected"]}, {*found["heard"]}, {**found["seen"]}
            )
        except (ValueError, TypeError, KeyError, RecursionError):
            raise HostError("the check of its ports gave no valid answer") from None
        for port in (CONTROL, self._ports.needed):
            if port in arrivals.busy and not peer.node_id:
                raise HostError(f"port {port} is in use: stop the program that 'ss -ltunp' shows")
        return arrivals

    def problems(
        self, peer: Peer, others: Sequence[Peer], arrivals: Mapping[Peer, Arrivals]
    ) -> tuple[str, str]:
        """Return what keeps a peer from working with others, and what may later; "" for nothing."""
        closed: dict[bool, list[str]] = {True: [], False: []}
        for other in others:
            for source, to in ((peer, other), (other, peer)):
                sources = arrivals[to].seen if to in arrivals else {}
                seen = sources.get(f"{source.address} {self._ports.needed}", source.address)
                if seen != source.address:
                    return (
                        f"{source.name} is behind NAT: {to.name} sees {source.address} as"
                        f" {str(seen)[:45]}: name an address at which the others reach it, as"
                        " HOST=ADDRESS"
                    ), ""
                for port in self._lost(source, to, arrivals):
                    is_needed = port in (self._ports.needed, to.is_manager and to.control)
                    by = " by its own firewall" * (f"{source.address} {port}" in sources)
                    closed[is_needed].append(f"{port} from {source.address} to {to.address}{by}")
        error, warning = (name_some(closed[is_needed], 4) for is_needed in (True, False))
        return (
            error and f"closed: {error}: check the provider's and the host's firewall",
            warning and f"closed, and needed by later managers, networks or backups: {warning}",
        )

    def _tried(self, source: Peer, to: Peer) -> list[str]:
        listens = [to.control] * to.is_manager if to.node_id else [to.control, VOLUMES]
        return [*listens, *(self._ports if source.host and to.host else ())]

    def _lost(self, source: Peer, to: Peer, arrivals: Mapping[Peer, Arrivals]) -> Iterator[str]:
        for port in self._tried(source, to) if source in arrivals else ():
            if "tcp" in port:
                if f"{to.address} {port}" not in arrivals[source].connected:
                    yield port
            elif to in arrivals and f"{source.address} {port}" not in arrivals[to].heard:
                yield port
