"""What commands say of failed health checks and updates, on three hosts."""

import json
import re
from typing import Any

import pytest

from tools.lab.cluster import Cluster, lean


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


@pytest.mark.variant(of="test_a_failed_update_is_rolled_back_automatically")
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
