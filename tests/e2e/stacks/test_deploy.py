"""Compose files become containers on three hosts, which go when the stack is removed."""

from functools import partial

from tests.e2e.conftest import Measure
from tools.lab.cluster import HOSTS, Cluster, idle, wait_for

HELLO = "compose_examples/hello/docker-compose.yml"


def test_hello_runs_on_every_host_is_listed_and_a_repeated_deployment_changes_nothing(
    cluster: Cluster, measure: Measure
) -> None:
    with measure("stack deploy of hello until it has run for a second"):
        cluster.stack("deploy", "-c", HELLO, "hello")
    containers = cluster.wait_running("hello_web", 3)
    assert {container.host for container in containers} == set(HOSTS)
    for container in containers:
        answer = wait_for("an answer", partial(cluster.http, container.host, 8080))
        assert answer == f"Hello from container {container.id[:12]}\n"
    with cluster.unchanged("hello_web"), measure("stack deploy of the same file again"):
        said = cluster.stack("deploy", "-c", HELLO, "hello")
    assert "reating" not in said.stdout
    assert "hello_web: 3/3 running" in said.stdout
    assert_listed(cluster)


def assert_listed(cluster: Cluster) -> None:
    """Check what the listings say of the stack `hello`, as tables and as JSON."""
    assert cluster.rows("ls") == [{"Name": "hello", "Services": "1", "Health": "ok"}]
    [service] = cluster.rows("services", "hello")
    assert (
        service.items()
        >= {
            "Name": "hello_web",
            "Mode": "replicated",
            "Replicas": "3/3",
            "Image": "stackyard/hello:1",
            "Ports": "*:8080->8080/tcp",
        }.items()
    )
    assert cluster.rows("service", "ls") == [service]
    tasks = cluster.rows("ps", "hello")
    assert [task["Name"] for task in tasks] == ["hello_web.1", "hello_web.2", "hello_web.3"]
    assert {task["Node"] for task in tasks} == {"h1", "h2", "h3"}
    assert all(task["CurrentState"].startswith("Running ") for task in tasks)
    assert [one["ID"] for one in cluster.rows("service", "ps", "hello_web")] == [
        one["ID"] for one in tasks
    ]
    nodes = cluster.rows("node", "ls")
    assert [(n["Hostname"], n["Status"], n["ManagerStatus"]) for n in nodes] == [
        ("h1", "Ready", "Leader"),
        ("h2", "Ready", ""),
        ("h3", "Ready", ""),
    ]
    for command, heading in (
        (("ls",), "NAME"),
        (("services", "hello"), "ID"),
        (("ps", "hello"), "ID"),
        (("node", "ls"), "ID"),
    ):
        lines = cluster.stack(*command).stdout.splitlines()
        assert lines[0].startswith(heading)
        assert len(lines) > 1


def test_a_removed_stack_is_gone_when_the_command_returns(
    cluster: Cluster, measure: Measure
) -> None:
    cluster.deploy("hello", {"web": idle()})
    with measure("stack rm of one service"):
        cluster.stack("rm", "hello")
    assert cluster.containers("hello_web") == []
    assert cluster.rows("ls") == []
    assert "hello_default" not in [network["Name"] for network in cluster.api("GET", "/networks")]
    wait_for("the removal of containers", lambda: not cluster.containers(all_states=True))
    wait_for(
        "the tasks to be forgotten", lambda: cluster.stack("ps", "hello", code=None).returncode
    )
    cluster.stack("ps", "hello", code=1)
    cluster.deploy("hello", {"web": idle()})
