"""Finds what outsiders can reach: ports that bypass a firewall, and plain networks; pure.

`diagnosis` puts the ports into its orders. Each node compares them with its firewall
(`cluster.network.firewall_bypass`).
"""

from collections.abc import Iterator, Mapping
from ipaddress import ip_address
from typing import Final

from cluster.dispatcher.network_views import published_ports
from cluster.model.diagnosis import BypassedFirewall, Finding, OpenPort, Severity, finding
from cluster.model.ids import NodeId, ServiceId
from cluster.model.service import numbers_of
from cluster.store.encryption import why_excluded, why_plain
from cluster.store.state import ClusterState
from stack.engine_api.extensions import port_settings_of
from stack.engine_api.wording import name_some

_OPENING: Final = {
    "ufw": "ufw allow {}",
    "firewalld": "firewall-cmd --permanent --add-port {}; firewall-cmd --reload",
}
_NAMED_NODES: Final = 3
_ENCRYPT = "create them again with the option 'encrypted': see docs/operations/networking.md"


def open_ports(state: ClusterState) -> dict[NodeId, dict[OpenPort, ServiceId]]:
    """Return the ports without allowed sources that each node publishes, with their services."""
    everywhere = {
        OpenPort(
            protocol=one.protocol, port=one.published_port, addresses=one.bound_to
        ): one.service_id
        for one in published_ports(state)
        if not one.allow
    }
    return {node.id: everywhere | dict(_in_host_mode(state, node.id)) for node in state.nodes}


def firewall_findings(
    state: ClusterState, reports: Mapping[NodeId, tuple[BypassedFirewall, ...]]
) -> Iterator[Finding]:
    """Yield one finding for each port and kind of firewall, however many nodes report it."""
    if not any(reports.values()):
        return
    found: dict[tuple[str, str, str], dict[NodeId, set[str]]] = {}
    for node_id, ports in open_ports(state).items():
        services = {(port.protocol, port.port): service for port, service in ports.items()}
        for one in reports.get(node_id, ()):
            if service := state.service(services.get((one.protocol, one.port), ServiceId(""))):
                key = service.spec.name, f"{one.port}/{one.protocol}", one.firewall
                found.setdefault(key, {}).setdefault(node_id, set()).add(one.family)
    for (name, port, firewall), families in found.items():
        nodes = (node for node in state.nodes if node.id in families)
        first, *others = sorted(nodes, key=lambda node: (node.shown_name, node.id))
        also = name_some((other.shown_name for other in others), _NAMED_NODES)
        over = " and ".join(sorted(set().union(*families.values())))
        opening = _OPENING.get(firewall, "open {} in the firewall").format(port)
        text = f"port {port} of {name} is open to everybody over {over}, although {firewall}"
        text += f" closes it{also and f'; also on {also}'}"
        remedy = f"close it with 'x-allow: cluster' at the port; if it should be public: {opening}"
        yield finding("warning", "firewall", first, text, remedy)


def _in_host_mode(state: ClusterState, node_id: NodeId) -> Iterator[tuple[OpenPort, ServiceId]]:
    for task in state.tasks.find("node", node_id):
        if not task.status.ports or not task.is_wanted:
            continue
        settings = {numbers_of(one): one for one in port_settings_of(task.service_labels)}
        networks = (state.network(one.network_id) for one in task.networks)
        is_routed = any(network is not None and network.spec.ingress for network in networks)
        for port in task.status.ports:
            target, number, protocol = numbers_of(port)
            said = settings.get((target, number, protocol)) or settings.get((target, 0, protocol))
            if said is None or not said.allow:
                addresses = said.addresses if said is not None else ()
                one = OpenPort(
                    protocol=protocol, port=number, addresses=addresses, is_routed=is_routed
                )
                yield one, task.service_id


def encryption_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the findings; a node that cannot encrypt is an error if published ports need that."""
    for network in state.networks:
        if found := why_plain(network, state):
            yield finding("warning", "encryption", None, *found)
    plain = [n.spec.name for n in state.networks if not (n.is_encrypted or why_plain(n, state))]
    addresses = (ip_address(node.status.addr) for node in state.nodes if node.status.addr)
    if plain and len(state.nodes) > 1 and any(one.is_global for one in addresses):
        text = f"networks are not encrypted between public addresses: {name_some(sorted(plain), 5)}"
        yield finding("warning", "encryption", None, text, _ENCRYPT)
    encrypted = [network for network in state.networks if network.is_encrypted]
    has_ingress = any(network.spec.ingress for network in encrypted)
    lacks = "gets no tasks of encrypted networks" + (", and publishes no ports" * has_ingress)
    for node in state.nodes if encrypted else ():
        if node.status.state == "ready" and (found := why_excluded(node)):
            severity: Severity = "error" if has_ingress else "warning"
            yield finding(severity, "encryption", node, f"{found[0]}: it {lacks}", found[1])
