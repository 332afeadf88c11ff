"""A deployment reports a port of the hosts that is in use."""

from tools.lab.cluster import Cluster, idle

WEB = {**idle(replicas=3), "ports": [{"target": 8080, "published": 8080, "mode": "host"}]}


def test_a_host_port_in_use_is_reported_and_stays_with_its_service(cluster: Cluster) -> None:
    cluster.deploy("shop", {"web": WEB})
    before = cluster.container_ids("shop_web")
    clash = {**idle(), "ports": WEB["ports"]}
    said = cluster.deploy("other", {"web": clash}, "--timeout", "2", code=4)
    [line] = [line for line in said.stderr.splitlines() if line.startswith("error: ")]
    assert "other_web: 0/1 running: no suitable node" in line
    assert "host-mode port already in use on 3 nodes" in line
    assert cluster.container_ids() == before
    # Once there is room it runs, without being asked again.
    cluster.stack("service", "scale", "shop_web=2")
    cluster.wait_running("other_web", 1)
    cluster.wait_running("shop_web", 2)


def test_a_host_port_used_by_a_plain_container_is_reported(cluster: Cluster) -> None:
    for host in (1, 2, 3):
        cluster.docker("run", "-d", "-p", "8080:8080", "stackyard/test:1", host=host)
    said = cluster.deploy(
        "shop", {"web": {**WEB, "deploy": {"replicas": 1}}}, "--timeout", "3", code=5
    )
    [line] = [line for line in said.stderr.splitlines() if line.startswith("error: ")]
    assert "shop_web" in line
    assert "8080" in line
