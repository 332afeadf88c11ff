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
from collections.abc import Callable

_CGROUPS = "/sys/fs/cgroup"
_STUCK_S = 0.25
_RETRY_S = 1.0
_CALL_TIMEOUT_S = 10.0
_ENGINE_AWAY_S = 600.0
_FREEZE_POLL_S = 0.005  # how often to look whether a thawed container is frozen again
_SHORTEST_TIMEOUT_S = 0.001  # a timeout of 0 would make a socket non-blocking
_READ_BYTES = 65536


def main(engine: str, limit_s: float, containers: list[str]) -> None:
    """Pause the containers for at most `limit_s`."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # stackd gets it too, and ends the input
    freezers = {container: _freezer(engine, container) for container in containers}
    begin_s = time.monotonic()

    def left_s() -> float:
        return max(_SHORTEST_TIMEOUT_S, begin_s + limit_s - time.monotonic())

    pausing = None
    try:
        for container in containers:
            pausing = _send(engine, f"POST /containers/{container}/pause")
            _response(pausing, left_s())  # it refuses if the container has ended meanwhile
            pausing = None
            if freezer := freezers[container]:
                _let_commands_start(engine, container, freezer, left_s)
        _say("paused")
        select.select([sys.stdin], [], [], left_s())
    except OSError as error:
        _say(f"the engine does not respond: {error}")
    finally:
        _resume(engine, containers)
    if pausing is not None:  # the engine may yet carry it out
        with contextlib.suppress(OSError):
            _response(pausing, _ENGINE_AWAY_S)
        _resume(engine, containers)
    _say(str(time.monotonic() - begin_s))


def _freezer(engine: str, container: str) -> str:
    """Return the file by which the kernel freezes a container, "" if it is not found."""
    with contextlib.suppress(OSError):
        inspected = _response(_send(engine, f"GET /containers/{container}/json"))
        pid = inspected.partition(b'"Pid":')[2].partition(b",")[0].decode()
        for line in _read(f"/proc/{pid}/cgroup").splitlines():
            _, kinds, path = line.split(":", 2)
            above, found, rest = path.partition(container)
            own = above + found + rest.partition("/")[0]
            names = {"freezer": f"/freezer{own}/freezer.state", "": f"{own}/cgroup.freeze"}
            if found and kinds in names and os.access(_CGROUPS + names[kinds], os.W_OK):
                return _CGROUPS + names[kinds]
    return ""


def _let_commands_start(
    engine: str, container: str, freezer: str, left_s: Callable[[], float]
) -> None:
    """Thaw a paused container for a moment if a command, such as a health check, was starting.

    Until the command has started, Docker 20.10 neither inspects the container nor lets it continue.
    """
    inspecting = _send(engine, f"GET /containers/{container}/json")
    if select.select([inspecting], [], [], _STUCK_S)[0]:
        return
    is_v1 = freezer.endswith(".state")
    state = freezer if is_v1 else freezer.removesuffix("freeze") + "events"
    _write(freezer, "THAWED" if is_v1 else "0")
    try:
        _response(inspecting, left_s())
    finally:  # the engine lets only a frozen container continue
        _write(freezer, "FROZEN" if is_v1 else "1")
    while ("FROZEN" if is_v1 else "frozen 1") not in _read(state):
        if left_s() < _STUCK_S:
            raise TimeoutError("the container does not freeze")
        time.sleep(_FREEZE_POLL_S)
        _write(freezer, "FROZEN" if is_v1 else "1")


def _read(path: str) -> str:
    with open(path) as file:  # noqa: PTH123 - pathlib would delay the start
        return file.read()


def _write(path: str, text: str) -> None:
    with open(path, "w") as file:  # noqa: PTH123
        file.write(text)


def _resume(engine: str, containers: list[str]) -> None:
    """Let containers continue, again and again until the engine says that they do."""

    def is_paused(container: str) -> bool:
        try:
            return b'"Paused":true' in _response(_send(engine, f"GET /containers/{container}/json"))
        except OSError:
            return True

    end_s = time.monotonic() + _ENGINE_AWAY_S
    while time.monotonic() < end_s:
        for container in containers:
            with contextlib.suppress(OSError):
                _response(_send(engine, f"POST /containers/{container}/unpause"))
        containers = list(filter(is_paused, containers))
        if not containers:
            return
        time.sleep(_RETRY_S)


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
