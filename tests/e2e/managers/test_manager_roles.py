"""Managers join, leave and change their roles while the cluster runs."""

import subprocess
from pathlib import Path

from tests.e2e.conftest import Measure
from tools.lab.cluster import lean, wait_for
from tools.lab.manager_group import MANAGERS, WORKERS, ManagerGroup, healed


def test_dockers_client_can_do_everything_through_a_follower(
    group: ManagerGroup, tmp_path: Path
) -> None:
    follower = next(host for host in MANAGERS if host != group.leader())
    seen = tmp_path / "events"
    stream = seen.open("w")
    events = subprocess.Popen(
        [
            *("docker", "-H", f"unix://{group.lab.host(follower).stackd_socket}", "events"),
            *("--format", "{{.Type}} {{.Action}} {{.Actor.Attributes.name}}"),
        ],
        stdout=stream,
    )
    try:
        wait_for("events", lambda: group.write(follower) and seen.read_text())
        command = ["sh", "-c", "echo hello from a task; exec sleep 1000"]
        group.docker(
            *("service", "create", "-d", "--name", "talk", "--replicas", "2"),
            *("--stop-grace-period", "1s", "stackyard/test:1", *command),
            host=follower,
        )
        wait_for("two tasks", lambda: len(group.running_tasks("talk")) == 2)
        for host in MANAGERS:
            listed = group.docker("service", "ls", "--format", "{{.Name}} {{.Replicas}}", host=host)
            assert listed.stdout.strip() == "talk 2/2"
            shown = group.docker("service", "ps", "talk", "--format", "{{.Node}}", host=host)
            assert len(shown.stdout.split()) == 2
            nodes = group.docker(
                "node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}", host=host
            )
            assert sorted(line.split()[0] for line in nodes.stdout.splitlines()) == [
                f"h{i}" for i in (*MANAGERS, *WORKERS)
            ]
            assert nodes.stdout.count("Leader") == 1
            assert nodes.stdout.count("Reachable") == 2
        wait_for(
            "two lines of log",
            lambda: (
                group.docker("service", "logs", "--raw", "talk", host=follower).stdout.count(
                    "hello from a task"
                )
                == 2
            ),
        )
        group.docker("service", "scale", "-d", "talk=1", host=follower)
        wait_for("one task", lambda: len(group.running_tasks("talk")) == 1)
        group.docker("service", "rm", "talk", host=follower)
        wait_for("the last event", lambda: "service remove talk" in seen.read_text())
    finally:
        events.terminate()
        events.wait(timeout=30)
        stream.close()
    lines = seen.read_text().splitlines()
    assert lines.index("service create talk") < lines.index("service remove talk")


def test_a_worker_is_promoted_and_demoted(group: ManagerGroup, measure: Measure) -> None:
    host = WORKERS[0]
    node_id = group.swarm_state(host)["NodeID"]
    assert "manager" in group.answer(host, "GET", "/services")[1]
    group.docker("node", "promote", node_id)
    with measure("a promoted worker answers for the cluster"):
        wait_for("it to answer", lambda: group.api("GET", "/nodes", host=host), pause_s=0.02)
    group.wait_role(host, "manager")
    name = group.write(host)
    assert name in group.written(group.leader())
    assert group.leaders((*MANAGERS, host)) == {group.leader()}
    group.docker("node", "demote", node_id)
    group.wait_role(host, "worker")
    assert "not a swarm manager" in group.answer(host, "GET", "/services")[1]
    raft = group.lab.host(host).directory / "stackd/raft"
    wait_for("its copy of the state to be gone", lambda: not raft.exists())


def test_the_leader_can_leave(group: ManagerGroup) -> None:
    old = group.leader()
    rest = [host for host in MANAGERS if host != old]
    name = group.write(old)
    group.docker("swarm", "leave", "--force", host=old)
    group.asked = group.leader(rest)
    assert name in group.written(group.asked)
    assert group.write(group.asked)
    assert not [
        node
        for node in group.api("GET", "/nodes")
        if "ManagerStatus" in node and node["Status"]["State"] == "down"
    ]


def test_a_cluster_can_be_recovered_after_the_loss_of_its_quorum(group: ManagerGroup) -> None:
    group.deploy(
        "shop", {"web": lean(replicas=2, placement={"constraints": ["node.role==worker"]})}
    )
    before = group.container_ids()
    saved, *lost = MANAGERS
    name = group.write(saved)
    for program, noun in ((group.docker, "swarm"), (group.stack, "cluster")):
        refused = program(noun, "init", "--force-new-cluster", host=saved, code=1)
        assert "3 of 3" in refused.stderr
    with healed(group):
        for host in lost:
            group.lab.kill_stackd(host)
        status, _ = group.answer(saved, "POST", "/configs/create", {"Name": "x", "Data": "eA=="})
        assert status == 503
        status, text = group.answer(saved, "GET", "/services")
        assert status == 503
        assert "more than half of the managers" in text
        group.docker("swarm", "init", "--force-new-cluster", host=saved)
        group.asked = saved
        assert name in group.written(saved)
        after = group.write(saved)
        roles = {
            n["Description"]["Hostname"]: n["Spec"]["Role"] for n in group.api("GET", "/nodes")
        }
        assert roles == {
            f"h{h}": "manager" if h == saved else "worker" for h in (*MANAGERS, *WORKERS)
        }
        for worker in WORKERS:
            group.wait_for_node(worker, "ready")
        assert group.container_ids() == before
        # The lost managers come back as workers, and report that. In turn: together they are a
        # majority, which might elect a leader first.
        for host in lost:
            group.lab.start_stackd(host)
            wait_for(
                "the node to name the way back",
                lambda host=host: (
                    "'stack node promote' makes it one again"
                    in group.answer(host, "GET", "/nodes")[1]
                ),
            )
    for host in lost:
        group.wait_role(host, "worker")
        wait_for(
            "the node to say what it was",
            lambda host=host: (
                f"h{host} was a manager until the cluster was recreated"
                in group.stack("node", "ls", host=saved).stderr
            ),
        )
        assert list((group.lab.host(host).directory / "stackd/former").glob("*/raft/*"))
    assert {name, after} <= set(group.written(saved))
    group.stack("node", "promote", *(f"h{host}" for host in lost), host=saved)
    for host in lost:
        group.wait_role(host, "manager")
    assert after in group.written(lost[0])
