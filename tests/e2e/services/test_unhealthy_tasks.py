"""Connections avoid a task whose check fails or whose port is closed, and it can recover."""

from tools.lab.cluster import wait_for

SERVER = """
hostname > /srv/index.html
while :; do
    test -e /srv/closed || { busybox httpd -f -p 80 -h /srv & echo $$! > /srv/pid; wait; }
    sleep 0.5
done
"""
WEB = {
    "image": "stackyard/test:1",
    "command": ["sh", "-c", SERVER],
    "stop_signal": "SIGKILL",
    "ports": ["8080:80", "8081:81"],
    "x-stack": {"http": "shop.test:80"},
    "healthcheck": {"test": "test ! -e /srv/sick", "interval": "2s", "retries": 1},
    "restart": "on-failure:1",
    "deploy": {"replicas": 2},
}


def wait_until_only(cluster, *containers):
    expected = {container.id[:12] for container in containers}
    wait_for(
        f"answers from {expected}",
        lambda: {cluster.http(1, 8080).strip() for _ in range(4)} == expected,
        pause_s=2,  # each request starts a process
    )


def test_connections_go_to_the_best_tasks_and_none_is_stopped(cluster):
    cluster.deploy("shop", {"web": WEB})
    first, second = cluster.wait_running("shop_web", 2)
    wait_until_only(cluster, first, second)
    cluster.enter(first, "touch", "/srv/sick")
    wait_until_only(cluster, second)
    cluster.enter(second, "touch", "/srv/sick")
    wait_until_only(cluster, first, second)
    cluster.enter(first, "rm", "/srv/sick")
    wait_until_only(cluster, first)

    cluster.enter(first, "sh", "-c", "touch /srv/closed; kill $(cat /srv/pid)")
    wait_until_only(cluster, second)
    status = cluster.api("GET", f"/tasks/{first.task}")["Status"]
    assert status["Err"].endswith("port 80")
    cluster.enter(first, "rm", "/srv/closed")
    wait_until_only(cluster, first)
    assert len(cluster.api("GET", "/tasks")) == 2
