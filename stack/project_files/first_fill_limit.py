"""Limits the paths that are copied into a volume once, for ``stack check`` and ``stack deploy``."""

import os
from shlex import quote
from typing import Final

from stack.engine_api.project_files import shown_path
from stack.engine_api.wording import format_size
from stack.project_files.content import Limits
from stack.translate.stack_spec import FirstFill

FIRST_FILL: Final = Limits(20 * 10**9, 500_000)
"""The most that a deployment sends into one volume. The user loads more than that by hand."""


def too_large(fill: FirstFill) -> str:
    """Say that a path is beyond `FIRST_FILL`."""
    most = f"{format_size(FIRST_FILL.size_bytes)} or {FIRST_FILL.entries} files"
    return f"{shown_path(fill.path)} has more than a deployment sends ({most})"


def by_hand(fill: FirstFill, sudo: str = "") -> str:
    """Return the advice on how to load a path into its volume without a deployment."""
    directory = fill.source
    name = "."
    if not os.path.isdir(directory):  # noqa: PTH112 (pathlib is slow to import)
        directory, file = os.path.split(directory)
        name = f"./{file}"
    return (
        f"stop what writes there, run `{sudo}tar -C {quote(directory)} -c {quote(name)} |"
        f" stack volume load {fill.volume} --plain --node NODE`, and deploy again"
    )
