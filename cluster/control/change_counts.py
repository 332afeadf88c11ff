"""Counts what became of tasks, updates and deployments while this manager leads.

Only the leader counts, so the sum over all managers is right. `cluster.daemon` adds
the counts to ``/metrics``.
"""

from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from cluster.metrics.histogram import MINUTES, Histogram
from cluster.model.ids import ServiceId
from cluster.model.services.service import Service, UpdateState, UpdateStatus
from cluster.model.stack import Rollout, Stack, StackRevision
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS
from cluster.store.change import Deleted, StoredObject
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Committed
from stack.engine_api.rollout_rules import REJECTED_BY_ENFORCER, RolloutOutcome

ENDS_OF_UPDATES: Final[tuple[UpdateState, ...]] = (
    "completed",
    "paused",
    "rollback_completed",
    "rollback_paused",
)
"""The states in which an update does not go on by itself."""

ENDS_OF_ROLLOUTS: Final[dict[RolloutOutcome, str]] = {
    "held": "succeeded",
    "back": "rolled_back",
    "stuck": "stuck",
    "failed": "failed",
}
"""The results of deployments with ``--atomic``, by the state of the rollout."""


class ChangeCounts:
    """The counts since this process started."""

    def __init__(self) -> None:
        self.start_times = Histogram(MINUTES)  # from the creation of each task until it ran
        self.failures: Counter[ServiceId] = Counter()  # failed, rejected or unhealthy tasks
        self.updates: Counter[UpdateState] = Counter()  # that have ended
        self.deployments = 0  # revisions of stacks that were made
        self.rollouts: Counter[str] = Counter()  # ended deployments with --atomic, by result

    async def follow(self, store: ClusterStore, is_leader: Callable[[], bool]) -> None:
        """Count the changes of a store until cancelled, those during `is_leader`."""
        async with store.subscribe() as feed:
            before = feed.start
            async for committed in feed:
                if is_leader():
                    self.record(before, committed)
                before = committed.state

    def record(self, before: ClusterState, committed: Committed) -> None:
        """Count the changes that followed the state `before`."""
        newest: dict[tuple[type, str], StoredObject] = {}
        for change in committed.changes:
            item = change.item
            key = (type(item), item.id)
            old: Any = newest.get(key) or before.table_of(item).get(item.id)
            if isinstance(change, Deleted):
                if isinstance(item, Service):
                    self.failures.pop(item.id, None)
                continue
            newest[key] = item
            match item:
                case Task():
                    self._record_task(old, item)
                case Service(update_status=UpdateStatus(state=end)) if end in ENDS_OF_UPDATES:
                    had_ended = old and old.update_status and old.update_status.state == end
                    if not had_ended:
                        self.updates[end] += 1
                case Stack(rollout=Rollout(outcome=result)) if result in ENDS_OF_ROLLOUTS:
                    had_ended = old and old.rollout and old.rollout.outcome == result
                    if not had_ended:
                        self.rollouts[ENDS_OF_ROLLOUTS[result]] += 1
                case StackRevision() if old is None:
                    self.deployments += 1

    def _record_task(self, old: StoredObject | None, task: Task) -> None:
        if not isinstance(old, Task):
            return
        is_counted = old.status.failed_check is not None
        if task.status.failed_check is not None and old.is_wanted and not is_counted:
            self.failures[task.service_id] += 1
        if old.status.state is task.status.state:
            return
        if task.status.state is TaskState.RUNNING:
            waited_ns = task.running_since - task.meta.created_at
            self.start_times.observe(max(0.0, waited_ns / SECOND_NS))
        elif task.status.state in (TaskState.FAILED, TaskState.REJECTED):
            is_moved = task.status.message == REJECTED_BY_ENFORCER
            if old.is_wanted and not (is_moved or is_counted):
                self.failures[task.service_id] += 1
