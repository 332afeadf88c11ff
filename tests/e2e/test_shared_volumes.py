"""Replicas on a shared volume run on one node, and an update starts each before it stops one."""

from __future__ import annotations

from tools.lab.cluster import Cluster, lean


def test_replicas_write_to_one_volume_and_are_updated_without_a_gap(cluster: Cluster) -> None:
    script = "trap 'echo stop >> /u/log; exit' TERM; echo start >> /u/log; sleep 999 & wait"
    update = {"order": "start-first", "monitor": "100ms"}
    web = {**lean(replicas=2, update_config=update), "command": ["sh", "-c", script]}
    for version in "12":
        services = {"web": {**web, "volumes": ["uploads:/u"], "environment": {"V": version}}}
        volumes = {"uploads": {"x-stack": {"shared": True}}}
        file = cluster.compose_file({"services": services, "volumes": volumes})
        cluster.stack("deploy", "-c", file, "--resolve-image", "never", "photos")
    first, second = cluster.wait_running("photos_web", 2)
    assert first.host == second.host
    log = cluster.enter(first, "cat", "/u/log").stdout.split()
    assert sorted(log) == ["start"] * 4 + ["stop"] * 2
    assert (log[:3], log[-1]) == (["start"] * 3, "stop")
