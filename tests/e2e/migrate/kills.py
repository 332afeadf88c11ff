"""Kills `stack migrate` when one of its phases begins."""

import ctypes
import os
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager

from stack.features.migrate.record import RUNS
from tools.workloads.compose_server import OLD_SERVER, ComposeProject

PIDFD_SEND_SIGNAL = 424  # conda-forge's Python has no function for this system call
LOG_PAUSE_S = 0.005


def kill_on_laptop(site: ComposeProject, phase: str, *options: str) -> None:
    """Kill the command when it says that a phase begins. Its process on the server goes on."""
    said = ""
    with site.servers.started(*site.migration(*options)) as command:
        assert command.stdout is not None
        for line in command.stdout:
            said += line
            if phase in line:
                os.killpg(command.pid, signal.SIGKILL)
                break
    assert phase in said, said


@contextmanager
def highest_priority() -> Iterator[None]:
    """Keep a busy machine from delaying this thread for longer than a short phase lasts."""
    usual = os.getpriority(os.PRIO_PROCESS, 0)
    os.setpriority(os.PRIO_PROCESS, 0, -20)
    try:
        yield
    finally:
        os.setpriority(os.PRIO_PROCESS, 0, usual)


def kill_on_both_sides(site: ComposeProject, phase: str, *options: str) -> None:
    """Kill the process on the server when it begins a phase, and then the command on the laptop.

    The log is read on the server, as a short phase has ended before the laptop shows it.
    """
    server = site.servers.hosts.path_in(OLD_SERVER, "/")
    runs = server / RUNS.relative_to("/")
    earlier = set(runs.glob("*/log"))
    with site.servers.started(*site.migration(*options)) as command, highest_priority():
        while not any(phase in log.read_text() for log in set(runs.glob("*/log")) - earlier):
            assert command.poll() is None, command.communicate()[0]
            time.sleep(LOG_PAUSE_S)
        inner_pid = (runs / f"{site.name}.pid").read_text().strip()
        process = os.open(server / "proc" / inner_pid, os.O_RDONLY)
        assert ctypes.CDLL(None).syscall(PIDFD_SEND_SIGNAL, process, signal.SIGKILL, None, 0) == 0
        os.close(process)
        os.killpg(command.pid, signal.SIGKILL)
