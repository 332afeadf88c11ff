"""Enables forwarding on the host, and manages the iptables chains that published ports pass.

`cluster.network.ports.ingress` has one `HostFirewall`; `firewall_check` only reads.
`port_chains` decides where ports are accepted, so that the owner's rules judge them first.

When Docker Engine enables IP forwarding, it also sets the policy of the iptables chain FORWARD to
DROP, so that the host does not become an open router. If forwarding is enabled already, it leaves
the policy as it is. `stack-netd` needs forwarding and starts before the engine, so it has to set
the policy itself.

An engine that does not use iptables (but nftables, or no firewall) adds no ACCEPT rules to FORWARD,
and would not have set the policy. There the policy is reset to ACCEPT. For an engine that has
lost its rules, see `fallback_rules`.

This module matches text of iptables.
"""

import re
import shutil
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from cluster.errors import Unavailable
from cluster.network.device_names import ENGINE_BRIDGE, UPLINK_INSIDE_ADDRESS
from cluster.network.firewall.port_chains import (
    FALLBACK_CHAIN,
    LOCAL_CHAIN,
    OWN_CHAIN,
    PORTS_CHAIN,
    plan_forward,
    plan_input,
)
from cluster.runtime.log import log
from stack.engine_api.user_chain import FORMER_RULES, USER_CHAIN, owners_rules

COMMAND_TIMEOUT_S: Final = 10
FORWARDING: Final = Path("/proc/sys/net/ipv4/ip_forward")

ENGINE_CHAINS: Final = frozenset({"DOCKER-FORWARD", "DOCKER-ISOLATION-STAGE-1"})
"""One of them is in FORWARD if the engine uses iptables; the first from release 28 on."""

USUAL_BRIDGES: Final = {"docker0": True, "br-*": True}
_BRIDGE_RULE: Final = re.compile(r"(?m)-o (\S+) -j DOCKER$|^-A DOCKER-I.* -o (\S+) -j DROP$")

_OUTPUT_RULE: Final = f"-d {UPLINK_INSIDE_ADDRESS}/32 -j ACCEPT"
"""Accepts the host's own connections to published ports; OUTPUT does not see their new device."""

_LINK_LOCAL_RULE: Final = "-A OUTPUT -d 169.254.0.0/16 "
"""Begins a rule that guards a provider's services, as at Oracle Cloud, and meets the uplink too."""

DROP_POLICY: Final = f"""\
*filter
:FORWARD DROP [0:0]
:{OWN_CHAIN} - [0:0]
-I FORWARD -j {OWN_CHAIN}
COMMIT
"""
ACCEPT_POLICY: Final = f"""\
*filter
:FORWARD ACCEPT [0:0]
-D FORWARD -j {OWN_CHAIN}
-F {OWN_CHAIN}
-X {OWN_CHAIN}
COMMIT
"""


class ForwardChain(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the iptables chain FORWARD.

    `drops` is whether its policy is DROP, `has_engine_rules` whether an engine has added its rules,
    and `has_own_chain` whether `stack-netd` has set the policy and added its own chain.
    `is_flushed` is whether it drops everything, without any rule but those for published ports.
    """

    drops: bool = False
    has_engine_rules: bool = False
    has_own_chain: bool = False
    has_fallback: bool = False
    is_flushed: bool = False


def parse_forward_chain(listing: str) -> ForwardChain:
    """Parse the output of `iptables -S`, for this chain or for all."""
    of_ports = {f"-A FORWARD -j {chain}" for chain in (PORTS_CHAIN, LOCAL_CHAIN)}
    lines = [line for line in _lines_of("FORWARD", listing) if line not in of_ports]
    jumps = {line.removeprefix("-A FORWARD -j ") for line in lines}
    return ForwardChain(
        drops="-P FORWARD DROP" in lines,
        has_engine_rules=bool(jumps & ENGINE_CHAINS),
        has_own_chain=OWN_CHAIN in jumps,
        has_fallback=FALLBACK_CHAIN in jumps,
        is_flushed=lines == ["-P FORWARD DROP"],
    )


class HostFirewall:
    """Forwarding on the host, and the rules that accept published ports."""

    def __init__(self) -> None:
        self.problem = ""
        """Why published ports may not work, "" if they should."""
        self.awaits_engine = False
        """Whether `stack-netd` has set the policy of FORWARD, and no engine has rules there yet."""
        self.has_owners_rules = bool(owners_rules(_iptables("-S") or ""))
        """Whether DOCKER-USER has a rule that can close a port for IPv4."""
        self._relayed: list[str] = []
        self._has_set_policy = False
        self._are_ports_accepted = False

    def ensure_forwarding(self) -> None:
        """Enable forwarding, and set the policy of FORWARD to DROP if it was disabled before.

        Raises:
            Unavailable: the policy could not be set; then forwarding stays disabled.
        """
        if FORWARDING.read_text().strip() != "0":
            return
        chain = forward_chain()
        if chain is not None and not chain.drops:
            self._set_drop_policy()
            self._accept_ports(_iptables("-S"))
        FORWARDING.write_text("1")
        log.info("enabled IP forwarding", forward_drop=self._has_set_policy)

    def verify(self) -> None:
        """Restore rules that were flushed or displaced."""
        listing = _iptables("-S")
        if listing is not None:
            chain = parse_forward_chain(listing)
            if self._has_set_policy and not chain.has_own_chain:
                self._set_drop_policy()
                listing = _iptables("-S")
            self._has_set_policy = self._has_set_policy or chain.has_own_chain
            has_met_engine = chain.has_engine_rules or chain.has_fallback
            self.awaits_engine = self._has_set_policy and not has_met_engine
        self._accept_ports(listing)
        self._judge_relayed()
        _accept_own_connections(listing or "")

    def is_outdated(self) -> bool:
        """Return whether another program has changed the rules so that `verify` has work."""
        listing = _iptables("-S")
        if listing is None:
            return False
        if plan_forward(listing) or bool(owners_rules(listing)) != self.has_owners_rules:
            return True
        return bool(self._relayed and plan_input(_ip6tables("-S") or "", self._relayed))

    def follow_relay(self, matches: list[str]) -> None:
        """Let the owner's rules judge the IPv6 clients of ports, given as matches of ip6tables."""
        if matches != self._relayed:
            self._relayed = matches
            self._judge_relayed()

    def accept_ports(self) -> None:
        """Accept published ports after the engine's chain, once that exists.

        The engine creates the chain when it starts, which is after this process and before the
        first container. Each check runs `iptables`, so it is repeated only if it fails:
        an engine that has not made the chain by then never makes it.
        """
        if not self._are_ports_accepted:
            self._accept_ports(_iptables("-S"))
            self._are_ports_accepted = not self.problem

    def reset_policy(self) -> None:
        """Reset the policy of FORWARD if it was set here and the engine has no rules there."""
        chain = forward_chain()
        if chain is None or chain.has_engine_rules or not chain.has_own_chain:
            return
        change_rules(ACCEPT_POLICY)
        self._has_set_policy = self.awaits_engine = False
        log.info("reset the policy of FORWARD to ACCEPT: the engine does not use iptables")

    def _set_drop_policy(self) -> None:
        change_rules(DROP_POLICY)
        self._has_set_policy = self.awaits_engine = True

    def _accept_ports(self, listing: str | None) -> None:
        self.problem = ""
        if listing is None:
            return
        self.has_owners_rules = bool(owners_rules(listing))
        try:
            _change_filter(plan_forward(listing), "iptables")
        except Unavailable as error:
            self.problem = f"published ports may not work on this node: {error}"
        self._are_ports_accepted = not self.problem

    def _judge_relayed(self) -> None:
        _change_filter(plan_input(_ip6tables("-S") or "", self._relayed), "ip6tables")


def remove_port_rules() -> None:
    """Remove the rules for published ports from the chains of the engine and the host."""
    for rule in FORMER_RULES:
        _delete_rule("filter", USER_CHAIN, rule.removeprefix(f"-A {USER_CHAIN} "))
    _delete_rule("filter", "OUTPUT", _OUTPUT_RULE)
    for chain in (LOCAL_CHAIN, PORTS_CHAIN):
        remove_chain("filter", chain, "FORWARD")
    _change_filter(plan_input(_ip6tables("-S") or "", ()), "ip6tables")


def remove_chain(table: str, chain: str, caller: str) -> None:
    """Remove a chain, if it exists, and the jumps to it from the chain `caller`."""
    if chain_rules(table, chain) is not None:
        _delete_rule(table, caller, f"-j {chain}")
        change_rules(f"*{table}\n-F {chain}\n-X {chain}\nCOMMIT\n")


def change_rules(rules: str, program: str = "iptables") -> None:
    """Change several rules and policies at once, and keep all others.

    Raises:
        Unavailable: iptables has refused.
    """
    done = _run(f"{program}-restore", "-w", "5", "--noflush", rules=rules)
    if done.returncode:
        raise Unavailable(f"cannot change the rules of {program}: {done.stderr.strip()}")


def chain_rules(table: str, chain: str) -> str | None:
    """Return the listing of a chain, None without that chain or without iptables."""
    return _iptables("-t", table, "-S", chain)


def forward_chain() -> ForwardChain | None:
    """Return the state of FORWARD, None without iptables."""
    listing = _iptables("-S", "FORWARD")
    return None if listing is None else parse_forward_chain(listing)


def engine_bridges() -> dict[str, bool]:
    """Return device names and patterns, each with whether it is a bridge of the engine.

    The first entry that matches a device counts. The engine's usual names are patterns, so that
    they match a bridge that it creates later. Host devices with similar names therefore come first,
    with False. A bridge that a user has named is found in the engine's iptables rules. A bridge
    with the default route never counts as the engine's, since outgoing traffic needs it.
    """
    routes = map(str.split, Path("/proc/thread-self/net/route").read_text().splitlines())
    chosen = set(map("".join, _BRIDGE_RULE.findall(saved_rules("IPv4"))))
    chosen -= {device for device, destination, *_ in routes if destination == "00000000"}
    names = {name for _, name in socket.if_nameindex() if name in chosen or name.startswith("br-")}
    return {n: n in chosen for n in sorted(names) if not ENGINE_BRIDGE.fullmatch(n)} | USUAL_BRIDGES


def saved_rules(family: str) -> str:
    """Return all iptables rules for "IPv4" or "IPv6", "" without iptables."""
    program = "ip6tables-save" if family == "IPv6" else "iptables-save"
    try:
        return _run(program).stdout
    except OSError, Unavailable:
        return ""


def _lines_of(chain: str, listing: str) -> list[str]:
    """Return the policy and the rules of a chain, from a listing that may have other chains."""
    starts = (f"-P {chain} ", f"-A {chain} ")
    return [line for line in listing.splitlines() if line.startswith(starts)]


def _accept_own_connections(listing: str) -> None:
    """Exempt the uplink from a rule against link-local addresses, if the host has such a rule."""
    earlier, guard, _ = "\n".join(_lines_of("OUTPUT", listing)).partition(_LINK_LOCAL_RULE)
    if guard and f"-A OUTPUT {_OUTPUT_RULE}" not in earlier:
        position = earlier.count("\n-A ") + 1  # the owner's earlier rules still apply
        change_rules(f"*filter\n-I OUTPUT {position} {_OUTPUT_RULE}\nCOMMIT\n")


def _delete_rule(table: str, chain: str, rule: str) -> None:
    """Delete all copies of a rule; a firewall that saves and loads rules can multiply them."""
    for line in (chain_rules(table, chain) or "").splitlines():
        if line == f"-A {chain} {rule}":
            _iptables("-t", table, "-D", chain, *rule.split())


def _change_filter(commands: Sequence[str], program: str) -> None:
    if commands:
        change_rules("\n".join(["*filter", *commands, "COMMIT\n"]), program)


def _ip6tables(*arguments: str) -> str | None:
    return _iptables(*arguments, program="ip6tables")


def _iptables(*arguments: str, program: str = "iptables") -> str | None:
    """Return the output of iptables, None if it fails or is not installed."""
    if shutil.which(program) is None:
        return None
    done = _run(program, "-w", "5", *arguments)
    return None if done.returncode else done.stdout


def _run(*command: str, rules: str = "") -> subprocess.CompletedProcess[str]:
    with Unavailable.wraps(command[0], subprocess.TimeoutExpired):
        return subprocess.run(
            command,
            input=rules,
            capture_output=True,
            text=True,
            errors="replace",  # a comment need not be UTF-8
            check=False,
            timeout=COMMAND_TIMEOUT_S,
        )
