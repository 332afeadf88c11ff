"""Rolling updates, failures and rollbacks with Docker's client, on three hosts."""

import subprocess
from datetime import datetime, timedelta

from tests.e2e.conftest import Measure
from tools.lab.cluster import Cluster, wait_for

IMAGE = "stackyard/test:1"
CRASH = ("sh", "-c", "sleep 0.2; exit 3")
PROMPT = ("--stop-grace-period", "2s", "--restart-delay", "1s", "--no-resolve-image")
LEAN = ("--network", "host")  # which takes less CPU time than one of its own


def create(cluster: Cluster, *options: str, replicas: int = 4) -> set[str]:
    """Create the service "web"; the IDs of its containers."""
    cluster.docker(
        "service", "create", "--detach", "--name", "web", "--replicas", str(replicas),
        *PROMPT, *LEAN, *options, IMAGE,
    )  # fmt: skip
    return {container.id for container in cluster.wait_running("web", replicas)}


def update(
    cluster: Cluster, *options: str, code: int | None = 0
) -> subprocess.CompletedProcess[str]:
    return cluster.docker("service", "update", *options, "web", code=code)


def status(cluster: Cluster) -> tuple[str, str]:
    """State and message of the last update."""
    shown = cluster.service("web").get("UpdateStatus") or {}
    return shown.get("State", ""), shown.get("Message", "").split(" of task ")[0]


def started(cluster: Cluster, containers: set[str]) -> list[datetime]:
    moments = [
        cluster.inspect(c)["State"]["StartedAt"]
        for c in cluster.containers("web")
        if c.id in containers
    ]
    return sorted(datetime.fromisoformat(moment[:26]) for moment in moments)


def test_an_update_replaces_two_tasks_at_a_time_with_a_delay(
    cluster: Cluster, measure: Measure
) -> None:
    """The classic: redis from 3.0.6 to 3.0.7, two at a time, here with a shorter delay."""
    options = ("--update-parallelism", "2", "--update-delay", "3s", "--update-monitor", "1s")
    old = create(cluster, *options, replicas=6)
    with measure("docker service update of 6 replicas, 2 at a time, 3 s between"):
        update(cluster, "--env-add", "EDITION=2")
    new = {c.id for c in cluster.wait_running("web", 6, without=old)}
    moments = started(cluster, new)
    # three pairs: a slot is updated once one of the previous pair has run for the delay
    assert moments[2] - moments[0] >= timedelta(seconds=3)
    assert moments[4] - moments[2] >= timedelta(seconds=3)
    wait_for("the end of the update", lambda: status(cluster) == ("completed", "update completed"))


def test_a_failed_update_is_rolled_back_automatically(cluster: Cluster, measure: Measure) -> None:
    options = ("--update-failure-action", "rollback", "--update-monitor", "2s")
    old = create(cluster, *options, "--rollback-monitor", "1s", "--rollback-parallelism", "0")
    with measure("a failing update of 4 replicas until it is rolled back"):
        said = update(cluster, "--args", " ".join(CRASH[2:]), "--entrypoint", "sh -c", code=None)
    assert "rolled back" in said.stdout + said.stderr
    wait_for(
        "the rollback", lambda: status(cluster) == ("rollback_completed", "rollback completed")
    )
    now = {c.id for c in cluster.wait_running("web", 4)}
    assert len(now & old) >= 2
    service = cluster.service("web")
    assert "Command" not in service["Spec"]["TaskTemplate"]["ContainerSpec"]
    assert "PreviousSpec" not in service
