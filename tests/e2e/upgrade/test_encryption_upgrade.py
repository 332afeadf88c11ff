"""Nodes of a release without encryption never carry an encrypted network in plain text."""

from __future__ import annotations

from functools import partial
from typing import Any

import pytest

from tests.e2e.upgrade.earlier_releases import hosts_with, upgrade
from tests.support.canary import chatter, listening, network, wait_for_echo
from tools.lab.cluster import Cluster, wait_for


def deploy(cluster: Cluster, name: str, prefix: str, *options: str, **settings: Any) -> str:
    services = {"web": chatter(name, prefix, **settings)}
    networks = {"default": network(prefix, is_encrypted=True)}
    file = cluster.compose_file({"services": services, "networks": networks})
    here = ("--stable", "0", "--resolve-image", "never")
    return cluster.stack("deploy", "-c", file, *here, *options, name).stderr


def leader(cluster: Cluster) -> str:
    nodes = cluster.api("GET", "/nodes")
    leaders = (one for one in nodes if one.get("ManagerStatus", {}).get("Leader"))
    return next((one["Description"]["Hostname"] for one in leaders), "")


@pytest.mark.variant(
    of="test_an_upgrade_outlives_its_leader_stops_at_a_broken_node_and_then_goes_on"
)
def test_an_old_worker_and_an_old_leader_lead_to_no_plain_text() -> None:
    with hosts_with("f05db087") as cluster:
        own = ("--advertise-addr", cluster.address(1))
        refused = cluster.stack("cluster", "init", "--encrypt", *own, code=1)
        assert "this server does not encrypt" in refused.stderr
        cluster.stack("cluster", "leave", "--force", "--yes")
        cluster.stack("cluster", "init", *own)
        for host in (2, 3):
            cluster.join(host)

        # a network that only carries the option works on, and is named whenever it is deployed
        assert "not encrypted" in deploy(cluster, "before", "10.61.1")
        for host in (1, 2):
            upgrade(cluster, host)
        wait_for("h2's key", lambda: "WireGuard" in cluster.node(2)["Description"])
        wait_for_echo(cluster, "before_web", 2, 3)
        assert "before_default stays not encrypted" in deploy(cluster, "before", "10.61.1")

        with listening(cluster.lab) as heard:
            warning = deploy(cluster, "after", "10.61.2", "--detach")
            assert "node h3 cannot join the encrypted network after_default" in warning
            wait_for_echo(cluster, "after_web", 1, 2)
            doctor = cluster.stack("cluster", "doctor", code=1).stdout
            assert "network before_default is not encrypted" in doctor
            assert "has a release without encryption" in doctor

            # the old leader sends no keys, and gives its own node a task, which cannot start
            cluster.stack("node", "promote", "h3")
            wait_for("h3 to manage", lambda: cluster.swarm_state(3)["ControlAvailable"])
            demote = partial(cluster.stack, "node", "demote", "h1", code=None)
            wait_for("h3 to vote, so that h1 may go", lambda: not demote().returncode)
            cluster.asked = 3
            wait_for("h3 to lead", lambda: leader(cluster) == "h3")
            status = partial(cluster.lab.netd, 3, "GET", "/status")
            wait_for("h3 to fail at the network", lambda: status()["problems"])
            assert {one.host for one in cluster.containers("after_web")} == {1, 2}
            wait_for_echo(cluster, "after_web", 1, 2)

            upgrade(cluster, 3)
            wait_for_echo(cluster, "after_web", 3, 1)
        assert set(heard.words) == {"before"}
