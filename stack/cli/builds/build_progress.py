"""Decides whether the log of a build is printed as it comes, or only if the build fails.

`stack.console.output.build_output` holds it back.
"""

import os
from contextlib import AbstractContextManager, nullcontext

from msgspec.structs import replace

from stack.compose.builds import Build
from stack.console.output.build_output import held_log
from stack.console.project_choice import root_option
from stack.deploy.building.builder_output import TakeOutput, print_at_once


def with_progress(build: Build) -> Build:
    """Apply ``--progress`` before the command, unless the command has an option of its own."""
    chosen = root_option("progress")
    if build.progress or chosen not in ("tty", "plain", "quiet"):
        return build
    return replace(build, progress=chosen)


def output_of(build: Build) -> AbstractContextManager[TakeOutput]:
    """Return the context that takes the output of a build."""
    variable = {**os.environ, **build.environment}.get("BUILDKIT_PROGRESS", "")
    progress = build.progress or variable
    if progress in ("", "quiet"):
        return held_log(shows_life=progress != "quiet")
    return nullcontext(print_at_once)
