"""Finds what outsiders can reach: ports that bypass a firewall, and unencrypted networks; pure.

The module `cluster` puts the published ports into the orders for nodes. Each node compares them
with its firewall (`cluster.network.firewall.firewall_bypass`).
"""

from collections.abc import Iterator, Mapping
from ipaddress import ip_address
from typing import Final, NamedTuple

from cluster.commands.guard.firewalled_ports import opening_rule
from cluster.dispatcher.published_ports import published_ports
from cluster.model.ids import NodeId, ServiceId
from cluster.model.messages.diagnosis import BypassedFirewall, Finding, OpenPort, Severity, finding
from cluster.model.services.service import numbers_of
from cluster.model.stack import stack_of
from cluster.store.encryption import why_excluded, why_plain
from cluster.store.state import ClusterState
from stack.engine_api.extensions import port_settings_of
from stack.engine_api.wording import name_some

_NAMED_NODES: Final = 3
_NAMED_NETWORKS: Final = 5
_ENCRYPT = "create them again with the option 'encrypted': see docs/reference/networking.md"


class _Bypass(NamedTuple):
    """A port of a service, such as "80/tcp", that is open although a firewall closes it."""

    service: str
    port: str
    firewall: str


def open_ports(state: ClusterState) -> dict[NodeId, dict[OpenPort, ServiceId]]:
    """Return the ports without allowed sources that each node publishes, with their services."""
    everywhere = {}
    for published in published_ports(state):
        if not published.allow:
            port = OpenPort(
                protocol=published.protocol,
                port=published.published_port,
                addresses=published.bound_to,
            )
            everywhere[port] = published.service_id
    return {node.id: everywhere | dict(_in_host_mode(state, node.id)) for node in state.nodes}


def firewall_findings(
    state: ClusterState, reports: Mapping[NodeId, tuple[BypassedFirewall, ...]]
) -> Iterator[Finding]:
    """Yield one finding for each port and kind of firewall, however many nodes report it."""
    if not any(reports.values()):
        return
    found: dict[_Bypass, dict[NodeId, set[str]]] = {}  # with the address families on each node
    for node_id, ports in open_ports(state).items():
        services = {(port.protocol, port.port): service for port, service in ports.items()}
        for report in reports.get(node_id, ()):
            service_id = services.get((report.protocol, report.port), ServiceId(""))
            if service := state.service(service_id):
                bypass = _Bypass(
                    service.spec.name, f"{report.port}/{report.protocol}", report.firewall
                )
                found.setdefault(bypass, {}).setdefault(node_id, set()).add(report.family)
    for (name, port, firewall), families in found.items():
        nodes = (node for node in state.nodes if node.id in families)
        first, *others = sorted(nodes, key=lambda node: (node.shown_name, node.id))
        also = name_some((other.shown_name for other in others), _NAMED_NODES)
        over = " and ".join(sorted(set().union(*families.values())))
        opening = opening_rule(firewall, port)
        text = f"port {port} of {name} is open to everybody over {over}, although {firewall}"
        text += " closes it"
        if also:
            text += f"; also on {also}"
        remedy = (
            "close it to outsiders and previews with 'x-allow: cluster' at the port; if it should"
            f" be public: {opening}"
        )
        problem = finding("warning", "firewall.bypassed", first, text, remedy)
        yield problem.about(services=[name], key=f"{name} {port}")


def _in_host_mode(state: ClusterState, node_id: NodeId) -> Iterator[tuple[OpenPort, ServiceId]]:
    """Yield the ports without allowed sources that tasks publish on their own node."""
    for task in state.tasks.find("node", node_id):
        if not task.status.ports or not task.is_wanted:
            continue
        settings = {
            numbers_of(setting): setting for setting in port_settings_of(task.service_labels)
        }
        networks = (state.network(attachment.network_id) for attachment in task.networks)
        is_routed = any(network is not None and network.spec.ingress for network in networks)
        for port in task.status.ports:
            target, number, protocol = numbers_of(port)
            # The compose file may have left the choice of the number to the node.
            setting = settings.get((target, number, protocol)) or settings.get(
                (target, 0, protocol)
            )
            if setting is None or not setting.allow:
                addresses = setting.addresses if setting is not None else ()
                opened = OpenPort(
                    protocol=protocol, port=number, addresses=addresses, is_routed=is_routed
                )
                yield opened, task.service_id


def encryption_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield the findings; a node that cannot encrypt is an error if published ports need that."""
    plain = []
    for network in state.networks:
        if problem := why_plain(network, state):
            text, remedy = problem
            found = finding("warning", "encryption.plain", None, text, remedy)
            yield found.about(stack=stack_of(network.spec.labels), key=network.spec.name)
        elif not network.is_encrypted:
            plain.append(network.spec.name)
    if plain and len(state.nodes) > 1:
        yield _plain_networks(state, name_some(sorted(plain), _NAMED_NETWORKS))
    yield from _excluded_nodes(state)


def _plain_networks(state: ClusterState, names: str) -> Finding:
    """Return the finding about networks whose traffic is readable between the nodes.

    Between private addresses it is a note: a VPN may encrypt there, and the remedy needs downtime.
    """
    addresses = (ip_address(node.status.addr) for node in state.nodes if node.status.addr)
    if any(address.is_global for address in addresses):
        text = f"networks are not encrypted between public addresses: {names}"
        return finding("warning", "encryption.public", None, text, _ENCRYPT)
    text = f"networks are not encrypted, so the nodes' private network can read them: {names}"
    return finding("note", "encryption.private", None, text, _ENCRYPT)


def _excluded_nodes(state: ClusterState) -> Iterator[Finding]:
    """Yield the nodes that cannot join the encrypted networks, if there are any."""
    encrypted = [network for network in state.networks if network.is_encrypted]
    if not encrypted:
        return
    severity: Severity = "warning"
    consequence = "gets no tasks of encrypted networks"
    if any(network.spec.ingress for network in encrypted):
        severity = "error"
        consequence += ", and publishes no ports"
    for node in state.nodes:
        problem = why_excluded(node) if node.status.state == "ready" else None
        if problem:
            reason, remedy = problem
            text = f"{reason}: it {consequence}"
            yield finding(severity, "encryption.excluded", node, text, remedy)
