"""The leader's host is lost together with the proxy and the data of a service."""

from typing import Any

import pytest

from tools.lab.cluster import wait_for
from tools.lab.manager_group import HOSTS, WORKERS, ManagerGroup, healed
from tools.soak.proxy import echo, proxy_host
from tools.workloads.proxy_lab import IMAGE, import_caddy

pytestmark = pytest.mark.timeout(900)

PROXY = "/stackyard/entry"


@pytest.mark.variant(
    of="test_domains_are_served_and_keep_their_certificates_when_the_proxys_node_is_lost"
)
def test_the_next_leader_brings_back_certificates_and_data(group: ManagerGroup) -> None:
    lost, visitor = group.leader(), WORKERS[0]
    others = [f"h{host}" for host in HOSTS if host != lost]

    def served(name: str) -> str:
        to = ("--connect-to", f"::{group.address(visitor)}:", f"https://{name}/")
        curl = ("curl", "-sk", "-m", "3", "-w", "%{certs}", *to)
        return group.lab.enter(visitor, *curl, check=False).stdout

    def listed(what: str) -> list[dict[str, Any]]:
        found = group.api("GET", "/stackyard/volumes")[what]
        return [one for one in found if one["Name"].startswith("lost_data")]

    def inside(script: str) -> str:
        """Unlike `stack exec`, this also works while a backup pauses the container."""
        [container] = group.wait_running("lost_web", 1)
        return group.enter(container, "sh", "-c", script).stdout

    def deploy(*names: str) -> None:
        web = {**echo("web", list(names)), "volumes": ["data:/data"]}
        del web["deploy"]
        volumes = {"data": {"x-stack": {"backups": 1, "every": "10s"}}}
        file = group.compose_file({"services": {"web": web}, "volumes": volumes})
        group.stack("deploy", "-c", file, "--resolve-image", "never", "lost")

    import_caddy(group.lab)
    for node in others:
        group.docker("node", "update", "--availability", "pause", node)
    try:
        deploy("first.test")
        group.stack("proxy", "up", "--ca", "local", "--image", IMAGE, "--resolve-image", "never")
        inside("echo kept > /data/file")
    finally:
        for node in others:
            group.docker("node", "update", "--availability", "active", node)
    assert proxy_host(group) == lost
    wait_for("a backup", lambda: any(one["Kept"] for one in listed("Copies")), limit_s=180)
    group.stack("backup", "run", "--keep", "0", "lost_data")  # the first may be older than the file
    wait_for("a stored certificate", lambda: group.api("GET", PROXY)["Routes"][0]["Certificate"])
    before = served("first.test").partition("Subject:")[2]
    assert "BEGIN CERTIFICATE" in before

    with healed(group):
        group.lab.poweroff(lost)
        group.asked = group.leader([host for host in HOSTS if host != lost])
        wait_for("the offer", lambda: "lost_data` restores it" in group.tasks("lost_web")[-1].error)
        group.stack("backup", "restore", "lost_data")
        wait_for("the service", lambda: served("first.test").startswith("web / "), limit_s=180)
        assert served("first.test").partition("Subject:")[2] == before
        assert inside("cat /data/file") == "kept\n"
        deploy("first.test", "second.test")
        wait_for("a new name", lambda: served("second.test").startswith("web / "))
    group.stack("proxy", "down", "--yes")
    group.stack("rm", "lost")
    [aside] = wait_for(
        "the old data to be set aside",
        lambda: [one["Name"] for one in listed("Volumes") if one.get("Aside") == "set aside"],
    )
    group.stack("backup", "rm", "--yes", "lost_data")
    group.stack("volume", "rm", "--yes", "lost_data", aside)
