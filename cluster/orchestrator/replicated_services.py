"""Keeps one running task in each slot of every replicated service.

`slot_reconciler` replaces the tasks of a slot, and `rolling_update` limits how many at a time.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence, Set
from itertools import islice, zip_longest

from msgspec.structs import replace

from cluster.locality.claims import with_remaining
from cluster.locality.storage import has_storage_of_slots
from cluster.locality.task_places import TaskPlaces
from cluster.model.constraint import attribute
from cluster.model.ids import NewId, TaskId
from cluster.model.placement import Placement
from cluster.model.service import Service
from cluster.model.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.model.volume_mounts import slot_order
from cluster.orchestrator.affected_services import SlotKeys
from cluster.orchestrator.dependencies import plan_running_spec, unmet_dependencies
from cluster.orchestrator.first_task import plan_first_task
from cluster.orchestrator.pre_start import has_steps_left
from cluster.orchestrator.rolling_update import SERVICE_WRITES, RollingUpdate
from cluster.orchestrator.slot_reconciler import SlotReconciler
from cluster.orchestrator.slots import Slot, SlotKey, group, plan_of
from cluster.orchestrator.update_failures import (
    fails_completed_update,
    is_in_progress,
    with_failure_action,
)
from cluster.store.change import Plan
from cluster.store.state import ClusterState

MAX_NEW_SLOTS = 250
"""Slots filled in one plan; the controller yields to other coroutines between plans."""


class ReplicatedServices(SlotKeys):
    """Keeps one task for each slot up to the number of replicas; keys for services and slots."""

    name = "replicated services"
    writes = SERVICE_WRITES | {"Cluster.volume_homes", "Cluster.path_homes"}
    modes = frozenset({"replicated"})

    def plan_service(
        self, state: ClusterState, stored: Service, now: Timestamp, new_id: NewId
    ) -> Plan:
        if unmet_dependencies(state, stored):
            return plan_running_spec(state, stored, self._plan, now, new_id)
        if stored.spec.replicas and has_steps_left(state, stored):
            return plan_first_task(state, stored, self._plan, (), now, new_id)
        return self._plan(state, stored, now, new_id)

    def plan_slot(self, reconciler: SlotReconciler, place: str) -> Plan:
        slot = Slot(int(place), reconciler.state.tasks_of_service(reconciler.service.id, place))
        if slot.tasks:  # otherwise the service was scaled down
            reconciler.reconcile(slot)
        return plan_of([slot], reconciler.wake_times, reconciler.now)

    def _plan(
        self,
        state: ClusterState,
        stored: Service,
        now: Timestamp,
        new_id: NewId,
        without: Collection[TaskId] = (),
    ) -> Plan:
        tasks = [t for t in state.tasks_of_service(stored.id) if t.id not in without]
        service = stored
        removed = list[Slot]()
        reconciler = SlotReconciler(state, service, now, new_id)
        updates = is_in_progress(stored.update_status) or fails_completed_update(stored, tasks)
        settled = set[int]() if updates else reconciler.settled_slots(tasks)
        every = group(task for task in tasks if task.slot not in settled)
        is_surplus = len(settled) + len(every) > stored.spec.replicas
        if updates or is_surplus or any(map(reconciler.is_all_outdated, every.values())):
            settled, every = set(), group(tasks)  # these decisions depend on all slots
            service = with_failure_action(state, stored, every.values(), now)
            reconciler = SlotReconciler(state, service, now, new_id)
            removed = _surplus([s for s in every.values() if s.tasks], service, state, reconciler)
        for slot in removed:
            slot.set_all_desired(TaskState.REMOVE, now)
        slots = [slot for slot in every.values() if slot.tasks]
        number_missing = service.spec.replicas - len(slots) - len(settled)
        slots += _missing(service, every, settled, min(number_missing, MAX_NEW_SLOTS))
        slots.sort(key=lambda slot: slot.key)
        update = RollingUpdate(service, reconciler, now)
        plan = update.reconcile(stored, slots, kept=removed)
        if removed and service.spec.replicas == 1:
            claims = filter(None, [with_remaining(state, service, slots[0].stored)])
            plan = replace(plan, update=(*plan.update, *claims))
        return replace(plan, wake_at=now) if number_missing > MAX_NEW_SLOTS else plan


def _surplus(
    slots: Sequence[Slot], service: Service, state: ClusterState, reconciler: SlotReconciler
) -> list[Slot]:
    """Choose the slots to remove when the service has too many.

    First those without a running task, then from the branches of the spread preferences with the
    most tasks, then from the nodes with the most, then the highest numbers. The remaining tasks are
    spread as if they had just been placed. Storage comes before that: where each slot has its own,
    the highest go, and a single task stays on the node that has the service's data. The slots with
    data in anonymous volumes stay before others, as they also come back first.
    """
    if len(slots) <= service.spec.replicas:
        return []
    if has_storage_of_slots(service):
        return list(slots[service.spec.replicas :])
    if service.anonymous_targets:
        slots = sorted(
            slots, key=lambda slot: (slot.key not in service.anonymous_targets, slot.key)
        )
    if service.spec.replicas == 1:
        places = TaskPlaces(state, Timestamp(0))
        at_home = [s for s in slots if s.running and not places.is_misplaced(s.running)]
        if 0 < len(at_home) < sum(1 for slot in slots if slot.running):
            return [slot for slot in slots if slot is not at_home[0]]
    if service.anonymous_targets:
        return list(slots[service.spec.replicas :])
    labels = (service.spec.task_template.placement or Placement()).spread_over
    placed: list[tuple[Slot, tuple[str, ...]]] = []
    unplaced: list[Slot] = []
    for slot in slots:
        running = slot.running
        if running is None or reconciler.is_lost(running):
            unplaced.append(slot)
            continue
        node = state.node(running.node_id)
        values = (attribute(node, label) if node else "" for label in labels)
        placed.append((slot, (*values, running.node_id)))
    return [*_in_turn(placed), *unplaced][service.spec.replicas :]


def _in_turn(placed: Sequence[tuple[Slot, tuple[str, ...]]]) -> list[Slot]:
    """Order slots, with their branch at each level, so that the first ones are spread evenly."""
    if not placed[1:] or not placed[0][1]:
        return [slot for slot, _ in placed]
    branches: defaultdict[str, list[tuple[Slot, tuple[str, ...]]]] = defaultdict(list)
    for slot, (branch, *rest) in placed:
        branches[branch].append((slot, tuple(rest)))
    turns = zip_longest(*map(_in_turn, branches.values()))
    return [
        slot for turn in turns for slot in sorted(filter(None, turn), key=lambda slot: slot.key)
    ]


def _missing(
    service: Service, every: Mapping[SlotKey, Slot], settled: Set[int], number_missing: int
) -> list[Slot]:
    """Return empty slots, the free ones that come first in `slot_order`.

    The number of a removed slot is free at once: the new task waits until the old one has stopped.
    """
    unsettled = (n for n in slot_order(service) if n not in settled)
    free = (n for n in unsettled if n not in every or not every[n].tasks)
    return [every.get(n) or Slot(n, ()) for n in islice(free, max(0, number_missing))]
