import os
import socket
from pathlib import Path

import pytest

from cluster.daemon.install.host_check import (
    clock_problems,
    engine_problems,
    port_problems,
    program_problems,
)
from tests.unit.stack.engine_server import EngineServer, serving


def test_an_unsynchronized_clock_is_reported() -> None:
    [problem] = clock_problems(lambda: 5)
    assert "not synchronized" in problem.text
    assert not problem.is_error
    assert clock_problems(lambda: 0) == []


def test_a_port_in_use_is_reported_with_the_command_that_names_the_process() -> None:
    with socket.socket() as taken:
        taken.bind(("", 0))
        taken.listen()
        port = taken.getsockname()[1]
        [problem] = port_problems({"TCP": port})
    assert problem.text == (
        f"TCP port {port} is in use: stop the program that 'ss -ltnp sport = :{port}' shows"
    )
    assert list(port_problems({"TCP": port})) == []


async def test_an_engine_that_is_not_running_is_an_error(tmp_path: Path) -> None:
    [problem] = await engine_problems(tmp_path / "docker.sock")
    assert problem.is_error
    assert "systemctl enable --now docker" in problem.text


async def test_an_old_engine_is_an_error(tmp_path: Path) -> None:
    server = EngineServer()
    server.api_version = "1.40"
    with serving(server, tmp_path) as host:
        [problem] = await engine_problems(Path(host.removeprefix("unix://")))
        assert "install 20.10 or newer" in problem.text
        server.api_version = "1.41"
        assert await engine_problems(Path(host.removeprefix("unix://"))) == []


async def test_an_engine_that_crashes_is_refused_unless_the_node_is_a_member(tmp_path):
    server = EngineServer()
    with serving(server, tmp_path) as host:
        path = Path(host.removeprefix("unix://"))
        for server.release in ("29.0.0", "29.0.2"):
            [problem] = await engine_problems(path)
            assert problem.is_error
            assert "install Docker Engine 29.0.3 or newer" in problem.text
            [problem] = await engine_problems(path, is_member=True)
            assert not problem.is_error
        for server.release in ("28.5.2", "29.0.3", "29.1.0"):
            assert await engine_problems(path) == []


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to give a file away")
def test_programs_that_a_user_can_change_are_reported(tmp_path: Path) -> None:
    (tmp_path / "bin").mkdir()
    os.chown(tmp_path / "bin", 65534, -1)
    texts = [problem.text for problem in program_problems(tmp_path / "bin")]
    assert any("does not belong to root" in text for text in texts)
