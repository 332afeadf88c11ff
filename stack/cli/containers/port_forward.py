"""``stack port-forward``: relays local connections to a task, each over a connection to the API."""

import re
import select
import socket
import threading
from contextlib import closing, suppress
from typing import Final

import click

from stack.cli.containers.task_target import find_target
from stack.console.command_context import pass_client, print_warnings
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.raw_stream import RawStream
from stack.errors import StackError, UsageError

_MAX_PORT: Final = 65535

_MAX_CONNECTIONS = 100
_CHUNK_BYTES = 64 * 1024


@click.command("port-forward")
@click.argument("name", metavar="SERVICE|TASK")
@click.argument("ports", metavar="[LOCAL:]PORT")
@pass_client
def port_forward(client: EngineClient, name: str, ports: str) -> None:
    """Make a TCP port of a service available on 127.0.0.1, until Ctrl-C.

    Each connection goes to its first running task. LOCAL defaults to PORT; 0 takes a free port.
    """
    local, port = _parse_ports(ports)
    target = find_target(client, name)
    client.request("POST", f"/containers/{target.container}/port-forward", {"port": port})

    def serve(accepted: socket.socket) -> None:
        with accepted, suppress(OSError):
            try:
                if threading.active_count() > _MAX_CONNECTIONS + 1:  # one is the main thread
                    raise StackError(f"refused a connection: {_MAX_CONNECTIONS} are open")
                # The task may have been replaced.
                container = find_target(client, target.full_text or name).container
                path = f"/containers/{container}/port-forward"
                response, stream = client.begin("POST", path, {"port": port}, upgrade="tcp")
                with closing(stream):
                    _relay(accepted, stream, response.early_data())
            except StackError as error:
                print_warnings([error])

    try:
        server = socket.create_server(("127.0.0.1", local))
    except OSError as error:
        raise StackError(f"{error.strerror}: choose another local port, as in 0:{port}") from None
    with server:
        server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        say(f"Forwarding 127.0.0.1:{server.getsockname()[1]} to port {port} of {target.name}")
        while True:
            connection, _ = server.accept()
            threading.Thread(target=serve, args=[connection], daemon=True).start()


def _parse_ports(text: str) -> tuple[int, int]:
    """Return the local port and the task's port of ``[LOCAL:]PORT``."""
    if match := re.fullmatch(r"(?:([0-9]{1,5}):)?([1-9][0-9]{0,4})", text):
        port = int(match[2])
        local = int(match[1]) if match[1] else port
        if max(local, port) <= _MAX_PORT:
            return local, port
    raise UsageError(f"invalid port {text!r}: expected [LOCAL:]PORT, such as 15432:5432")


def _relay(local: socket.socket, remote: RawStream, received: bytes) -> None:
    """Copy both ways until both have ended; neither side is read faster than the other takes.

    `received` is what has arrived from `remote` and still has to be sent to `local`. In the other
    direction, `remote.waiting` counts the bytes that the stream has not sent yet.
    """
    local.settimeout(0)
    remote.begin()
    is_local_open = True
    is_remote_open = True
    while is_local_open or is_remote_open or remote.waiting:
        if is_remote_open and not received:  # TLS may hold data that `select` does not see
            data = remote.read()  # None if nothing has arrived
            if data == b"":
                is_remote_open = False
                local.shutdown(socket.SHUT_WR)
                continue
            received = data or b""
        reading: list[socket.socket | RawStream] = []
        writing: list[socket.socket | RawStream] = []
        if remote.waiting:
            writing.append(remote)
        elif is_local_open:
            reading.append(local)
        if received:
            writing.append(local)
        elif is_remote_open:
            reading.append(remote)
        readable, writable, _ = select.select(reading, writing, [])
        if local in writable:
            received = received[local.send(received) :]
        if local in readable:
            if data := local.recv(_CHUNK_BYTES):
                remote.write(data)
            else:
                is_local_open = False
                remote.end()
        remote.flush()
