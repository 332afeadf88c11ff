"""Assigns pending tasks to nodes.

`Scheduler` is a reconciler with a single key. `Scheduler.reconcile` takes all wanted tasks in state
PENDING, which is where the allocator leaves them, and returns a plan with a decision for each:

* assigned: the task gets its node, the state ASSIGNED, and the generic resources reserved for it.
* refused: the task stays PENDING, and the error in its status says how many nodes each filter
  excluded. An unchanged error is not written again, so a second pass over the same state returns an
  empty plan.

A pass decides in this order, and each decision counts for the following ones:

1. Tasks whose node is set already, such as those of global services. They are only confirmed; no
   other node is tried.
2. All others in groups of one service and spec version, the oldest group first. The tasks of a
   group have the same requirements. Those with storage go where their data is, as
   `cluster.locality.task_places` finds it, and the same plan records that node for new storage.
   A task that takes over storage waits until the former writer has ended, and the plan stops it.
   If a task leaves volumes that are made anew, the same plan records that (`renewal`).
   Front proxies that see only one node come first, then the services behind them. Where their data
   leaves a choice, they go where `cluster.locality.fronts.places` wants them.

For a group `requirements` holds what its tasks need, `filters` exclude nodes, `preferences` spread
the tasks over labels, and `ranking` picks the best node by the service's `criteria`. `node_set`
keeps count of what every node has left. A task that replaces another one of its slot may use the
resources and host-mode ports of that task, as it starts only when that has ended.

A node whose disk is nearly full gets only tasks that belong there: those of global services, those
with a volume on it, and, if no other node suits them, replacements whose image has run there.

Equal states give equal plans: ties are broken by node ID, and `now` only dates the assignments and
decides which failures are recent. The caches do not influence the result.

The caller runs the scheduler again for every key that `keys_of` returns, and applies a plan as a
whole or not at all. Running tasks are never moved here; `rebalancer` does that on request.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import chain
from typing import NamedTuple

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.locality.anonymous import has_anonymous, node_of_unwritten
from cluster.locality.claims import with_claims
from cluster.locality.drains import wait_for_move
from cluster.locality.former_writers import FormerWriters
from cluster.locality.fronts.places import FrontPlaces
from cluster.locality.left_directories import why_outdated
from cluster.locality.place import AllowedNodes, Offer
from cluster.locality.places import suits
from cluster.locality.renewal import runs_left_with, with_renewed
from cluster.locality.runs import tasks_at_work, why_not_beside, written_alone
from cluster.locality.sites import RelationCache
from cluster.locality.storage import Storage, StorageGroup, has_storage_of_slots, may_have_storage
from cluster.locality.task_places import TaskPlaces
from cluster.model.cluster import Cluster
from cluster.model.ids import NewId, NodeId, ServiceId, TaskId
from cluster.model.meta import Meta
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task, TaskError, TaskStatus, creation_order
from cluster.model.tasks.task_state import TaskState, Writer, may_move
from cluster.model.tasks.volume_mounts import all_mounts, has_own_data, mounts_of
from cluster.model.units import Timestamp
from cluster.scheduler.criteria import Criteria
from cluster.scheduler.filters import (
    NO_ALLOWANCE,
    Allowance,
    Pipeline,
    allowance_on,
    unplaced,
)
from cluster.scheduler.node_load import NodeLoad
from cluster.scheduler.node_set import LoadCache, NodeSet
from cluster.scheduler.preferences import GroupPicker, Tree
from cluster.scheduler.ranking import Accepts, RankingCriteria
from cluster.scheduler.requirements import NodeRequirements, Requirements, requirements_of
from cluster.store.change import NOTHING, Change, ChangePlan, Deleted, Updated
from cluster.store.state import ClusterState

PENDING_TASKS = "pending"
"""The only key: all pending tasks are decided together."""

ASSIGNED_MESSAGE = "scheduler assigned task to node"
CONFIRMED_MESSAGE = "scheduler confirmed task can run on preassigned node"


FindOffer = Callable[[ClusterState, Service, Timestamp], Offer | None]
"""Returns how the lost volumes of a service and its stack can come back; None for no way."""


class Scheduler:
    """Assigns pending tasks to nodes; one key."""

    name = "scheduler"
    writes = frozenset(
        {"Task.assigned_generic_resources", "Task.node_id", "Task.status"}
        | {"Task.desired_state", "Cluster.volume_homes", "Cluster.path_homes"}
        | {"Cluster.left_volumes"}
    )

    def __init__(self, offers: Sequence[FindOffer] = ()) -> None:
        self._cache = LoadCache()
        self._relations = RelationCache()
        self._offers = offers

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        match change.item:
            case Task() as task:
                may_help = (
                    isinstance(change, Deleted)
                    or task.status.state is TaskState.PENDING
                    or task.status.state.is_terminal
                )
            case Node() | Cluster():  # the latter has the homes of volumes
                may_help = True
            case Service() as service:  # its spec counts for its storage group and its front
                may_help = may_have_storage(service) or bool(service.spec.task_template.networks)
            case _:
                may_help = False
        waits = may_help and state.tasks.count("state", TaskState.PENDING.name) > 0
        return (PENDING_TASKS,) if waits else ()

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return (PENDING_TASKS,)

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        waiting = state.tasks.find("state", TaskState.PENDING.name)
        pending = [task for task in waiting if task.is_wanted]
        if not pending:
            return NOTHING
        return _Pass(state, pending, now, self._cache, self._relations, self._offers).plan()


def nodes_with_room(
    state: ClusterState, group: StorageGroup, loads: Iterable[NodeLoad]
) -> frozenset[NodeId]:
    """Return the nodes that could take all tasks of a storage group that they do not run yet.

    A storage group consists of the services that must share a node because of their storage. The
    group's first task decides that node, while the other services may not have a task yet. So the
    node should meet their platforms, devices and reservations too.
    """
    try:
        members = [_member(state, one) for one in group.services]
    except InvalidArgument:  # the tasks of that service say so
        return frozenset()
    return frozenset(load.id for load in loads if _has_room(load, members))


class _Member(NamedTuple):
    """A service of a storage group: what each task needs, and how many tasks share the node."""

    requirements: Requirements
    tasks: int


def _has_room(load: NodeLoad, members: Iterable[_Member]) -> bool:
    """Whether a node can take those tasks of all members that it does not run yet."""
    cpu_nano = 0
    memory_bytes = 0
    for requirements, tasks in members:
        missing = tasks - load.tasks_of_service.get(requirements.service_id, 0)
        if missing > 0:
            if not Pipeline(requirements).accepts(load):
                return False
            cpu_nano += missing * requirements.cpu_nano
            memory_bytes += missing * requirements.memory_bytes
    return cpu_nano <= max(0, load.cpu_nano) and memory_bytes <= max(0, load.memory_bytes)


def _member(state: ClusterState, service: Service) -> _Member:
    task = Task(
        id=TaskId(""),
        meta=Meta(),
        service_id=service.id,
        service_name=service.spec.name,
        slot=1,
        spec=service.spec.task_template,
        endpoint_spec=service.spec.endpoint_spec,
    )
    count = 1 if has_storage_of_slots(service) else max(1, service.spec.replicas)
    return _Member(requirements_of(task, state), count)


def _by_version(tasks: Iterable[Task]) -> list[list[Task]]:
    """Group tasks by service and spec version, the oldest group first.

    Within a group, the tasks that only wait to replace others come last.
    """
    groups: defaultdict[tuple[ServiceId, int], list[Task]] = defaultdict(list)
    for task in tasks:
        groups[task.service_id, task.spec_version].append(task)
    for group in groups.values():
        group.sort(key=lambda t: (t.desired_state is TaskState.READY, t.slot, t.id))
    return sorted(groups.values(), key=lambda g: (min(t.meta.created_at for t in g), g[0].id))


class _Refusal(NamedTuple):
    """Tasks that found no node, with the filters and the nodes from which to explain that."""

    tasks: list[Task]
    pipeline: Pipeline
    loads: Iterable[NodeLoad]
    reason: str = ""  # why no other nodes were tried


class _Pass:
    """One pass over all pending tasks."""

    def __init__(
        self,
        state: ClusterState,
        pending: list[Task],
        now: Timestamp,
        cache: LoadCache,
        relations: RelationCache,
        offers: Sequence[FindOffer],
    ) -> None:
        self._state = state
        self._pending = pending
        self._now = now
        self._cache = cache
        self._offers = offers
        self._found_offers: dict[str, Offer | None] = {}  # by stack, or by a lone service's ID
        self._places = TaskPlaces(state, now)
        self._fronts = FrontPlaces(state)
        self._renewed: Cluster | None = None  # once volumes were made anew
        self._updated: list[Task] = []
        self._stopped: dict[str, Task] = {}  # former writers, by ID
        self._former_writers = FormerWriters(state)
        self._nodes_with_room: dict[frozenset[Storage], frozenset[NodeId]] = {}  # by storage group
        self._wakes: list[Timestamp] = []  # when a wait ends, or a backup has another age
        self._nodes = NodeSet(state, self._pending, self._cache)
        self._criteria = Criteria(state, now, self._nodes, relations)
        self._refused: list[_Refusal] = []
        self._trees: dict[tuple[NodeRequirements, tuple[str, ...], bool], Tree] = {}
        self._assigned = TaskStatus(
            state=TaskState.ASSIGNED, timestamp=now, message=ASSIGNED_MESSAGE
        )
        self._confirmed = replace(self._assigned, message=CONFIRMED_MESSAGE)

    def plan(self) -> ChangePlan:
        """Decide on all tasks, in the order that the module's docstring gives."""
        pending = [task for task in self._pending if not self._refuse_if_data_unready(task)]
        preassigned = [task for task in pending if task.node_id]
        starting = [task for task in preassigned if task.desired_state is not TaskState.READY]
        replacing = [task for task in preassigned if task.desired_state is TaskState.READY]
        for tasks in (starting, replacing):
            for group, pipeline in self._groups(tasks):
                self._confirm(group, pipeline.at_home)
        groups = self._groups(task for task in pending if not task.node_id)
        for group, pipeline in sorted(groups, key=lambda one: self._turn_of(one[0][0])):
            if self._may_have_data(group[0]) or self._fronts.fronts.has(group[0].service_id):
                self._assign_to_data(group, pipeline)
            else:
                self._assign(group, pipeline)
        for tasks, pipeline, loads, reason in self._refused:  # last, with all assignments counted
            self._refuse(tasks, pipeline.explain(loads, reason))
        cluster = with_claims(self._state, self._placed(), self._places) or self._renewed
        changed: list[Task | Cluster] = [*self._updated, *self._stopped.values()]
        if cluster is not None:
            changed.append(cluster)
        return ChangePlan(update=tuple(changed), wake_at=min(self._wakes, default=None))

    def _turn_of(self, task: Task) -> tuple[bool, bool]:
        """Return the key that sorts watchers first, and then the services behind them."""
        fronts = self._fronts.fronts
        return task.service_id not in fronts.of_watcher, task.service_id not in fronts.before

    def _placed(self) -> list[Task]:
        return [task for task in self._updated if task.status.state is TaskState.ASSIGNED]

    def _may_have_data(self, task: Task) -> bool:
        service = self._state.service_of(task)
        if all_mounts(task.spec) or (service is not None and service.anonymous_targets):
            return True
        return has_anonymous(self._state, task.service_name)

    def _criteria_of(self, task: Task) -> RankingCriteria:
        service = self._state.service_of(task)
        if service is None:
            return RankingCriteria(task.service_id)
        return self._criteria.of(service, task.spec_version, self._places)

    def _refuse_if_data_unready(self, task: Task) -> bool:
        """Refuse a task whose volume is being transferred, or whose directory has old data.

        Return whether it was refused. The reason is written to the task's status.
        """
        if why := self._places.volumes.hold_on(task):
            self._refuse([task], _waiting(why))
        elif why := why_outdated(self._state, task):
            self._refuse([task], unplaced("data-unavailable", why))
        return bool(why)

    def _refuse_if_beside_run(self, task: Task) -> bool:
        """Refuse a task if a one-off run and its service would write to the same storage.

        Return whether it was refused. The reason is written to the task's status.
        """
        if not written_alone(task):
            return False
        if task.one_off is not None:
            others = [*tasks_at_work(self._state), *self._placed()]
        else:
            others = self._runs
        if why := why_not_beside(task, others, self._state):
            self._refuse([task], _waiting(why))
        return bool(why)

    @cached_property
    def _runs(self) -> list[Task]:
        """The one-off tasks at work, with those that this pass has placed."""
        return [task for task in tasks_at_work(self._state) if task.one_off is not None]

    def _groups(self, tasks: Iterable[Task]) -> Iterator[tuple[list[Task], Pipeline]]:
        """Yield the tasks of each service and spec version, with the filters for them."""
        for group in _by_version(tasks):
            try:
                pipeline = Pipeline(requirements_of(group[0], self._state))
            except InvalidArgument as error:  # a constraint cannot be parsed
                self._refuse(group, unplaced("no-node", str(error)))
            else:
                yield group, pipeline

    def _confirm(self, tasks: list[Task], pipeline: Pipeline) -> None:
        """Decide on tasks of one service and spec version that have a node."""
        for task in tasks:
            if self._refuse_if_beside_run(task):
                continue
            load = self._nodes.nodes.get(task.node_id)
            allowance = allowance_on(task.node_id, task, self._nodes.replaced_tasks(task))
            if load is not None and pipeline.accepts(load, allowance):
                self._place(task, load, pipeline.requirements, allowance, self._confirmed)
            else:
                self._refused.append(_Refusal([task], pipeline, [load] if load else []))

    def _assign(self, group: list[Task], pipeline: Pipeline) -> None:
        """Find nodes for tasks of one service and spec version."""
        requirements = pipeline.requirements
        ranked = self._criteria_of(group[0])
        if old_nodes := {old.node_id for task in group for old in self._nodes.replaced_tasks(task)}:
            ranked = ranked._replace(allowance_nodes=frozenset(old_nodes))
        tree = self._tree(pipeline, counts_size=ranked.counts_size)
        running = self._nodes.nodes_with(requirements.service_id) if tree.branches else ()
        counts = tree.counts(requirements.service_id, running)
        refused: list[Task] = []
        with GroupPicker(ranked, tree, counts) as picker:
            for task in group:
                replaced = self._nodes.replaced_tasks(task)
                accepts = (
                    _with_allowance(pipeline, task, replaced) if replaced else pipeline.has_room
                )
                load = picker.pick(accepts)
                if load is None:
                    refused.append(task)
                    continue
                allowance = allowance_on(load.id, task, replaced) if replaced else NO_ALLOWANCE
                self._place(task, load, requirements, allowance, self._assigned)
        if refused and any(node.full_disks for node in self._state.nodes):
            refused = self._restart_on_full_nodes(refused, pipeline)
        if refused:
            self._refused.append(_Refusal(refused, pipeline, self._nodes.nodes.values()))

    def _restart_on_full_nodes(self, tasks: list[Task], pipeline: Pipeline) -> list[Task]:
        """Assign tasks whose slot has run to nodes that have run their image; return the others."""
        full = {node.id for node in self._state.nodes if node.full_disks}
        cluster = self._state.cluster
        keeps_no_history = cluster is not None and cluster.task_history_limit in (0, 1)
        if keeps_no_history:  # so nobody knows which tasks have run
            return [task for task in tasks if not self._assign_among(task, full, pipeline)]
        others = self._state.tasks_of_service(tasks[0].service_id)
        ran = [
            other for other in others if other.running_since or other.status.container is not None
        ]
        slots_that_ran = {other.slot for other in ran}
        image = tasks[0].spec.container.image
        nodes = full & {other.node_id for other in ran if other.spec.container.image == image}
        refused = []
        for task in tasks:
            is_assigned = task.slot in slots_that_ran and self._assign_among(task, nodes, pipeline)
            if not is_assigned:
                refused.append(task)
        return refused

    def _assign_to_data(self, group: list[Task], pipeline: Pipeline) -> None:
        """Assign tasks with mounts to the nodes that have their data, or else their front."""
        free: list[Task] = []
        others = self._places.volumes.nodes_with_volumes(group[0])  # each is tried once
        for task in group:
            if self._refuse_if_beside_run(task):
                continue
            first = len(self._updated)
            place = self._place_of(task)
            if place.refusal:
                self._refuse([task], self._why_refused(task, place))
            elif not (
                self._decide_by_front(task, place, pipeline)
                or self._assign_to_preferred(task, place, others, pipeline)
            ):
                if place.nodes:
                    self._assign_within(task, place, pipeline)
                elif self._places.needs_of(task):  # the next task may need the same storage
                    self._assign([task], pipeline)
                else:
                    free.append(task)
            for updated in self._updated[first:]:
                if updated.node_id:
                    self._record_placement(updated)
        if free:
            self._assign(free, pipeline)

    def _place_of(self, task: Task) -> AllowedNodes:
        """Return where a task may run, and stop the tasks that it waits for."""
        if waiting := wait_for_move(self._state, self._places.needs_of(task)):
            return waiting
        place = self._after_former_writers(task, self._places.place_of(task))
        renewal = self._places.renewal_for(task)
        if place == renewal.place:  # nothing else keeps it waiting
            for user in renewal.users:
                self._stop(user)
        if place.refusal or len(place.nodes) == 1:
            return place
        return self._with_room_for_group(task, place)

    def _decide_by_front(self, task: Task, place: AllowedNodes, pipeline: Pipeline) -> bool:
        """Assign a task to the node of its front, or let it wait; return whether either happened.

        A further replica for which that node has no room does not wait.
        """
        affinity = self._fronts.affinity_of(task)
        if not affinity.choices:
            return False
        allowed = self._nodes_with_paths(task, place) or place.nodes or self._nodes.nodes.keys()
        tried: dict[NodeId, NodeLoad] = {}
        for choice in affinity.choices:
            nodes = sorted(one for one in choice if one in allowed and one in self._nodes.nodes)
            if self._assign_among(task, nodes, pipeline):
                return True
            tried |= {one: self._nodes.nodes[one] for one in nodes}
        loads = [load for load in tried.values() if suits(task.spec, load.node)]
        is_seen = any(one.is_ready and one.tasks_of_service.get(task.service_id) for one in loads)
        if not affinity.reason or not loads or is_seen:
            return False
        self._refused.append(_Refusal([task], pipeline.at_home, loads, affinity.reason))
        return True

    def _assign_to_preferred(
        self, task: Task, place: AllowedNodes, having: Iterator[NodeId], pipeline: Pipeline
    ) -> bool:
        """Try the nodes that may have a task's data, then those with its paths or partners."""
        if len(place.nodes) == 1:
            return False
        last = node_of_unwritten(self._state, task)
        if last is not None and (not place.nodes or last in place.nodes):
            failures = self._criteria.failures.of(task.service_id, task.spec_version)
            if last not in failures.suspected and self._assign_among(task, (last,), pipeline):
                return True
        if self._prefers_volumes(task, place) and self._assign_to_volumes(task, having, pipeline):
            return True
        if self._assign_among(task, self._nodes_with_paths(task, place), pipeline):
            return True
        service = self._state.service_of(task)
        if service is None:
            return False
        partners = self._criteria.sites.nodes_of_partners(service, self._places)
        return self._assign_among(task, partners & (place.nodes or partners), pipeline)

    def _prefers_volumes(self, task: Task, place: AllowedNodes) -> bool:
        """Whether a task that nothing binds should go to a node that has its volumes.

        A volume that may begin empty must not draw a task back that the rebalancer moves.
        """
        if place.nodes or self._places.volumes.bound_volumes(task):
            return False
        if any(map(has_own_data, mounts_of(task.spec))):
            return True
        slot = self._state.tasks_of_service(task.service_id, task.slot)
        placed = (other for other in slot if other.node_id)
        last = max(placed, key=creation_order, default=None)
        return last is None or not last.is_moving

    def _nodes_with_paths(self, task: Task, place: AllowedNodes) -> frozenset[NodeId]:
        """Return the nodes that had the absolute paths of a task, and if possible of its group."""
        group = self._places.group_of(task)
        own = self._state.service_by_name(task.service_name)
        found: frozenset[NodeId] = frozenset()
        for service in filter(None, (own, *(group.services if group else ()))):
            having = frozenset(service.nodes_with_paths)
            if place.nodes:
                having &= place.nodes
            if not found:
                found = having
            elif found & having:  # a service narrows the choice, but never to nothing
                found &= having
        return found

    def _assign_within(self, task: Task, place: AllowedNodes, pipeline: Pipeline) -> None:
        if not self._assign_among(task, place.nodes, pipeline):
            loads = [self._nodes.nodes[node_id] for node_id in place.nodes]
            reason = place.reason or "it shares storage with other services"
            self._refused.append(_Refusal([task], pipeline.at_home, loads, reason))

    def _record_placement(self, placed: Task) -> None:
        """Make a placement count for the following decisions of this pass.

        If the task's volumes begin anew on its node, the pass continues with a state that has their
        new homes. One-off tasks that still use the old volumes are stopped.
        """
        cluster = self._state.cluster
        node = self._state.node(placed.node_id)
        names = self._places.renewal_for(placed).volumes
        if not names or cluster is None or node is None:
            self._places.note(placed)
            return
        for run in runs_left_with(self._state, names):
            self._stop(run)
        self._renewed = with_renewed(cluster, names, node, self._now)
        self._state = self._state.preview([Updated(self._renewed)], self._state.revision)
        self._places = TaskPlaces(self._state, self._now)
        for task in self._placed():
            self._places.note(task)

    def _stop(self, task: Task) -> None:
        if task.is_wanted:
            self._stopped.setdefault(task.id, replace(task, desired_state=TaskState.SHUTDOWN))

    def _assign_to_volumes(self, task: Task, others: Iterator[NodeId], pipeline: Pipeline) -> bool:
        """Try the task's former node, then the `others`, if they run no task of its service."""
        former = self._places.volumes.former_node(task)
        for node_id in chain([former], others) if former else others:
            if self._assign_among(task, (node_id,), pipeline, is_alone=True):
                return True
        return False

    def _offer_for(self, task: Task) -> Offer | None:
        """Return the offer for a task's lost data, and note when its text may change."""
        service = self._state.service_of(task)
        if service is None:
            return None
        owner = stack_of(service.spec.labels) or service.id
        if owner not in self._found_offers:
            found = (find(self._state, service, self._now) for find in self._offers)
            self._found_offers[owner] = next(filter(None, found), None)
            if offer := self._found_offers[owner]:
                self._wakes.append(offer.until)
        return self._found_offers[owner]

    def _why_refused(self, task: Task, place: AllowedNodes) -> TaskError:
        """Return the error of a task that has no place, and note when that text may change."""
        offer = self._offer_for(task) if place.lost else None
        if place.until is not None:
            self._wakes.append(place.until)
        why = "; ".join(filter(None, (place.refusal, offer.text if offer else place.last_resort)))
        if place.is_brief:  # a missing node fails a deployment, but a short wait does not
            return _waiting(why)
        remedy = offer.remedy if offer else place.last_resort or place.remedy
        if not remedy:
            return unplaced("no-node", why)
        error = unplaced(
            "data-restorable" if offer and offer.can_restore else "data-unavailable", why
        )
        return error._replace(
            detail=place.problem or place.refusal,
            remedy=remedy,
            failover_after_s=offer.failover_after_s if offer else 0,
        )

    def _after_former_writers(self, task: Task, place: AllowedNodes) -> AllowedNodes:
        """Refuse a place while there are former writers, and stop them.

        A former writer still writes to storage that `task` takes over. It is stopped here because
        the update of its service may itself wait for `task`, as with `depends_on`.
        """
        if place.refusal and not place.is_brief:
            return place
        for service, storage in self._former_writers.given_away(task):
            return AllowedNodes(
                refusal=f"{service.spec.name} has taken over {storage}", is_brief=True
            )
        for other, storage in self._former_writers.of(task):
            self._stop(other)
            place = AllowedNodes(refusal=f"{other.name} still writes to {storage}", is_brief=True)
        return place

    def _with_room_for_group(self, task: Task, place: AllowedNodes) -> AllowedNodes:
        """Narrow a place down to the nodes that take the task's whole group, if there are such."""
        group = self._places.group_of(task) or self._places.group_of_replicas(task)
        if group is None:
            return place
        ready = [load for load in self._nodes.nodes.values() if load.is_ready]
        if group.storage not in self._nodes_with_room:  # its first task decides for the others
            self._nodes_with_room[group.storage] = nodes_with_room(self._state, group, ready)
        loads = {load.id for load in ready if not place.nodes or load.id in place.nodes}
        roomy = self._nodes_with_room[group.storage] & loads
        return replace(place, nodes=roomy) if 0 < len(roomy) < len(loads) else place

    def _assign_among(
        self, task: Task, nodes: Iterable[NodeId], pipeline: Pipeline, *, is_alone: bool = False
    ) -> bool:
        """Assign a task to the best node where it belongs; return whether one accepts it.

        With `is_alone`, nodes with another task of the service are skipped.
        """
        service_id = pipeline.requirements.service_id
        replaced = self._nodes.replaced_tasks(task)
        loads = self._nodes.nodes
        found = [loads[node_id] for node_id in nodes if node_id in loads]
        if is_alone:
            found = [load for load in found if not load.tasks_of_service.get(service_id)]
        elif len(found) > 1:
            found.sort(key=self._criteria_of(task).rank)
        for load in found:
            allowance = allowance_on(load.id, task, replaced)
            if pipeline.at_home.accepts(load, allowance):
                self._place(task, load, pipeline.requirements, allowance, self._assigned)
                return True
        return False

    def _tree(self, pipeline: Pipeline, *, counts_size: bool) -> Tree:
        """Return the eligible nodes, divided by the spread preferences."""
        requirements = pipeline.requirements
        key = (requirements.node, requirements.spread_over, counts_size)
        if key not in self._trees:
            loads = self._cache.eligible(pipeline)
            self._trees[key] = Tree(loads, requirements.spread_over, counts_size=counts_size)
        return self._trees[key]

    def _place(
        self,
        task: Task,
        load: NodeLoad,
        requirements: Requirements,
        allowance: Allowance,
        status: TaskStatus,
    ) -> None:
        assert may_move(Writer.SCHEDULER, task.status.state, TaskState.ASSIGNED)
        given = self._nodes.assign(task, load, requirements, allowance.generic)
        placed = replace(task, node_id=load.id, status=status, assigned_generic_resources=given)
        self._updated.append(placed)
        self._fronts.note(placed)
        self._criteria.sites.note(placed)
        if task.one_off is not None:
            self._runs.append(placed)

    def _refuse(self, tasks: list[Task], error: TaskError) -> None:
        """Write the error to the status of each task, unless it is there already."""
        for task in tasks:
            status = task.status.with_error(error)
            if status != task.status:
                self._updated.append(replace(task, status=status))


def _waiting(why: str) -> TaskError:
    return TaskError("waiting", f"waiting: {why}")


def _with_allowance(pipeline: Pipeline, task: Task, replaced: list[Task]) -> Accepts:
    return lambda load: pipeline.has_room(load, allowance_on(load.id, task, replaced))
