"""Connects standard input and output to a socket, for the remote end of an SSH connection.

`stack.engine.ssh` is the local end. Every command over SSH waits for this module's imports.
"""

import errno
import os
import socket
import threading
from contextlib import suppress
lazy import shutil
lazy import subprocess

STACKD_SOCKET = "/run/stackyard/stackd.sock"
_CHUNK_BYTES = 64 * 1024


def dial_at_once() -> None:
    """Serve ``stack system dial-stdio`` without loading the command line, and exit.

    Returns only if the socket cannot be opened. The full command then handles that case.
    """
    host = os.environ.get("DOCKER_HOST") or f"unix://{STACKD_SOCKET}"
    with socket.socket(socket.AF_UNIX) as opened:
        error = opened.connect_ex(host.removeprefix("unix://"))
        if not error:
            connect_streams(0, 1, opened)
            os._exit(0)
    if error == errno.EACCES and host == f"unix://{STACKD_SOCKET}":
        become_root()


def become_root() -> None:
    """Run the command again through sudo, if that allows it without a password."""
    sudo = shutil.which("sudo")
    command = [shutil.which("stack") or "stack", "system", "dial-stdio"]
    if sudo is None or os.geteuid() == 0:
        return
    asked = [sudo, "-n", "-l", *command]
    if not subprocess.run(asked, input=b"", capture_output=True, check=False).returncode:
        os.execv(sudo, [sudo, "-n", *command])  # noqa: S606


def connect_streams(source: int, sink: int, opened: socket.socket) -> None:
    """Copy between file descriptors and a socket until the server closes the connection.

    The end of `source` closes only that direction, so that the last response still arrives. A
    broken pipe at `sink` ends the connection.

    Raises:
        OSError: the connection failed.
    """
    opened.settimeout(None)
    # A daemon thread, as waiting for input must not keep the process alive.
    sending = threading.Thread(target=_send_all, args=(source, opened), daemon=True)
    sending.start()
    with suppress(BrokenPipeError):
        while data := opened.recv(_CHUNK_BYTES):
            write_all(sink, data)


def write_all(descriptor: int, data: bytes) -> None:
    """Write to a file descriptor, which may take only a part at a time."""
    view = memoryview(data)
    while view:
        view = view[os.write(descriptor, view) :]


def _send_all(source: int, opened: socket.socket) -> None:
    with suppress(OSError):  # the other direction reports errors
        while data := os.read(source, _CHUNK_BYTES):
            opened.sendall(data)
        opened.shutdown(socket.SHUT_WR)
