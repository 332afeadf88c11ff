"""Asks for confirmation before something is destroyed, and reads secrets that a command needs."""

import os
import sys
from collections.abc import Sequence
from typing import Final

import click

from stack.console.command_context import cluster_in_use, command_with, why_cluster_is_used
from stack.console.files import read_input_line, read_text
from stack.console.terminal import harmless, one_line, say
from stack.errors import StackError, UsageError

_IS_NAMED: Final = "stack.has_named_cluster"
"""The key in click's `meta` that keeps a command from naming its cluster twice."""

yes_option = click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")


def can_ask() -> bool:
    """Whether a person at a terminal could see a question and answer it."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def name_cluster() -> None:
    """Tell a person at a terminal on which cluster a command destroys something, and why there."""
    if not sys.stderr.isatty():
        return
    meta = click.get_current_context().meta
    cluster = "" if meta.get(_IS_NAMED) else cluster_in_use()
    if cluster:
        meta[_IS_NAMED] = True
        say(one_line(f"Cluster: {cluster}, {why_cluster_is_used()}"), err=True)


def confirm(question: str, *, yes: bool, unnamed: Sequence[str] = ()) -> None:
    """Ask for confirmation on a terminal. Without one, the command line is the only consent.

    `unnamed` is the data that would be destroyed although the command line does not name it. A
    missing terminal is no consent to that: ``ssh HOST COMMAND`` and ``2>&1 | tee`` have none.

    The cluster is named first, even with `yes`, because a variable or a context may have chosen it.
    The question must name its objects in full, with their stacks.

    Raises:
        UsageError: there is `unnamed` data, and neither a terminal nor --yes.
        StackError: the user declined.
    """
    name_cluster()
    if yes:
        return
    if can_ask():
        if not click.confirm(harmless(question, err=True), err=True):
            raise StackError("aborted, nothing was changed")
    elif unnamed:
        error = UsageError(f"without a terminal, it takes --yes to destroy {', '.join(unnamed)}")
        error.add_note(f"nothing was changed; if this is intended, run:\n  {command_with('--yes')}")
        raise error


def read_secret(
    file: os.PathLike[str] | None,
    variable: str,
    prompt: str,
    *,
    twice: bool = False,
    is_exact: bool = False,
) -> str:
    """Read a secret from a file, an environment variable, or standard input.

    Args:
        file: the file, if the user named one.
        variable: the environment variable that is used otherwise.
        prompt: what a terminal shows.
        twice: whether the user must repeat it there.
        is_exact: whether a byte order mark of UTF-8 is part of the secret.

    Raises:
        UsageError: the secret is missing or empty.
    """
    if file is not None:
        secret = read_text(os.fspath(file), is_exact=is_exact).rstrip("\r\n")
    elif variable in os.environ:
        secret = os.environ[variable]
    elif sys.stdin.isatty():
        secret = str(click.prompt(prompt, hide_input=True, confirmation_prompt=twice, err=True))
    else:
        secret = read_input_line(is_exact=is_exact)
    if not secret:
        raise UsageError(f"{prompt} missing: pass it in a file, in {variable} or on standard input")
    return secret
