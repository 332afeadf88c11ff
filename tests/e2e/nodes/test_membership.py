"""Hosts join the cluster with a token, leave it, and join again."""

import pytest

from tests.e2e.conftest import Measure
from tools.lab.cluster import HOSTS, MANAGER, WORKERS, Cluster, lean, wait_for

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


@pytest.mark.variant(of="test_a_token_is_not_sent_to_another_cluster")
def test_the_token_of_another_cluster_is_refused(cluster: Cluster) -> None:
    for host in WORKERS:
        cluster.stack("cluster", "leave", host=host)
    cluster.stack("cluster", "init", "--advertise-addr", cluster.address(3), host=3)
    line = refused(cluster, *join(cluster, cluster.token(host=3)), host=2)
    assert "another cluster" in line
    assert is_clean(cluster, 2)
    # Each token still opens its own cluster, and only that.
    cluster.stack(*join(cluster, cluster.token(host=3), f"{cluster.address(3)}:2377"), host=2)
    here, there = (cluster.api("GET", "/nodes", host=host) for host in (MANAGER, 3))
    ready = [n["ID"] for n in there if n["Status"]["State"] == "ready"]
    assert cluster.swarm_state(2)["NodeID"] in ready
    assert cluster.swarm_state(2)["NodeID"] not in [n["ID"] for n in here]


@pytest.mark.variant(of="test_an_invalid_token_is_refused_and_changes_nothing")
def test_a_rotated_token_is_refused(cluster: Cluster) -> None:
    old = cluster.token()
    cluster.stack("cluster", "leave", host=JOINING)
    cluster.stack("cluster", "token", "worker", "--rotate")
    assert "join token" in refused(cluster, *join(cluster, old), host=JOINING)
    cluster.stack(*join(cluster, cluster.token()), host=JOINING)


def test_a_second_init_and_a_second_join_change_nothing(cluster: Cluster) -> None:
    token = cluster.token()
    before = [cluster.swarm_state(host)["NodeID"] for host in HOSTS]
    for host in HOSTS:
        assert "already part of a swarm" in refused(cluster, "cluster", "init", host=host)
        assert "already part of a swarm" in refused(cluster, *join(cluster, token), host=host)
    assert [cluster.swarm_state(host)["NodeID"] for host in HOSTS] == before
    assert cluster.token() == token
    assert len(cluster.api("GET", "/nodes")) == len(HOSTS)


@pytest.mark.variant(of="test_an_unreachable_manager_is_reported")
def test_joining_an_unreachable_manager_is_an_error(cluster: Cluster, measure: Measure) -> None:
    token = cluster.token()
    cluster.stack("cluster", "leave", host=JOINING)
    nobody = cluster.address(50)
    closed = f"{cluster.address(2)}:2399"
    for address in (closed, nobody):
        with measure(f"refuse to join at {address}"):
            line = refused(cluster, *join(cluster, token, address), host=JOINING)
        assert address.partition(":")[0] in line
        assert is_clean(cluster, JOINING)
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


def test_a_host_that_leaves_keeps_its_plain_containers_and_replaces_its_entry(
    cluster: Cluster,
) -> None:
    cluster.docker("network", "create", "-d", "overlay", "--attachable", "yard")
    plain = ("--restart", "always", "--network", "yard", "stackyard/test:1")
    cluster.docker("run", "-d", "--name", "box", *plain, host=JOINING)
    wait_for("the managers to know the container", lambda: cluster.api("GET", "/tasks" + PLACES))
    said = cluster.docker("network", "rm", "yard", code=1).stderr
    assert "network yard is in use by container box on h3" in said
    former = cluster.node(JOINING)["ID"]
    cluster.stack("cluster", "leave", host=JOINING)
    engine = {n["Name"] for n in cluster.lab.engine(JOINING, "GET", "/networks")}
    assert "yard" not in engine
    cluster.docker("restart", "-t", "0", "box", host=JOINING)
    assert "has left the cluster" in cluster.stack("cluster", "doctor").stdout
    cluster.join(JOINING)
    cluster.wait_for_node(JOINING, "ready")  # which there is only once
    assert cluster.node(JOINING)["ID"] != former


def test_a_ready_node_is_removed_only_with_force_and_then_refused(cluster: Cluster) -> None:
    cluster.deploy("shop", {"web": lean(replicas=4)})
    node = cluster.node(3)["ID"]
    assert "down" in refused(cluster, "node", "rm", "h3", host=MANAGER)
    cluster.wait_running("shop_web", 4)
    cluster.stack("node", "rm", "--force", "h3")
    wait_for(
        "four tasks on the others",
        lambda: (
            sorted(t.node for t in cluster.running_tasks("shop_web")) == ["h1"] * 2 + ["h2"] * 2
        ),
    )
    assert node not in [n["ID"] for n in cluster.api("GET", "/nodes")]
    wait_for("h3 to stop its tasks", lambda: {c.host for c in cluster.containers()} == {1, 2})
    cluster.stack("cluster", "leave", "--force", host=3)
    assert is_clean(cluster, 3)
    cluster.join(3)
    cluster.wait_for_node(3, "ready")
    cluster.wait_running("shop_web", 4)


@pytest.mark.variant(of="test_a_manager_leaves_only_with_force_and_its_cluster_can_be_restored")
def test_a_worker_can_leave_although_no_manager_responds(
    cluster: Cluster, measure: Measure
) -> None:
    cluster.deploy("shop", {"web": lean(replicas=3)})
    cluster.lab.kill_stackd(MANAGER)
    with measure("leave as a worker while the manager is away"):
        cluster.stack("cluster", "leave", "--force", host=2)
    assert is_clean(cluster, 2)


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


@pytest.mark.variant(of="test_leaving_removes_all_state")
def test_a_host_that_left_stays_out_after_a_restart_of_stackd(cluster: Cluster) -> None:
    cluster.stack("cluster", "leave", host=JOINING)
    cluster.lab.kill_stackd(JOINING)
    cluster.lab.start_stackd(JOINING)
    assert is_clean(cluster, JOINING)
