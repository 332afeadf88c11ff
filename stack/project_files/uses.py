"""Finds the mounts of a project's own paths, and defines what can become of such a path."""

from __future__ import annotations

import posixpath
from collections.abc import Iterator
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from stack.compose.tree import Mark
from stack.compose.types import Compose, Mount, ProjectPath, Service, Volume
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.project_files import Entry


class Use(NamedTuple):
    """A mount of a path of the project, by a service or one of its steps."""

    service: Service
    mount: Mount
    path: ProjectPath

    @property
    def local(self) -> str:
        """The absolute path on this machine."""
        return self.path.source

    @property
    def is_written(self) -> bool:
        """Whether the container may write to it."""
        return not self.mount.read_only

    @property
    def wants_volume(self) -> bool:
        """Whether the mount has keys that only a volume can follow."""
        return bool(self.path.role) or self.path.policy != BackupPolicy()

    @property
    def is_on_hosts(self) -> bool:
        """Whether the file says that the path is one of the nodes'."""
        return bool(self.path.is_on_hosts) or self.mount.is_same_on_all_nodes or "{{" in self.local


class Note(NamedTuple):
    """Something to say at a mount. Only what `is_news` is said by a deployment."""

    level: Literal["error", "warning", "note"]
    mark: Mark
    key: str
    text: str
    instead: str = ""
    is_news: bool = True

    def __str__(self) -> str:
        return f"{self.mark}: {self.key}: {self.text}" + f": {self.instead}" * bool(self.instead)


class OnHost(msgspec.Struct, frozen=True):
    """A path that is a bind mount of `source`; with a `node_id` its services are held there."""

    source: str
    node_id: str = ""


class InVolume(msgspec.Struct, frozen=True):
    """A path that is a volume, filled with `entries`, or with those of an existing `secret`."""

    volume: Volume
    is_file: bool
    entries: tuple[Entry, ...] = ()
    secret: str = ""
    is_large: bool = False  # its first fill does not go into an archive


def uses_in(compose: Compose) -> Iterator[Use]:
    """Yield the mounts of project paths, also those through a volume with such a device."""
    for service in compose.services:
        for container in containers_of(service):
            for mount in container.mounts:
                volume = compose.volumes.get(mount.source) if mount.type == "volume" else None
                if path := mount.project:
                    yield Use(service, mount, path)
                elif volume and (path := volume.project):
                    source = posixpath.normpath(posixpath.join(path.source, mount.subpath))
                    yield Use(service, mount, replace(path, source=source))


def containers_of(service: Service) -> tuple[Service, ...]:
    """Return a service, and the containers that run before its tasks."""
    return (service, *(step.container for step in service.pre_start))


def has_replicas(service: Service) -> bool:
    """Whether a service runs several tasks, other than one on each node."""
    return not service.deploy.mode.startswith("global") and (service.deploy.replicas or 1) > 1


def fits_one_node(service: Service) -> bool:
    """Whether all tasks of a service can run on the same node."""
    most, tasks = service.deploy.placement.max_replicas_per_node, service.deploy.replicas or 1
    has_port = any(port.mode == "host" and port.published for port in service.ports)
    is_limited = 0 < most < tasks or (has_port and tasks > 1)
    return not service.deploy.mode.startswith("global") and not is_limited


def joined_with(compose: Compose, uses: list[Use], first: list[Use]) -> list[Service]:
    """Return the services of `first`, and those that storage keeps on their node."""
    written = {one.local for one in uses if one.is_written}
    storage = {
        service.name: {
            mount.source
            for container in containers_of(service)
            for mount in container.mounts
            if mount.type == "volume" and mount.source and fits_one_node(service)
            if not compose.volumes[mount.source].driver_opts
        }
        for service in compose.services
    }
    for one in (one for one in uses if one.local in written and fits_one_node(one.service)):
        storage[one.service.name].add(one.local)
    names = list(dict.fromkeys(one.service.name for one in first))
    for name in names:  # grows
        names += [
            other for other in storage if other not in names and storage[name] & storage[other]
        ]
    return [one for one in compose.services if one.name in names]
