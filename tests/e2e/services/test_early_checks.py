"""A starting task's health check is tried ahead of the engine's interval."""

from pathlib import Path
from typing import Any

import pytest

from tools.lab.cluster import WORKERS, Cluster, lean, wait_for
from tools.lab.engine import image_archive
from tools.soak.initdb import first_start

pytestmark = pytest.mark.timeout(600)

HOST = WORKERS[0]


def checked(test: str, *volumes: object, **check: object) -> dict[str, Any]:
    """A service that the engine does not check within a test."""
    service = lean(placement={"constraints": [f"node.hostname==h{HOST}"]})
    return service | {"healthcheck": {"test": test, "interval": "1h", **check}, "volumes": volumes}


def states(cluster: Cluster, service: str) -> list[str]:
    return [task.state for task in cluster.tasks(f"early_{service}")]


def test_a_task_runs_when_its_check_passes_unless_its_storage_is_empty_or_the_file_says_no(
    cluster: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "empty/lost+found").mkdir(parents=True)
    waiting = {
        "off": checked("true") | {"x-stack": {"early_checks": False}},
        "own": checked("true", start_interval="30m", start_period="2h"),
        "bind": checked("true", f"{tmp_path}/empty:/data"),
        "tmpfs": checked("true", {"type": "tmpfs", "target": "/data"}),
        "anonymous": checked("true", "/srv"),  # the image has files there
    }
    running = {
        "filled": checked("true", f"{tmp_path}:/data", {"type": "tmpfs", "target": "/tmp"}),
        "third": checked("echo >>/tmp/n; test $$(wc -l </tmp/n) = 3", retries=1),
        "hangs": checked("mkdir /tmp/once && sleep 4321; true", timeout="3s"),
    }
    cluster.deploy("early", waiting, "--detach")
    wait_for("their containers", lambda: len(cluster.containers()) == len(waiting))
    cluster.deploy("early", waiting | running, "--detach")
    wait_for("early checks", lambda: all(states(cluster, one) == ["running"] for one in running))
    assert [one for one in waiting if states(cluster, one) != ["starting"]] == []
    assert "sleep 4321" not in cluster.lab.enter(HOST, "ps", "-eo", "args").stdout


def test_a_check_that_hangs_is_killed_before_the_engine_runs_its_own(cluster: Cluster) -> None:
    test = "mkdir /tmp/once && exec tail -f /dev/null; ! pidof tail"
    cluster.deploy("early", {"web": checked(test, interval="12s", timeout="1h", retries=2)})
    assert states(cluster, "web") == ["running"]


@pytest.mark.variant(of="test_an_unconfirmed_task_fails_an_atomic_deployment_after_all")
def test_a_release_that_crashes_before_the_engines_check_is_rolled_back_after_all(
    cluster: Cluster,
) -> None:
    web = checked("true")
    web["deploy"]["update_config"] = {"monitor": "1ms"}
    cluster.deploy("early", {"web": web})
    cluster.deploy("early", {"web": web | {"environment": ["BAD=1"]}}, "--atomic")
    with cluster.unchanged("early_web"), cluster.long_heartbeats():
        cluster.lab.kill_stackd(HOST)
        cluster.lab.start_stackd(HOST)
    [container] = cluster.container_ids("early_web")
    cluster.lab.engine(HOST, "POST", f"/containers/{container}/kill")
    wait_for("the rollback", lambda: "BAD" not in str(cluster.service("early_web")["Spec"]))
    cluster.stack("wait", "--stable", "0", "early", code=3)


@pytest.mark.variant(
    of="test_a_task_runs_when_its_check_passes_unless_its_storage_is_empty_or_the_file_says_no"
)
def test_no_dependent_starts_while_postgresql_runs_its_init_scripts(cluster: Cluster) -> None:
    cluster.lab.load_images(HOST, image_archive("databases"))
    first_start(cluster, HOST, "early", "leftovers", interval_s=5)  # both kinds of check meet it
