"""Hosts join the cluster with a token, leave it, and join again."""

import pytest

from tests.e2e.conftest import Measure
from tools.lab.cluster import MANAGER, Cluster, lean, wait_for

JOINING = 3
PLACES = '?filters={"runtime":["attachment"]}'


def refused(cluster: Cluster, *command: str, host: int) -> str:
    """The one line with which a command of a host ends."""
    said = cluster.stack(*command, host=host, code=1)
    [line] = said.stderr.splitlines()
    assert line.startswith("error: ")
    return line


def join(cluster: Cluster, token: str, address: str = "") -> tuple[str, ...]:
    """The command that joins the manager's cluster, or what is at another address."""
    address = address or f"{cluster.address(MANAGER)}:2377"
    return ("cluster", "join", "--token", token, address)


def is_clean(cluster: Cluster, host: int) -> bool:
    """Whether a host is in no cluster, and nothing of one is left on it."""
    kept = [c for c in cluster.containers(all_states=True) if c.host == host]
    state = cluster.swarm_state(host)
    return state["LocalNodeState"] == "inactive" and not state["NodeID"] and not kept


def test_an_invalid_token_is_refused_and_changes_nothing(cluster: Cluster) -> None:
    token = cluster.token()
    cluster.stack("cluster", "leave", host=JOINING)
    nodes = len(cluster.api("GET", "/nodes"))
    head, secret = token.rsplit("-", 1)
    wrong_secret = f"{head}-{secret[::-1]}"
    for wrong, reason in (
        (wrong_secret, "join token"),
        ("SWMTKN-1-nonsense", "join token"),
        ("", "JoinToken: it is required"),
    ):
        line = refused(cluster, *join(cluster, wrong), host=JOINING)
        assert reason in line
        assert secret not in line
        assert is_clean(cluster, JOINING)
    assert len(cluster.api("GET", "/nodes")) == nodes
    cluster.stack(*join(cluster, token), host=JOINING)


def test_a_worker_that_leaves_removes_its_containers(cluster: Cluster, measure: Measure) -> None:
    cluster.deploy("shop", {"web": lean(replicas=3)})
    gone = {c.id for c in cluster.containers() if c.host == 2}
    node = cluster.node(2)["ID"]
    with measure("leave as a worker of one task"):
        cluster.stack("cluster", "leave", host=2)
    assert is_clean(cluster, 2)
    assert cluster.api("GET", f"/nodes/{node}")["Status"]["State"] == "down"
    with measure("tasks run elsewhere after a worker has left"):
        after = cluster.wait_running("shop_web", 3, without=gone)
    assert {c.host for c in after} == {1, 3}

    # The node object stays until it is removed; joining again makes a new one.
    said = cluster.stack("node", "rm", "h2").stdout
    assert said.strip() == node
    cluster.join(2)
    cluster.wait_for_node(2, "ready")
    assert cluster.node(2)["ID"] != node
    cluster.stack("service", "scale", "shop_web=4")
    four = cluster.wait_running("shop_web", 4)
    assert [c.host for c in four].count(2) == 1


@pytest.mark.variant(of="test_a_worker_that_leaves_removes_its_containers")
def test_a_host_that_leaves_keeps_its_plain_containers_and_replaces_its_entry(
    cluster: Cluster,
) -> None:
    cluster.docker("network", "create", "-d", "overlay", "--attachable", "yard")
    plain = ("--restart", "always", "--network", "yard", "stackyard/test:1")
    cluster.docker("run", "-d", "--name", "box", *plain, host=JOINING)
    wait_for("the managers to know the container", lambda: cluster.api("GET", "/tasks" + PLACES))
    said = cluster.docker("network", "rm", "yard", code=1).stderr
    assert "container box on h3" in said
    former = cluster.node(JOINING)["ID"]
    cluster.stack("cluster", "leave", host=JOINING)
    engine = {n["Name"] for n in cluster.lab.engine(JOINING, "GET", "/networks")}
    assert "yard" not in engine
    cluster.docker("restart", "-t", "0", "box", host=JOINING)
    assert "has left the cluster" in cluster.stack("cluster", "doctor").stdout
    cluster.join(JOINING)
    cluster.wait_for_node(JOINING, "ready")  # which there is only once
    assert cluster.node(JOINING)["ID"] != former


def test_a_manager_leaves_only_with_force_and_its_cluster_can_be_restored(cluster: Cluster) -> None:
    cluster.deploy("shop", {"web": lean(replicas=3)})
    old = cluster.token()
    with cluster.unchanged("shop_web"):
        assert "--force" in refused(cluster, "cluster", "leave", host=MANAGER)
    said = cluster.stack("cluster", "leave", "--force", host=MANAGER).stdout
    assert is_clean(cluster, MANAGER)
    directory = cluster.lab.host(MANAGER).directory / "stackd"
    kinds = {".pem", ".key", ".crt", ".wal", ".snap"}
    [former] = {
        p.relative_to(directory).parts[:2] for p in directory.rglob("*") if p.suffix in kinds
    }
    [lay_back] = [line.strip() for line in said.splitlines() if line.startswith("    cp ")]
    assert lay_back == f"cp -a {directory.joinpath(*former)}/. {directory}/"
    error, advice = cluster.stack("ls", host=MANAGER, code=1).stderr.splitlines()
    assert "not a swarm manager" in error
    assert "stack node add" in advice

    cluster.lab.init_cluster(MANAGER)
    assert cluster.service_names() == set()
    assert [n["Description"]["Hostname"] for n in cluster.api("GET", "/nodes")] == ["h1"]
    assert cluster.token() != old
    # A worker of the old cluster does not get in by what it has; it must leave and join.
    cluster.stack("cluster", "leave", "--force", host=2)
    assert is_clean(cluster, 2)
    cluster.join(2)
    cluster.wait_for_node(2, "ready")

    for host in (2, MANAGER):
        cluster.stack("cluster", "leave", "--force", host=host)
    cluster.lab.kill_stackd(MANAGER)
    cluster.lab.enter(MANAGER, *lay_back.split())
    cluster.lab.start_stackd(MANAGER)
    cluster.wait_running("shop_web", 3)
    assert cluster.token() == old
    cluster.wait_for_node(3, "ready")  # it has never left
