"""Keeps one running task in each slot of every replicated service.

`slot_reconciler` replaces the tasks of a slot, and `rolling_update` limits how many at a time.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence, Set
from itertools import islice, zip_longest
from typing import NamedTuple

from msgspec.structs import replace

from cluster.locality.claims import with_remaining
from cluster.locality.fronts.places import FrontPlaces
from cluster.locality.storage import has_storage_of_slots
from cluster.locality.task_places import TaskPlaces
from cluster.model.ids import NewId, TaskId
from cluster.model.nodes.constraint import attribute
from cluster.model.placement import Placement
from cluster.model.services.service import Service
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import slot_order
from cluster.model.units import Timestamp
from cluster.orchestrator.affected_services import SlotKeys
from cluster.orchestrator.dependencies import plan_running_spec, settling_until, unmet_dependencies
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
from cluster.store.change import ChangePlan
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
    ) -> ChangePlan:
        if unmet_dependencies(state, stored) or settling_until(state, stored, now):
            return plan_running_spec(state, stored, self._plan, now, new_id)
        if stored.spec.replicas and has_steps_left(state, stored):
            return plan_first_task(state, stored, self._plan, (), now, new_id)
        return self._plan(state, stored, now, new_id)

    def plan_slot(self, reconciler: SlotReconciler, place: str) -> ChangePlan:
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
    ) -> ChangePlan:
        """Plan all slots of a service, as if the tasks in `without` did not exist."""
        tasks = [t for t in state.tasks_of_service(stored.id) if t.id not in without]
        service = stored
        removed = list[Slot]()
        reconciler = SlotReconciler(state, service, now, new_id)
        updates = is_in_progress(stored.update_status) or fails_completed_update(stored, tasks)
        settled = set[int]() if updates else reconciler.settled_slots(tasks)
        by_key = group(task for task in tasks if task.slot not in settled)
        is_surplus = len(settled) + len(by_key) > stored.spec.replicas
        if updates or is_surplus or any(map(reconciler.is_all_outdated, by_key.values())):
            settled = set()  # these decisions depend on all slots
            by_key = group(tasks)
            service = with_failure_action(state, stored, by_key.values(), now)
            reconciler = SlotReconciler(state, service, now, new_id)
            removed = _surplus([s for s in by_key.values() if s.tasks], service, state, reconciler)
        for slot in removed:
            slot.set_all_desired(TaskState.REMOVE, now)
        slots = [slot for slot in by_key.values() if slot.tasks]
        number_missing = service.spec.replicas - len(slots) - len(settled)
        slots += _missing(service, by_key, settled, min(number_missing, MAX_NEW_SLOTS))
        slots.sort(key=lambda slot: slot.key)
        update = RollingUpdate(service, reconciler, now)
        plan = update.reconcile(stored, slots, kept=removed)
        if removed and service.spec.replicas == 1:
            with_homes = with_remaining(state, service, slots[0].stored)
            if with_homes is not None:
                plan = replace(plan, update=(*plan.update, with_homes))
        return replace(plan, wake_at=now) if number_missing > MAX_NEW_SLOTS else plan


class _Placed(NamedTuple):
    """A slot with a running task, and where that task is in the tree of spread preferences."""

    slot: Slot
    branches: tuple[str, ...]  # its node's value for each label, and last the ID of the node


def _surplus(
    slots: Sequence[Slot], service: Service, state: ClusterState, reconciler: SlotReconciler
) -> list[Slot]:
    """Choose the slots to remove when the service has too many.

    Storage decides first:

    - If each slot has its own storage, the highest slots go.
    - If one replica remains, it is a task on the node that has the service's data.
    - Slots with data in anonymous volumes stay before others, as they also come back first.

    Otherwise slots without a running task go first. Then come those in the branches of the spread
    preferences with the most tasks, then on the nodes with the most, then the highest numbers. So
    the remaining tasks are spread as if they had just been placed. Tasks that are with their front
    proxy stay before all others.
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
    ordered = _evenly_spread_first(slots, service, state, reconciler)
    if nodes := FrontPlaces(state).nodes_to_keep(service):
        ordered.sort(key=lambda slot: slot.running is None or slot.running.node_id not in nodes)
    return ordered[service.spec.replicas :]


def _evenly_spread_first(
    slots: Sequence[Slot], service: Service, state: ClusterState, reconciler: SlotReconciler
) -> list[Slot]:
    """Order slots so that the first ones are spread evenly; those that do not run come last."""
    labels = (service.spec.task_template.placement or Placement()).spread_over
    placed: list[_Placed] = []
    unplaced: list[Slot] = []
    for slot in slots:
        running = slot.running
        if running is None or reconciler.is_lost(running):
            unplaced.append(slot)
            continue
        node = state.node(running.node_id)
        values = (attribute(node, label) if node else "" for label in labels)
        placed.append(_Placed(slot, (*values, running.node_id)))
    return [*_in_turn(placed), *unplaced]


def _in_turn(placed: Sequence[_Placed]) -> list[Slot]:
    """Order slots by taking one from each branch in turn, at every level of the tree."""
    if len(placed) <= 1 or not placed[0].branches:
        return [entry.slot for entry in placed]
    by_branch: defaultdict[str, list[_Placed]] = defaultdict(list)
    for entry in placed:
        by_branch[entry.branches[0]].append(_Placed(entry.slot, entry.branches[1:]))
    ordered: list[Slot] = []
    for turn in zip_longest(*map(_in_turn, by_branch.values())):
        ordered += sorted(filter(None, turn), key=lambda slot: slot.key)
    return ordered


def _missing(
    service: Service, by_key: Mapping[SlotKey, Slot], settled: Set[int], number_missing: int
) -> list[Slot]:
    """Return empty slots, the free ones that come first in `slot_order`.

    The number of a removed slot is free at once: the new task waits until the old one has stopped.
    """
    unsettled = (n for n in slot_order(service) if n not in settled)
    free = (n for n in unsettled if n not in by_key or not by_key[n].tasks)
    return [by_key.get(n) or Slot(n, ()) for n in islice(free, max(0, number_missing))]
