"""Combines the nodes' traffic counters of one network, and decides which nodes to query; pure.

`queries` sends the orders. A node that does not respond is listed with the reason.
"""

from collections.abc import Mapping
from typing import Any, Final

from cluster.api.convert.objects import all_members
from cluster.dispatcher.node_queries import Response, why_missing
from cluster.model.ids import NodeId
from cluster.model.messages.network_counters import CountersReport
from cluster.model.networks.network import Network
from cluster.model.nodes.node import Node
from cluster.store.state import ClusterState

TIMEOUT_S: Final = 10.0
"""Nodes respond at once, unless their stack-netd is busy with a new view."""


def members_of(network: Network, state: ClusterState) -> list[Node]:
    """Return the nodes with containers in a network; the ingress network is on every node."""
    if network.spec.ingress:
        return list(state.nodes)
    tasks = state.tasks.find("network", network.id)
    found = {task.node_id for task in tasks if not task.status.state.is_terminal}
    found |= {place.node_id for place in state.attachments.find("network", network.id)}
    return [node for node in state.nodes if node.id in found]


def summary(
    network: Network, members: list[Node], responses: Mapping[NodeId, Response[CountersReport]]
) -> dict[str, Any]:
    """Return the JSON of a network's counters on each node, and why those of others are missing."""
    nodes = []
    missing = []
    for node in sorted(members, key=lambda node: (node.hostname, node.id)):
        answer = responses[node.id].content if node.id in responses else None
        named = {"NodeID": node.id, "Node": node.shown_name}
        counters = answer.counters if answer is not None else None
        if counters is not None:
            ports = counters.ports if network.spec.ingress else {}
            of_node = {"RefusedTunnelPackets": counters.refused_tunnel_packets, "Ports": ports}
            for shown in map(all_members, counters.networks):
                del shown["ID"], shown["Name"]
                nodes.append(named | of_node | shown)
        if reason := _missing(network, node, answer):
            missing.append(named | {"Reason": reason})
    return {"Nodes": nodes, "Missing": missing}


def _missing(network: Network, node: Node, answer: CountersReport | None) -> str:
    if answer is None:
        return why_missing(node, TIMEOUT_S)
    if answer.counters is None:
        return answer.error
    if not answer.counters.networks and not network.spec.ingress:
        return "it has not set up the network yet"
    return ""  # without published ports a node does not need the ingress network
