"""Nodes are drained, and tasks are placed by labels, constraints and their peers."""

from tests.e2e.conftest import Measure
from tools.lab.cluster import Cluster, idle, lean, wait_for


def test_a_drained_node_loses_its_tasks_and_gets_new_ones_when_active(
    cluster: Cluster, measure: Measure
) -> None:
    cluster.deploy("shop", {"web": lean(replicas=3)})
    stay = {c.id for c in cluster.containers("shop_web") if c.host != 2}
    go = {c.id for c in cluster.containers("shop_web") if c.host == 2}
    with measure("drain a node of one task"):
        cluster.docker("node", "update", "--availability", "drain", "h2")
        after = cluster.wait_running("shop_web", 3, without=go)
    assert {c.host for c in after} == {1, 3}
    assert {c.id for c in after} > stay
    assert {n["Hostname"]: n["Availability"] for n in cluster.rows("node", "ls")}["h2"] == "Drain"
    with cluster.unchanged("shop_web"):
        cluster.stack("node", "update", "--availability", "active", "h2")
    cluster.stack("service", "scale", "shop_web=4")
    four = cluster.wait_running("shop_web", 4)
    assert [c.host for c in four].count(2) == 1
    assert {c.id for c in four} > {c.id for c in after}


def test_tasks_are_placed_by_labels_and_constraints(cluster: Cluster) -> None:
    cluster.stack("node", "update", "--label-add", "zone=a", "h2")
    cluster.docker("node", "update", "--label-add", "zone=b", "h3")
    zone = ["node.labels.zone == a"]
    cluster.deploy("shop", {"web": lean(replicas=2, placement={"constraints": zone})})
    before = cluster.containers("shop_web")
    assert {c.host for c in before} == {2}

    # Without the label the node no longer fits, and no other does: the tasks wait and say why.
    cluster.stack("node", "update", "--label-rm", "zone", "h2")
    wait_for("the tasks to stop", lambda: not cluster.containers("shop_web"))

    def reasons() -> set[str]:
        return {t.error for t in cluster.tasks("shop_web") if t.state == "pending"}

    [reason] = wait_for("pending tasks with a reason", lambda: {r for r in reasons() if r})
    assert "no suitable node (scheduling constraints not satisfied on 3 nodes)" in reason

    cluster.stack("node", "update", "--label-add", "zone=a", "h3")
    after = cluster.wait_running("shop_web", 2, without={c.id for c in before})
    assert {c.host for c in after} == {3}


def test_reloaded_engine_labels_count_at_once(cluster: Cluster) -> None:
    fast = {"constraints": ["engine.labels.disk == fast"]}
    cluster.deploy("shop", {"web": lean(placement=fast)}, "--detach")
    cluster.lab.reload_engine("h3", {"labels": ["disk=fast"]})
    try:
        [container] = cluster.wait_running("shop_web", 1)
    finally:
        cluster.lab.reload_engine("h3", {})
    assert container.host == 3


def test_a_global_service_runs_on_every_suitable_node(cluster: Cluster) -> None:
    cluster.deploy("shop", {"agent": lean(mode="global")})
    three = cluster.wait_running("shop_agent", 3)
    assert sorted(c.host for c in three) == [1, 2, 3]
    cluster.stack("node", "update", "--availability", "drain", "h2")
    assert sorted(c.host for c in cluster.wait_running("shop_agent", 2)) == [1, 3]
    cluster.stack("node", "update", "--availability", "active", "h2")
    again = cluster.wait_running("shop_agent", 3)
    assert len({c.id for c in again} & {c.id for c in three}) == 2


def test_the_parts_of_a_site_share_a_node_and_return_to_it(cluster: Cluster) -> None:
    def hosts_of(*services: str) -> set[int]:
        return {one.host for name in services for one in cluster.wait_running(name, 1)}

    def notes() -> list[str]:
        return [one["Text"] for one in cluster.findings(code=None) if "all replicas" in one["Text"]]

    web = {**idle(), "ports": ["8080:80"], "environment": {"DB_HOST": "db"}}
    db = idle(placement={"constraints": ["node.hostname == h3"]})
    cluster.deploy("shop", {"web": web, "db": db})
    assert hosts_of("shop_web", "shop_db") == {3}
    cluster.stack("node", "drain", "--wait", "h2", "h3")
    cluster.deploy("blog", {"web": lean(replicas=2)})
    assert hosts_of("shop_web") == {1}
    assert not notes()
    for host in ("h2", "h3"):
        cluster.stack("node", "update", "--availability", "active", host)
    assert hosts_of("shop_db") == {3}
    assert notes() == ["all replicas of blog_web run on this node, although others could take some"]
    assert cluster.stack("node", "rebalance").stdout.splitlines()[-1] == "2 tasks moved"
    assert hosts_of("shop_web", "shop_db") == {3}
    assert not notes()
