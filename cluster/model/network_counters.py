"""Network statistics of nodes, and the messages with which the leader requests them.

Statistics are not stored. All counters restart at zero when a node recreates its links or rules.
"""

from collections.abc import Mapping

import msgspec

from cluster.model.ids import NetworkId, NodeId
from cluster.model.spec_struct import ObjectStruct


class Traffic(msgspec.Struct, frozen=True, kw_only=True):
    """Traffic between the containers of a node and a network."""

    sent_bytes: int = 0
    sent_packets: int = 0
    received_bytes: int = 0
    received_packets: int = 0


class NameCounts(msgspec.Struct, frozen=True, kw_only=True):
    """DNS queries in a network: for `unknown` names, or `failed` at an external resolver."""

    questions: int = 0
    unknown: int = 0
    forwarded: int = 0
    failed: int = 0


class NetworkCounters(msgspec.Struct, frozen=True, kw_only=True):
    """One network on one node; `connections` to virtual IPs are by service name.

    `forged_packets` had a source address that their container or the remote node does not have.
    """

    id: str
    name: str
    traffic: Traffic
    tunnel: Traffic
    connections: Mapping[str, int]
    forged_packets: int
    names: NameCounts = NameCounts()


class NodeCounters(msgspec.Struct, frozen=True, kw_only=True):
    """The counters of a node; `ports` are incoming connections by published port ("8080/tcp").

    `refused_tunnel_packets` came to the tunnels' port from outside the cluster.
    """

    networks: tuple[NetworkCounters, ...]
    ports: Mapping[str, int]
    refused_tunnel_packets: int


class CountersOrder(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A request to a node for the counters of a network."""

    id: str
    network_id: NetworkId


class CountersReport(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A node's counters, with only the requested network; None after an `error`."""

    counters: NodeCounters | None = None
    error: str = ""


class CountedOnNode(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A network's counters on a node; only the ingress network has `ports`."""

    node_id: NodeId
    node: str
    counters: NetworkCounters
    refused_tunnel_packets: int
    ports: Mapping[str, int] = {}


class Uncounted(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A node in the network without counters, and the reason."""

    node_id: NodeId
    node: str
    reason: str


class NetworkCount(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The counters of a network on all its nodes."""

    nodes: tuple[CountedOnNode, ...] = ()
    missing: tuple[Uncounted, ...] = ()
