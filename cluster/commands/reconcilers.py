"""Plays changes through on a copy of the state, with the leader's own reconcilers.

So a forecast follows every rule of the orchestrator, the allocator and the scheduler, and the tasks
compete for room as they would. No agent takes part: a task counts as placed once it has a node, and
a rolling update gets no further than its first step.
"""

from collections.abc import Iterable
from itertools import count

from msgspec.structs import replace

from cluster.allocator.allocate import NEW_TASKS, Allocator
from cluster.locality.renewal import REBOOT_NS
from cluster.model.meta import Meta
from cluster.model.units import Timestamp, after
from cluster.orchestrator.replicated_services import ReplicatedServices
from cluster.scheduler.schedule import PENDING_TASKS, Scheduler
from cluster.store.change import Change, ChangePlan, Created, Deleted, Updated
from cluster.store.state import ClusterState


class Reconcilers:
    """The reconcilers of replicated services at one moment; plays share their counts of nodes."""

    def __init__(self, now: Timestamp) -> None:
        self._now = now
        self._scheduler = Scheduler()
        self._numbers = count()

    def follow(self, state: ClusterState, changes: Iterable[Change]) -> ClusterState:
        """Return the state once the leader has reacted to changes that `state` already has."""
        now = self._now
        services = ReplicatedServices()
        keys = [key for change in changes for key in services.keys_of(change, state)]
        for key in dict.fromkeys(keys):
            state = self._after(state, services.reconcile(state, key, now, self._new_id))
        state = self._after(state, Allocator().reconcile(state, NEW_TASKS, now, self._new_id))
        for moment in (now, after(now, REBOOT_NS)):  # some tasks wait for a reboot
            plan = self._scheduler.reconcile(state, PENDING_TASKS, moment, self._new_id)
            state = self._after(state, plan)
            if plan.wake_at is None:
                break
        return state

    def _new_id(self) -> str:
        return f"trial{next(self._numbers):020}"

    def _after(self, state: ClusterState, plan: ChangePlan) -> ClusterState:
        meta = Meta(created_at=self._now, updated_at=self._now)
        changes: list[Change] = [*map(Deleted, plan.delete), *map(Updated, plan.update)]
        changes += (Created(replace(item, meta=meta)) for item in plan.create)
        return state.apply(changes)
