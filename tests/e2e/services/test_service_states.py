"""What commands say of one-shots, health checks and failed updates, on three hosts."""

import json
import re
from pathlib import Path
from typing import Any

import pytest

from tools.lab.cluster import Cluster, lean, wait_for


def running(script: str, **more: Any) -> dict[str, Any]:
    return {**lean(), "command": ["sh", "-c", script], "stop_grace_period": "1s", **more}


def phases(cluster: Cluster) -> dict[str, tuple[str, str]]:
    return {row["name"]: (row["phase"], row["reason"]) for row in cluster.rows("status", "shop")}


def health(cluster: Cluster) -> str:
    return str(next(row["Health"] for row in cluster.rows("ls") if row["Name"] == "shop"))


def advice(said: str) -> list[str]:
    """The arguments of the one command that a text names."""
    [command] = re.findall(r"`stack ([^`]+)`", said)
    return str(command).split()


@pytest.mark.variant(of="test_a_completed_one_shot_has_converged")
def test_one_shots_that_ended_well_are_completed(cluster: Cluster) -> None:
    once = running("true", restart="no", deploy={})
    services = {"once": once, "each": {**once, "deploy": {"mode": "global"}}}
    patient = ("--stable", "10")  # on a busy host, even these commands are seen running
    said = cluster.deploy("shop", services, "--atomic", *patient).stdout
    assert "shop_once: 1/1 completed" in said
    assert phases(cluster) == {"shop_each": ("completed", ""), "shop_once": ("completed", "")}
    listed = [row["Replicas"] for row in cluster.rows("services", "shop")]
    assert listed == ["0/0 (3/3 completed)", "0/1 (1/1 completed)"]
    assert health(cluster) == "ok"
    assert "shop_each: 3/3 completed" in cluster.stack("wait", "--stable", "0", "shop").stdout
    assert "shop_" not in cluster.stack("cluster", "doctor", code=None).stdout

    services["bad"] = {**once, "command": "false"}
    cluster.deploy("shop", services, "--no-atomic", *patient, code=1)
    assert health(cluster) == "bad: 0/1 running"
    assert "`stack rollback shop 1`" in cluster.stack("wait", "shop", code=1).stderr


@pytest.mark.variant(of="test_a_start_with_data_or_of_a_proven_release_outlasts_its_check")
def test_a_slow_start_with_a_volume_gets_time_and_says_why_it_waits(
    cluster: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "key").write_text("opensesame\n")
    test = "test -e /data/up || { echo no reply for $$DB_PASSWORD $$(cat /run/secrets/k); exit 1; }"
    db = running(
        "sleep 1000",
        healthcheck={"test": test, "interval": "500ms", "retries": 1},
        environment={"DB_PASSWORD": "hunter22"},
        secrets=["k"],
        volumes=["/data"],
    )
    file = {"services": {"db": db}, "secrets": {"k": {"file": str(tmp_path / "key")}}}
    cluster.stack(
        "deploy", "-d", "--resolve-image", "never", "-c", cluster.compose_file(file), "shop"
    )
    reason = "not healthy yet: no reply for (not shown) (not shown)"
    wait_for("the reason", lambda: phases(cluster) == {"shop_db": ("waiting", reason)})
    assert [row["Error"] for row in cluster.rows("ps", "shop")] == [reason]
    [container] = cluster.containers("shop_db")
    assert cluster.inspect(container)["State"]["Health"]["Status"] == "unhealthy"
    cluster.stack("exec", "shop_db", "touch", "/data/up")
    cluster.stack("wait", "--stable", "0", "shop")
    assert [row["Error"] for row in cluster.rows("ps", "shop")] == [""], "the same task runs"


def test_the_command_named_after_failed_updates_brings_the_service_back(cluster: Cluster) -> None:
    cluster.deploy("shop", {"web": running("sleep 1000")})
    # The engine keeps only the start of the output, and reads its two streams in no fixed order.
    flood = "head -c 100000 /dev/zero | tr '\\0' '\\033'; exit 1"
    for test, output in (
        ("no-such-program", "the check exited with 127: "),
        (f"echo oh no; seq 20; {flood}", "oh no"),
    ):
        check = {"test": test, "interval": "500ms", "retries": 1}
        unhealthy = {"web": running("sleep 1000", healthcheck=check)}
        failed = cluster.deploy("shop", unhealthy, "--no-atomic", code=1)
        assert f"unhealthy container: {output}" in failed.stderr
        assert ("raise healthcheck.start_period" in failed.stderr) == (output == "oh no")
        assert "\x1b" not in failed.stderr + json.dumps(cluster.api("GET", "/tasks"))
        assert advice(failed.stderr) == ["rollback", "shop", "1"]
    assert health(cluster) == "web: update paused"
    assert advice(cluster.stack("status", "shop").stdout) == advice(failed.stderr)
    assert advice(cluster.stack("wait", "shop", code=1).stderr) == advice(failed.stderr)
    cluster.stack(*advice(failed.stderr), "--stable", "0")

    update = ("service", "update", "--resolve-image", "never", "--entrypoint", "false", "shop_web")
    command = advice(cluster.stack(*update, code=1).stderr)
    assert command == ["service", "rollback", "shop_web"]
    assert advice(cluster.stack("status", "shop").stdout) == ["rollback", "shop", "4"]
    cluster.stack(*command)
    assert phases(cluster) == {"shop_web": ("running", "its last update was rolled back")}
    cluster.stack("wait", "--stable", "0", "shop")


@pytest.mark.variant(of="test_a_rolled_back_update_has_exit_code_3")
def test_a_service_that_was_rolled_back_and_runs_is_running(cluster: Cluster) -> None:
    back = lean(update_config={"failure_action": "rollback"}, rollback_config={"monitor": "1s"})
    cluster.deploy("shop", {"web": running("sleep 1000", **back)})
    assert "`stack" not in cluster.deploy("shop", {"web": running("exit 3", **back)}, code=3).stderr
    assert phases(cluster) == {"shop_web": ("running", "its last update was rolled back")}
    assert health(cluster) == "ok"
    assert "was rolled back" in cluster.stack("wait", "--stable", "0", "shop").stderr
    cluster.stack("rollback", "--stable", "0", "shop")
    assert cluster.rows("history", "shop")[0]["Number"] == 3, "it has not gone to the failure"

    cluster.deploy("shop", {"web": running("exit 4", **back)}, "--detach")
    for _ in ("while it fails", "and afterwards, as no deployment has reported it"):
        cluster.stack("wait", "shop", code=3)
    cluster.deploy("shop", {"web": running("sleep 1000", **back)})  # the change is reverted
    assert "was rolled back" in cluster.stack("wait", "--stable", "0", "shop").stderr
