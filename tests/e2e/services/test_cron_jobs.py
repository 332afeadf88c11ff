"""Services that run at their times, as their users see them."""

import time
from pathlib import Path

from tests.e2e.services.cron_services import job
from tools.lab.cluster import Cluster, wait_for

NEVER = "0 3 29 2 *"


def outcomes(cluster: Cluster, name: str) -> list[str]:
    return [run["Outcome"] for run in cluster.rows("service", "runs", name)]


def test_jobs_run_at_their_times_and_by_hand_but_never_by_a_deployment(
    cluster: Cluster, tmp_path: Path
) -> None:
    labels = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "*/2 * * * * *"}
    labels["swarm.cronjob.skip-running"] = "true"
    services = {
        "often": job("echo tick", deploy={"replicas": 0, "labels": labels}),
        "night": job("echo disk is full; exit 3", **{"x-stack": {"schedule": NEVER}}),
    }
    cluster.deploy("clock", services, "--atomic")
    wait_for("two runs", lambda: outcomes(cluster, "clock_often").count("completed") >= 2)
    assert "tick" in cluster.stack("logs", "clock_often").stdout
    assert "-02-29 03:00:00 UTC" in cluster.stack("status", "clock").stdout
    assert not cluster.tasks("clock_night")

    failed = cluster.stack("service", "run", "clock_night", code=1)
    assert "non-zero exit (3)" in failed.stderr
    assert "disk is full" in cluster.stack("logs", "clock_night").stdout
    assert "service clock_night" in cluster.stack("cluster", "doctor", code=1).stdout
    assert cluster.metric("stackyard_schedule_failed", "clock_night") == [1]
    assert cluster.metric("stackyard_schedule_last_success_timestamp_seconds", "clock_often")[0]
    assert cluster.metric("stackyard_schedule_running", "clock_night") == [0]
    [next_s] = cluster.metric("stackyard_schedule_next_run_timestamp_seconds", "clock_night")
    assert time.strftime("%m-%d %H:%M", time.gmtime(next_s)) == "02-29 03:00"
    assert "night: last run failed" in cluster.stack("ls").stdout
    assert "non-zero exit (3)" in cluster.stack("ps", "clock").stderr
    assert "run 1" in cluster.stack("audit").stdout
    cluster.stack("wait", "clock")

    services["night"]["entrypoint"][-1] = "true"
    del services["often"]
    cluster.deploy("clock", services, "--prune")
    cluster.stack("service", "rollback", "clock_night")
    cluster.stack("rollback", "clock", "2", "--stable", "0")
    assert outcomes(cluster, "clock_night") == ["failed"]
    cluster.stack("import", "clock", "-o", str(tmp_path / "out"))
    assert NEVER in (tmp_path / "out/docker-compose.yml").read_text()
    cluster.stack("service", "run", "clock_night")
    assert "clock_night" not in cluster.stack("cluster", "doctor", code=None).stdout

    cluster.stack("service", "update", "-d", "--entrypoint", "sleep 600", "clock_night")
    cluster.stack("service", "run", "-d", "clock_night")
    wait_for("the run", lambda: any(t.state == "running" for t in cluster.tasks("clock_night")))
    cluster.stack("stop", "-t", "0", "--timeout", "60", "clock_night")
    assert outcomes(cluster, "clock_night")[0] == "failed"

    limited = {"x-stack": {"schedule": NEVER, "time_limit": "3s"}, "stop_grace_period": "1s"}
    cluster.deploy("clock", {"stuck": job("sleep 600", **limited)}, "--prune")
    overdue = cluster.stack("service", "run", "clock_stuck", code=1)
    assert "time limit" in overdue.stderr
    wait_for("its end", lambda: all(t.state == "shutdown" for t in cluster.tasks("clock_stuck")))
    cluster.stack("import", "clock", "-o", str(tmp_path / "limited"))
    assert "time_limit: 3s" in (tmp_path / "limited/docker-compose.yml").read_text()
