"""Lets commands without ``--preview`` read the compose files as an existing preview has them."""

from collections.abc import Callable
from contextlib import suppress

from msgspec.structs import replace

from stack.compose.resolve import project_name
from stack.console.preview_options import PreviewChoice
from stack.console.project import ProjectOptions
from stack.deploy.previews import lifetime_of
from stack.engine.client import EngineClient
from stack.errors import StackError


def as_deployed(
    project: ProjectOptions, stack: str, connect: Callable[[], EngineClient]
) -> ProjectOptions:
    """Return the options of a preview if the stack is one; `stack` is "" for the project's name."""
    if project.preview is not None:
        return project
    with suppress(StackError):  # the command reports that when it needs the files or the cluster
        if lifetime_s := lifetime_of(connect(), stack or project_name(project.source())):
            choice = PreviewChoice(lifetime_s=lifetime_s, is_quiet=True, checks_domains=False)
            return replace(project, preview=choice)
    return project
