"""Keeps one running task of every global service on each suitable node.

This reconciler sets the node of a task itself, and the scheduler only confirms that the task can
run there. A paused or unknown node keeps its task and gets no new one. On a node that is down,
drained or no longer meets the constraints the task is shut down.
"""

from collections.abc import Collection

from cluster.model.ids import NewId, NodeId, TaskId
from cluster.model.nodes.constraint import node_fits
from cluster.model.nodes.node import Node
from cluster.model.placement import Placement
from cluster.model.services.service import Service
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.orchestrator.affected_services import SlotKeys
from cluster.orchestrator.dependencies import plan_running_spec, settling_until, unmet_dependencies
from cluster.orchestrator.drain_order import stops_begin_at
from cluster.orchestrator.first_task import plan_first_task
from cluster.orchestrator.pre_start import (
    has_steps_left,
    may_run_steps,
    tasks_of_present_version,
)
from cluster.orchestrator.rolling_update import SERVICE_WRITES, RollingUpdate
from cluster.orchestrator.slot_reconciler import SlotReconciler
from cluster.orchestrator.slots import Slot, group, plan_of
from cluster.orchestrator.update_failures import with_failure_action
from cluster.store.change import ChangePlan
from cluster.store.state import ClusterState


class GlobalServices(SlotKeys):
    """Keeps one task for each node that fits; keys for services and slots."""

    name = "global services"
    writes = SERVICE_WRITES
    modes = frozenset({"global"})

    def plan_service(
        self, state: ClusterState, stored: Service, now: Timestamp, new_id: NewId
    ) -> ChangePlan:
        if unmet_dependencies(state, stored) or settling_until(state, stored, now):
            return plan_running_spec(state, stored, self._plan, now, new_id)
        if has_steps_left(state, stored):
            begun = {t.node_id for t in tasks_of_present_version(state, stored) if t.is_active}
            nodes = [n.id for n in fitting_nodes(state, stored) if may_run_steps(n, begun)]
            if nodes:
                return plan_first_task(state, stored, self._plan, nodes, now, new_id)
        return self._plan(state, stored, now, new_id)

    def plan_slot(self, reconciler: SlotReconciler, place: str) -> ChangePlan:
        slot = Slot(NodeId(place), reconciler.state.tasks_of_service(reconciler.service.id, place))
        _reconcile_on_node(reconciler, slot)
        return plan_of([slot], reconciler.wake_times, reconciler.now)

    def _plan(
        self,
        state: ClusterState,
        stored: Service,
        now: Timestamp,
        new_id: NewId,
        without: Collection[TaskId] = (),
    ) -> ChangePlan:
        every = group(t for t in state.tasks_of_service(stored.id) if t.id not in without)
        service = with_failure_action(state, stored, every.values(), now)
        fitting = fitting_nodes(state, service)
        taking = [node.id for node in fitting if node.accepts_tasks]
        slots = [every.pop(node_id, Slot(node_id, ())) for node_id in taking]
        reconciler = SlotReconciler(state, service, now, new_id)
        kept = list(every.values())
        for slot in kept:
            _reconcile_on_node(reconciler, slot)
        # after a change of leaders nodes are unknown until they register again
        is_complete = all(node.status.state != "unknown" for node in fitting)
        update = RollingUpdate(service, reconciler, now)
        return update.reconcile(stored, slots, kept=kept, may_finish=is_complete)


def fitting_nodes(state: ClusterState, service: Service, only: str = "") -> list[Node]:
    """Return the nodes that meet the constraints of a service; with `only`, at most that one."""
    placement = service.spec.task_template.placement or Placement()
    nodes = filter(None, [state.nodes.get(only)]) if only else state.nodes
    return [node for node in nodes if node_fits(placement.constraints, node)]


def _reconcile_on_node(reconciler: SlotReconciler, slot: Slot) -> None:
    fitting = fitting_nodes(reconciler.state, reconciler.service, str(slot.key))
    if fitting and fitting[0].keeps_tasks:
        reconciler.reconcile(slot, may_create=fitting[0].accepts_tasks)
    elif fitting and _is_stop_postponed(fitting[0], reconciler.now):
        reconciler.wake_times.append(stops_begin_at(fitting[0]))
    elif str(slot.key) in reconciler.state.nodes:
        slot.set_all_desired(TaskState.SHUTDOWN, reconciler.now)
    else:
        slot.set_all_desired(TaskState.REMOVE, reconciler.now)


def _is_stop_postponed(node: Node, now: Timestamp) -> bool:
    return node.status.state != "down" and stops_begin_at(node) > now
