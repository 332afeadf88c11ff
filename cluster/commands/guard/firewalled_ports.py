"""Finds the new ports that would be open to everybody, although a host's firewall closes them.

Connections to a published port are forwarded, and never meet the rules of ufw or firewalld. Only
the nodes know these rules. So the API's store asks them about the `new_ports` of a transaction
(`cluster.api.guarded_store`), and adds the losses of `firewalled_ports` to those of `guard`.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.commands.stack_revisions import has_services
from cluster.model.ids import NodeId
from cluster.model.messages.closed_ports import FEATURE, PortsOrder, PortsReport
from cluster.model.nodes.node import Node
from cluster.model.services.endpoint import PortConfig
from cluster.model.services.service import Service, ServiceSpec, numbers_of
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.store.change import Change, Deleted
from cluster.store.proxy import is_proxy
from cluster.store.state import ClusterState, port_key
from stack.engine_api.database_ports import PortNumbers, is_labelled_public
from stack.engine_api.extensions import port_settings_of
from stack.engine_api.losses import Loss
from stack.engine_api.proxy import HTTP_PORT, HTTPS_PORT
from stack.engine_api.wording import name_some

_OPENING: Final = {
    "ufw": "ufw allow {port}",
    "firewalld": "firewall-cmd --permanent --add-port {port}; firewall-cmd --reload",
    "iptables": "iptables -I INPUT -p {protocol} --dport {number} -j ACCEPT",
}
_NAMED_NODES: Final = 3


class NewPort(NamedTuple):
    """A port, such as "8080/tcp"; `name` is its number in the files, as ``--accept`` takes it."""

    key: str
    name: str
    service: str
    stack: str


def new_ports(before: ClusterState, changes: Iterable[Change]) -> list[NewPort]:
    """Return the ports that changes publish anew, without saying who may reach them.

    The ports of web sites and of the reverse proxy are meant to be public.
    """
    written = {one.item.id: one.item for one in changes if not isinstance(one, Deleted)}
    ports: list[NewPort] = []
    for item in written.values():
        if isinstance(item, Service) and not is_proxy(item.spec):
            ports += _unchosen_ports(item.spec, item.endpoint.ports)
        elif isinstance(item, Task) and item.one_off is not None and item.id not in before.tasks:
            ports += _unchosen_ports(item.service_spec, item.service_spec.ports)
    return [port for port in ports if not _is_published(before, port)]


def answering_nodes(state: ClusterState) -> list[Node]:
    """Return the nodes that can be asked about their firewall."""
    return [node for node in state.nodes if node.status.state == "ready" and node.offers(FEATURE)]


def order_for(state: ClusterState, ports: Sequence[NewPort]) -> PortsOrder:
    """Return the question about the new ports of a request, which all belong to one stack."""
    stack = ports[0].stack
    keys = tuple(dict.fromkeys(port.key for port in ports))
    return PortsOrder(ports=keys, project=stack, is_new_stack=not has_services(state, stack))


def firewalled_ports(
    state: ClusterState, ports: Iterable[NewPort], reports: Mapping[NodeId, PortsReport]
) -> Iterator[Loss]:
    """Yield a loss for each port that some node's firewall closes, unless Compose has served it."""
    served = {key for report in reports.values() for key in report.served}
    for port in ports:
        closing: dict[str, list[str]] = {}  # the names of the nodes with each kind of firewall
        for node_id, report in reports.items():
            node = state.node(node_id)
            if node is not None and port.key in report.closed:
                closing.setdefault(report.closed[port.key], []).append(node.shown_name)
        if closing and port.key not in served:
            number = port.key.partition("/")[0]
            yield Loss("port", port.name, _refusal(port, closing), (number, port.key))


def opening_rule(firewall: str, port: str) -> str:
    """Return how to open a port, such as "8080/tcp", in a kind of firewall."""
    number, _, protocol = port.partition("/")
    rule = _OPENING.get(firewall, "open {port} in the firewall")
    return rule.format(port=port, number=number, protocol=protocol)


def _unchosen_ports(spec: ServiceSpec, published: Sequence[PortConfig]) -> Iterator[NewPort]:
    """Yield the ports that have no address and no allowed sources, and are not labelled public."""
    if not published:
        return
    chosen = {numbers_of(one) for one in port_settings_of(spec.labels) if one.host_ips}
    named = frozenset(spec.ports)
    for port in published:
        # In mode host, an engine may choose the number when it starts the container.
        if port.published_port in {0, HTTP_PORT, HTTPS_PORT}:
            continue
        written = port if port in named else replace(port, published_port=0)
        numbers = PortNumbers(*numbers_of(written))
        if numbers not in chosen and not is_labelled_public(numbers, spec.labels):
            yield NewPort(port_key(port), numbers.name, spec.name, stack_of(spec.labels))


def _is_published(state: ClusterState, port: NewPort) -> bool:
    """Whether the port's stack publishes it, or the reverse proxy, which hands ports to sites."""
    holders = state.services.find("port", port.key) + state.services.find("host port", port.key)
    return any(stack_of(one.spec.labels) == port.stack or is_proxy(one.spec) for one in holders)


def _refusal(port: NewPort, closing: Mapping[str, list[str]]) -> str:
    firewalls = sorted(closing)
    rules = (
        f"on {name_some(sorted(closing[one]), _NAMED_NODES)}: {opening_rule(one, port.key)}"
        for one in firewalls
    )
    return (
        f"port {port.key} of {port.service} would be open to everybody, as published ports bypass"
        f" {' and '.join(firewalls)}: give it x-allow, or an address such as 127.0.0.1; if it"
        f" should be public, add the rule {'; and '.join(rules)}"
    )
