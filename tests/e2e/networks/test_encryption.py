"""A listener between the hosts finds no canary that encrypted networks and their ports carry."""

import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.canary import (
    PORT,
    chatter,
    is_answered,
    listening,
    network,
    place,
    streaming,
    wait_for_echo,
)
from tools.lab.client_host import ClientHost
from tools.lab.cluster import HOSTS, OF_THE_MACHINE, WORKERS, Cluster, wait_for
from tools.workloads.probe_service import probe

PUBLISHED = [{"target": PORT, "published": 8080, "protocol": "udp"}]
ON_WORKERS = {"constraints": ["node.role == worker"]}


@pytest.fixture
def client(cluster: Cluster) -> Iterator[ClientHost]:
    with ClientHost(cluster.lab).plugged_in() as plugged:
        yield plugged


@pytest.fixture
def no_cluster(cluster: Cluster) -> Iterator[Cluster]:
    """The hosts outside of any cluster; the next test makes the usual one again."""

    def dissolve() -> None:
        for host in reversed(HOSTS):
            cluster.stack("cluster", "leave", "--force", "--yes", host=host, code=None)

    dissolve()
    yield cluster
    dissolve()


def deploy(cluster: Cluster, services: Any, networks: Any, *options: str) -> str:
    file = cluster.compose_file({"services": services, "networks": networks})
    here = ("--stable", "0", "--resolve-image", "never")
    return cluster.stack("deploy", "-c", file, *here, *options, "shop").stderr


def wait_for_port(client: ClientHost, address: str) -> None:
    """Wait until the published port answers ten times in a row, so from all its tasks."""
    asking = probe("ask", "udp", address, 8080, 10)
    wait_for("the port to answer", lambda: client.run(*asking).stdout == "x\n" * 10)


def public_keys(cluster: Cluster) -> list[str]:
    return [cluster.node(host)["Description"]["WireGuard"]["PublicKey"] for host in HOSTS]


def key_file(cluster: Cluster, host: int) -> Path:
    return cluster.lab.host(host).directory / "netd/wireguard-key.json"


def has_wireguard(cluster: Cluster, host: int) -> bool:
    return "stkwire" in cluster.lab.enter(host, "ls", "/run/netns").stdout.split()


def test_the_listener_finds_the_canary_of_a_plain_network_and_port_but_not_of_an_encrypted_one(
    cluster: Cluster, client: ClientHost
) -> None:
    public = chatter("plain", "10.61.1", placement=ON_WORKERS)
    services = {
        "public": {**public, "networks": ["front"], "ports": PUBLISHED},
        "private": {**chatter("private", "10.61.2", placement=ON_WORKERS), "networks": ["back"]},
    }
    networks = {"front": network("10.61.1"), "back": network("10.61.2", is_encrypted=True)}
    with listening(cluster.lab) as heard:
        assert not deploy(cluster, services, networks)
        wait_for_echo(cluster, "shop_private", 2, 3)
        with streaming(client.argv, "port", cluster.address(1), 8080):
            _, *doctor = cluster.stack("cluster", "doctor").stdout.splitlines()
    assert set(heard.words) == {"plain", "port"}
    assert heard.encrypted

    kind = cluster.node(2)["Description"]["WireGuard"]["Implementation"]
    doctor = [line for line in doctor if tuple(line.split()[:2]) not in OF_THE_MACHINE]
    assert doctor[0].split()[:2] == ["warning", "quorum"], "the only problem precedes the notes"
    doctor = [line for line in doctor if line.split()[:2] != ["note", "engine"]]
    assert doctor[1:3] == [
        "Encrypted with WireGuard on UDP port 4788: shop_back",
        "Not encrypted: ingress, shop_front",
    ]
    back, front = json.loads(cluster.stack("network", "inspect", "shop_back", "shop_front").stdout)
    assert (back["Encryption"], front.get("Encryption")) == ("WireGuard", None)
    assert [peer["WireGuard"] for peer in back["Peers"]] == [kind, kind]
    assert [has_wireguard(cluster, host) for host in HOSTS] == [False, True, True]

    made = cluster.stack("token", "create", "looks", "--stack", "shop").stdout
    token, keys = {"STACK_TOKEN": made.split()[0]}, public_keys(cluster)
    shown = cluster.stack("cluster", "encryption", env=token).stdout
    refused = cluster.stack("cluster", "encryption", "--rotate", env=token, code=1).stderr
    cluster.stack("token", "rm", "looks")
    assert shown.startswith("Encrypted with WireGuard: shop_back\n")
    assert "no WireGuard" not in shown
    assert "ask an administrator" in refused
    assert public_keys(cluster) == keys

    networks["front"] = network("10.61.1", is_encrypted=True)
    assert "shop_front stays not encrypted" in deploy(cluster, services, networks)


def test_no_canary_is_found_during_a_start_an_update_a_rotation_a_killed_netd_and_a_nodes_return(
    no_cluster: Cluster, client: ClientHost
) -> None:
    cluster, lab = no_cluster, no_cluster.lab
    own = ("--advertise-addr", cluster.address(1))
    cluster.stack("cluster", "init", "--encryption-port", "4800", *own)
    for host in WORKERS:
        cluster.join(host)
    services = {"web": {**chatter("web", "10.61.1", placement=ON_WORKERS), "ports": PUBLISHED}}
    networks = {"default": {**network("10.61.1"), "driver_opts": {"encrypted": "false"}}}

    with listening(lab) as heard, streaming(client.argv, "port", cluster.address(1), 8080) as port:
        deploy(cluster, services, networks)
        cluster.stack("service", "update", "--force", "--update-monitor", "0s", "shop_web")
        wait_for_echo(cluster, "shop_web", 2, 3)

        before = public_keys(cluster)
        lab.poweroff(3)
        cluster.wait_for_node(3, "down")
        lab.poweron(3)
        cluster.wait_for_node(3, "ready")
        cluster.wait_running("shop_web", 2)
        wait_for_echo(cluster, "shop_web", 2, 3)
        assert public_keys(cluster) == before

        # neither new keys nor the end of stack-netd cost a packet
        source, target = place(cluster, "shop_web", 2), place(cluster, "shop_web", 3)
        cluster.docker("swarm", "update", "--dispatcher-heartbeat", "30s")  # so that tasks stay
        wait_for_port(client, cluster.address(1))
        with (
            streaming(source.argv, "web", target.address) as between,
            streaming(client.argv, "port", cluster.address(1), 8080) as published,
        ):
            rotation = cluster.stack("cluster", "encryption", "--rotate").stdout
            lab.kill_netd(3)
            time.sleep(1)
            lab.start_netd(3)
            lab.netd(3, "GET", "/status")
        assert (between.returned, published.returned) == (between.sent, published.sent)
        assert rotation.count("replaced its key") == len(HOSTS)
        assert "4800: ingress, shop_default" in rotation
        keys = public_keys(cluster)
        assert not {*keys} & {*before}
        assert not cluster.node(3)["Spec"]["Labels"]

        # a node that is removed still runs its task, and reaches nobody with it
        source, target = place(cluster, "shop_web", 3), place(cluster, "shop_web", 2)
        assert is_answered(source, target)
        lab.kill_stackd(3)
        cluster.stack("node", "rm", "--force", "h3")
        wait_for("h2 to forget h3", lambda: keys[2] not in str(lab.netd(2, "GET", "/view")))
        lab.netd(2, "GET", "/status")
        assert not is_answered(source, target)
        lab.start_stackd(3)
    assert not heard.words
    assert heard.encrypted > port.returned > 0

    # the private key is in one file, which only root reads and which goes when the node leaves
    path = key_file(cluster, 1)
    private = json.loads(path.read_text())["private_key"]
    assert path.stat().st_mode & 0o777 == 0o600
    shown = [cluster.api("GET", "/nodes"), lab.netd(1, "GET", "/key"), lab.netd(1, "GET", "/view")]
    logs = [lab.host(1).log(name).read_text() for name in ("netd", "stackd")]
    assert private not in str([shown, logs])
    cluster.stack("cluster", "leave", "--force", "--yes")
    assert not path.exists()
    assert not has_wireguard(cluster, 1)
