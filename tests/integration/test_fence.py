"""The guard of a lease does not share the fate of stackd's unit, on a host with systemd."""

import json
import tempfile
import time
from pathlib import Path

import pytest

from tools.lab.cluster import wait_for
from tools.lab.host import ROOT
from tools.lab.systemd_host import SYSTEMD, SystemdHost

pytestmark = pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed")

LEASE_S = 10
IMAGE = "tar -chC / --transform=s,.*/,, $(which busybox) | docker import - idle"
FILE = {
    "services": {
        "db": {
            "image": "idle",
            "command": ["/busybox", "sleep", "1000"],
            "network_mode": "host",
            "volumes": ["data:/data"],
        }
    },
    "volumes": {"data": {"x-stack": {"backups": 1, "failover_after": f"{LEASE_S}s"}}},
}


def test_only_the_end_of_a_lease_kills_a_container_while_stackd_stands_still() -> None:
    with (
        tempfile.TemporaryDirectory(prefix="sy-sd-", dir="/var/tmp") as directory,
        SystemdHost(Path(directory)) as host,
    ):
        host.run(str(ROOT / ".venv/bin/stackd"), "install")
        host.run("stack", "cluster", "init", "--advertise-addr", "10.0.0.1")
        host.run("sh", "-c", f'{IMAGE} && echo "$0" > /root/shop.yml', json.dumps(FILE))
        host.run("stack", "deploy", "-c", "/root/shop.yml", "--resolve-image", "never", "shop")
        endless = ("grep", "-rl", "--exclude=*~*", " inf$", "/run/stackyard/tasks")
        lease = wait_for("an endless lease", lambda: host.run(*endless).stdout, pause_s=0.5)
        host.run("systemctl", "service-watchdogs", "no")
        host.run("systemctl", "kill", "--signal=STOP", "stackd")
        time.sleep(LEASE_S + 2)
        assert host.run("docker", "ps", "-q").stdout, "no failover could follow on a single manager"

        host.run("sed", "-i", "s/ inf$/ 0/", lease.strip())  # as if the cluster had three managers
        wait_for("the kill", lambda: not host.run("docker", "ps", "-q").stdout, pause_s=0.5)
        host.run("systemctl", "kill", "--signal=KILL", "stackd")  # it is started again
        why = "its node has stopped it after 10s without a manager"
        listing = ("stack", "ps", "--no-trunc", "shop")
        wait_for("the reason", lambda: why in host.run(*listing).stdout, pause_s=0.5)
        wait_for("the next task", lambda: host.run("docker", "ps", "-q").stdout, pause_s=0.5)
