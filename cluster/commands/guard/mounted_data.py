"""Says which files a service finds at a path in its container, and whether they are written data.

The parts of the guard that are about data compare services by these answers.
"""

import posixpath
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from cluster.locality.databases import is_database_service
from cluster.locality.homes import homes_of, is_known_empty
from cluster.locality.left_volumes import is_left_on
from cluster.locality.paths import has_run, has_used, homes_of_path
from cluster.locality.storage import Storage
from cluster.model.nodes.node import Node
from cluster.model.services.container import Mount
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.volume_mounts import is_temporary, lasting_name, mounts_of, slots_of
from cluster.model.volumes.volume import UNWRITTEN, NodeVolume
from cluster.store.state import ClusterState
from stack.engine_api.extensions import VolumeFill
from stack.engine_api.host_paths import is_settings_file, is_within, may_hold_data, normal_path
from stack.engine_api.losses import Loss, LossKind, names_in_files
from stack.engine_api.project_files import shown_path

_MAX_SLOTS: Final = 32
"""So many replicas of a service are compared; the others have the same mounts."""


class Location(NamedTuple):
    """A directory or file within a volume, or on the host if `volume` is ""."""

    volume: str
    path: str


class Mounted(NamedTuple):
    """A named volume or a path of the host, as one replica mounts it at the normal `target`."""

    storage: Storage
    mount: Mount
    target: str

    @property
    def may_be_written(self) -> bool:
        """Whether the container may keep data there."""
        if self.mount.read_only or is_temporary(self.mount):
            return False
        name = self.storage.name
        return self.storage.kind != "path" or (may_hold_data(name) and not is_settings_file(name))

    @property
    def location(self) -> Location:
        """Where its files are. Volumes of one device have the same, whatever their names."""
        if self.storage.kind == "path":
            return Location("", self.storage.name)
        options = self.mount.volume_options
        subpath = options.subpath if options is not None else ""
        driver = options.driver_config if options is not None else None
        settings = (driver.options if driver is not None else None) or {}
        device = settings.get("device", "")
        if not device:
            return Location(self.storage.name, normal_path(subpath))
        server = "".join(one for one in settings.get("o", "").split(",") if one.startswith("addr="))
        if device.startswith("/") and not server:
            return Location("", normal_path(f"{device}/{subpath}"))
        return Location(server + device, normal_path(subpath))


def compared_slots(service: Service) -> Sequence[int]:
    """Return the slots of a service whose storage may differ."""
    return slots_of(service)[:_MAX_SLOTS]


def mounted_in(service: Service, slot: int = 1) -> list[Mounted]:
    """Return the named volumes and the paths that a replica mounts."""
    spec = service.spec
    found = []
    for mount in mounts_of(spec.task_template):
        if not mount.source or mount.type not in {"bind", "volume"}:
            continue
        lasting = lasting_name(
            mount.source,
            slot=slot,
            service_id=service.id,
            service_name=spec.name,
            labels=spec.labels,
        )
        if lasting is None:  # each node or task has its own
            continue
        storage = Storage("volume", lasting.name)
        if mount.type == "bind":
            storage = Storage("path", normal_path(lasting.name), stack_of(spec.labels))
        found.append(Mounted(storage, mount, normal_path(mount.target)))
    return found


def mount_over(mounts: Sequence[Mounted], path: str) -> Mounted | None:
    """Return the mount that has a normal path of the container."""
    above = (one for one in mounts if is_within(path, one.target))
    return max(above, key=lambda one: len(one.target), default=None)


def location_of(mounts: Sequence[Mounted], path: str) -> Location | None:
    """Return where the files at a normal path of the container are; None if no mount has them."""
    mounted = mount_over(mounts, path)
    if mounted is None:
        return None
    volume, top = mounted.location
    return Location(volume, normal_path(f"{top}/{posixpath.relpath(path, mounted.target)}"))


def has_written_data(state: ClusterState, service: Service, mounted: Mounted) -> bool:
    """Whether a service may have written to one of its mounts; what is not known counts as data."""
    if not mounted.may_be_written:
        return False
    if mounted.storage.kind == "path":
        return _has_run_with(state, service, mounted.storage)
    name = mounted.storage.name
    # A database such as Redis may have its data in memory, and write it only when it stops.
    if is_known_empty(state, name) and not is_database_service(state, service.spec):
        return False
    home = homes_of(state).get(name)
    if home is not None:
        node = state.node(home.node_id)
        is_reported = node is not None and node.volumes is not None and node.has_volume(name)
        if not is_reported and (home.content or node is None or node.status.state != "ready"):
            return home.content not in UNWRITTEN
    return any(nodes_with_data(state, name))


def nodes_with_data(state: ClusterState, name: str) -> Iterator[Node]:
    """Yield the nodes on which containers may have written to a volume, except for old copies."""
    home = homes_of(state).get(name)
    for node in state.nodes:
        if not any(one.name == name and is_written(one) for one in node.volumes or ()):
            continue
        is_left = state.cluster is not None and is_left_on(state.cluster, name, node)
        if not is_left and (home is None or node.id not in home.former_nodes):
            yield node


def is_written(volume: NodeVolume) -> bool:
    """Whether a node's volume may have more than the files of a project or an image."""
    return volume.content not in UNWRITTEN


def loss_of(kind: LossKind, service: Service, storage: Storage, text: str) -> Loss:
    """Return a loss that is named after the storage of a service, as its files call that."""
    keys = names_in_files(stack_of(service.spec.labels), storage.name)
    if path := project_path(service, storage):
        return Loss(kind, shown_path(path), text, (path, storage.name))
    return Loss(kind, storage.name, text, keys)


def project_path(service: Service, storage: Storage) -> str:
    """Return the path of the project for which a service's volume stands; "" for other storage."""
    return next((fill.path for fill in fills_of(service) if fill.volume == storage.name), "")


def fills_of(service: Service) -> tuple[VolumeFill, ...]:
    """Return the volumes of a service that stand for paths of the project."""
    return extensions_of(service.spec.task_template).container.volume_fills


def image_name(spec: ServiceSpec) -> str:
    """Return the image without its tag and digest, which may change together with the name."""
    directory, slash, name = spec.image.partition("@")[0].rpartition("/")
    return directory + slash + name.partition(":")[0]


def program_of(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the first word of a service's command, which tells a worker from its web server."""
    container = spec.task_template.container
    return (*container.command, *container.args)[:1]


def _has_run_with(state: ClusterState, service: Service, path: Storage) -> bool:
    """Whether a container may have run with a path; nodes do not report what is in one."""
    if any(home.is_used for home in homes_of_path(state, path)):
        return True
    if tasks := state.tasks_of_service(service.id):
        return any(has_run(task) and has_used(task, path) for task in tasks)
    is_removed = state.service(service.id) is None
    has_no_home = service.spec.is_global or service.spec.replicas_when_started > 1
    return has_no_home or not is_removed
