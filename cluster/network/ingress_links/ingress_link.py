"""Keeps the veth pair and the rules that link a network's router to the ingress namespace.

`cluster.network.data_plane` has one `IngressLink` for each network whose containers need it.
`link_plan` explains the link. Its routes are part of the plans of the two namespaces.
"""

import contextlib
import socket
from collections.abc import Sequence
from typing import Final

from cluster.network.balancing.balancer_rules import without_table
from cluster.network.device_names import TO_INGRESS, link_to_router
from cluster.network.ingress_links.link_plan import LINK_TABLE, Translation, render_rules
from cluster.network.kernel import namespaces
from cluster.network.kernel.conntrack import Connection, Conntrack, keep_half_closed
from cluster.network.kernel.nftables import Nftables, RulesError
from cluster.network.overlay import Overlay, with_ipv6
from cluster.network.ports.ingress import UPLINK_MTU_BYTES

_MAC: Final = "02:4e:ff:00:00:03"
"""Both ends have it, as a device without ARP sends to its own hardware address."""

_FAMILIES: Final = {"ip": socket.AF_INET, "ip6": socket.AF_INET6}


class IngressLink:
    """The link of one network, for the network thread only."""

    def __init__(self, network_id: str, router: Overlay) -> None:
        self._router = router
        self._peer = link_to_router(network_id)
        self._rules = Nftables(router.name)
        self._applied: object = None  # the arguments of the last `apply`
        self._loaded: dict[str, str] = {}  # the commands, by family
        self._listing: dict[str, str] = {}  # what the kernel showed after them

    def apply(
        self, ingress: Overlay, translations: Sequence[Translation], *, is_partial: bool
    ) -> bool:
        """Set the link up, and return whether its devices are new, so that they lack routes."""
        wanted = ingress, translations, is_partial
        if wanted == self._applied:
            return False
        families = {translation.family for translation in translations}
        for family in sorted(families | self._loaded.keys()):  # first, so that no packet slips by
            self._load(family, render_rules(family, translations, is_partial=is_partial))
        is_new = self._ensure_devices(ingress, has_ipv6="ip6" in families)
        self._applied = wanted
        return is_new

    def verify(self) -> None:
        """Restore rules that another program has changed; the next `apply` checks the devices."""
        self._applied = None
        for family in tuple(self._loaded):
            if self._list(family) != self._listing[family]:
                self._load(family, self._loaded.pop(family))
                # A flow that began meanwhile would stay untranslated for as long as it is used.
                with contextlib.closing(self._conntrack(family)) as conntrack:
                    conntrack.delete_if(lambda flow: flow.protocol == socket.IPPROTO_UDP)
        self._rules.drop_cache()

    def forget_connections(self, translation: Translation) -> None:
        """Delete the connections of earlier containers, which keep their former translation."""

        def is_former(connection: Connection) -> bool:
            ends = {connection.client, connection.destination, connection.reply_source}
            is_balanced = connection.destination == translation.own != connection.reply_source
            return not is_balanced and not ends.isdisjoint(translation)

        with contextlib.closing(self._conntrack(translation.family)) as conntrack:
            conntrack.delete_if(is_former)

    def remove(self) -> None:
        """Remove the devices and the rules."""
        self._router.delete_link(TO_INGRESS)
        self._rules.run("".join(without_table(family, LINK_TABLE) for family in _FAMILIES))
        self.close()

    def close(self) -> None:
        """Close the socket and leave the link in place."""
        self._rules.close()

    def _load(self, family: str, commands: str) -> None:
        if self._loaded.get(family) != commands:
            self._rules.run(commands)
            keep_half_closed(self._router.name)
            self._loaded[family] = commands
            self._listing[family] = self._list(family)

    def _list(self, family: str) -> str:
        with contextlib.suppress(RulesError):
            return self._rules.run(f"list table {family} {LINK_TABLE}")
        return ""

    def _ensure_devices(self, ingress: Overlay, *, has_ipv6: bool) -> bool:
        ends = {TO_INGRESS: self._router, self._peer: ingress}
        is_new = any(overlay.netlink.index(device) is None for device, overlay in ends.items())
        if is_new:
            for device, overlay in ends.items():
                overlay.delete_link(device)
            self._router.netlink.add_veth_pair(
                TO_INGRESS, self._peer, ingress.name, UPLINK_MTU_BYTES, peer_mac=_MAC, mac=_MAC
            )
        for device, overlay in ends.items():
            settings = with_ipv6(device) if has_ipv6 else {}
            settings["net", "ipv4", "conf", device, "rp_filter"] = 1
            namespaces.write_sysctls(overlay.name, settings)
            overlay.netlink.set_up(device, has_arp=False)
        return is_new

    def _conntrack(self, family: str) -> Conntrack:
        with namespaces.inside(self._router.name):
            return Conntrack(_FAMILIES[family])
