"""Failed containers, daemons and hosts are replaced, without duplicates."""

import signal
import time
from datetime import datetime, timedelta
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.conftest import Measure
from tools.lab.cluster import MANAGER, Cluster, idle, lean, wait_for
from tools.lab.host import environment

STEADY_S = 1.5  # longer than the restart delay of the tasks here
FAILING = {
    "image": "stackyard/test:1",
    "command": ["sh", "-c", "exit 3"],
}


def steady(cluster: Cluster, service: str, replicas: int) -> None:
    """Wait for exactly so many containers, and that the tasks then stay as they are for a while."""
    seen: list[tuple[float, object]] = []

    def long_enough() -> bool:
        containers = frozenset(c.id for c in cluster.wait_running(service, replicas))
        tasks = frozenset(t.id for t in cluster.tasks(service))
        if seen and seen[-1][1] == (containers, tasks):
            return time.monotonic() - seen[-1][0] > STEADY_S
        seen.append((time.monotonic(), (containers, tasks)))
        return False

    wait_for(f"{service} to be steady", long_enough, pause_s=0.3)


def test_an_exited_container_is_replaced_after_the_restart_delay(cluster: Cluster) -> None:
    policy = {"condition": "any", "delay": "1s"}
    cluster.deploy("shop", {"bad": {**FAILING, "deploy": {"restart_policy": policy}}}, "--detach")

    def ended() -> list[Any]:
        return [t for t in cluster.tasks("shop_bad") if t.state == "failed"]

    wait_for("three failures", lambda: len(ended()) >= 3)
    assert {(t.slot, t.exit_code) for t in ended()} == {(1, 3)}
    assert "exit (3)" in ended()[0].error
    containers = [c for c in cluster.containers("shop_bad", all_states=True) if c.state == "exited"]
    states = sorted((cluster.inspect(c)["State"] for c in containers), key=lambda s: s["StartedAt"])
    for earlier, later in pairwise(states):
        waited = moment(later["StartedAt"]) - moment(earlier["FinishedAt"])
        assert waited >= timedelta(seconds=0.9)  # the engine's clock is not the manager's


def moment(text: str) -> datetime:
    """A time as engines write it: UTC, in nanoseconds, without zeros at the end."""
    return datetime.fromisoformat(text.rstrip("Z")[:26].ljust(26, "0"))


def test_restarts_stop_after_the_maximum_number_of_attempts(cluster: Cluster) -> None:
    policy = {"condition": "on-failure", "delay": "0s", "max_attempts": 2}
    said = cluster.deploy(
        "shop",
        {"bad": {**FAILING, "deploy": {"restart_policy": policy}}},
        *("--stable", "5", "--timeout", "60"),  # a look may find it running for a moment
        code=1,
    )
    assert "exit (3)" in said.stderr
    wait_for(
        "three attempts",
        lambda: [t.state for t in cluster.tasks("shop_bad")] == ["failed"] * 3,
    )


def test_tasks_of_a_host_that_lost_power_are_replaced(cluster: Cluster, measure: Measure) -> None:
    cluster.deploy("shop", {"web": idle(replicas=3)})
    with measure("tasks run elsewhere after a power cut"):
        cluster.lab.poweroff(3)
        elsewhere = cluster.wait_running("shop_web", 3)
    assert {c.host for c in elsewhere} == {1, 2}
    with measure("a host is ready again after power on"):
        cluster.lab.poweron(3)
        cluster.wait_for_node(3, "ready")
    steady(cluster, "shop_web", 3)
    assert cluster.container_ids("shop_web") == {c.id for c in elsewhere}


@pytest.mark.variant(of="test_tasks_of_a_host_that_lost_power_are_replaced")
def test_a_host_that_is_shut_down_is_marked_down_at_once(
    cluster: Cluster, measure: Measure, tmp_path: Path
) -> None:
    """Hosts here have no systemd: the program that is asked for its state is a stand-in."""
    systemctl = tmp_path / "systemctl"
    systemctl.write_text("#!/bin/sh\necho stopping\nexit 1\n")
    systemctl.chmod(0o755)
    cluster.deploy("shop", {"web": lean(replicas=4)})
    cluster.lab.kill_stackd(3, signal.SIGTERM)
    path = f"{tmp_path}:{environment()['PATH']}"
    cluster.lab.start_stackd(3, variables={"PATH": path})
    cluster.wait_for_node(3, "ready")
    steady(cluster, "shop_web", 4)
    with measure("tasks run elsewhere when their host shuts down"):
        cluster.lab.kill_stackd(3, signal.SIGTERM)
        assert cluster.node(3)["Status"]["State"] == "down"
        wait_for(
            "four tasks on the others",
            lambda: (
                sorted(t.node for t in cluster.running_tasks("shop_web"))
                == ["h1", "h1", "h2", "h2"]
            ),
        )
    cluster.lab.start_stackd(3)
    cluster.wait_for_node(3, "ready")
    steady(cluster, "shop_web", 4)


# It comes last, as nodes keep a long period until their next heartbeat.
def test_containers_survive_killed_daemons_and_a_short_network_failure(
    cluster: Cluster, measure: Measure
) -> None:
    cluster.deploy("shop", {"web": lean(replicas=3)})
    with cluster.unchanged("shop_web"):
        cluster.lab.link(2, "down")
        cluster.lab.link(2, "up")
        steady(cluster, "shop_web", 3)
    with cluster.unchanged("shop_web"):
        cluster.lab.kill_stackd(MANAGER)
        with measure("a killed manager answers again, its data read"):
            cluster.lab.start_stackd(MANAGER)
            wait_for("the manager to lead", lambda: cluster.api("GET", "/services"))
        steady(cluster, "shop_web", 3)
    with cluster.long_heartbeats(), cluster.unchanged("shop_web"):
        cluster.lab.kill_stackd(2)
        cluster.lab.start_stackd(2)
        cluster.wait_for_node(2, "ready")
        steady(cluster, "shop_web", 3)
    assert {cluster.inspect(c)["RestartCount"] for c in cluster.containers()} == {0}
