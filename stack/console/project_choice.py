"""Finds the project that commands work on: that of this directory, or of ``stack -f … -p …``."""

from __future__ import annotations

import functools
import os
from typing import TYPE_CHECKING, Any

import click

from stack.console.option_groups import Function
from stack.errors import ComposeError, NoComposeFile, UsageError

if TYPE_CHECKING:
    from stack.compose.source import Source


def root_option(name: str) -> Any:
    """Return the value of an option before the command; () if it is not given."""
    ctx = click.get_current_context(silent=True)
    if ctx is None:
        return ()
    return ctx.find_root().params.get(name) or ()


def chosen_source(
    files: tuple[str, ...] = (), env_files: tuple[str, ...] = (), directory: str = ""
) -> Source:
    """Read the files that are named before the command, and then those of its own options."""
    from stack.compose.source import read_source  # slow to import

    shell = dict(os.environ)
    if name := root_option("project_name"):
        shell["COMPOSE_PROJECT_NAME"] = name
    if profiles := root_option("profile"):
        shell["COMPOSE_PROFILES"] = ",".join(profiles)
    files = root_option("file") + files
    env_files = root_option("env_file") + env_files
    return read_source(files, shell=shell, env_files=env_files, directory=directory)


def stack_here(advice: str = "name a STACK") -> str:
    """Return the name of the compose project in this directory or the nearest parent.

    Raises:
        UsageError: there is none, or it cannot be read.
    """
    from stack.compose.resolve import project_name  # slow to import

    try:
        return root_option("project_name") or project_name(chosen_source())
    except ComposeError as error:
        reason = str(error)
        if isinstance(error, NoComposeFile):
            reason = "there is no compose file here to take it from"
        raise UsageError(f"{advice}, as 'stack ls' lists them: {reason}") from None


def stack_argument(command: Function) -> Function:
    """Declare the argument STACK, which defaults to the project in this directory.

    An empty argument stays empty, since it may come from a script's variable that is not set.
    """

    @functools.wraps(command)
    def run(*arguments: Any, stack: str | None, **options: Any) -> Any:
        return command(*arguments, stack=stack_here() if stack is None else stack, **options)

    if run.__doc__:
        run.__doc__ += "\n\n    STACK defaults to the compose project in this directory."
    return click.argument("stack", required=False, default=None)(run)
