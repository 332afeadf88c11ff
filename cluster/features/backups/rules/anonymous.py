"""Finds the anonymous volumes that are backed up together with a service's named volumes.

They get the same policy as the named ones, except below the mount of a volume that is backed up as
a dump. The dump stands for everything there, so such a volume gets no backup, and begins empty when
the dump is restored. Otherwise the server would read the dump into the data that it was made of.
"""

import functools
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from cluster.locality.storage import Storage, StorageGroup, StorageMap, storage_map, uses_of
from cluster.model.nodes.node import Node
from cluster.model.services.container import Mount
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.volumes.volume import NodeVolume
from cluster.store.state import ClusterState
from cluster.store.table import Table
from stack.engine_api.anonymous_volumes import (
    SERVICE_LABEL,
    UNADOPTED_LABEL,
    anonymous_labels,
    is_anonymous,
)
from stack.engine_api.host_paths import is_within, normal_path


class AnonymousVolume(NamedTuple):
    """An anonymous volume of a slot to which a container has written."""

    name: str
    service: Service
    slot: int
    target: str
    above: str  # the named volume that is mounted nearest above it, if any

    @property
    def labels(self) -> dict[str, str]:
        """The labels with which a task would create the volume."""
        spec = self.service.spec
        return anonymous_labels(stack_of(spec.labels), spec.name, self.slot, self.target)


def anonymous_of(service: Service, slot: int) -> Iterator[AnonymousVolume]:
    """Yield the anonymous volumes of a slot."""
    uses = [use for use in uses_of(service, slot) if not use.is_of_step]
    named = {use.mount.target: use for use in uses if not use.is_anonymous}
    named_mounts = [use.mount for use in named.values()]
    for use in uses:
        if not use.is_anonymous:
            continue
        above = mount_above(named_mounts, use.mount.target)
        name_above = named[above.target].storage.name if above is not None else ""
        yield AnonymousVolume(use.storage.name, service, slot, use.mount.target, name_above)


def mount_above(mounts: Iterable[Mount], target: str) -> Mount | None:
    """Return the mount in which a path of a container lies; not one at that path itself."""
    path = normal_path(target)
    by_path = {normal_path(mount.target): mount for mount in mounts}
    above = [parent for parent in by_path if parent != path and is_within(path, parent)]
    return by_path[max(above, key=len)] if above else None


def anonymous_in(storages: StorageMap, group: StorageGroup) -> dict[str, AnonymousVolume]:
    """Return the anonymous volumes of a group by name."""
    found = {}
    for service in group.services:
        for slot in storages.slots_of(service):
            for volume in anonymous_of(service, slot):
                if Storage("volume", volume.name) in group.storage:
                    found[volume.name] = volume
    return found


def anonymous_with(state: ClusterState, name: str) -> dict[str, AnonymousVolume]:
    """Return the anonymous volumes in the group of a volume by name."""
    storages = storage_map(state)
    return anonymous_in(storages, storages.group_of(Storage("volume", name)))


def reported_anonymous(
    state: ClusterState, service: Service
) -> Collection[tuple[Node, NodeVolume]]:
    """Return the anonymous volumes of a service that may have data, as their nodes report them."""
    return _reported(state.nodes).get(service.spec.name, ())


@functools.lru_cache(maxsize=2)
def unadopted_volumes(nodes: Table[Node]) -> frozenset[str]:
    """Return the anonymous volumes whose data is still in one of the engine's own.

    No backup can read their data before their task is replaced.
    """
    reported = (volume for found in _reported(nodes).values() for _, volume in found)
    return frozenset(volume.name for volume in reported if UNADOPTED_LABEL in volume.labels)


@functools.lru_cache(maxsize=2)
def _reported(nodes: Table[Node]) -> dict[str, list[tuple[Node, NodeVolume]]]:
    """Return the anonymous volumes that may have data, by the name of their service."""
    found: dict[str, list[tuple[Node, NodeVolume]]] = {}
    for node in nodes:
        for volume in node.volumes or ():
            if is_anonymous(volume.name, volume.labels) and not holds_no_data(volume):
                found.setdefault(volume.labels[SERVICE_LABEL], []).append((node, volume))
    return found


def holds_no_data(volume: NodeVolume) -> bool:
    """Whether a node has seen that no container has left anything in a volume."""
    return volume.content in {"given", "empty"}
