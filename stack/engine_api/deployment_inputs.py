"""Defines what a revision remembers of the command that deployed it: names, and never values.

The managers store these *inputs* and pass them on to later revisions. The client writes and
compares them (`stack.deploy.inputs`), and the history shows their commit.
"""

from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

STANDARD_INPUT: Final = "-"
"""Stands for a file without a name, such as standard input or another pipe."""

MAX_INPUTS_LENGTH: Final = 32_768
"""Limits the characters of all names, as managers keep each revision in memory."""

_OVERHEAD: Final = 4
"""What each name counts beyond its characters, so that empty ones are limited too."""

_MAX_COMMIT_TEXT: Final = 100
"""A longer subject would not fit a row of the history."""


class Commit(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", gc=False):
    """The commit of the checkout that a stack was deployed from."""

    id: str = msgspec.field(default="", name="ID")  # shortened
    subject: str = ""
    has_changes: bool = False  # tracked files differed from it
    is_built: bool | None = None  # the deployment has built images; None if the project has none

    def __str__(self) -> str:
        notes = ["uncommitted changes"] if self.has_changes else []
        if self.is_built is not None:
            notes.append("images built" if self.is_built else "no image built")
        remark = f" ({', '.join(notes)})" if notes else ""
        return f"{self.id}{remark} {self.subject}"

    def within_limit(self) -> Commit:
        """Return it with short texts that have no control characters."""

        def fitting(text: str) -> str:
            return "".join(filter(str.isprintable, text[:_MAX_COMMIT_TEXT]))

        return msgspec.structs.replace(self, id=fitting(self.id), subject=fitting(self.subject))


class DeploymentInputs(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, rename="pascal", gc=False
):
    """The files that a deployment has read, by relative paths, and its variables with a value."""

    files: tuple[str, ...] = ()  # the compose files, in their order
    env_files: tuple[str, ...] = ()  # that the command has named in place of .env
    variables: tuple[str, ...] = ()  # that the files use, sorted
    service_files: Mapping[str, tuple[str, ...]] = {}  # each ``env_file``, with its variables
    commit: Commit | None = None

    def within_limit(self) -> DeploymentInputs:
        """Return it without the names that `MAX_INPUTS_LENGTH` leaves no room for."""
        room = MAX_INPUTS_LENGTH

        def fitting(names: Iterable[str]) -> tuple[str, ...]:
            nonlocal room
            kept = []
            for name in names:
                if len(name) + _OVERHEAD <= room:
                    room -= len(name) + _OVERHEAD
                    kept.append(name)
            return tuple(kept)

        return DeploymentInputs(
            files=fitting(self.files),
            env_files=fitting(self.env_files),
            variables=fitting(self.variables),
            service_files={
                path: fitting(self.service_files[path]) for path in fitting(self.service_files)
            },
            commit=self.commit and self.commit.within_limit(),
        )
