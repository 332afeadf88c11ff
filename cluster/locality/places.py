"""Finds the nodes on which a task has the data of its volumes.

A task that must not start without a volume's data is bound to it (`storage`),
and may run only where the data is:

1. on the node that `homes` records as the volume's home;
2. without a home, where the task's slot ran last, or where a task runs that is bound to the same
   volume;
3. otherwise, once all nodes have reported their volumes, on one that has a volume of that name;
4. if there is none, anywhere: the first task makes the volume.

Other tasks only prefer nodes that have their volumes. A hold keeps tasks from using a volume while
its data is transferred. A volume's content is "given" if it has only files of the project or image.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from functools import cached_property, lru_cache
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.locality.exchanges import BEING_RESTORED, unfinished_volumes
from cluster.locality.place import AllowedNodes, common_place, condition_of, refused
from cluster.locality.restored import doubt_about
from cluster.locality.storage import Use, elsewhere_in, uses_of
from cluster.locality.vanished import may_begin_empty
from cluster.model.ids import NodeId, ServiceId
from cluster.model.nodes.constraint import node_fits
from cluster.model.nodes.node import Node
from cluster.model.placement import Placement
from cluster.model.services.service import Service, TaskSpec
from cluster.model.tasks.hooks import extensions_of, step_task
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.task_work import has_worked
from cluster.model.tasks.volume_mounts import mounts_of, volumes_of
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import UNWRITTEN, VolumeHold, VolumeHome
from cluster.store.state import ClusterState, carried_key
from cluster.store.table import Table


class _EndingUse(NamedTuple):
    """A volume that a task still has, although the task is to end."""

    volume: str
    is_of_removed_service: bool


class VolumePlaces:
    """The places of volumes in one state, with the tasks that are being placed."""

    def __init__(self, state: ClusterState, now: Timestamp) -> None:
        """Read `state` when needed; `now` decides how times are written."""
        self._state = state
        self._now = now
        self._homes: Mapping[str, VolumeHome] = state.cluster.volume_homes if state.cluster else {}
        self._placed: dict[str, NodeId] = {}
        self._runs: dict[ServiceId, defaultdict[int, list[Task]]] = {}  # by slot
        self._ending: dict[NodeId, set[_EndingUse]] = {}
        self._in_use: dict[str, NodeId | None] = {}

    def bound_volumes(self, task: Task) -> tuple[str, ...]:
        """Return the volumes that bind a task; empty if it may run without data."""
        service = self._state.service_of(task)
        uses = uses_of(service, task.slot, task.spec) if service is not None else ()
        bound = (use.storage for use in uses if use.is_binding)
        return tuple(one.name for one in bound if one.kind == "volume" and self._is_local(one.name))

    def has_one_writer(self, service: Service, slot: int = 1) -> bool:
        """Whether a slot has storage that its old and new tasks must not use at one time."""
        return bool(self.exclusive_uses(service, slot))

    def exclusive_uses(self, service: Service, slot: int = 1) -> list[Use]:
        """Return the mounts because of which a slot `has_one_writer`."""
        return [
            use
            for use in uses_of(service, slot)
            if use.storage.kind == "volume" or (use.is_written and service.follows_storage)
            if use.is_binding and use.storage.kind != "temporary" and not use.is_of_step
            if not use.is_shared and not elsewhere_in(self._state).has(use.storage)
        ]

    def note(self, task: Task) -> None:
        """Bind the volumes of a task that was just placed to its node."""
        for name in self.bound_volumes(task):
            self._placed[name] = task.node_id

    def place_of(self, task: Task, without: Collection[str] = ()) -> AllowedNodes:
        """Return where a bound task may run, unless `hold_on` says that it must wait.

        The volumes `without` do not count.
        """
        names = (name for name in self.bound_volumes(task) if name not in without)
        places = (self._place_of_volume(name, task) for name in names)
        return common_place(places, "move them to one node with `stack volume move`")

    def hold_on(self, task: Task) -> str:
        """Return why a task must wait for a transfer of one of its volumes, "" if it need not."""
        if not self._holds:
            return ""
        steps = range(len(extensions_of(task.spec).pre_start))
        containers = (task, *(step_task(task, number) for number in steps))
        names = {volume.name for one in containers for volume in volumes_of(one)}
        policy = task.spec.restart_policy
        continues = self.bound_volumes(task) if not policy or policy.condition != "none" else ()
        for name, hold in self._holds.items():
            if name in names and not (hold.is_open and name in continues):
                return f"volume {name} {hold.reason}"
        return ""

    def former_node(self, task: Task) -> NodeId | None:
        """Return the node where an unbound task's slot ran last with its volumes."""
        runs = (self._last_run(task, volume.name) for volume in volumes_of(task))
        return next((last.node_id for last in runs if last is not None), None)

    def nodes_with_volumes(self, task: Task) -> Iterator[NodeId]:
        """Yield the nodes that have a volume of an unbound task."""
        for volume in volumes_of(task):
            yield from (node.id for node in self._nodes_with(volume.name))

    def home_of(self, name: str) -> NodeId | None:
        """Return the node with the data of a volume that tasks are bound to, None without one."""
        home = self._homes.get(name)
        return home.node_id if home is not None else self._node_in_use(name)

    def recorded_home(self, name: str) -> VolumeHome | None:
        """Return the home of a volume, if it has one."""
        return self._homes.get(name)

    def nodes_with_data(self, name: str) -> frozenset[NodeId]:
        """Return the nodes where a new task would find a volume's data; none if it has none yet."""
        if not self._is_local(name):
            return frozenset()
        home = self.home_of(name)
        return frozenset([home]) if home else self.reported_on(name)

    def reported_on(self, name: str) -> frozenset[NodeId]:
        """Return the nodes that report a volume."""
        return frozenset(node.id for node in self._nodes_with(name))

    def nodes_in_use(self, name: str) -> frozenset[NodeId]:
        """Return the nodes of all live tasks that are bound to a volume."""
        return frozenset(self._live_nodes(name))

    # -- one volume --------------------------------------------------------------------------

    def _place_of_volume(self, name: str, task: Task) -> AllowedNodes:
        if doubt := doubt_about(self._state, name):
            return doubt
        if (home := self._homes.get(name)) is not None:
            return self._on_home(name, home, task)
        for left in self._state.cluster.left_volumes if self._state.cluster else ():
            there = (n for n in self._nodes_with(name) if n.shown_name == left.node_name)
            if left.name == name and any(there):
                return refused(
                    f"{left.node_name} has volume {name} as it was before a recovery",
                    f"wait until that is set aside, or choose: `stack volume use {name} NODE`",
                )
        having = [node for node in self._nodes_with(name) if may_have_data(node, name)]
        if len(having) > 1 and self._shares(task, name) and not is_on_each_node(self._state, name):
            names = ", ".join(sorted(node.shown_name for node in having))
            return refused(
                f"volume {name} is on several nodes ({names}), each with its own data",
                f"choose one with `stack volume use {name} NODE`",
            )
        if len(having) == 1 and len(self._nodes_with(name)) > 1:  # the others have no data in it
            return self._on_node(name, having[0].id, task)
        last = self._last_run(task, name)
        place = self._on_last(name, last, task) if last is not None else None
        if place is not None:
            return place
        node_id = self._placed.get(name) or self._node_in_use(name)
        if node_id:
            return self._on_node(name, node_id, task)
        if self._unreported:
            return _waiting_for_report(name, self._unreported[0])
        nodes = self._nodes_with(name)
        if len(nodes) == 1:
            return self._on_node(name, nodes[0].id, task)
        names = ", ".join(sorted(node.shown_name for node in nodes))
        return AllowedNodes(
            nodes=frozenset(node.id for node in nodes),
            reason=f"volume {name} is on {names}" if nodes else "",
        )

    def _on_home(self, name: str, home: VolumeHome, task: Task) -> AllowedNodes:
        if home.is_awaited:
            return refused(f"volume {name} is not restored yet", "see `stack backup offsite ls`")
        node = self._state.node(home.node_id)
        if node is None:
            refusal = _removed(name, home.node_name)
            return AllowedNodes(refusal=refusal, lost=name, last_resort=_without_backup(name))
        may_be_missing = may_begin_empty(self._state, name, home)
        if not may_be_missing and node.status.state == "ready" and _lacks(node, name):
            return AllowedNodes(
                refusal=f"volume {name} was on {node.shown_name} and is missing there",
                lost=name,
                last_resort=_without_backup(name),
            )
        return self._on_node(name, node.id, task)

    def _on_last(self, name: str, last: Task, task: Task) -> AllowedNodes | None:
        """Return the place of a volume without a home: the node of `last`, the slot's last task.

        Return None if that node does not tell where the data is.
        """
        node = self._state.node(last.node_id)
        if node is None:
            return None if self._nodes_with(name) else _on_removed(name, last.node_id)
        is_gone = _lacks(node, name) and last.status.state.is_terminal
        # The report may be older than the volume, so the task leaves only for a reason.
        may_stay = node.spec.availability == "active" and suits(task.spec, node)
        if is_gone and (self._nodes_with(name) or not may_stay):
            return None
        return self._on_node(name, node.id, task)

    def _on_node(self, name: str, node_id: NodeId, task: Task) -> AllowedNodes:
        node = self._state.node(node_id)
        if node is None:
            return _on_removed(name, node_id)
        where = f"volume {name} is on {node.shown_name}"
        if not node.accepts_tasks:
            refusal = f"{where}, which {condition_of(node, self._now)}"
            if node.status.state == "ready" and node.spec.availability == "drain":
                return refused(refusal, f"`stack volume move {name} NODE` moves it to another node")
            if node.status.state != "down":
                return AllowedNodes(refusal=refusal)
            last_resort = (
                f"bring {node.shown_name} back, or begin without its data:"
                f" `stack volume use {name} NODE`"
            )
            return AllowedNodes(refusal=refusal, lost=name, last_resort=last_resort)
        if self._is_still_used(name, node_id, task):
            return AllowedNodes(refusal=f"{where}, where another task still uses it", is_brief=True)
        if self._state.cluster is not None and name in self._state.cluster.anonymous_volumes:
            where += f": `stack volume move {name} NODE` moves it to another node"
        return AllowedNodes(nodes=frozenset({node_id}), reason=where)

    # -- evidence ----------------------------------------------------------------------------

    def _is_local(self, name: str) -> bool:
        """Whether a volume is local: no node reports that it is shared or may begin empty."""
        return name not in elsewhere_in(self._state).volumes

    def _last_run(self, task: Task, name: str) -> Task | None:
        """Return the task that ran last in the slot of `task` with the volume."""
        runs = self._runs.get(task.service_id)
        if runs is None:
            runs = self._runs[task.service_id] = defaultdict(list)
            for other in self._state.tasks_of_service(task.service_id):
                if other.node_id and has_worked(other):
                    runs[other.slot].append(other)
        ran = (one for one in runs[task.slot] if name in {v.name for v in volumes_of(one)})
        return max(ran, key=lambda t: (t.running_since, t.id), default=None)

    def _node_in_use(self, name: str) -> NodeId | None:
        """Return the node of a live task that is bound to the volume."""
        if name not in self._in_use:
            self._in_use[name] = next(self._live_nodes(name), None)
        return self._in_use[name]

    def _live_nodes(self, name: str) -> Iterator[NodeId]:
        for service_id in self._services_by_volume.get(name, ()):
            for task in self._state.tasks_of_service(service_id):
                is_placed = TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING
                if is_placed and task.is_wanted and name in self.bound_volumes(task):
                    yield task.node_id

    def _is_still_used(self, name: str, node_id: NodeId, task: Task) -> bool:
        """Whether a task that is to end still has the volume: two must not write at once.

        A shared volume may have several writers, but none of a service that was removed.
        """
        if node_id not in self._ending:
            carried = self._state.tasks.find("load", carried_key(node_id))
            self._ending[node_id] = {
                _EndingUse(volume.name, self._state.service(one.service_id) is None)
                for one in carried
                if not one.is_wanted
                for volume in volumes_of(one)
            }
        ending = self._ending[node_id]
        if _EndingUse(name, is_of_removed_service=True) in ending:
            return True
        is_used = _EndingUse(name, is_of_removed_service=False) in ending
        return is_used and not self._shares(task, name)

    def _shares(self, task: Task, name: str) -> bool:
        service = self._state.service_of(task)
        uses = uses_of(service, task.slot, task.spec) if service is not None else ()
        return any(use.storage.name == name and use.is_shared for use in uses)

    def _nodes_with(self, name: str) -> list[Node]:
        return _nodes_by_volume(self._state.nodes).get(name, [])

    @cached_property
    def _holds(self) -> Mapping[str, VolumeHold]:
        holds = {name: home.hold for name, home in self._homes.items() if home.hold}
        for name in sorted(unfinished_volumes(self._state) & self._homes.keys()):
            holds[name] = VolumeHold(
                id="", reason=BEING_RESTORED, node_id=self._homes[name].node_id
            )
        return holds

    @cached_property
    def _unreported(self) -> list[Node]:
        """The nodes that have yet to report their volumes."""
        return [one for one in self._state.nodes if one.volumes is None and one.description]

    @cached_property
    def _services_by_volume(self) -> Mapping[str, list[ServiceId]]:
        found: defaultdict[str, list[ServiceId]] = defaultdict(list)
        for service in self._state.services:
            for mount in mounts_of(service.spec.task_template):
                if mount.type == "volume" and mount.source:
                    found[mount.source].append(service.id)
        return found


def suits(spec: TaskSpec, node: Node) -> bool:
    """Whether a node meets the constraints of a spec; invalid ones are left to the scheduler."""
    try:
        return node_fits((spec.placement or Placement()).constraints, node)
    except InvalidArgument:
        return True


def may_have_data(node: Node, name: str) -> bool:
    """Whether a node has a volume that is neither empty nor only the files of a project."""
    volumes = (one for one in node.volumes or () if one.name == name)
    return any(one.content not in UNWRITTEN and not one.is_empty for one in volumes)


def is_on_each_node(state: ClusterState, name: str) -> bool:
    """Whether a global service mounts a volume, so that each node is meant to have its own."""
    return name in _mounted_globally(state.services)


@lru_cache(maxsize=2)
def _mounted_globally(services: Table[Service]) -> frozenset[str]:
    templates = (service.spec.task_template for service in services if service.spec.is_global)
    return frozenset(mount.source for template in templates for mount in mounts_of(template))


@lru_cache(maxsize=2)
def _nodes_by_volume(nodes: Table[Node]) -> Mapping[str, list[Node]]:
    found: defaultdict[str, list[Node]] = defaultdict(list)
    for node in nodes:
        for volume in node.volumes or ():
            found[volume.name].append(node)
    return found


def _waiting_for_report(name: str, node: Node) -> AllowedNodes:
    is_down = node.status.state == "down"
    problem = f"{node.shown_name} may have volume {name}, but has not reported its volumes"
    if is_down:
        problem += " and is down"
    way_out = f"see `stack cluster doctor`, or choose a node with `stack volume use {name} NODE`"
    return replace(refused(problem, way_out), is_brief=not is_down)


def _lacks(node: Node, name: str) -> bool:
    """Whether a node has reported its volumes, and this one is not among them."""
    return node.volumes is not None and all(volume.name != name for volume in node.volumes)


def _on_removed(name: str, node: str) -> AllowedNodes:
    """Return the place of a volume without a home, which therefore has no backups either."""
    return refused(_removed(name, node), _without_backup(name))


def _removed(name: str, node: str) -> str:
    return f"volume {name} was on {node}, which was removed from the cluster"


def _without_backup(name: str) -> str:
    return (
        "restore it with `stack volume load`, or begin with an empty one:"
        f" `stack volume use {name} NODE`"
    )
