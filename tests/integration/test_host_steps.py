"""The scripts for hosts, with the real uutils, dpkg 1.23 and iptables in private namespaces."""

import fcntl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from stack.hosts.destination import THIS_HOST
from stack.hosts.host import Host, HostError
from stack.hosts.installed import Installed
from stack.hosts.steps import apt_step, step
from tests.support.ubuntu_like import CLOSED_RULES, uutils_script
from tools.lab.host import ROOT

LAYERS = """
ip link set lo up
mount -t tmpfs tmpfs "$0"
for top in /usr /etc /opt /var/lib /var/log /var/cache; do
    mkdir -p "$0/upper$top" "$0/work$top"
    mount -t overlay -o "lowerdir=$top,upperdir=$0/upper$top,workdir=$0/work$top" overlay $top
done
mount -t tmpfs tmpfs /run
rm -rf /usr/sbin/ufw /usr/bin/firewall-cmd /var/lib/stackyard-setup
"""
WITH_HOST_PROGRAMS = (
    "tests/unit/stack/hosts/test_host.py",
    "tests/unit/stack/hosts/test_removal.py",
    "tests/unit/stack/migrate/test_path_decision.py",
    "tests/unit/stack/migrate/test_survey.py",
    "tests/unit/cluster/features/volumes/test_files.py",
    "tests/unit/cluster/features/backups/test_restore_tests_on_nodes.py",
)
"""Tests whose code runs programs of the host."""


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    script = f"{LAYERS}{uutils_script()}\nreadlink --version; read -r _"
    command = ["unshare", "--mount", "--net", "sh", "-ec", script, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        assert b"uutils" in holder.stdout.readline()
        made = Host(THIS_HOST, tmp_path, lambda *_: None)
        made._sudo = f"nsenter --target={holder.pid} --mount --net"
        (tmp_path / "root").symlink_to(f"/proc/{holder.pid}/root")
        yield made


@pytest.mark.parametrize(
    ("lock", "name"),
    [
        ("dpkg/lock-frontend", "install_packages"),
        ("dpkg/lock", "install_updates"),
        ("apt/lists/lock", "install_packages"),
        ("dpkg/lock-frontend", "check_apt_is_idle"),
    ],
)
def test_a_step_waits_for_each_lock(host: Host, tmp_path: Path, lock: str, name: str) -> None:
    with (tmp_path / "root/var/lib" / lock).open("w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        with pytest.raises(HostError, match="apt is locked"):
            apt_step(host, name, "dash", patience_s=0.001)


def test_a_package_in_use_stays_although_an_earlier_process_has_no_program(host: Host) -> None:
    host.run("""
        for name in unused used; do
            mkdir /opt/stackyard-$name; cd /opt/stackyard-$name; touch release.json CONTENTS
        done
        cp /bin/sh .
    """)
    # Scripts now run below that shell, in a namespace whose process 1 looks like a kernel thread.
    first = 'mount -t tmpfs tmpfs /proc/1; touch /proc/1/exe; "$@"; exit'
    host._sudo += f" unshare --pid --fork --mount-proc sh -ec '{first}' sh"
    host._sudo += """ /opt/stackyard-used/sh -c '"$@"; exit' sh"""
    Installed(host, "/opt/stackyard-1/bin", "").remove_older_packages("/opt/stackyard-2")
    assert host.run("echo /opt/stackyard-*used").split() == ["/opt/stackyard-used"]


@pytest.mark.parametrize(
    ("program", "file", "network", "rules"),
    [
        ("iptables", "rules.v4", "10.0.0.", CLOSED_RULES),
        ("ip6tables", "rules.v6", "fd00::", "*filter\n:INPUT DROP [0:0]\nCOMMIT\n"),
    ],
    ids=["last-rule", "policy"],
)
def test_saved_iptables_rules_are_opened_for_good_and_closed_without_a_trace(
    host: Host, program: str, file: str, network: str, rules: str
) -> None:
    file = f"/etc/iptables/{file}"
    listing = f"{program} -S"
    reload = f"{program}-restore {file}; {listing}"
    opening = ("open_firewall", f"{network}1", "2377/tcp 4789/udp", f"{network}2", f"{network}22")
    host.run(f'mkdir -p /etc/iptables; printf %s "$1" >{file}', rules)
    assert step(host, *opening) == "", "the rules are not loaded"
    before = host.run(reload)
    assert step(host, *opening).split() == [program] * 4
    assert step(host, *opening) == ""
    for expected in (program, ""):
        assert step(host, "open_firewall", f"{network}1", "2372/tcp", "any") == expected
    opened = host.run(listing)
    assert host.run(reload) == opened
    step(host, "close_firewall", f"{network}2")
    assert host.run(reload).count("stackyard") == 3
    step(host, "close_firewall")
    assert (host.run(listing), host.run(f"cat {file}")) == (before, rules)

    step(host, *opening)
    host.run(f"{program}-save --counters >{file}")
    step(host, "close_firewall")
    assert host.run(reload) == before
    host.run(f"rm {file}")
    assert step(host, *opening) == "", "a reboot would close the ports again"


@pytest.mark.variant(of="test_a_package_in_use_stays_although_an_earlier_process_has_no_program")
@pytest.mark.timeout(900)
def test_the_unit_tests_that_run_programs_of_the_host_pass_with_uutils(host: Host) -> None:
    command = (sys.executable, "-m", "pytest", "-q", "--tb=short", *WITH_HOST_PROGRAMS)
    script = 'cd "$1"; shift; unset DOCKER_HOST LC_ALL; "$@" 2>&1; echo "exit code $?"'
    said = host.run(f"set +e; {script}", str(ROOT), *command, timeout_s=800)
    assert said.endswith("exit code 0\n"), said
