"""Manages the namespace of one network: its tunnel, its routes, and the links of containers.

`cluster.network.data_plane` has one `Overlay` for each network, and `overlay_plan` computes its
settings. Packets flow while a plan is applied, so nothing is deleted that can stay. What an earlier
process created is used again.
"""

import contextlib
from typing import Final

from msgspec.structs import replace

from cluster.errors import FailedPrecondition, Unavailable
from cluster.model.networks.encryption import USER_SPACE
from cluster.model.networks.ipv6 import Ipv6Subnet
from cluster.model.networks.network import MIN_IPV6_MTU
from cluster.network import device_names, held_tasks, source_guard
from cluster.network.encryption import wireguard
from cluster.network.kernel import namespaces
from cluster.network.kernel.netlink import KernelChanges, Netlink
from cluster.network.overlay_plan import OverlayPlan, Tunnel, difference, local_link, reachable

DEFAULT_MTU_BYTES: Final = 1500
MERGE_WAIT_NS: Final = 100_000
"""How long a tunnel holds a TCP segment to merge it with the next, unless it has the PSH flag.
`wireguard-go` hands packets over one by one, so the kernel would merge none."""

ROUTER_SYSCTLS: dict[tuple[str, ...], int] = {
    ("net", "ipv4", "conf", "all", "rp_filter"): 0,
    ("net", "ipv4", "conf", "default", "rp_filter"): 0,
    ("net", "ipv4", "conf", "all", "send_redirects"): 0,
    ("net", "ipv4", "conf", "default", "send_redirects"): 0,
    ("net", "ipv6", "conf", "default", "disable_ipv6"): 1,
}

_LARGEST_PACKET_BYTES: Final = 65535  # of IP; the MTU of a loopback device is larger


def tunnel_end(host: Netlink, address: str, wanted_mtu: int = 0) -> tuple[str, int]:
    """Return the address from which this node's tunnels send, and their MTU in bytes.

    Other nodes send to `address`; with 1:1 NAT it is on another machine. An MTU of the host's link
    above 1500 bytes is used only as far as `wanted_mtu` needs it, because the path to other nodes
    may carry less.
    """
    source = address
    size = host.mtu_at(address) if address else None
    if address and size is None:  # no link of this host has the address
        own = host.source_address_to(address)
        if own:
            source = own
            size = host.mtu_at(own)
    overhead = (
        device_names.VXLAN_OVERHEAD_V6_BYTES
        if ":" in source
        else device_names.VXLAN_OVERHEAD_V4_BYTES
    )
    largest = max(DEFAULT_MTU_BYTES, wanted_mtu + overhead)
    return source, min(size or DEFAULT_MTU_BYTES, largest, _LARGEST_PACKET_BYTES) - overhead


def with_ipv6(device: str) -> dict[tuple[str, ...], int]:
    """Return the kernel parameters that turn IPv6 on for a device, without a link-local address."""
    return {
        ("net", "ipv6", "conf", device, "addr_gen_mode"): 1,
        ("net", "ipv6", "conf", device, "disable_ipv6"): 0,
    }


class Overlay:
    """The namespace of one network, for the network thread only."""

    def __init__(self, host: Netlink, network_id: str, underlay: Netlink | None = None) -> None:
        """Open the namespace, and create it if it does not exist.

        The tunnel sends and receives in the namespace of `underlay`, by default the host's.
        """
        self.name = device_names.namespace_name(network_id)
        self._host = host
        self.underlay = underlay
        if not namespaces.exists(self.name):
            namespaces.create(self.name)
        self._changes = KernelChanges(self.name)
        self.netlink = Netlink(self.name)
        self._applied: OverlayPlan | None = None
        self._tunnel: Tunnel | None = None
        self._ipv6: Ipv6Subnet | None = None
        self._held: frozenset[str] | None = None  # None: not known, as after a restart
        self.mtu = 0
        namespaces.write_sysctls(self.name, ROUTER_SYSCTLS)
        self.netlink.set_up("lo")

    def apply(
        self,
        plan: OverlayPlan,
        tunnel: Tunnel,
        *,
        strict: bool,
        ipv6: Ipv6Subnet | None = None,
        is_partial: bool = False,
    ) -> None:
        """Apply a plan; `ipv6` is that of its network.

        With `strict`, packets from the tunnel are dropped if their source is not routed through it.
        With `is_partial` the plan may lack containers, so nothing is removed from their links.
        """
        self._ensure_tunnel(tunnel, strict=strict)
        if self._applied is None or ipv6 != self._ipv6:
            self._set_forwarding(ipv6, strict=strict)
            self._set_links_up()
            self._applied = self.netlink.read(with_ipv6=bool(ipv6 or self._ipv6))
            self._ipv6 = ipv6
        plan = reachable(plan, tunnel)
        if plan != self._applied:
            add, remove = difference(self._applied, plan)
            kept = set(filter(local_link, remove)) if is_partial else set()
            self._applied = None  # until the change has succeeded
            self.netlink.apply(add, [setting for setting in remove if setting not in kept])
            self._applied = plan | kept

    def hold(self, addresses: frozenset[str]) -> None:
        """Drop the tunnel's packets to and from these addresses, and no others."""
        if addresses != self._held:
            held_tasks.load(self.name, addresses)
            self._held = addresses

    def invalidate(self) -> None:
        """Compare the next plan with the kernel's state instead of the last plan."""
        self._applied = None
        self._tunnel = None
        self._held = None

    def verify(self) -> bool:
        """Return whether the namespace is unchanged; if not, invalidate the last plan."""
        if not self._changes.poll() and self._has_tables():
            return True
        self.invalidate()
        return False

    def _has_tables(self) -> bool:
        if self._held and not held_tasks.exists(self.name):
            return False
        return self._ipv6 is None or source_guard.exists(self.name)

    def _set_links_up(self) -> None:
        for name, link in self.netlink.links().items():
            if not link.is_up and (
                name == device_names.TUNNEL or device_names.is_router_link(name)
            ):
                self.netlink.set_up(name)

    def _ensure_tunnel(self, wanted: Tunnel, *, strict: bool) -> None:
        if wanted == self._tunnel:
            return
        found = self.netlink.tunnel()
        if found is None or replace(found, mtu=wanted.mtu) != wanted:
            self._applied = None
            self.netlink.delete_link(device_names.TUNNEL)
            (self.underlay or self._host).add_tunnel(wanted, self.netlink)
        elif found != wanted:
            self.netlink.set_up(device_names.TUNNEL, mtu=wanted.mtu)
        key = ("net", "ipv4", "conf", device_names.TUNNEL, "rp_filter")
        namespaces.write_sysctls(self.name, {key: int(strict)})
        if self.underlay is not None and wireguard.implementation() == USER_SPACE:
            with contextlib.suppress(OSError):  # then it is only slower
                namespaces.write_device_setting(
                    self.name, device_names.TUNNEL, "gro_flush_timeout", MERGE_WAIT_NS
                )
        self._tunnel = wanted
        self.mtu = wanted.mtu

    def _set_forwarding(self, ipv6: Ipv6Subnet | None, *, strict: bool) -> None:
        """Let the namespace forward the IP versions of the network, and no other."""
        values: dict[tuple[str, ...], int] = {
            ("net", "ipv4", "ip_forward"): int(ipv6 is None or not ipv6.is_alone)
        }
        if ipv6 is not None:
            if self.mtu < MIN_IPV6_MTU:
                raise FailedPrecondition(
                    f"IPv6 needs an MTU of {MIN_IPV6_MTU} bytes, and the tunnels of this node "
                    f"carry {self.mtu}: raise the MTU of the host's link, encrypt the network, or "
                    "leave enable_ipv6 out"
                )
            if not source_guard.exists(self.name):
                source_guard.load(self.name, strict=strict)
            values |= with_ipv6("lo") | with_ipv6(device_names.TUNNEL)
            values |= {("net", "ipv6", "conf", "all", "forwarding"): 1}
        namespaces.write_sysctls(self.name, values)

    # ---- containers

    def attach(self, endpoint_id: str, *, has_ipv6: bool = False) -> str:
        """Create a container's link and return the name of its end in the host's namespace.

        The engine moves that end into the container. The next plan brings the link's routes.

        Raises:
            Unavailable: the network could not be created on this node yet.
        """
        if not self.mtu or (has_ipv6 and self._ipv6 is None):
            raise Unavailable(f"network {self.name} could not be created on this node yet")
        name = device_names.container_link(endpoint_id)
        peer = device_names.router_link(endpoint_id)
        self.detach(endpoint_id)
        self._host.add_veth_pair(name, peer, self.name, self.mtu, peer_mac=device_names.ROUTER_MAC)
        namespaces.write_sysctls(
            self.name,
            {
                ("net", "ipv4", "conf", peer, "proxy_arp"): 1,
                ("net", "ipv4", "conf", peer, "rp_filter"): 1,
                ("net", "ipv4", "neigh", peer, "proxy_delay"): 0,
            },
        )
        self.netlink.set_up(peer)
        if has_ipv6:
            namespaces.write_sysctls(self.name, with_ipv6(peer))
        return name

    def detach(self, endpoint_id: str) -> None:
        """Remove both ends of a container's link, if they exist."""
        self.delete_link(device_names.router_link(endpoint_id))
        self._host.delete_link(device_names.container_link(endpoint_id))

    def delete_link(self, name: str) -> None:
        """Remove a link of the namespace with its settings, if it exists."""
        self.netlink.delete_link(name)
        if self._applied is not None:
            self._applied -= {setting for setting in self._applied if local_link(setting) == name}

    def close(self) -> None:
        """Close all sockets and leave the namespace in place."""
        self._changes.close()
        self.netlink.close()

    def remove(self) -> None:
        """Remove the namespace with everything in it."""
        self.netlink.delete_link(
            device_names.TUNNEL
        )  # first, so that a new device can have the VNI
        self.close()
        namespaces.remove(self.name)
