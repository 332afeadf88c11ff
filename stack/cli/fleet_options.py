"""What the commands that work on hosts through ssh share: options, questions and progress."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

import click

from stack.console.terminal import one_line, say
from stack.errors import UsageError

if TYPE_CHECKING:
    from stack.hosts.fleet import Fleet

_WORKER_VARIABLE = "STACK_WORKER_SUDO_PASSWORD"

package_option = click.option(
    "--package",
    "packages",
    multiple=True,
    metavar="FILE",
    help="Archive of Stackyard for the hosts; repeat it for other architectures. Default: the"
    " package that this command runs from, or the archives in dist/ of its clone.",
)


def open_fleet() -> Fleet:
    """Return a fleet that prints its progress, and asks on the terminal if there is one."""
    from stack.hosts.fleet import Fleet  # slow to import

    return Fleet(
        lambda name, text: say(f"{name}  {one_line(text)}"), _password, may_ask=sys.stdin.isatty()
    )


def _password(role: str) -> str:
    from stack.hosts.host import PASSWORD_VARIABLE

    has_own = role == "workers" and _WORKER_VARIABLE in os.environ
    variable = _WORKER_VARIABLE if has_own else PASSWORD_VARIABLE
    password = os.environ.get(variable, "")
    if not password and sys.stdin.isatty():
        question = f"Password for sudo on the {role}"
        password = click.prompt(question, default="", show_default=False, hide_input=True, err=True)
    if "\n" in password:
        raise UsageError(f"{variable} has several lines: expected the password alone")
    return password
