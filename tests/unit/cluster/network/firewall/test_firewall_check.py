"""What is reported of a host's firewall: whether it lets everything through, or blocks ports."""

from pathlib import Path
from typing import Any

import pytest

from cluster.network.firewall.firewall_check import HostRules, findings, is_router
from cluster.network.firewall.host_firewall import ForwardChain

OPEN = ForwardChain(has_engine_rules=True)
CLOSED = ForwardChain(has_engine_rules=True, drops=True)
LEFT_CLOSED = ForwardChain(drops=True)
TO_BE_OPENED = ForwardChain(drops=True, has_own_chain=True)
OWN_RULES = """\
table inet filter {
	chain forward {
		type filter hook forward priority filter; policy drop;
	}
}
"""
LOOSE = "ct state { established, related } accept\nct status dnat accept\n"
STRICT = "ct state { established, related } accept\nct status dnat jump filter_FORWARD_dnat\n"


@pytest.mark.parametrize(
    ("host", "wanted"),
    [
        ({"chain": CLOSED}, ()),
        ({"chain": OPEN}, ("open",)),
        ({"chain": OPEN, "is_router": True}, ()),
        ({"chain": OPEN, "forwards": False}, ()),
        ({"chain": OPEN, "chains": OWN_RULES}, ()),
        ({"chain": OPEN, "chains": OWN_RULES.replace("drop", "accept")}, ("open",)),
        ({"chain": OPEN, "firewalld": LOOSE}, ()),
        ({"chain": CLOSED, "firewalld": STRICT}, ("strict",)),
        ({"chain": ForwardChain()}, ("missing",)),
        ({"chain": None, "backend": "nftables"}, ("missing",)),
        ({"chain": LEFT_CLOSED}, ()),  # the policy of a host with rules of its own
        ({"chain": LEFT_CLOSED, "backend": "nftables"}, ("closed",)),
        ({"chain": LEFT_CLOSED, "backend": "nftables+firewalld"}, ("closed",)),
        ({"chain": ForwardChain(drops=True, is_flushed=True)}, ("flushed",)),
        ({"chain": TO_BE_OPENED, "backend": "nftables"}, ()),
    ],
)
def test_problems_of_a_firewall_are_found(host: dict[str, Any], wanted: tuple[str, ...]) -> None:
    assert tuple(findings(HostRules(**host))) == wanted


@pytest.mark.parametrize(
    ("file", "text", "wanted"),
    [
        ("etc/sysctl.d/90-router.conf", "# router\nnet.ipv4.ip_forward = 1\n", True),
        ("usr/lib/sysctl.d/50-x.conf", "-net/ipv4/ip_forward=1", True),
        ("etc/sysctl.conf", "net.ipv4.conf.all.forwarding=1\n", True),
        ("etc/sysctl.conf", "#net.ipv4.ip_forward=1\n", False),
        ("etc/sysctl.d/90-hard.conf", "net.ipv4.ip_forward=0\n", False),
        ("etc/sysctl.d/notes.txt", "net.ipv4.ip_forward=1\n", False),
    ],
)
def test_a_router_is_recognized_by_its_settings(
    tmp_path: Path, file: str, text: str, *, wanted: bool
) -> None:
    (tmp_path / file).parent.mkdir(parents=True)
    (tmp_path / file).write_text(text)
    assert is_router(tmp_path) is wanted
