"""The life of two hosts with uutils, sudo-rs, dpkg 1.23 and a firewall that admits only SSH.

They run Debian 13. The rules of h1 are saved as on Oracle Cloud, and those of h2 are not.
"""

import fcntl
import re
import subprocess
from collections.abc import Iterator

import pytest

from tests.support.ubuntu_like import CLOSED_RULES, uutils_script
from tools.lab.cluster import wait_for
from tools.lab.host import ROOT, environment, run
from tools.lab.lab import Lab
from tools.lab.programs import tool
from tools.lab.ssh_hosts import PASSWORD, SshHosts
from tools.support.packages import release_archive
from tools.support.small_image import SMALL, busybox_archive

STACK = str(ROOT / ".venv/bin/stack")
RULES = "/etc/iptables/rules.v4"
LOADER = f"""
[Unit]
Before=docker.service ssh.service stack-netd.service
[Service]
Type=oneshot
ExecStart=/usr/sbin/iptables-restore {RULES}
[Install]
WantedBy=multi-user.target
"""
SHOP = f"""
services:
  web:
    image: {SMALL}
    init: true
    command: [sh, -c, "busybox ip -o address >>/data/index.html; exec busybox httpd -f -h /data"]
    ports: ["8080:80"]
    volumes: [data:/data]
    networks: [default, chosen]
volumes: {{data: {{}}}}
networks: {{chosen: {{ipam: {{config: [subnet: 172.29.0.0/24]}}}}}}
"""


@pytest.fixture
def hosts() -> Iterator[SshHosts]:
    sudo = tool("sudo-rs") / "usr/lib/cargo/bin"
    with Lab("ubuntu-like", subnet="10.94.0.0/24") as lab:
        lab.down()  # what a run that was killed has left
        made = SshHosts(lab, system="debian-13")
        made.up(2)
        for host in (1, 2):
            made.install(host, "iptables")
            root = made.path_in(host, "")
            run("sh", "-ec", uutils_script(str(root)))
            run("install", "-m4755", f"{sudo}/sudo", f"{root}/usr/bin/sudo")
            run("install", f"{sudo}/visudo", f"{root}/usr/sbin/visudo")
            made.run(host, "sudo --version 2>&1 | grep sudo-rs; ls --version | grep uutils")
            made.run(host, "mkdir -p /etc/iptables")
            made.path_in(host, RULES).write_text(CLOSED_RULES)
        made.path_in(1, "/etc/systemd/system/rules.service").write_text(LOADER)
        made.run(1, "systemctl -q enable --now rules")
        made.run(2, f"iptables-restore {RULES}; rm {RULES}")
        config = made.home / ".ssh/config"
        config.write_text(f"{config.read_text()}Host Web1\n HostName {lab.host(1).address}\n")
        yield made


def stack(hosts: SshHosts, *words: str, code: int = 0) -> str:
    done = hosts.on_laptop(STACK, *words, variables={"STACK_SUDO_PASSWORD": PASSWORD})
    print(done.stdout + done.stderr)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def add_while_apt_is_locked(hosts: SshHosts, *words: str) -> None:
    variables = {**environment(), "STACK_SUDO_PASSWORD": PASSWORD}
    with hosts.path_in(1, "/var/lib/dpkg/lock-frontend").open("w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        with subprocess.Popen(
            hosts.argv_on_laptop(STACK, *words),
            env=variables, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True,
        ) as adding:  # fmt: skip
            assert adding.stdout is not None
            for line in adding.stdout:
                print(line, end="")
                if "waiting for another program that uses apt" in line:
                    lock.close()
        assert (adding.returncode, lock.closed) == (0, True)


def page(hosts: SshHosts, host: int) -> str:
    url = f"http://{hosts.lab.host(host).address}:8080"
    return hosts.on_laptop("curl", "-sm5", "--noproxy", "*", url).stdout


@pytest.mark.variant(of="test_the_same_command_finishes_after_a_cut_cable_and_a_locked_apt")
@pytest.mark.timeout(1800)  # hosts install their packages
def test_the_hosts_are_added_rebooted_and_uninstalled(hosts: SshHosts) -> None:
    package = ("--package", str(release_archive()))
    add = ("node", "add", *package, "--default-addr-pool")
    add_while_apt_is_locked(hosts, *add, "172.28.0.0/16", "admin@Web1")
    for words in ("create colima --docker host=unix:///run/colima.sock", "use colima"):
        assert hosts.on_laptop("docker", "context", *words.split()).returncode == 0
    assert "for a new cluster" in stack(hosts, *add, "172.29.0.0/16", "cloud@h2", code=2)
    assert "by its own firewall" in stack(hosts, *add, "172.28.0.0/16", "cloud@h2", code=1)
    manual = (ROOT / "docs/reference/installation.md").read_text()
    [recipe] = re.findall(r"<!-- iptables -->\n```sh\n(.*?)```", manual, re.DOTALL)
    hosts.run(2, recipe.replace("NETWORK", str(hosts.lab.subnet)))
    said = stack(hosts, *add, "172.28.0.0/16", "cloud@h2")
    assert "iptables: opened" in said
    assert "closed" not in said
    said = stack(hosts, "token", "create", "ci", "--stack", "shop", "--remote")
    assert "does not work" not in said

    for host in (1, 2):
        hosts.path_in(host, "/root/image.tar").write_bytes(busybox_archive())
        hosts.run(host, f"docker import /root/image.tar {SMALL}")
    (hosts.home / "shop.yml").write_text(SHOP)
    stack(hosts, "node", "update", "--availability", "pause", "h1")
    deploy = ("deploy", "-c", f"{hosts.home}/shop.yml", "--resolve-image", "never", "shop")
    [rule] = re.findall("add the rule on h1, h2: (.*)", stack(hosts, *deploy, code=1))
    for host in (1, 2):
        hosts.run(host, rule)
    stack(hosts, *deploy)
    stack(hosts, "node", "update", "--availability", "active", "h1")
    assert " 172.28." in wait_for("the page", lambda: page(hosts, 1))
    stack(hosts, "node", "reboot", "--update", "--balancer-wait=0", "--yes", "h1")
    stack(hosts, "node", "uninstall", "h2", "--volumes", "move")
    wait_for("the lines of both starts", lambda: page(hosts, 1).count("inet 172.29.0.") == 2)
    stack(hosts, "node", "uninstall", "h1", "--volumes", "delete", "--yes")
    assert hosts.path_in(1, RULES).read_text() == CLOSED_RULES
    assert "stackyard" not in hosts.run(1, "iptables -S; ls /opt /var/lib /etc/sudoers.d")
