"""Kills a container whose lease has run out, whatever has become of ``stackd`` and the engine.

A *lease* is the leader's permission to run the container for a limited time. `fences` runs this
file as a program, with the path of the lease's file. The file has the container's ID and the time
at which the lease ends. That time counts from the boot, because nobody can set this clock, and it
goes on while the host sleeps. The program forks and returns at once, and its child watches the
lease as long as the file exists. Processes are found by their control groups, which are named after
the container.
"""

import contextlib
import os
import signal
import sys
import time

_LOOK_S = 0.5

# ruff: noqa: PTH123, PTH208 - pathlib would cost each guard a megabyte


def main(lease: str) -> None:
    """Guard the container of a lease."""
    stop_signals: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: stop_signals.append(number))
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "w") as file:
        file.write("-1000")
    if os.fork():
        os._exit(0)
    while True:
        try:
            with open(lease) as file:
                container, until_s = file.read().split()
        except FileNotFoundError:
            return
        if time.clock_gettime(time.CLOCK_BOOTTIME) >= float(until_s):
            _kill(processes_of(container), f"{lease}~killed")
        # After SIGTERM, wait for the container: a host that shuts down stops its containers.
        if stop_signals and not processes_of(container):
            return
        time.sleep(_LOOK_S)


def processes_of(container: str) -> list[int]:
    """Return the IDs of the processes of a container."""
    found = []
    for name in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError), open(f"/proc/{name}/cgroup", "rb") as file:
            if container.encode() in file.read():
                found.append(int(name))
    return found


def _kill(processes: list[int], note: str) -> None:
    """Kill processes, after creating the file `note`, which tells stackd why they ended."""
    if processes:
        with contextlib.suppress(OSError):
            open(note, "w").close()
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, signal.SIGKILL)


if __name__ == "__main__":
    main(sys.argv[1])
