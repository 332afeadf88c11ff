"""Finds the mounts of a project's own paths, and tells where their services can run."""

import posixpath
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from stack.compose.types import Compose, Mount, ProjectPath, Service
from stack.engine_api.backup_policy import BackupPolicy
from stack.translate.braces import is_template


class Use(NamedTuple):
    """A mount of a path of the project, by a service or one of its ``pre_start`` steps.

    Without `is_enabled`, the service belongs to a profile that is not deployed. Its mount still
    counts in the decision what the path becomes.
    """

    service: Service
    mount: Mount
    path: ProjectPath
    is_enabled: bool = True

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
        return bool(self.path.role) or self.path.policy not in (
            BackupPolicy(),
            BackupPolicy(offsite=False),
        )

    @property
    def is_data(self) -> bool:
        """Whether this mount keeps the path from being sent read-only, for all services."""
        return self.is_written or self.wants_volume

    @property
    def is_propagated(self) -> bool:
        """Whether file systems that are mounted below it pass between host and container."""
        return self.mount.propagation not in {"", "private", "rprivate"}

    @property
    def place(self) -> tuple[str, str]:
        """The service's name and the target."""
        return self.service.name, self.mount.target

    @property
    def is_on_hosts(self) -> bool:
        """Whether the compose file says that the path exists on the nodes."""
        is_declared = bool(self.path.is_on_hosts) or self.mount.is_same_on_all_nodes
        return is_declared or is_template(self.local)


def uses_in(compose: Compose) -> Iterator[Use]:
    """Yield the mounts of project paths, including volumes whose ``device`` is such a path."""
    for service in compose.services:
        yield from _uses_by(compose, service)
    for service in compose.of_other_profiles:
        yield from (one._replace(is_enabled=False) for one in _uses_by(compose, service))


def _uses_by(compose: Compose, service: Service) -> Iterator[Use]:
    for container in containers_of(service):
        for mount in container.mounts:
            volume = compose.volumes.get(mount.source) if mount.type == "volume" else None
            if path := mount.project:
                yield Use(service, mount, path)
            elif volume and volume.project:
                path = volume.project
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
    most = service.deploy.placement.max_replicas_per_node
    tasks = service.deploy.replicas or 1
    has_port = any(port.mode == "host" and port.published for port in service.ports)
    is_limited = 0 < most < tasks or (has_port and tasks > 1)
    return not service.deploy.mode.startswith("global") and not is_limited


def joined_with(compose: Compose, uses: Sequence[Use], first: list[Use]) -> list[Service]:
    """Return the services of the mounts `first`, and all that must run on the same node.

    Services must do so if they share a local volume or a written path, directly or through others.
    """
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
    for use in (one for one in uses if one.is_enabled):
        if use.local in written and fits_one_node(use.service):
            storage[use.service.name].add(use.local)
    names = list(dict.fromkeys(one.service.name for one in first if one.is_enabled))
    for name in names:  # the loop also visits the names that it appends
        names += [
            other for other in storage if other not in names and storage[name] & storage[other]
        ]
    return [one for one in compose.services if one.name in names]
