"""Keeps ``stack node add`` and ``stack migrate`` from losing the saved cluster.

Both found a cluster if commands go to a plain Docker Engine, and `stack.engine.own_cluster` has
room for only one. So a person is asked first, and the former cluster's addresses are kept.
"""

import os
from pathlib import Path

import click

from stack.console.command_context import context_of, print_warnings
from stack.console.confirmation import can_ask
from stack.console.terminal import harmless
from stack.engine.own_cluster import cluster_file, known_managers
from stack.errors import StackError, UsageError
from stack.hosts.destination import Destination


def other_saved_cluster(manager: Destination) -> str:
    """Return the address of the saved cluster; "" if there is none, or it has this manager."""
    saved = known_managers(os.environ, in_any_context=True)
    is_same = manager.endpoint.url in (saved.last_used, *saved.by_id.values())
    return "" if is_same else saved.last_used


def confirm_other_cluster(ctx: click.Context, manager: Destination, *, yes: bool) -> None:
    """Return if the cluster of `manager`, new or not, may become the saved one; scripts go on.

    Raises:
        UsageError: a context hides the saved cluster, or its addresses cannot be kept.
        StackError: the user has declined.
    """
    saved = other_saved_cluster(manager)
    if not saved:
        return
    if followed := context_of(ctx):
        raise UsageError(
            f"Docker's {followed} hides the saved cluster, {saved}: run 'docker context use"
            " default' to return to it, or begin with 'stack --context default' for another cluster"
        )
    change = f"a cluster on {manager} will replace {saved} as this machine's saved cluster"
    question = harmless(f"With this command, {change}. Continue?", err=True)
    if not yes and can_ask() and not click.confirm(question, err=True):
        raise StackError("aborted, nothing was changed")
    former = known_managers(os.environ, in_any_context=True)
    file = _keep_addresses([saved, *former.by_id.values()])
    way_back = f"'stack cluster use {saved}'"
    if former.token:
        way_back = "'stack team login' with your personal token"
    print_warnings([f"{change}: {way_back} returns to it, and {file} keeps its addresses"])


def _keep_addresses(urls: list[str]) -> Path:
    """Add a line to the list of former clusters, which outlasts the new one; return that file."""
    file = Path(cluster_file(os.environ)).with_name("stackyard-former.txt")
    line = " ".join(dict.fromkeys(filter(None, urls))) + "\n"
    try:
        with file.open("a+", errors="replace") as lines:
            lines.seek(0)
            if line not in lines.readlines():
                lines.write(line)
    except OSError as error:
        raise UsageError(
            f"{file}: {error.strerror}: set DOCKER_CONFIG to another directory"
        ) from None
    return file
