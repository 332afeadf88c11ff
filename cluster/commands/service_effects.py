"""Says what a change would do to services: which tasks stop and start, and where their data is.

`cluster.api.routes.trials` passes a transaction that was thrown away, and `reconcilers` plays it
through. The dashboard shows the sentences as they are. They name only the changed services, their
storage and nodes, and the reasons that waiting tasks would show, so a deploy token gets them too.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple

from cluster.commands.guard.mounted_data import (
    Mounted,
    mounted_in,
    nodes_with_data,
    project_path,
)
from cluster.commands.reconcilers import Reconcilers
from cluster.locality.storage import Storage, elsewhere_in, mounted_by
from cluster.locality.task_places import TaskPlaces
from cluster.locality.update_order import starts_first_by_default
from cluster.model.ids import NodeId
from cluster.model.messages.diagnosis import Severity
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.orchestrator.constraint_enforcer import has_room_to_run
from cluster.orchestrator.outdated_tasks import OutdatedCheck
from cluster.orchestrator.update_failures import policy_in_force
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.project_files import shown_path
from stack.engine_api.wording import counted, name_some

_MAX_NAMED: Final = 5  # in one sentence; the others are counted

Outcome = Literal[
    "removed",
    "stops",
    "waits",
    "other data",
    "leaves data",
    "runs again",
    "restarts",
    "updated",
    "starts",
    "shrinks",
    "grows",
]

_SEVERITIES: Final[Mapping[Outcome, Severity]] = {
    "removed": "error",
    "stops": "error",
    "waits": "warning",
    "other data": "warning",
    "leaves data": "warning",
    "runs again": "warning",
    "restarts": "warning",
    "updated": "note",
    "starts": "note",
    "shrinks": "note",
    "grows": "note",
}
"""The outcomes in the order of their weight."""


class ServiceEffect(NamedTuple):
    """What a change does to one service; `outcome` is the weightiest of that."""

    name: str
    outcome: Outcome
    text: str

    @property
    def severity(self) -> Severity:
        """Whether the service ends (error), needs a second thought (warning), or goes on (note)."""
        return _SEVERITIES[self.outcome]


def service_effects(before: ClusterState, tx: Transaction) -> list[ServiceEffect]:
    """Return an effect for each service whose tasks a transaction touches, sorted by name."""
    changes = [change for change in tx.changes if isinstance(change.item, Service)]
    played = Reconcilers(tx.now).follow(tx.state, changes)
    comparison = _Comparison(before, played, TaskPlaces(played, tx.now))
    names = {change.item.spec.name for change in changes if isinstance(change.item, Service)}
    effects = []
    for name in sorted(names):
        if facts := list(comparison.facts_of(name)):
            outcomes = {fact.outcome for fact in facts}
            outcome = next(one for one in _SEVERITIES if one in outcomes)
            effects.append(ServiceEffect(name, outcome, " ".join(fact.text for fact in facts)))
    return effects


class _Fact(NamedTuple):
    """One sentence of an effect."""

    outcome: Outcome
    text: str


class _Comparison:
    """Compares services before a change, and after the leader has reacted to it."""

    def __init__(self, before: ClusterState, after: ClusterState, places: TaskPlaces) -> None:
        self._before = before
        self._after = after
        self._places = places

    def facts_of(self, name: str) -> Iterator[_Fact]:
        old = self._before.service_by_name(name)
        new = self._after.service_by_name(name)
        if old is not None and new is not None and old.id == new.id:
            yield from self._of_changed(old, new)
            return
        if old is not None:
            tasks = list(_tasks_by_slot(self._before, old).values())
            text = "It is removed." if new is None else "It is removed, as its mode changes."
            yield _Fact("removed", text)
            yield from self._of_ending(old, tasks, staying=())
        if new is not None:
            yield _Fact("starts", "It is created again.")
            yield from self._of_added(new, list(_tasks_by_slot(self._after, new).values()))

    def _of_changed(self, old: Service, new: Service) -> Iterator[_Fact]:
        if old.spec == new.spec:
            return
        had = _tasks_by_slot(self._before, old)
        has = _tasks_by_slot(self._after, new)
        is_replicated = new.spec.mode_name == "replicated"
        ending = []
        if is_replicated and new.spec.replicas < len(had):
            ending = [task for slot, task in had.items() if slot not in has]
        if new.spec.is_stopped and not old.spec.is_stopped:
            ending = list(had.values())
        ended = {task.id for task in ending}
        staying = [task for task in had.values() if task.id not in ended]
        if ending and not staying:
            yield _Fact("stops", "It runs nowhere afterwards.")
        elif new.job_iteration != old.job_iteration:
            yield _Fact("runs again", "The job runs again.")
        elif any(map(OutdatedCheck(self._after, new), staying)):
            yield self._of_replaced(new, len(staying))
        yield from self._of_ending(old, ending, staying)
        if is_replicated and new.spec.replicas > len(had):
            yield from self._of_added(new, [task for slot, task in has.items() if slot not in had])
        yield from _of_mounts(old, new)

    def _of_replaced(self, service: Service, tasks: int) -> _Fact:
        if tasks > 1:
            return _Fact("updated", f"New tasks replace {tasks} present ones.")
        starts_first = policy_in_force(service).order == "start-first"
        if not starts_first and starts_first_by_default(self._after, service):
            active = (task for task in self._after.tasks_of_service(service.id) if task.is_active)
            starts_first = all(has_room_to_run(self._after, task) for task in active)
        if starts_first and not self._places.volumes.has_one_writer(service):
            return _Fact("updated", "A new task starts before the present one stops.")
        return _Fact("restarts", "It is down until its new task has started.")

    def _of_ending(
        self, service: Service, ending: Sequence[Task], staying: Iterable[Task]
    ) -> Iterator[_Fact]:
        """Yield which tasks stop for good, and the data that no task of the service then uses."""
        if not ending:
            return
        verb = "stops" if len(ending) == 1 else "stop"
        yield _Fact("shrinks", f"{name_some((task.name for task in ending), _MAX_NAMED)} {verb}.")
        used = {(one, task.node_id) for task in staying for one, _ in mounted_by(task)}
        left = defaultdict[tuple[Storage, NodeId], list[str]](list)
        for task in ending:
            for storage in self._data_of(task):
                if (storage, task.node_id) not in used:
                    left[storage, task.node_id].append(task.name)
        for (storage, node_id), names in list(left.items())[:_MAX_NAMED]:
            yield _Fact(
                "leaves data",
                f"The data of {name_some(names, _MAX_NAMED)} stays behind on"
                f" {self._named([node_id])}, in {_shown(service, storage)}.",
            )
        if len(left) > _MAX_NAMED:
            yield _Fact("leaves data", f"So does the data in {len(left) - _MAX_NAMED} more places.")

    def _data_of(self, task: Task) -> Iterator[Storage]:
        """Yield the storage on a task's node to which it may have written."""
        state = self._before
        for storage, mount in mounted_by(task) if task.node_id else ():
            is_local = not elsewhere_in(state).has(storage)
            if not is_local or not Mounted(storage, mount, mount.target).may_be_written:
                continue
            nodes = (node.id for node in nodes_with_data(state, storage.name))
            if storage.kind == "path" or task.node_id in nodes:
                yield storage

    def _of_added(self, service: Service, added: Sequence[Task]) -> Iterator[_Fact]:
        """Yield where the tasks of new slots start, or why they wait."""
        placed = [task for task in added if task.status.state >= TaskState.ASSIGNED]
        waiting = [task for task in added if task.status.state < TaskState.ASSIGNED]
        tasks = _tasks_by_slot(self._after, service).values()
        nodes = {task.node_id for task in tasks if task.node_id}
        # The orchestrator fills only so many slots at once, and none while a dependency lacks.
        is_whole = len(tasks) >= service.spec.replicas
        data = self._common_data(service, placed[0]) if placed and len(nodes) == 1 else ""
        if data:
            text = (
                f"All its tasks run on {self._named(nodes)}, because their data is there: {data}."
            )
            yield _Fact("grows", text)
        elif placed:
            subject = counted(len(placed), "new task") if is_whole else "new tasks"
            where = self._named(task.node_id for task in placed)
            yield _Fact("grows", f"The cluster starts {subject}, probably on {where}.")
        if reason := next((task.status.error for task in waiting if task.status.error), ""):
            subject = counted(len(waiting), "new task") if is_whole else "New tasks"
            yield _Fact("waits", f"{subject} would wait: {reason}.")

    def _common_data(self, service: Service, task: Task) -> str:
        """Name the existing storage that keeps all replicas on its node; "" if there is none."""
        places = self._places
        of_next_slot = places.storages.needs_of_slot(service, task.slot + 1)
        common = (one for one in places.needs_of(task) if one in of_next_slot)
        names = (_shown(service, one) for one in common if places.nodes_of(one))
        return name_some(names, _MAX_NAMED)

    def _named(self, node_ids: Iterable[NodeId]) -> str:
        nodes = filter(None, map(self._after.node, set(node_ids)))
        return name_some(sorted(node.shown_name for node in nodes), _MAX_NAMED) or "a removed node"


def _tasks_by_slot(state: ClusterState, service: Service) -> dict[int | NodeId, Task]:
    """Return the wanted task of each slot in order, or of each node for a global service."""
    tasks = state.tasks_of_service(service.id)
    wanted = (task for task in tasks if task.is_active and task.one_off is None)
    ordered = sorted(wanted, key=lambda task: (task.slot, task.status.state))
    return {task.place: task for task in ordered}


def _of_mounts(old: Service, new: Service) -> Iterator[_Fact]:
    """Yield the places in the containers that get another volume or path, or lose theirs."""
    had = {one.target: _shown(old, one.storage) for one in mounted_in(old)}
    has = {one.target: _shown(new, one.storage) for one in mounted_in(new)}
    for target in sorted(had.keys() | has.keys()):
        if target not in has:
            yield _Fact("other data", f"It no longer has {had[target]} at {target}.")
        elif target not in had:
            yield _Fact("other data", f"It gets {has[target]} at {target}.")
        elif had[target] != has[target]:
            text = f"It gets {has[target]} at {target}, in place of {had[target]}."
            yield _Fact("other data", text)


def _shown(service: Service, storage: Storage) -> str:
    """Name storage as the service's files do."""
    path = project_path(service, storage)
    return shown_path(path) if path else str(storage)
