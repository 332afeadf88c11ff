"""Decides what each mounted path of a project becomes: files that travel, a volume or a bind mount.

What is only read travels, what may be written stays and is kept. The first that applies counts:

1. The file says that the path is on the hosts.
2. The stack has data for it, on a host (`host_data`) or in a volume. That goes on being used.
3. It is written, and ``stack`` runs on a node that has it: a bind mount there.
4. It is written: a volume, filled with what the project has.
5. It is only read: it travels. If it cannot, 3 applies.

A path within one with data is part of that. `stack.project_files.mounting` applies the decision.
"""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Iterable, Iterator, Sequence
from shlex import quote
from typing import Final, Literal

from msgspec.structs import replace

from stack.compose.types import Compose, Volume
from stack.engine_api.host_paths import is_within, may_hold_data, normal_path, overlap
from stack.engine_api.project_files import Entry
from stack.engine_api.well_known import SHARED
from stack.project_files.content import READ_ONLY, WRITABLE, Content, Disk
from stack.project_files.facts import Facts, Node
from stack.project_files.host_data import host_data, replaced_sources
from stack.project_files.names import PATH_LABEL, volume_key
from stack.project_files.uses import (
    InVolume,
    Note,
    OnHost,
    Use,
    containers_of,
    fits_one_node,
    has_replicas,
    joined_with,
    uses_in,
)
from stack.translate.first_fill import FirstFill
from stack.translate.object_names import full_name, scoped

FindNode = Callable[[str, Sequence[str]], Node | str]
"""Returns the node on which ``stack`` runs, if it has a path and meets some constraints.

Otherwise it returns why not, or "" if ``stack`` runs on no node.
"""

ON_HOSTS: Final = "x-stack: {host_path: true}"
_NOT_ON_HOSTS: Final = "x-stack: {host_path: false}"
_IF_ON_HOSTS: Final = f"if the nodes have it, add {ON_HOSTS} to the mount"
_MOST_NAMED: Final = 3


class Decision:
    """What becomes of the paths of a project; all are absolute paths of this machine.

    Attributes:
        uses: the mounts that it is about.
        data: the paths that stay on a node, with all that is below them.
        sent: the files of the paths that travel.
        first_fills: the volumes whose files are too many for an archive, or a database's.
        notes: what is to be said; with an error among them the rest is incomplete.
    """

    def __init__(
        self, compose: Compose, directory: str, disk: Disk, facts: Facts, find_node: FindNode
    ) -> None:
        self.compose, self.directory, self.facts = compose, directory, facts
        self._disk, self._find_node = disk, find_node
        self.data: dict[str, OnHost | InVolume] = {}
        self.sent: dict[str, tuple[Entry, ...]] = {}
        self.first_fills: list[FirstFill] = []
        self.notes: list[Note] = []
        self._left: set[str] = set()  # the paths and volumes that a warning has named
        self._why_not_here: dict[str, str] = {}
        every = list(uses_in(compose))
        self._volumes = self._known_volumes(every)
        self.uses = [one for one in every if self._counts(one)]
        self._follow_keys()
        similar = self._keep_host_data()
        self._keep_volumes()
        for use in sorted(self.uses, key=lambda one: len(one.local)):
            if (use.is_written or use.wants_volume) and not self.holder_of(use.local):
                self._place(use, similar.get(use.local, ""))
        for use in sorted(self.uses, key=lambda one: len(one.local)):
            is_open = use.local not in self.sent and not self.holder_of(use.local)
            if is_open and not self.keeps_bind(use):
                self._send(use)
        for local, held in self.data.items():
            if isinstance(held, InVolume):
                self.data[local] = self._filled(local, self._with_keys(local, held))
        self._check_mounts()

    def holder_of(self, local: str) -> str:
        """Return the innermost path with data that contains a path; "" if there is none."""
        return max((one for one in self.data if is_within(local, one)), key=len, default="")

    def below(self, local: str) -> list[str]:
        """Return the paths within a path that have data of their own."""
        return sorted(one for one in self.data if one != local and is_within(one, local))

    def keeps_bind(self, use: Use) -> bool:
        """Whether the running service reads a path by a bind mount, as of earlier releases."""
        binds = (one for one in self.facts.binds if one.service == use.service.name)
        return use.path.is_on_hosts is None and any(one.source == use.local for one in binds)

    def is_file(self, local: str) -> bool:
        """Whether a path with data is a single file."""
        held = self.data[local]
        return held.is_file if isinstance(held, InVolume) else self._disk.kind(local) == "file"

    def missing_directories(self) -> Iterator[str]:
        """Yield the sources of new bind mounts that are to be created on this node."""
        for local in {one.local for one in self.uses} - {one.source for one in self.facts.binds}:
            held = self.data.get(holder := self.holder_of(local))
            if isinstance(held, OnHost) and held.node_id and held.source == holder:
                node = self._find_node(local, ()) if self._disk.kind(local) == "missing" else ""
                yield from [local] if isinstance(node, Node) and node.id == held.node_id else ()

    def relative(self, local: str) -> str:
        """Return a path as the cluster knows it."""
        return posixpath.relpath(local, self.directory)

    def shown(self, local: str) -> str:
        """Return a path as users write it."""
        path = self.relative(local)
        return path if path.partition("/")[0] in {".", ".."} else f"./{path}"

    def say(
        self,
        level: Literal["error", "warning", "note"],
        use: Use,
        text: str,
        instead: str = "",
        *,
        is_news: bool = True,
    ) -> None:
        """Add a note at the line of a mount."""
        self.notes.append(Note(level, use.path.mark, use.path.key, text, instead, is_news))

    def _known_volumes(self, uses: Iterable[Use]) -> dict[str, InVolume]:
        """Return the volumes that the cluster has for paths; a lost one has only its name."""
        paths = {path for path in self.facts.volumes.values() if path}
        for use in uses:
            names = self.relative(use.local).split("/")
            paths.update("/".join(names[: end + 1]) for end in range(len(names)))
        found = [
            (posixpath.normpath(posixpath.join(self.directory, path)), held)
            for path in sorted(paths)
            for held in (_volume(path, is_file=False), _volume(path, is_file=True))
            if self._name(held) in self.facts.volumes
        ]
        return dict(sorted(found, key=lambda one: self._name(one[1]) in self.facts.mounted))

    def _counts(self, use: Use) -> bool:
        """Whether a mount is about the project; some spellings are so only by what exists."""
        if use.mount.type == "volume":
            name = full_name(self.compose.name, self.compose.volumes[use.mount.source])
            return name not in self.facts.volumes and name not in self.facts.mounted
        if use.path.is_relative or use.wants_volume or use.path.is_on_hosts is False:
            return True
        in_use = (one for one, held in self._volumes.items() if not self._is_unused(one, held))
        is_sent = self.relative(use.local) in self.facts.sent  # as in the output of stack config
        return is_sent or any(is_within(use.local, one) for one in in_use)

    def _is_unused(self, local: str, held: InVolume) -> bool:
        is_bound = any(overlap(one.source, local) for one in self.facts.binds)
        return is_bound and self._name(held) not in self.facts.mounted

    def _follow_keys(self) -> None:
        for use in (one for one in self.uses if one.is_on_hosts):
            self.data[use.local] = OnHost(use.local)
        for use in self.uses:
            if use.path.is_on_hosts is False and (holder := self.holder_of(use.local)):
                text = f"another mount says that {self.shown(holder)} is on the hosts"
                self.say("error", use, text, "keep only one of the two keys")

    def _keep_host_data(self) -> dict[str, str]:
        """Keep the bind mounts with data; return those that may be part of a path, by that path."""
        own = {id(one.mount) for one in self.uses}
        containers = (each for one in self.compose.services for each in containers_of(one))
        mounts = (one for each in containers for one in each.mounts if one.type == "bind")
        absolute = {normal_path(one.source) for one in mounts if id(one) not in own}
        sources, similar = host_data(self.directory, self.uses, self.facts, absolute)
        declared = list(self.data)
        for local, (source, *others) in sorted(sources.items()):
            uses = self._uses_of(local)
            is_running = any(one.source == source for one in self.facts.binds)
            volumes = [held for one, held in self._volumes.items() if is_within(local, one)]
            is_in_volume = any(self._name(one) in self.facts.mounted for one in volumes)
            is_sent = self.relative(local) in self.facts.sent and not self._is_written(local)
            if any(is_within(local, one) for one in declared):
                continue
            if not is_running and (is_in_volume or is_sent):
                continue  # it was left before
            if any(one.path.is_on_hosts is False for one in uses):
                self._leave(uses[0], source)
            elif others or (volumes and not is_running):
                other = others[0] if others else self._name(volumes[0])
                text = f"the stack has data for {self.shown(local)} in {self._place_of(source)}"
                instead = f"write the absolute path, or add {_NOT_ON_HOSTS} for a volume"
                self.say("error", uses[0], f"{text} and in {self._place_of(other)}", instead)
            else:
                self._keep_bind(uses[0], local, source, is_running=is_running)
        return similar

    def _keep_bind(self, use: Use, local: str, source: str, *, is_running: bool) -> None:
        home = self.facts.homes.get(source)
        held = (one.held_on for one in self.facts.binds if one.source == source and one.held_on)
        self.data[local] = OnHost(source, home.id if home else next(held, ""))
        text = f"{self.shown(local)} stays {self._place_of(source)}, where the stack has its data"
        if source != local:
            text += "; the files here are not used"
        instead = f"{_NOT_ON_HOSTS} at the mount would make it a volume"
        self.say("note", use, f"{text} ({instead})", is_news=source != local or not is_running)

    def _keep_volumes(self) -> None:
        for local, held in sorted(self._volumes.items()):
            if not (uses := self._uses_of(local)):
                continue
            name, kind = self._name(held), self._disk.kind(local)
            is_mounted = name in self.facts.mounted
            is_on_host = isinstance(self.data.get(self.holder_of(local)), OnHost)
            is_other_kind = kind == ("directory" if held.is_file else "file")
            if is_on_host and (local in self.data or not is_mounted):
                self._leave(uses[0], name, is_news=is_mounted or not self.facts.binds)
            elif is_other_kind or self._travels_instead(local, name, uses):
                is_sent = any(self.relative(one.local) in self.facts.sent for one in uses)
                self._leave(uses[0], name, is_news=is_mounted or not is_sent)
            else:
                self.data[local] = held

    def _travels_instead(self, local: str, volume: str, uses: Sequence[Use]) -> bool:
        """Whether a filled volume is only read from now on, and the project has its files."""
        fills = [one for one in self.facts.fills if one.volume == volume]
        named = {one.name for one in self.compose.services}
        if self._is_written(local) or any(f.is_written and f.service not in named for f in fills):
            return False
        if not fills and any(self.relative(one.local) in self.facts.sent for one in uses):
            return True
        paths = {max(local, one.local, key=len) for one in uses}
        contents = (self._disk.read(one, (), READ_ONLY) for one in paths)
        has_files = all(one.entries and not one.is_empty for one in contents)
        return has_files and all(one.archive for one in fills)

    def _place(self, use: Use, similar: str) -> None:
        """Find the place for the data of a path that has none yet."""
        local, kind = use.local, self._disk.kind(use.local)
        if similar and use.path.is_on_hosts is None:
            text = f"the stack has data in {self._place_of(similar)}, which may belong to"
            instead = f"write the absolute path on that node, or add {_NOT_ON_HOSTS} for a volume"
            self.say("error", use, f"{text} {self.shown(local)}", instead)
        if kind == "missing" and any(one.path.must_exist for one in self._uses_of(local)):
            text = f"{self.shown(local)} does not exist, and create_host_path is false"
            self.say("error", use, text, f"create it; {_IF_ON_HOSTS}")
        if not self._stays_here(use):
            self.data[local] = _volume(self.relative(local), is_file=kind == "file")

    def _stays_here(self, use: Use) -> bool:
        """Make a path a bind mount, if ``stack`` runs on a node that suits its services."""
        local, uses = use.local, self._uses_of(use.local)
        if any(one.wants_volume or one.path.is_on_hosts is False for one in uses):
            return False
        if use.mount.type == "volume" and self._disk.read(local, (), WRITABLE).is_empty:
            return False  # only a volume gets the files of the image
        group = joined_with(self.compose, self.uses, uses)
        node = self._find_node(local, [c for s in group for c in s.deploy.placement.constraints])
        names = {one.name for one in group}
        mounts = [one for service in group for one in service.mounts if one.type == "volume"]
        volumes = [self.compose.volumes[one.source] for one in mounts if one.source]
        kept = (
            self.data.get(self.holder_of(u.local)) for u in self.uses if u.service.name in names
        )
        storage = [full_name(self.compose.name, one) for one in volumes]
        storage += [self._name(one) for one in kept if one is not None]
        storage += [one.source for one in self.facts.binds if one.service in names]
        if isinstance(node, Node):
            if away := [one for one in storage if self.facts.homes.get(one, node) != node]:
                node = f"its services need {self._place_of(away[0])}"
            elif spread := [one.name for one in group if not fits_one_node(one)]:
                node = f"{spread[0]} runs on several nodes"
            elif not may_hold_data(local):
                node = "the cluster keeps no service with such a path"
        if isinstance(node, str):
            self._why_not_here[local] = node
            return False
        self.data[local] = OnHost(local, node.id)
        text = f"{self.shown(local)} stays a bind mount on this node, {node.name}, and keeps"
        self.say("note", use, f"{text} {_some(one.service.name for one in uses)} here")
        return True

    def _send(self, use: Use) -> None:
        local, shown = use.local, self.shown(use.local)
        content = self._disk.read(local, self.below(local), READ_ONLY)
        if content.problem or content.is_large or _is_propagated(use):
            if not self._stays_here(use):
                self._refuse(use, local, content, f"more than {READ_ONLY}")
            return
        had_files = self.facts.sent.get(self.relative(local), False)
        if not content.entries:
            had_files |= any(
                one[:2] == (use.service.name, use.mount.target) for one in self.facts.binds
            )
            if had_files or use.path.must_exist:
                why = "the running service has files there" if had_files else "it must exist"
                instead = "bring the files here, or create the directory if it is to be empty"
                self.say("error", use, f"{shown} does not exist here, but {why}", instead)
            else:
                text = f"{shown} does not exist, so containers get an empty directory"
                self.say("warning", use, text, f"create it; {_IF_ON_HOSTS}")
        elif content.is_empty and had_files:
            text = (
                f"{shown} is empty here, so the running service loses the files that it has there"
            )
            self.say("warning", use, text, "deploy from a directory that has them")
        self._say_left_out(use, content)
        entries = content.entries or (Entry(self.relative(local), "", "directory"),)
        self.sent[local] = tuple(replace(one, is_private=False) for one in entries)

    def _with_keys(self, local: str, held: InVolume) -> InVolume:
        """Give a volume the keys of its mounts, and let replicas share it as on one machine."""
        uses = self._uses_of(local)
        keyed = [one for one in uses if one.wants_volume and self.holder_of(one.local) == local]
        volume = held.volume
        for use in keyed:
            volume = replace(volume, role=use.path.role, policy=use.path.policy)
            if (use.path.role, use.path.policy) != (keyed[0].path.role, keyed[0].path.policy):
                text = f"{keyed[0].path.key} has other keys for the volume of {self.shown(local)}"
                self.say("error", use, text, "write them at one mount only")
        is_many = any(has_replicas(one.service) for one in uses)
        spread = [one for one in uses if not fits_one_node(one.service)]
        if not volume.role and not spread and (is_many or self._name(held) in self.facts.shared):
            volume = replace(volume, role=SHARED)
        if spread and not volume.role:
            name = spread[0].service.name
            text = f"{name} runs on several nodes, and each has a {self.shown(local)} of its own"
            instead = "add :ro if it is only read, or x-stack: {scratch: true} if that is as meant"
            self.say("warning", spread[0], text, instead, is_news=self._is_new(held))
        if self._name(held) in {
            full_name(self.compose.name, v) for v in self.compose.volumes.values()
        }:
            text = f"{self.shown(local)} becomes the volume {volume.key}, which the file declares"
            self.say("error", uses[0], text, "rename that volume, or mount it here")
        return replace(held, volume=volume)

    def _filled(self, local: str, held: InVolume) -> InVolume:
        """Add to a volume what the project has for it, and say what the path becomes."""
        uses, name = self._uses_of(local), self._name(held)
        use = next((one for one in uses if one.is_written), uses[0])
        content = self._disk.read(local, self.below(local), WRITABLE)
        text = f"{self.shown(local)} is kept in the volume {name}"
        if why := self._why_not_here.get(local):
            text = f"{text} and not in this directory, as {why}"
        exists = name in self.facts.volumes
        is_large = content.is_large or content.is_database
        if _is_propagated(use) or (
            not exists and (content.is_source_tree if content.is_large else content.problem)
        ):
            self._refuse(use, local, content, f"a source tree with more than {WRITABLE}")
        elif is_large or content.problem:
            what = "a database" if content.is_database else f"more than {WRITABLE}"
            text += f"; later changes here do not arrive, as it {content.problem or f'has {what}'}"
            was_filled = any(one.archive for one in self.facts.fills if one.volume == name)
            is_stale = exists and (was_filled or content.is_source_tree)
            self.say(
                "warning" if is_stale else "note", use, text, is_news=is_stale or self._is_new(held)
            )
            held = replace(held, is_large=is_large and not content.is_source_tree)
            if held.is_large:
                place, path = f"{use.path.mark}: {use.path.key}", self.relative(local)
                without = tuple(posixpath.relpath(one, local) for one in self.below(local))
                self.first_fills.append(
                    FirstFill(volume=name, path=path, source=local, place=place, without=without)
                )
        elif not content.is_empty or any(
            one.path and one.kind == "directory" for one in content.entries
        ):
            if not content.is_empty:
                text += ", which gets the project's files"
                text += (
                    f"; with :ro {_some(one.service.name for one in uses)} could run on any node"
                )
            self.say("note", use, text, is_news=self._is_new(held))
            self._say_left_out(use, content)
            if not content.is_empty or not self._secret_of(name):
                return replace(held, entries=content.entries)
        else:
            self.say("note", use, text, is_news=self._is_new(held))
        return replace(held, secret=self._secret_of(name))

    def _check_mounts(self) -> None:
        for use, source in replaced_sources(self.uses, self.facts):
            holder = self.holder_of(use.local)
            now = {self._name(self.data[one]) for one in (holder, *self.below(use.local)) if one}
            if not any(overlap(source, one) for one in now):
                self._leave(use, source)
        for use in self.uses:
            holder = self.holder_of(use.local)
            if isinstance(held := self.data.get(holder), OnHost) and use.wants_volume:
                text = f"{self.shown(holder)} is a bind mount of {self._place_of(held.source)}"
                instead = f"add {_NOT_ON_HOSTS} for a volume, which is filled from here"
                self.say("error", use, f"{text}, and cannot have the keys of a volume", instead)
        for service in self.compose.services:
            uses = [one for one in self.uses if one.service is service and one.local in self.sent]
            if uses:
                text = f"{service.name} gets {_some(self.shown(one.local) for one in uses)}"
                self.say("note", uses[0], f"{text} on any node, read-only", is_news=False)

    def _refuse(self, use: Use, local: str, content: Content, amount: str) -> None:
        problem, instead = content.problem, _IF_ON_HOSTS
        if _is_propagated(use):
            problem = f"is mounted with propagation {use.mount.propagation}"
        elif not problem or content.is_source_tree:
            problem = problem or f"{'is' if use.is_written else 'has'} {amount}"
            copy = f"COPY {self.relative(local)} {use.mount.target}"
            instead = f"copy it into the image ({copy}), or mount only the parts that are needed"
            if not use.is_written and not content.is_source_tree:
                instead += ", or remove :ro for a volume that is filled once"
            instead += f"; {_IF_ON_HOSTS}"
        self.say("error", use, f"{self.shown(local)} cannot be sent, as it {problem}", instead)

    def _say_left_out(self, use: Use, content: Content) -> None:
        if content.left_out:
            more = f" (and {len(content.left_out) - 1} more)" * (len(content.left_out) > 1)
            text = f"{content.left_out[0]}, and is not sent{more}"
            self.say("warning", use, text, "remove it, or put a copy in its place")

    def _leave(self, use: Use, source: str, *, is_news: bool = True) -> None:
        """Warn that a mount no longer shows the data of a path on a host, or of a volume."""
        if is_news and source not in self._left:
            self._left.add(source)
            text = f"{self.shown(use.local)} no longer shows what containers have written to"
            instead = "the files stay there"
            if not source.startswith("/"):
                instead = f"`stack volume save {quote(source)} -o FILE` gets those files"
            self.say("warning", use, f"{text} {self._place_of(source)}", instead)

    def _uses_of(self, local: str) -> list[Use]:
        """Return the mounts that show some of a path, those of the path itself first."""
        inner = self.below(local)
        uses = (one for one in self.uses if overlap(one.local, local))
        own = (one for one in uses if not any(is_within(one.local, path) for path in inner))
        return sorted(own, key=lambda one: one.local != local)

    def _is_written(self, local: str) -> bool:
        return any(one.is_written or one.wants_volume for one in self._uses_of(local))

    def _is_new(self, held: InVolume) -> bool:
        return self._name(held) not in self.facts.mounted

    def _secret_of(self, volume: str) -> str:
        return next((one.secret for one in self.facts.fills if one.volume == volume), "")

    def _name(self, held: OnHost | InVolume) -> str:
        if isinstance(held, OnHost):
            return held.source
        return scoped(self.compose.name, held.volume.key)

    def _place_of(self, name: str) -> str:
        home = self.facts.homes.get(name)
        shown = name if name.startswith("/") else f"the volume {name}"
        return f"{shown} on {home.name}" if home else shown


def _volume(path: str, *, is_file: bool) -> InVolume:
    return InVolume(
        Volume(key=volume_key(path, is_file=is_file), labels={PATH_LABEL: path}), is_file
    )


def _is_propagated(use: Use) -> bool:
    return use.mount.propagation not in {"", "private", "rprivate"}


def _some(names: Iterable[str]) -> str:
    listed = list(dict.fromkeys(names))
    more = len(listed) - _MOST_NAMED
    return ", ".join(listed[:_MOST_NAMED]) + f" and {more} more" * (more > 0)
