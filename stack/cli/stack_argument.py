"""Declares the argument STACK, which defaults to the stack that ``stack deploy`` would deploy."""

import functools
from typing import Any

import click

from stack.console.option_groups import Function
from stack.console.project_choice import stack_here


def stack_argument(command: Function) -> Function:
    """Declare the argument of a command. An empty one stays empty, as of a variable not set."""

    @functools.wraps(command)
    def run(*arguments: Any, stack: str | None, **options: Any) -> Any:
        return command(*arguments, stack=stack_here() if stack is None else stack, **options)

    if run.__doc__:
        run.__doc__ += "\n\n    STACK defaults to that of the compose project in this directory."
    return click.argument("stack", required=False, default=None)(run)
