"""Finds problems of the connections between nodes, in the results of their probes; pure.

`cluster` orders the probes. Each node sends them to its *neighbours*, a few other nodes that are
chosen by their place in the *ring*, the sorted list of the nodes' network indexes. A node answers
probes only while it sends its own. So lost probes prove a fault only if both nodes have certainly
probed at the same time; otherwise the pair is reported as not tested.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from cluster.dispatcher.network_views import peer_of, tunnel_ports
from cluster.dispatcher.node_queries import Response
from cluster.model.ids import NodeId
from cluster.model.messages.diagnosis import (
    PROBE_S,
    Finding,
    NetworkDiagnosis,
    NodeDiagnosis,
    PeerReach,
    ProbeDelays,
    finding,
)
from cluster.model.networks.address_family import ONE_FAMILY, family_of
from cluster.model.networks.encryption import ENCRYPTION_OVERHEAD_BYTES
from cluster.model.networks.network import MTU_OPTION
from cluster.model.networks.network_view import neighbours
from cluster.model.nodes.node import Node
from cluster.model.units import SECOND_NS
from cluster.model.volumes.volume import LINK_PORT
from cluster.network.device_names import VXLAN_OVERHEAD_V4_BYTES, VXLAN_OVERHEAD_V6_BYTES
from cluster.store.state import ClusterState
from stack.engine_api.wording import name_some

SLOW_REMEDY: Final = "check the node's load and memory, and run the doctor again"

_SMALLEST_MTU: Final = 576  # every IP path carries this, so a smaller measurement says nothing
_LEAST_SHARED_S: Final = 1.5  # enough for a handshake of WireGuard and several probes
_MOST_NAMED: Final = 3


class _Tested(NamedTuple):
    """A node with the results of its probes; `took_s` is how long the leader has waited for it."""

    node: Node
    network: NetworkDiagnosis
    delays: ProbeDelays
    took_s: float


def ring_of(state: ClusterState) -> list[int]:
    """Return the sorted network indexes of the nodes."""
    return sorted(peer.index for peer in map(peer_of, state.nodes) if peer)


def volume_port_findings(
    state: ClusterState, responses: Mapping[NodeId, Response[NodeDiagnosis]]
) -> Iterator[Finding]:
    """Yield the nodes that run, and to which others cannot send volumes directly."""
    responding = [node for node in state.nodes if node.id in responses]
    senders: dict[str, list[str]] = {}  # by the address that they do not reach
    for node in responding:
        for address in responses[node.id].content.closed_volume_peers:
            senders.setdefault(address, []).append(node.shown_name)
    for node in responding:
        if node.address in senders:
            others = sorted(senders[node.address])
            names = name_some(others, _MOST_NAMED)
            text = f"gets volumes and backups only through the leader: {names} cannot connect to it"
            remedy = f"open TCP {LINK_PORT} between the nodes"
            yield finding("warning", "volume_port.closed", node, text, remedy).about(nodes=others)


def path_findings(
    state: ClusterState, responses: Mapping[NodeId, Response[NodeDiagnosis]]
) -> Iterator[Finding]:
    """Yield the problems of the paths between nodes, for plain and for encrypted networks."""
    plain = []
    encrypted = []
    for node in sorted(state.nodes, key=lambda node: (node.hostname, node.id)):
        network = responses[node.id].content.network if node.id in responses else None
        if network is None or not node.network_index:
            continue
        took_s = (responses[node.id].received_at - responses[node.id].sent_at) / SECOND_NS
        plain.append(_Tested(node, network, network.delays, took_s))
        if network.encrypted is not None:
            encrypted.append(_Tested(node, network.encrypted, network.delays, took_s))
    plain_port, encrypted_port = tunnel_ports(state)
    are_all_encrypted = {network.is_encrypted for network in state.networks} == {True}
    if not are_all_encrypted:  # otherwise the port of plain networks may well be closed
        yield from _of_pairs(_pairs(state, plain), plain_port, 0)
    yield from _of_pairs(_pairs(state, encrypted), encrypted_port, ENCRYPTION_OVERHEAD_BYTES)


def _of_pairs(
    pairs: Iterable[tuple[_Tested, _Tested]], port: int, encryption_bytes: int
) -> Iterator[Finding]:
    """Yield the problems between pairs of nodes that have probed each other.

    `encryption_bytes` is 0 for plain networks, and else what encryption adds to each packet.
    """
    networks = "encrypted networks" if encryption_bytes else "networks"
    for first, second in pairs:
        node, own, *_ = first
        other, others, *_ = second
        reach = _reach(own, other.network_index)
        back = _reach(others, node.network_index)
        name = other.shown_name
        key = f"{other.id} {port}"
        family = family_of(node.status.addr)
        other_family = family_of(other.status.addr)
        is_silent = not (reach.has_small or back.has_small)
        loses_large = any(way.has_small and not way.has_large for way in (reach, back))
        if family != other_family:
            text = f"uses {family} and {name} {other_family}: their tasks cannot communicate"
            remedy = f"{ONE_FAMILY}: start stackd on one of them with another --advertise-addr"
            found = finding("error", "data_port.families", node, text, remedy)
            key = other.id  # plain and encrypted networks share this problem
        elif (is_silent or loses_large) and _shared_s(first, second) < _LEAST_SHARED_S:
            slower = max(first, second, key=lambda one: one.took_s - one.delays.after_s)
            text = "is slow, so its connections to some nodes were not tested"
            yield finding("warning", "not_tested.slow", slower.node, text, SLOW_REMEDY)
            continue
        elif is_silent:
            text = f"has no connection with {name} in the {networks} of tasks"
            remedy = f"open UDP {port} between the nodes, in both directions"
            found = finding("error", "data_port.closed", node, text, remedy)
        elif loses_large:
            ways = ((own.mtu, reach), (others.mtu, back))
            size, passing = max((mtu, way.largest) for mtu, way in ways if not way.has_large)
            text = f"loses packets of {size} bytes, which tasks may send, to or from {name}"
            remedy = _smaller_mtu(passing, family, encryption_bytes)
            found = finding("error", "mtu.loss", node, text, remedy)
        elif own.mtu != others.mtu:
            text = f"has {networks} with an MTU of {own.mtu}, {name} of {others.mtu}"
            remedy = "set the same MTU on all nodes, or a fixed one on networks"
            found = finding("warning", "mtu.unequal", node, text, remedy)
        else:
            continue
        yield found.about(nodes=[name], key=key)


def _shared_s(*pair: _Tested) -> float:
    """Return for how long two nodes have probed together at least, without comparing clocks.

    Times count from the leader's order, which no node can have had earlier.
    """
    starts_s = (one.took_s - one.delays.after_s - one.delays.during_s - PROBE_S for one in pair)
    ends_s = (one.delays.before_s + PROBE_S + one.delays.during_s for one in pair)
    return min(ends_s) - max(starts_s) - sum(one.delays.during_s for one in pair)


def _pairs(state: ClusterState, tested: Sequence[_Tested]) -> Iterator[tuple[_Tested, _Tested]]:
    """Yield the nodes that have probed each other, each pair once."""
    ring = ring_of(state)
    positions = {first.node.network_index: position for position, first in enumerate(tested)}
    for position, first in enumerate(tested):
        for index in neighbours(ring, first.node.network_index):
            if index in positions and positions[index] > position:
                yield first, tested[positions[index]]


def _smaller_mtu(passing: int, family: str, encryption_bytes: int) -> str:
    """Return what to do about a path on which tunnels carry `passing` bytes, if that is known."""
    if passing < _SMALLEST_MTU:
        return (
            "set the same MTU on all nodes and the devices between them, or a smaller one on"
            f" networks: -o {MTU_OPTION}=BYTES"
        )
    header_bytes = VXLAN_OVERHEAD_V6_BYTES if family == "IPv6" else VXLAN_OVERHEAD_V4_BYTES
    link = passing + encryption_bytes + header_bytes
    return (
        f"the path carries {link} bytes: raise its MTU, or run 'ip link set DEVICE mtu {link}' on"
        f" all nodes and restart the tasks; no network's {MTU_OPTION} may be above {passing}"
    )


def _reach(diagnosis: NetworkDiagnosis, index: int) -> PeerReach:
    return next((p for p in diagnosis.peers if p.index == index), PeerReach(index=index))
