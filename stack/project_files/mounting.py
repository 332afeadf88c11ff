"""Applies a `Layout`: returns the project with volumes, secrets and settings for its paths.

Files reach the nodes as archives in secrets, which `stack.engine_api.project_files` describes. Each
read-only directory has an archive of its own, and the single files of a service share one. So an
edit replaces only the tasks that mount the edited path.

A `Use` is one mount of a path. A path is "sent" if it is only read, and "has data" if it is a
volume or a bind mount. A delivery is the archive that a service brings to such a volume.
"""

import posixpath
from collections.abc import Iterable, Iterator, Sequence

import msgspec
from msgspec.structs import replace

from stack.compose.types import Compose, FileObject, FileReference, Mount, Service
from stack.engine_api.extensions import ProjectFile, VolumeFill
from stack.engine_api.host_paths import held_paths_labels, is_within, normal_path
from stack.engine_api.project_files import ARCHIVE_LABEL, MOST_BYTES, TARGETS, pack
from stack.engine_api.wording import BINARY, format_size
from stack.project_files.content import Content
from stack.project_files.layout import IF_ON_HOSTS, Delivery, InVolume, Layout, OnHost
from stack.project_files.names import EMPTY, archive_key, secret_name
from stack.project_files.uses import Use, containers_of, has_replicas


def mounted(layout: Layout) -> Compose:
    """Return the project as it is deployed; too many files add an error to the layout."""
    compose = layout.compose
    archives = _Archives(layout)
    services = tuple(_Mounts(layout, archives, one).service() for one in compose.services)
    held = (one for _, one in layout.volumes())
    sizes = {key: len(one.content or b"") for key, one in archives.secrets.items()}
    if sum(sizes.values()) > MOST_BYTES:
        use = archives.uses[max(sizes, key=sizes.__getitem__)]
        text = f"the mounted files of a stack may have {MOST_BYTES >> 20} MiB together, and these"
        text += f" have {format_size(sum(sizes.values()), BINARY)}, most of it here"
        layout.say("error", use, text, f"copy it into the image; {IF_ON_HOSTS}")
    return replace(
        compose,
        services=services,
        volumes={**compose.volumes, **{one.volume.key: one.volume for one in held}},
        secrets={**compose.secrets, **archives.secrets},
    )


def archive_bytes(layout: Layout) -> int:
    """Return the size of the archives that a deployment of the layout has so far."""
    archives = _Archives(layout)
    for service in layout.compose.services:
        _Mounts(layout, archives, service).service()
    return sum(len(one.content or b"") for one in archives.secrets.values())


def data_in(layout: Layout, use: Use, container: Service) -> Iterator[tuple[str, str]]:
    """Yield the paths with data that a mount shows, each with its target in the container.

    An inner path is left out if the bind mount around it shows the same directory already, or
    if another mount of the container covers its target.
    """
    outer = normal_path(use.mount.target)
    if layout.holder_of(use.local):
        yield use.local, use.mount.target
    inner_paths = layout.below(use.local)
    if not inner_paths:
        return
    targets = [normal_path(one.target) for one in container.mounts]
    covering = [one for one in targets if one != outer and is_within(one, outer)]
    for inner in inner_paths:
        target = posixpath.join(outer, posixpath.relpath(inner, use.local))
        above = layout.holder_of(posixpath.dirname(inner))
        kept = None if _is_sent(layout, use) else OnHost(use.local)
        around = layout.data.get(above, kept)
        held = layout.data[inner]
        there = around.name + inner.removeprefix(above or use.local) if around else ""
        is_there = isinstance(held, OnHost) and held.name == there
        if not is_there and not any(is_within(target, one) for one in covering):
            yield inner, target


def _is_sent(layout: Layout, use: Use) -> bool:
    return use.local in layout.sent and not layout.keeps_bind(use)


class _Archives:
    """Collects, by key, the secrets with the project's files and the first mount of each."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self.secrets: dict[str, FileObject] = {}
        self.uses: dict[str, Use] = {}

    def of_sent(self, use: Use, paths: Sequence[str]) -> FileReference:
        """Add the archive of some read-only paths, and return a service's reference to it."""
        layout = self._layout
        is_empty = all(Content(entries=layout.sent[one]).is_empty for one in paths)
        names = tuple(map(layout.relative, paths))
        key = archive_key(EMPTY if is_empty else "files-", names)
        if key not in self.secrets:
            trees = (layout.with_mount_points(one, layout.sent[one]) for one in paths)
            self._add(use, Delivery(key, pack(one for tree in trees for one in tree)), names)
        return FileReference(source=key, target=TARGETS + key)

    def of_delivery(self, use: Use, delivery: Delivery, path: str) -> FileReference:
        """Add the archive that a service brings to the volume of a path."""
        source = delivery.key
        if delivery.secret:  # services may run with different versions under one key
            source = f"running-{delivery.secret}"
            self.secrets[source] = FileObject(key=source, name=delivery.secret, external=True)
        else:
            self._add(use, delivery, [path])
        return FileReference(source=source, target=TARGETS + delivery.key)

    def _add(self, use: Use, delivery: Delivery, paths: Iterable[str]) -> None:
        key = delivery.key
        labels = {ARCHIVE_LABEL: msgspec.json.encode(sorted(paths)).decode(), **delivery.labels}
        name = secret_name(self._layout.compose.name, key)
        self.secrets[key] = FileObject(key=key, name=name, labels=labels, content=delivery.content)
        self.uses.setdefault(key, use)


class _Mounts:
    """Rewrites the mounts of a service and its ``pre_start`` steps, which share its secrets."""

    def __init__(self, layout: Layout, archives: _Archives, service: Service) -> None:
        self._layout = layout
        self._archives = archives
        self._service = service
        self._uses = {id(one.mount): one for one in layout.uses if one.service is service}
        self._secrets: dict[str, FileReference] = {}  # by target
        self._held: dict[str, str] = {}  # node IDs by the bind sources that tie the service there
        sent = {one.local for one in self._uses.values() if _is_sent(layout, one)}
        self._files = sorted(one for one in sent if self._is_file(one))

    def service(self) -> Service:
        service = self._service
        own, *steps = map(self._container, containers_of(service))
        secrets = (self._secrets[target] for target in sorted(self._secrets))
        labels = {**service.deploy.labels, **held_paths_labels(self._held)}
        pairs = zip(service.pre_start, steps, strict=True)
        return replace(
            own,
            pre_start=tuple(replace(step, container=container) for step, container in pairs),
            secrets=(*service.secrets, *secrets),
            deploy=replace(service.deploy, labels=labels),
        )

    def _container(self, container: Service) -> Service:
        """Return a container with archives, volumes or bind mounts for the project's paths."""
        layout = self._layout
        mounts: list[Mount] = []
        files: list[ProjectFile] = []
        fills: dict[VolumeFill, None] = {}
        archives: dict[str, str] = {}
        for mount in container.mounts:
            use = self._uses.get(id(mount))
            if use is not None and _is_sent(layout, use):
                paths = self._files if self._is_file(use.local) else [use.local]
                if paths[0] not in archives:
                    archives[paths[0]] = self._attach_secret(self._archives.of_sent(use, paths))
                archive = archives[paths[0]]
                path = layout.relative(use.local)
                files.append(ProjectFile(archive=archive, path=path, target=mount.target))
            elif use is None or not layout.holder_of(use.local):
                mounts.append(mount)
            for local, target in data_in(layout, use, container) if use else ():
                assert use is not None
                holder = layout.holder_of(local)
                held = layout.data[holder]
                below = local.removeprefix(holder).lstrip("/")
                if isinstance(held, OnHost):
                    mounts.append(self._bind(use, held, below, target))
                    continue
                path = layout.relative(holder)
                archive = self._attach_delivery(use, held, path)
                fills[VolumeFill(volume=held.name, path=path, archive=archive)] = None
                made = Mount(
                    type="volume",
                    source=held.volume.key,
                    target=target,
                    read_only=mount.read_only,
                    nocopy=mount.type == "bind" or mount.nocopy or bool(archive),
                    subpath=posixpath.basename(holder) if held.is_file else below,
                )
                mounts.append(made)
        settings = replace(
            container.container, project_files=tuple(files), volume_fills=tuple(fills)
        )
        return replace(container, mounts=tuple(mounts), container=settings)

    def _is_file(self, sent_path: str) -> bool:
        return self._layout.sent[sent_path][0].kind == "file"

    def _attach_delivery(self, use: Use, held: InVolume, path: str) -> str:
        """Give the service the archive that it brings to a volume; return its target, or ""."""
        delivery = self._layout.deliveries.get((self._service.name, held.name))
        return (
            self._attach_secret(self._archives.of_delivery(use, delivery, path)) if delivery else ""
        )

    def _attach_secret(self, secret: FileReference) -> str:
        """Add a secret to the service, and return its target."""
        self._secrets[secret.target] = secret
        return secret.target

    def _bind(self, use: Use, held: OnHost, below: str, target: str) -> Mount:
        """Return a bind mount, and note in `_held` the node on which the service must stay.

        A service that already runs with the same mount and is tied to no node is not tied to one
        now.
        """
        source = posixpath.join(held.name, below) if below else held.name
        binds = (one for one in self._layout.facts.binds if one.service == self._service.name)
        running = [one for one in binds if one.source == source]
        is_unchanged = any(
            one.is_written == use.is_written
            and (one.replicas > 1 or not has_replicas(self._service))
            for one in running
        )
        first = next((one.held_on for one in running if one.held_on), "")
        if held.node_id and (first or not is_unchanged):
            self._held[source] = first or held.node_id
        if use.mount.type == "volume":
            return Mount(type="bind", source=source, target=target, read_only=use.mount.read_only)
        written = use.mount.source if source == use.local else source
        return replace(use.mount, source=written, target=target)
