"""Holds what has been decided about the paths of a project, and what is to be said of them.

`stack.project_files.decision` fills it in, and `stack.project_files.mounting` applies it.

A path either travels (its files are sent read-only in a secret) or has data (it is a volume or a
bind mount). A delivery is an archive of the project's files for such a volume. A `Use` is one mount
of a path. `local` is an absolute path on this machine, and `path` is relative to the project.
"""

import functools
import hashlib
import posixpath
from collections.abc import Iterable, Sequence
from shlex import quote
from typing import Final, Literal, NamedTuple

import msgspec

from stack.compose.path_choices import PathChoices
from stack.compose.tree import Mark, Notice
from stack.compose.types import Compose, Volume
from stack.engine_api.host_paths import PATH_LABEL, is_within, normal_path, overlap
from stack.engine_api.losses import Loss
from stack.engine_api.path_records import PathRecord
from stack.engine_api.project_files import MOST_BYTES, Entry, Stored, shown_path
from stack.engine_api.well_known import SCRATCH
from stack.engine_api.wording import name_some
from stack.project_files.cluster import Cluster
from stack.project_files.content import Content, Disk, Limits, Packed, Written
from stack.project_files.facts import Facts, KnownVolume
from stack.project_files.names import COPY, relative_path, volume_key
from stack.project_files.use_index import UseIndex, upwards
from stack.project_files.uses import Use, uses_in
from stack.translate.object_names import scoped
from stack.translate.stack_spec import FirstFill

IF_ON_HOSTS: Final = "if the nodes have it, add x-stack: {host_path: true} to the mount"
_MOST_NAMED: Final = 3

Level = Literal["error", "warning", "note"]


class Note(NamedTuple):
    """An error, warning or note about a mount; `instead` tells the user what to do.

    A deployment passes over it unless it `is_news`. A warning becomes a `Notice`, which explains
    `is_harmless` and `in_deploy`. `kind` says the same of several paths, after their names.
    """

    level: Level
    mark: Mark
    key: str
    text: str
    instead: str
    is_news: bool
    is_harmless: bool
    in_deploy: bool = True
    kind: str = ""
    shown: str = ""  # the mounted path

    @property
    def notice(self) -> Notice:
        """The note in the form of the loader's warnings."""
        text = ": ".join(filter(None, (self.key, self.text, self.instead)))
        return Notice(self.mark, text, self.is_harmless, in_deploy=self.in_deploy)

    def __str__(self) -> str:
        return str(self.notice)


class OnHost(msgspec.Struct, frozen=True):
    """A path that is a bind mount of the directory or file `name`.

    With a `node_id`, its services are kept on that node. `is_declared` means that the compose file
    asks for a bind mount, or for something that no volume can do.
    """

    name: str
    node_id: str = ""
    is_declared: bool = False


class Taken(msgspec.Struct, frozen=True):
    """A directory or file on a node that this deployment turns into a volume.

    With `replaces`, the data that the volume has now is set aside: it is kept under another name.
    """

    node_id: str
    directory: str
    replaces: bool = False


class InVolume(msgspec.Struct, frozen=True):
    """A path that is the volume `name`.

    With `is_copy` the path is large and only read, and each node has a volume of its own. With
    `has_node_data` a node's directory has data but cannot be taken over, so it is copied into the
    volume once.
    """

    name: str
    volume: Volume
    is_file: bool
    taken: Taken | None = None
    is_copy: bool = False
    has_node_data: bool = False


class Delivery(msgspec.Struct, frozen=True):
    """The archive `key` that a service brings to a volume.

    It has either new `content`, or the name of the existing `secret` that holds it.
    """

    key: str
    content: bytes = b""
    labels: dict[str, str] = {}
    secret: str = ""


class Layout:
    """The paths of a project, as absolute paths of this machine.

    Attributes:
        is_deployed: the layout is not only shown or checked, so large paths are packed.
        uses: their mounts, by the services of all profiles.
        records: what the cluster has recorded of them.
        data: the paths that are volumes or bind mounts, each with all that is below it.
        sent: the files of the paths that travel read-only.
        deliveries: what each service brings to a volume, by service name and volume name.
        packs: the files of large deliveries, which go to the managers' storage.
        room_bytes: what the deployment's request still takes of deliveries that are not packs.
        first_fills: the volumes that are filled once, before the services are created.
        passed_over: by path, the directories on nodes that have files for it and are not used from
            now on. They are added to `PathRecord.passed_over`.
        undecided: the paths for which the user has to choose between two places.
        created: the directories of bind mounts that are to be created on this node.
        withheld: by volume, the losses of the edited source files that do not arrive there.
        notes: what is to be said; with an error among them the rest must not be deployed.
    """

    def __init__(
        self,
        compose: Compose,
        directory: str,
        disk: Disk,
        cluster: Cluster,
        facts: Facts,
        choices: PathChoices,
        *,
        is_deployed: bool = False,
    ) -> None:
        self.compose = compose
        self.directory = directory
        self.disk = disk
        self.cluster = cluster
        self.facts = facts
        self.choices = choices
        self.is_deployed = is_deployed
        self._index = UseIndex(uses_in(compose))
        self.records: dict[str, PathRecord] = {}
        self.data: dict[str, OnHost | InVolume] = {}
        self.sent: dict[str, tuple[Entry, ...]] = {}
        self.deliveries: dict[tuple[str, str], Delivery] = {}
        self.packs: list[Packed] = []
        self.room_bytes = MOST_BYTES
        self.first_fills: list[FirstFill] = []
        self.passed_over: dict[str, dict[str, int]] = {}
        self.undecided: list[str] = []
        self.created: set[str] = set()
        self.withheld: dict[str, tuple[Loss, ...]] = {}
        self.notes: list[Note] = []
        self._contents: dict[tuple[str, tuple[str, ...], Limits], Content] = {}
        self._in_home = [one.local for one in self.uses if one.path.home]
        self._home = next((one.path.home for one in self.uses if one.path.home), "")

    @property
    def uses(self) -> Sequence[Use]:
        """The mounts of the project's paths, in the order of the files."""
        return self._index.uses

    def keep_uses(self, uses: Iterable[Use]) -> None:
        """Forget all other mounts."""
        self._index = UseIndex(uses)

    # -- names ---------------------------------------------------------------------------------

    def relative(self, local: str) -> str:
        """Return a path as the cluster knows it: relative to the project, or to ``~``."""
        if any(is_within(local, one) for one in self._in_home):
            return f"~/{relative_path(local, self._home)}"
        return relative_path(local, self.directory)

    def local(self, path: str) -> str:
        """Return the absolute form of a path that the cluster knows, or that a user has typed."""
        if path.startswith("~/") and self._home:
            return normal_path(posixpath.join(self._home, path.removeprefix("~/")))
        return normal_path(posixpath.join(self.directory, path))

    def shown(self, local: str) -> str:
        """Return a path as users write it."""
        return shown_path(self.relative(local))

    def place_of(self, name: str, node_id: str = "") -> str:
        """Describe a volume or a path on a host, with its node."""
        home = self.facts.homes.get(name)
        node = self.facts.node_names.get(node_id) or (home.name if home else "")
        shown = name if name.startswith("/") else f"the volume {name}"
        return f"{shown} on {node}" if node else shown

    def volume_for(self, path: str, *, is_file: bool) -> InVolume:
        """Return the volume of a relative path."""
        volume = Volume(key=volume_key(path, is_file=is_file), labels={PATH_LABEL: path})
        return InVolume(scoped(self.compose.name, volume.key), volume, is_file)

    def copy_for(self, path: str, *, is_file: bool) -> InVolume:
        """Return the volume of a path that is only read, and too large for the nodes' memory."""
        volume = Volume(key=COPY + volume_key(path, is_file=is_file), role=SCRATCH)
        return InVolume(scoped(self.compose.name, volume.key), volume, is_file, is_copy=True)

    # -- what has been decided -----------------------------------------------------------------

    def holder_of(self, local: str) -> str:
        """Return the innermost path with data that contains a path; "" if there is none."""
        return next((one for one in upwards(local) if one in self.data), "")

    def below(self, local: str) -> list[str]:
        """Return the paths within a path that have data of their own."""
        prefix = local.rstrip("/") + "/"
        return sorted([one for one in self.data if one.startswith(prefix) and one != local])

    def uses_of(self, local: str) -> list[Use]:
        """Return the mounts through which containers see a path or a part of it.

        Mounts of the path itself come first. Those of inner paths with their own data are left out.
        """
        inner = self.below(local)
        uses = self._index.overlapping(local)
        own = (one for one in uses if not any(is_within(one.local, path) for path in inner))
        return sorted(own, key=lambda one: (one.local != local, not one.is_enabled))

    def volumes(self) -> list[tuple[str, InVolume]]:
        """Return the paths that are volumes."""
        return [(local, one) for local, one in self.data.items() if isinstance(one, InVolume)]

    # -- what there is -------------------------------------------------------------------------

    @functools.cached_property
    def written(self) -> Written:
        """The paths to which containers of this project or of the cluster may have written."""
        paths = self.facts.written | {one.local for one in uses_in(self.compose) if one.is_written}
        if not (self.compose.is_preview and self.facts.others_data):
            return Written(paths)
        node = self.cluster.own_node(self.directory)
        if not node:
            return Written(paths)
        others = self.facts.others_data
        if not isinstance(node, str):
            others = tuple(one for one in others if one.node_id in {"", node.id})
        return Written(paths, frozenset(one.directory for one in others))

    def read(self, local: str, limits: Limits) -> Content:
        """Read a path without those below it that have data of their own."""
        key = local, tuple(self.below(local)), limits
        if key not in self._contents:
            content = self.disk.read(*key, self.written)
            top = self.relative(local)
            if content.entries and content.entries[0].top != top:
                entries = tuple(msgspec.structs.replace(one, top=top) for one in content.entries)
                content = msgspec.structs.replace(content, entries=entries)
            self._contents[key] = content
        return self._contents[key]

    def has_recorded_data(self, local: str) -> bool:
        """Whether a preview's path overlaps one with data that another stack has on this node."""
        return any(overlap(local, one) for one in self.written.only_committed)

    def with_mount_points(self, local: str, entries: Iterable[Entry]) -> tuple[Entry, ...]:
        """Return the entries of a path, plus a mount point for each inner path with data."""
        found = {one.path: one for one in entries}
        for inner in self.below(local) if found else ():
            held = self.data[inner]
            names = posixpath.relpath(inner, local).split("/")
            is_file = (
                held.is_file if isinstance(held, InVolume) else self.disk.kind(inner) == "file"
            )
            for end in range(1, len(names) + 1):
                path = "/".join(names[:end])
                is_last = is_file and end == len(names)
                made = Entry(found[""].top, path, "file" if is_last else "directory")
                if found.setdefault(path, made).kind != "directory":
                    break
        return tuple(found.values())

    def known(self, held: InVolume) -> KnownVolume | None:
        """Return what the cluster has under the name of a path's volume."""
        return self.facts.volumes.get(held.name)

    def keeps_bind(self, use: Use) -> bool:
        """Whether a running service has a path as a read-only bind mount, and keeps that."""
        if use.path.is_on_hosts is not None or self.choices.take_over:
            return False
        binds = (one for one in self.facts.binds if one.service == use.service.name)
        return any(one.source == use.local and not one.is_written for one in binds)

    def had_files(self, local: str) -> bool:
        """Whether running services have read-only files of a path, or of one below it."""
        path = self.relative(local)
        return any(has and is_within(one, path) for one, has in self.facts.sent.items())

    # -- what is to be said --------------------------------------------------------------------

    def say(
        self,
        level: Level,
        use: Use,
        text: str,
        instead: str = "",
        *,
        news: bool = True,
        harmless: bool = False,
        in_deploy: bool = True,
        kind: str = "",
    ) -> None:
        """Add a note at the line of a mount."""
        path = use.path
        note = Note(level, path.mark, path.key, text, instead, news, harmless, in_deploy)
        self.notes.append(note._replace(kind=kind, shown=self.shown(use.local)))

    def say_data_left(self, use: Use, name: str) -> None:
        """Warn that a mount no longer shows the data of a path on a host, or of a volume."""
        text = f"{self.shown(use.local)} no longer shows what containers have written to"
        instead = f"`stack volume save {quote(name)} -o FILE` gets those files"
        if name.startswith("/"):
            instead = "they stay there, and only the files here are sent"
        self.say("warning", use, f"{text} {self.place_of(name)}", instead)

    def refuse(self, use: Use, local: str, problem: str) -> None:
        """Add an error that a path cannot be sent; `problem` follows "as it" in the message."""
        self.say("error", use, f"{self.shown(local)} cannot be sent, as it {problem}", IF_ON_HOSTS)

    def say_only_committed(self, use: Use, local: str) -> None:
        """Say that a preview does not get the data of another stack in a path."""
        text = (
            f"{self.shown(local)} may have another stack's data on this node, so the"
            " preview gets only its committed files"
        )
        instead = "if it has only files of the project, add :ro, or x-stack: {host_path: false}"
        if self.has_recorded_data(local):
            instead = "to send other files, deploy the preview from a checkout of its own"
        self.say("note", use, text, instead)

    def say_left_out(self, use: Use, content: Content) -> None:
        """Warn of the links, special files and other stacks' data that do not travel."""
        if content.lacks_data:
            self.say_only_committed(use, use.local)
        if not content.left_out:
            return
        text = f"{shown_path(content.left_out[0])}, and is not sent"
        if len(content.left_out) > 1:
            text += f" (nor are {len(content.left_out) - 1} more)"
        self.say("warning", use, text, "remove it, or put a copy in its place")


def in_few_lines(notes: Sequence[Note]) -> list[Note]:
    """Merge the notes of each kind into one, at the place of the first."""
    merged = []
    for note in notes:
        alike = [other for other in notes if other.kind == note.kind] if note.kind else [note]
        if len(alike) == 1:
            merged.append(note)
        elif note is alike[0]:
            paths = some(other.shown for other in alike)
            text = f"{paths} {note.kind}, which `stack status` lists with their owners"
            merged.append(note._replace(text=text))
    return merged


def without_content(entry: Entry) -> Entry:
    """Return an entry with the digest of a file in place of its content."""
    if entry.kind != "file" or entry.stored:
        return entry
    stored = Stored(hashlib.sha256(entry.content).digest(), len(entry.content))
    return msgspec.structs.replace(entry, content=b"", stored=stored)


def some(names: Iterable[str]) -> str:
    """List the first few of some names."""
    return name_some(dict.fromkeys(names), _MOST_NAMED)
