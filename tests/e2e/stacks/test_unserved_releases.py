"""A release is judged by its domain's port and its health check, although no container is killed."""

from typing import Any

import pytest

from tools.lab.cluster import Cluster, idle, lean, wait_for

QUICK = {"monitor": "1ms"}
LISTENS = "echo serving; exec busybox httpd -f -p 8000"
SILENT = "shop.test does not answer: its container accepts no connections on port"


def site(script: str, port: int = 8000) -> dict[str, Any]:
    web = idle(update_config={**QUICK, "failure_action": "rollback"}, rollback_config=QUICK)
    web |= {"command": ["sh", "-c", script], "stop_grace_period": "0s"}
    return {"web": web | {"x-stack": {"http": f"shop.test:{port}"}}}


def test_a_domain_that_has_answered_once_decides_each_later_release(cluster: Cluster) -> None:
    cluster.deploy("shop", site(LISTENS, 8001), "--detach")
    cluster.wait_running("shop_web", 1)
    said = cluster.deploy("shop", site(LISTENS, 8001), "--timeout", "3", code=5)
    assert f"{SILENT} 8001" in said.stderr
    assert "serving" in cluster.stack("logs", "shop_web").stdout
    cluster.deploy("shop", site(LISTENS))
    wait_for(
        "the answer", lambda: "AnsweredDomains" in str(cluster.api("GET", "/services?status=true"))
    )

    file = cluster.compose_file({"services": site(LISTENS, 8002)})
    token = cluster.stack("token", "create", "ports", "--stack=shop", "-c", file).stdout.strip()
    deploy = ("deploy", "-c", file, "--resolve-image=never", "--timeout=8", "shop")
    containers = cluster.container_ids("shop_web")
    said = cluster.stack(*deploy, env={"STACK_TOKEN": token}, code=3)
    cluster.stack("token", "rm", "ports")
    assert cluster.container_ids("shop_web") == containers
    assert f"{SILENT} 8002" in said.stderr
    assert "| serving" in said.stderr

    gives_up = site("echo no database; sleep 2")
    gives_up["web"]["deploy"]["update_config"] = QUICK  # without a failure action of its own
    said = cluster.deploy("shop", gives_up, code=3)
    assert "exit code 0, before it answered for shop.test on port 8000" in said.stderr
    assert "| no database" in said.stderr


@pytest.mark.variant(of="test_a_domain_that_has_answered_once_decides_each_later_release")
def test_a_service_behind_the_one_with_the_domain_must_listen_again(cluster: Cluster) -> None:
    def behind(script: str) -> dict[str, Any]:
        app = idle(update_config=QUICK) | {"command": ["sh", "-c", script]}
        front = site(LISTENS)["web"] | {"depends_on": ["app"]}
        return {"web": front, "app": app | {"stop_grace_period": "0s"}}

    def open_ports() -> list[int]:
        tasks = cluster.api("GET", "/tasks")
        return [port for task in tasks for port in task["Status"].get("OpenPorts", ())]

    cluster.deploy("shop", behind("exec busybox httpd -f -p 9000"))
    wait_for("the port of app", lambda: 9000 in open_ports())
    said = cluster.deploy("shop", behind("sleep 999"), "--timeout=8", code=5)
    assert "shop_app" in said.stderr
    assert "accepts no connections on port 9000" in said.stderr
    cluster.deploy("shop", behind("exec busybox httpd -f -p 9001"))


@pytest.mark.variant(of="test_an_update_fails_for_a_slow_start_and_can_be_resumed")
def test_a_slow_start_fails_an_update_and_the_next_deployment_keeps_its_container(
    cluster: Cluster,
) -> None:
    db = lean(update_config=QUICK) | {"volumes": ["/data"]}
    cluster.deploy("shop", {"db": db})
    check = {"test": "ls /data/up", "interval": "500ms", "retries": 1, "start_period": "1s"}
    slow = {"db": db | {"healthcheck": check}}
    said = cluster.deploy("shop", slow, "--no-atomic", code=1)
    assert "its container was left running and may still be working" in said.stderr
    containers = cluster.container_ids("shop_db")
    cluster.stack("exec", "shop_db", "touch", "/data/up")
    cluster.deploy("shop", slow)
    assert cluster.container_ids("shop_db") == containers
    cluster.stack("wait", "--stable", "0", "shop")  # the update is no longer paused
