"""A preview gets neither production's credentials, nor its guarded ports, nor its share of a node."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.typed_commands import blocks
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


@pytest.mark.variant(of="test_a_preview_has_limits_and_reaches_no_guarded_port")
def test_guarded_ports_are_closed_with_an_encrypted_ingress_too(cluster: Cluster) -> None:
    def replace_ingress(options: dict[str, str]) -> None:
        cluster.remove_services()
        cluster.api("DELETE", "/networks/ingress")
        network = {"Name": "ingress", "Driver": "overlay", "Ingress": True, "Options": options}
        cluster.api("POST", "/networks/create", network)

    replace_ingress({"encrypted": ""})
    try:
        test_a_preview_has_limits_and_reaches_no_guarded_port(cluster)
    finally:
        replace_ingress({})


WITH_CREDENTIALS = f"""
services:
  web:
    image: {SMALL}
    env_file: .env
    environment: {{FILLED: $PW}}
    volumes: ["./.env:/app/.env:ro"]
    secrets: [payment_key]
secrets:
  payment_key: {{file: ./payment-key.txt}}
"""


@pytest.mark.variant(of="test_files_that_are_named_for_previews_replace_them")
def test_the_manuals_second_file_gives_a_preview_its_own_credentials(
    cluster: Cluster, tmp_path: Path
) -> None:
    files = {
        "compose.yaml": WITH_CREDENTIALS,
        "compose.preview.yaml": blocks("docs/reference/previews.md", "yaml")[0],
        ".env": "PW=live-password\nMAIL=live-mail\n",
        "preview.env": "PW=test-password\n",
        "payment-key.txt": "live-key",
        "test-key.txt": "test-key",
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    deploy = ["deploy", "--preview", "--stable", "0", "--resolve-image", "never"]
    deploy += ["--env-file", f"{tmp_path}/preview.env", "-c", f"{tmp_path}/compose.yaml"]
    assert "PW of ./.env:1" in cluster.stack(*deploy, "branch", code=2).stderr

    said = cluster.stack(*deploy, "-c", f"{tmp_path}/compose.preview.yaml", "branch").stderr
    assert "production's from ./test-key.txt (secret)\n" in said
    [container] = cluster.wait_running("branch_web", 1)
    seen = cluster.enter(
        container, "cat", "/proc/1/environ", "/app/.env", "/run/secrets/payment_key"
    ).stdout
    assert "live-" not in seen
    assert (seen.count("test-password"), seen.count("test-key")) == (3, 1)
