"""`stack cluster renew` from a laptop, after three hosts with systemd and sshd have paused.

The daemons and the laptop's commands share one clock, which the test moves forward. There are two
managers, since a single one renews its own certificate.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from stack.engine.client import EngineClient
from stack.engine.endpoint import STACKD_SOCKET
from stack.errors import StackError
from tools.lab import clock
from tools.lab.cluster import wait_for
from tools.lab.lab import Lab
from tools.lab.ssh_hosts import SshHosts
from tools.lab.systemd_host import SYSTEMD
from tools.support.packages import release_archive
from tools.support.small_image import SMALL, busybox_archive

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.timeout(1800),  # the package may have to be built
]


HOSTS = (1, 2, 3)
DAY_S = 86_400
STACK = str(Path(sys.executable).with_name("stack"))
RENEW = "run 'stack cluster renew'"
SHOP = f"""
services:
  db:
    image: {SMALL}
    init: true
    command: [sh, -c, "echo row >>/data/rows; exec sleep 100000"]
    volumes: [data:/data]
    deploy: {{placement: {{constraints: [node.hostname == h3]}}}}
volumes: {{data: {{}}}}
"""


class Site:
    """The managers h1 and h2, the worker h3, and the user at the laptop."""

    def __init__(self, hosts: SshHosts) -> None:
        self.hosts = hosts
        self._days = 0
        package = str(release_archive())
        hosts.up(len(HOSTS))
        clock.make_clock(hosts.laptop)
        self._variables = clock.clock_variables(hosts.laptop)
        for host in HOSTS:
            self._give_clock(host)
        logins = [f"root@h{host}" for host in HOSTS]
        self.stack("node", "add", "--package", package, "--managers=2", "--no-encrypt", *logins)

    def stack(self, *arguments: str, code: int = 0, **variables: str) -> str:
        settings = [f"{name}={value}" for name, value in (self._variables | variables).items()]
        done = self.hosts.on_laptop("env", *settings, STACK, *arguments)
        print("$ stack", *arguments, f"\n{done.stdout}{done.stderr}")
        assert done.returncode == code
        return done.stdout + done.stderr

    def get(self, host: int, path: str) -> Any:
        """Return the response of a host's API, None if there is none."""
        try:
            with EngineClient.at(f"unix://{self.hosts.path_in(host, STACKD_SOCKET)}") as client:
                return client.request("GET", path)
        except StackError:
            return None

    def ready_nodes(self) -> dict[str, Any]:
        nodes = self.get(1, "/nodes") or []
        return {one["ID"]: one["Spec"] for one in nodes if one["Status"]["State"] == "ready"}

    def stop(self, *hosts: int) -> None:
        for host in hosts:
            self.hosts.run(host, "systemctl stop stackd")

    def start(self, *hosts: int) -> None:
        for host in hosts:
            self.hosts.run(host, "systemctl start stackd")
        wait_for("the daemons", lambda: all(self.get(host, "/version") for host in hosts))

    def pass_days(self, days: int) -> None:
        self._days += days
        clock.set_offset(self.hosts.laptop, self._days * DAY_S)
        offset = Path(self._variables["LAB_CLOCK"]).read_bytes()
        for host in HOSTS:
            with self.hosts.path_in(host, "/root/LAB_CLOCK").open("r+b") as file:
                file.write(offset)

    def _give_clock(self, host: int) -> None:
        lines = ["[Service]"]
        for name, file in self._variables.items():
            self.hosts.path_in(host, f"/root/{name}").write_bytes(Path(file).read_bytes())
            lines.append(f"Environment={name}=/root/{name}")
        directory = self.hosts.path_in(host, "/etc/systemd/system/stackd.service.d")
        directory.mkdir()
        (directory / "clock.conf").write_text("\n".join(lines))


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with Lab("expired", subnet="10.182.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        yield Site(SshHosts(lab, with_engine=HOSTS))


def test_one_command_brings_back_a_cluster_that_was_off_for_months(site: Site) -> None:
    site.hosts.path_in(3, "/root/image.tar").write_bytes(busybox_archive())
    site.hosts.run(3, f"docker import /root/image.tar {SMALL}")
    file = site.hosts.home / "shop.yml"
    file.write_text(SHOP)
    site.stack("deploy", "-c", str(file), "--resolve-image", "never", "shop")
    token = site.stack("token", "create", "ci", "--stack", "shop", "--remote").split()[0]
    before = site.ready_nodes()
    site.stop(3, 2, 1)
    site.hosts.run(3, "docker kill $(docker ps -q)")
    site.pass_days(120)
    site.start(*HOSTS)

    for said in (site.stack("node", "ls", code=1), site.stack("-H", "ssh://root@h3", "ls", code=1)):
        assert RENEW in said
    said = site.stack("cluster", "doctor", code=1)
    assert RENEW in said
    assert "force-new-cluster" not in said
    assert "does not respond" not in said
    said = site.stack("ls", code=1, STACK_TOKEN=token)
    assert RENEW in said
    assert "firewall" not in said

    site.hosts.run(3, "systemctl stop ssh")
    assert "not back: h3;" in site.stack("cluster", "renew", code=1)
    said = site.stack("node", "ls")
    assert re.search(r"h3 .* Expired", said)
    assert RENEW in said

    site.hosts.run(3, "systemctl start ssh")
    site.stack("cluster", "renew")
    wait_for("the same nodes", lambda: site.ready_nodes() == before)
    rows = site.hosts.path_in(3, "/var/lib/docker/volumes/shop_data/_data/rows")
    wait_for("the database to start with its data", lambda: rows.read_text().count("row") > 1)
    audit = site.stack("audit")
    assert "cluster renew" in audit
    assert "somebody may have a copy" not in audit
