"""Holds what the command lines of `stackd` and `stack-netd` share: options and errors."""

import contextlib
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

import click

from cluster.errors import ClusterError, FatalStorageError
from cluster.runtime.log import LEVELS
from cluster.runtime.task_group import errors_in
from stack.version import package_version

Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]


DIRECTORY: Final = click.Path(path_type=Path, readable=False, file_okay=False)
SOCKET: Final = click.Path(path_type=Path, readable=False, dir_okay=False)
"""Types of options; a path that cannot be read fails when it is opened, which says more."""

LOG_LEVEL: Final = click.Choice(LEVELS)


def option_of(program: str, *names: str, **settings: Any) -> Decorator:
    """Declare an option with an environment variable, such as STACKD_RUN_DIR for ``--run-dir``."""
    variable = program + names[0].removeprefix("-")
    settings.setdefault("envvar", variable.replace("-", "_").upper())
    return click.option(*names, show_default=bool(settings.get("default")), **settings)


def version_option(program: str) -> Decorator:
    """Declare the option ``--version``."""

    def show(ctx: click.Context, param: click.Parameter, value: bool) -> None:  # noqa: ARG001, FBT001
        if value and not ctx.resilient_parsing:
            click.echo(f"{program}, version {package_version()}")
            ctx.exit()

    return click.option(
        "--version",
        is_flag=True,
        expose_value=False,
        is_eager=True,
        callback=show,
        help="Show the version and exit.",
    )


@contextlib.contextmanager
def errors_printed(program: str) -> Iterator[None]:
    """Print why a process cannot start or continue, one line an error; exit with code 1."""
    is_over = False
    try:
        yield
    except* (ClusterError, FatalStorageError, OSError) as group:
        for error in errors_in(group):
            click.echo(f"{program}: {error}", err=True)
        is_over = True  # an exit here would join the exception group and print a traceback
    if is_over:
        sys.exit(1)
