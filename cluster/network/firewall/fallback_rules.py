"""Keeps containers connected, and forwarding closed, while the engine's iptables rules are lost.

A firewall that is reloaded often removes the rules of all other programs, and the engine adds its
own again only when it restarts. Until then the *fallback rules* do their main job: they let
containers on the engine's bridges open connections, and masquerade these. They do not replace the
rules of the ports that the engine publishes. `cluster.network.netd_process` has one
`FallbackRules`, and asks the engine for it.

This module matches text of iptables.
"""

import re
import socket
from collections.abc import Iterator, Sequence
from typing import Final

from cluster.network.device_names import GATEWAY_BRIDGE
from cluster.network.engine_listing import Bridge
from cluster.network.firewall.host_firewall import (
    chain_rules,
    change_rules,
    forward_chain,
    remove_chain,
)
from cluster.network.firewall.port_chains import FALLBACK_CHAIN, UPLINK_RULES
from cluster.runtime.log import log
from stack.engine_api.user_chain import USER_CHAIN

_CALLERS: Final = {"filter": "FORWARD", "nat": "POSTROUTING"}
"""The chain that jumps to the fallback rules, in each table."""

_MASQUERADED: Final = re.compile(r"(?m)^-A POSTROUTING -s \S+ ! -o (\S+) -j (?:MASQUERADE|SNAT)")
_DEVICE: Final = re.compile(r"\w[\w.-]{0,14}", re.ASCII)  # any other name could change a rule


class FallbackRules:
    """The fallback rules of this host, for the network thread only.

    Methods raise `Unavailable` if iptables refuses a change.
    """

    def __init__(self) -> None:
        self.engine_uses_iptables = False
        """Whether the engine has had rules, which tells lost rules from rules that never were."""
        self._was_closed = False  # whether the policy of FORWARD was DROP before a loss
        self._applied: dict[str, list[str]] = {}

    def verify(self) -> bool:
        """Restore the policy of FORWARD after a flush; return whether `follow_engine` is due."""
        chain = forward_chain()
        if chain is None:
            return False
        if chain.has_engine_rules or chain.has_fallback:
            self.engine_uses_iptables = True
            self._was_closed = chain.drops
        elif self._was_closed and not chain.drops:
            change_rules("*filter\n:FORWARD DROP [0:0]\nCOMMIT\n")
        if chain.has_fallback or not chain.has_engine_rules:
            return self.engine_uses_iptables
        # A firewall may load a saved copy of the engine's rules, from before this bridge existed.
        has_bridge = any(name == GATEWAY_BRIDGE for _, name in socket.if_nameindex())
        return has_bridge and _lacks_masquerading()

    def follow_engine(self, backend: str, bridges: Sequence[Bridge]) -> bool:
        """Add or remove the rules, as a running engine needs them; return whether they changed."""
        chain = forward_chain()
        if chain is None:
            return False
        if backend.startswith("nftables"):
            self.engine_uses_iptables = self._was_closed = False
        must_masquerade = any(one.device == GATEWAY_BRIDGE and one.masqueraded for one in bridges)
        is_lost = not chain.has_engine_rules or (must_masquerade and _lacks_masquerading())
        if is_lost and self.engine_uses_iptables:
            return self._apply([one for one in bridges if _DEVICE.fullmatch(one.device)])
        if chain.has_fallback:
            remove_fallback_rules()
            log.info("removed the fallback rules: the engine has its own rules again")
        return chain.has_fallback

    def _apply(self, bridges: Sequence[Bridge]) -> bool:
        has_user_chain = chain_rules("filter", USER_CHAIN) is not None
        wanted = {
            "filter": list(_filter_rules(bridges, has_user_chain=has_user_chain)),
            "nat": list(_nat_rules(bridges)),
        }
        lines = []
        for table, caller in _CALLERS.items():
            listing = chain_rules(table, caller) or ""
            has_jump = f"-A {caller} -j {FALLBACK_CHAIN}" in listing.splitlines()
            if has_jump and wanted == self._applied:
                continue
            lines += [f"*{table}", f":{FALLBACK_CHAIN} - [0:0]"]  # this empties the chain
            lines += [f"-A {FALLBACK_CHAIN} {rule}" for rule in wanted[table]]
            if not has_jump:
                lines.append(f"-I {caller} -j {FALLBACK_CHAIN}")
            lines.append("COMMIT")
        if lines:
            change_rules("".join(f"{line}\n" for line in lines))
            self._applied = wanted
            log.warning("loaded fallback rules: the engine has lost its iptables rules")
        return bool(lines)


def remove_fallback_rules() -> None:
    """Remove the rules, if the host has them."""
    for table, caller in reversed(_CALLERS.items()):  # the jump in FORWARD shows that any are left
        remove_chain(table, FALLBACK_CHAIN, caller)


def _lacks_masquerading() -> bool:
    listing = chain_rules("nat", "POSTROUTING")
    return listing is not None and GATEWAY_BRIDGE not in _MASQUERADED.findall(listing)


def _filter_rules(bridges: Sequence[Bridge], *, has_user_chain: bool) -> Iterator[str]:
    if has_user_chain:  # the owner's restrictions go first, as with the engine's rules
        yield f"-j {USER_CHAIN}"
    yield from UPLINK_RULES
    for bridge in bridges:
        device = bridge.device
        if bridge.connects_members:
            yield f"-i {device} -o {device} -j ACCEPT"
        yield f"-o {device} -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT"
        yield f"-o {device} -j RETURN"  # so that no bridge's way out leads into another bridge
    for bridge in bridges:
        if not bridge.is_internal:
            yield f"-i {bridge.device} -j ACCEPT"


def _nat_rules(bridges: Sequence[Bridge]) -> Iterator[str]:
    for bridge in bridges:
        for subnet in bridge.masqueraded:
            yield f"-s {subnet} ! -o {bridge.device} -j MASQUERADE"
