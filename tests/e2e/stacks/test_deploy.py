"""Compose files become containers on three hosts, and are updated when the file changes."""

import json
from functools import partial
from typing import Any

import pytest

from tests.e2e.conftest import Measure
from tools.lab.cluster import HOSTS, Cluster, idle, lean, wait_for

HELLO = "compose_examples/hello/docker-compose.yml"
GUESTBOOK = "compose_examples/guestbook/docker-compose.yml"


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
    missing = cluster.stack("ps", "hello", code=1)
    assert missing.stderr == "error: nothing found in stack: hello\n"
    cluster.deploy("hello", {"web": idle()})


@pytest.mark.variant(of="test_the_site_returns_with_its_data_when_the_old_server_dies")
def test_the_guestbook_keeps_its_entries(cluster: Cluster, measure: Measure) -> None:
    cluster.load_images("guestbook")
    with measure("stack deploy of guestbook"):
        cluster.stack("deploy", "-c", GUESTBOOK, "guestbook")
    counts = {s["Name"]: s["Replicas"] for s in cluster.rows("services", "guestbook")}
    assert counts == {
        "guestbook_db": "1/1",
        "guestbook_queue": "1/1",
        "guestbook_web": "2/2",
        "guestbook_worker": "2/2",
    }
    assert {c.host for c in cluster.containers()} == set(HOSTS)

    def entries(host: int) -> list[dict[str, Any]]:
        listed: list[dict[str, Any]] = json.loads(cluster.http(host, 8081, "/entries"))
        return listed

    wait_for("the guest book to answer", lambda: all(entries(host) == [] for host in HOSTS))
    entry = json.dumps({"name": "Ann", "text": "was here"})
    with measure("guestbook: an entry from the web through queue and worker to the database"):
        wait_for("the entry to be taken", lambda: cluster.http(2, 8081, "/entries", entry))
        shown = wait_for("the entry to show on another host", lambda: entries(3))
    assert shown[0].items() >= {"name": "Ann", "text": "was here"}.items()
    assert entries(1) == shown
    assert "Ann" in cluster.http(2, 8081)


def test_scaling_keeps_the_other_tasks(cluster: Cluster, measure: Measure) -> None:
    cluster.deploy("shop", {"web": lean(replicas=3)})
    three = cluster.container_ids("shop_web")
    cluster.stack("service", "scale", "shop_web=6")
    with measure("scale from 3 to 6"):
        six = cluster.wait_running("shop_web", 6)
    assert {c.id for c in six} > three
    assert sorted(c.host for c in six) == [1, 1, 2, 2, 3, 3]
    cluster.stack("service", "scale", "shop_web=2")
    with measure("scale from 6 to 2"):
        two = cluster.wait_running("shop_web", 2)
    assert {c.id for c in two} < {c.id for c in six}
    assert len({c.host for c in two}) == 2
    cluster.stack("service", "scale", "shop_web=0")
    cluster.wait_running("shop_web", 0)


@pytest.mark.variant(of="test_an_update_replaces_two_tasks_at_a_time_with_a_delay")
def test_an_update_replaces_one_task_at_a_time(cluster: Cluster, measure: Measure) -> None:
    service = lean(
        replicas=3, update_config={"parallelism": 1, "order": "stop-first", "monitor": "1s"}
    )
    cluster.deploy("shop", {"web": {**service, "environment": {"EDITION": "1"}}})
    old = cluster.containers("shop_web")
    with measure("rolling update of 3 replicas, one at a time"):
        cluster.deploy("shop", {"web": {**service, "environment": {"EDITION": "2"}}})
    new = cluster.wait_running("shop_web", 3, without={c.id for c in old})
    assert all("EDITION=2" in cluster.inspect(c)["Config"]["Env"] for c in new)
    stopped = sorted(cluster.inspect(c)["State"]["FinishedAt"] for c in old)
    started = sorted(cluster.inspect(c)["State"]["StartedAt"] for c in new)
    # Stop-first: each begins after one has ended. One at a time: the next ends after it has begun.
    moments = [moment for pair in zip(stopped, started, strict=True) for moment in pair]
    assert moments == sorted(moments)
