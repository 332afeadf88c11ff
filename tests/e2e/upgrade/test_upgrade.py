"""Clusters of earlier releases are upgraded node by node, while they are in use."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.upgrade.earlier_releases import hosts_with, upgrade
from tools.lab.cluster import HOSTS, WORKERS, Cluster, idle, lean, wait_for
from tools.workloads.probe_service import both, probe, server

SLOW_START_S = 5.0  # longer than a node may be silent


@pytest.fixture
def first_release() -> Iterator[Cluster]:
    with hosts_with("0.1.0") as cluster:
        yield cluster


@pytest.fixture
def last_release() -> Iterator[Cluster]:
    with hosts_with("f05db087") as cluster:
        yield cluster


@pytest.mark.variant(
    of="test_an_upgrade_outlives_its_leader_stops_at_a_broken_node_and_then_goes_on"
)
def test_old_and_new_nodes_work_together_during_an_upgrade(first_release: Cluster) -> None:
    cluster = first_release

    def upgraded() -> set[str]:
        """The hosts whose release is known; 0.1.0 neither reports nor stores it."""
        rows = cluster.rows("node", "ls", host=2)
        return {row["Hostname"] for row in rows if row.get("StackdVersion")}

    def join(host: int, role: str, manager: int) -> None:
        cluster.stack(
            *("cluster", "join", "--token", cluster.token(role, host=manager)),
            *("--advertise-addr", cluster.address(host), f"{cluster.address(manager)}:2377"),
            host=host,
        )
        cluster.wait_for_node(host, "ready")

    cluster.stack("cluster", "init", "--advertise-addr", cluster.address(1))
    join(2, "manager", 1)
    cluster.deploy("shop", {"web": idle(replicas=2)})
    cluster.wait_running("shop_web", 2)
    upgrade(cluster, 2)

    # an old node joins through the new manager, while the old one leads
    join(3, "worker", 2)
    cluster.stack("service", "scale", "shop_web=3")
    assert 3 in {one.host for one in cluster.wait_running("shop_web", 3)}

    # it goes on with new managers only
    upgrade(cluster, 1)
    wait_for("the managers to show their release", lambda: upgraded() == {"h1", "h2"})
    cluster.deploy("later", {"web": idle(placement={"constraints": ["node.hostname == h3"]})})
    upgrade(cluster, 3)
    cluster.wait_running("shop_web", 3)
    cluster.wait_running("later_web", 1)


@pytest.mark.variant(
    of="test_an_upgrade_outlives_its_leader_stops_at_a_broken_node_and_then_goes_on"
)
def test_an_upgrade_restarts_no_container_and_new_features_wait_for_new_nodes(
    last_release: Cluster, tmp_path: Path
) -> None:
    cluster = last_release

    def enter_all_and_read_logs() -> None:
        for host in HOSTS:
            [task] = [one for one in cluster.running_tasks("shop_web") if one.node == f"h{host}"]
            assert cluster.stack("exec", task.id, "hostname").stdout == f"h{host}\n"
        assert cluster.stack("service", "logs", "shop_web").stdout.count("began") == len(HOSTS)

    def is_open(host: int, address: str) -> bool:
        said = cluster.lab.enter(host, *probe("ask", "tcp", address, 8080, 1))
        return not said.stdout.startswith("error")

    def deploy_with_ipv6(stack: str) -> str:
        """Two tasks for the manager and the worker that is upgraded last."""
        web = idle(replicas=2, placement={"constraints": [f"node.hostname != h{source}"]})
        networks = {"default": {"enable_ipv6": True}}
        file = cluster.compose_file({"services": {"web": web}, "networks": networks})
        return cluster.stack("deploy", "-c", file, "--resolve-image", "never", stack).stderr

    def hosts_with_ipv6(service: str) -> list[int]:
        return [
            task.host
            for task in cluster.wait_running(service, 2)
            if "eth" in cluster.enter(task, "cat", "/proc/net/if_inet6").stdout
        ]

    def release_of(host: int) -> str:
        return str(cluster.node(host)["Description"]["StackdVersion"])

    def upgrade_and_wait(host: int, away_s: float = 0.0) -> None:
        old = release_of(host)
        upgrade(cluster, host, away_s)
        wait_for(f"h{host} to report its release", lambda: release_of(host) != old)
        for one in HOSTS:
            cluster.wait_for_node(one, "ready")

    cluster.stack("cluster", "init", "--advertise-addr", cluster.address(1))
    for host in WORKERS:
        cluster.join(host)
    stay = "trap exit TERM; while :; do sleep 1; done"
    services = {
        "web": {**lean(mode="global"), "command": ["sh", "-c", f"echo began; {stay}"]},
        "api": lean(replicas=3),
        "db": {
            **lean(placement={"constraints": ["node.role == worker"]}),
            "command": ["sh", "-c", f"hostname >> /data/hosts; {stay}"],
            "volumes": ["data:/data"],
        },
    }
    file = cluster.compose_file({"services": services, "volumes": {"data": {}}})
    cluster.stack("deploy", "-c", file, "--resolve-image", "never", "shop")
    [database] = cluster.wait_running("shop_db", 1)
    source, target = database.host, next(host for host in WORKERS if host != database.host)
    deploy_with_ipv6("before")
    save = ("volume", "save", "shop_data", "-o", str(tmp_path / "data.tar"))
    gate = {"web": server(*both(8080, **{"x-allow": "cluster"}), replicas=1)}
    move = ("volume", "move", "shop_data", f"h{target}")

    with cluster.unchanged("shop_web", "shop_api", "shop_db", "before_web"):
        # a new worker under the old leader is against the order: that one does not wait for it
        cluster.docker("swarm", "update", "--dispatcher-heartbeat", "5s")
        upgrade_and_wait(source)
        cluster.docker("swarm", "update", "--dispatcher-heartbeat", "1s")
        enter_all_and_read_logs()
        for command in (save, move):
            refusal = cluster.stack(*command, code=1).stderr
            assert "the leader has an older release of stackd: finish the upgrade" in refusal
        assert "knows no such setting" in cluster.deploy("gate", gate, code=1).stderr
        upgrade_and_wait(1)  # and an old one under the new leader
        assert f"only on 127.0.0.1 of h{target}," in cluster.deploy("gate", gate).stderr
        wait_for("the port on the old node", lambda: is_open(target, "127.0.0.1"))
        wait_for("the port on the new node", lambda: is_open(1, cluster.address(source)))
        assert not is_open(1, cluster.address(target))
        assert "network before_default stays not for IPv6" in deploy_with_ipv6("before")
        assert hosts_with_ipv6("before_web") == []
        deploy_with_ipv6("after")
        assert hosts_with_ipv6("after_web") == [1, 1]
        enter_all_and_read_logs()
        cluster.stack(*save)
        refusal = cluster.stack(*move, code=1).stderr
        assert f"h{target}: it has an older release of stackd: finish the upgrade" in refusal
        upgrade_and_wait(target, SLOW_START_S)  # it ends without a word
        wait_for("the port after the upgrade", lambda: is_open(1, cluster.address(target)))
        cluster.stack("rm", "gate", "after")
        wait_for(
            "their tasks to be gone",
            lambda: not cluster.container_ids("gate_web") | cluster.container_ids("after_web"),
        )
        upgrade(cluster, source, SLOW_START_S)  # as in the next upgrade
    cluster.stack(*move)
    [database] = cluster.wait_running("shop_db", 1)
    expected = f"h{source}\nh{target}\n"
    wait_for("the data", lambda: cluster.enter(database, "cat", "/data/hosts").stdout == expected)


@pytest.mark.variant(
    of="test_an_upgrade_outlives_its_leader_stops_at_a_broken_node_and_then_goes_on"
)
def test_slow_managers_keep_their_containers_under_an_earlier_leader(last_release: Cluster) -> None:
    cluster = last_release
    cluster.stack("cluster", "init", "--advertise-addr", cluster.address(1))
    for host in (2, 3):
        join = ("cluster", "join", "--token", cluster.token("manager"))
        cluster.stack(*join, f"{cluster.address(1)}:2377", host=host)
    cluster.deploy("shop", {"web": lean(replicas=3)})
    spec = cluster.api("GET", "/swarm")["Spec"]
    with cluster.unchanged("shop_web"):
        for host in (2, 1):  # then a manager of either release leads
            upgrade(cluster, host, SLOW_START_S)
            assert cluster.api("GET", "/swarm")["Spec"] == spec
