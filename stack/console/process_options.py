"""Declares the options that describe a command in a container, for ``stack exec`` and ``run``."""

import os
import sys

import click
import msgspec

from stack.console.option_groups import option_group, repeated_option, text_option
from stack.errors import UsageError


class Process(msgspec.Struct, frozen=True):
    """The options that ``stack exec`` and ``stack run`` share."""

    detach: bool
    env: tuple[str, ...]
    user: str
    workdir: str
    no_tty: bool
    interactive: bool
    tty: bool

    def __post_init__(self) -> None:
        if self.tty and self.no_tty:
            raise UsageError("--tty and --no-tty contradict each other: leave out one")

    @property
    def has_terminal(self) -> bool:
        """Whether the command gets a terminal."""
        is_at_terminal = sys.stdin.isatty() and sys.stdout.isatty()
        return (self.tty or is_at_terminal) and not (self.no_tty or self.detach)

    @property
    def variables(self) -> list[str]:
        """The values of --env as NAME=VALUE. A bare NAME gets our own value, or is left out."""
        variables = []
        for text in self.env:
            if "=" in text:
                variables.append(text)
            elif text in os.environ:
                variables.append(f"{text}={os.environ[text]}")
        return variables


process_options = option_group(
    "process",
    Process,
    click.option("-d", "--detach", is_flag=True, help="Run the command in the background."),
    repeated_option("-e, --env NAME[=VALUE]", "Set a variable. Repeatable."),
    text_option("-u, --user USER[:GROUP]", "Run as this user."),
    text_option("-w, --workdir PATH", "Run in this directory."),
    click.option("-T", "--no-tty", "--no-TTY", is_flag=True, help="Do not allocate a terminal."),
    click.option(
        "-i", "--interactive", is_flag=True, hidden=True, help="Ignored: stdin is always connected."
    ),
    click.option("-t", "--tty", is_flag=True, help="Allocate a terminal even in a script or pipe."),
)
