"""Nodes behind address translation.

The lab's switch is made a router between two hosts. It leads an address of its own to each of them
(1:1 NAT), and nothing else from one to the other.
"""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tools.lab.cluster import Cluster, Container, wait_for
from tools.lab.host import run
from tools.lab.lab import Lab
from tools.lab.warm_start import WarmStarts

PUBLIC = {1: "203.0.113.1", 2: "203.0.113.2"}  # RFC 5737; the lab has no way out

ROUTER = """
table ip nat {{
  chain first {{
    type filter hook prerouting priority -200
    ip saddr {h1} ip daddr 203.0.113.1 drop comment "no way back to where it came from"
    ip saddr {h2} ip daddr 203.0.113.2 drop
  }}
  chain before {{
    type nat hook prerouting priority -100
    ip daddr 203.0.113.1 dnat to {h1}
    ip daddr 203.0.113.2 dnat to {h2}
  }}
  chain after {{
    type nat hook postrouting priority 100
    ip saddr {h1} snat to 203.0.113.1
    ip saddr {h2} snat to 203.0.113.2
  }}
}}
table bridge apart {{
  chain forward {{
    type filter hook forward priority 0
    ether type ip drop
  }}
}}
"""

SETTINGS = (
    "net.ipv4.ip_forward=1",
    "net.ipv4.conf.all.send_redirects=0",
    "net.ipv4.conf.bridge.send_redirects=0",
    "net.bridge.bridge-nf-call-iptables=0",  # what is bridged is no packet of the router's
)

ASK = """
import sys, urllib.request
print(urllib.request.urlopen(sys.argv[1], timeout=20).read().decode().split()[-1])
"""


@pytest.fixture(scope="module")
def starts() -> Iterator[WarmStarts]:
    with WarmStarts() as started:
        yield started


@pytest.fixture
def apart(starts: WarmStarts) -> Iterator[Cluster]:
    """Two hosts with stackd that reach each other at their public addresses only."""
    with (
        Lab("nat", subnet="10.74.0.0/24") as lab,
        tempfile.TemporaryDirectory(prefix="sy-e2e-") as directory,
    ):
        lab.warm_starts = starts
        lab.down()  # what a run that was killed has left
        lab.up(len(PUBLIC), stackd=True)
        router = ("ip", "netns", "exec", lab.switch.name)
        rules = Path(directory) / "rules.nft"
        rules.write_text(ROUTER.format(h1=lab.host(1).address, h2=lab.host(2).address))
        run(*router, "nft", "-f", str(rules))
        run(*router, "sysctl", "-qw", *SETTINGS)
        for host in PUBLIC:
            via = ("via", lab.switch.name_server)
            lab.enter(host, "ip", "route", "add", "203.0.113.0/24", *via)
        yield Cluster(lab, Path(directory), tuple(PUBLIC))


@pytest.mark.variant(of="test_names_resolve_to_tasks_on_all_hosts_in_rotation")
def test_nodes_reach_each_other_through_address_translation(apart: Cluster) -> None:
    # The address of another machine may be a mistake: it is refused with a fix.
    init = ("swarm", "init", "--advertise-addr", PUBLIC[1])
    said = apart.docker(*init, code=1).stderr
    assert apart.address(1) in said
    assert "also set --data-path-addr" in said
    said = apart.docker(*init, "--data-path-addr", PUBLIC[1]).stdout
    assert f"{PUBLIC[1]}:2377" in said
    [warning] = apart.swarm_state(1)["Warnings"]
    assert PUBLIC[1] in warning

    apart.stack(
        *("cluster", "join", "--token", apart.token(), f"{PUBLIC[1]}:2377"),
        *("--advertise-addr", PUBLIC[2], "--data-path-addr", PUBLIC[2]),
        host=2,
    )
    for host, address in PUBLIC.items():
        apart.wait_for_node(host, "ready")
        assert apart.node(host)["Status"]["Addr"] == address
    assert "Warnings" not in apart.swarm_state(1)
    _check_that_networks_work(apart)

    # A worker that lost its address takes another one; this one has it still.
    apart.lab.kill_stackd(2)
    apart.lab.start_stackd(2)
    wait_for("the worker to know its managers", lambda: apart.swarm_state(2)["RemoteManagers"])
    apart.wait_for_node(2, "ready")
    assert apart.node(2)["Status"]["Addr"] == PUBLIC[2]


def _check_that_networks_work(cluster: Cluster) -> None:
    """Ask a service on each host from each host, and have the doctor look at both ways."""
    web = {"image": "stackyard/hello:1", "deploy": {"mode": "global"}}
    cluster.deploy("shop", {"web": web})
    tasks = cluster.wait_running("shop_web", len(PUBLIC))
    servers = {container.id[:12] for container in tasks}
    for client in tasks:
        seen: set[str] = set()

        def all_seen(client: Container = client) -> bool:
            ask = ("python3", "-c", ASK, "http://web:8080/")
            seen.add(cluster.enter(client, *ask).stdout.strip())  # noqa: B023 - used at once
            return seen == servers  # noqa: B023

        wait_for(f"h{client.host} to be answered from all hosts", all_seen)
    assert cluster.problems() == []
