"""Plans the iptables chains that accept published ports once the owner's rules have judged them.

The owner's rules are those in Docker's chain DOCKER-USER, which stays the owner's alone.
`host_firewall` reads the listings, and loads the commands in one transaction, so that no packet
meets a state in between.

This module matches text of iptables.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from cluster.network.device_names import GATEWAY_BRIDGE, UPLINK_HOST
from stack.engine_api.user_chain import FORMER_RULES, USER_CHAIN, owners_rules

OWN_CHAIN: Final = "STACKYARD"
"""An empty chain, which is in FORWARD if `stack-netd` has set its policy."""

FALLBACK_CHAIN: Final = "STACKYARD-FALLBACK"
"""In FORWARD while `fallback_rules` replaces the engine's rules."""

PORTS_CHAIN: Final = "STACKYARD-PORTS"
"""Accepts the uplink's packets after the owner's rules; for IPv6, sends clients to those rules."""

LOCAL_CHAIN: Final = "STACKYARD-LOCAL"
"""Accepts the calls of tasks to their own node's ports before the owner's rules.

Under Compose such a call goes through the engine's proxy, and never meets those rules.
"""

UPLINK_RULES: Final = tuple(f"{way} {UPLINK_HOST} -j ACCEPT" for way in ("-i", "-o"))

_TO_USER_CHAIN: Final = tuple(f"{way} {UPLINK_HOST} -j {USER_CHAIN}" for way in ("-i", "-o"))
_LOCAL_RULES: Final = (
    f"-i {UPLINK_HOST} -o {UPLINK_HOST} -j ACCEPT",
    f"-i {UPLINK_HOST} -o {GATEWAY_BRIDGE} -j ACCEPT",
    f"-i {GATEWAY_BRIDGE} -o {UPLINK_HOST} -j ACCEPT",
)


def plan_forward(listing: str) -> list[str]:
    """Return the commands that the output of ``iptables -S`` calls for; none if all is in place."""
    lines = listing.splitlines()
    forward = _rules_of("FORWARD", lines)
    has_user_chain = f"-N {USER_CHAIN}" in lines
    if not has_user_chain and {f"-j {OWN_CHAIN}", f"-j {FALLBACK_CHAIN}"}.isdisjoint(forward):
        return []  # no engine uses iptables
    callers = {f"-j {USER_CHAIN}"}
    if f"-A {FALLBACK_CHAIN} -j {USER_CHAIN}" in lines:
        callers.add(f"-j {FALLBACK_CHAIN}")
    accepting = UPLINK_RULES
    if has_user_chain and callers.isdisjoint(forward):  # as at boot, before the engine starts
        accepting = (*_TO_USER_CHAIN, *UPLINK_RULES)
    local = _LOCAL_RULES if owners_rules(listing) else ()

    commands = [*_fill(PORTS_CHAIN, accepting, lines), *_fill(LOCAL_CHAIN, local, lines)]
    commands += [f"-D {line.removeprefix('-A ')}" for line in lines if line in FORMER_RULES]
    if _rules_of(OWN_CHAIN, lines):  # releases up to 0.7.0 accepted there too
        commands.append(f"-F {OWN_CHAIN}")
    commands += _place_jumps(forward, callers, has_local=bool(local))
    return commands


def plan_input(listing: str, relayed: Sequence[str]) -> list[str]:
    """Return the commands that the output of ``ip6tables -S`` calls for.

    The relay takes IPv6 clients on the host, so they pass INPUT and not FORWARD. `relayed` has a
    match for each port whose clients Docker would forward.
    """
    lines = listing.splitlines()
    matches = relayed if owners_rules(listing) else ()
    commands = list(_fill(PORTS_CHAIN, [f"{match} -j {USER_CHAIN}" for match in matches], lines))
    jump = f"! -i lo -j {PORTS_CHAIN}"
    rules = _rules_of("INPUT", lines)
    if matches and jump not in rules:
        commands.append(f"-I INPUT {jump}")
    elif not matches and f"-N {PORTS_CHAIN}" in lines:
        commands += [f"-D INPUT {jump}"] * rules.count(jump)
        commands.append(f"-X {PORTS_CHAIN}")
    return commands


def _rules_of(chain: str, lines: Sequence[str]) -> list[str]:
    start = f"-A {chain} "
    return [line.removeprefix(start) for line in lines if line.startswith(start)]


def _fill(chain: str, rules: Sequence[str], lines: Sequence[str]) -> Iterator[str]:
    if _rules_of(chain, lines) != list(rules):
        yield f":{chain} - [0:0]"  # this creates or empties the chain
        yield from (f"-A {chain} {rule}" for rule in rules)


def _place_jumps(forward: Sequence[str], callers: set[str], *, has_local: bool) -> Iterator[str]:
    """Yield the commands that put our jumps before and after the `callers` of the owner's rules.

    The engine inserts its rules at the top, so the jump to `PORTS_CHAIN` keeps its place after
    them, and before a rule of the host's firewall that rejects everything.
    """
    rules = list(forward)
    jump = f"-j {PORTS_CHAIN}"
    if jump not in rules or not callers.isdisjoint(rules[rules.index(jump) :]):
        yield from [f"-D FORWARD {jump}"] * rules.count(jump)
        rules = [rule for rule in rules if rule != jump]
        last = max((number for number, rule in enumerate(rules, 1) if rule in callers), default=0)
        yield f"-I FORWARD {last + 1} {jump}"
        rules.insert(last, jump)
    judging = {*callers, jump}
    jump = f"-j {LOCAL_CHAIN}"
    if has_local and (jump not in rules or not judging.isdisjoint(rules[: rules.index(jump)])):
        yield from [f"-D FORWARD {jump}"] * rules.count(jump)
        yield f"-I FORWARD {jump}"
