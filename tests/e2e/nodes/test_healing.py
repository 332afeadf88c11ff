"""Failed containers, daemons and hosts are replaced, without duplicates or lost writes."""

import random
import signal
import threading
import time
from datetime import datetime, timedelta
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.conftest import Measure
from tests.support.host_firewalls import restart_engine
from tools.lab.cluster import HOSTS, MANAGER, WORKERS, Cluster, idle, lean, wait_for
from tools.lab.host import LabError, environment, in_parallel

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


@pytest.mark.variant(
    of="test_an_agent_catches_up_with_the_manager_and_the_engine_after_it_was_down"
)
def test_a_removed_container_is_replaced(cluster: Cluster, measure: Measure) -> None:
    cluster.deploy("shop", {"web": lean(replicas=3)})
    before = cluster.containers("shop_web")
    victim = next(c for c in before if c.host == 2)
    with measure("replace a container after docker rm -f (restart delay 1 s)"):
        cluster.docker("rm", "-f", victim.id, host=2)
        after = cluster.wait_running("shop_web", 3, without={victim.id})
    assert {c.id for c in before} - {victim.id} < {c.id for c in after}
    [failed] = [t for t in cluster.tasks("shop_web") if t.state == "failed"]
    assert failed.id == victim.task
    assert failed.error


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


def test_an_agent_catches_up_with_the_manager_and_the_engine_after_it_was_down(
    cluster: Cluster,
) -> None:
    on_h3 = {"constraints": ["node.hostname == h3"]}
    cluster.deploy("shop", {"web": lean(replicas=2, placement=on_h3), "old": lean(placement=on_h3)})
    removed, killed = cluster.containers("shop_web")
    cluster.lab.kill_stackd(3)
    cluster.lab.engine(3, "DELETE", f"/containers/{removed.id}?force=1")
    cluster.lab.engine(3, "POST", f"/containers/{killed.id}/kill")
    cluster.api("DELETE", "/services/shop_old")
    cluster.stack("service", "scale", "shop_web=3")
    cluster.lab.start_stackd(3)
    cluster.wait_running("shop_web", 3, without={removed.id, killed.id})
    steady(cluster, "shop_web", 3)
    wait_for(
        "no container of the removed", lambda: not cluster.containers("shop_old", all_states=True)
    )


def test_a_manager_killed_during_a_deployment_loses_no_acknowledged_write(
    cluster: Cluster, measure: Measure
) -> None:
    rng = random.Random(1)
    acknowledged: list[str] = []
    refused: list[str] = []

    def create() -> None:
        for number in range(8):
            template = {"ContainerSpec": {"Image": "stackyard/test:1"}}
            body = {
                "Name": f"s{number}",
                "TaskTemplate": template,
                "Mode": {"Replicated": {"Replicas": 1}},
            }
            try:
                cluster.api("POST", "/services/create", body)
            except (OSError, LabError) as error:
                refused.append(str(error))
                return
            acknowledged.append(str(body["Name"]))

    client = threading.Thread(target=create)
    client.start()
    time.sleep(rng.uniform(0.02, 0.8))  # the random moment
    cluster.lab.kill_stackd(MANAGER)
    client.join()
    ran = cluster.container_ids()
    with measure(
        f"recover from kill -9 during a deploy ({len(acknowledged)} services acknowledged)"
    ):
        cluster.lab.start_stackd(MANAGER)
        wait_for("the manager to lead", lambda: cluster.api("GET", "/swarm"))
        names = cluster.service_names()
        assert names >= set(acknowledged)
        assert len(names) <= len(acknowledged) + 1  # the one that was under way
        for name in names:
            cluster.wait_running(name, 1)
    assert cluster.container_ids() >= ran
    assert len(cluster.containers()) == len(names)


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


@pytest.mark.variant(of="test_a_stack_returns_after_a_power_failure")
def test_a_manager_that_lost_power_returns_with_its_state(cluster: Cluster) -> None:
    cluster.deploy("shop", {"web": idle(replicas=3)})
    workers = {c.id for c in cluster.containers() if c.host != MANAGER}
    cluster.lab.poweroff(MANAGER)
    assert cluster.container_ids() == workers
    cluster.lab.poweron(MANAGER)
    for host in HOSTS:
        cluster.wait_for_node(host, "ready")
    steady(cluster, "shop_web", 3)
    assert cluster.container_ids() > workers


def test_tasks_of_a_disconnected_worker_are_replaced(cluster: Cluster, measure: Measure) -> None:
    check = {"test": ["CMD", "true"], "interval": "1s"}  # so a replacement is known to serve
    cluster.deploy("shop", {"web": {**lean(replicas=3), "healthcheck": check}})
    cut_off = {c.id for c in cluster.containers("shop_web") if c.host == 2}
    with measure("tasks run elsewhere after a cut cable"):
        cluster.lab.link(2, "down")
        wait_for(
            "three tasks on the others",
            lambda: (
                [t.node for t in cluster.running_tasks("shop_web")].count("h2") == 0
                and len(cluster.running_tasks("shop_web")) == 3
            ),
        )
    assert {c.id for c in cluster.containers("shop_web") if c.host == 2} == cut_off
    with measure("a worker is ready and without duplicates after its cable is back"):
        cluster.lab.link(2, "up")
        cluster.wait_for_node(2, "ready")
        cluster.wait_running("shop_web", 3, without=cut_off)
    steady(cluster, "shop_web", 3)


@pytest.mark.variant(of="test_a_task_that_nothing_replaced_is_kept")
def test_a_worker_that_was_away_keeps_the_tasks_that_nothing_replaced(cluster: Cluster) -> None:
    on_h2 = {"constraints": ["node.hostname == h2"]}
    services = {
        "db": {
            **lean(placement=on_h2, restart_policy={"condition": "on-failure"}),
            "command": ["sh", "-c", "trap 'exit 0' TERM; while :; do sleep 1 & wait; done"],
            "volumes": ["data:/data"],
        },
        "agent": idle(mode="global"),
    }
    file = cluster.compose_file({"services": services, "volumes": {"data": {}}})
    cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "shop")
    before = cluster.container_ids()
    [database] = cluster.containers("shop_db")
    [asking] = [one for one in cluster.containers("shop_agent") if one.host == 1]

    def counts() -> list[str]:
        return [row["Replicas"] for row in cluster.rows("services", "shop")]

    def names() -> int:
        found = cluster.enter(asking, "nslookup", "-type=a", "tasks.agent.").stdout
        return found.count("Name:")

    for leave, come_back in (
        (lambda: cluster.lab.link(2, "down"), lambda: cluster.lab.link(2, "up")),
        (lambda: cluster.lab.kill_stackd(2), lambda: cluster.lab.start_stackd(2)),
    ):
        leave()
        wait_for("h2's tasks not to count", lambda: counts() == ["2/2", "0/1"] and names() == 2)
        come_back()
        wait_for("h2's tasks to count", lambda: counts() == ["3/3", "1/1"] and names() == 3)
        assert cluster.container_ids() == before

    # one that has ended meanwhile is lost, whatever its restart policy says of such an end
    cluster.lab.kill_stackd(2)
    cluster.wait_for_node(2, "down")
    cluster.lab.engine(2, "POST", f"/containers/{database.id}/stop")
    cluster.lab.start_stackd(2)
    cluster.wait_running("shop_db", 1, without={database.id})


@pytest.mark.parametrize("is_watched", [True, False])
@pytest.mark.variant(of="test_only_an_end_that_was_watched_without_a_signal_is_the_containers_own")
def test_a_task_that_exits_with_0_as_its_engine_stops_is_lost(
    cluster: Cluster, is_watched: bool
) -> None:
    def server(**policy: object) -> dict[str, object]:
        service = lean(placement={"constraints": ["node.hostname == h2"]}, restart_policy=policy)
        return {**service, "command": ["sh", "-c", "trap 'exit 0' TERM; sleep 999 & wait"]}

    services = {
        "web": server(condition="on-failure", delay="1h"),
        "once": server(condition="none"),
        "done": server(condition="on-failure"),
    }
    cluster.deploy("shop", services)
    before = cluster.container_ids()
    with cluster.long_heartbeats():
        cluster.lab.engine(2, "POST", f"/containers/{cluster.containers('shop_done')[0].id}/stop")
        wait_for("its end", lambda: cluster.tasks("shop_done")[0].state == "complete")
        if not is_watched:  # as in a quick reboot
            cluster.lab.kill_stackd(2)
        restart_engine(cluster.lab, 2)
        if not is_watched:
            cluster.lab.start_stackd(2)
        cluster.wait_running("shop_web", 1, without=before)
        wait_for("its end", lambda: cluster.tasks("shop_once")[0].state != "running")
    assert cluster.tasks("shop_once")[0].state != "complete"
    assert [task.state for task in cluster.tasks("shop_done")] == ["complete"]


def test_tasks_of_a_worker_whose_engine_was_killed_are_replaced(
    cluster: Cluster, measure: Measure
) -> None:
    cluster.deploy("shop", {"web": lean(replicas=3)})
    with measure("tasks run elsewhere after kill -9 of a worker's engine alone"):
        cluster.lab.kill_engine(2)
        cluster.wait_for_node(2, "down")
        elsewhere = cluster.wait_running("shop_web", 3)
    assert {c.host for c in elsewhere} == {1, 3}
    with measure("a node is ready again after the start of its engine"):
        cluster.lab.start_engine(2)
        cluster.wait_for_node(2, "ready")
    steady(cluster, "shop_web", 3)
    assert cluster.container_ids("shop_web") == {c.id for c in elsewhere}


@pytest.mark.variant(of="test_containers_survive_killed_daemons_and_a_short_network_failure")
def test_agents_killed_while_they_start_tasks_leave_no_duplicates(cluster: Cluster) -> None:
    rng = random.Random(1)
    on_workers = {"constraints": ["node.role == worker"]}
    cluster.deploy("shop", {"web": lean(replicas=6, placement=on_workers)}, "--detach")
    for host in WORKERS:
        time.sleep(rng.uniform(0.0, 0.5))  # the random moment
        cluster.lab.kill_stackd(host)
        cluster.lab.start_stackd(host)
    steady(cluster, "shop_web", 6)


@pytest.mark.variant(of="test_tasks_of_a_worker_whose_engine_was_killed_are_replaced")
def test_an_engine_killed_while_it_starts_tasks_gets_its_tasks_again_without_duplicates(
    cluster: Cluster,
) -> None:
    rng = random.Random(1)
    cluster.deploy("shop", {"web": idle(replicas=3)})
    others = {c.id for c in cluster.containers("shop_web") if c.host != 2}
    on_h2 = {"constraints": ["node.hostname == h2"]}
    cluster.deploy("new", {"web": lean(replicas=3, placement=on_h2)}, "--detach")
    time.sleep(rng.uniform(0.0, 0.5))  # the random moment
    cluster.lab.kill_engine(2)
    cluster.lab.start_engine(2)
    steady(cluster, "new_web", 3)
    steady(cluster, "shop_web", 3)
    assert cluster.container_ids("shop_web") > others


@pytest.mark.variant(of="test_tasks_of_a_host_that_lost_power_are_replaced")
def test_a_host_that_is_lost_while_the_manager_is_down_is_replaced(cluster: Cluster) -> None:
    cluster.deploy("shop", {"web": lean(replicas=3)})
    stay = {c.id for c in cluster.containers("shop_web") if c.host != 2}
    cluster.lab.kill_stackd(MANAGER)
    cluster.lab.poweroff(2)
    cluster.lab.start_stackd(MANAGER)
    after = cluster.wait_running("shop_web", 3)
    assert {c.id for c in after} > stay
    assert {c.host for c in after} == {1, 3}


@pytest.mark.variant(of="test_tasks_of_a_disconnected_worker_are_replaced")
def test_a_manager_disconnected_from_its_workers_leaves_no_duplicates(cluster: Cluster) -> None:
    cluster.deploy("shop", {"web": lean(replicas=3)})
    cluster.lab.link(MANAGER, "down")
    for host in WORKERS:
        cluster.wait_for_node(host, "down")
    wait_for(
        "all tasks to run on the manager's host",
        lambda: [t.node for t in cluster.running_tasks("shop_web")] == ["h1"] * 3,
    )
    assert len(cluster.containers("shop_web")) == 5  # the workers' containers go on
    cluster.lab.link(MANAGER, "up")
    for host in WORKERS:
        cluster.wait_for_node(host, "ready")
    steady(cluster, "shop_web", 3)


@pytest.mark.variant(of="test_a_stack_returns_after_a_power_failure")
def test_the_whole_cluster_returns_after_a_power_failure(
    cluster: Cluster, measure: Measure
) -> None:
    cluster.deploy("shop", {"web": lean(replicas=3)})
    for host in HOSTS:
        cluster.lab.poweroff(host)
    with measure("three tasks run again after all hosts lost power, power on included"):
        in_parallel(lambda host: cluster.lab.poweron(host.index), cluster.lab.hosts())
        cluster.wait_running("shop_web", 3)
    steady(cluster, "shop_web", 3)
