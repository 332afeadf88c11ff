"""Decides where a task may run, from all the storage that it needs and that of its group.

A task's own data decides first: `places` finds that of volumes, and `paths` that of bind mounts.
Where that leaves a choice, the task goes where its whole group can run: to the node that has other
storage of the group, within the constraints of all its services. A group that no node suits as a
whole restricts nothing, so services that ran apart before go on.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property
from shlex import quote

from msgspec.structs import replace

from cluster.locality.paths import (
    binds,
    homes_of_path,
    is_on_network,
    nodes_of_path,
    other_users,
    place_of_path,
)
from cluster.locality.place import Place, common_place, condition_of
from cluster.locality.places import VolumePlaces, suits
from cluster.locality.storage import Storage, StorageGroup, StorageMap, storage_map
from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.model.task import Task
from cluster.model.units import Timestamp
from cluster.model.volume_mounts import all_mounts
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
        self._suited: dict[frozenset[Storage], list[Node]] = {}  # by group

    @cached_property
    def storages(self) -> StorageMap:
        """The storage of all services."""
        return storage_map(self._state)

    def needs_of(self, task: Task) -> list[Storage]:
        """Return the storage that must be on the node of a task, sorted."""
        state, service = self._state, self._state.service(task.service_id)
        if service is None or not all_mounts(task.spec):
            return []
        needs = self.storages.needs_of_task(task, service)
        return sorted(one for one in needs if one.kind != "path" or binds(state, one, service))

    def group_of(self, task: Task) -> StorageGroup | None:
        """Return the group of a task, if that has other services."""
        groups = (self.storages.group_of(one) for one in self.needs_of(task))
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
        if paths and own.nodes:
            way_out = f"`stack volume use {quote(paths[0].name)} NODE` names another node"
            own = replace(own, reason=f"{own.reason}: {way_out}")
        group = self.group_of(task) if not own.refusal and len(own.nodes) != 1 else None
        return own if group is None else self._in_group(group, task, own)

    def is_misplaced(self, task: Task) -> bool:
        """Whether a task runs on another node than the recorded one of its data.

        That happens when a service with several replicas is scaled back to one. So is a task that
        must follow another service, with which it has nothing but temporary storage.
        """
        service = self._state.service(task.service_id)
        if service is None or not service.follows_storage:
            return False
        for storage in self.needs_of(task):
            if storage.kind == "volume":
                home = self.volumes.recorded_home(storage.name)
                if home is not None and home.node_id != task.node_id and home.hold is None:
                    return True
            elif storage.kind == "path":
                nodes = nodes_of_path(self._state, storage, task)
                if nodes and task.node_id not in nodes:
                    return True
            elif self._must_follow(task, self.storages.group_of(storage)):
                return True
        return False

    def _must_follow(self, task: Task, group: StorageGroup) -> bool:
        """Whether a group without data cannot stay on the node of a task, but can use another."""
        if any(storage.kind != "temporary" for storage in group.storage):
            return False
        nodes = self._nodes_for(group)
        return all(one.id != task.node_id for one in nodes) and any(n.accepts_tasks for n in nodes)

    def _nodes_for(self, group: StorageGroup) -> list[Node]:
        """Return the nodes that meet the constraints of all services of a group."""
        if group.storage not in self._suited:
            specs = [one.spec.task_template for one in group.services]
            nodes = (node for node in self._state.nodes if all(suits(s, node) for s in specs))
            self._suited[group.storage] = list(nodes)
        return self._suited[group.storage]

    def _in_group(self, group: StorageGroup, task: Task, own: Place) -> Place:
        nodes = [node for node in self._nodes_for(group) if not own.nodes or node.id in own.nodes]
        for storage in sorted(group.storage, key=lambda one: (one.kind == "temporary", one)):
            having = set(self._nodes_of(storage, task))
            there = [node for node in nodes if node.id in having]
            if there or (having and storage.kind != "temporary"):
                nodes = there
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
