"""``stack port-forward``: relays local connections to a task, each over a connection to the API."""

import re
import select
import socket
import threading
from contextlib import closing, suppress

import click

from stack.cli.task_target import find_target
from stack.console.command_context import pass_client, print_warnings
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.raw_stream import RawStream
from stack.engine_api.docker_phrases import PAGE_NOT_FOUND
from stack.engine_api.released_phrases import NO_PORT_FORWARDING
from stack.errors import StackError, UsageError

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
    match = re.fullmatch(r"(?:([0-9]{1,5}):)?([1-9][0-9]{0,4})", ports)
    if not match or max(local := int(match[1] or match[2]), port := int(match[2])) > 65535:
        raise UsageError(f"invalid port {ports!r}: expected [LOCAL:]PORT, such as 15432:5432")
    target = find_target(client, name)
    try:
        client.request("POST", f"/containers/{target.container}/port-forward", {"port": port})
    except StackError as error:
        if PAGE_NOT_FOUND in str(error) or NO_PORT_FORWARDING in str(error):
            error.add_note("the manager or the task's node is too old: run 'stack cluster upgrade'")
        raise

    def serve(accepted: socket.socket) -> None:
        with accepted, suppress(OSError):
            try:
                if threading.active_count() > _MAX_CONNECTIONS + 1:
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
            threading.Thread(target=serve, args=[server.accept()[0]], daemon=True).start()


def _relay(local: socket.socket, remote: RawStream, received: bytes) -> None:
    """Copy both ways until both have ended; neither side is read faster than the other takes."""
    local.settimeout(0)
    remote.begin()
    sources: list[socket.socket | RawStream] = [local, remote]
    while sources or remote.waiting:
        if remote in sources and not received:  # TLS may hold data that `select` does not see
            received = (data := remote.read()) or b""
            if data == b"":
                sources.remove(remote)
                local.shutdown(socket.SHUT_WR)
                continue
        reading = [one for one in sources if not (remote.waiting if one is local else received)]
        writing = [one for one, has in ((local, received), (remote, remote.waiting)) if has]
        readable, writable, _ = select.select(reading, writing, [])
        if local in writable:
            received = received[local.send(received) :]
        if local in readable and (data := local.recv(_CHUNK_BYTES)):
            remote.write(data)
        elif local in readable:
            sources.remove(local)
            remote.end()
        remote.flush()
