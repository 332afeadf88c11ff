"""Sends messages to systemd, as sd_notify(3) describes them.

systemd names its socket and its watchdog in environment variables. A child that inherits them would
speak in the daemon's name, so `take_variables` moves them out of the environment.
"""

import os
import socket
from typing import Final

_VARIABLES: Final = ("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID")

_SEND_LIMIT_S: Final = 10.0
"""A send waits only while the queue of a busy systemd is full."""

_taken: Final[dict[str, str]] = {}


def notify(message: str) -> None:
    """Send a message such as ``READY=1`` to systemd, if it started this process.

    Raises `OSError` if systemd does not take the message.
    """
    address = _variable("NOTIFY_SOCKET")
    if not address:
        return
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
        channel.settimeout(_SEND_LIMIT_S)
        channel.connect("\0" + address[1:] if address.startswith("@") else address)
        channel.send(message.encode())


def watchdog_limit_s() -> float | None:
    """Return the unit's ``WatchdogSec``, or None if systemd does not watch this process."""
    limit_us = _variable("WATCHDOG_USEC")
    is_own = _variable("WATCHDOG_PID") in ("", str(os.getpid()))
    if not _variable("NOTIFY_SOCKET") or not is_own or not limit_us.isdecimal():
        return None
    return int(limit_us) / 1e6 or None


def take_variables() -> None:
    """Hide systemd's variables from children, and keep them for this module."""
    for name in _VARIABLES:
        if name in os.environ:
            _taken[name] = os.environ.pop(name)


def _variable(name: str) -> str:
    return os.environ.get(name, _taken.get(name, ""))
