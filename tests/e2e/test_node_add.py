"""`stack node add` and `stack node uninstall` on hosts that have only systemd, sshd and apt.

The tests share three hosts, and each begins where the one before has ended. h1 has ufw, and h3
has a Docker Engine already.
"""

from __future__ import annotations

import contextlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.packages import release_archive
from tests.support.small_image import SMALL, busybox_archive
from tools.lab.cluster import wait_for
from tools.lab.host import environment, run
from tools.lab.lab import Lab
from tools.lab.ssh_hosts import PASSWORD, SshHosts
from tools.lab.systemd_host import SYSTEMD

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
    pytest.mark.timeout(1800),  # hosts install their packages
]

STACK = str(Path(sys.executable).with_name("stack"))
HOSTS = (1, 2, 3)
SHOP = f"""
services:
  web:
    image: {SMALL}
    init: true
    command: [busybox, nc, -ll, -p, "8000", -e, busybox, nc, db, "8000"]
    ports: ["8080:8000"]
    deploy: {{mode: global}}
  db:
    image: {SMALL}
    init: true
    command: [sh, -c, "echo row >>/data/rows; exec busybox nc -ll -p 8000 -e cat /data/rows"]
    volumes: [data:/data]
volumes: {{data: {{}}}}
"""


class Site:
    """The hosts, what they were like at first, and the user at the laptop."""

    def __init__(self, hosts: SshHosts) -> None:
        self.hosts = hosts
        self.package = ("--package", str(release_archive()))
        hosts.up(len(HOSTS))
        hosts.install(1, "ufw")
        hosts.run(1, "ufw logging off; ufw allow 22/tcp; ufw --force enable")
        hosts.run(3, "dpkg --purge --force-depends rsync restic wireguard-go")
        self.at_first = {host: hosts.state(host) for host in HOSTS}

    def stack(self, *arguments: str, code: int = 0, password: str = PASSWORD) -> str:
        done = self.hosts.on_laptop(STACK, *arguments, variables={"STACK_SUDO_PASSWORD": password})
        assert done.returncode == code, done.stdout + done.stderr
        assert PASSWORD not in done.stdout + done.stderr
        return done.stdout + done.stderr

    def add(self, *arguments: str, code: int = 0, password: str = PASSWORD) -> str:
        return self.stack("node", "add", *self.package, *arguments, code=code, password=password)

    def address(self, host: int) -> str:
        return self.hosts.lab.host(host).address

    def roles(self) -> dict[str, str]:
        said = self.stack("node", "ls", "--format", "{{.Hostname}},{{.Status}},{{.ManagerStatus}}")
        rows = (line.split(",") for line in said.splitlines())
        return {row[0]: "manager" if row[2] else "worker" for row in rows if row[1] == "Ready"}

    def changes(self, *hosts: int) -> list[str]:
        return [
            f"h{host}: {line}"
            for host in hosts
            for line in sorted(self.hosts.state(host) ^ self.at_first[host])
        ]

    @contextlib.contextmanager
    def changed(self, host: int, change: str, undo: str) -> Iterator[None]:
        self.hosts.run(host, change)
        try:
            yield
        finally:
            self.hosts.run(host, undo)


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with Lab("node-add", subnet="10.94.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        yield Site(SshHosts(lab, with_engine=[3]))


def failure(said: str, host: str) -> str:
    (line,) = (one for one in said.splitlines() if one.split()[:2] == [host, "failed:"])
    return line


def test_new_keys_are_shown_and_hosts_without_root_are_refused(site: Site) -> None:
    with site.changed(3, "mv /usr/bin/sudo /usr/bin/away", "mv /usr/bin/away /usr/bin/sudo"):
        said = site.add("admin@h1", "cloud@h3", "nobody@h2", code=1, password="wrong")
    assert "wrong password" in failure(said, "admin@h1")
    assert "there is no sudo" in failure(said, "cloud@h3")
    assert "cannot log in" in failure(said, "nobody@h2")
    assert site.hosts.run(1, "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key").split()[1] in said
    said = site.add("guest@h1", code=1)
    assert "not in the sudoers file" in failure(said, "guest@h1")
    assert "new host key" not in said
    assert "set STACK_SUDO_PASSWORD" in site.add("admin@h1", code=1, password="")


def test_a_changed_key_is_refused_also_behind_a_jump_host_and_against_the_configuration(
    site: Site,
) -> None:
    config, known = site.hosts.home / ".ssh/config", site.hosts.home / ".ssh/known_hosts"
    other = " ".join((site.hosts.home / ".ssh/key.pub").read_text().split()[:2])
    known.write_text(f"{known.read_text()}changed {other}\n")
    config.write_text(
        f"{config.read_text()}Host far\n HostName {site.address(3)}\n ProxyJump root@h1\n"
        f"Host changed\n HostName {site.address(2)}\n HostKeyAlias changed\n ProxyJump root@h1\n"
        " StrictHostKeyChecking no\n"
    )
    assert "host key has changed" in failure(site.add("root@changed", code=1), "root@changed")


@pytest.mark.parametrize(
    ("change", "undo", "reason"),
    [
        ("mkdir -p /snap/bin; touch /snap/bin/docker", "rm -r /snap", "from snap"),
        (
            "systemd-run --unit own --socket-property ListenStream=/run/user/7/docker.sock true",
            "systemctl stop own.socket; rm -r /run/user",
            "rootless",
        ),
        ("mount -t tmpfs -o size=9m full /opt", "umount /opt", "disk of /opt has 9 MB free"),
    ],
    ids=["snap", "rootless", "full"],
)
def test_a_host_that_does_not_suit_is_refused(
    site: Site, change: str, undo: str, reason: str
) -> None:
    with site.changed(2, change, undo):
        said = site.add("root@h2", code=1)
    assert reason in failure(said, "root@h2")
    assert "copying" not in said


def test_closed_ports_and_nat_are_named_and_no_refusal_has_changed_anything(site: Site) -> None:
    first, hidden, closed = map(site.address, HOSTS)
    outside = str(site.hosts.lab.subnet[50])
    translating = (
        f"ip address add {outside}/32 dev eth0; /lab-nft 'table ip box {{ chain out {{ type nat"
        f" hook postrouting priority 0; ip daddr {first} snat to {outside}; }}; }}'"
    )
    of_provider = ("ip", "netns", "exec", site.hosts.lab.switch.name, "nft")
    run(
        *of_provider,
        "table bridge provider { chain passing { type filter hook forward priority 0;"
        f" ip daddr {closed} udp dport 4789 drop; }}; }}",
    )
    undo = f"/lab-nft delete table ip box; ip address delete {outside}/32 dev eth0"
    with site.changed(2, translating, undo):
        said = site.add("root@h1", "root@h2", "root@h3", code=1)
    run(*of_provider, "delete table bridge provider")
    assert f"behind NAT: root@h1 sees {hidden} as {outside}" in failure(said, "root@h2")
    assert f"closed: 4789/udp from {first} to {closed}: " in failure(said, "root@h3")
    assert "no cluster was made" in said
    assert site.changes(*HOSTS) == []


def test_the_same_command_finishes_after_a_cut_cable_and_a_locked_apt(site: Site) -> None:
    hosts, command = site.hosts, ("admin@h1", "cloud@h2", "--managers", "2")
    lock = "import fcntl, time; f = open('/var/lib/dpkg/lock-frontend', 'w'); fcntl.lockf(f, 2)"
    hosts.run(1, f'systemd-run --unit busy /usr/bin/python3 -c "{lock}; time.sleep(600)"')
    said = []
    with subprocess.Popen(
        hosts.argv_on_laptop(STACK, "node", "add", *site.package, *command),
        env={**environment(), "STACK_SUDO_PASSWORD": PASSWORD},
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True,
    ) as adding:  # fmt: skip
        assert adding.stdout is not None
        for line in adding.stdout:
            said.append(line)
            if line.startswith("cloud@h2  installing"):
                hosts.lab.link(2, "down")
            if "waiting for another program that uses apt" in line:
                hosts.run(1, "systemctl stop busy")
    assert adding.returncode == 1, said
    assert "admin@h1  waiting for another program that uses apt\n" in said
    assert "connection was lost" in failure("".join(said), "cloud@h2")
    assert site.roles() == {"h1": "manager"}
    assert site.address(2) not in hosts.run(1, "ufw status")

    hosts.lab.link(2, "up")
    assert "copying" not in site.add(*command)
    assert site.roles() == {"h1": "manager", "h2": "manager"}
    for host in (1, 2):
        log = hosts.run(host, "journalctl -t sudo --no-pager")
        assert "COMMAND=" in log
        assert PASSWORD not in log
        assert "SWMTKN" not in log


def test_a_later_host_is_let_in_by_the_others_once_its_engine_has_left_its_swarm(
    site: Site,
) -> None:
    hosts = site.hosts
    hosts.run(3, "systemctl -q enable --now docker")
    hosts.run(3, f"docker swarm init --advertise-addr {site.address(3)}")
    assert "swarm mode" in failure(site.add("root@far", code=1), "root@far")
    hosts.run(3, "docker swarm leave --force")
    site.add("root@far")
    assert site.roles() == {"h1": "manager", "h2": "manager", "h3": "worker"}
    rules = [
        line.split() for line in hosts.run(1, "ufw status").splitlines() if "stackyard" in line
    ]
    assert sorted((rule[0], rule[2]) for rule in rules) == [
        (port, site.address(host))
        for port in ("2377/tcp", "2378/tcp", "4788/udp", "4789/udp")
        for host in (2, 3)
    ]


def test_the_laptop_deploys_without_any_setting(site: Site) -> None:
    hosts = site.hosts
    for host in HOSTS:
        hosts.path_in(host, "/root/image.tar").write_bytes(busybox_archive())
        hosts.run(host, f"docker import /root/image.tar {SMALL}; rm /root/image.tar")
    (hosts.home / "shop.yml").write_text(SHOP)
    for name in ("h2", "h3"):  # so that the data is on h1
        site.stack("node", "update", "--availability", "pause", name)
    site.stack("deploy", "-c", str(hosts.home / "shop.yml"), "--resolve-image", "never", "shop")
    for name in ("h2", "h3"):
        site.stack("node", "update", "--availability", "active", name)
    wait_for("the row", lambda: _rows(site) == ["row"])
    refused = hosts.on_laptop(STACK, "-H", "ssh://guest@h1", "ls")
    assert "Permission denied" in refused.stderr


def test_the_sudo_rule_is_off_while_its_manager_is_demoted(site: Site) -> None:
    def has_rule() -> bool:
        return "dial-stdio" in site.hosts.run(1, "sudo -l -U admin")

    assert has_rule()
    site.stack("-H", "ssh://root@h2", "node", "demote", "h1")
    wait_for("the rule to be off", lambda: not has_rule())
    site.stack("-H", "ssh://root@h2", "node", "promote", "h1")
    wait_for("the laptop to get in again", lambda: not site.hosts.on_laptop(STACK, "ls").returncode)


def test_a_manager_goes_only_when_its_data_has_a_place(site: Site) -> None:
    said = site.stack("node", "uninstall", "h1", code=1)
    assert "volume shop_data has" in said
    assert "nothing was changed" in said
    assert "h3 would have no manager" in site.stack("node", "uninstall", "h1", "h2", code=1)
    site.stack("node", "uninstall", "h1", "--volumes", "move")
    assert site.roles() == {"h2": "manager", "h3": "worker"}
    wait_for("the old row and a new one", lambda: _rows(site) == ["row", "row"])
    assert not (left := site.changes(1)), "\n".join(left)


def test_the_last_nodes_leave_nothing_but_an_engine_that_was_there(site: Site) -> None:
    command = ("node", "uninstall", "cloud@h2", "h3", "--volumes", "delete")
    assert "pass --yes" in site.stack(*command, code=2)
    backup = "/var/lib/docker/stackyard-copies/lost_data/run/files"
    for host in (2, 3):
        site.hosts.run(host, f"mkdir -p {backup}; echo row >{backup}/rows")
    assert "backup of volume lost_data may be the last" in site.stack(*command, "--yes")
    assert "stackyard" not in site.hosts.run(3, "ls /var/lib/docker")
    assert not (left := site.changes(2)), "\n".join(left)
    assert [line for line in site.changes(3) if "stk" in line or "stack" in line] == []
    assert site.hosts.run(3, "docker ps -aq; docker volume ls -q") == ""
    assert not (site.hosts.home / ".docker/stackyard.json").exists()


def _rows(site: Site) -> list[str]:
    asking = ("busybox", "nc", "-w", "3", site.address(3), "8080")
    return site.hosts.on_laptop("sh", "-c", 'sleep 1 | "$@"', "sh", *asking).stdout.split()
