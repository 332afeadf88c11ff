"""`stack cluster upgrade` on hosts with systemd and sshd: from a released package and back, under load.

The tests share one cluster, and each begins where the one before has ended.
"""

import contextlib
import hashlib
import json
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from stack.engine_api.proxy import OUTDATED
from stack.engine_api.releases import OLDEST_RELEASE
from stack.version import source_version
from tools.lab.cluster import wait_for
from tools.lab.host import ROOT, environment, in_parallel, run
from tools.lab.lab import Lab
from tools.lab.programs import released_client
from tools.lab.ssh_hosts import SshHosts
from tools.support.packages import LAST_RELEASE, release_archive
from tools.support.small_image import SMALL, busybox_archive
from tools.workloads.probe_service import load, probe

pytestmark = pytest.mark.timeout(1800)  # the first one sets up four hosts

STACK = str(Path(sys.executable).with_name("stack"))
MANAGERS, HOSTS = (1, 2, 3), (1, 2, 3, 4)
PASSPHRASE = {"STACK_BACKUP_PASSPHRASE": "long enough"}
CONTAINERS = "docker inspect -f '{{.Id}} {{.State.StartedAt}}' $(docker ps -aq) | sort"
POLL_PAUSE_S = 1.0  # each look starts programs on a host
# The front looks up the back by name for each request. Names are not answered while stack-netd
# restarts, and the resolver's default of two queries, 5 s apart, would assert that this takes less
# than 5 s. With `dns_opt` it waits as long as the client does; a wrong answer still fails at once.
# The back takes its time, since each request starts several processes.
SHOP = f"""
services:
  front:
    image: {SMALL}
    command: [busybox, nc, -ll, -p, "8000", -e, busybox, nc, back, "8000"]
    ports: ["8080:8000", "8081:8000"]
    dns_opt: ["timeout:4", "attempts:5"]
    deploy: {{mode: global}}
  back:
    image: {SMALL}
    command: [busybox, nc, -ll, -p, "8000", -e, sh, -c, "echo hello; read line; busybox usleep 150000; echo $$line"]
    deploy: {{replicas: 2}}
  db:
    image: {SMALL}
    command: [sleep, "100000"]
    volumes: ["data:/data"]
volumes:
  data:
"""
DROP_IN = "/etc/systemd/system/stackd.service.d/broken.conf"
# They close the port 8081, and let 8080 in only if they see the container's port.
OWNERS_RULES = """
iptables -w -D DOCKER-USER -j RETURN || true
iptables -w -A DOCKER-USER -i eth0 -p tcp -m conntrack --ctorigdstport 8081 -j REJECT
iptables -w -A DOCKER-USER -p tcp --dport 8000 -j RETURN
iptables -w -A DOCKER-USER -i eth0 -j REJECT
"""
OUT_OF_ORDER = """[Service]
SyslogIdentifier=stackd
ExecStart=
ExecStart=/bin/sh -c "echo out of order; sleep 0.2; exit 1"
"""


class Site:
    """Three managers and a worker on which the last release was installed by hand, and a laptop."""

    def __init__(self, hosts: SshHosts) -> None:
        self.hosts = hosts
        self.old, self.new = release_archive(LAST_RELEASE), release_archive()

    def set_up(self, unpacked: Path) -> None:
        hosts = self.hosts
        run("tar", "-xzf", str(self.old), "-C", str(unpacked), "--strip-components=1")
        hosts.up(len(HOSTS))
        in_parallel(
            lambda host: self._install(host.index, unpacked), [hosts.lab.host(n) for n in HOSTS]
        )
        first = hosts.lab.host(1).address
        key = hosts.run(1, "cat /etc/ssh/ssh_host_ed25519_key.pub")
        (hosts.home / ".ssh/known_hosts").write_text(f"{first} {key}")
        hosts.run(1, f"stack cluster init --advertise-addr {first}")
        wait_for("the first manager", lambda: self.having(self.old), pause_s=POLL_PAUSE_S)
        for host in HOSTS[1:]:
            role = "manager" if host in MANAGERS else "worker"
            token = hosts.run(1, f"stack cluster token -q {role}").strip()
            hosts.run(host, f"stack cluster join --token {token} {first}")
        hosts.path_in(1, "/root/shop.yml").write_text(SHOP)
        self.wait_until_well()
        hosts.run(1, "stack deploy -c /root/shop.yml --resolve-image never shop")
        asks = [f"echo x | busybox nc -w 3 {hosts.lab.host(n).address} 8080" for n in HOSTS]
        wait_for(
            "the port on all hosts",
            lambda: all(hosts.run(1, ask, check=False) == "hello\nx\n" for ask in asks),
            pause_s=POLL_PAUSE_S,
        )

    def _install(self, host: int, unpacked: Path) -> None:
        """All hosts mount one unpacked package: managers where the way back finds it again."""
        digest = hashlib.sha256((unpacked / "CONTENTS").read_bytes()).hexdigest()
        version = json.loads((unpacked / "release.json").read_text())["version"]
        place = f"/opt/stackyard-{version}-{digest[:8]}" if host in MANAGERS else "/opt/stackyard"
        self.hosts.path_in(host, "/root/image.tar").write_bytes(busybox_archive())
        self.hosts.run(
            host,
            f"systemctl -q enable --now docker; docker import /root/image.tar {SMALL};"
            f" mkdir {place}; mount --bind {unpacked} {place};"
            f" {place}/bin/stackd install --log-level info",
        )

    def begin(self, package: Path, *options: str, through: int = 1) -> subprocess.Popen[str]:
        backups = self.hosts.home / "backups"
        backups.mkdir(exist_ok=True)
        manager = f"ssh://root@h{through}"
        command = (STACK, "-H", manager, "cluster", "upgrade", "--package", str(package))
        return subprocess.Popen(
            self.hosts.argv_on_laptop(*command, *options),
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            cwd=backups, env={**environment(), **PASSPHRASE},
        )  # fmt: skip

    def upgrade(self, package: Path, *options: str, through: int = 1, code: int = 0) -> str:
        process = self.begin(package, *options, through=through)
        said = process.communicate()[0]
        print(said)
        assert process.returncode == code, said
        return said

    def is_open(self, host: int, port: int) -> bool:
        ask = f"echo x | busybox nc -w 9 {self.hosts.lab.host(host).address} {port}"
        return self.hosts.on_laptop("sh", "-c", ask).stdout == "hello\nx\n"

    def nodes(self) -> list[dict[str, str]]:
        said = self.hosts.run(1, "stack node ls --format json", check=False)
        return list(json.loads(said or "[]"))

    def wait_until_well(self) -> None:
        wait_for(
            "all nodes",
            lambda: [n["Status"] for n in self.nodes()] == ["Ready"] * len(HOSTS),
            pause_s=POLL_PAUSE_S,
        )

    def having(self, package: Path) -> list[str]:
        nodes = self.nodes()
        return [n["Hostname"] for n in nodes if f"-{n['StackdVersion']}-linux" in package.name]

    def leader(self) -> int:
        [name] = [one["Hostname"] for one in self.nodes() if one["ManagerStatus"] == "Leader"]
        return int(name[1:])

    @contextlib.contextmanager
    def long_heartbeats(self) -> Iterator[None]:
        """Keep a node whose stackd a test breaks from being marked down, however slow its repair."""
        update = "docker -H unix:///run/stackyard/stackd.sock swarm update --dispatcher-heartbeat"
        self.hosts.run(1, f"{update} 30s")
        yield
        self.hosts.run(1, f"{update} 1s")

    @contextlib.contextmanager
    def undisturbed(self) -> Iterator[None]:
        """No container starts or ends, no request fails, and the cluster's settings stay."""

        def state() -> list[object]:
            spec = json.loads(self.hosts.run(1, "stack cluster inspect"))["Spec"]
            return [spec, *(self.hosts.run(host, CONTAINERS) for host in HOSTS)]

        before, addresses = state(), [self.hosts.lab.host(host).address for host in HOSTS]
        with load(self.hosts.argv_on_laptop(*probe("load", 8080, *addresses))) as requests:
            yield
        print(f"{requests.good} requests, {requests.bad} lost")
        assert not requests.bad, "\n".join([*requests.errors, self._errors_of_the_front()])
        assert requests.good > 10
        assert state() == before

    def _errors_of_the_front(self) -> str:
        return self.hosts.run(1, "stack service logs -t --tail 5 shop_front 2>&1", check=False)


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with (
        tempfile.TemporaryDirectory(prefix="sy-package-", dir="/var/tmp") as unpacked,
        Lab("cluster-upgrade", subnet="10.93.0.0/24") as lab,
    ):
        lab.down()  # what a run that was killed has left
        made = Site(SshHosts(lab, with_engine=HOSTS))
        made.set_up(Path(unpacked))
        yield made


def test_the_deb_replaces_no_manager_of_a_cluster_before_the_oldest_release(site: Site) -> None:
    for host in (1, 4):
        shutil.copy(ROOT / "packaging/debian/preinst", site.hosts.path_in(host, "/root"))
    said = site.hosts.run(1, "! /root/preinst upgrade 0.6.0 2>&1")
    assert OLDEST_RELEASE in said
    site.hosts.run(1, f"/root/preinst upgrade {OLDEST_RELEASE}")
    site.hosts.run(4, "/root/preinst upgrade 0.6.0")


def test_rules_that_begin_to_count_are_shown_and_need_consent(site: Site) -> None:
    site.hosts.run(4, OWNERS_RULES)
    assert site.is_open(4, 8081)
    installed = [site.hosts.run(host, "ls /opt") for host in HOSTS]
    said = site.upgrade(site.new, code=1)
    assert re.findall(r"(\w+) has rules in DOCKER-USER", said) == ["h4"]
    assert "  iptables -A DOCKER-USER -i eth0 -j REJECT" in said
    assert "stk-up" not in said
    assert "then add --yes" in said
    assert "--ctorigdstport 8081" in site.upgrade(site.new, "--dry-run")
    assert [site.hosts.run(host, "ls /opt") for host in HOSTS] == installed
    assert not list((site.hosts.home / "backups").iterdir())

    shutil.copy(site.new, site.hosts.path_in(4, "/root/new.tar.gz"))
    shutil.copy(ROOT / "packaging/debian/preinst", site.hosts.path_in(4, "/root"))
    site.hosts.run(4, "cd /root; mkdir new; tar -xzf new.tar.gz -C new --strip-components=1")
    for by_hand in ("/root/new/bin/stackd install", "/root/preinst upgrade"):
        said = site.hosts.run(4, f"! {by_hand} 2>&1")
        assert "--ctorigdstport 8081" in said
        assert "STACKYARD_ACCEPT_RULES=yes" in said
    site.hosts.run(4, "rm -r /root/new*; STACKYARD_ACCEPT_RULES=yes /root/preinst upgrade")
    assert site.is_open(4, 8081)


def test_an_upgrade_outlives_its_leader_stops_at_a_broken_node_and_then_goes_on(site: Site) -> None:
    leader, said = site.leader(), ""
    first = min(host for host in MANAGERS if host != leader)
    # Which manager is second depends on the election. Its `stackd install` makes systemd read this.
    hindrances = [site.hosts.path_in(host, DROP_IN) for host in MANAGERS if host != first]
    with site.long_heartbeats(), site.undisturbed():
        for hindrance in hindrances:
            hindrance.parent.mkdir()
            hindrance.write_text(OUT_OF_ORDER)
        with site.begin(site.new, "--yes", through=first) as process:
            assert process.stdout is not None
            for line in process.stdout:
                if f" h{first} runs " in line:
                    site.hosts.run(leader, "systemctl kill --kill-whom=main --signal=KILL stackd")
                said += line
        print(said)
        for hindrance in hindrances:
            hindrance.unlink()
        assert process.returncode == 1
        assert "out of order" in said
        restarted = re.findall(r"restarting the \w+ h(\d)", said)
        assert len(restarted) == 2
        assert f" h{first} runs " in said
        assert f"stopped at h{restarted[1]}" in said

        said = site.upgrade(site.new, "--no-backup", "--yes", through=first)
        assert f"Step 1: h{restarted[1]} " in said
        assert f" h{first} (" not in said
    assert len(site.having(site.new)) == len(HOSTS)
    assert len(list((site.hosts.home / "backups").iterdir())) == 1
    assert "--log-level" in site.hosts.run(4, "systemctl cat stackd")
    assert site.upgrade(site.new).startswith("All nodes run")
    assert [site.is_open(host, 8081) for host in HOSTS] == [True, True, True, False]
    assert not any("stk-up" in site.hosts.run(host, "iptables -S DOCKER-USER") for host in HOSTS)
    site.hosts.run(4, "iptables -w -F DOCKER-USER")


def test_the_client_of_the_last_release_redeploys_after_the_upgrade(site: Site) -> None:
    hosts = site.hosts
    file = hosts.home / "shop.yml"

    def old_client(*arguments: str) -> str:
        client = released_client()
        command = ("env", "-u", "PYTHONPATH", client, "-H", "ssh://root@h1", *arguments)
        done = subprocess.run(
            hosts.argv_on_laptop(*command),
            stdin=subprocess.DEVNULL, capture_output=True, text=True, env=environment(), check=False,
        )  # fmt: skip
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    deploy = ("deploy", "-c", str(file), "--resolve-image", "never", "--atomic", "shop")
    assert len(site.having(site.new)) == len(HOSTS)
    assert source_version() not in old_client("--version")
    containers = [hosts.run(host, CONTAINERS) for host in HOSTS]
    file.write_text(SHOP)
    old_client(*deploy)
    assert [hosts.run(host, CONTAINERS) for host in HOSTS] == containers

    database = hosts.run(1, "stack service ps -q shop_db")
    file.write_text(SHOP.replace("echo hello", "echo again"))
    old_client(*deploy)
    assert (
        hosts.run(1, f"echo x | busybox nc -w 9 {hosts.lab.host(4).address} 8080") == "again\nx\n"
    )
    assert hosts.run(1, "stack service ps -q shop_db") == database

    old_client("proxy", "up", "--detach", "--resolve-image", "never", "--image", SMALL)
    assert OUTDATED in site.upgrade(site.new)
    assert OUTDATED in hosts.run(1, "stack cluster doctor 2>&1", check=False)
    old_client("proxy", "down", "--yes")


@pytest.mark.variant(
    of="test_an_upgrade_outlives_its_leader_stops_at_a_broken_node_and_then_goes_on"
)
def test_the_older_package_goes_back_also_on_locked_managers(site: Site) -> None:
    site.hosts.run(1, "stack cluster lock on")
    with site.undisturbed():
        said = site.upgrade(site.old)
    assert said.count(" runs ") == len(HOSTS)
    assert len(site.having(site.old)) == len(HOSTS)
    assert len(list((site.hosts.home / "backups").iterdir())) == 2
    site.hosts.run(1, "stack cluster lock off; stack service scale shop_back=3")
