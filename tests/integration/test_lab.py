"""The hosts of the lab behave like separate machines, and are removed completely."""

import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tools.lab.cluster import wait_for
from tools.lab.host import CGROUPS, NETNS, ROOT, LabError, members, run, running, start_time
from tools.lab.lab import Lab
from tools.lab.switch import SUBNET6
from tools.support.free_port import free_port

GET = "import sys, urllib.request as u; print(u.urlopen(sys.argv[1], timeout=5).read().decode())"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab("lab-test", subnet="10.78.0.0/24") as lab:
        lab.up(2)
        yield lab


def start_container(lab: Lab, host: int, image: str, **host_config: object) -> str:
    """Run a container on a host's engine; its ID."""
    made = lab.engine(
        host, "POST", "/containers/create", {"Image": image, "HostConfig": host_config}
    )
    lab.engine(host, "POST", f"/containers/{made['Id']}/start")
    return str(made["Id"])


def state_of(lab: Lab, host: int, container: str) -> str:
    return str(lab.engine(host, "GET", f"/containers/{container}/json")["State"]["Status"])


def reaches(lab: Lab, source: int, address: str, port: int, tries: int = 50) -> bool:
    """Whether a TCP connection from a host gets through; servers take a moment to listen."""
    script = (
        "import socket, sys, time\n"
        "for _ in range(int(sys.argv[3])):\n"
        "    try: sys.exit(socket.create_connection((sys.argv[1], int(sys.argv[2])), 1).close())\n"
        "    except OSError: time.sleep(0.1)\n"
        "sys.exit(1)"
    )
    command = ["python3", "-c", script, address, str(port), str(tries)]
    return lab.enter(source, *command, check=False).returncode == 0


def test_each_host_has_its_own_name_engine_and_processes(lab: Lab) -> None:
    names = [lab.engine(i, "GET", "/info")["Name"] for i in (1, 2)]
    engines = {lab.engine(i, "GET", "/info")["ID"] for i in (1, 2)}
    assert names == ["h1", "h2"]
    assert len(engines) == 2
    assert lab.enter(2, "hostname").stdout.strip() == "h2"
    assert lab.enter(2, "sh", "-c", "cat /proc/1/comm").stdout.strip() == "sleep"


def test_published_ports_are_reachable_only_from_other_hosts(lab: Lab) -> None:
    ports = {"8080/tcp": [{"HostPort": "8080"}]}
    container = start_container(lab, 1, "stackyard/hello:1", PortBindings=ports)
    url = f"http://{lab.host(1).address}:8080/"
    assert reaches(lab, 2, lab.host(1).address, 8080)
    assert container[:12] in lab.enter(2, "python3", "-c", GET, url).stdout
    addresses = run("ip", "-brief", "address").stdout
    assert lab.host(1).address not in addresses
    assert lab.label not in addresses
    lab.engine(1, "DELETE", f"/containers/{container}?force=1")


@pytest.fixture
def served(lab: Lab) -> Iterator[tuple[int, str]]:
    """A port of h2 that a container answers, and what its answer ends with."""
    port = free_port()
    bindings = {"8080/tcp": [{"HostPort": str(port)}]}
    again = {"Name": "always"}
    made = start_container(lab, 2, "stackyard/hello:1", PortBindings=bindings, RestartPolicy=again)
    assert reaches(lab, 1, lab.host(2).address, port)
    yield port, made[:12]
    lab.engine(2, "DELETE", f"/containers/{made}?force=1")


@pytest.mark.variant(of="test_published_ports_are_reachable_only_from_other_hosts")
def test_an_opened_port_is_on_the_loopback_of_this_machine(
    lab: Lab, served: tuple[int, str]
) -> None:
    port, name = served

    def ask(url: str) -> str:
        return run("curl", "--silent", "--noproxy", "*", url, check=False).stdout

    with socket.create_server(("127.0.0.1", port)):  # the port is in use on this machine
        url = lab.open_port(2, port)
    assert url.startswith("http://127.0.0.1:")
    assert str(port) not in url
    assert ask(url).split()[-1] == name
    assert lab.open_port(2, port) == url
    lab.poweroff(2)
    assert not ask(url)
    lab.poweron(2)
    wait_for("the same port to lead there again", lambda: ask(url))


def test_power_off_ends_every_process_and_keeps_the_disk(lab: Lab) -> None:
    container = start_container(lab, 2, "stackyard/test:1")
    engine = lab.engine(2, "GET", "/info")["ID"]
    assert len(members(lab.host(2))) > 3
    lab.poweroff(2)
    assert members(lab.host(2)) == []
    assert [row["POWER"] for row in lab.status()] == ["up", "-"]
    with pytest.raises(LabError, match="h2 is not powered on"):
        lab.enter(2, "true")
    lab.poweron(2)
    assert lab.engine(2, "GET", "/info")["ID"] == engine
    assert state_of(lab, 2, container) == "exited"
    lab.engine(2, "DELETE", f"/containers/{container}?force=1")


def test_a_host_has_its_own_etc(lab: Lab) -> None:
    lab.enter(1, "sh", "-c", "echo 203.0.113.7 elsewhere >>/etc/hosts")
    assert "elsewhere" in lab.enter(1, "cat", "/etc/hosts").stdout
    assert "elsewhere" not in lab.enter(2, "cat", "/etc/hosts").stdout
    assert "elsewhere" not in Path("/etc/hosts").read_text()


def test_cpu_time_of_a_host_is_counted(lab: Lab) -> None:
    before = lab.cpu_seconds(1)
    lab.enter(1, "python3", "-c", "sum(range(10**7))")
    assert lab.cpu_seconds(1) > before


def test_down_removes_leftovers_of_a_crash() -> None:
    lab = Lab("crash-test", subnet="10.79.0.0/24")
    lab.up(1)
    host = lab.host(1)
    start_container(lab, 1, "stackyard/test:1")
    engine = running(host, "engine")
    assert engine
    os.kill(engine, signal.SIGKILL)
    for record in host.directory.glob("*.pid"):
        record.unlink()
    lab.down()
    assert members(host) == []
    assert not host.directory.exists()
    assert not list(NETNS.glob(f"{lab.label}*"))
    assert not list(CGROUPS.glob(f"*/{lab.label}*"))
    assert str(lab.state) not in Path("/proc/self/mountinfo").read_text()
    lab.down()


def test_a_command_for_a_host_that_is_off_fails_with_one_line(lab: Lab) -> None:
    program = Path(__file__).resolve().parents[2] / "scripts/lab"
    done = subprocess.run(
        [program, "--name", lab.name, "exec", "h9", "true"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1
    assert done.stderr.strip().splitlines()[-1] == "lab: h9 is not powered on"


def in_shell(lab: Lab, *command: str) -> subprocess.CompletedProcess[str]:
    """Run a command as `scripts/lab shell h1` does."""
    program = str(ROOT / "scripts/lab")
    return run(program, "--name", lab.name, "shell", "h1", *command, check=False)


def test_the_shell_has_routes_to_the_hosts_and_none_out_of_the_lab(lab: Lab) -> None:
    listed = in_shell(lab, "sh", "-c", "ip -j -4 route; ip -j -6 route; ip -j link").stdout
    routes4, routes6, links = map(json.loads, listed.splitlines())
    assert [route["dst"] for route in routes4] == [str(lab.subnet)]
    assert {route["dst"] for route in routes6} - {"fe80::/64"} == {str(SUBNET6)}
    assert {link["ifname"] for link in links if "UP" in link["flags"]} == {
        "lo",
        "bridge",
        "h1",
        "h2",
    }


def test_the_shell_reaches_the_engine_of_its_host_and_no_socket_of_the_machine(lab: Lab) -> None:
    script = "docker info --format '{{.Name}}'; ls -A /run"
    assert in_shell(lab, "sh", "-c", script).stdout.split() == ["h1", "lab-shell"]


def test_a_lab_is_not_managed_from_its_shell(lab: Lab) -> None:
    done = in_shell(lab, str(ROOT / "scripts/lab"), "--name", lab.name, "poweroff", "h2")
    assert done.returncode == 1
    assert "leave it with 'exit'" in done.stderr
    assert running(lab.host(2), "init")


def test_a_socket_path_that_is_too_long_is_rejected_with_the_limit(tmp_path: Path) -> None:
    deep = tmp_path / ("x" * 100)
    with pytest.raises(LabError, match="107 bytes"):
        Lab(state=deep)


@pytest.mark.parametrize("name", ["h1", "images", "Upper", "a/b"])
def test_an_ambiguous_lab_name_is_rejected(name: str, tmp_path: Path) -> None:
    with pytest.raises(LabError, match="lab name"):
        Lab(name, state=tmp_path)


def test_hosts_are_found_by_number_or_name(tmp_path: Path) -> None:
    lab = Lab(state=tmp_path / "lab")
    assert lab.host(3) == lab.host("h3") == lab.host("3")
    assert lab.host(3).address == "198.18.77.3"
    with pytest.raises(LabError, match="h0: no host"):
        lab.host("h0")


BENCHMARK = """
import subprocess, sys
from tools.lab.client_host import ClientHost
from tools.lab.ending import until_signal
from tools.lab.lab import Lab

def main():
    with Lab("signal-test", subnet="10.79.0.0/24") as lab:
        lab.up(1, images=())
        with ClientHost(lab).plugged_in() as client:
            subprocess.run(client.argv("sh", "-c", "echo $$; exec sleep 600"))

sys.exit(until_signal(main))
"""


@pytest.mark.parametrize("sig", [signal.SIGTERM, signal.SIGKILL])
@pytest.mark.variant(of="test_down_removes_leftovers_of_a_crash")
def test_a_benchmark_leaves_nothing_after_sigterm_and_down_removes_all_after_sigkill(
    sig: int,
) -> None:
    command = [sys.executable, "-c", BENCHMARK]
    with (
        Lab("signal-test", subnet="10.79.0.0/24") as lab,
        subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE) as benchmark,
    ):
        assert benchmark.stdout is not None
        client = int(benchmark.stdout.readline())
        benchmark.send_signal(sig)
        assert benchmark.wait() == (143 if sig == signal.SIGTERM else -sig)
        if sig == signal.SIGKILL:
            lab.down()
        assert members(lab.host(1)) == []
        assert not list(NETNS.glob(f"{lab.label}*"))
        wait_for("the client's end", lambda: start_time(client) is None)


def test_every_benchmark_cleans_up_at_a_signal() -> None:
    scripts = (ROOT / "scripts/bench").iterdir()
    assert [one.name for one in scripts if "until_signal(main)" not in one.read_text()] == []
