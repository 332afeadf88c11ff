"""Hand-written rules of iptables and nftables, loaded into a namespace and compared with a port."""

import sys

import pytest

from tools.lab.host import run

HOST = """
ip link add eth0 type veth peer name inner; ip link set eth0 up; ip link set inner up
ip address add 192.0.2.1/24 dev eth0; ip address add 2001:db8:1::1/64 dev eth0 nodad
ip address add 10.0.0.1/24 dev inner; ip route add default via 192.0.2.254
ip route add default via 2001:db8:1::fe
"""

COMPARE = """
from cluster.model.messages.diagnosis import DiagnosisOrder, OpenPort
from cluster.network.firewall.firewall_bypass import bypassed_firewalls
ports = (
    OpenPort(protocol="tcp", port=80),
    OpenPort(protocol="udp", port=80),
    OpenPort(protocol="tcp", port=81, addresses=("10.0.0.1",)),
    OpenPort(protocol="tcp", port=90, is_routed=False),
)
for one in bypassed_firewalls(DiagnosisOrder(id="", own_address="10.0.0.1", ports=ports)):
    print(f"{one.port}/{one.protocol}/{one.family}")
"""

CLOSED = "iptables -P INPUT DROP; iptables -A INPUT -m state --state ESTABLISHED -j ACCEPT\n"
OF_ENGINE = "{} -t nat -A PREROUTING -p tcp --dport 90 -j DNAT --to-destination {}:8000\n"
TCP, UDP = "80/tcp/IPv4", "80/udp/IPv4"


def nft(rules: str, policy: str = "drop", hook: str = "input") -> str:
    sets = "set ports { type inet_service; }; set friends { type ipv4_addr; };"
    base = f"type filter hook {hook} priority 0; policy {policy};"
    return f"nft 'table inet {hook}s {{ {sets} chain one {{ {base} {rules}; }}; }}'\n"


CASES = {
    "no firewall": ("", set()),
    "a list of banned addresses": ("iptables -A INPUT -s 198.51.100.0/24 -j DROP", set()),
    "closed": (CLOSED, {TCP, UDP}),
    "opened": (CLOSED + "iptables -A INPUT -p tcp -m multiport --dports 22,79:80 -j ACCEPT", {UDP}),
    "opened for some": (CLOSED + "iptables -A INPUT -s 10.0.0.0/8 -j ACCEPT", {TCP, UDP}),
    "opened elsewhere": (CLOSED + "iptables -A INPUT -i inn+ -j ACCEPT", {TCP, UDP}),
    "opened at a rate": (CLOSED + "iptables -A INPUT -m limit --limit 9/s -j ACCEPT", set()),
    "closed for all but some": (
        "iptables -A INPUT -p udp ! -s 10.0.0.0/8 -m comment --comment 'x -j ACCEPT' -j REJECT",
        {UDP},
    ),
    "closed in FORWARD too": (CLOSED + "iptables -A FORWARD -i eth0 -p tcp -j DROP", {UDP}),
    "translated by the engine": (
        CLOSED + OF_ENGINE.format("iptables", "172.18.0.2"),
        {TCP, UDP, "90/tcp/IPv4"},
    ),
    "translated by the engine over IPv6": (
        "ip6tables -P INPUT DROP;" + OF_ENGINE.format("ip6tables", "[fd00::2]"),
        {"90/tcp/IPv6"},
    ),
    "nftables": (
        nft("ct state vmap { established : accept, invalid : drop }; iif lo accept"),
        {TCP, UDP},
    ),
    "nftables, opened": (nft("tcp dport { 22, 70-85 } counter accept"), {UDP}),
    "nftables, opened for some": (nft("ip saddr 10.0.0.0/8 accept; udp dport 80 accept"), {TCP}),
    "nftables, opened by a named set": (nft("tcp dport @ports accept"), {UDP}),
    "nftables, opened for IPv6": (nft("meta nfproto ipv6 accept"), {TCP, UDP}),
    "nftables, banned addresses": (nft("ip saddr @friends drop", "accept"), set()),
    "nftables, closed before routing too": (nft("reject") + nft("drop", hook="prerouting"), set()),
}


@pytest.mark.parametrize("case", CASES)
def test_a_port_is_named_if_it_is_forwarded_and_certainly_closed_on_the_host(case: str) -> None:
    rules, wanted = CASES[case]
    script = f'{HOST}\n{rules}\nexec "$0" -c "$1"'
    said = run("unshare", "--net", "sh", "-ec", script, sys.executable, COMPARE).stdout
    assert set(said.split()) == wanted


@pytest.mark.parametrize(
    ("case", "wanted"),
    [("no firewall", []), ("opened", ["80/udp"]), ("nftables", ["80/tcp", "80/udp"])],
)
def test_a_closed_port_is_found_before_it_is_published(case: str, wanted: list[str]) -> None:
    ask = (
        "from cluster.network.firewall.firewall_bypass import closed_ports;"
        " print(*closed_ports(['80/tcp', '80/udp'], '10.0.0.1'))"
    )
    script = f'{HOST}\n{CASES[case][0]}\nexec "$0" -c "$1"'
    said = run("unshare", "--net", "sh", "-ec", script, sys.executable, ask).stdout
    assert said.split() == wanted


def test_nftables_is_not_listed_for_a_new_port_if_no_other_program_guards_the_input() -> None:
    ask = (
        "from cluster.network.firewall import firewall_bypass; firewall_bypass.Nftables = None;"
        " print(*firewall_bypass.closed_ports(['80/tcp'], '10.0.0.1'))"
    )
    own = nft("accept").replace("inputs", "stackyard")
    script = f'{HOST}\n{own}{nft("accept", hook="forward")}exec "$0" -c "$1"'
    assert run("unshare", "--net", "sh", "-ec", script, sys.executable, ask).stdout.split() == []


def test_a_port_is_not_named_if_a_rule_closes_it_by_the_containers_address_and_port() -> None:
    rule = "iptables -A FORWARD -d 172.16.0.0/12 -p tcp --dport 8000 -j DROP"
    script = f'{HOST}\n{CLOSED}{rule}\nexec "$0" -c "$1"'
    compare = COMPARE.replace("ports=ports)", "ports=ports), {'80/tcp': 8000}")
    said = run("unshare", "--net", "sh", "-ec", script, sys.executable, compare).stdout
    assert said.split() == [UDP]
