"""Pauses containers, and lets them continue after a limit, whatever becomes of ``stackd``.

`container_pauses` runs this file as a program, with the engine's socket, the limit in seconds and
the IDs of the containers. The program prints "paused", or why it could not pause them, and waits
for the end of its input or the limit. Then it unpauses the containers, and prints for how many
seconds they were paused.
"""

import contextlib
import os
import select
import signal
import socket
import sys
import time

_CGROUPS = "/sys/fs/cgroup"
_STUCK_S = 0.25
_THAWED_S = 0.02  # a command is still in `execve` when the engine counts it as started
_RETRY_S = 1.0
_CALL_TIMEOUT_S = 10.0
_ENGINE_AWAY_S = 600.0
_FREEZE_POLL_S = 0.005  # how often to look whether a thawed container is frozen again
_SHORTEST_TIMEOUT_S = 0.001  # a timeout of 0 would make a socket non-blocking
_READ_BYTES = 65536


def main(engine: str, limit_s: float, ids: list[str]) -> None:
    """Pause the containers for at most `limit_s`."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # stackd gets it too, and ends the input
    containers = [_Container(engine, container_id) for container_id in ids]
    begin_s = time.monotonic()
    end_s = begin_s + limit_s
    pausing = None
    try:
        for container in containers:
            pausing = container.send("POST", "pause")
            _response(pausing, _left_s(end_s))  # it refuses if the container has ended meanwhile
            pausing = None
            container.let_commands_start(end_s)
        _say("paused")
        select.select([sys.stdin], [], [], _left_s(end_s))
    except OSError as error:
        _say(f"the engine does not respond: {error}")
    finally:
        _resume(containers)
    if pausing is not None:  # the engine may yet carry it out
        with contextlib.suppress(OSError):
            _response(pausing, _ENGINE_AWAY_S)
        _resume(containers)
    _say(str(time.monotonic() - begin_s))


class _Freezer:
    """The file by which the kernel freezes a container, in either version of control groups."""

    def __init__(self, path: str) -> None:
        """Use the file at `path`, which is "" if none was found."""
        self._path = path
        self._is_v1 = path.endswith(".state")

    def is_on(self) -> bool:
        """Whether the container is known to be frozen, or on its way there."""
        try:
            return _read(self._path).strip() not in ("THAWED", "0")
        except OSError:
            return False

    def freeze(self) -> None:
        """Begin to freeze the container."""
        _write(self._path, "FROZEN" if self._is_v1 else "1")

    def thaw(self) -> None:
        """Let the container run."""
        _write(self._path, "THAWED" if self._is_v1 else "0")

    def wait_until_frozen(self, end_s: float) -> None:
        """Wait until all processes stand still, or raise `TimeoutError` at `end_s`."""
        state = self._path if self._is_v1 else self._path.removesuffix("freeze") + "events"
        while ("FROZEN" if self._is_v1 else "frozen 1") not in _read(state):
            if time.monotonic() >= end_s:
                raise TimeoutError
            time.sleep(_FREEZE_POLL_S)


class _Container:
    """A container that is to be paused."""

    def __init__(self, engine: str, container_id: str) -> None:
        self._engine = engine
        self._id = container_id
        self._freezer = _Freezer(self._freezer_path())
        self._was_frozen_here = False

    def send(self, method: str, action: str) -> socket.socket:
        """Send the engine a request about the container."""
        return _send(self._engine, f"{method} /containers/{self._id}/{action}")

    def let_commands_start(self, end_s: float) -> None:
        """Thaw the container for moments, until no command in it is halfway through its start.

        Docker 20.10 neither inspects a container nor lets it continue while a command, such as a
        health check, is starting. And version 1 of control groups never finishes freezing a process
        that is in `execve` and waits for its frozen threads to end, which blocks the engine too.
        """
        patience_s = _STUCK_S
        while self._freezer.is_on() and self._is_stuck(min(end_s, time.monotonic() + patience_s)):
            if time.monotonic() >= end_s:
                raise TimeoutError("the container does not freeze")
            self._freezer.thaw()
            try:
                self._inspect(_left_s(end_s))
                time.sleep(_THAWED_S)
            finally:  # the engine lets only a frozen container continue
                self._was_frozen_here = True
                self._freezer.freeze()
            patience_s *= 2  # the engine or the disk may just be slow

    def unpause(self) -> None:
        """Ask the engine to let the container continue."""
        with contextlib.suppress(OSError):
            self.let_commands_start(time.monotonic() + _CALL_TIMEOUT_S)
        with contextlib.suppress(OSError):
            _response(self.send("POST", "unpause"))

    def end_pause(self) -> bool:
        """Return whether the engine has ended the pause; if so, end this program's freeze too."""
        try:
            if b'"Paused":true' in self._inspect():
                return False
        except OSError:
            return False
        if self._was_frozen_here:  # perhaps just after the engine had thawed it
            with contextlib.suppress(OSError):
                self._freezer.thaw()
        return True

    def _is_stuck(self, end_s: float) -> bool:
        try:
            self._freezer.wait_until_frozen(end_s)
            self._inspect(_left_s(end_s))
        except TimeoutError:
            return True
        return False

    def _inspect(self, timeout_s: float = _CALL_TIMEOUT_S) -> bytes:
        return _response(self.send("GET", "json"), timeout_s)

    def _freezer_path(self) -> str:
        with contextlib.suppress(OSError):
            pid = self._inspect().partition(b'"Pid":')[2].partition(b",")[0].decode()
            for line in _read(f"/proc/{pid}/cgroup").splitlines():
                _, kinds, path = line.split(":", 2)
                above, found, rest = path.partition(self._id)
                own = above + found + rest.partition("/")[0]
                names = {"freezer": f"/freezer{own}/freezer.state", "": f"{own}/cgroup.freeze"}
                if found and kinds in names and os.access(_CGROUPS + names[kinds], os.W_OK):
                    return _CGROUPS + names[kinds]
        return ""


def _resume(containers: list[_Container]) -> None:
    """Let containers continue, again and again until the engine says that they do."""
    end_s = time.monotonic() + _ENGINE_AWAY_S
    while time.monotonic() < end_s:
        for container in containers:
            container.unpause()
        containers = [container for container in containers if not container.end_pause()]
        if not containers:
            return
        time.sleep(_RETRY_S)


def _left_s(end_s: float) -> float:
    return max(_SHORTEST_TIMEOUT_S, end_s - time.monotonic())


def _read(path: str) -> str:
    with open(path) as file:  # noqa: PTH123 - pathlib would delay the start
        return file.read()


def _write(path: str, text: str) -> None:
    with open(path, "w") as file:  # noqa: PTH123
        file.write(text)


def _send(engine: str, request: str) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX)
    connection.settimeout(_CALL_TIMEOUT_S)
    connection.connect(engine)
    connection.sendall(f"{request} HTTP/1.0\r\n\r\n".encode())
    return connection


def _response(connection: socket.socket, timeout_s: float = _CALL_TIMEOUT_S) -> bytes:
    connection.settimeout(timeout_s)
    response = b"".join(iter(lambda: connection.recv(_READ_BYTES), b""))
    if not response:
        raise ConnectionResetError("no response")
    return response


def _say(line: str) -> None:
    with contextlib.suppress(OSError):  # stackd has ended
        os.write(1, f"{line}\n".encode())


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]), sys.argv[3:])
