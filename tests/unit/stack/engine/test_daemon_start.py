"""Waiting for a daemon that opens its socket late, early or never."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from stack.engine.daemon_start import wait_for_daemon
from stack.engine.endpoint import DOCKER_SOCKET, Endpoint, find_address
from stack.engine.transport import open_socket

LISTEN = """
import socket, sys, time
_, path = sys.argv[1:]
print("started", flush=True)
time.sleep(0.5)
with socket.socket(socket.AF_UNIX) as opened:
    opened.bind(path)
    opened.listen()
    time.sleep(60)
"""


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[Path]:
    """A program called stackd that opens its socket after a while."""
    program = tmp_path / "stackd"
    program.write_text(LISTEN)
    path = tmp_path / "stackd.sock"
    command = [sys.executable, program, "--socket", path]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        process.stdout.readline()  # Popen can return before /proc shows the command line
        yield path
        process.kill()


def test_a_starting_daemon_is_awaited(daemon: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert wait_for_daemon(str(daemon))
    assert capsys.readouterr().err.count("Waiting for stackd") <= 1


def test_a_daemon_with_another_socket_is_not_awaited(daemon: Path, tmp_path: Path) -> None:
    assert not wait_for_daemon(str(tmp_path / "other.sock"), timeout_s=1e6)


def test_the_wait_for_a_daemon_is_limited(tmp_path: Path) -> None:
    program = tmp_path / "stackd"
    program.write_text("import time; time.sleep(60)")
    path = str(tmp_path / "stackd.sock")
    process = subprocess.Popen([sys.executable, program, f"--socket={path}"])
    try:
        assert not wait_for_daemon(path, timeout_s=0.5)
    finally:
        process.kill()
        process.wait()


def test_every_connection_waits_for_a_starting_daemon(daemon: Path) -> None:
    open_socket(Endpoint("unix", str(daemon))).close()


def test_an_installed_daemon_is_chosen_and_awaited_between_its_processes(tmp_path, monkeypatch):
    path, program = tmp_path / "stackd.sock", tmp_path / "stackd"
    for module in ("endpoint", "daemon_start"):
        monkeypatch.setattr(f"stack.engine.{module}.STACKD_SOCKET", str(path))
    monkeypatch.setattr("stack.engine.endpoint._INSTALLED", (str(program),))
    monkeypatch.setattr("stack.engine.daemon_start._RESTART_S", 60.0)
    environment = {"HOME": str(tmp_path)}
    assert find_address(None, environment).address == DOCKER_SOCKET
    program.write_text(LISTEN)
    endpoint = find_address(None, environment)
    assert endpoint.address == str(path)
    later = f"sleep 0.5; exec {sys.executable} {program} --socket {path}"
    with subprocess.Popen(["sh", "-c", later]) as process:
        try:
            open_socket(endpoint).close()
        finally:
            process.kill()
