"""`stack deploy` ends with the exit code and reason that pipelines rely on."""

import json
import subprocess
from typing import Any

import pytest

from tests.e2e.conftest import Measure
from tools.lab.cluster import Cluster, idle, lean, wait_for

CRASH = "sh -c 'echo about to fail; sleep 0.2; exit 3'"
WATCHED = ("--stable", "5")
"""As `stack deploy` does by itself; the other tests do not wait for that."""


def one_shot(command: str) -> dict[str, Any]:
    return {**lean(restart_policy={"condition": "none"}), "command": command}


def error_of(said: subprocess.CompletedProcess[str]) -> str:
    [line] = [line for line in said.stderr.splitlines() if line.startswith("error: ")]
    return line


def test_a_rolled_back_update_has_exit_code_3(cluster: Cluster, measure: Measure) -> None:
    config = {"failure_action": "rollback", "monitor": "2s"}
    good = lean(replicas=2, update_config=config, rollback_config={"monitor": "1s"})
    cluster.deploy("shop", {"web": good})
    with measure("deploy: failing update with rollback, exit 3"):
        said = cluster.deploy("shop", {"web": {**good, "command": CRASH}}, code=3)
    assert "shop_web: the update was rolled back" in error_of(said)
    assert "(exit code 3)" in said.stderr
    assert "| about to fail" in said.stderr
    cluster.wait_running("shop_web", 2)
    # a service that went back differs from the file again: the good file brings no change
    cluster.deploy("shop", {"web": good})
    missing = {**good, "image": "nowhere/missing:1"}
    with measure("deploy: update to a missing image with rollback, exit 3"):
        said = cluster.deploy("shop", {"web": missing}, code=3)
    assert "nowhere/missing:1" in error_of(said)


def test_a_detached_update_that_crashes_returns_by_itself_and_runs_no_job(cluster: Cluster) -> None:
    def migration(edition: str) -> dict[str, Any]:
        return {**one_shot(f"echo {edition}"), "x-stack": {"pre_deploy": True}}

    cluster.deploy("shop", {"web": lean(), "migrate": migration("one")})
    good = cluster.service("shop_web")["Spec"]
    bad = {"web": {**lean(), "command": CRASH}, "migrate": migration("two")}
    cluster.deploy("shop", bad, *WATCHED, "--detach")
    wait_for("the return", lambda: cluster.api("GET", "/stacks/shop")["Rollout"]["State"] == "back")
    said = cluster.stack("wait", "shop", code=3)
    assert error_of(said).endswith("all services are back at revision 1")
    assert "| about to fail" in said.stderr
    assert cluster.service("shop_web")["Spec"] == good
    cluster.wait_running("shop_web", 1)
    assert "one" in cluster.service("shop_migrate")["Spec"]["TaskTemplate"]["ContainerSpec"]["Args"]
    assert [task.state for task in cluster.tasks("shop_migrate")] == ["complete", "complete"]


def test_a_paused_update_has_exit_code_1(cluster: Cluster, measure: Measure) -> None:
    good = lean(replicas=2)
    cluster.deploy("shop", {"web": good})
    with measure("deploy: failing update with pause, exit 1"):
        said = cluster.deploy("shop", {"web": {**good, "command": CRASH}}, "--no-atomic", code=1)
    assert "shop_web: the update is paused" in error_of(said)
    assert "| about to fail" in said.stderr
    assert any(f" on h{host} (exit code 3)" in said.stderr for host in (1, 2, 3))


@pytest.mark.variant(of="test_a_rolled_back_update_has_exit_code_3")
def test_an_update_that_crashes_after_a_while_fails(cluster: Cluster) -> None:
    config = {"failure_action": "rollback", "monitor": "4s"}
    good = lean(replicas=1, update_config=config, rollback_config={"monitor": "1s"})
    cluster.deploy("shop", {"web": good})
    late = {**good, "command": "sh -c 'sleep 2; exit 3'"}
    cluster.deploy("shop", {"web": late}, code=3)


def test_a_crash_loop_fails_again_when_deployed_again(cluster: Cluster) -> None:
    policy = {"condition": "any", "delay": "1s", "max_attempts": 3}
    service = {**lean(), "command": CRASH, "deploy": {"restart_policy": policy}}
    for _ in range(3):  # the second while the last attempt is made, the third after it
        said = cluster.deploy("shop", {"web": service}, *WATCHED, code=1)
        assert "task: non-zero exit (3)" in error_of(said)


def test_a_crash_loop_has_exit_code_1(cluster: Cluster, measure: Measure) -> None:
    with measure("deploy: crash loop, exit 1"):
        said = cluster.deploy("shop", {"web": {**lean(), "command": CRASH}}, *WATCHED, code=1)
    assert "shop_web: a task failed 3 times: task: non-zero exit (3)" in error_of(said)
    assert "| about to fail" in said.stderr


def test_an_impossible_constraint_has_exit_code_4(cluster: Cluster, measure: Measure) -> None:
    placement = {"constraints": ["node.labels.disk == gold"]}
    with measure("deploy: impossible constraint, exit 4"):
        said = cluster.deploy("shop", {"web": lean(placement=placement)}, code=4)
    assert "shop_web: no suitable node (" in error_of(said)
    cluster.deploy("all", {"web": lean(mode="global", placement=placement)}, code=4)


def test_a_missing_image_has_exit_code_1(cluster: Cluster, measure: Measure) -> None:
    with measure("deploy: missing image, exit 1"):
        said = cluster.deploy("shop", {"web": {**lean(), "image": "nowhere/missing:1"}}, code=1)
    assert error_of(said).startswith("error: shop_web: a task cannot run: ")
    assert "nowhere/missing:1" in error_of(said)
    assert cluster.containers(all_states=True) == []


def test_a_completed_one_shot_has_converged(cluster: Cluster, measure: Measure) -> None:
    with measure("deploy: one-shot done, exit 0"):
        cluster.deploy("shop", {"job": one_shot("true"), "web": lean()})
    [first] = cluster.tasks("shop_job")
    cluster.deploy("shop", {"job": one_shot("true"), "web": lean()})
    assert [task.id for task in cluster.tasks("shop_job")] == [first.id]
    # a changed one runs again, and its quick end is no failure of the update
    cluster.deploy("shop", {"job": one_shot("sh -c true"), "web": lean()})
    assert len(cluster.tasks("shop_job")) == 2


def test_a_failed_one_shot_has_exit_code_1(cluster: Cluster, measure: Measure) -> None:
    with measure("deploy: one-shot failed, exit 1"):
        said = cluster.deploy("shop", {"job": one_shot(CRASH)}, *WATCHED, code=1)
    assert error_of(said).startswith("error: shop_job: a task cannot run: task: non-zero exit (3)")
    assert "| about to fail" in said.stderr


@pytest.mark.variant(of="test_a_removed_stack_is_gone_when_the_command_returns")
def test_a_stack_can_be_deployed_right_after_it_was_removed(
    cluster: Cluster, measure: Measure
) -> None:
    file = {
        "web": {**idle(replicas=3), "ports": [{"target": 80, "published": 8080, "mode": "host"}]}
    }
    cluster.deploy("shop", file)
    with measure("rm then deploy, exit 0"):
        cluster.stack("rm", "shop")
        assert cluster.api("GET", "/tasks") == []
        cluster.deploy("shop", file)


def test_a_timeout_has_exit_code_5(cluster: Cluster) -> None:
    never = {"test": "false", "interval": "1s", "retries": 1000}
    web = {**lean(), "healthcheck": {**never, "start_period": "1h"}}
    said = cluster.deploy("shop", {"web": web}, "--timeout", "3", code=5)
    assert error_of(said) == "error: not running after 3 s; shop_web: 0/1 running"


def test_events_are_json_lines(cluster: Cluster) -> None:
    crash = {**lean(), "command": CRASH}
    said = cluster.deploy("shop", {"web": crash}, *WATCHED, "--output", "json", code=1)
    events = [json.loads(line) for line in said.stdout.splitlines()]
    assert events[-1].items() >= {"event": "end", "result": "failed", "exit_code": 1}.items()
    [failure] = [event for event in events if event["event"] == "failure"]
    assert failure["log"] == ["about to fail"]
    assert failure["node"] in ("h1", "h2", "h3")
