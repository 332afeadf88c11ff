"""Publishes the ports of the cluster and of this node's containers, with nftables and conntrack.

`cluster.network.data_plane` has one `Ingress` while the node has an ingress network. The host is
connected to that network's namespace by the uplink, a veth pair; the rules on both sides come from
`cluster.network.ports.ingress_rules`. IPv6 clients come through `cluster.network.ports.port_relay`.

A guard is a set of rules that refuses a port to all but its allowed sources (`port_guards`).
"""

import socket
from collections.abc import Collection, Mapping
from contextlib import suppress

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.model.networks.network_view import IngressView, NodeView
from cluster.model.networks.port_guard import PortGuard
from cluster.network.balancing.balancer_rules import without_table
from cluster.network.balancing.half_open_connections import HalfOpenConnections
from cluster.network.device_names import (
    TABLE,
    UPLINK_HOST,
    UPLINK_HOST_ADDRESS,
    UPLINK_INSIDE,
    UPLINK_INSIDE_ADDRESS,
    UPLINK_PREFIX,
)
from cluster.network.engine_endpoint import EngineEndpoint
from cluster.network.firewall.host_firewall import (
    USUAL_BRIDGES,
    HostFirewall,
    engine_bridges,
    remove_port_rules,
)
from cluster.network.kernel import namespaces
from cluster.network.kernel.conntrack import Connection, Conntrack, keep_half_closed
from cluster.network.kernel.netlink import Netlink
from cluster.network.kernel.nftables import Nftables, RulesError
from cluster.network.overlay import Overlay
from cluster.network.ports import ingress_rules
from cluster.network.ports.port_guards import PortGuards
from cluster.network.ports.port_relay import PortRelay, Target
from cluster.network.ports.port_reservations import PortReservations
from cluster.system.open_files import file_limit
from stack.engine_api.extensions import EVERY_ADDRESS

UPLINK_MAC = "02:4e:ff:00:00:02"
UPLINK_MTU_BYTES = 65535
"""At least that of any link of the host, so that no packet is too large for the uplink."""
_SHARE_OF_OPEN_FILES = 0.5
"""The sockets of published ports may take this share of the process's open files."""
UDP = socket.IPPROTO_UDP
PROTOCOLS = {"tcp": socket.IPPROTO_TCP, "udp": UDP}


class Ingress:
    """The published ports of this node, for the network thread only."""

    def __init__(
        self, host: Netlink, host_rules: Nftables, overlay: Overlay, network_id: str
    ) -> None:
        """Open the namespace of the ingress network, whose overlay exists already."""
        self.network_id = network_id
        self._host = host
        self._host_rules = host_rules
        self._overlay = overlay
        self._reservations = PortReservations()
        self._listeners = PortReservations(version=6)
        self._relay: PortRelay | None = None
        self._applied6: str | None = None  # "" while no task has an IPv6 address
        self._rules = Nftables(overlay.name)
        with namespaces.inside(overlay.name):
            self._conntrack = Conntrack()
        self.half_open = HalfOpenConnections(self._conntrack)
        self._host_conntrack = Conntrack()
        self._published: set[tuple[int, int]] | None = None  # protocol and port
        if host.index(UPLINK_HOST) is None and not host_rules.has_table("ip", TABLE):
            # no earlier process has published ports, so the slow listing is not needed
            self._published = set()
        self._is_taking_over = self._published is None
        self._retired: set[tuple[int, int]] = set()  # not published any more, but possibly in use
        self._applied: ingress_rules.IngressRules | None = None
        self._applied_host: str | None = None
        self._disguises = False
        self._bridges = USUAL_BRIDGES
        self._changes = 0
        self.firewall = HostFirewall()
        self._port_problems: list[str] = []

    @property
    def problems(self) -> list[str]:
        """Why ports are not published on this node, one line for each."""
        return [*self._port_problems, *filter(None, [self.firewall.problem])]

    @property
    def is_outdated(self) -> bool:
        """Whether `apply` has work without a new view: rules to load, or ports to try again."""
        return self._applied is None or self._applied_host is None or bool(self._port_problems)

    def _ensure_uplink(self) -> None:
        """Create the uplink between the host and the namespace, unless it exists."""
        inside = self._overlay.netlink
        name = self._overlay.name
        if self._host.index(UPLINK_HOST) is None or inside.index(UPLINK_INSIDE) is None:
            self._host.delete_link(UPLINK_HOST)
            inside.delete_link(UPLINK_INSIDE)
            self._host.add_veth_pair(
                UPLINK_HOST, UPLINK_INSIDE, name, UPLINK_MTU_BYTES, peer_mac=UPLINK_MAC
            )
            self._overlay.invalidate()  # the routes over the old link are gone
            self._applied = None  # and so is the chain of its device
        self._host.add_address(UPLINK_HOST, UPLINK_HOST_ADDRESS, UPLINK_PREFIX)
        self._host.set_up(UPLINK_HOST, mtu=UPLINK_MTU_BYTES)
        inside.add_address(UPLINK_INSIDE, UPLINK_INSIDE_ADDRESS, UPLINK_PREFIX)
        inside.set_up(UPLINK_INSIDE, mtu=UPLINK_MTU_BYTES)
        namespaces.write_sysctls(name, {("net", "ipv4", "conf", UPLINK_INSIDE, "rp_filter"): 0})
        namespaces.write_sysctls("", {("net", "ipv4", "conf", UPLINK_HOST, "route_localnet"): 1})
        self.firewall.ensure_forwarding()

    def apply(
        self,
        ingress: IngressView,
        view: NodeView,
        host_mode: Mapping[str, ingress_rules.PortRule],
        guards: PortGuards,
    ) -> None:
        """Apply a view to the rules and the reserved ports.

        `host_mode` are the ports that only this node publishes, for its own containers.
        """
        ports, unserved = ingress_rules.plan_ports(ingress, host_mode, view.own_index)
        surplus = ingress_rules.beyond_share(ports, int(file_limit() * _SHARE_OF_OPEN_FILES))
        ports = {key: rule for key, rule in ports.items() if key not in surplus}
        unavailable = self._reservations.reserve(ports)
        self._port_problems = [*unserved, *sorted(set(surplus.values())), *unavailable.values()]
        wanted = ingress_rules.plan_rules(
            ingress, view, {key: rule for key, rule in ports.items() if key not in unavailable}
        )
        # A guard must be loaded before its port is published. It must not close an IPv6 port on
        # which another program listens.
        guarded = {key: rule for key, rule in wanted.ports.items() if rule.allow}
        without_ipv6 = self._listeners.check(guarded)
        self._port_problems += without_ipv6.values()
        needed = [_guard(rule, has_ipv6=key not in without_ipv6) for key, rule in guarded.items()]
        guards.follow(view, filter(None, needed), keeps_old=True)
        has_changed = self._applied is None or self._applied.ports != wanted.ports
        self._load_namespace_rules(wanted, view.own_index)
        self._load_host_rules(wanted.ports)
        may_be_stale = self.half_open.follow(ingress.network.tasks) or has_changed
        if may_be_stale:
            self._delete_stale(ingress, wanted.ports)
        self._delete_unpublished(wanted.ports, has_ended=may_be_stale)
        self._apply_ipv6(ingress, wanted, without_ipv6)
        guards.follow(view, filter(None, needed))

    def _load_namespace_rules(self, wanted: ingress_rules.IngressRules, own_index: int) -> None:
        """Load the whole table of the ingress namespace, or only what has changed in it."""
        self._changes += 1
        turn = f"{own_index} {self._changes}"
        if self._applied is None:
            self._rules.run(ingress_rules.render_ingress(wanted, turn))
            keep_half_closed(self._overlay.name)
            keep_half_closed("")
            # Without the family netdev, the same rule in the table above applies.
            with suppress(RulesError):
                self._rules.run(ingress_rules.render_uplink())
        elif text := ingress_rules.render_ingress_change(self._applied, wanted, turn):
            self._applied = None  # until the change has succeeded
            self._rules.run(text)
        self._applied = wanted

    def _load_host_rules(self, ports: Mapping[str, ingress_rules.PortRule]) -> None:
        """Load the host's table if it has changed, which is rare: it does not depend on tasks."""
        disguises = self.firewall.has_owners_rules
        text = ingress_rules.render_host(ports, self._bridges, disguises=disguises)
        if self._applied_host != text:
            self._host_rules.run(text)
            self._applied_host = text
            self._disguises = disguises
            self._delete_early_flows(ports)

    def verify(self) -> None:
        """Create or restore the uplink, and check the rules; `apply` loads those that are gone."""
        self._ensure_uplink()
        self._rules.drop_cache()
        if not self._rules.has_table("ip", TABLE):
            self._applied = None
        if self._applied6 and not self._rules.has_table("ip6", TABLE):
            self._applied = self._applied6 = None
        before = self._bridges
        self._bridges = engine_bridges()
        if before != self._bridges or not self._host_rules.has_table("ip", TABLE):
            self._applied_host = None
        if self._is_taking_over:
            # The table that 0.7.0 has left has no disguise, and the owner's rules could drop
            # what they mean to let in. So `apply` replaces it before they begin to count.
            self._is_taking_over = False
            return
        self.firewall.verify()
        if self._disguises != self.firewall.has_owners_rules:
            self._applied_host = None

    def disguised_ports(self) -> dict[str, int] | None:
        """Return the ports that the host's rules see, by "8080/tcp"; None without a disguise."""
        if self._applied is None or not self._disguises:
            return None
        rules = self._applied.ports.values()
        return {f"{rule.published_port}/{rule.protocol}": rule.target_port for rule in rules}

    def connections(self) -> dict[str, int]:
        """Return the number of connections that entered here for each port, by "8080/tcp"."""
        counted = self._rules.counters("ip", TABLE)
        ports = self._applied.ports if self._applied is not None else {}
        return {
            f"{port.published_port}/{port.protocol}": counted.get(ingress_rules.chain_name(key), 0)
            for key, port in ports.items()
        }

    def close(self) -> None:
        """Close all sockets and leave links and rules in place."""
        if self._relay is not None:
            self._relay.close()
            self._relay = None
        self._listeners.close()
        self._rules.close()
        self._conntrack.close()
        self._host_conntrack.close()
        self._reservations.close()

    def remove(self) -> None:
        """Remove the uplink, the host's rules and connections; `Overlay` removes the namespace."""
        self._host.delete_link(UPLINK_HOST)
        self._host_rules.run(without_table("ip"))
        remove_port_rules()
        self._host_conntrack.delete_if(is_to_uplink)
        self.close()

    def _apply_ipv6(
        self, ingress: IngressView, wanted: ingress_rules.IngressRules, taken: Collection[str]
    ) -> None:
        """Relay IPv6 clients to the ports that have tasks, except for the `taken` ports.

        Nothing listens on the other ports, so their clients are refused.
        """
        network = ingress.network
        text = ingress_rules.render_ingress6(wanted.peers) if network.ipv6 is not None else ""
        if text != self._applied6:
            self._rules.run(text or without_table("ip6"))
            self._applied6 = text
        ports = {
            key: rule for key, rule in wanted.ports.items() if rule.backends and key not in taken
        }
        direct = {task.address: task.address6 for task in network.tasks if text and task.address6}

        with_ipv6 = (rule for rule in ports.values() if not direct.keys().isdisjoint(rule.backends))
        self.firewall.follow_relay([match for rule in with_ipv6 for match in _matches6(rule)])

        def serve() -> None:
            sockets = self._listeners.sockets(ports)
            if sockets and self._relay is None:
                self._relay = PortRelay(self._overlay.name)
            if self._relay is not None:
                targets = {listener: _target(rule, direct) for listener, rule in sockets.items()}
                self._relay.serve(targets, frozenset(direct.values()))

        serve()  # first, as the relay must let go of the sockets that are closed
        self._port_problems += self._listeners.reserve(ports).values()
        serve()

    def _delete_early_flows(self, ports: Mapping[str, ingress_rules.PortRule]) -> None:
        """Delete UDP flows that began before their port was published, so that they are routed."""
        published = {rule.published_port for rule in ports.values() if rule.protocol == "udp"}
        if published:
            own = self._host.addresses()
            self._host_conntrack.delete_if(lambda flow: is_unpublished(flow, published, own))

    def _delete_stale(
        self, ingress: IngressView, ports: Mapping[str, ingress_rules.PortRule]
    ) -> None:
        """Delete connections to tasks that ended, and UDP flows that must lead elsewhere now."""
        own = {*ingress.node_addresses.values(), ingress.own_address}
        vips = {one.vip for one in ingress.network.services} if ingress.proxy_id else set()

        def is_stale(connection: Connection) -> bool:
            task = connection.reply_source
            if connection.destination in vips:
                return task not in vips and self.half_open.has_ended(task)
            if connection.destination != UPLINK_INSIDE_ADDRESS or task in own:
                return False
            if connection.protocol == UDP and is_misdirected(connection, ports):
                return True
            return task != UPLINK_INSIDE_ADDRESS and self.half_open.has_ended(task)

        self._conntrack.delete_if(is_stale)

    def _delete_unpublished(
        self, ports: Mapping[str, ingress_rules.PortRule], *, has_ended: bool
    ) -> None:
        """Delete the host's entries of connections to ports that are not published any more.

        The entries of a port stay while a task still serves a connection to it. `has_ended` says
        that a task may have ended, so that such ports are checked again.
        """
        published = {(PROTOCOLS[p.protocol], p.published_port) for p in ports.values()}
        before = self._published
        if before is None:  # ports that an earlier process published
            known = self._host_conntrack.connections() if self._host_conntrack.count() else []
            before = {_port_of(connection) for connection in known if is_to_uplink(connection)}
        removed = before - published
        self._published = published
        self._retired = (self._retired | removed) - published
        if not self._retired or not (removed or has_ended):
            return
        in_use = {
            _port_of(c)
            for c in self._conntrack.connections()
            if c.destination == UPLINK_INSIDE_ADDRESS and not is_to_uplink(c)
        }
        unused = self._retired - in_use
        self._host_conntrack.delete_if(lambda c: is_to_uplink(c) and _port_of(c) in unused)
        self._retired -= unused


def _guard(rule: ingress_rules.PortRule, *, has_ipv6: bool) -> PortGuard | None:
    """Return the guard of a port, None if the port is published on no usable address."""
    addresses = [one or EVERY_ADDRESS[0] for one in rule.addresses(4)]
    addresses += [one or "::" for one in rule.addresses(6) if has_ipv6]
    if not addresses:
        return None
    return PortGuard(
        protocol=rule.protocol,
        port=rule.published_port,
        allow=rule.allow,
        addresses=tuple(addresses),
    )


def _matches6(rule: ingress_rules.PortRule) -> list[str]:
    """Return the matches for a port's IPv6 clients, in the words in which ip6tables lists them."""
    port = f"-p {rule.protocol} -m {rule.protocol} --dport {rule.published_port}"
    return [f"-d {address}/128 {port}" if address else port for address in rule.addresses(6)]


def _target(rule: ingress_rules.PortRule, direct: Mapping[str, str]) -> Target:
    """Return where the relay sends a port's clients; `direct` maps tasks' IPv4 to IPv6."""
    tasks = tuple(direct.get(address, "") for address in rule.backends) if direct else ()
    tasks = tasks if rule.keeps_source and any(tasks) else ()
    return Target(rule.published_port, rule.target_port, tasks, rule.stack, bool(rule.allow))


def is_to_uplink(connection: Connection) -> bool:
    """Whether the host sends a connection to the ingress namespace."""
    return connection.reply_source == UPLINK_INSIDE_ADDRESS


def is_misdirected(flow: Connection, ports: Mapping[str, ingress_rules.PortRule]) -> bool:
    """Whether a UDP flow leads to an address that is not a backend of its published port.

    A flow has no end, so a client could stay with the wrong task forever, or without one if there
    was none at first.
    """
    rule = ports.get(f"udp_{flow.destination_port}")
    return rule is None or flow.reply_source not in rule.backends


def is_unpublished(flow: Connection, published: Collection[int], own: Collection[str]) -> bool:
    """Whether a flow of the host to a published UDP port is not redirected, as it began before.

    Flows to addresses other than the host's `own` only pass through it.
    """
    is_published = flow.protocol == UDP and flow.destination_port in published
    return is_published and flow.destination in own and flow.reply_source == flow.destination


def _port_of(connection: Connection) -> tuple[int, int]:
    return connection.protocol, connection.destination_port


def host_mode_ports(endpoints: Mapping[str, EngineEndpoint]) -> dict[str, ingress_rules.PortRule]:
    """Return the ports that containers publish on this node only.

    The engine publishes the ports of containers whose gateway is its own bridge. Where the gateway
    leads to the ingress network, the ports must be published here.

    Raises:
        InvalidArgument: a port is of a kind that only the engine's bridge can publish.
    """
    gateways = {
        endpoint.sandbox: endpoint.ingress_address or endpoint.address
        for endpoint in endpoints.values()
        if endpoint.is_gateway and endpoint.sandbox
    }
    rules: dict[str, ingress_rules.PortRule] = {}
    for endpoint in endpoints.values():
        if endpoint.sandbox not in gateways:
            continue
        for port in endpoint.ports:
            if port.protocol not in {"tcp", "udp"} or not port.published_port:
                raise InvalidArgument(
                    f"port {port.target_port}/{port.protocol or '?'} in host mode needs tcp or udp "
                    "and a fixed published port, as the service also has ingress ports"
                )
            rule = ingress_rules.PortRule(
                protocol=port.protocol,
                published_port=port.published_port,
                target_port=port.target_port,
                host_ips=(port.host_ip,) if port.host_ip else (),
                backends=(gateways[endpoint.sandbox],),
            )
            known = rules.get(rule.key)
            if known is not None:  # the engine has one binding for each address
                is_all = not known.host_ips or not rule.host_ips
                addresses = () if is_all else tuple(sorted({*known.host_ips, *rule.host_ips}))
                rule = replace(rule, host_ips=addresses)
            rules[rule.key] = rule
    return rules
