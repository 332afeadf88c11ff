"""``stackd install`` on a host with systemd and a Docker Engine, from this checkout."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from stack.version import package_version
from tools.lab.cluster import wait_for
from tools.lab.host import ROOT
from tools.lab.systemd_host import SYSTEMD, SystemdHost
from tools.support.small_image import SMALL, busybox_archive

pytestmark = [
    pytest.mark.skipif(not SYSTEMD.exists(), reason="systemd is not installed"),
]

STACKD = str(ROOT / ".venv/bin/stackd")
FILES = "find /etc /usr/local /var/lib/stackyard /run/docker/plugins -xdev 2>/dev/null | sort"
UNITS = ["stackd.service", "stack-netd.service", "haystackd.service"]
EXEMPT = """
do "/etc/needrestart/conf.d/stackyard.conf" // die;
my %restarts = %{$nrconf{override_rc}};
for my $unit (@ARGV) { print "$unit " if grep { $unit =~ $_ && !$restarts{$_} } keys %restarts }
"""
"""Prints the units that the settings for needrestart exempt."""


@pytest.fixture(scope="module")
def host() -> Iterator[SystemdHost]:
    with (
        tempfile.TemporaryDirectory(prefix="sy-sd-", dir="/var/tmp") as directory,
        SystemdHost(Path(directory)) as started,
    ):
        yield started


def started_processes(host: SystemdHost) -> list[str]:
    return of_daemons(host, "MainPID")


def of_engine(host: SystemdHost, name: str) -> str:
    return host.run("systemctl", "show", "-P", name, "docker").stdout.strip()


def check_that_wireguard_outlives_stack_netd(host: SystemdHost) -> None:
    docker = ("docker", "-H", "unix:///run/stackyard/stackd.sock")
    idle = ("--detach", "--no-resolve-image", "--replicas=0", "--name=web", "--publish=8080:80")
    host.run(*docker, "service", "create", *idle, "nothing")
    device = "ip -n stkwire -o -4 address show stk-wg | grep inet"  # with its index
    before = host.run("timeout", "60", "sh", "-c", f"until {device}; do sleep 0.1; done").stdout
    host.run("systemctl", "stop", "stack-netd")
    assert host.run("sh", "-c", device).stdout == before
    host.run("systemctl", "start", "stack-netd")
    host.run(*docker, "service", "rm", "web")


def of_daemons(host: SystemdHost, name: str) -> list[str]:
    return host.run("systemctl", "show", "-P", name, "stackd", "stack-netd").stdout.split()


def test_installing_makes_a_node_and_uninstalling_restores_the_host(host: SystemdHost) -> None:
    before = host.run("sh", "-c", FILES).stdout
    engine_process = of_engine(host, "MainPID")
    usual_limit = of_engine(host, "TimeoutStopUSec")
    said = host.run(STACKD, "install", "--log-level", "debug").stdout
    assert of_engine(host, "TimeoutStopUSec") == "25min"
    assert host.run("perl", "-e", EXEMPT, *UNITS).stdout.split() == UNITS[:2]
    assert f"stackd {package_version()} is running" in said
    assert host.run("systemctl", "is-enabled", "stackd", "stack-netd").stdout.split() == [
        "enabled", "enabled",
    ]  # fmt: skip
    engine = host.run("docker", "version", "--format", "{{.Server.Version}}").stdout.strip()
    assert engine in host.run("stack", "version").stdout
    completion = ". /usr/local/share/bash-completion/completions/stack && complete -p stack"
    assert "_stack_completion" in host.run("bash", "-c", completion).stdout

    wait_for("the first pings", lambda: of_daemons(host, "WatchdogUSec") == ["20s", "20s"])
    assert of_daemons(host, "OOMPolicy") == ["continue", "continue"]

    processes = started_processes(host)
    host.run("stackd", "install")
    assert started_processes(host) == processes
    host.run("stackd", "install", "--host=tcp://127.0.0.1:2375", "--insecure-tcp")
    assert started_processes(host)[0] != processes[0]
    assert started_processes(host)[1] == processes[1]
    taken = "exec python3 -m http.server --bind 127.0.0.1 2399"
    host.run("systemd-run", "--unit=taken", "sh", "-c", taken)
    listens = "until (: </dev/tcp/127.0.0.1/2399) 2>/dev/null; do sleep 0.1; done"
    host.run("timeout", "60", "bash", "-c", listens)
    failed = host.run(
        "stackd", "install", "--host=tcp://127.0.0.1:2399", "--insecure-tcp", check=False
    )
    assert failed.returncode == 1
    assert "2399" in failed.stderr
    host.run("stackd", "install", "--host=tcp://127.0.0.1:2375")

    unit = host.run("systemctl", "cat", "stackd").stdout
    assert "--log-level debug --host tcp://127.0.0.1:2375 --insecure-tcp" in unit

    host.run("systemctl", "restart", "stackd")
    host.run("stack", "cluster", "init")  # waits until it answers
    check_that_wireguard_outlives_stack_netd(host)
    refused = host.run("stackd", "uninstall", check=False)
    assert refused.returncode == 1
    assert "run 'stack cluster leave' first" in refused.stderr
    host.run("stack", "cluster", "leave", "--force")
    host.run("rm", "/etc/systemd/system/stackd.service")
    host.run("systemctl", "daemon-reload")
    host.run("docker", "network", "create", "docker_gwbridge", check=False)  # if no task needed it
    host.run("iptables", "-N", "STACKYARD", check=False)  # as after a reboot
    host.run("ip", "netns", "add", "stknet-doctor00")  # as after stack-netd was killed
    host.run("stackd", "uninstall", "--purge", "--yes")
    assert host.run("ip", "netns", "list").stdout == ""
    assert "docker_gwbridge" not in host.run("docker", "network", "ls").stdout
    assert "STACKYARD" not in host.run("iptables-save").stdout
    assert host.run("sh", "-c", FILES).stdout == before
    assert of_engine(host, "TimeoutStopUSec") == usual_limit
    assert of_engine(host, "MainPID") == engine_process
    assert host.run("systemctl", "is-active", "stackd", check=False).stdout.strip() == "inactive"


def test_without_systemd_the_required_commands_are_printed(host: SystemdHost) -> None:
    hidden = f"mount -t tmpfs tmpfs /run/systemd && exec {STACKD} install --hostname 'my host'"
    said = host.run("unshare", "--mount", "sh", "-c", hidden).stdout
    assert "This host has no systemd" in said
    assert f"{STACKD} --hostname 'my host'" in said
    assert "stackd.service" not in said
    host.run(STACKD, "uninstall", "--purge", "--yes")


@pytest.mark.variant(of="test_installing_makes_a_node_and_uninstalling_restores_the_host")
def test_with_live_restore_a_shutdown_stops_tasks_and_a_restart_of_the_engine_does_not() -> None:
    program = "trap 'sleep 2; echo >/data/ended; exit' USR1; while :; do sleep 1; done"
    options = ("--label=com.stackyard.cluster=x", "--stop-signal=USR1", "--volume=data:/data")
    with (
        tempfile.TemporaryDirectory(prefix="sy-sd-", dir="/var/tmp") as directory,
        SystemdHost(Path(directory)) as host,
    ):
        engine_data = Path(directory, "docker")
        (engine_data / "image.tar").write_bytes(busybox_archive())
        (engine_data / "daemon.json").write_text('{"live-restore": true}')
        host.run("install", "-D", "/var/lib/docker/daemon.json", "/etc/docker/daemon.json")
        host.run("systemctl", "reload", "docker")
        host.run("docker", "import", "/var/lib/docker/image.tar", SMALL)
        host.run(STACKD, "install")
        host.run("systemctl", "stop", "stackd")  # it would not know this container
        host.run("docker", "run", "-d", "--stop-timeout=60", *options, SMALL, "sh", "-c", program)
        host.run("systemctl", "restart", "docker")
        assert host.run("docker", "ps", "--quiet").stdout
        host.run("systemctl", "start", "--no-block", "poweroff.target")
        wait_for("the program's own end", (engine_data / "volumes/data/_data/ended").exists)
