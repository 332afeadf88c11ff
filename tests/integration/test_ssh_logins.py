"""How often commands log in at a real sshd; `ufw limit` refuses the sixth login in 30 seconds."""

import os
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, chdir
from pathlib import Path

import pytest

from stack.cli.main import run
from stack.engine.client import EngineClient
from tests.unit.stack.engine_server import EngineServer, serving
from tools.support.ssh_server import ssh_server

IMAGES = 8


@pytest.fixture
def sshd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The directory of the server that DOCKER_HOST names."""
    directory = tmp_path / "ssh"
    with serving(EngineServer(), tmp_path) as host:
        there = {"PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin", "DOCKER_HOST": host}
        with ssh_server(directory, there) as url:
            monkeypatch.setenv("PATH", f"{directory}/bin:{os.environ['PATH']}")
            monkeypatch.setenv("DOCKER_HOST", url)
            yield directory


def logins(sshd: Path) -> int:
    return (sshd / "sshd.log").read_text().count("Accepted publickey")


def test_a_deployment_and_the_next_commands_log_in_once_also_with_a_restricted_key(
    sshd: Path,
) -> None:
    keys, file = sshd / "authorized", sshd / "shop.yml"
    keys.write_text(f'restrict,command="stack system dial-stdio" {keys.read_text()}')
    file.write_text("services:\n" + "".join(f" s{n}: {{image: i{n}}}\n" for n in range(IMAGES)))
    assert run(["deploy", "--detach", "-c", str(file), "shop"]) == 0
    assert run(["logs", "--follow", "shop"]) == 0
    assert run(["ls"]) == 0
    assert logins(sshd) == 1


def test_connections_beyond_the_limit_of_sshd_share_a_second_login(sshd: Path) -> None:
    with EngineClient.at(None) as client, ExitStack() as kept, ThreadPoolExecutor(15) as threads:
        client.nodes()
        others = [kept.enter_context(client.another()) for _ in range(15)]
        assert all(threads.map(EngineClient.nodes, others))
    assert logins(sshd) == 2


def test_another_key_does_not_get_the_open_login(sshd: Path) -> None:
    assert run(["ls"]) == 0
    config = sshd / "ssh_config"
    config.write_text(config.read_text().replace("/key\n", "/other_key\n"))
    assert run(["ls"]) == 1


def test_the_users_own_control_path_is_used(sshd: Path) -> None:
    with (sshd / "ssh_config").open("a") as config:
        config.write("ControlPath own\n")
    with chdir(sshd):  # paths of sockets must be short
        assert run(["ls"]) == 0
    assert (sshd / "own").is_socket()
