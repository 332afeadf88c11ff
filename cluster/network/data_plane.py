"""Makes the kernel of this node match its stored networks, for the network thread only.

`node_network` has the one `DataPlane`, and changes the stored state, which this module only reads.
At the start of ``stack-netd``, `reconcile` restores the networks of the stored view. From then on
`verify` checks them at intervals, and `probe_paths` finds out which nodes can be reached
(`cluster.network.paths`).

- Each network is changed by itself. If one fails, the problem is returned and the next `reconcile`
  retries it; the others are not affected.
- No link or namespace is removed as orphaned before a view and the engine's endpoints are known.

After a `reconcile` without problems the kernel holds, for each network of the view, a namespace
with a tunnel to the other nodes, routes to all containers, and the rules of virtual addresses
(`overlay`, `balancer`). For published ports there are the uplink between the host and the ingress
namespace, and rules in both (`ingress`), and links from there to the networks whose containers have
ports or domains (`ingress_link`). One more table on the host, which every member has, accepts
tunnel packets from nodes of the cluster only. The tunnels of encrypted networks run through
WireGuard (`underlay`). `close` leaves all of this in place, so containers stay connected while
`stack-netd` restarts.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from cluster.errors import NotFound, Unavailable
from cluster.model.messages.diagnosis import DiagnosisOrder
from cluster.model.messages.network_counters import NodeCounters
from cluster.model.networks.encryption import (
    ENCRYPTION_OVERHEAD_BYTES,
    NodeKey,
    is_encrypted,
    vxlan_id,
)
from cluster.model.networks.network_view import IngressView, NetworkView, NodeView, by_family
from cluster.network import held_tasks
from cluster.network.balancing.balancer import Balancer
from cluster.network.balancing.balancer_rules import without_table
from cluster.network.closed_connections import ClosedConnections
from cluster.network.device_names import TABLE, TO_INGRESS, TUNNEL, router_link
from cluster.network.encryption import underlay_plan
from cluster.network.encryption.underlay import Underlay
from cluster.network.engine_endpoint import EngineEndpoint
from cluster.network.firewall.firewall_check import findings, read_host_rules
from cluster.network.firewall.host_firewall import HostFirewall
from cluster.network.ingress_links import link_plan
from cluster.network.ingress_links.ingress_link import IngressLink
from cluster.network.kernel import namespaces
from cluster.network.kernel.netlink import Netlink
from cluster.network.kernel.nftables import Nftables
from cluster.network.kernel_counters import network_counters
from cluster.network.local_routes import plan_containers, plan_vacant, with_local
from cluster.network.orphans import describe_orphans, find_orphans
from cluster.network.overlay import Overlay, tunnel_end
from cluster.network.overlay_plan import OverlayPlan, plan_ingress, plan_overlay, plan_tunnel
from cluster.network.paths.dead_connections import DeadConnections
from cluster.network.paths.usable_view import usable_view
from cluster.network.paths.watch import PathWatch, TunnelEnd
from cluster.network.ports.ingress import Ingress, host_mode_ports
from cluster.network.ports.ingress_rules import REFUSED, render_tunnel_filter
from cluster.network.ports.port_guards import PortGuards
from cluster.network.probe import ProbeNetwork
from cluster.network.stored_state import StoredState
from cluster.runtime.log import log

HOST: Final = "host"
"""The key of problems that concern the whole node."""

_UNDERLAY: Final = "wireguard"


class DataPlane:
    """The namespaces, tunnels and rules of one node."""

    def __init__(self, directory: Path, stored: Callable[[], StoredState]) -> None:
        """Change nothing in the kernel yet; `stored` returns the newest state."""
        self._stored = stored
        self._host = Netlink()
        self._host_rules = Nftables()
        self.underlay = Underlay(self._host, directory)
        self.guards = PortGuards(directory, self._host_rules)
        self._overlays: dict[str, Overlay] = {}
        self._balancers: dict[tuple[str, str], Balancer] = {}  # by network ID and family
        self._ingress: Ingress | None = None
        self._links: dict[str, IngressLink] = {}  # by network ID
        self._closed_connections = ClosedConnections()
        self._dead_connections = DeadConnections()
        self.watch = PathWatch(self._host)
        self.usable_view = self._state.view  # with the backends that this node reaches
        if self._state.view is not None:
            self.watch.choose_paths(self._state.view)
        self._tunnel_filter: str | None = None  # None: not known yet, as after a restart
        self._probes: list[ProbeNetwork] = []
        self._probes_encryption = False
        self._problems: dict[str, str] = {}
        self._surroundings: object = None  # what the plans of all networks depend on
        # By network ID, what was last applied without a problem. An equal network is skipped until
        # `_surroundings` changes.
        self._last_applied: dict[str, object] = {}

    def reconcile(self) -> dict[str, str]:
        """Apply the stored view and return the problems by network ID, or `HOST`."""
        stored = self._state.view
        if stored is None:
            return {}
        self._problems = {}
        self._attempt(HOST, lambda: self._apply_tunnel_filter(stored))
        source, mtu = tunnel_end(self._host, stored.own_address)
        self.usable_view = usable_view(stored, self.watch.seen)
        view = replace(self.usable_view, own_address=source)
        surroundings = (
            replace(view, networks=(), ingress=None, revision=0),
            mtu,
            self._state.is_partial,
        )
        if surroundings != self._surroundings:
            self._surroundings = surroundings
            self._last_applied.clear()
        encrypted: list[str] = [network.id for network in underlay_plan.encrypted_networks(view)]
        needs_underlay = bool(encrypted) or self._probes_encryption
        ends = {False: TunnelEnd(view, mtu)}  # by whether the tunnels are encrypted
        if needs_underlay:
            ends[True] = TunnelEnd(underlay_plan.inner_view(view), mtu - ENCRYPTION_OVERHEAD_BYTES)
            self._attempt(
                _UNDERLAY, lambda: self.underlay.apply(underlay_plan.plan_underlay(view, mtu))
            )
        self._apply_networks(view, ends)
        self._attempt(HOST, lambda: self._apply_watch(view, ends))
        if problem := self._problems.pop(_UNDERLAY, ""):
            self._problems.update(dict.fromkeys(encrypted or [HOST], problem))
        if not needs_underlay:
            self._attempt(HOST, self.underlay.remove)
        return dict(self._problems)

    def verify(self, *, thoroughly: bool) -> dict[str, str]:
        """Restore what other programs have removed; return the problems as `reconcile` does.

        With `thoroughly`, routes and addresses are checked too, and orphaned links and namespaces
        removed. That takes some milliseconds for each network with changes.
        """
        self._attempt(HOST, self.guards.verify)
        if thoroughly:
            self.watch.verify()
            for network_id, link in self._links.items():
                self._attempt(network_id, link.verify)
            for network_id, overlay in self._overlays.items():
                if not overlay.verify():
                    self._last_applied.pop(network_id, None)
        for (network_id, _), balancer in self._balancers.items():
            if not balancer.verify():
                self._last_applied.pop(network_id, None)
        if self._tunnel_filter and not self._host_rules.has_table("inet", TABLE):
            self._tunnel_filter = None
        problems = self.reconcile()
        if self._ingress is not None:
            self._attempt(HOST, self._ingress.verify)
            if self._ingress.is_outdated:
                problems = self.reconcile()
        self._closed_connections.shorten_in(self._visited_namespaces())
        if thoroughly and self._is_complete:
            self._remove_orphans()
        self._host_rules.drop_cache()
        return problems

    def probe_paths(self) -> bool:
        """Run a round of probes, and act on it; return whether `usable_view` may have changed."""
        self.poll_half_open()  # clients that still call a backend which was left out get another
        before = self.watch.seen
        self.watch.run_round()
        has_changed = self.watch.seen != before
        if has_changed:
            self.reconcile()
        if self.usable_view is not None:
            self._dead_connections.end_due(self.usable_view)
        return has_changed

    def set_key(self, key: NodeKey) -> None:
        """Store a key for WireGuard and use it at once; errors as of `Underlay.set_key`."""
        self.underlay.set_key(key)
        self.reconcile()

    def poll_half_open(self) -> frozenset[tuple[str, str]]:
        """Return network and address of withdrawn tasks with half-open connections."""
        trackers = [(key, balancer.half_open) for (key, _), balancer in self._balancers.items()]
        if self._ingress is not None:
            trackers.append((self._ingress.network_id, self._ingress.half_open))
        return frozenset((key, address) for key, one in trackers for address in one.poll())

    @property
    def is_reconciled(self) -> bool:
        """Whether there is nothing to retry."""
        return not self._problems and not (self._ingress and self._ingress.problems)

    @property
    def firewall(self) -> HostFirewall | None:
        """The host's firewall, None while the node publishes no ports."""
        return self._ingress.firewall if self._ingress is not None else None

    def close(self) -> None:
        """Close all sockets and leave the data plane in place, except for a diagnosis's probes."""
        self._remove_probes()
        for overlay in self._overlays.values():
            overlay.close()
        for link in self._links.values():
            link.close()
        for balancer in self._balancers.values():
            balancer.close()
        if self._ingress is not None:
            self._ingress.close()
        self.watch.close()
        self.underlay.close()
        self._host_rules.close()
        self._host.close()

    # ---- links of containers

    def overlay(self, network_id: str) -> Overlay:
        """Return the namespace of a network, or raise `NotFound`."""
        found = self._overlays.get(network_id)
        if found is None:
            raise NotFound(
                f"network {network_id} is not on this node: no task here uses it, or the node's"
                " agent has not sent it yet"
            )
        return found

    def has_link(self, endpoint_id: str, endpoint: EngineEndpoint) -> bool:
        """Whether the kernel has the link of a container."""
        overlay = self._overlays.get(endpoint.network_id)
        return overlay is not None and overlay.netlink.index(router_link(endpoint_id)) is not None

    def connect(self, endpoint: EngineEndpoint) -> None:
        """Lead traffic to a container whose link has just been made and stored.

        Raises:
            Unavailable: visitors would not reach the container.
        """
        overlay = self.overlay(endpoint.network_id)
        self._last_applied.pop(endpoint.network_id, None)  # a repeated call has made a new link
        problems = self.reconcile()
        for translation in link_plan.translations_of(endpoint):
            if endpoint.network_id not in self._links or overlay.netlink.index(TO_INGRESS) is None:
                reason = problems.get(endpoint.network_id, "it is not on this node")
                raise Unavailable(f"cannot link the container to the ingress network: {reason}")
            self._links[endpoint.network_id].forget_connections(translation)
        if endpoint.is_gateway and self._ingress is not None:
            self._attempt(HOST, self._ingress.firewall.accept_ports)

    def detach(self, endpoint_id: str, endpoint: EngineEndpoint) -> None:
        """Remove a container's link, if it has one."""
        if (overlay := self._overlays.get(endpoint.network_id)) is not None:
            overlay.detach(endpoint_id)

    # ---- diagnosis

    def status(self) -> dict[str, Any]:
        """Return the networks with their links and endpoints, and all problems."""
        view = self._state.view
        return {
            "revision": view.revision if view else 0,
            "problems": dict(self._problems),
            "ports": list(self._ingress.problems) if self._ingress else [],
            "networks": [self._network_status(i) for i in sorted(self._overlays)],
        }

    def counters(self) -> NodeCounters:
        """Return all counters since the rules were loaded and the links were created."""
        return NodeCounters(
            networks=tuple(
                network_counters(self._state.network(i), overlay, self._balancers_of(i).values())
                for i, overlay in sorted(self._overlays.items())
            ),
            ports=self._ingress.connections() if self._ingress else {},
            refused_tunnel_packets=self._host_rules.counters("inet", TABLE).get(REFUSED, 0),
        )

    def open_probe(self, order: DiagnosisOrder) -> list[ProbeNetwork]:
        """Create the probe networks, which `close_probe` removes: a plain one, then an encrypted.

        Only one diagnosis may have them at a time.
        """
        assert not self._probes
        source, mtu = tunnel_end(self._host, order.own_address)
        order = replace(order, own_address=source)
        try:
            self._probes.append(ProbeNetwork(self._host, order, mtu))
            if order.has_encryption:
                self._probes_encryption = True
                self.reconcile()
                inner_order = underlay_plan.inner_order(order)
                inner_mtu = mtu - ENCRYPTION_OVERHEAD_BYTES
                probe = ProbeNetwork(self._host, inner_order, inner_mtu, self.underlay.open())
                self._probes.append(probe)
        except BaseException:
            self.close_probe()
            raise
        return list(self._probes)

    def close_probe(self) -> None:
        """Remove the probe networks, and WireGuard if only they have used it."""
        self._remove_probes()
        if self._probes_encryption:
            self._probes_encryption = False
            self.reconcile()

    def disguised_ports(self) -> dict[str, int] | None:
        """Return the ports that the host's rules see, as `Ingress.disguised_ports`."""
        return self._ingress.disguised_ports() if self._ingress is not None else None

    def check_firewall(self, backend: str) -> tuple[str, ...]:
        """Return likely problems of the host's firewall, as `firewall_check.findings`."""
        return tuple(findings(read_host_rules(self._host_rules, backend)))

    def orphans(self) -> tuple[str, ...]:
        """Describe orphaned links, namespaces and connections."""
        if not self._is_complete:
            return ()
        return describe_orphans(*self._find_orphans(), has_uplink=self._ingress is not None)

    # ---- internal

    @property
    def _state(self) -> StoredState:
        return self._stored()

    @property
    def _is_complete(self) -> bool:
        """Whether the view and all endpoints are known, so that anything else is orphaned."""
        return self._state.view is not None and not self._state.is_partial

    def _apply_networks(self, view: NodeView, ends: dict[bool, TunnelEnd]) -> None:
        """Apply the view's changed networks, its ingress and its guards; remove other networks."""
        joined = self._state.joined_by_network()
        ingress = view.ingress
        endpoints = self._state.endpoints
        holders = link_plan.ingress_holders(endpoints, ingress.network.id) if ingress else {}
        linked = link_plan.plan_translations(holders.values())
        for network in view.networks:
            end = ends[is_encrypted(network.vni)]
            translations = linked.get(network.id, [])
            self._attempt(network.id, partial(self._apply_link, network, ingress, translations))
            local = plan_containers(network, joined.get(network.id, {}))
            local |= link_plan.routes_to_ingress(translations)
            self._attempt(network.id, partial(self._apply_network, network, local, end))
        if ingress is not None:
            end = ends[is_encrypted(ingress.network.vni)]
            inside = {key: one for key, one in holders.items() if not one.ingress_address}
            local = plan_containers(ingress.network, inside)
            local |= link_plan.routes_to_routers(linked)
            self._attempt(
                ingress.network.id, partial(self._apply_ingress, ingress, local, view, end)
            )
        elif self._ingress is not None:
            self._ingress.remove()
            self._ingress = None
        self._attempt(HOST, lambda: self.guards.follow(view, None if ingress else ()))
        for network_id in self._overlays.keys() - {network.id for network in view.all_networks}:
            self._attempt(network_id, partial(self._remove_network, network_id))

    def _apply_watch(self, view: NodeView, ends: dict[bool, TunnelEnd]) -> None:
        """Keep a probe network for each kind of tunnel that leads to other nodes."""
        has_others = any(node.index != view.own_index and node.is_watched for node in view.nodes)
        kinds = {is_encrypted(network.vni) for network in view.all_networks if has_others}
        underlay = self.underlay.open() if any(kinds) else None
        self.watch.apply({kind: ends[kind] for kind in kinds}, underlay)

    def _apply_link(
        self,
        network: NetworkView,
        ingress: IngressView | None,
        translations: list[link_plan.Translation],
    ) -> None:
        """Link a network to the ingress network for as long as a container needs that."""
        router = self._overlays.get(network.id) or self._ensure_overlay(network)
        if network.id not in self._links:
            if not translations and router.netlink.index(TO_INGRESS) is None:
                return
            self._links[network.id] = IngressLink(network.id, router)
        link = self._links[network.id]
        if ingress is not None and translations:
            other_end = self._ensure_overlay(ingress.network)
            if link.apply(other_end, translations, is_partial=self._state.is_partial):
                self._last_applied.pop(network.id, None)
                self._last_applied.pop(ingress.network.id, None)
        elif not self._state.is_partial:
            link.remove()
            del self._links[network.id]

    def _apply_network(self, network: NetworkView, local: OverlayPlan, end: TunnelEnd) -> None:
        wanted = network, local
        if self._last_applied.get(network.id) == wanted:
            return
        self._last_applied.pop(network.id, None)
        overlay = self._ensure_overlay(network)
        tunnel = plan_tunnel(network, end.view, end.mtu)
        plan = with_local(plan_overlay(network, end.view), local)
        is_partial = self._state.is_partial
        plan |= plan_vacant(network, end.view.own_index, local, is_partial=is_partial)
        overlay.apply(plan, tunnel, strict=True, ipv6=network.ipv6, is_partial=is_partial)
        overlay.hold(held_tasks.addresses_in(network))
        for of_family in by_family(network):
            family = "ip6" if ":" in of_family.gateway else "ip"
            if (network.id, family) not in self._balancers:
                self._balancers[network.id, family] = Balancer(overlay.name, family)
            balancer = self._balancers[network.id, family]
            if left_open := balancer.apply(of_family, end.view.own_index):
                endpoints = self._state.joined_by_network().get(network.id, {}).values()
                self._dead_connections.add(left_open, endpoints, self.watch.seen.long_silent)
        self._last_applied[network.id] = wanted

    def _apply_ingress(
        self, ingress: IngressView, local: OverlayPlan, view: NodeView, end: TunnelEnd
    ) -> None:
        host_mode = host_mode_ports(self._state.endpoints)
        is_current = self._ingress is not None and not self._ingress.is_outdated
        if is_current and self._last_applied.get(ingress.network.id) == (ingress, host_mode, local):
            return
        self._last_applied.pop(ingress.network.id, None)
        overlay = self._ensure_overlay(ingress.network)
        if self._ingress is not None and self._ingress.network_id != ingress.network.id:
            self._ingress.remove()  # the network was replaced by a new one
            self._ingress = None
        if self._ingress is None:
            self._ingress = Ingress(self._host, self._host_rules, overlay, ingress.network.id)
            self._ingress.verify()
        tunnel = plan_tunnel(ingress.network, end.view, end.mtu)
        plan = with_local(plan_ingress(ingress, end.view), local)
        is_partial = self._state.is_partial
        overlay.apply(plan, tunnel, strict=False, ipv6=ingress.network.ipv6, is_partial=is_partial)
        overlay.hold(held_tasks.addresses_in(ingress.network))
        # Clients of published ports use the nodes' own addresses, not those inside WireGuard.
        self._ingress.apply(ingress, view, host_mode, self.guards)
        self._last_applied[ingress.network.id] = ingress, host_mode, local

    def _ensure_overlay(self, network: NetworkView) -> Overlay:
        found = self._overlays.get(network.id)
        if found is None:
            found = self._overlays[network.id] = Overlay(self._host, network.id)
        # A rollback may bring a removed network back encrypted, and this node may still have it.
        found.underlay = self.underlay.open() if is_encrypted(network.vni) else None
        return found

    def _apply_tunnel_filter(self, view: NodeView) -> None:
        text = render_tunnel_filter(view) if view.own_index else ""  # none without a cluster
        if text != self._tunnel_filter:
            self._host_rules.run(text or without_table("inet"))
            self._tunnel_filter = text

    def _attempt(self, key: str, act: Callable[[], object]) -> None:
        """Run `act`, and record its failure as the problem of a network's ID or of `HOST`."""
        try:
            act()
        except Exception as error:  # noqa: BLE001 - it must not stop the other networks
            if key not in self._problems:
                log.warning("cannot apply a network", network=key, error=str(error))
            self._problems[key] = str(error) or type(error).__name__
            if key in self._overlays:
                self._overlays[key].invalidate()

    def _remove_network(self, network_id: str) -> None:
        overlay = self._overlays.pop(network_id)
        self._last_applied.pop(network_id, None)
        for key in self._balancers_of(network_id):
            self._balancers.pop(key).close()
        if network_id in self._links:
            self._links.pop(network_id).remove()
        overlay.remove()

    def _remove_probes(self) -> None:
        while self._probes:
            self._probes.pop().remove()

    def _balancers_of(self, network_id: str) -> dict[tuple[str, str], Balancer]:
        return {key: one for key, one in self._balancers.items() if key[0] == network_id}

    def _find_orphans(self) -> tuple[list[tuple[Overlay, str]], list[str]]:
        return find_orphans(self._overlays, self._state.endpoints, is_probing=bool(self._probes))

    def _remove_orphans(self) -> None:
        """Remove orphaned links and namespaces, as after calls that the engine has lost."""
        links, spaces = self._find_orphans()
        for overlay, name in links:
            log.info("removed an orphaned link", link=name, namespace=overlay.name)
            overlay.netlink.delete_link(name)
        for name in spaces:
            log.info("removed an orphaned namespace", namespace=name)
            namespaces.remove(name)

    def _visited_namespaces(self) -> set[str]:
        """Return the namespaces of the networks, and of the containers with ports or domains."""
        joined = (endpoint for endpoint in self._state.endpoints.values() if endpoint.is_joined)
        of_containers = {endpoint.sandbox for endpoint in joined if endpoint.is_gateway}
        return of_containers | {overlay.name for overlay in self._overlays.values()}

    def _network_status(self, network_id: str) -> dict[str, Any]:
        network = self._state.network(network_id)
        overlay = self._overlays[network_id]
        links = overlay.netlink.links()
        tunnel = links.get(TUNNEL)
        mine = {k: e for k, e in self._state.endpoints.items() if e.network_id == network_id}
        return {
            "id": network_id,
            "name": network.name,
            "namespace": overlay.name,
            "vni": vxlan_id(network.vni),
            "encrypted": is_encrypted(network.vni),
            "mtu": overlay.mtu,
            "problem": self._problems.get(network_id, ""),
            "tunnel": msgspec.to_builtins(tunnel) if tunnel else None,
            "endpoints": [
                {
                    "id": endpoint_id,
                    "address": endpoint.address,
                    "joined": endpoint.is_joined,
                    "link": msgspec.to_builtins(links.get(router_link(endpoint_id))),
                }
                for endpoint_id, endpoint in sorted(mine.items())
            ],
        }
