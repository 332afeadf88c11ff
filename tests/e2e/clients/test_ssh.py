"""Both clients reach a manager through a real SSH server."""

import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tools.lab.cluster import MANAGER, ROOT, Cluster, idle
from tools.lab.host import NETNS
from tools.support.ssh_server import ssh_server

BIN = ROOT / ".venv/bin"
SYSTEM = "/usr/bin:/bin"
Run = Callable[..., subprocess.CompletedProcess[str]]


class Login:
    """A host that can be logged in to, and commands that run elsewhere and name it."""

    def __init__(self, url: str, directory: Path) -> None:
        self.url = url
        self._path = f"{directory / 'bin'}:{os.environ['PATH']}"

    def __call__(self, program: str, *arguments: str, code: int = 0, url: str = "") -> str:
        command = [str(BIN / program) if program == "stack" else program, *arguments]
        env = {**os.environ, "PATH": self._path, "DOCKER_HOST": url or self.url}
        done = subprocess.run(
            command, env=env, capture_output=True, text=True, timeout=240, check=False
        )
        assert done.returncode == code, f"{command}\n{done.stdout}\n{done.stderr}"
        return done.stdout if code == 0 else done.stderr


@pytest.fixture
def login(cluster: Cluster, tmp_path: Path) -> Iterator[Login]:
    """A login on which `stack` and `docker` are found, and find stackd's socket."""
    directory = tmp_path / "ssh"
    socket = cluster.lab.host(MANAGER).stackd_socket
    environment = {"PATH": f"{BIN}:{SYSTEM}", "DOCKER_HOST": f"unix://{socket}"}
    with ssh_server(directory, environment) as url:
        yield Login(url, directory)


def test_both_clients_work_over_ssh(cluster: Cluster, login: Login) -> None:
    content = {"services": {"web": {**idle(), "command": ["sh", "-c", "echo hello; sleep 9999"]}}}
    file = cluster.compose_file(content)
    login("stack", "deploy", "-c", file, "--resolve-image", "never", "--stable", "0", "shop")
    assert "shop_web" in login("stack", "services", "shop")
    assert "hello" in login("stack", "logs", "shop_web")
    assert "shop_web" in login("docker", "service", "ls")
    socket = str(cluster.lab.host(MANAGER).stackd_socket)
    assert "shop_web" in login("stack", "services", "shop", url=login.url + socket)
    login("docker", "stack", "rm", "shop")
    last = cluster.rows("audit", "--stack", "shop", "--limit", "1")[0]
    assert last["Origin"] == "unix uid 0"


def test_a_second_laptop_learns_the_host_keys_of_the_managers(
    cluster: Cluster, tmp_path: Path
) -> None:
    directory = tmp_path / "ssh"
    address = cluster.address(MANAGER)
    socket = cluster.lab.host(MANAGER).stackd_socket
    environment = {"PATH": f"{BIN}:{SYSTEM}", "DOCKER_HOST": f"unix://{socket}"}
    in_lab = ("nsenter", f"--net={NETNS / cluster.lab.host(MANAGER).label}")

    def use(url: str, checking: str) -> subprocess.CompletedProcess[str]:
        alias = f"Host first\nHostName {address}\nHostKeyAlias first\n"
        settings = strict.replace("StrictHostKeyChecking yes", f"StrictHostKeyChecking {checking}")
        (directory / "ssh_config").write_text(settings + alias)
        variables = (f"HOME={tmp_path}", f"PATH={directory / 'bin'}:{BIN}:{SYSTEM}")
        command = ("stack", "cluster", "use", url.replace(address, "first"))
        return cluster.lab.enter(MANAGER, "env", *variables, *command, check=False)

    with ssh_server(directory, environment, address, in_lab) as url:
        strict = (directory / "ssh_config").read_text()
        known_hosts = directory / "known_hosts"
        known_hosts.write_text("")
        assert "Host key verification failed" in use(url, "yes").stderr
        done = use(url, "ask")
        assert done.returncode == 0, done.stderr
        assert "Permanently added 'first'" in done.stderr
        assert f"Permanently added '[{address}]" in done.stderr
