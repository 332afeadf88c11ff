"""Connects standard input and output to a socket, for the remote end of an SSH connection.

`stack.engine.ssh` is the local end.
"""

import os
import socket
import threading
from contextlib import suppress
from typing import Final

_CHUNK_BYTES: Final = 64 * 1024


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
