"""Decides where a task may run, from all the storage that it needs and that of its group.

A group is the storage that must be on one node, with the services that need it (`storage`).

A task's own data decides first: `places` finds that of volumes, and `paths` that of bind mounts.
Where that leaves a choice, the task goes where its whole group can run: to the node that has other
storage of the group, within the constraints of all its services. A group that no node suits as a
whole restricts nothing, so services that ran apart before go on. The volumes that `renewal` makes
anew do not count.
"""

from collections import defaultdict
from collections.abc import Collection
from functools import cached_property
from itertools import islice
from shlex import quote

from msgspec.structs import replace

from cluster.locality.paths import (
    binds,
    homes_of_path,
    is_on_network,
    nodes_of_path,
    place_of_path,
)
from cluster.locality.place import AllowedNodes, common_place, condition_of
from cluster.locality.places import VolumePlaces, suits
from cluster.locality.renewal import Renewal, renewal_of
from cluster.locality.restored import has_begun_in_doubt
from cluster.locality.storage import Storage, StorageGroup, StorageMap, storage_map, uses_of
from cluster.model.ids import NodeId, ServiceId
from cluster.model.nodes.node import Node
from cluster.model.tasks.anonymous_volumes import anonymous_mounts_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import all_mounts
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.host_paths import held_paths_in, overlap

_NAMED = 5

_Key = Storage | frozenset[Storage]  # some storage, or all that of a group


class TaskPlaces:
    """The places of all storage in one state, with the tasks that are being placed."""

    def __init__(self, state: ClusterState, now: Timestamp) -> None:
        """Read `state` when needed; `now` decides how times are written."""
        self.volumes = VolumePlaces(state, now)
        self._state = state
        self._now = now
        self._placed: defaultdict[_Key, set[NodeId]] = defaultdict(set)
        self._of_replicas: dict[tuple[ServiceId, Storage], NodeId] = {}  # that were just placed
        self._data: dict[frozenset[Storage], list[Node]] = {}  # by group
        self._users: dict[frozenset[Storage], dict[_Key, dict[NodeId, set[ServiceId]]]] = {}
        self._suited: dict[frozenset[Storage], list[Node]] = {}  # by group
        self._renewals: dict[frozenset[Storage], Renewal] = {}  # by group

    @cached_property
    def storages(self) -> StorageMap:
        """The storage of all services."""
        return storage_map(self._state)

    def needs_of(self, task: Task) -> list[Storage]:
        """Return the storage that must be on the node of a task, sorted."""
        state = self._state
        service = self._state.service_of(task)
        if service is None or not (service.anonymous_targets or all_mounts(task.spec)):
            return []
        needs = self.storages.needs_of_task(task, service)
        return sorted(one for one in needs if one.kind != "path" or binds(state, one, service))

    def group_of(self, task: Task) -> StorageGroup | None:
        """Return the group of a task, if that has other services."""
        groups = (self.storages.group_of(one) for one in self.needs_of(task))
        return next((group for group in groups if len(group.services) > 1), None)

    def group_of_replicas(self, task: Task) -> StorageGroup | None:
        """Return the group of a task, if other replicas of its service must run on its node."""
        service = self._state.service_of(task)
        uses = uses_of(service, task.slot, task.spec) if service is not None else ()
        shared = {use.storage for use in uses if use.is_shared}.intersection(self.needs_of(task))
        return self.storages.group_of(min(shared)) if shared else None

    def renewal_for(self, task: Task) -> Renewal:
        """Return the volumes that begin anew if a task is placed."""
        found = (self._renewal(self.storages.group_of(one)) for one in self.needs_of(task))
        return next((one for one in found if one.volumes), Renewal())

    def note(self, task: Task) -> None:
        """Bind the storage of a task that was just placed to its node."""
        self.volumes.note(task)
        for storage in self.needs_of(task):
            if not (storage.kind == "path" and is_on_network(self._state, task.node_id, storage)):
                self._of_replicas[task.service_id, storage] = task.node_id
                for key in (storage, self.storages.group_of(storage).storage):
                    self._placed[key].add(task.node_id)

    def place_of(self, task: Task) -> AllowedNodes:
        """Return where a task may run, unless `VolumePlaces.hold_on` says that it must wait."""
        paths = [one for one in self.needs_of(task) if one.kind == "path"]
        renewal = self.renewal_for(task)
        own = common_place(
            (
                self.volumes.place_of(task, without=renewal.volumes),
                *(self._place_of_path(one, task) for one in paths),
                renewal.place,
            ),
            "move them to one node with `stack volume move`, or copy the path and name its node"
            " with `stack volume use PATH NODE`",
        )
        if paths and own.nodes:
            way_out = f"`stack volume use {quote(paths[0].name)} NODE` names another node"
            own = replace(own, reason=f"{own.reason}: {way_out}")
        group = self.group_of(task) if not own.refusal and len(own.nodes) != 1 else None
        return own if group is None else self._in_group(group, task, own)

    def nodes_bound_by(self, storage: Storage) -> Collection[NodeId]:
        """Return the nodes that have some storage, or that tasks have just been given for it."""
        return self._placed.get(storage) or self.nodes_of(storage)

    def is_misplaced(self, task: Task) -> bool:
        """Whether a task runs on another node than the recorded one of its data.

        That happens when spread replicas are gathered, or scaled back to one. Such a task is also
        misplaced if the recorded node is in doubt after a restore of the cluster. So is a task that
        must follow another service, with which it shares only temporary storage.
        """
        service = self._state.service_of(task)
        if service is None:
            return False
        anonymous = (Storage("volume", mount.source) for mount in anonymous_mounts_of(task))
        for storage in self.needs_of(task) if service.follows_storage else anonymous:
            if storage.kind == "volume":
                home = self.volumes.recorded_home(storage.name)
                if home is not None and home.node_id != task.node_id and home.hold is None:
                    return True
                if has_begun_in_doubt(self._state, storage.name, task):
                    return True
            elif storage.kind == "path":
                nodes = nodes_of_path(self._state, storage, task)
                if nodes and task.node_id not in nodes:
                    return True
            elif self._must_follow(task, self.storages.group_of(storage)):
                return True
        return False

    def nodes_of(self, storage: Storage) -> frozenset[NodeId]:
        """Return the nodes that have the data of some storage; none if it may be made anywhere."""
        if storage.kind == "volume":
            return self.volumes.nodes_with_data(storage.name)
        if storage.kind != "path":
            return frozenset()
        nodes = {home.node_id for home in homes_of_path(self._state, storage)}
        nodes = nodes or self._first_nodes_of(storage)
        return frozenset(one for one in nodes if not is_on_network(self._state, one, storage))

    def _place_of_path(self, path: Storage, task: Task) -> AllowedNodes:
        """Return the place of a path; without a record, that of a replica which was just placed."""
        place = place_of_path(self._state, path, task, self._now)
        node = self._state.node(self._of_replicas.get((task.service_id, path), NodeId("")))
        if node is None or len(place.nodes) == 1 or place.refusal:
            return place
        return AllowedNodes(nodes=frozenset({node.id}), reason=f"{path} is on {node.shown_name}")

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

    def _in_group(self, group: StorageGroup, task: Task, own: AllowedNodes) -> AllowedNodes:
        """Narrow a task's `own` place to the nodes on which its whole group can run.

        Nodes where other tasks of the group run, or were just placed, are preferred.
        """
        nodes = [node for node in self._with_data(group) if not own.nodes or node.id in own.nodes]
        keys: list[_Key] = [*self.needs_of(task), group.storage]
        for key in keys:
            users = self._temporary_users(group).get(key, {})
            running = {one for one, ids in users.items() if len(ids) > (task.service_id in ids)}
            having = self._placed.get(key) or running
            nodes = [node for node in nodes if node.id in having] or nodes
        if not nodes or len(nodes) == len(self._state.nodes):
            return own
        others = (one.spec.name for one in group.services if one.id != task.service_id)
        reason = f"it shares storage with {', '.join(islice(others, _NAMED))}"
        if len(nodes) == 1:
            reason += f" on {nodes[0].shown_name}"
            if not nodes[0].accepts_tasks:
                return AllowedNodes(refusal=f"{reason}, which {condition_of(nodes[0], self._now)}")
        return AllowedNodes(nodes=frozenset(node.id for node in nodes), reason=reason)

    def _with_data(self, group: StorageGroup) -> list[Node]:
        """Return the nodes that suit a group, and have all its volumes and paths that exist."""
        if (nodes := self._data.get(group.storage)) is None:
            nodes = self._nodes_for(group)
            renewed = self._renewal(group).volumes
            kept = (self.nodes_of(one) for one in group.storage if one.name not in renewed)
            for having in filter(None, kept):
                nodes = [node for node in nodes if node.id in having]
            self._data[group.storage] = nodes
        return nodes

    def _renewal(self, group: StorageGroup) -> Renewal:
        if group.storage not in self._renewals:
            nodes = {one: self.nodes_of(one) for one in group.storage}
            self._renewals[group.storage] = renewal_of(self._state, group, nodes, self._now)
        return self._renewals[group.storage]

    def _first_nodes_of(self, path: Storage) -> set[NodeId]:
        """Return the nodes that the services' labels name for a path that no task has used yet."""
        return {
            NodeId(node_id)
            for service in self.storages.group_of(path).services
            for source, node_id in held_paths_in(service.spec.labels).items()
            if overlap(source, path.name)
        }

    def _temporary_users(self, group: StorageGroup) -> dict[_Key, dict[NodeId, set[ServiceId]]]:
        """Return the services that run with the temporary storage of a group, by their nodes."""
        if group.storage not in self._users:
            found = self._users[group.storage] = {}
            for task in (t for s in group.services for t in self._state.tasks_of_service(s.id)):
                node = self._state.node(task.node_id)
                needs = self.needs_of(task) if task.is_active and node and node.keeps_tasks else ()
                for one in (n for n in needs if n.kind == "temporary" and n in group.storage):
                    for key in (one, group.storage):
                        users = found.setdefault(key, {})
                        users.setdefault(task.node_id, set()).add(task.service_id)
        return self._users[group.storage]
