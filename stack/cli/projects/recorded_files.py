"""Keeps a command that names no file from adding a development override to a running stack.

The user's directory is both the checkout for development and the source of production, so
``compose.override.yml`` lies there. `stack.deploy.inputs.record` has the files that were deployed.
"""

import os
from collections.abc import Callable, Iterable
from shlex import join

import click

from stack.compose.source import DEVELOPMENT_OVERRIDES, Source
from stack.console.command_context import ARGUMENTS
from stack.console.terminal import one_line
from stack.deploy.inputs.record import remembered
from stack.engine.client import EngineClient
from stack.engine_api.deployment_inputs import DeploymentInputs
from stack.errors import UsageError


def check_override(source: Source, stack: str, connect: Callable[[], EngineClient]) -> None:
    """Raise `UsageError` with the recorded command if `source` adds an override by itself."""
    inputs = inputs_without_override(source, stack, connect)
    if inputs is None:
        return
    (override,) = _overrides(file.name for file in source.files)
    error = UsageError(
        f"{stack} was deployed without {override}, which this command reads as it names no file"
    )
    error.add_note(
        f"nothing was changed; with the files of the running revision, the command is:\n"
        f"  {one_line(_recorded_command(inputs, source))}\n"
        f"to deploy {override} too, name it as well"
    )
    raise error


def inputs_without_override(
    source: Source, stack: str, connect: Callable[[], EngineClient]
) -> DeploymentInputs | None:
    """Return the inputs of a stack if they lack the override that `source` has found by itself."""
    if source.has_chosen_files or not _overrides(file.name for file in source.files):
        return None
    inputs = remembered(connect(), stack)
    if inputs is None or not inputs.files or _overrides(inputs.files):
        return None
    return inputs


def paths_here(names: Iterable[str], source: Source) -> tuple[str, ...]:
    """Return recorded names as paths from the current directory, which may be below the project."""
    paths = []
    for name in names:
        path = os.path.relpath(os.path.join(source.directory, name))
        paths.append(path if os.path.exists(path) else name)
    return tuple(paths)


def file_options(inputs: DeploymentInputs, source: Source, flag: str) -> list[str]:
    """Return the options that name the recorded files; a given --env-file stays the only one."""
    words = []
    for path in paths_here(inputs.files, source):
        words += [flag, path]
    if not source.has_chosen_env_files:
        for path in paths_here(inputs.env_files, source):
            words += ["--env-file", path]
    return words


def _overrides(paths: Iterable[str]) -> list[str]:
    return [name for name in map(os.path.basename, paths) if name in DEVELOPMENT_OVERRIDES]


def _recorded_command(inputs: DeploymentInputs, source: Source) -> str:
    root = click.get_current_context().find_root()
    arguments: list[str] = root.meta[ARGUMENTS]
    if root.invoked_subcommand in {"deploy", "diff"} and "--" not in arguments:
        return join(["stack", *arguments, *file_options(inputs, source, "-c")])
    return join(["stack", *file_options(inputs, source, "-f"), *arguments])
