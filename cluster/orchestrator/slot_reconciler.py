"""Replaces the tasks of one slot: of one replica, or of a global service on one node.

A slot has a current task, and while that is being replaced also an old one, which still serves but
must go: its spec is outdated, its node is drained, tasks are being rebalanced, a user restarts it,
or it stays unhealthy. The replacement is always made in the same way, whether after an end, the
loss of a node, a drain or an update:

    no task, or it has ended      create the replacement and prepare it (desired READY) during the
                                  restart delay; then let it run (desired RUNNING)
    old task, order stop-first    create the replacement desired READY; once it is prepared, shut
                                  the old task down; once that has ended, let the replacement run
    old task, order start-first   create the replacement desired RUNNING; once it runs, shut the old
                                  task down

A task with a volume or a writable path of its own is always replaced stop-first, unless the volume
is shared. Where start-first is only the default (`cluster.locality.update_order`), the replacement
is prepared as for stop-first, and then runs beside the old task if its node has room for that.

So an image that cannot be pulled never costs a running task. A task on a drained node is shut down
even if its replacement failed or finds no node, as the node is to be emptied, in the order of
`drain_order`. While an update is paused an outdated task that runs stays, and a replacement that
was under way is removed.

A task that is lost with its node is shut down and replaced at once; `node_return` takes that back
if the node returns first. `rolling_update` decides when an outdated task that runs is replaced.
"""

from collections.abc import Iterable
from functools import cached_property

from msgspec.structs import replace

from cluster.locality.anonymous import has_written
from cluster.locality.task_places import TaskPlaces
from cluster.locality.update_order import starts_first_by_default
from cluster.model.ids import NewId, NodeId, TaskId
from cluster.model.meta import Meta
from cluster.model.services.service import Service
from cluster.model.tasks.hooks import PRE_STOP_TIMEOUT_NS, extensions_of
from cluster.model.tasks.task import Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.orchestrator import drain_order, restart_policy, waiting_parts
from cluster.orchestrator.constraint_enforcer import has_room_to_run
from cluster.orchestrator.outdated_tasks import OutdatedCheck
from cluster.orchestrator.pre_start import is_first_task, steps_of_next_task
from cluster.orchestrator.slots import Slot, SlotKey
from cluster.orchestrator.update_failures import is_paused, policy_in_force
from cluster.store.deployed_services import is_deployed_by_stack
from cluster.store.state import ClusterState

STOP_TIMEOUT_NS = 60 * SECOND_NS
"""Let the replacement run this long after the old task's grace period, even if the old task has not
stopped.
"""


_AT_ONCE = Timestamp(0)


class SlotReconciler:
    """Reconciles the slots of one service; `wake_times` are the times to reconcile again."""

    def __init__(
        self,
        state: ClusterState,
        service: Service,
        now: Timestamp,
        new_id: NewId,
        *,
        only_prepares: bool = False,
    ) -> None:
        """Plan for one moment; with `only_prepares`, new tasks are made but do not run yet."""
        self.state = state
        self.service = service
        self.now = now
        self.new_id = new_id
        self.only_prepares = only_prepares
        self.wake_times: list[Timestamp] = []
        self.is_outdated = OutdatedCheck(state, service)
        self._places = TaskPlaces(state, now)
        self._asks_start_first = policy_in_force(service).order == "start-first"
        self._goal = TaskState.COMPLETE if service.spec.is_job else TaskState.RUNNING

    def settled_slots(self, tasks: Iterable[Task]) -> set[int]:
        """Return which slots `reconcile` would leave as they are, given all tasks of a service.

        Their only wanted task runs, or is on its way, and may stay. In a service of thousands of
        tasks these are nearly all, and to group the tasks of each would take much longer.
        """
        settled: set[int] = set()
        others: set[int] = set()
        may_stay_on = {"": True}  # by node
        for task in tasks:
            if task.desired_state > TaskState.COMPLETE:
                continue
            may_stay = may_stay_on.get(task.node_id)
            if may_stay is None:
                may_stay = not self.is_lost(task) and not self.is_on_drained_node(task)
                may_stay_on[task.node_id] = may_stay
            if (
                may_stay
                and task.desired_state is self._goal
                and task.status.state <= TaskState.RUNNING
                and task.slot not in settled
                and not task.is_moving
                and not task.is_restarted
                and not self.is_outdated(task)
            ):
                settled.add(task.slot)
            else:
                others.add(task.slot)
        return settled - others

    def reconcile(self, slot: Slot, *, may_create: bool = True, keeps_old: bool = False) -> None:
        """Make all changes to a slot, in place, that do not depend on the rolling update.

        `may_create` is False while the slot's node accepts no new tasks. With `keeps_old`, an old
        task goes on beside a replacement that runs.
        """
        if self._is_settled(slot):
            return
        self._shut_down_unneeded(slot)
        if is_paused(self.service.update_status) and self._has_outdated_running(slot):
            # Remove the replacement entirely, so that the slot waits its turn after the pause.
            for task in slot.active:
                if not self.is_outdated(task):
                    slot.set_desired(task, TaskState.REMOVE, self.now)
            return
        current = self.current_task(slot)
        if current is not None:
            if not (keeps_old and current.status.state is TaskState.RUNNING):
                self._hand_over(slot, current)
        elif may_create and not self.needs_update(slot):
            latest = slot.latest
            if latest and waiting_parts.waits_for_reboot(self.state, self.service, latest):
                self._stop_with_site(slot)
            else:
                self._replace_latest(slot)

    def replace_outdated(self, slot: Slot) -> None:
        """Create the replacement of an outdated task that runs."""
        self._create(slot, restart_policy.RESTART_NOW)

    def current_task(self, slot: Slot) -> Task | None:
        """Return the task that may stay: not outdated, not lost, and not to be moved."""
        good = [t for t in slot.active if not self.is_stale(t) and not self.is_lost(t)]
        if not good:
            return None
        return next((t for t in good if t.status.state is TaskState.RUNNING), good[-1])

    def is_all_outdated(self, slot: Slot) -> bool:
        """Whether the slot has tasks, but none of the current spec."""
        latest = slot.latest
        return latest is not None and self.is_outdated(latest) and self.current_task(slot) is None

    def needs_update(self, slot: Slot) -> bool:
        """Whether an outdated task runs, and its replacement has not been created."""
        return self.is_all_outdated(slot) and self._has_outdated_running(slot)

    def is_start_first(self, slot: Slot) -> bool:
        """Whether the service has that order, and a slot's storage and addresses allow it."""
        if not (self._asks_start_first or self._may_start_first(slot)):
            return False
        if any(has_written(self.state, one) for one in slot.active):
            return False
        if any(map(self._awaits_address, slot.active)):  # the order has changed during an update
            return False
        number = slot.key if isinstance(slot.key, int) else 0  # a global service has no numbers
        return not self._places.volumes.has_one_writer(self.service, number)

    def serves_outdated(self, slot: Slot) -> bool:
        """Whether an outdated task runs on a node that is neither lost nor drained."""
        return any(self._is_outdated_running(t) and not self.is_lost(t) for t in slot.active)

    def is_given_up(self, slot: Slot) -> bool:
        """Whether no task is active, and the restart policy allows no other."""
        return not slot.active and self._restart_decision(slot.latest, slot) is None

    def is_stale(self, task: Task) -> bool:
        """Whether the task must be replaced."""
        is_to_go = task.is_moving or task.is_restarted
        return is_to_go or self.is_outdated(task) or self.is_on_drained_node(task)

    def is_on_drained_node(self, task: Task) -> bool:
        """Whether the task's node is drained."""
        node = self.state.node(task.node_id) if task.node_id else None
        return node is not None and node.spec.availability == "drain"

    def is_lost(self, task: Task) -> bool:
        """Whether the task's node is down or no longer in the cluster."""
        if not task.node_id:
            return False
        node = self.state.node(task.node_id)
        return node is None or node.status.state == "down"

    def have_ended(self, slot: Slot, replacement: Task | None = None) -> bool:
        """Whether all tasks of a slot but a replacement have ended, or should have by now.

        The deadlines of tasks that are still stopping are added to `wake_times`.
        """
        has_ended = True
        for task in (*slot.tasks, *slot.removing):
            if replacement is not None and task.id == replacement.id:
                continue
            state = task.status.state
            if state.is_terminal or state < TaskState.ASSIGNED or self.is_lost(task):
                continue
            if task.is_wanted:
                return False
            stopped_at = self.now if slot.has_changed(task) else task.meta.updated_at
            deadline = stop_deadline(task, stopped_at)
            if deadline > self.now:
                self.wake_times.append(deadline)
                has_ended = False
        return has_ended

    # -- the steps ---------------------------------------------------------------------------

    def _is_settled(self, slot: Slot) -> bool:
        """Whether the slot has one good task that runs: by far the most frequent case."""
        wanted = [t for t in slot.tasks if t.is_wanted]
        return (
            len(wanted) == 1
            and wanted[0].desired_state is self._goal
            and wanted[0].status.state is TaskState.RUNNING
            and not self.is_lost(wanted[0])
            and not self.is_stale(wanted[0])
        )

    def _may_start_first(self, slot: Slot) -> bool:
        """Whether start-first is the default, and a replacement that waits is prepared and fits."""
        return starts_first_by_default(self.state, self.service) and all(
            task.status.state >= TaskState.READY and has_room_to_run(self.state, task)
            for task in slot.active
            if task.desired_state is TaskState.READY
        )

    def _awaits_address(self, task: Task) -> bool:
        """Whether a prepared task has inherited an address that its predecessor still has."""
        is_prepared = task.desired_state is TaskState.READY
        holders = (self.state.tasks.count("network", place.key) for place in task.networks)
        return is_prepared and any(count > 1 for count in holders)

    def _has_outdated_running(self, slot: Slot) -> bool:
        return any(map(self._is_outdated_running, slot.active))

    def _is_outdated_running(self, task: Task) -> bool:
        """Whether the task runs, and only an update would replace it."""
        is_running = task.status.state is TaskState.RUNNING
        return is_running and self.is_outdated(task) and not self.is_on_drained_node(task)

    def _shut_down_unneeded(self, slot: Slot) -> None:
        """Shut down tasks that ended or are lost, and stale ones that do not run yet."""
        for task in tuple(slot.tasks):
            if task.is_wanted and (task.status.state.is_terminal or self.is_lost(task)):
                slot.set_desired(task, TaskState.SHUTDOWN, self.now)
        for task in slot.active:
            if task.status.state is not TaskState.RUNNING and self.is_stale(task):
                slot.set_desired(task, TaskState.SHUTDOWN, self.now)
        # The spec may change again while an old task is kept beside its replacement.
        for task in list(filter(self._is_outdated_running, slot.active))[1:]:
            slot.set_desired(task, TaskState.SHUTDOWN, self.now)

    def _stop_with_site(self, slot: Slot) -> None:
        """Stop a part of a site in its turn, and create no replacement yet."""
        self.wake_times.append(after(self.now, waiting_parts.RECHECK_NS))
        for task in slot.active:
            if self._have_dependents_left(task, _AT_ONCE):
                slot.set_desired(task, TaskState.SHUTDOWN, self.now)

    def _replace_latest(self, slot: Slot) -> None:
        """Create the current task of a slot that has none."""
        latest = slot.stored[-1] if slot.stored else None
        decision = self._restart_decision(latest, slot)
        for old in slot.active:
            has_failed_replacement = latest is not None and latest.id != old.id
            if self.is_on_drained_node(old) and (decision is None or has_failed_replacement):
                slot.set_desired(old, TaskState.SHUTDOWN, self.now)
        if decision is None:
            return
        if latest is not None and self._ended_before_its_start(latest):
            # do not retry the preparation, such as pulling an image, in a tight loop
            self.wake_times.append(latest.start_after)
        else:
            self._create(slot, decision)

    def _ended_before_its_start(self, task: Task) -> bool:
        # SHUTDOWN is not a failure
        return (
            task.start_after > self.now
            and task.status.state is not TaskState.SHUTDOWN
            and restart_policy.ended_by_itself(task)
            and not self.is_outdated(task)
        )

    def _restart_decision(
        self, latest: Task | None, slot: Slot
    ) -> restart_policy.RestartDecision | None:
        """Decide on a task after the latest one; None for no replacement."""
        if latest is None or self.is_outdated(latest):
            return restart_policy.RESTART_NOW
        if restart_policy.ended_by_itself(latest):
            return restart_policy.restart_after_end(
                latest, slot.stored, self.now, is_of_compose=self._is_of_compose
            )
        decision = restart_policy.restart_after_loss(latest, self.now)
        if decision is None and self._was_cancelled(latest):
            return restart_policy.RESTART_NOW
        return decision

    def _was_cancelled(self, task: Task) -> bool:
        """Whether a change of the spec shut the task down, and a later change wants it again.

        Such a task is replaced even if its restart policy is "none". So is a task that was to run
        the `pre_start` steps and never got a container, after another task has run them.
        """
        is_of_before = task.spec_version != self.service.spec_version
        was_passed_over = is_first_task(task) and task.status.container is None
        return task.status.state is TaskState.SHUTDOWN and (is_of_before or was_passed_over)

    def _create(self, slot: Slot, decision: restart_policy.RestartDecision) -> None:
        waits = decision.start_after > self.now
        is_due = not waits and not self.only_prepares
        starts_at_once = self._asks_start_first and self.is_start_first(slot)
        may_run = is_due and (starts_at_once or self.have_ended(slot))
        task = new_task(
            self.service,
            slot.key,
            self.new_id(),
            desired_state=self._goal if may_run else TaskState.READY,
            start_after=decision.start_after if waits else _AT_ONCE,
            restarts=decision.restarts,
            now=self.now,
            steps=self._steps,
        )
        slot.add(replace(task, is_proven=self._has_proven_spec(slot)))
        if waits:
            self.wake_times.append(decision.start_after)

    def _has_proven_spec(self, slot: Slot) -> bool:
        """Whether the slot's next task repeats a release of a compose file that has run there."""
        latest = slot.latest
        if latest is None or self.is_outdated(latest) or not self._is_of_compose:
            return False
        return latest.is_proven or bool(latest.running_since)

    @cached_property
    def _is_of_compose(self) -> bool:
        return is_deployed_by_stack(self.state, self.service.spec.name, self.service.spec.labels)

    @cached_property
    def _steps(self) -> tuple[int, ...]:
        return steps_of_next_task(self.state, self.service)

    def _hand_over(self, slot: Slot, replacement: Task) -> None:
        """Shut down old tasks once the replacement is ready, and let it run once they ended."""
        for old in slot.active:
            if old.id != replacement.id and self._may_stop(slot, old, replacement):
                slot.set_desired(old, TaskState.SHUTDOWN, self.now)
        if replacement.desired_state is not TaskState.READY or self.only_prepares:
            return
        if replacement.start_after > self.now:
            self.wake_times.append(replacement.start_after)
        elif self.is_start_first(slot) or self.have_ended(slot, replacement):
            slot.set_desired(replacement, self._goal, self.now)

    def _may_stop(self, slot: Slot, old: Task, replacement: Task) -> bool:
        """Whether an old task of a slot is shut down now, given how far its replacement is."""
        state = replacement.status.state
        if state is TaskState.RUNNING or old.status.state is not TaskState.RUNNING:
            return True
        is_start_first = self.is_start_first(slot)
        finds_no_node = state is TaskState.PENDING and bool(replacement.status.error)
        if finds_no_node and old.is_restarted and old.status.failed_check is not None:
            return True  # the unhealthy task may hold the only place
        if finds_no_node and self.is_on_drained_node(old):
            # all tasks that storage keeps on the node stop, whatever their order
            must_stop = not is_start_first or bool(self._places.needs_of(old))
            return must_stop and self._have_dependents_left(old, replacement.meta.created_at)
        if is_start_first:
            is_no_better = replacement.status.awaits_ports and bool(old.status.closed_ports)
            return is_no_better and self.is_on_drained_node(old)
        if self._asks_start_first and replacement.desired_state is self._goal:
            return True  # scaled to one meanwhile; the node lets the replacement wait for this stop
        return state >= TaskState.READY and replacement.start_after <= self.now

    def _have_dependents_left(self, old: Task, began_at: Timestamp) -> bool:
        """Whether a drained node no longer needs a task; if not, the limit joins `wake_times`."""
        deadline = drain_order.needed_until(self.state, old, began_at, self.now)
        if deadline > self.now:
            self.wake_times.append(deadline)
        return deadline <= self.now


def stop_deadline(task: Task, stopped_at: Timestamp) -> Timestamp:
    """Return until when others wait for the end of a task that was told to stop."""
    grace_ns = task.stop_grace_ns
    if extensions_of(task.spec).pre_stop:
        grace_ns += PRE_STOP_TIMEOUT_NS
    return after(stopped_at, grace_ns + STOP_TIMEOUT_NS)


def new_task(
    service: Service,
    key: SlotKey,
    task_id: str,
    *,
    now: Timestamp,
    desired_state: TaskState = TaskState.RUNNING,
    start_after: Timestamp = _AT_ONCE,
    restarts: int = 0,
    steps: tuple[int, ...] = (),
) -> Task:
    """Create a task of a slot; the service's current spec becomes the task's, for good.

    `desired_state` is READY for a task that is only prepared for now, RUNNING, or COMPLETE for one
    of a job. A `start_after` of 0 means at once.
    """
    return Task(
        id=TaskId(task_id),
        meta=Meta(),
        service_id=service.id,
        service_name=service.spec.name,
        service_labels=service.spec.labels,
        slot=key if isinstance(key, int) else 0,
        node_id=NodeId("") if isinstance(key, int) else NodeId(key),
        spec=service.spec.task_template,
        spec_version=service.spec_version,
        endpoint_spec=service.spec.endpoint_spec,
        desired_state=desired_state,
        status=TaskStatus(state=TaskState.NEW, timestamp=now, message="created"),
        start_after=start_after,
        restarts=restarts,
        mode=service.spec.mode_name,
        job_iteration=service.job_iteration,
        steps=steps,
        anonymous_targets=service.anonymous_targets.get(key, ()) if isinstance(key, int) else (),
    )
