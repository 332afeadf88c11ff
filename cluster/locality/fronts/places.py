"""Decides on which nodes the members of a front belong; `members` defines front and watcher.

Services go to the node of their watcher. A watcher stays where it sees a service, and otherwise
goes to the services that *lead* it: those that no deploy token of other stacks can change.

A service is *tied* to a node by data that it cannot leave, or if no other node meets its
constraints and has its paths. Nothing moves a running task back, so the members of a front wait for
a node to which one of them is tied.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import Final, NamedTuple

from cluster.locality.fronts.members import Front, fronts_in
from cluster.locality.homes import home_node
from cluster.locality.places import suits
from cluster.locality.renewal import is_dispensable, is_renewable
from cluster.locality.storage import Storage, storage_map
from cluster.locality.task_places import TaskPlaces
from cluster.model.ids import NodeId, ServiceId
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task, creation_order
from cluster.model.units import Timestamp
from cluster.store.previews import is_preview
from cluster.store.state import ClusterState
from stack.engine_api.extensions import routes_of
from stack.engine_api.wording import name_some

MOST_NAMED: Final = 5  # nodes or services in one message; the others are counted


class Affinity(NamedTuple):
    """The nodes for a task: each choice has equally good ones, and the best choice comes first.

    With a `reason` the task waits for these nodes, unless its data or constraints exclude them.
    Deploy tokens read the reason, so it names no service.
    """

    choices: Sequence[Collection[NodeId]] = ()
    reason: str = ""


class FrontPlaces:
    """The places of all fronts in one state, with the tasks that are being placed."""

    def __init__(self, state: ClusterState) -> None:
        self.fronts = fronts_in(state)
        self._state = state
        self._data = TaskPlaces(state, Timestamp(0))
        self._placed: defaultdict[ServiceId, set[NodeId]] = defaultdict(set)
        self._stored: dict[ServiceId, set[NodeId]] = {}
        self._last: dict[ServiceId, set[NodeId]] = {}
        self._kept: dict[frozenset[Storage], set[NodeId]] = {}
        self._meeting: dict[ServiceId, set[NodeId]] = {}  # by watcher
        self._leading: dict[ServiceId, list[Service]] = {}  # by watcher
        self._ties: dict[ServiceId, set[NodeId]] = {}

    def note(self, task: Task) -> None:
        """Make a task that was just placed count for the following ones."""
        if self.fronts.has(task.service_id):
            self._placed[task.service_id].add(task.node_id)

    def affinity_of(self, task: Task) -> Affinity:
        """Return where a task belongs because of a front; no choices if none concerns it."""
        service = self._state.service_of(task) if self.fronts.before else None
        if service is None:
            return Affinity()
        if not self.fronts.has(service.id):  # it may decide the node of a member's new volume
            group = self._data.group_of(task)
            return Affinity([self.nodes_for(group.services)]) if group else Affinity()
        former = _last_node(self._state.tasks_of_service(service.id, task.slot))
        if service.id in self.fronts.of_watcher:
            return (
                self._affinity_of_watcher(service)
                if service.spec.replicas == 1
                else Affinity([former])
            )
        watchers = [front.watcher for front in self.fronts_before(service)]
        nodes = self.watched_for(service)
        if not nodes:
            return Affinity([self.nodes_for([service])])
        if has_own_entrance(service) or all(one.spec.is_stopped for one in watchers):
            return Affinity([former & nodes, nodes])
        reason = f"its front proxy sees only the containers on {self.names_of(nodes)}"
        return Affinity([former & nodes, nodes], reason)

    def nodes_for(self, services: Iterable[Service]) -> set[NodeId]:
        """Return the open nodes on which the data of some services would be with their fronts."""
        found: set[NodeId] = set()
        for service in services:
            fronts = self.fronts.of_watcher.get(service.id) or self.fronts_before(service)
            for watcher in (front.watcher for front in fronts):
                found |= self._open(self.position_of(watcher)) or self._next_node_of(watcher)
        return found

    def fronts_before(self, service: Service) -> Sequence[Front]:
        """Return the fronts of a service; of several, those on its node if there are such."""
        fronts = self.fronts.before.get(service.id, ())
        here = (one for one in fronts if self.position_of(one.watcher) & self.position_of(service))
        return list(here) or fronts

    def watched_for(self, service: Service) -> set[NodeId]:
        """Return the nodes on which a proxy sees a service, or will when it runs again."""
        fronts = self.fronts_before(service)
        return {node for front in fronts for node in self.position_of(front.watcher)}

    def nodes_to_keep(self, service: Service) -> set[NodeId]:
        """Return the nodes on which a service is with the other side of its front."""
        if service.id in self.fronts.of_watcher:
            return {node for one in self._leaders(service) for node in self.nodes_of(one)}
        return self.watched_for(service)

    def position_of(self, service: Service) -> set[NodeId]:
        """Return the nodes of a service's tasks; without any, where it is tied or ran last."""
        return self.nodes_of(service) or self.ties_of(service) or self._last_of(service)

    def nodes_of(self, service: Service) -> set[NodeId]:
        """Return the nodes on which a service has tasks that are to stay."""
        if service.id not in self._stored:
            tasks = sorted(self._state.tasks_of_service(service.id), key=creation_order)
            newest = {task.place: task.node_id for task in tasks if task.is_active and task.node_id}
            nodes = filter(None, map(self._state.node, newest.values()))
            self._stored[service.id] = {node.id for node in nodes if node.keeps_tasks}
        placed = self._placed[service.id]
        if placed and not service.spec.is_global and service.spec.replicas == 1:
            return placed
        return self._stored[service.id] | placed

    def ties_of(self, service: Service) -> set[NodeId]:
        """Return the nodes to which a service is tied."""
        if service.id not in self._ties:
            nodes = {node for group in self._groups_of(service) for node in self._kept_on(group)}
            self._ties[service.id] = nodes or self._pinned_to(service)
        return self._ties[service.id]

    def data_of(self, service: Service) -> dict[Storage, frozenset[NodeId]]:
        """Return the nodes of the existing storage that a service or its storage groups need."""
        needed = sorted({one for group in self._groups_of(service) for one in group})
        found = {one: self._data.nodes_of(one) for one in needed}
        return {one: nodes for one, nodes in found.items() if nodes}

    def is_held(self, watcher: Service) -> bool:
        """Whether a watcher waits for its node because a service that leads it is tied there."""
        last = self._last_of(watcher)
        return any(last & self.ties_of(one) for one in self._leaders(watcher))

    def names_of(self, nodes: Iterable[NodeId]) -> str:
        """Return the names of some nodes, for a message."""
        found = filter(None, map(self._state.node, nodes))
        return name_some(sorted(node.shown_name for node in found), MOST_NAMED)

    def _affinity_of_watcher(self, watcher: Service) -> Affinity:
        last = self._last_of(watcher)
        sees_leader = any(last & self.nodes_of(one) for one in self._leaders(watcher))
        if last & self.ties_of(watcher):
            return Affinity([last], f"this front proxy cannot leave {self.names_of(last)}")
        if sees_leader or self.is_held(watcher):
            return Affinity(
                [last], f"a service behind this front proxy is on {self.names_of(last)}"
            )
        if any(last & self.nodes_of(one) for one in self._behind(watcher)):
            return Affinity([last, *self._nodes_of_leaders(watcher)])
        return Affinity([*self._nodes_of_leaders(watcher), last])

    def _next_node_of(self, watcher: Service) -> set[NodeId]:
        """Return the open node to which the leading services draw a watcher, if there is one."""
        if not self._meeting.get(watcher.id):
            choices = map(self._open, self._nodes_of_leaders(watcher))
            self._meeting[watcher.id] = next(filter(None, choices), set())
        return self._meeting[watcher.id]

    def _nodes_of_leaders(self, watcher: Service) -> list[set[NodeId]]:
        """Return a choice for each node of a leading service; most ties come first."""
        leaders = self._leaders(watcher)
        tied = Counter(node for one in leaders for node in self.ties_of(one))
        running = Counter(node for one in leaders for node in self.nodes_of(one))
        ranked = sorted(tied | running, key=lambda node: (-tied[node], -running[node], node))
        return [{node} for node in ranked]

    def _behind(self, watcher: Service) -> list[Service]:
        fronts = self.fronts.of_watcher[watcher.id]
        return [one for front in fronts for one in front.behind if not one.spec.is_stopped]

    def _leaders(self, watcher: Service) -> list[Service]:
        if watcher.id in self._leading:
            return self._leading[watcher.id]
        own = stack_of(watcher.spec.labels)
        tokens = [one for one in self._state.tokens if not (one.is_read_only or one.covers(own))]

        def may_lead(stack: str) -> bool:
            is_of_token = any(token.covers(stack) for token in tokens)
            return stack == own or not (is_of_token or is_preview(self._state, stack))

        found = [one for one in self._behind(watcher) if may_lead(stack_of(one.spec.labels))]
        self._leading[watcher.id] = found
        return found

    def _groups_of(self, service: Service) -> set[frozenset[Storage]]:
        storages = storage_map(self._state)
        return {storages.group_of(one).storage for one in storages.needs_of(service)}

    def _kept_on(self, group: frozenset[Storage]) -> set[NodeId]:
        """Return the nodes with data that the services of a storage group cannot leave."""
        if group not in self._kept:
            kept: set[NodeId] = set()
            for storage in group:
                nodes = self._data.nodes_of(storage)
                if not nodes <= kept and not _may_be_left(self._state, storage):
                    kept |= nodes
            self._kept[group] = {node for node in kept if node in self._state.nodes}
        return self._kept[group]

    def _last_of(self, service: Service) -> set[NodeId]:
        if service.id not in self._last:
            last = _last_node(self._state.tasks_of_service(service.id))
            self._last[service.id] = {node for node in last if node in self._state.nodes}
        return self._last[service.id]

    def _pinned_to(self, service: Service) -> set[NodeId]:
        spec = service.spec.task_template
        if not service.nodes_with_paths and not (spec.placement and spec.placement.constraints):
            return set()
        nodes = {node.id for node in self._state.nodes if suits(spec, node)}
        nodes &= set(service.nodes_with_paths) or nodes
        return nodes if len(nodes) == 1 else set()

    def _open(self, nodes: Iterable[NodeId]) -> set[NodeId]:
        return {one.id for one in filter(None, map(self._state.node, nodes)) if one.accepts_tasks}


def has_own_entrance(service: Service) -> bool:
    """Whether clients reach a service without its front proxy: by a port or by a domain."""
    return bool(service.spec.ports or routes_of(service.spec.labels))


def _may_be_left(state: ClusterState, storage: Storage) -> bool:
    if storage.kind != "volume":
        return False
    if is_renewable(state, storage.name):
        return True
    home = home_node(state, storage.name)
    is_lost = home is None or home.status.state == "down"  # only then is a cache given up
    return is_lost and is_dispensable(state, storage.name)


def _last_node(tasks: Iterable[Task]) -> set[NodeId]:
    """Return the node of the newest task, if any; one that a node has rejected does not count."""
    placed = (task for task in tasks if task.node_id and (task.running_since or task.is_active))
    last = max(placed, key=creation_order, default=None)
    return {last.node_id} if last is not None else set()
