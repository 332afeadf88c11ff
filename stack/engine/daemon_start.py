"""Waits for a ``stackd`` of this host that has been started and does not answer yet."""

import os
import socket
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from stack.engine.endpoint import STACKD_SOCKET, is_stackd_installed

START_TIMEOUT_S = 60.0
_YOUNG_S = 60.0
"""A process that has run for longer is not starting any more."""
_ENDING_S = 15.0
"""How long such a process may take to end, once it has closed its socket."""
_RESTART_S = 3.0
"""systemd starts the next process after one second."""
_INTERVAL_S = 0.1
_PROGRAM_WORDS = 3
"""An interpreter and one option may precede the program's name in a command line."""

_START_TIME_FIELD = 19
"""The place of a process's start time in /proc/PID/stat, counted from the field after its name."""


def wait_for_daemon(path: str, timeout_s: float = START_TIMEOUT_S) -> bool:
    """Return whether `stackd` answers on a unix socket; wait only while one is starting for it.

    A restart has three parts: the old process ends, there is none, and the new one starts.
    """
    pause_s = _RESTART_S if path == STACKD_SOCKET and is_stackd_installed() else 0.0
    began = time.monotonic()
    last_seen = began  # when there last was a process that may still come to listen
    is_announced = False
    while not _is_listening(path):
        now = time.monotonic()
        daemons = (one for one in Path("/proc").glob("[0-9]*") if _runs_daemon(one, path))
        if any(now - began < _ENDING_S or _has_just_started(one) for one in daemons):
            last_seen = now
        elif now - last_seen >= pause_s:
            return _is_listening(path)  # it may have opened the socket in between
        if now - began > timeout_s:
            return False
        if not is_announced:
            sys.stderr.write("Waiting for stackd to start...\n")
            is_announced = True
        time.sleep(_INTERVAL_S)
    return True


def _is_listening(path: str) -> bool:
    with socket.socket(socket.AF_UNIX) as tried:
        try:
            tried.connect(path)
        except PermissionError:
            return True  # the request itself gets the error
        except OSError:
            return False
    return True


def _runs_daemon(process: Path, path: str) -> bool:
    """Whether a directory in /proc belongs to a stackd for this socket, in our namespace."""
    try:
        words = (process / "cmdline").read_text(errors="replace").split("\0")
        programs = map(os.path.basename, words[:_PROGRAM_WORDS])
        if "stackd" not in programs:
            return False
        if {"install", "uninstall"} & set(words):
            return False
    except OSError:  # it has ended
        return False
    try:
        is_here = (process / "ns/net").readlink() == Path("/proc/self/ns/net").readlink()
    except OSError as error:
        # A member of the socket's group may not read the namespace of root's process.
        is_here = isinstance(error, PermissionError)
    return is_here and os.path.realpath(_socket_of(words)) == os.path.realpath(path)


def _socket_of(words: Sequence[str]) -> str:
    """The socket that the arguments of stackd name."""
    for number, word in enumerate(words):
        name, _, value = word.partition("=")
        if name == "--socket":
            return value or words[number + 1]
    return STACKD_SOCKET


def _has_just_started(process: Path) -> bool:
    try:
        fields = (process / "stat").read_text().rpartition(")")[2].split()
    except OSError:
        return False
    started_s = int(fields[_START_TIME_FIELD]) / os.sysconf("SC_CLK_TCK")
    return time.clock_gettime(time.CLOCK_BOOTTIME) - started_s < _YOUNG_S
