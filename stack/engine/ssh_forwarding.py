"""Lets programs use an engine that is reached over SSH as if it were on this machine.

Docker's client gets a local socket that leads to the engine, and the engine gets a port that leads
back to this machine. `stack.engine.ssh` makes the connections.
"""

import socket
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

from stack.engine.dial import connect_streams
from stack.engine.endpoint import Endpoint
from stack.engine.ssh import login_command
from stack.engine.transport import open_socket


@contextmanager
def local_socket(endpoint: Endpoint) -> Iterator[Endpoint]:
    """Yield an endpoint that Docker's client can use in place of `endpoint`.

    By itself that client would run ``docker`` on the other host, which may be missing there, and
    which a login that needs sudo may not use. Only this user can connect to the socket.
    """
    if endpoint.scheme != "ssh":
        yield endpoint
        return
    # The directory is not taken from TMPDIR, as the path of a socket must be short.
    with (
        tempfile.TemporaryDirectory(prefix="stack-engine-", dir="/tmp") as directory,
        socket.socket(socket.AF_UNIX) as listener,
    ):
        path = f"{directory}/engine.sock"
        listener.bind(path)
        listener.listen()
        threading.Thread(target=_accept_all, args=(listener, endpoint), daemon=True).start()
        try:
            yield Endpoint("unix", path)
        finally:
            with suppress(OSError):  # macOS needs no shutdown to end `accept`, and refuses it
                listener.shutdown(socket.SHUT_RDWR)


@contextmanager
def forwarded_port(endpoint: Endpoint, address: str) -> Iterator[bool]:
    """Have `address`, a loopback HOST:PORT, lead from the endpoint's host to this machine.

    Yields whether it does. The host may forbid forwarding, or have the port in use.
    """
    options = ("-Snone", "-oExitOnForwardFailure=yes", f"-R{address}:{address}")
    command = [*login_command(endpoint, *options), "cat"]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        command, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, bufsize=0
    ) as ssh:  # `cat` ends with its input, also if this process is killed
        try:
            yield _is_echoed(ssh)
        finally:
            ssh.terminate()


def _is_echoed(ssh: subprocess.Popen[bytes]) -> bool:
    """Whether the remote command responds, which it does only once the port is forwarded."""
    assert ssh.stdin is not None
    assert ssh.stdout is not None
    try:
        ssh.stdin.write(b"\n")
    except BrokenPipeError:
        return False
    return bool(ssh.stdout.read(1))


def _accept_all(listener: socket.socket, endpoint: Endpoint) -> None:
    with suppress(OSError):  # the listener was closed
        while True:
            accepted, _ = listener.accept()
            threading.Thread(target=_relay, args=(accepted, endpoint), daemon=True).start()


def _relay(accepted: socket.socket, endpoint: Endpoint) -> None:
    """Copy bytes until the engine ends the connection; the client reports a lost one."""
    with suppress(OSError), accepted, closing(open_socket(endpoint)) as opened:
        try:
            connect_streams(accepted.fileno(), accepted.fileno(), opened)
        finally:
            accepted.shutdown(socket.SHUT_RDWR)  # wakes the thread that reads from it
