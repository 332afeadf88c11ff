"""The planned commands, loaded by the real iptables, put our chains around the owner's rules."""

import shlex
import sys
from pathlib import Path

import pytest

from tools.lab.host import run

VERIFY = """
from cluster.network.firewall.host_firewall import HostFirewall
firewall = HostFirewall()
assert firewall.is_outdated()
firewall.verify()
assert not firewall.problem, firewall.problem
assert not firewall.is_outdated()
"""
# As 0.7.0 leaves a host on which it has closed FORWARD, and whose firewall has loaded a copy.
EARLIER_RELEASE = """
iptables -N DOCKER-USER; iptables -N STACKYARD
for rule in "-j STACKYARD" "-j DOCKER-USER" "-j REJECT"; do iptables -A FORWARD $rule; done
for chain in STACKYARD DOCKER-USER DOCKER-USER; do
    iptables -A $chain -i stk-up -j ACCEPT; iptables -A $chain -o stk-up -j ACCEPT
done
iptables -A DOCKER-USER -i eth0 -j DROP
"""
DISPLACE = """
iptables -D FORWARD -j STACKYARD-LOCAL; iptables -A FORWARD -j STACKYARD-LOCAL
iptables -I FORWARD -j STACKYARD-PORTS
"""


@pytest.mark.parametrize("backend", ["nft", "legacy"])
def test_only_calls_of_tasks_are_accepted_before_the_owners_rules(
    backend: str, tmp_path: Path
) -> None:
    verify = shlex.join([sys.executable, "-c", VERIFY])
    script = f"""
    for name in iptables iptables-restore; do
        ln -s /usr/sbin/xtables-{backend}-multi {tmp_path}/$name
    done
    PATH={tmp_path}:$PATH
    {EARLIER_RELEASE}
    {verify}
    {DISPLACE}
    {verify}
    for chain in FORWARD DOCKER-USER STACKYARD; do iptables -S $chain; done
    """
    listing = run("unshare", "--net", "sh", "-ec", script).stdout
    assert [line for line in listing.splitlines() if line.startswith("-A")] == [
        "-A FORWARD -j STACKYARD-LOCAL",
        "-A FORWARD -j STACKYARD",
        "-A FORWARD -j DOCKER-USER",
        "-A FORWARD -j STACKYARD-PORTS",
        "-A FORWARD -j REJECT --reject-with icmp-port-unreachable",
        "-A DOCKER-USER -i eth0 -j DROP",
    ]


WAIT_FOR_CHANGES = """
import asyncio, socket, subprocess
from cluster.network.kernel.nftables import CHANGES_GROUP
from cluster.network.netd_process import wait_for_changed_rules
from cluster.system.netlink_socket import NETLINK_NETFILTER

async def is_noticed(command):
    kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
    with socket.socket(socket.AF_NETLINK, kind, NETLINK_NETFILTER) as changes:
        changes.bind((0, CHANGES_GROUP))
        subprocess.run(command.split(), check=True)
        waiting = asyncio.ensure_future(wait_for_changed_rules(changes))
        await asyncio.wait([waiting], timeout=0.1)  # the notifications have arrived already
        return not waiting.cancel()

assert not asyncio.run(is_noticed("iptables-nft -t raw -A PREROUTING -d 192.0.2.1 -j DROP"))
assert asyncio.run(is_noticed("iptables-nft -A FORWARD -j DROP"))
assert asyncio.run(is_noticed("nft flush ruleset"))
"""


def test_the_engines_rules_for_each_container_cause_no_check_of_the_firewall() -> None:
    run("unshare", "--net", sys.executable, "-c", WAIT_FOR_CHANGES)
