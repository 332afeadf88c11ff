"""A release is judged by its domain's port, although no container is killed."""

from typing import Any

from tools.lab.cluster import Cluster, idle, wait_for

QUICK = {"monitor": "1ms"}
LISTENS = "echo serving; exec busybox httpd -f -p 8000"


def site(script: str, port: int = 8000) -> dict[str, Any]:
    web = idle(update_config={**QUICK, "failure_action": "rollback"}, rollback_config=QUICK)
    web |= {"command": ["sh", "-c", script], "stop_grace_period": "0s"}
    return {"web": web | {"x-stack": {"http": f"shop.test:{port}"}}}


def test_a_domain_that_has_answered_once_decides_each_later_release(cluster: Cluster) -> None:
    cluster.deploy("shop", site(LISTENS, 8001), "--detach")
    cluster.wait_running("shop_web", 1)
    said = cluster.deploy("shop", site(LISTENS, 8001), "--timeout", "3", code=5)
    assert "port 8001" in said.stderr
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
    assert "port 8002" in said.stderr
    assert "| serving" in said.stderr

    gives_up = site("echo no database; sleep 2")
    gives_up["web"]["deploy"]["update_config"] = QUICK  # without a failure action of its own
    said = cluster.deploy("shop", gives_up, code=3)
    assert "shop.test on port 8000" in said.stderr
    assert "| no database" in said.stderr
