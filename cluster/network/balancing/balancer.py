"""Balances connections to the virtual addresses of one network, with nftables and conntrack.

`cluster.network.data_plane` has one `Balancer` for each IP version of a network; the rules come
from `balancer_rules`. A change replaces rules in one transaction. Existing connections
do not depend on the rules, since the kernel remembers their backend: a draining task keeps its
connections, and those to a removed task are deleted from conntrack.

A view is the manager's description of a network for this node. The `turn` is a text that differs by
node and with each change, from which a new round-robin gets its starting point.
"""

import socket
from collections.abc import Collection
from typing import NamedTuple

from cluster.model.networks.network_view import NetworkView, TaskEndpoint
from cluster.network.balancing import balancer_rules
from cluster.network.balancing.half_open_connections import HalfOpenConnections
from cluster.network.device_names import TABLE
from cluster.network.kernel import namespaces
from cluster.network.kernel.conntrack import ESTABLISHED, Connection, Conntrack, keep_half_closed
from cluster.network.kernel.nftables import Nftables


class OpenConnection(NamedTuple):
    """A connection of a task that has left the view."""

    task: TaskEndpoint
    flow: Connection


class Balancer:
    """The balancing of one IP version of a network, for the network thread only."""

    def __init__(self, namespace: str, family: str) -> None:
        self._namespace = namespace
        self._family = family
        self._nftables = Nftables(namespace)
        with namespaces.inside(namespace):
            self._conntrack = Conntrack(socket.AF_INET6 if family == "ip6" else socket.AF_INET)
        self.half_open = HalfOpenConnections(self._conntrack)
        self._applied: balancer_rules.Balancing | None = None
        self._changes = 0

    def apply(self, network: NetworkView, own_index: int) -> list[OpenConnection]:
        """Apply one IP version of a network's view, then delete connections to removed tasks.

        Returns:
            The TCP connections that removed tasks of other nodes have left open.
        """
        wanted = balancer_rules.plan_balancing(network, own_index)
        added = vips_of(wanted) - vips_of(self._applied or balancer_rules.Balancing())
        self._changes += 1
        turn = f"{own_index} {self._changes}"
        if self._applied is None:
            if wanted.needs_table or self._nftables.has_table(self._family, TABLE):
                self._nftables.run(balancer_rules.render_table(wanted, network.gateway, turn))
                keep_half_closed(self._namespace)
                self._applied = wanted
                vips = {service.vip for service in network.services}  # the counter starts anew
                vips.update(wanted.redirected)
                self._conntrack.delete_if(lambda flow: was_refused(flow, vips))
        elif text := balancer_rules.render_change(self._applied, wanted, turn, self._family):
            self._applied = None  # until the change has succeeded
            self._nftables.run(text)
            self._applied = wanted
        # Listing connections is slow, as the kernel walks through those of all namespaces. So it is
        # skipped if the counter shows that no datagram was sent to an unserved address.
        if added and self._nftables.counter(self._family, TABLE, balancer_rules.UNSERVED):
            self._conntrack.delete_if(lambda flow: was_refused(flow, added))
        return self._forget_removed(network, own_index)

    def verify(self) -> bool:
        """Return whether the rules still exist; if not, the next `apply` loads them again."""
        self._nftables.drop_cache()
        if self._applied is None or self._nftables.has_table(self._family, TABLE):
            return True
        self._applied = None
        return False

    def connections(self) -> dict[str, int]:
        """Return the number of connections to each service with tasks, by its ID."""
        counted = self._nftables.counters(self._family, TABLE)
        chains = self._applied.chains if self._applied is not None else {}
        return {name.removeprefix(balancer_rules.SERVICE): counted.get(name, 0) for name in chains}

    def close(self) -> None:
        """Close all sockets and leave the rules in place."""
        self._nftables.close()
        self._conntrack.close()

    def _forget_removed(self, network: NetworkView, own_index: int) -> list[OpenConnection]:
        before = self.half_open.tasks
        if not self.half_open.follow(network.tasks) or not self._conntrack.count():
            return []
        lost = {
            address: task
            for address, task in before.items()
            if task.node_index != own_index and self.half_open.has_ended(address)
        }
        left_open: list[OpenConnection] = []
        for flow in self._conntrack.connections():
            ends = (flow.client, flow.reply_source) if flow.state == ESTABLISHED else ()
            left_open += (OpenConnection(lost[end], flow) for end in ends if end in lost)
            if self._is_stale(flow):
                self._conntrack.delete(flow)
        return left_open

    def _is_stale(self, connection: Connection) -> bool:
        """Whether a connection is one of a task that ended, or a UDP flow to one that is ending."""
        task = connection.reply_source
        if not self.half_open.handed_on.isdisjoint((task, connection.client)):
            return True
        if task == connection.destination:
            return False
        is_udp = connection.protocol == socket.IPPROTO_UDP
        return self.half_open.has_ended(task) or (is_udp and not self.half_open.is_serving(task))


def vips_of(balancing: balancer_rules.Balancing) -> frozenset[str]:
    """Return the virtual addresses that have backends, and the addresses that act as such."""
    vips = (vip for chain in balancing.chains.values() for _, vip in chain.entries)
    return frozenset((*vips, *balancing.redirected))


def was_refused(flow: Connection, vips: Collection[str]) -> bool:
    """Whether a UDP flow leads to a virtual address itself, as it had no backend at first.

    The kernel keeps such a flow for as long as the client continues to send.
    """
    is_udp = flow.protocol == socket.IPPROTO_UDP
    return is_udp and flow.reply_source == flow.destination and flow.destination in vips
