"""`stack deploy` ends with the exit code and reason that pipelines rely on."""

import json
import subprocess
from typing import Any

from tests.e2e.conftest import Measure
from tools.lab.cluster import Cluster, lean, wait_for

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
    assert "shop_web" in error_of(said)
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
    assert error_of(said).endswith("revision 1")
    assert "| about to fail" in said.stderr
    assert cluster.service("shop_web")["Spec"] == good
    cluster.wait_running("shop_web", 1)
    assert "one" in cluster.service("shop_migrate")["Spec"]["TaskTemplate"]["ContainerSpec"]["Args"]
    assert [task.state for task in cluster.tasks("shop_migrate")] == ["complete", "complete"]


def test_an_impossible_constraint_has_exit_code_4(cluster: Cluster, measure: Measure) -> None:
    placement = {"constraints": ["node.labels.disk == gold"]}
    with measure("deploy: impossible constraint, exit 4"):
        said = cluster.deploy("shop", {"web": lean(placement=placement)}, code=4)
    assert "shop_web" in error_of(said)
    cluster.deploy("all", {"web": lean(mode="global", placement=placement)}, code=4)


def test_a_completed_one_shot_has_converged(cluster: Cluster, measure: Measure) -> None:
    with measure("deploy: one-shot done, exit 0"):
        cluster.deploy("shop", {"job": one_shot("true"), "web": lean()})
    [first] = cluster.tasks("shop_job")
    cluster.deploy("shop", {"job": one_shot("true"), "web": lean()})
    assert [task.id for task in cluster.tasks("shop_job")] == [first.id]
    # a changed one runs again, and its quick end is no failure of the update
    cluster.deploy("shop", {"job": one_shot("sh -c true"), "web": lean()})
    assert len(cluster.tasks("shop_job")) == 2


def test_a_timeout_has_exit_code_5(cluster: Cluster) -> None:
    never = {"test": "false", "interval": "1s", "retries": 1000}
    web = {**lean(), "healthcheck": {**never, "start_period": "1h"}}
    said = cluster.deploy("shop", {"web": web}, "--timeout", "3", code=5)
    assert "shop_web: 0/1" in error_of(said)


def test_events_are_json_lines(cluster: Cluster) -> None:
    crash = {**lean(), "command": CRASH}
    said = cluster.deploy("shop", {"web": crash}, *WATCHED, "--output", "json", code=1)
    events = [json.loads(line) for line in said.stdout.splitlines()]
    assert events[-1].items() >= {"event": "end", "result": "failed", "exit_code": 1}.items()
    [failure] = [event for event in events if event["event"] == "failure"]
    assert failure["log"] == ["about to fail"]
    assert failure["node"] in ("h1", "h2", "h3")


def test_up_in_the_foreground_names_the_exit_code_of_a_job_that_fails_late(
    cluster: Cluster,
) -> None:
    job = {**lean(), "command": ["sh", "-c", "sleep 8; exit 3"], "deploy": {}, "restart": "no"}
    file = cluster.compose_file({"name": "shop", "services": {"test": job}})
    said = cluster.stack("up", "-c", file, "--stable", "0", "--resolve-image", "never")
    assert "exited with code 3" in said.stderr
