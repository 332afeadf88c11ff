"""Stacks have revisions, rollbacks, atomic deployments and locks."""

import json
import signal
import subprocess
from typing import Any

from tests.e2e.conftest import Measure
from tools.lab.cluster import MANAGER, Cluster, lean, wait_for
from tools.lab.host import ROOT, environment

CRASH = "sh -c 'sleep 0.2; exit 3'"
QUICK = {"update_config": {"monitor": "1s", "parallelism": 0}}


def services(edition: str, **changed: Any) -> dict[str, Any]:
    """Three equal services, except for those that are `changed`."""
    same = {**lean(**QUICK), "environment": {"EDITION": edition}}
    return {**dict.fromkeys(("web", "api", "db"), same), **changed}


def specs(cluster: Cluster) -> dict[str, Any]:
    return {one["Spec"]["Name"]: one["Spec"] for one in cluster.api("GET", "/services")}


def history(cluster: Cluster) -> list[tuple[int, str]]:
    listed = json.loads(cluster.stack("history", "shop", "--format", "json").stdout)
    return [(one["Number"], one["Message"]) for one in listed]


def test_each_deployment_is_a_revision_that_can_be_restored(
    cluster: Cluster, measure: Measure
) -> None:
    file = {
        "services": {"web": {**lean(**QUICK), "secrets": ["pass"]}},
        "secrets": {"pass": {"environment": "PASS"}},
    }
    path = cluster.compose_file(file)

    def deploy(secret: str) -> None:
        here = ("--stable", "0", "--resolve-image", "never")  # the lab has no registry
        cluster.stack("deploy", "-c", path, *here, "shop", env={"PASS": secret})

    deploy("canary-1")
    one = specs(cluster)
    deploy("canary-2")
    deploy("canary-2")
    file["services"]["api"] = lean(**QUICK)
    path = cluster.compose_file(file)
    deploy("canary-3")
    assert history(cluster) == [(3, ""), (2, ""), (1, "")]
    with measure("stack rollback of one service with another secret"):
        cluster.stack("rollback", "--stable", "0", "shop", "1")
    assert specs(cluster) == one
    for container in cluster.wait_running("shop_web", 1):
        read = cluster.docker("exec", container.id, "cat", "/run/secrets/pass", host=container.host)
        assert read.stdout == "canary-1"
    assert history(cluster)[0] == (4, "rollback to 1")
    cluster.stack("rollback", "--stable", "0", "shop")
    assert set(specs(cluster)) == {"shop_web", "shop_api"}
    table = cluster.stack("history", "shop").stdout.splitlines()
    assert table[0].split() == ["REVISION", "AGE", "BY", "NOTE", "SERVICES", "IMAGES"]
    shown = json.loads(cluster.stack("history", "shop", "1").stdout)
    assert shown["Specs"] == [one["shop_web"]]
    assert "canary" not in json.dumps(shown)
    said = cluster.stack("rollback", "shop", "77", code=1)
    assert "revision 77" in said.stderr
    cluster.stack("rm", "shop")
    assert cluster.api("GET", "/secrets") == []
    assert "rollback to 3" in cluster.stack("history", "shop").stdout  # it can still be restored
    assert "not found" in cluster.stack("history", "blog", code=1).stderr


def test_one_failed_service_rolls_back_the_whole_deployment(
    cluster: Cluster, measure: Measure
) -> None:
    cluster.deploy("shop", services("1"))
    before = specs(cluster)
    broken = {**lean(**QUICK), "command": CRASH}
    with measure("stack deploy --atomic of 3 services, one of which fails"):
        said = cluster.deploy("shop", services("2", db=broken), "--atomic", code=3)
    assert "revision 1" in said.stderr
    assert specs(cluster) == before
    for name in before:
        [container] = cluster.wait_running(name, 1)
        assert "EDITION=1" in cluster.inspect(container)["Config"]["Env"]
    assert [number for number, _ in history(cluster)] == [3, 2, 1]


def test_two_deployments_do_not_interleave(cluster: Cluster) -> None:
    cluster.deploy("shop", services("1"))
    slow = {**lean(**QUICK), "healthcheck": {"test": "false", "interval": "1s", "retries": 99}}
    file = cluster.compose_file({"version": "3.8", "services": services("2", web=slow)})
    socket = f"unix://{cluster.lab.host(MANAGER).stackd_socket}"
    first = subprocess.Popen(
        [str(ROOT / ".venv/bin/stack"), "-H", socket, "deploy", "-c", file, "shop"],
        env=environment(), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
    )  # fmt: skip
    try:
        wait_for("the first to begin", lambda: len(history(cluster)) == 2)
        said = cluster.deploy("shop", services("3"), "--wait-lock", "0", code=1)
        assert "being deployed" in said.stderr
        said = cluster.stack("rm", "--wait-lock", "0", "shop", code=1)
        assert "being deployed" in said.stderr
        assert cluster.service_names() == {"shop_web", "shop_api", "shop_db"}
        stock = ("stack", "deploy", "-c", file, "--resolve-image", "never", "shop")
        for said in (
            cluster.docker(*stock, code=1),
            cluster.docker("service", "scale", "shop_web=2", code=1),
            cluster.docker("service", "rm", "shop_web", code=1),
            cluster.stack("service", "rollback", "shop_web", code=1),
        ):
            assert "being deployed" in said.stderr
        shown = cluster.api("GET", "/stacks/shop")
        assert shown["Lease"]["Holder"]
        assert "oken" not in json.dumps(shown)
    finally:
        # a client that is killed gives nothing back: its lease ends by itself, and the next one fixes
        first.send_signal(signal.SIGKILL)
        first.wait()
    cluster.deploy("shop", services("3"))
    [container] = cluster.wait_running("shop_web", 1)
    assert "EDITION=3" in cluster.inspect(container)["Config"]["Env"]


def test_an_operator_can_break_the_lock_of_a_deployment(cluster: Cluster) -> None:
    slow = {**lean(**QUICK), "healthcheck": {"test": "false", "interval": "1s", "retries": 99}}
    file = cluster.compose_file({"services": services("1", web=slow)})
    socket = f"unix://{cluster.lab.host(MANAGER).stackd_socket}"
    deploying = subprocess.Popen(
        [str(ROOT / ".venv/bin/stack"), "-H", socket, "deploy", "-c", file, "shop"],
        env=environment(), stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True,
    )  # fmt: skip
    try:
        wait_for("it to begin", cluster.service_names)
        assert "being deployed by " in cluster.stack("status", "shop").stdout
        assert "Unlocked stack shop" in cluster.stack("unlock", "shop").stdout
        cluster.docker("service", "scale", "--detach", "shop_web=0")
        _, said = deploying.communicate(timeout=120)
    finally:
        deploying.kill()
        deploying.wait()
    assert deploying.returncode == 1
    assert "has unlocked" in said
    assert "not locked" in cluster.stack("unlock", "shop").stdout
