"""In whichever way a release fails, its pipeline is red or an alert arrives.

Each way is a stack of its own, and all are released side by side in one cluster.
"""

import json
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.e2e.monitoring.webhooks import webhook_of
from tools.lab.cluster import Cluster, lean, wait_for

Services = dict[str, dict[str, Any]]

ROLLED_BACK = 3
PIPELINE = ("--atomic", "--timeout", "10m", "--stable", "5")
"""The options with which packaging/ci/deploy.sh decides the outcome."""

RARE_CHECK = {"test": ["CMD", "true"], "interval": "30s"}
FAILING_CHECK = {"test": ["CMD", "false"], "interval": "1s", "retries": 2}
AFTER_JOB = {"job": {"condition": "service_completed_successfully"}}


def web(script: str = "", **keys: Any) -> dict[str, Any]:
    command = {"command": ["sh", "-c", script]} if script else {}
    return {**lean(), "stop_grace_period": "1s", **command, **keys}


def job(script: str, **keys: Any) -> dict[str, Any]:
    return web(script, deploy={}, restart="no", **keys)


def pre_deploy(script: str) -> dict[str, Any]:
    return job(script, **{"x-stack": {"pre_deploy": True}})


class Way(NamedTuple):
    """A release that fails, and the one before it.

    `alert` is a part of the line that must arrive if the pipeline is green; with "" it must be red.
    On a busy machine a deployment may last until the failure, so red is always right.
    """

    good: Services
    bad: Services
    alert: str = ""
    options: tuple[str, ...] = PIPELINE


GOOD = {"web": web()}
ROLLS_BACK = lean(update_config={"failure_action": "rollback"})["deploy"]

WAYS = {
    "crash-60": Way(GOOD, {"web": web("sleep 60; exit 3")}, "service crash-60_web: "),
    "crash-10": Way(GOOD, {"web": web("sleep 10; exit 3")}, "service crash-10_web: "),
    "crash-0": Way(GOOD, {"web": web("exit 3")}),
    "late-atomic": Way(
        GOOD,
        {"web": web("sleep 20; exit 3", healthcheck=RARE_CHECK)},
        "revision 2 of stack late-atomic has failed and was rolled back",
    ),
    "late-rollback": Way(
        {"web": web(deploy=ROLLS_BACK)},
        {"web": web("sleep 20; exit 3", healthcheck=RARE_CHECK, deploy=ROLLS_BACK)},
        "has failed and was rolled back",
        options=(),
    ),
    "late-default": Way(
        GOOD,
        {"web": web("sleep 20; exit 3", healthcheck=RARE_CHECK)},
        "revision 2 of stack late-default has failed and was rolled back",
        options=(),
    ),
    "late-pause": Way(
        GOOD,
        {"web": web("sleep 20; exit 3", healthcheck=RARE_CHECK)},
        "the update is paused",
        options=("--no-atomic",),
    ),
    "unhealthy": Way(GOOD, {"web": web(healthcheck=FAILING_CHECK)}),
    "no-image": Way(GOOD, {"web": web(image="nowhere/missing:1", pull_policy="never")}),
    "failed-job": Way({**GOOD, "job": pre_deploy("true")}, {**GOOD, "job": pre_deploy("exit 3")}),
    "slow-job": Way(
        {"web": web(depends_on=AFTER_JOB), "job": job("true")},
        {"web": web(depends_on=AFTER_JOB), "job": job("sleep 25; exit 3")},
    ),
    "unawaited": Way(GOOD, {**GOOD, "job": job("sleep 25; exit 3")}, "service unawaited_job: "),
}


@pytest.fixture
def alerts(cluster: Cluster, tmp_path: Path) -> Iterator[Callable[[], str]]:
    with webhook_of(cluster, tmp_path / "messages") as problems:
        yield problems


@pytest.mark.variant(of="test_one_printed_command_brings_a_plain_site_back")
def test_each_failing_release_ends_with_a_red_pipeline_or_an_alert(
    cluster: Cluster, alerts: Callable[[], str], record_property: Callable[[str, object], None]
) -> None:
    def release(name: str) -> subprocess.CompletedProcess[str]:
        way = WAYS[name]
        cluster.deploy(name, way.good)
        return cluster.deploy(name, way.bad, *way.options, code=None)

    with ThreadPoolExecutor(len(WAYS)) as pool:
        pipelines = dict(zip(WAYS, pool.map(release, WAYS), strict=True))
    for name, said in pipelines.items():
        record_property(f"exit code of the release {name}", str(said.returncode))
        allowed = {0, 1, ROLLED_BACK} if WAYS[name].alert else {ROLLED_BACK}
        assert said.returncode in allowed, f"{name}: {said.stdout}{said.stderr}"
    green = [name for name, said in pipelines.items() if said.returncode == 0]
    if "unawaited" in green:
        assert "unawaited_job is still running" in pipelines["unawaited"].stderr

    def has_alert(name: str) -> bool:
        return any(name in line and WAYS[name].alert in line for line in alerts().splitlines())

    for name in green:
        wait_for(f"the alert of {name}", lambda n=name: has_alert(n), limit_s=300, pause_s=1)
    for name, said in pipelines.items():
        if said.returncode == ROLLED_BACK:  # the command has reported that
            assert f"stack {name} " not in alerts()

    # The doctor advises to deploy the previous release, although that changes nothing.
    for name in ("late-atomic", "late-default", "late-rollback"):
        cluster.deploy(name, WAYS[name].good)
    found = json.loads(cluster.stack("cluster", "doctor", "--json", code=None).stdout)
    assert [one["Text"] for one in found if one["Check"] == "deployments"] == []


def test_up_in_the_foreground_names_the_exit_code_of_a_job_that_fails_late(
    cluster: Cluster,
) -> None:
    file = cluster.compose_file({"name": "shop", "services": {"test": job("sleep 8; exit 3")}})
    said = cluster.stack("up", "-c", file, "--stable", "0", "--resolve-image", "never")
    assert "shop_test exited with code 3" in said.stderr
