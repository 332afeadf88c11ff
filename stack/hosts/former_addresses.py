"""Closes the firewalls of the nodes to hosts that are no nodes any more, over SSH.

`stack.hosts.adding` has opened them. `stack.hosts.removal` closes them to hosts that it reaches.
"""

from collections.abc import Collection

from stack.engine.client import EngineClient
from stack.engine.payloads import node_name
from stack.errors import StackError
from stack.hosts.destination import address_of
from stack.hosts.fleet import Fleet
from stack.hosts.host import Host
from stack.hosts.steps import step


def close_firewalls(
    client: EngineClient, fleet: Fleet, addresses: Collection[str], *, expects_rules: bool = True
) -> list[Host]:
    """Remove the rules for these addresses on all nodes, and return the nodes' hosts.

    With `expects_rules`, a host that has no rules for an address says so.

    Raises:
        StackError: an address is that of a node, so nothing was changed; or no login to some nodes
            is known, and the others are done.
    """
    nodes = client.nodes()
    for node in nodes:
        if address_of(node) in addresses:
            raise StackError(
                f"{address_of(node)} is the address of node {node_name(node)}, which needs its"
                " ports: remove the node first, with 'stack node rm'"
            )

    def close(host: Host) -> None:
        opened = step(host, "opened_addresses").split()
        for address in addresses:
            if address in opened:
                step(host, "close_firewall", address)
                host.say(f"closed the cluster's ports to {address}")
            elif expects_rules:
                host.say(f"has no rules of 'stack node add' for {address}")

    destinations = fleet.locate(client, nodes)
    hosts = fleet.connect(destinations.values())
    fleet.each(hosts, close)
    if unknown := [node_name(node) for node in nodes if node["ID"] not in destinations]:
        raise StackError(
            f"no login to {', '.join(unknown)} is known: delete the rules there by hand, or record"
            " a login with 'stack node add USER@HOST' and run this command again"
        )
    return hosts
