"""Finds the project that commands work on: that of this directory, or of ``stack -f … -p …``."""

import functools
import os
from collections.abc import Callable, Collection
from typing import Any
lazy import shlex  # only errors need it

import click

from stack.console.option_groups import Function
from stack.errors import ComposeError, NoComposeFile, UsageError
lazy from stack.compose.resolve import Options, project_name, resolve  # slow to import
lazy from stack.compose.source import Source, read_source  # slow to import

_SOURCES = "stack.sources"
"""The key in click's `meta` for the files that were read. Standard input can be read only once."""


def root_option(name: str) -> Any:
    """Return the value of an option before the command; () if it is not given."""
    ctx = click.get_current_context(silent=True)
    if ctx is None:
        return ()
    return ctx.find_root().params.get(name) or ()


def command_here(*words: str) -> str:
    """Return a command for advice, with the options that have chosen the current project."""
    chosen = []
    if name := root_option("project_name"):
        chosen += ["-p", name]
    if directory := root_option("project_directory"):
        chosen += ["--project-directory", directory]
    for flag, option in (("-f", "file"), ("--env-file", "env_file")):
        for path in root_option(option):
            chosen += [flag, path]
    return shlex.join(["stack", *chosen, *words])


def chosen_source(
    files: tuple[str, ...] = (), env_files: tuple[str, ...] = (), directory: str = ""
) -> Source:
    """Read the files that are named before the command, and then those of its own options."""
    ctx = click.get_current_context(silent=True)
    sources = ctx.meta.setdefault(_SOURCES, {}) if ctx else {}
    choice = (files, env_files, directory or root_option("project_directory") or "")
    if choice not in sources:
        sources[choice] = _read_source(*choice)
    source: Source = sources[choice]
    return source


def _read_source(files: tuple[str, ...], env_files: tuple[str, ...], directory: str) -> Source:
    shell = dict(os.environ)
    if name := root_option("project_name"):
        shell["COMPOSE_PROJECT_NAME"] = name
    if profiles := root_option("profile"):
        shell["COMPOSE_PROFILES"] = ",".join(profiles)
    files = root_option("file") + files
    env_files = root_option("env_file") + env_files
    return read_source(files, shell=shell, env_files=env_files, directory=directory)


def project_here() -> str:
    """Return the name of the project that the options or this directory choose; "" if none do.

    Raises:
        UsageError: there are compose files, but they do not tell the name.
    """
    if name := root_option("project_name"):
        return str(name)
    try:
        return project_name(chosen_source())
    except NoComposeFile:
        return os.environ.get("COMPOSE_PROJECT_NAME", "")


def stack_here(advice: str = "name a STACK") -> str:
    """Return the name of the compose project in this directory or the nearest parent.

    Raises:
        UsageError: there is none, or it cannot be read.
    """
    reason = "there is no compose file here to take it from"
    try:
        if name := project_here():
            return name
    except ComposeError as error:
        reason = str(error)
    raise UsageError(f"{advice}, as 'stack ls' lists them: {reason}")


def declared_services(read_source: Callable[[], Source] = chosen_source) -> Collection[str]:
    """Return the short names of a project's services, whatever their profiles.

    Raises:
        UsageError: there are no compose files, or they are invalid.
    """
    options = Options(interpolates=False)  # a variable that is missing hides no service
    return resolve(read_source(), options).whole.entries_at("services").keys()


def stack_argument(command: Function) -> Function:
    """Declare the argument STACK, which defaults to the project in this directory.

    An empty argument stays empty, since it may come from a script's variable that is not set.
    """

    @functools.wraps(command)
    def run(*arguments: Any, stack: str | None, **options: Any) -> Any:
        return command(*arguments, stack=stack_here() if stack is None else stack, **options)

    if run.__doc__:
        default = "STACK defaults to the compose project in this directory."
        run.__doc__ = f"{run.__doc__.rstrip()}\n\n{default}"
    return click.argument("stack", required=False, default=None)(run)
