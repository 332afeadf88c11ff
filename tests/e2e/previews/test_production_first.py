"""A preview gets neither production's guarded ports nor its share of a node."""

import contextlib
from collections.abc import Iterator
from typing import Any

import pytest

from tools.lab.cluster import HOSTS, Cluster, Container, wait_for
from tools.support.small_image import SMALL, import_small

OPEN = 8090
GUARDED = 8091
GUARDED_ON_HOST = 8092
FLOATING = "192.0.2.9"


@pytest.fixture
def cluster(hosts: Cluster) -> Iterator[Cluster]:
    hosts.restore()
    import_small(hosts.lab, *HOSTS)
    yield hosts
    hosts.stack("rm", "--preview", "branch")
    hosts.remove_services()


def server(host: int, **keys: Any) -> dict[str, Any]:
    return {
        "image": SMALL,
        "command": "busybox httpd -f -p 80 -h /etc",
        "stop_signal": "SIGKILL",
        "deploy": {"placement": {"constraints": [f"node.hostname==h{host}"]}},
        **keys,
    }


def reaches(cluster: Cluster, client: Container, address: str, port: int) -> bool:
    script = f"busybox timeout 5 busybox wget -qO- http://{address}:{port}/hostname || true"
    return bool(cluster.enter(client, "sh", "-c", script).stdout)


@contextlib.contextmanager
def floating_address(cluster: Cluster) -> Iterator[None]:
    """Give h2 a further address, which h1 reaches from its usual one."""
    cluster.lab.enter(2, "ip", "address", "add", f"{FLOATING}/32", "dev", "lo")
    cluster.lab.enter(1, "ip", "route", "add", FLOATING, "via", cluster.address(2))
    try:
        yield
    finally:
        cluster.lab.enter(1, "ip", "route", "del", FLOATING)
        cluster.lab.enter(2, "ip", "address", "del", f"{FLOATING}/32", "dev", "lo")


@contextlib.contextmanager
def cleared_dscp(cluster: Cluster) -> Iterator[None]:
    """Let the packets to h2 lose their DSCP, as they do in some networks."""
    chain = "chain clear { type filter hook prerouting priority raw; ip dscp set 0; }"
    cluster.lab.enter(2, "nft", f"table ip provider {{ {chain}; }}")
    try:
        yield
    finally:
        cluster.lab.enter(2, "nft", "delete table ip provider")


def test_a_preview_has_limits_and_reaches_no_guarded_port(cluster: Cluster) -> None:
    greedy = {"mem_limit": "64m", "memswap_limit": -1, "cpu_shares": 262144, "pids_limit": -1}
    cluster.deploy("branch", {"web": server(1, **greedy)}, "--preview")
    guarded = {"target": 80, "x-allow": "cluster"}
    services = {
        "web": server(1, ports=[f"{OPEN}:80"]),
        "db": server(2, ports=[{**guarded, "published": GUARDED}]),
        "cache": server(2, ports=[{**guarded, "published": GUARDED_ON_HOST, "mode": "host"}]),
    }
    cluster.deploy("live", services)
    [preview] = cluster.wait_running("branch_web", 1)
    [production] = cluster.wait_running("live_web", 1)

    def check_closed(address: str, port: int) -> None:
        wait_for("production's access", lambda: reaches(cluster, production, address, port))
        wait_for("the open port", lambda: reaches(cluster, preview, address, OPEN))
        assert not reaches(cluster, preview, address, port), (address, port)

    check_closed(cluster.address(1), GUARDED)
    with cleared_dscp(cluster):
        check_closed(cluster.address(2), GUARDED)
        check_closed(cluster.address(2), GUARDED_ON_HOST)
    with floating_address(cluster):
        check_closed(FLOATING, GUARDED)
        check_closed(FLOATING, GUARDED_ON_HOST)

    own = cluster.inspect(preview)["NetworkSettings"]["Networks"]["branch_default"]["IPAddress"]
    assert cluster.enter(preview, "busybox", "hostname", "-i").stdout.split()[0] == own

    limits = cluster.inspect(preview)["HostConfig"]
    assert (limits["PidsLimit"], limits["CpuShares"], limits["OomScoreAdj"]) == (64, 16, 1000)
    assert not cluster.inspect(production)["HostConfig"]["CpuShares"]
