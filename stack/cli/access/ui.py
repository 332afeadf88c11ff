"""``stack dashboard``: opens the dashboard in a browser."""

import os
import socket
import sys
import webbrowser
from contextlib import suppress
from getpass import getuser

import click

from stack.console.command_context import pass_client
from stack.console.terminal import say
from stack.engine.client import EngineClient
from stack.engine.dashboard_relay import DashboardRelay
from stack.errors import StackError


@click.command()
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=0,
    metavar="PORT",
    help="Port on 127.0.0.1 to serve the dashboard on. Default: a free one.",
)
@click.option("--no-browser", is_flag=True, help="Print the address, but open no browser.")
@pass_client
def ui(client: EngineClient, *, port: int, no_browser: bool) -> None:
    """Open the dashboard in a browser.

    The dashboard has the same permissions as the socket, SSH login, client certificate or token
    that you connect with. The printed link works once, in one browser. If you are root, open the
    link yourself. Press Ctrl-C to quit.
    """
    client.dashboard_session()
    try:
        relay = DashboardRelay(client, port)
    except OSError as error:
        raise StackError(f"cannot listen on 127.0.0.1:{port}: {error.strerror or error}") from None
    with relay:
        say(relay.url)
        if tunnel := _tunnel(relay.server_port):
            say(tunnel, err=True)
        elif not no_browser and _has_browser():
            webbrowser.open(relay.url)
        with suppress(KeyboardInterrupt):  # the usual end
            relay.serve_forever()


def _tunnel(port: int) -> str:
    """Say how to reach the port from the user's own machine, if that may be another one."""
    user = os.environ.get("SUDO_USER")
    if connection := os.environ.get("SSH_CONNECTION"):
        when = "this is an SSH session:"
        host = connection.split()[2]  # the server's address, as the user's machine reaches it
    elif user:  # sudo drops the variables of SSH
        when = "if this is an SSH session:"
        host = socket.gethostname()
    else:
        return ""
    return (
        f"{when} to reach that address, run on your own machine\n"
        f"  ssh -N -L {port}:127.0.0.1:{port} {user or getuser()}@{host}"
    )


def _has_browser() -> bool:
    if os.getuid() == 0:  # browsers refuse to run as root, or are not safe then
        return False
    return sys.platform == "darwin" or any(
        os.environ.get(name) for name in ("DISPLAY", "WAYLAND_DISPLAY")
    )
