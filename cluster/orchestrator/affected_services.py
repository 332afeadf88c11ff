"""Maps a change of the state to the services and slots that must be reconciled, for all modes.

Most changes of a task or a node concern one slot. Each slot has a key, ``SERVICE SLOT``, so that
the work does not grow with the service. The service's key covers all slots, and is used whenever a
decision may depend on several.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable

from msgspec.structs import replace

from cluster.model.ids import NewId, ServiceId
from cluster.model.nodes.node import Node
from cluster.model.services.service import ModeName, Service
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.orchestrator.dependencies import settling_until, unmet_dependencies
from cluster.orchestrator.drain_order import waiting_for
from cluster.orchestrator.pre_start import has_steps_left, has_surely_begun
from cluster.orchestrator.scheduled_services import is_scheduled
from cluster.orchestrator.slot_reconciler import SlotReconciler
from cluster.orchestrator.slots import Slot, SlotKey
from cluster.orchestrator.update_failures import fails_completed_update, is_in_progress, is_paused
from cluster.store.change import NOTHING, Change, ChangePlan, Deleted
from cluster.store.state import ClusterState
from stack.engine_api.extensions import dependencies_of

_TRANSIENT = frozenset(one for one in TaskState if one < TaskState.RUNNING) - {TaskState.READY}
"""Task states on which no decision about a service depends, unless they come with an error."""


class ServiceKeys:
    """The keys of a reconciler: the IDs of the services with its modes."""

    modes: frozenset[ModeName]

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        keys: set[str] = set()
        item = change.item
        match item:
            case Service():
                keys = {one.id for one in (item, *_dependents(state, item.spec.name))}
            case Task() if isinstance(change, Deleted) or not _is_under_way(state, item):
                dependents = _dependents(state, item.service_name)
                keys = {one.id for one in dependents if not has_surely_begun(state, one)}
                keys.update(one.id for one in waiting_for(state, item))
                keys.add(self.key_of(state, item.service_id, item.place, item))
            case Node():
                slots = {(task.service_id, task.place) for task in state.tasks_of_node(item.id)}
                # the node may now need a task of any global service
                slots.update((one.id, item.id) for one in state.services.each("global", ""))
                keys = {self.key_of(state, *slot, None) for slot in slots}
        return sorted(key for key in keys if self.find(state, key.partition(" ")[0]))

    def key_of(self, state: ClusterState, key: str, place: SlotKey, task: Task | None) -> str:
        """Return the key for a change of `task` in a slot; `task` is None if a node changed."""
        return key

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return [s.id for s in state.services if s.spec.mode_name in self.modes]

    def find(self, state: ClusterState, key: str) -> Service | None:
        """Return the service of a key, None if it is gone, has another mode or is not to run."""
        service = state.service(ServiceId(key))
        if service is None or service.spec.mode_name not in self.modes:
            return None
        return None if service.is_skipped or is_scheduled(state, service) else service


class SlotKeys(ServiceKeys, ABC):
    """A reconciler with a key for each service, and one for each slot."""

    @abstractmethod
    def plan_service(
        self, state: ClusterState, stored: Service, now: Timestamp, new_id: NewId
    ) -> ChangePlan:
        """Plan all slots of a service."""

    @abstractmethod
    def plan_slot(self, reconciler: SlotReconciler, place: str) -> ChangePlan:
        """Plan one slot, as `plan_service` would."""

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        service_id, _, place = key.partition(" ")
        if (service := self.find(state, service_id)) is None:
            return NOTHING
        if not place:
            return self._plan_through_rollback(state, service, now, new_id)
        reconciler = SlotReconciler(state, service, now, new_id)
        is_held = unmet_dependencies(state, service) or has_steps_left(state, service)
        if is_held or settling_until(state, service, now) or _concerns_update(reconciler, place):
            return NOTHING  # the change that made it so has queued the service's key
        return self.plan_slot(reconciler, place)

    def key_of(self, state: ClusterState, key: str, place: SlotKey, task: Task | None) -> str:
        service = self.find(state, key)
        if service is None or _concerns_others(state, service, task):
            return key
        reconciler = SlotReconciler(state, service, Timestamp(0), str)
        return key if _concerns_update(reconciler, place) else f"{key} {place}"

    def _plan_through_rollback(
        self, state: ClusterState, stored: Service, now: Timestamp, new_id: NewId
    ) -> ChangePlan:
        """Plan a service, and plan it anew if that rolls it back to a spec with steps left.

        Whether one task must first run the `pre_start` steps was decided for the stored spec.
        Without the second plan, every new task of the earlier spec would run them.
        """
        plan = self.plan_service(state, stored, now, new_id)
        changed = _service_in(plan)
        if changed is None or changed.spec_version == stored.spec_version:
            return plan
        if not has_steps_left(state, changed):
            return plan
        plan = self.plan_service(state, changed, now, new_id)
        if _service_in(plan) is not None:
            return plan
        return replace(plan, update=(*plan.update, changed))


def _service_in(plan: ChangePlan) -> Service | None:
    """Return the service as a plan stores it, None if the plan leaves it as it is."""
    return next((item for item in plan.update if isinstance(item, Service)), None)


def _is_under_way(state: ClusterState, task: Task) -> bool:
    """Whether a task is only on its way to running, so that no decision depends on its change."""
    is_to_go = task.is_restarted or task.is_moving or not task.is_wanted
    service = state.service(task.service_id) if task.status.state is TaskState.NEW else None
    if service and dependencies_of(service.spec.labels):
        return False  # with its first task a service no longer waits
    if task.status.awaits_health and _dependents(state, task.service_name):
        return False
    return task.status.state in _TRANSIENT and not (task.status.error or is_to_go)


def _concerns_others(state: ClusterState, service: Service, task: Task | None) -> bool:
    """Whether a change of `task`, or of a node if that is None, may affect other slots."""
    spec = service.spec
    may_wait = dependencies_of(spec.labels) or extensions_of(spec.task_template).pre_start
    if may_wait and not has_surely_begun(state, service):
        return True
    if task is None:
        return is_in_progress(service.update_status)
    if may_wait and task.is_serving and task.spec_version != service.spec_version:
        return True  # it has come back with its node, which may end the wait
    if any(not extensions_of(task.spec).pre_start[n].per_replica for n in task.steps):
        return True
    if is_in_progress(service.update_status):
        is_replaced = not task.is_wanted and task.spec_version != service.spec_version
        return not is_replaced and task.status.state is not TaskState.READY
    if spec.mode_name == "replicated-job":
        return not task.is_active and spec.max_concurrent < spec.total_completions
    return fails_completed_update(service, [task])


def _concerns_update(reconciler: SlotReconciler, place: int | str) -> bool:
    """Whether a slot matters to a rolling update, so that the whole service must be planned.

    The slot may begin an update, make it fail, be skipped by it, or have its last old task.
    """
    service = reconciler.service
    if service.spec.is_job or is_paused(service.update_status):
        return False
    slot = Slot(0, reconciler.state.tasks_of_service(service.id, place))
    if not is_in_progress(service.update_status):
        return reconciler.is_all_outdated(slot)
    current = reconciler.current_task(slot)
    if current is None or current.status.error:
        return True
    return current.status.state is TaskState.RUNNING and reconciler.serves_outdated(slot)


def _dependents(state: ClusterState, name: str) -> list[Service]:
    """Return the services that depend on the one with that name."""
    return state.services.find("dependency", name.lower())
