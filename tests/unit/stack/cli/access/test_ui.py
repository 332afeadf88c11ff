"""``stack dashboard``: errors when it cannot open the dashboard, and how it can be reached.

`tests/unit/stack/engine/test_dashboard_relay.py` and `tests/e2e/access/test_dashboard_access.py` use what
it opens.
"""

import os
import signal
import socket
import threading

import pytest

from tests.unit.stack.cli.command_line import Cli


def test_a_server_without_a_dashboard_is_reported(cli: Cli) -> None:
    cli.engine.has_page = False
    cli("dashboard", code=1)
    assert "not supported by Docker Swarm" in cli.err


def test_a_port_in_use_is_reported(cli: Cli) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        cli("dashboard", "--port", str(port), code=1)
    assert f"cannot listen on 127.0.0.1:{port}: Address already in use" in cli.err


@pytest.mark.parametrize(
    ("variable", "value", "login"),
    [
        ("SSH_CONNECTION", "10.0.0.9 50000 10.0.0.1 22", "me@10.0.0.1"),
        ("SUDO_USER", "admin", f"admin@{socket.gethostname()}"),  # sudo drops the other one
    ],
    ids=["ssh", "sudo"],
)
def test_in_an_ssh_session_the_tunnel_command_is_printed(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, variable: str, value: str, login: str
) -> None:
    monkeypatch.delenv("SSH_CONNECTION", raising=False)
    monkeypatch.delenv("SUDO_USER", raising=False)
    monkeypatch.setenv(variable, value)
    monkeypatch.setenv("LOGNAME", "me")
    threading.Timer(1.0, os.kill, (os.getpid(), signal.SIGINT)).start()
    url = cli("dashboard")
    port = url.partition("127.0.0.1:")[2].partition("/")[0]
    assert url.startswith(f"http://127.0.0.1:{port}/ui/?key=")
    assert f"ssh -N -L {port}:127.0.0.1:{port} {login}\n" in cli.err
