"""Decides where a task may run, from all the storage that it needs and that of its group.

A task's own data decides first: `places` finds that of volumes, and `paths` that of bind mounts.
Where that leaves a choice, the task goes where its whole group can run: to the node that has other
storage of the group, within the constraints of all its services. A group that no node suits as a
whole restricts nothing, so services that ran apart before go on.
"""

from __future__ import annotations

from collections.abc import Iterator

from cluster.errors import InvalidArgument
from cluster.locality.paths import (
    homes_of_path,
    is_on_network,
    nodes_of_path,
    other_users,
    place_of_path,
)
from cluster.locality.place import Place, common_place, condition_of
from cluster.locality.places import VolumePlaces
from cluster.locality.storage import Storage, StorageGroup, storage_map
from cluster.model.constraint import node_fits
from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.model.placement import Placement
from cluster.model.service import Service
from cluster.model.task import Task
from cluster.model.units import Timestamp
from cluster.model.volume_mounts import mounts_of
from cluster.store.state import ClusterState

_NAMED = 5


class TaskPlaces:
    """The places of all storage in one state, with the tasks that are being placed."""

    def __init__(self, state: ClusterState, now: Timestamp) -> None:
        """Read `state` when needed; `now` decides how times are written."""
        self.volumes = VolumePlaces(state, now)
        self._state = state
        self._now = now
        self._placed: dict[Storage, NodeId] = {}

    def needs_of(self, task: Task) -> list[Storage]:
        """Return the storage that must be on the node of a task, sorted."""
        if not mounts_of(task.spec):
            return []
        needs = storage_map(self._state).needs_of_task(task, self._state.service(task.service_id))
        volumes = self.volumes.bound_volumes(task)
        return sorted(one for one in needs if one.kind != "volume" or one.name in volumes)

    def group_of(self, task: Task) -> StorageGroup | None:
        """Return the group of a task, if that has other services."""
        groups = (storage_map(self._state).group_of(one) for one in self.needs_of(task))
        return next((group for group in groups if len(group.services) > 1), None)

    def note(self, task: Task) -> None:
        """Bind the storage of a task that was just placed to its node."""
        self.volumes.note(task)
        for storage in self.needs_of(task):
            if not (storage.kind == "path" and is_on_network(self._state, task.node_id, storage)):
                self._placed[storage] = task.node_id

    def place_of(self, task: Task) -> Place:
        """Return where a task may run, unless `VolumePlaces.hold_on` says that it must wait."""
        paths = [one for one in self.needs_of(task) if one.kind == "path"]
        own = common_place(
            (
                self.volumes.place_of(task),
                *(place_of_path(self._state, one, task, self._now) for one in paths),
            ),
            "bring them together with `stack volume move`, or copy the path and name its node"
            " with `stack volume use PATH NODE`",
        )
        group = self.group_of(task)
        if own.refusal or len(own.nodes) == 1 or group is None:
            return own
        return self._in_group(group, task, own)

    def is_misplaced(self, task: Task) -> bool:
        """Whether a task runs on another node than the recorded one of its data.

        That happens when a service with several replicas is scaled back to one.
        """
        for storage in self.needs_of(task):
            if storage.kind == "volume":
                home = self.volumes.recorded_home(storage.name)
                if home is not None and home.node_id != task.node_id and home.hold is None:
                    return True
            elif storage.kind == "path":
                nodes = nodes_of_path(self._state, storage, task)
                if nodes and task.node_id not in nodes:
                    return True
        return False

    def _in_group(self, group: StorageGroup, task: Task, own: Place) -> Place:
        nodes = [node for node in self._state.nodes if not own.nodes or node.id in own.nodes]
        nodes = [node for node in nodes if all(_suits(one, node) for one in group.services)]
        for storage in sorted(group.storage):
            if having := set(self._nodes_of(storage, task)):
                nodes = [node for node in nodes if node.id in having]
        if not nodes or len(nodes) == len(self._state.nodes):
            return own
        others = [one.spec.name for one in group.services if one.id != task.service_id]
        reason = f"it shares storage with {', '.join(others[:_NAMED])}"
        if len(nodes) == 1:
            reason += f" on {nodes[0].shown_name}"
            if not nodes[0].accepts_tasks:
                return Place(refusal=f"{reason}, which {condition_of(nodes[0], self._now)}")
        return Place(nodes=frozenset(node.id for node in nodes), reason=reason)

    def _nodes_of(self, storage: Storage, task: Task) -> Iterator[NodeId]:
        """Yield the nodes that have some storage; none if it may be made anywhere."""
        state = self._state
        if storage in self._placed:
            yield self._placed[storage]
        elif storage.kind == "volume":
            yield from self.volumes.nodes_with_data(storage.name)
        elif storage.kind == "path":
            homes = homes_of_path(state, storage)
            yield from (h.node_id for h in homes if not is_on_network(state, h.node_id, storage))
        else:
            for user in other_users(state, storage, state.service(task.service_id)):
                if (node := state.node(user.node_id)) is not None and node.keeps_tasks:
                    yield node.id


def _suits(service: Service, node: Node) -> bool:
    try:
        return node_fits((service.spec.task_template.placement or Placement()).constraints, node)
    except InvalidArgument:  # its own tasks say so
        return True
