"""A starting task's health check is tried ahead of the engine's interval."""

from pathlib import Path
from typing import Any

import pytest

from tools.lab.cluster import WORKERS, Cluster, lean, wait_for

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
