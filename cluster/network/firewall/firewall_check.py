"""Checks the host's firewall for rules that block published ports or let everything through.

The firewall belongs to the owner of the host, so nothing is changed here: `stack cluster doctor`
reports the findings. `cluster.network.firewall.host_firewall` has the part that `stack-netd`
manages.

This module matches text of nft.
"""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from cluster.model.messages.diagnosis import FirewallProblem
from cluster.network.firewall.host_firewall import FORWARDING, ForwardChain, forward_chain
from cluster.network.kernel.nftables import Nftables, RulesError

SYSCTL_FILES: Final = (
    "etc/sysctl.conf",
    *(f"{place}/sysctl.d/*.conf" for place in ("etc", "run", "usr/local/lib", "usr/lib", "lib")),
)
"""The files with a host's kernel parameters, as in sysctl.d(5)."""

_ROUTER: Final = re.compile(
    r"^[ \t]*+-?[ \t]*net[./]ipv4[./](?:ip_forward|conf[./]all[./]forwarding)[ \t]*=[ \t]*1[ \t]*$",
    re.MULTILINE,
)
_DROPPING: Final = re.compile(r"hook forward [^;]{0,99}; policy drop;")
_STRICT: Final = "ct status dnat jump"
"""firewalld has this rule while StrictForwardPorts is on; it blocks ports published by others."""


class HostRules(msgspec.Struct, frozen=True, kw_only=True):
    """The state of a host's firewall.

    `forwards` is whether the host forwards packets, `is_router` whether its settings enable that.
    `chain` is None without iptables, `chains` and `firewalld` are listings of nftables, and
    `backend` is the engine's firewall backend.
    """

    forwards: bool = True
    is_router: bool = False
    chain: ForwardChain | None = None
    chains: str = ""
    firewalld: str = ""
    backend: str = "iptables"


def read_host_rules(rules: Nftables, backend: str) -> HostRules:
    """Return the state in the namespace of the calling thread."""
    return HostRules(
        forwards=FORWARDING.read_text().strip() != "0",
        is_router=is_router(Path("/")),
        chain=forward_chain(),
        chains=_listed(rules, "list chains"),
        firewalld=_listed(rules, "list chain inet firewalld filter_FORWARD"),
        backend=backend,
    )


def is_router(root: Path) -> bool:
    """Return whether a host's settings enable forwarding."""
    files = (path for pattern in SYSCTL_FILES for path in root.glob(pattern))
    return any(_ROUTER.search(path.read_text(errors="replace")) for path in files)


def findings(host: HostRules) -> Iterator[FirewallProblem]:
    """Yield the likely problems, by their names in `cluster.model.messages.diagnosis`."""
    chain = host.chain or ForwardChain()
    is_closed = chain.drops or bool(host.firewalld) or bool(_DROPPING.search(host.chains))
    if host.forwards and not host.is_router and not is_closed:
        yield "open" if chain.has_engine_rules or chain.has_fallback else "missing"
    if host.backend.startswith("nftables") and chain.drops and not chain.has_own_chain:
        yield "closed"
    elif chain.has_fallback:
        yield "fallback"
    elif chain.is_flushed:
        yield "flushed"
    if _STRICT in host.firewalld:
        yield "strict"


def _listed(rules: Nftables, command: str) -> str:
    try:
        return rules.run(command)
    except RulesError:  # there is no such chain
        return ""
