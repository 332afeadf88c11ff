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

    try:
        for container in containers:
            _post(engine, container, "pause", left_s())
        _say("paused")
        select.select([sys.stdin], [], [], left_s())
    except OSError as error:
        _say(f"the engine does not respond: {error}")
    finally:
        for container in containers:
            while time.monotonic() < begin_s + limit_s + _ENGINE_AWAY_S:
                with contextlib.suppress(OSError):
                    _post(engine, container, "unpause", _CALL_TIMEOUT_S)
                    break
                time.sleep(_RETRY_S)
    _say(str(time.monotonic() - begin_s))


def _post(engine: str, container: str, action: str, timeout_s: float) -> None:
    """Wait for the engine's response; it refuses if the container has ended meanwhile."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(timeout_s)
        connection.connect(engine)
        connection.sendall(f"POST /containers/{container}/{action} HTTP/1.0\r\n\r\n".encode())
        if not connection.recv(4096):
            raise ConnectionResetError("no response")


def _say(line: str) -> None:
    with contextlib.suppress(OSError):  # stackd has ended
        os.write(1, f"{line}\n".encode())


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]), sys.argv[3:])
