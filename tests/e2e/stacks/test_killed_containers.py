"""A release says which containers it had to kill after their grace period."""

import pytest

from tools.lab.cluster import Cluster, idle, wait_for


@pytest.mark.variant(of="test_only_the_command_that_has_killed_containers_warns_and_once")
def test_a_release_names_the_old_container_that_it_has_killed_last(cluster: Cluster) -> None:
    """The server is process 1 and ignores SIGTERM, and its domain makes the update start-first."""

    def release(edition: str) -> str:
        web = idle() | {
            "command": ["sh", "-c", f"echo {edition}; exec busybox httpd -f -p 8000"],
            "stop_grace_period": "3s",
            "x-stack": {"http": "shop.test:8000"},
        }
        return cluster.deploy("shop", {"web": web}).stderr

    assert "killed" not in release("first")
    assert release("second").count("stop_grace_period") == 1
    assert "killed" not in release("second")
    assert "(killed after 3 s)" in cluster.stack("service", "ps", "shop_web").stdout
    wait_for("the last line", lambda: "killed" in cluster.stack("logs", "shop_web").stderr)
