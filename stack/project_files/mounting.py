"""Applies a `Decision`: returns the project with volumes, secrets and settings for its paths.

`stack.engine_api.project_files` describes the archives. Each directory has one, and so have the
single files of a service together, so an edit replaces only the tasks that mount the edited path.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Iterator

import msgspec
from msgspec.structs import replace

from stack.compose.types import Compose, FileObject, FileReference, Mount, Service
from stack.engine_api.extensions import ProjectFile, VolumeFill
from stack.engine_api.host_paths import held_paths_labels, is_within, normal_path
from stack.engine_api.project_files import ARCHIVE_LABEL, MOST_BYTES, TARGETS, Entry, pack
from stack.project_files.content import Content
from stack.project_files.decision import ON_HOSTS, Decision
from stack.project_files.names import EMPTY, archive_key, secret_name
from stack.project_files.uses import InVolume, OnHost, Use, containers_of, has_replicas
from stack.translate.object_names import scoped


def mounted(decision: Decision) -> Compose:
    """Return the project as it is deployed; too many files add an error to the decision."""
    compose, archives = decision.compose, _Archives(decision)
    services = tuple(_Mounts(decision, archives, one).service() for one in compose.services)
    held = (one for one in decision.data.values() if isinstance(one, InVolume))
    sizes = {key: len(one.content or b"") for key, one in archives.secrets.items()}
    if sum(sizes.values()) > MOST_BYTES:
        use = archives.uses[max(sizes, key=sizes.__getitem__)]
        text = f"the mounted files of a stack may have {MOST_BYTES >> 20} MiB together, and these"
        text += f" have {sum(sizes.values()) / 2**20:.1f} MiB, most of it here"
        instead = f"copy files into the image; if the nodes have them, add {ON_HOSTS} to the mount"
        decision.say("error", use, text, instead)
    return replace(
        compose,
        services=services,
        volumes={**compose.volumes, **{one.volume.key: one.volume for one in held}},
        secrets={**compose.secrets, **archives.secrets},
    )


class _Archives:
    """The secrets with the project's files by key, and the first mount that needs each."""

    def __init__(self, decision: Decision) -> None:
        self._decision = decision
        self.secrets: dict[str, FileObject] = {}
        self.uses: dict[str, Use] = {}

    def of_sent(self, use: Use, paths: Iterable[str]) -> str:
        entries = [one for local in paths for one in self._with_mount_points(local)]
        is_empty = Content(entries=tuple(entries)).is_empty
        return self._add(use, EMPTY if is_empty else "files-", entries)

    def of_volume(self, use: Use, path: str, held: InVolume) -> str:
        if not held.secret:
            return self._add(use, "fill-", held.entries) if held.entries else ""
        key = archive_key("fill-", (path,))
        self.secrets[key] = FileObject(key=key, name=held.secret, external=True)
        return key

    def _add(self, use: Use, kind: str, entries: Iterable[Entry]) -> str:
        tops = tuple(sorted({one.top for one in entries}))
        if (key := archive_key(kind, tops)) not in self.secrets:
            name = secret_name(self._decision.compose.name, key)
            labels = {ARCHIVE_LABEL: msgspec.json.encode(tops).decode()}
            self.secrets[key] = FileObject(key=key, name=name, labels=labels, content=pack(entries))
            self.uses[key] = use
        return key

    def _with_mount_points(self, local: str) -> Iterable[Entry]:
        """Return the files of a path, with an empty one for each data path in it."""
        decision = self._decision
        entries = {one.path: one for one in decision.sent[local]}
        for inner in decision.below(local):
            names = posixpath.relpath(inner, local).split("/")
            for end in range(1, len(names) + 1):
                is_file = end == len(names) and decision.is_file(inner)
                path = "/".join(names[:end])
                made = Entry(entries[""].top, path, "file" if is_file else "directory")
                if entries.setdefault(path, made).kind != "directory":
                    break
        return entries.values()


class _Mounts:
    """The mounts of one service and of its steps, which share its secrets."""

    def __init__(self, decision: Decision, archives: _Archives, service: Service) -> None:
        self._decision, self._archives, self._service = decision, archives, service
        self._uses = {id(one.mount): one for one in decision.uses if one.service is service}
        self._keys: set[str] = set()
        self._held: dict[str, str] = {}
        sent = {one.local for one in self._uses.values() if self._is_sent(one)}
        self._files = sorted(one for one in sent if decision.sent[one][0].kind == "file")

    def service(self) -> Service:
        service = self._service
        own, *steps = map(self._container, containers_of(service))
        secrets = (FileReference(source=key, target=TARGETS + key) for key in sorted(self._keys))
        labels = {**service.deploy.labels, **held_paths_labels(self._held)}
        return replace(
            own,
            pre_start=tuple(
                replace(step, container=container)
                for step, container in zip(service.pre_start, steps, strict=True)
            ),
            secrets=(*service.secrets, *secrets),
            deploy=replace(service.deploy, labels=labels),
        )

    def _container(self, container: Service) -> Service:
        decision = self._decision
        mounts: list[Mount] = []
        files: list[ProjectFile] = []
        fills: dict[VolumeFill, None] = {}
        archives: dict[str, str] = {}
        for mount in container.mounts:
            use = self._uses.get(id(mount))
            if use is not None and self._is_sent(use):
                paths = self._files if use.local in self._files else [use.local]
                if paths[0] not in archives:
                    archives[paths[0]] = self._target(self._archives.of_sent(use, paths))
                path = decision.relative(use.local)
                files.append(
                    ProjectFile(archive=archives[paths[0]], path=path, target=mount.target)
                )
            elif use is None or not decision.holder_of(use.local):
                mounts.append(mount)
            for local, target in self._data_in(use, container) if use else ():
                assert use is not None
                holder = decision.holder_of(local)
                held, below = decision.data[holder], local.removeprefix(holder).lstrip("/")
                if isinstance(held, OnHost):
                    mounts.append(self._bind(use, held, below, target))
                    continue
                path = decision.relative(holder)
                archive = self._target(self._archives.of_volume(use, path, held))
                name = scoped(decision.compose.name, held.volume.key)
                fills[VolumeFill(volume=name, path=path, archive=archive)] = None
                made = Mount(
                    type="volume",
                    source=held.volume.key,
                    target=target,
                    read_only=mount.read_only,
                    nocopy=mount.type == "bind" or mount.nocopy or bool(archive) or held.is_large,
                    subpath=posixpath.basename(holder) if held.is_file else below,
                )
                mounts.append(made)
        settings = replace(
            container.container, project_files=tuple(files), volume_fills=tuple(fills)
        )
        return replace(container, mounts=tuple(mounts), container=settings)

    def _is_sent(self, use: Use) -> bool:
        return use.local in self._decision.sent and not self._decision.keeps_bind(use)

    def _target(self, key: str) -> str:
        self._keys.update(filter(None, [key]))
        return key and TARGETS + key

    def _data_in(self, use: Use, container: Service) -> Iterator[tuple[str, str]]:
        """Yield the paths with data that a mount shows, each with its target."""
        decision, outer = self._decision, normal_path(use.mount.target)
        if decision.holder_of(use.local):
            yield use.local, use.mount.target
        targets = [normal_path(one.target) for one in container.mounts]
        covering = [one for one in targets if one != outer and is_within(one, outer)]
        for inner in decision.below(use.local):
            target = posixpath.join(outer, posixpath.relpath(inner, use.local))
            above = decision.holder_of(posixpath.dirname(inner))
            if above or self._is_sent(use):
                around = decision.data.get(above)
            else:
                above, around = use.local, OnHost(use.local)
            held = decision.data[inner]
            is_there = (
                isinstance(around, OnHost)
                and isinstance(held, OnHost)
                and held.source == around.source + inner.removeprefix(above)
            )
            if not is_there and not any(is_within(target, one) for one in covering):
                yield inner, target

    def _bind(self, use: Use, held: OnHost, below: str, target: str) -> Mount:
        """Return a bind mount, and hold the service on its node unless it runs so already."""
        source = posixpath.join(held.source, below) if below else held.source
        binds = self._decision.facts.binds
        running = [
            one for one in binds if (one.service, one.source) == (self._service.name, source)
        ]
        is_unchanged = any(
            one.is_written == use.is_written and one.has_replicas >= has_replicas(self._service)
            for one in running
        )
        first = next((one.held_on for one in running if one.held_on), "")
        if held.node_id and (first or not is_unchanged):
            self._held[source] = first or held.node_id
        if use.mount.type == "volume":
            return Mount(type="bind", source=source, target=target, read_only=use.mount.read_only)
        is_as_written = source == use.local
        return replace(
            use.mount, source=use.mount.source if is_as_written else source, target=target
        )
