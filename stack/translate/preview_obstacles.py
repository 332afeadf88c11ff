"""Finds what a preview would share with other stacks, and `stack.translate.preview` cannot change.

The managers have their own guard, `cluster.features.previews.admission`. Finding the obstacles here
names their lines before anything is built.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from stack.compose.tree import Mapping, Mark, Node, Scalar
from stack.compose.types import Compose, Mount, Service, Volume
from stack.engine_api.node_access import has_sockets, node_access
from stack.translate.braces import is_template
from stack.translate.preview import Changes

_FILE_KINDS: Final = ("secrets", "configs")
_IN_A_FILE: Final = "in a second compose file for previews"


class Obstacle(NamedTuple):
    """A setting that a preview cannot have, and what to do about it."""

    mark: Mark
    path: str
    problem: str
    way_out: str
    is_in_a_file: bool = True  # the way out is a setting, and no option of the command

    @property
    def message(self) -> str:
        """What is wrong, without the place."""
        return f"a preview would share {self.problem}"

    @property
    def advice(self) -> str:
        """The way out, and where to take it."""
        return f"{self.way_out} {_IN_A_FILE}" if self.is_in_a_file else self.way_out

    def __str__(self) -> str:
        return f"{self.mark}: {self.path}: {self.message}: {self.advice}"


def obstacles(compose: Compose, root: Mapping) -> list[Obstacle]:
    """Return the obstacles of a project that `separated` has rewritten; `root` is its tree."""
    found: list[Obstacle] = []
    mounted: set[str] = set()
    for service in compose.services:
        node = root.below("services").below(service.name)
        path = f"services.{service.name}"
        found += _of_container(service, node, path)
        steps = zip(service.pre_start, node.items_at("pre_start"), strict=True)
        for number, (step, step_node) in enumerate(steps):
            found += _of_container(step.container, step_node, f"{path}.pre_start[{number}]")
        for container in (service, *(step.container for step in service.pre_start)):
            mounted.update(mount.source for mount in container.mounts if mount.type != "bind")
    volumes = {key: volume for key, volume in compose.volumes.items() if key in mounted}
    declared = {
        "volumes": volumes,
        "networks": compose.networks,
        "secrets": compose.secrets,
        "configs": compose.configs,
    }
    for kind, objects in declared.items():
        for key, one in objects.items():
            node = root.below(kind).below(key)
            if one.external:
                problem = f"the external {kind.removesuffix('s')} {one.name or key}"
                way_out = "give it external: false"
                if kind in _FILE_KINDS:
                    way_out += " and a file"
                found.append(_at(node, f"{kind}.{key}", "external", problem, way_out))
            elif kind in _FILE_KINDS and one.driver:
                problem = f"what the driver {one.driver} keeps"
                way_out = "replace it with !override and a file"
                found.append(_at(node, f"{kind}.{key}", "driver", problem, way_out))
    for key, volume in volumes.items():
        if not volume.external and _has_outside_storage(volume):
            setting = "driver_opts" if volume.driver_opts else "driver"
            problem = "the storage behind this volume"
            node = root.below("volumes").below(key)
            way_out = f"write {key}: !override {{}}"
            found.append(_at(node, f"volumes.{key}", setting, problem, way_out))
    return found


def note_access(compose: Compose, changes: Changes) -> None:
    """Record what a preview may use of the nodes although other stacks may use it too."""
    for service in compose.services:
        for container in (service, *(step.container for step in service.pre_start)):
            for mount in container.mounts:
                if mount.type == "bind" and not is_sent(mount):
                    changes.add("read access on the nodes to", mount.source)
            if container.container.device_requests:
                changes.add("the same GPUs as other stacks for", service.name)


def _at(node: Node, path: str, key: str, problem: str, way_out: str) -> Obstacle:
    value = node.get(key) or node
    return Obstacle(value.mark, f"{path}.{key}", problem, way_out)


def _of_container(container: Service, node: Node, path: str) -> Iterator[Obstacle]:
    """Yield the obstacles that `node` has itself; a step inherits others from its service."""
    if node.text_at("network_mode") in {"host", "bridge", "default"}:
        way_out = "write network_mode: !reset null"
        yield _at(node, path, "network_mode", "the node's network", way_out)
    for access in node_access(container.container):
        if node.get(access.key) is not None:
            yield _at(node, path, access.key, access.shared, f"write {access.key}: {access.off}")
    mounts = {mount.target: mount for mount in container.mounts}
    for number, item in enumerate(node.items_at("volumes")):
        mount = mounts.get(item.text_at("target"))
        if mount is not None and _is_shared(mount):
            source = item.get("source")
            mark = source.mark if isinstance(source, Scalar) else item.mark
            way_out = f"mount a named volume at {mount.target}"
            yield Obstacle(
                mark, f"{path}.volumes[{number}]", f"{mount.source} on the node", way_out
            )


def _is_shared(mount: Mount) -> bool:
    """Whether containers can change something on the node through a mount."""
    if mount.type != "bind" or is_sent(mount):
        return False
    return not mount.read_only or has_sockets(mount.source)


def is_sent(mount: Mount) -> bool:
    """Whether a bind mount is a path of the project, of which the stack gets a copy."""
    path = mount.project
    if path is None or path.is_on_hosts or mount.is_same_on_all_nodes or is_template(path.source):
        return False
    return path.is_relative or path.is_on_hosts is False


def _has_outside_storage(volume: Volume) -> bool:
    """Whether a volume's data is on a device or server, or with a driver, whatever its name is."""
    if volume.project is not None:  # its device is a path of the project
        return False
    options = volume.driver_opts or {}
    is_local = volume.driver in {"", "local"}
    return not is_local or (bool(options) and options.get("type") != "tmpfs")
