"""Keeps ``stack node add`` and ``stack migrate`` from replacing the saved cluster unasked.

Both found a cluster if commands go to a plain Docker Engine, and `stack.engine.own_cluster` has
room for only one.
"""

import os

import click

from stack.console.command_context import context_of
from stack.console.confirmation import can_ask
from stack.console.terminal import harmless
from stack.engine.own_cluster import known_managers
from stack.errors import StackError, UsageError
from stack.hosts.destination import Destination


def other_saved_cluster(manager: Destination) -> str:
    """Return the address of the saved cluster; "" if there is none, or it has this manager."""
    saved = known_managers(os.environ, in_any_context=True)
    is_same = manager.endpoint.url in (saved.last_used, *saved.by_id.values())
    return "" if is_same else saved.last_used


def confirm_other_cluster(ctx: click.Context, manager: Destination, *, yes: bool) -> None:
    """Return if the cluster of `manager`, new or not, may become the saved one.

    Raises:
        UsageError: a context hides the saved cluster, or a script has not passed --yes.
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
    if yes:
        return
    change = f"a cluster on {manager} would replace {saved} as this machine's saved cluster"
    if not can_ask():
        raise UsageError(f"{change}: pass --yes, or name no context to use the saved one")
    if not click.confirm(harmless(f"With this command, {change}. Continue?", err=True), err=True):
        raise StackError("aborted, nothing was changed")
