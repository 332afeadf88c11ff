"""`stack proxy up` replaces the proxy that a recorded state of 0.3.0 or 0.4.0 brings back."""

import time
from datetime import datetime
from pathlib import Path

import pytest

from stack.engine_api.proxy import INCOMPATIBLE, SERVICE
from tests.support.recordings import recorded_json, unpack
from tools.lab.cluster import Cluster, wait_for
from tools.lab.lab import Lab
from tools.workloads.proxy_lab import IMAGE, import_caddy

MANAGER = 1
HOSTS = (MANAGER, 2)
SUBNET = "10.88.0.0/24"  # of the recorded hosts
REDIRECT = "www.a.example.com"  # to a.example.com, in both recordings


@pytest.mark.parametrize(
    ("release", "tag"),
    [
        pytest.param(
            "0.3.0",
            "2.11",
            marks=pytest.mark.variant(of="test_the_domains_are_served_again[0.4.0-2.11.7]"),
        ),
        ("0.4.0", "2.11.7"),
    ],
)
def test_the_domains_are_served_again(release: str, tag: str, tmp_path: Path) -> None:
    with Lab("old-proxy", subnet=SUBNET) as lab:
        lab.down()  # what a run that was killed has left
        lab.up(len(HOSTS), images=())
        import_caddy(lab)
        cluster = Cluster(lab, tmp_path, HOSTS)
        recorded_at = datetime.fromisoformat(recorded_json(release, "audit.json")[0]["At"])
        for host in HOSTS:
            lab.engine(host, "POST", f"/images/{IMAGE}/tag?repo=caddy&tag={tag}")
            unpack(release, f"state-h{host}.tar.xz", lab.host(host).directory, "stackd")
            lab.give_clock(host)
            lab.set_clock(host, recorded_at.timestamp() + 60 - time.time())  # noqa: TID251
            lab.start_stackd(host)
        wait_for("the manager to lead", lambda: cluster.api("GET", "/swarm"))

        def diagnosis() -> str:
            return cluster.stack("cluster", "doctor", code=None).stdout

        def has_container() -> bool:
            tasks = cluster.api("GET", "/tasks")
            own = (task for task in tasks if task["ServiceID"] == proxy_id)
            return any(task["Status"]["State"] in {"starting", "running"} for task in own)

        def redirects() -> bool:
            address = f"{REDIRECT}:443:{cluster.address(MANAGER)}"
            curl = ("curl", "-ski", "-m5", "--noproxy", "*", "--resolve", address)
            answer = lab.enter(MANAGER, *curl, f"https://{REDIRECT}/", check=False).stdout
            return "location: https://a.example.com/" in answer

        proxy_id = cluster.api("GET", f"/services/{SERVICE}")["ID"]
        wait_for("the old proxy to start", has_container)
        assert INCOMPATIBLE in diagnosis()
        assert not redirects()

        cluster.stack("proxy", "up", "--image", IMAGE, "--resolve-image", "never")
        wait_for("the new proxy to serve", redirects)
        assert INCOMPATIBLE not in diagnosis()
