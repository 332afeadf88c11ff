"""`stack cluster doctor` finds real problems and nothing else; counters of networks are shown."""

import contextlib
import json
import signal
from collections.abc import Iterator
from typing import Any

from tools.lab.cluster import HOSTS, Cluster, wait_for
from tools.workloads.probe_service import PORT, PROBE, probe, server

CLOSED = "table inet closed { chain c { type filter hook %s priority 0; %s drop; }; }"


def findings(cluster: Cluster, *, code: int) -> set[tuple[str, str, str]]:
    """Severity, check and node of everything that is found; the exit code is checked."""
    return {(f["Severity"], f["Check"], f["Node"]) for f in cluster.problems(code=code)}


@contextlib.contextmanager
def closed(cluster: Cluster, host: int, hook: str, packets: str) -> Iterator[None]:
    """Drop packets in a host as its firewall would."""
    cluster.lab.enter(host, "nft", CLOSED % (hook, packets))
    try:
        yield
    finally:
        cluster.lab.enter(host, "nft", "delete table inet closed")


def test_a_healthy_cluster_lacks_only_managers_and_the_diagnosis_leaves_nothing_behind(
    cluster: Cluster,
) -> None:
    [found] = cluster.findings("--strict", code=1)
    assert (found["Severity"], found["Remedy"]) == ("warning", "stack node promote h2 h3")
    for host in HOSTS:
        left = cluster.lab.enter(host, "sh", "-c", "ls /run/netns | grep stknet-doctor || true")
        assert not left.stdout


def test_a_lost_handshake_of_wireguard_is_no_closed_port(cluster: Cluster) -> None:
    """Two nodes that begin a handshake at the same moment lose it in the same way."""

    def handshakes_from(host: int) -> str:
        return f"ip saddr {cluster.address(host)} udp dport 4788 udp length 156"

    with (
        closed(cluster, 1, "input", handshakes_from(3)),
        closed(cluster, 3, "input", f"{handshakes_from(1)} numgen inc mod 1000 0"),
    ):
        cluster.stack("network", "create", "--opt", "encrypted", "unused")
        try:
            assert [one for one in cluster.findings(code=None) if one["Check"] == "data port"] == []
        finally:
            cluster.stack("network", "rm", "unused")


def test_closed_ports_are_found_between_the_affected_nodes(cluster: Cluster) -> None:
    with closed(cluster, 3, "input", "udp dport 4789"):
        assert findings(cluster, code=1) == {
            ("error", "data port", "h1"),
            ("error", "data port", "h2"),
        }
        shown = cluster.stack("cluster", "doctor", code=1)
        assert "open UDP 4789" in shown.stdout
        assert "2 errors found" in shown.stderr
    with closed(cluster, 3, "output", "tcp dport 2377-2378 ct state new"):
        assert findings(cluster, code=1) == {
            ("error", "manager port", "h3"),
            ("warning", "volume port", "h1"),
            ("warning", "volume port", "h2"),
        }
    assert not findings(cluster, code=0)


def test_a_network_process_is_noted_after_it_was_killed_but_not_after_a_stop(
    cluster: Cluster,
) -> None:
    for host, ending in ((2, signal.SIGKILL), (3, signal.SIGTERM)):
        cluster.lab.kill_netd(host, ending, is_noted=True)
        cluster.lab.start_netd(host)
    try:
        [note] = (one for one in cluster.findings(code=None) if one["Check"] == "stack-netd")
        assert (note["Severity"], note["Node"]) == ("note", "h2")
    finally:
        cluster.lab.kill_netd(2)
        cluster.lab.start_netd(2)


def test_leftover_networks_are_only_a_warning(cluster: Cluster) -> None:
    def find_stray() -> bool:
        """Make it again each time: stack-netd removes it when the node's networks change."""
        cluster.lab.enter(2, "ip", "netns", "add", "stknet-stray000", check=False)
        return findings(cluster, code=0) == {("warning", "leftovers", "h2")}

    try:
        wait_for("the leftover to be found, and nothing else", find_stray)
    finally:
        cluster.lab.enter(2, "ip", "netns", "delete", "stknet-stray000", check=False)


def test_counters_of_a_network_come_from_all_its_nodes(cluster: Cluster) -> None:
    on_two = {"constraints": ["node.hostname != h3"], "max_replicas_per_node": 1}
    cluster.deploy("shop", {"web": server(f"8080:{PORT}", placement=on_two)})
    web = cluster.wait_running("shop_web", 2)

    def counted(network: str) -> dict[str, dict[str, Any]]:
        shown = cluster.stack("network", "inspect", "--counters", network)
        assert not shown.stderr
        [found] = json.loads(shown.stdout)
        return {one["Node"]: one for one in found["Counters"]["Nodes"]}

    before, entries = counted("shop_default"), counted("ingress")
    assert before.keys() == {"h1", "h2"}
    assert entries.keys() == {"h1", "h2", "h3"}
    (on_h1,) = (container for container in web if container.host == 1)
    script = ("python3", "-c", PROBE.read_text(), "ask", "tcp", "web", str(PORT), "6")
    cluster.enter(on_h1, *script)
    cluster.lab.enter(3, *probe("ask", "tcp", "127.0.0.1", 8080, 4))
    after = counted("shop_default")
    made = {node: one["Connections"]["shop_web"] for node, one in after.items()}
    assert made == {node: one["Connections"]["shop_web"] for node, one in before.items()} | {
        "h1": before["h1"]["Connections"]["shop_web"] + 6
    }
    assert after["h1"]["Names"]["Questions"] >= before["h1"]["Names"]["Questions"] + 6
    assert after["h1"]["Traffic"]["SentBytes"] > before["h1"]["Traffic"]["SentBytes"]
    assert after["h2"]["ForgedPackets"] == after["h2"]["RefusedTunnelPackets"] == 0
    came_in = {node: one["Ports"]["8080/tcp"] for node, one in counted("ingress").items()}
    assert came_in["h3"] - entries["h3"]["Ports"]["8080/tcp"] == 4
    assert not after["h1"]["Ports"]
