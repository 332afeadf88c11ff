"""Freezes the control groups of containers, and thaws them whatever becomes of ``stackd``.

`cluster.features.volumes.node.container_pauses` runs this file as a program, the *guard*:

    freeze_guard.py RECORD LIMIT_S ID:PID:STOP_SIGNAL...

It prints `FROZEN` once all processes stand still. It thaws them at the end of its input, at the
limit, or when the freeze is disturbed. Its last line is `HELD` and the seconds, `TOO_LONG`, or what
went wrong. It talks only to the kernel, so the engine neither knows of a freeze nor can prolong it.

The file RECORD names each group from before its freeze until after its thaw. If the guard is
killed, ``stackd`` calls `thaw_recorded`.

References: ``cgroup-v1/freezer-subsystem.rst`` and ``cgroup-v2.rst`` in Linux's admin guide.
"""

import contextlib
import os
import select
import signal
import sys
import time

# ruff: noqa: PTH108, PTH110, PTH123 - pathlib would delay the start

FROZEN = "frozen"
HELD = "held "
TOO_LONG = "too long"

_CGROUPS = "/sys/fs/cgroup"
_STUCK_S = 0.25  # a freeze that is incomplete after this time begins again
_THAWED_S = 0.02  # enough for a process to leave `execve`
_POLL_S = 0.005  # less than anybody needs to have the engine thaw and freeze a container
_SHORT_ID = 12


def main(record: str, limit_s: float, targets: list[str]) -> None:
    """Freeze the containers for at most `limit_s`."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # stackd gets it too, and ends the input
    signal.signal(signal.SIGABRT, signal.SIG_IGN)  # the same, when systemd's watchdog ends stackd
    begin_s = time.monotonic()
    try:
        _hold(record, begin_s + limit_s, targets)
        result = f"{HELD}{time.monotonic() - begin_s}"
    except TimeoutError:
        result = TOO_LONG
    except OSError as error:
        result = str(error)
    finally:
        thaw_recorded(record)
    _say(result)


def thaw_recorded(record: str) -> list[str]:
    """Thaw the groups of a record if it exists, remove it, and return the containers' IDs."""
    ids = []
    with contextlib.suppress(FileNotFoundError):
        *lines, _unfinished = _read(record).split("\n")
        for line in lines:
            container_id, _, path = line.partition(" ")
            ids.append(container_id)
            with contextlib.suppress(OSError):  # the container has ended
                Freezer(path).thaw()
        os.unlink(record)
    return ids


class Freezer:
    """The file by which the kernel freezes a container, in either version of control groups."""

    def __init__(self, path: str) -> None:
        self.path = path
        self._is_v1 = path.endswith(".state")

    def is_on(self) -> bool:
        """Whether the group is frozen, or on its way there."""
        return _read(self.path).strip() not in ("THAWED", "0")

    def thaw(self) -> None:
        """Let the processes run."""
        _write(self.path, "THAWED" if self._is_v1 else "0")

    def freeze(self, end_s: float) -> None:
        """Make all processes stand still, or raise `TimeoutError` at the monotonic time `end_s`.

        Version 1 never finishes freezing a process that is in `execve` and waits for its frozen
        threads to end, as a health check may be. So a group that is stuck is thawed for a moment.
        """
        patience_s = _STUCK_S
        while True:
            _write(self.path, "FROZEN" if self._is_v1 else "1")
            if self.wait_until_frozen(min(end_s, time.monotonic() + patience_s)):
                return
            if time.monotonic() >= end_s:
                raise TimeoutError
            self.thaw()
            time.sleep(_THAWED_S)
            patience_s *= 2  # the disk may just be slow

    def wait_until_frozen(self, end_s: float) -> bool:
        """Return whether all processes stand still by `end_s`."""
        state = self.path if self._is_v1 else self.path.removesuffix("freeze") + "events"
        while ("FROZEN" if self._is_v1 else "frozen 1") not in _read(state):
            if time.monotonic() >= end_s:
                return False
            time.sleep(_POLL_S)
        return True


def freezer_of(container_id: str, pid: int) -> Freezer | None:
    """Return the freezer of a container, given its first process; None if that has ended.

    Raises:
        OSError: the container has no group that can be frozen.
    """
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for line in _read(f"/proc/{pid}/cgroup").splitlines():  # version 1 comes first
            _, controllers, path = line.split(":", 2)
            above, found, rest = path.partition(container_id)
            own = above + found + rest.partition("/")[0]  # the process may be in a group below
            files = {"freezer": f"/freezer{own}/freezer.state", "": f"{own}/cgroup.freeze"}
            if found and controllers in files and os.path.exists(_CGROUPS + files[controllers]):
                return Freezer(_CGROUPS + files[controllers])
        if _read(f"/proc/{pid}/cmdline"):  # empty for a process that is ending
            raise OSError(
                f"container {container_id[:_SHORT_ID]} has no freezer below {_CGROUPS},"
                " so its volumes need a dump or a stop"
            )
    return None


def _hold(record: str, end_s: float, targets: list[str]) -> None:
    """Keep the containers frozen until the input ends; the caller thaws them."""
    containers = []
    for target in targets:
        container_id, pid, stop_signal = target.split(":")
        if freezer := freezer_of(container_id, int(pid)):
            containers.append(_Container(container_id, int(pid), int(stop_signal), freezer))
    for container in containers:
        container.freeze(record, end_s)
    _say(FROZEN)
    is_done = False
    while not is_done:
        if time.monotonic() >= end_s:
            raise TimeoutError
        is_done = bool(select.select([sys.stdin], [], [], _POLL_S)[0])
        for container in containers:
            container.check()


class _Container:
    """A container that has to stand still."""

    def __init__(self, container_id: str, pid: int, stop_signal: int, freezer: Freezer) -> None:
        self._id = container_id
        self._pid = pid
        self._freezer = freezer
        stop_signals = (1 << (stop_signal - 1)) | (1 << (signal.SIGKILL - 1))
        self._stop_signals = stop_signals & ~self._pending_signals()  # it may block one for ever

    def freeze(self, record: str, end_s: float) -> None:
        """Freeze it. One that a user has paused is not recorded, and so is never thawed."""
        if not self._freezer.is_on():
            _write(record, f"{self._id} {self._freezer.path}\n")
            self._freezer.freeze(end_s)
        elif not self._freezer.wait_until_frozen(end_s):
            raise TimeoutError

    def check(self) -> None:
        """Raise `OSError` if it runs, or has to run so that it can stop in its grace period."""
        name = f"container {self._id[:_SHORT_ID]}"
        try:
            is_stopping = self._pending_signals() & self._stop_signals
            is_frozen = self._freezer.is_on()
        except OSError:
            raise OSError(f"{name} was stopped") from None
        if is_stopping:
            raise OSError(f"{name} was stopped")
        if not is_frozen:
            raise OSError(f"{name} was not paused all the time")

    def _pending_signals(self) -> int:
        """Return the mask of the signals that wait for the first process."""
        status = _read(f"/proc/{self._pid}/status")
        return int(status.partition("\nShdPnd:")[2].split()[0], 16)


def _read(path: str) -> str:
    with open(path, "rb") as file:
        return os.fsdecode(file.read())


def _write(path: str, text: str) -> None:
    with open(path, "ab") as file:
        file.write(os.fsencode(text))


def _say(line: str) -> None:
    with contextlib.suppress(OSError):  # stackd has ended
        os.write(1, os.fsencode(f"{line}\n"))


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]), sys.argv[3:])
