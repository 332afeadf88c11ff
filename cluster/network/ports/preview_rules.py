"""Renders the nftables chain that keeps the tasks of previews from ports with allowed sources.

`ingress_rules` has the chain in the ingress namespace, through which these tasks reach the outside.
Only there do their packets still have the task's address: other nodes see that of this node.

The chain refuses a guarded port at the addresses of the nodes. Any other address may be a server
outside that uses the same port number, or a further address of a node. So such a packet passes with
`PREVIEW_DSCP` in its header, and `port_guard_rules` refuses it if it arrives at a node.

The rules compare with literals, as a packet can find a replaced set empty.
"""

from typing import Final, NamedTuple

from cluster.model.networks.network_view import IngressView, NodeView
from cluster.network.device_names import TABLE

PREVIEW_DSCP: Final = 3
"""A code point of the pool for local use (RFC 2474, section 6), in the class of default traffic."""

CHAIN: Final = "previews"
_PORTS: Final = "previews_ports"
_NODES: Final = "previews_nodes"


class PreviewRules(NamedTuple):
    """The addresses of previews' tasks on this node, the guarded ports, the nodes' addresses."""

    tasks: tuple[str, ...] = ()
    ports: tuple[tuple[str, int], ...] = ()
    nodes: tuple[str, ...] = ()


def plan_previews(ingress: IngressView, view: NodeView) -> PreviewRules:
    """Return the input of the rules, which is empty without previews or without guarded ports."""
    if not ingress.guarded_ports:
        return PreviewRules()
    own = (task for task in ingress.network.tasks if task.node_index == view.own_index)
    tasks = tuple(task.address for task in own if task.is_of_preview)
    if not tasks:
        return PreviewRules()
    nodes = tuple(node.address for node in view.nodes if ":" not in node.address)
    return PreviewRules(tasks, ingress.guarded_ports, nodes)


def change_previews(have: PreviewRules, wanted: PreviewRules) -> list[str]:
    """Return the commands that replace the rules of `CHAIN`, if they differ."""
    if have == wanted:
        return []
    chains = {
        _NODES: [
            *(f"ip daddr {address} reject" for address in wanted.nodes),
            f"ip dscp set {PREVIEW_DSCP}",
        ],
        _PORTS: [f"{protocol} dport {port} goto {_NODES}" for protocol, port in wanted.ports],
        CHAIN: [f"ip saddr {task} ct direction original goto {_PORTS}" for task in wanted.tasks],
    }
    lines = []
    for name, rules in chains.items():
        lines += [f"add chain ip {TABLE} {name}", f"flush chain ip {TABLE} {name}"]
        lines += [f"add rule ip {TABLE} {name} {rule}" for rule in rules]
    return lines
