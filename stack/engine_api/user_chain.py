"""Reads the rules that the owner of a host has put into Docker's chain DOCKER-USER.

`stack-netd` lets them judge published ports, and an upgrade shows them before they begin to count.
A listing is the output of ``iptables -S`` or of ``iptables-save`` for the table filter.

This module matches text of iptables.
"""

import re
from typing import Final

USER_CHAIN: Final = "DOCKER-USER"

FORMER_RULES: Final = tuple(f"-A {USER_CHAIN} {way} stk-up -j ACCEPT" for way in ("-i", "-o"))
"""Releases up to 0.7.0 put these first, so that published ports passed the owner's rules by."""

CONSENT_VARIABLE: Final = "STACKYARD_ACCEPT_RULES"
"""With the value "yes", an installation goes on although rules begin to count."""

HOW_RULES_COUNT: Final = (
    "They begin to count for published ports, as under Compose, and may close a running site."
    " In IPv4 rules, --dport is the container's port."
)

_QUOTED: Final = re.compile(r'"(?:[^"\\]|\\.)*+"?')
_TARGET: Final = re.compile(r" -[jg] (\S+)")
_HARMLESS_TARGETS: Final = frozenset({"", "ACCEPT", "RETURN", "LOG"})
_MAX_SHOWN_RULES: Final = 30
"""A list of banned addresses can have thousands."""


def owners_rules(listing: str) -> list[str]:
    """Return the rules of the chain and of those that it calls; none if none can close a port."""
    chains: dict[str, list[str]] = {}
    for line in listing.splitlines():
        if line.startswith("-A ") and line not in FORMER_RULES:
            chains.setdefault(line.split()[1], []).append(line)
    if _HARMLESS_TARGETS.issuperset(map(_target_of, chains.get(USER_CHAIN, ()))):
        return []
    rules = chains.pop(USER_CHAIN)
    for rule in rules:  # the loop also visits the rules that it appends
        rules += chains.pop(_target_of(rule), ())
    return rules


def rules_that_begin_to_count(listing: str, listing6: str) -> list[str]:
    """Return lines that show the owner's rules, if 0.7.0 lets ports pass them by."""
    if set(FORMER_RULES).isdisjoint(listing.splitlines()):
        return []
    lines = []
    for program, rules in (("iptables", listing), ("ip6tables", listing6)):
        found = owners_rules(rules)
        lines += [f"{program} {rule}" for rule in found[:_MAX_SHOWN_RULES]]
        if len(found) > _MAX_SHOWN_RULES:
            lines.append(f"and {len(found) - _MAX_SHOWN_RULES} more: see '{program} -S'")
    return lines


def _target_of(rule: str) -> str:
    found = _TARGET.search(_QUOTED.sub("", rule))
    return found[1] if found else ""
