"""Connects the commands that work on hosts over SSH to those hosts and to their cluster.

A fleet (`stack.hosts.fleet`) works on several hosts at once, and records which of them failed.
"""

import os
import sys
from collections.abc import Sequence
from typing import Final

import click

from stack.console.command_context import (
    api_client,
    context_of,
    given_context,
    given_host,
)
from stack.console.option_groups import repeated_option, text_option
from stack.console.remembered_manager import find_manager
from stack.console.terminal import one_line, say
from stack.engine.client import EngineClient
from stack.engine.endpoint import DOCKER_SOCKET
from stack.engine.own_cluster import cluster_file, remember_cluster
from stack.errors import EngineUnreachable, StackError, UsageError
from stack.hosts.destination import Destination, parse_destination
from stack.hosts.fleet import Fleet
from stack.hosts.host import PASSWORD_VARIABLE, Host
from stack.hosts.steps import checked_address

HOST_TIMEOUT_S: Final = 600.0
"""The default of --timeout for setting up and cleaning hosts, where apt may take minutes."""

_WORKER_VARIABLE = "STACK_WORKER_SUDO_PASSWORD"

user_option = text_option(
    "--user TEXT",
    "SSH user for nodes not added with 'stack node add'. Default: from -H or your SSH config.",
)
package_option = repeated_option(
    "--package FILE",
    "Stackyard package to install; repeat it for other architectures. Default: a"
    " package of this client's own code.",
    "packages",
)


def with_address(text: str) -> tuple[Destination, str]:
    """Split ``HOST=ADDRESS`` into the SSH destination and the address, which is "" if not given."""
    host, has_address, address = text.partition("=")
    destination = parse_destination(host)
    try:
        return destination, checked_address(address) if has_address else ""
    except StackError as error:
        raise UsageError(f"{destination}: {error}") from None


def connect_to_cluster(ctx: click.Context) -> EngineClient | None:
    """Connect to the cluster that commands go to, or return None if there is no cluster yet.

    There is none if commands go to a Docker Engine only because the user has named no server.
    """
    client = api_client(ctx)
    followed = context_of(ctx)
    has_host = bool(given_host(ctx) or os.environ.get("DOCKER_HOST"))
    has_named_context = followed is not None and not followed.is_current
    is_named = has_host or has_named_context
    if client.endpoint.address == DOCKER_SOCKET and not is_named:
        return None
    is_local_context = followed and followed.is_current and client.endpoint.scheme == "unix"
    try:
        if client.is_stackd():
            client.cluster()  # refuses workers and deploy tokens
            return client
    except EngineUnreachable:
        if not is_local_context:  # such as Docker Desktop, which need not be running
            raise
    if is_named or given_context(ctx):
        raise UsageError(
            f"{client.endpoint.url} is a Docker Engine, not stackd: connect to a manager, or unset "
            "-H, DOCKER_HOST and the context to create a cluster"
        )
    return None


def remember_manager(manager: Destination | None) -> None:
    """Make later commands go to this manager; None forgets the cluster."""
    remember_cluster(manager.endpoint.url if manager else "", os.environ)
    if manager:
        say(f"Commands of stack go to {manager} from now on ({cluster_file(os.environ)}).")
        click.get_current_context().call_on_close(find_manager)  # to learn all managers


def raise_failures(fleet: Fleet, hosts: list[Host], advice: Sequence[str] = ()) -> None:
    """Fail if one of these hosts has dropped out of the fleet; `advice` names other ways out."""
    if failed := [host.name for host in hosts if host in fleet.failures]:
        error = StackError(f"failed on {', '.join(failed)}: run the same command again to finish")
        for line in advice:
            error.add_note(line)
        raise error


def open_fleet(*, err: bool = False) -> Fleet:
    """Return a fleet that prints its progress, and asks on the terminal if there is one."""
    return Fleet(
        lambda name, text: say(f"{name}  {one_line(text)}", err=err),
        _password,
        may_ask=sys.stdin.isatty(),
    )


def _password(role: str) -> str:
    """Return the sudo password of the "managers" or "workers", from a variable or the terminal."""
    has_worker_password = role == "workers" and _WORKER_VARIABLE in os.environ
    variable = _WORKER_VARIABLE if has_worker_password else PASSWORD_VARIABLE
    password = os.environ.get(variable, "")
    if not password and sys.stdin.isatty():
        question = f"Password for sudo on the {role}"
        password = click.prompt(question, default="", show_default=False, hide_input=True, err=True)
    if "\n" in password:
        raise UsageError(f"{variable} has several lines: expected the password alone")
    return password
