"""Plans a service whose `pre_start` steps have not all run: one task runs them before all others.

Meanwhile the reconcilers see the service with its old spec, as while it waits for a dependency
(`dependencies`).  The first task is prepared beside the old tasks, which it replaces only when its
steps have succeeded.  If they fail, the restart policy decides on another attempt, and the update's
failure action applies as for any task that cannot run.  If the service changes meanwhile, the task
is shut down.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from cluster.model.ids import NewId
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.orchestrator.dependencies import PlanService, plan_running_spec
from cluster.orchestrator.pre_start import is_first_task, tasks_of_present_version
from cluster.orchestrator.rolling_update import RollingUpdate
from cluster.orchestrator.slot_reconciler import SlotReconciler
from cluster.orchestrator.slots import Slot, SlotKey, group, plan_of
from cluster.orchestrator.update_failures import is_paused, with_failure_action
from cluster.store.change import ChangePlan
from cluster.store.state import ClusterState


def plan_first_task(
    state: ClusterState,
    stored: Service,
    plan: PlanService,
    nodes: Sequence[SlotKey],
    now: Timestamp,
    new_id: NewId,
) -> ChangePlan:
    """Return the plan of a service with steps left.

    `plan` plans the tasks of the old spec. `nodes` are those that can take a task of a global
    service, and empty for a replicated one.
    """
    attempts = tasks_of_present_version(state, stored)
    ids = {task.id for task in attempts}
    former = [task for task in state.tasks_of_service(stored.id) if task.id not in ids]
    superseded = Slot(0, filter(is_first_task, former))
    ids |= {task.id for task in superseded.stored}
    others = plan_running_spec(state, stored, plan, now, new_id, ids)
    former += (task for task in others.create if isinstance(task, Task))
    old = sorted({task.place for task in former if task.is_wanted and task.id not in ids}, key=str)

    slots = group(attempts)
    service = with_failure_action(state, stored, slots.values(), now)
    if service.spec_version != stored.spec_version:  # rolled back
        return replace(others, update=(*others.update, service))

    # One task runs the steps, after those of earlier versions have stopped theirs.
    reconciler = SlotReconciler(state, service, now, new_id, only_prepares=True)
    superseded.set_all_desired(TaskState.SHUTDOWN, now)
    place = place_of_first_task(attempts, old, nodes)
    for slot in slots.values():
        if slot.key != place or is_paused(service.update_status):
            slot.set_all_desired(TaskState.SHUTDOWN, now)
    if not is_paused(service.update_status):
        first = slots.setdefault(place, Slot(place, ()))
        reconciler.reconcile(first, may_create=False)  # stops a task that cannot stay
        ended = [reconciler.have_ended(slot) for slot in (superseded, *slots.values())]
        reconciler.reconcile(first, may_create=all(ended))
        if old:
            service = RollingUpdate(service, reconciler, now).begin(len(old))
    changed = () if service == stored else (service,)
    own = plan_of((superseded, *slots.values()), reconciler.wake_times, now, *changed)
    wake_at = min((one.wake_at for one in (others, own) if one.wake_at is not None), default=None)
    return ChangePlan(
        create=others.create + own.create, update=others.update + own.update, wake_at=wake_at
    )


def place_of_first_task(
    attempts: Sequence[Task], old: Sequence[SlotKey], nodes: Sequence[SlotKey]
) -> SlotKey:
    """Choose the slot of the task: where it is already, else where an old task is.

    If the node of a global service cannot take the task, a node that was not tried yet is chosen.
    """
    last = max(
        attempts, key=lambda task: (task.meta.created_at, task.is_active, task.id), default=None
    )
    if not nodes:
        return last.place if last is not None else next(iter(old), 1)
    is_stuck = last is not None and last.status.state is TaskState.PENDING and last.status.error
    if last is not None and last.place in nodes and not is_stuck:
        return last.place
    tried = {task.place for task in attempts}
    untried = [node for node in nodes if node not in tried]
    if not untried:
        return last.place if last is not None and last.place in nodes else nodes[0]
    return next((node for node in untried if node in old), untried[0])
