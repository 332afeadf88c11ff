"""Declares the argument STACK, which defaults to the stack that ``stack deploy`` would deploy."""

import functools
from typing import Any

import click

from stack.console.option_groups import Function
from stack.errors import ComposeError, UsageError


def stack_argument(command: Function) -> Function:
    """Declare the argument of a command. An empty one stays empty, as of a variable not set."""

    @functools.wraps(command)
    def run(*arguments: Any, stack: str | None, **options: Any) -> Any:
        return command(*arguments, stack=stack_here() if stack is None else stack, **options)

    if run.__doc__:
        run.__doc__ += "\n\n    STACK defaults to that of the compose project in this directory."
    return click.argument("stack", required=False, default=None)(run)


def stack_here() -> str:
    """Return the name of the compose project in this directory or the nearest parent.

    Raises:
        UsageError: there is none, or it cannot be read.
    """
    from stack.compose.resolve import project_name  # slow to import
    from stack.compose.source import read_source

    try:
        return project_name(read_source(()))
    except ComposeError as error:
        reason = str(error)
        if reason.startswith("no compose file found"):
            reason = "there is no compose file here to take it from"
        raise UsageError(f"name a STACK, as 'stack ls' lists them: {reason}") from None
