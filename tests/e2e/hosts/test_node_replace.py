"""`stack node add --replace` from a laptop, on hosts with systemd and sshd.

Each test begins where the one before has ended. The cases of data and of interruptions are in
`tests/simulation/test_node_replacement.py`.
"""

import json
from collections.abc import Iterator

import pytest

from stack.engine.own_cluster import remember_cluster
from tests.support.docker_contexts import use_context, write_context
from tools.lab.cluster import wait_for
from tools.lab.host import ROOT
from tools.lab.lab import Lab
from tools.lab.ssh_hosts import SshHosts
from tools.lab.systemd_host import SYSTEMD
from tools.support.packages import release_archive
from tools.support.small_image import SMALL, busybox_archive

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.timeout(1800),  # hosts install their packages
]

SHOP = f"""
services:
  db:
    image: {SMALL}
    init: true
    command: [sh, -c, "echo $$NODE >>/data/starts; exec busybox httpd -f -p 8000 -h /data"]
    environment: {{NODE: "{{{{.Node.Hostname}}}}"}}
    ports: ["8080:8000"]
    volumes: [data:/data]
    deploy: {{placement: {{constraints: [node.labels.disk == ssd]}}}}
volumes:
  data:
    x-stack: {{backups: 1, verify: false}}
"""
FORMER_CLUSTER = "ssh://root@h4"


class Site:
    """The hosts, and the user at the laptop."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self._package = f"--package={release_archive()}"
        self.hosts = SshHosts(lab, with_engine=range(1, 5))

    def stack(self, *arguments: str, code: int = 0) -> str:
        done = self.hosts.on_laptop(str(ROOT / ".venv/bin/stack"), *arguments)
        print(done.stdout + done.stderr)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def add(self, *arguments: str, code: int = 0) -> str:
        return self.stack("node", "add", self._package, *arguments, code=code)

    def found_beside_saved_cluster(self, *hosts: str) -> None:
        """Create the cluster as a script without --yes does on a laptop that has had another."""
        remember_cluster(FORMER_CLUSTER, {"HOME": str(self.hosts.home)})
        self.stack("--context", "default", "node", "add", self._package, *hosts)

    def boot_with_image(self, host: int) -> None:
        self.hosts.boot(self.lab.host(host))
        self.hosts.path_in(host, "/root/image.tar").write_bytes(busybox_archive())
        self.hosts.run(host, f"systemctl start docker; docker import /root/image.tar {SMALL}")

    def wait_until_down(self, name: str) -> None:
        state = f"docker -H unix:///run/stackyard/stackd.sock node inspect {name}"
        wait_for("the loss", lambda: '"down"' in self.hosts.run(2, state, check=False), pause_s=1)

    def wait_for_starts(self, *names: str) -> None:
        """Wait until the service's volume says that it has started on these nodes."""
        fetch = ("curl", "-sm3", "--noproxy", "*", f"http://{self.lab.host(2).address}:8080/starts")
        wait_for("the data", lambda: self.hosts.on_laptop(*fetch).stdout, pause_s=1)
        assert self.hosts.on_laptop(*fetch).stdout.split() == list(names)


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with Lab("node-replace", subnet="10.60.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        made = Site(lab)
        made.hosts.up(3)
        made.hosts.install(2, "ufw")
        made.hosts.run(2, "ufw logging off; ufw allow 22,8080/tcp; ufw --force enable")
        made.boot_with_image(1)
        made.found_beside_saved_cluster("root@h1", "root@h2", "root@h3")
        made.stack("node", "update", "--label-add", "disk=ssd", "h1")
        file = made.hosts.home / "shop.yml"
        file.write_text(SHOP)
        made.stack("deploy", "-c", str(file), "--resolve-image", "never", "shop")
        made.wait_for_starts("h1")
        made.stack("node", "update", "--label-add", "disk=ssd", "h3")  # which keeps the backups
        made.stack("backup", "run", "shop_data")
        yield made


@pytest.mark.variant(
    of="test_a_script_goes_on_to_a_second_cluster_and_the_former_addresses_are_kept"
)
def test_a_second_cluster_is_saved_and_the_address_of_the_first_is_kept(site: Site) -> None:
    settings = site.hosts.home / ".docker"
    assert json.loads((settings / "stackyard.json").read_text())["host"] == "ssh://root@h1"
    assert (settings / "stackyard-former.txt").read_text().split() == [FORMER_CLUSTER]
    use_context(settings, "local")
    write_context(settings, "local", {"Host": "unix:///run/none.sock"})
    assert "'stack cluster use ssh://root@h1'" in site.stack("ls")
    site.stack("cluster", "use", "ssh://root@h1")
    assert "saved cluster" not in site.stack("ls")


@pytest.mark.variant(of="test_the_new_node_gets_labels_and_data_after_the_age_was_shown")
def test_the_leader_and_first_address_of_the_laptop_is_replaced_with_its_data(site: Site) -> None:
    old_address = f"{site.lab.host(1).address} "
    assert old_address in site.hosts.run(2, "ufw status")
    site.lab.poweroff(1)
    site.wait_until_down("h1")
    assert "cannot log in" in site.add("--replace", "h1", "root@h4", code=1)

    site.boot_with_image(4)
    said = site.add("--replace", "h1", "root@h4")
    assert "backup on h3" in said  # so the failed run has left the node as it was
    assert "3 managers" in said
    site.wait_for_starts("h1", "h4")
    assert old_address not in site.hosts.run(2, "ufw status")
    saved = json.loads((site.hosts.home / ".docker/stackyard.json").read_text())
    assert sorted(saved["managers"].values()) == [f"ssh://root@h{host}" for host in (2, 3, 4)]
