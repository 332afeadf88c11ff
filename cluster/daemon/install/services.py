"""Starts and stops `stackd` and `stack-netd` through systemd, and waits until they answer."""

import asyncio
import subprocess
from collections.abc import Iterable
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Final

from cluster.daemon.install.package_files import UNITS
from cluster.engine.client import EngineClient
from cluster.errors import ClusterError, FailedPrecondition
from cluster.network.names.stand_in import answer_names_during

SERVICES: Final = ("stack-netd", "stackd")
"""In the order in which they start."""

START_TIMEOUT_S: Final = 90.0
_COMMAND_TIMEOUT_S: Final = 120.0
_INTERVAL_S: Final = 0.2
_ATTEMPTS_PER_RESTART_CHECK: Final = 15
"""On a slow host, running systemctl at each attempt would take half of the CPU from stackd."""
_MOST_RESTARTS: Final = 3
_LOG_LINES: Final = 5


def has_systemd() -> bool:
    """Return whether systemd is this host's process 1, as sd_booted(3) does."""
    return Path("/run/systemd/system").is_dir()


def is_started(service: str) -> bool:
    """Return whether systemd runs a service, or is starting it, which may be a repeated try."""
    state = _run("systemctl", "is-active", service).stdout.strip()
    return state not in ("", "inactive", "failed", "unknown")


def start(services_to_restart: Iterable[str], state_dir: Path) -> None:
    """Enable and start both daemons, and restart those that changed.

    While `stack-netd` restarts, this process answers DNS queries in its place.

    Raises:
        FailedPrecondition: systemd refused.
    """
    _systemctl("daemon-reload")
    _systemctl("enable", "--quiet", *SERVICES)
    changed = set(services_to_restart)
    for service in SERVICES:
        act = partial(_systemctl, "restart" if service in changed else "start", service)
        if service == "stack-netd" and service in changed:
            asyncio.run(answer_names_during(act, state_dir / "netd"))
        else:
            act()


def stop() -> None:
    """Stop and disable both daemons, also one whose unit was deleted.

    Raises:
        FailedPrecondition: systemd refused.
    """
    _systemctl("daemon-reload")
    for service in reversed(SERVICES):
        if is_started(service):
            _systemctl("stop", service)
        if _run("systemctl", "cat", service).returncode == 0:
            _systemctl("disable", "--quiet", service)
        else:  # systemd no longer disables it
            for directory in UNITS.glob("*.wants"):
                (directory / f"{service}.service").unlink(missing_ok=True)


def reload() -> None:
    """Let systemd notice that units are gone."""
    _systemctl("daemon-reload")
    _run("systemctl", "reset-failed", *SERVICES)


async def wait_for_daemon(socket: Path) -> None:
    """Wait until `stackd` answers.

    Raises:
        FailedPrecondition: it does not; the message has the end of its log.
    """
    earlier = _restarts("stackd")  # systemd may go on counting after a failed installation
    try:
        async with asyncio.timeout(START_TIMEOUT_S), EngineClient(socket) as client:
            attempts = 0
            while not await _answers(client):
                attempts += 1
                is_check_due = attempts % _ATTEMPTS_PER_RESTART_CHECK == 0
                if is_check_due and _restarts("stackd") >= earlier + _MOST_RESTARTS:
                    raise TimeoutError
                await asyncio.sleep(_INTERVAL_S)
    except TimeoutError:
        lines = "".join(f"\n  {line}" for line in _last_lines("stackd"))
        raise FailedPrecondition(
            f"stackd does not start; the end of 'journalctl -u stackd':{lines}"
        ) from None


def _restarts(service: str) -> int:
    """Return how often systemd has restarted a service since it was started."""
    shown = _run("systemctl", "show", "--property=NRestarts", "--value", service).stdout.strip()
    return int(shown) if shown.isdigit() else 0


async def _answers(client: EngineClient) -> bool:
    try:
        return (await client.request("GET", "/_ping")).status == HTTPStatus.OK
    except ClusterError:
        return False


def _last_lines(service: str) -> list[str]:
    try:
        done = _run("journalctl", "-t", service, "-n", str(_LOG_LINES), "-o", "cat", "--no-pager")
    except OSError, FailedPrecondition:
        return []
    return done.stdout.splitlines()


def _systemctl(*arguments: str) -> None:
    done = _run("systemctl", *arguments)
    if done.returncode:
        reason = done.stderr.strip() or f"exit code {done.returncode}"
        raise FailedPrecondition(f"'systemctl {' '.join(arguments)}' failed: {reason}")


def _run(*command: str) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=_COMMAND_TIMEOUT_S
        )
    except subprocess.TimeoutExpired:
        raise FailedPrecondition(
            f"'{' '.join(command)}' has not ended after {_COMMAND_TIMEOUT_S:.0f} s"
        ) from None
