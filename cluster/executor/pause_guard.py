"""Pauses containers, and lets them continue after a limit, whatever becomes of ``stackd``.

`container_pauses` runs this file as a program, with the engine's socket, the limit in seconds and
the IDs of the containers.  It prints "paused" or why they are not, and waits for the end of its
input.  Then they continue, and it prints for how many seconds they were paused.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import socket
import sys
import time

_RETRY_S = 1.0
_CALL_TIMEOUT_S = 10.0
_ENGINE_AWAY_S = 600.0


def main(engine: str, limit_s: float, containers: list[str]) -> None:
    """Pause the containers for at most `limit_s`."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # stackd gets it too, and ends the input
    begin_s = time.monotonic()

    def left_s() -> float:
        return max(0.001, begin_s + limit_s - time.monotonic())

    pausing = None
    try:
        for container in containers:
            pausing = _send(engine, f"POST /containers/{container}/pause")
            _response(pausing, left_s())  # it refuses if the container has ended meanwhile
            pausing = None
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
        if not (containers := list(filter(is_paused, containers))):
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
    response = b"".join(iter(lambda: connection.recv(65536), b""))
    if not response:
        raise ConnectionResetError("no response")
    return response


def _say(line: str) -> None:
    with contextlib.suppress(OSError):  # stackd has ended
        os.write(1, f"{line}\n".encode())


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]), sys.argv[3:])
