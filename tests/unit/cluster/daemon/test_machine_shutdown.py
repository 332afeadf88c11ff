"""Whether the machine shuts down, as `systemctl` says."""

from pathlib import Path

import pytest

from cluster.daemon.interpreter import ending
from cluster.daemon.roles import machine_shutdown, member
from cluster.daemon.roles.machine_shutdown import machine_is_stopping
from tests.support.captured_logs import captured_logs


def install_systemctl(does: str, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Put a fake `systemctl` first in PATH."""
    program = directory / "systemctl"
    program.write_text(f"#!/bin/sh\n{does}\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{directory}:/usr/bin:/bin")


@pytest.mark.parametrize(
    ("does", "is_stopping"),
    [
        ("echo stopping; exit 1", True),
        ("sleep 3; echo stopping; exit 1", True),
        ("echo running", False),
        ("echo degraded; exit 1", False),
    ],
)
async def test_the_state_of_systemd_decides(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, does: str, is_stopping: bool
) -> None:
    install_systemctl(does, tmp_path, monkeypatch)
    assert await machine_is_stopping() is is_stopping


async def test_a_hanging_systemd_is_not_awaited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_systemctl("exec sleep 600", tmp_path, monkeypatch)
    monkeypatch.setattr(machine_shutdown, "SYSTEMD_TIMEOUT_S", 0.1)
    with captured_logs() as logs:
        assert not await machine_is_stopping()
    assert any("systemd has not said" in entry["event"] for entry in logs)


def test_the_waits_of_a_shutdown_end_before_the_process_is_killed() -> None:
    systemd_kills_after_s = 90
    needed_s = machine_shutdown.SYSTEMD_TIMEOUT_S + member.GOODBYE_TIMEOUT_S + ending.LIMIT_S
    assert needed_s <= ending.STOP_LIMIT_S < systemd_kills_after_s


async def test_without_systemd_the_machine_is_not_stopping(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert not await machine_is_stopping()
