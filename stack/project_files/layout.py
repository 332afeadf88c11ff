"""Holds what has been decided about the paths of a project, and what is to be said of them.

`stack.project_files.decision` fills it in, and `stack.project_files.mounting` applies it.
"""

from collections.abc import Iterable
from shlex import quote
from typing import Final, Literal, NamedTuple

import msgspec

from stack.compose.tree import Mark
from stack.compose.types import Compose, Volume
from stack.engine_api.host_paths import PATH_LABEL, is_within, overlap
from stack.engine_api.project_files import Entry, shown_path
from stack.engine_api.wording import name_some
from stack.project_files.content import Content, Disk
from stack.project_files.facts import Facts
from stack.project_files.names import relative_path, volume_key
from stack.project_files.uses import Use, uses_in
from stack.translate.object_names import scoped
from stack.translate.stack_spec import FirstFill

IF_ON_HOSTS: Final = "if the nodes have it, add x-stack: {host_path: true} to the mount"
FOR_A_VOLUME: Final = "add x-stack: {host_path: false} for a volume that is filled from here"
_MOST_NAMED: Final = 3

Level = Literal["error", "warning", "note"]


class Note(NamedTuple):
    """Something to say at a mount. A deployment says only what `is_news`."""

    level: Level
    mark: Mark
    key: str
    text: str
    instead: str
    is_news: bool

    def __str__(self) -> str:
        return f"{self.mark}: {self.key}: {self.text}" + f": {self.instead}" * bool(self.instead)


class OnHost(msgspec.Struct, frozen=True):
    """A path that is a bind mount of `name`; with a `node_id` its services are held there."""

    name: str
    node_id: str = ""


class InVolume(msgspec.Struct, frozen=True):
    """A path that is the volume `name`, filled from `archive`: `entries`, or an existing secret."""

    name: str
    volume: Volume
    is_file: bool
    archive: str = ""
    entries: tuple[Entry, ...] = ()
    secret: str = ""


class Layout:
    """The paths of a project, as absolute paths of this machine.

    Attributes:
        uses: their mounts.
        data: those that stay on a node, with all that is below them.
        sent: the files of those that travel.
        first_fills: the volumes whose files are too many for an archive, or a database's.
        created: the directories that are to be created on this node.
        notes: what is to be said; with an error among them the rest must not be deployed.
    """

    def __init__(self, compose: Compose, directory: str, disk: Disk, facts: Facts) -> None:
        self.compose, self.directory, self.disk, self.facts = compose, directory, disk, facts
        self.uses = list(uses_in(compose))
        self.data: dict[str, OnHost | InVolume] = {}
        self.sent: dict[str, tuple[Entry, ...]] = {}
        self.first_fills: list[FirstFill] = []
        self.created: set[str] = set()
        self.notes: list[Note] = []

    def holder_of(self, local: str) -> str:
        """Return the innermost path with data that contains a path; "" if there is none."""
        return max((one for one in self.data if is_within(local, one)), key=len, default="")

    def below(self, local: str) -> list[str]:
        """Return the paths within a path that have data of their own."""
        return sorted(one for one in self.data if one != local and is_within(one, local))

    def uses_of(self, local: str) -> list[Use]:
        """Return the mounts that show some of a path, those of the path itself first."""
        inner = self.below(local)
        uses = (one for one in self.uses if overlap(one.local, local))
        own = (one for one in uses if not any(is_within(one.local, path) for path in inner))
        return sorted(own, key=lambda one: one.local != local)

    def keeps_bind(self, use: Use) -> bool:
        """Whether the running service has a path by a bind mount, as from an earlier release."""
        binds = (one for one in self.facts.binds if one.service == use.service.name)
        return use.path.is_on_hosts is None and any(one.source == use.local for one in binds)

    def had_files(self, local: str) -> bool:
        """Whether running services have read-only files of a path, or of one below it."""
        path = self.relative(local)
        return any(has and is_within(one, path) for one, has in self.facts.sent.items())

    def volume_for(self, path: str, *, is_file: bool) -> InVolume:
        """Return the volume of a relative path."""
        volume = Volume(key=volume_key(path, is_file=is_file), labels={PATH_LABEL: path})
        return InVolume(scoped(self.compose.name, volume.key), volume, is_file)

    def relative(self, local: str) -> str:
        """Return a path as the cluster knows it."""
        return relative_path(local, self.directory)

    def shown(self, local: str) -> str:
        """Return a path as users write it."""
        return shown_path(self.relative(local))

    def place_of(self, name: str) -> str:
        """Describe a volume or a path on a host, with its node."""
        home = self.facts.homes.get(name)
        shown = name if name.startswith("/") else f"the volume {name}"
        return f"{shown} on {home.name}" if home else shown

    def say(
        self, level: Level, use: Use, text: str, instead: str = "", *, news: bool = True
    ) -> None:
        """Add a note at the line of a mount."""
        self.notes.append(Note(level, use.path.mark, use.path.key, text, instead, news))

    def leave(self, use: Use, name: str) -> None:
        """Warn that a mount no longer shows the data of a path on a host, or of a volume."""
        text = f"{self.shown(use.local)} no longer shows what containers have written to"
        instead = f"`stack volume save {quote(name)} -o FILE` gets those files"
        if name.startswith("/"):
            instead = "they stay there, and only the files here are sent"
        self.say("warning", use, f"{text} {self.place_of(name)}", instead)

    def refuse(self, use: Use, local: str, content: Content, too_much: str) -> None:
        """Say that a path cannot be sent, for the problem of its content or as it is `too_much`."""
        problem, instead = content.problem or too_much, IF_ON_HOSTS
        if use.is_propagated:
            problem = f"is mounted with propagation {use.mount.propagation}"
        elif not content.problem:
            copy = f"copy it into the image (COPY {self.relative(local)} {use.mount.target})"
            other = "remove :ro for a volume that is filled once"
            other = "mount only the parts that are needed" if content.is_source_tree else other
            instead = f"{copy}, or {other}; {instead}"
        self.say("error", use, f"{self.shown(local)} cannot be sent, as it {problem}", instead)

    def say_left_out(self, use: Use, content: Content) -> None:
        """Warn of the links and special files in a path that do not travel."""
        if content.left_out:
            more = f" (nor are {len(content.left_out) - 1} more)" * (len(content.left_out) > 1)
            text = f"{shown_path(content.left_out[0])}, and is not sent{more}"
            self.say("warning", use, text, "remove it, or put a copy in its place")


def some(names: Iterable[str]) -> str:
    """List the first few of some names."""
    return name_some(dict.fromkeys(names), _MOST_NAMED)
