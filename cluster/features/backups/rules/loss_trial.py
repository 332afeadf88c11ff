"""Plays the loss or drain of a node through on a copy of the state, with the leader's reconcilers.

So a forecast follows every rule of the orchestrator, the allocator and the scheduler, and the tasks
compete for room as they would. `node_loss` and `node_drain` put the result into words. No agent
takes part: a task counts as placed once it has a node.
"""

from collections.abc import Sequence
from itertools import count
from typing import NamedTuple

from msgspec.structs import replace

from cluster.allocator.allocate import NEW_TASKS, Allocator
from cluster.locality.renewal import REBOOT_NS
from cluster.model.meta import Meta
from cluster.model.nodes.node import Node
from cluster.model.tasks.task import TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp, after
from cluster.orchestrator.replicated_services import ReplicatedServices
from cluster.raft.quorum import majority
from cluster.scheduler.schedule import PENDING_TASKS, Scheduler
from cluster.store.change import Change, ChangePlan, Created, Deleted, Updated
from cluster.store.state import ClusterState


class Managers(NamedTuple):
    """The managers that are left after a loss, and how many the cluster has."""

    left: Sequence[Node]
    total: int

    @property
    def have_majority(self) -> bool:
        """Whether the cluster can still decide."""
        return len(self.left) >= majority(self.total)


class Trial(NamedTuple):
    """The state once the leader has done what it can about the loss of `node`."""

    node: Node
    managers: Managers
    state: ClusterState


def managers_without(state: ClusterState, lost: Node) -> Managers:
    """Return the managers that are up, apart from a node."""
    managers = state.nodes.find("manager", "")
    left = [node for node in managers if node.is_reporting and node.id != lost.id]
    return Managers(left, len(managers))


class LossTrials:
    """Trials that all begin with one state; they share the scheduler's counts of the nodes."""

    def __init__(self, state: ClusterState, now: Timestamp) -> None:
        self._state = state
        self._now = now
        self._scheduler = Scheduler()
        self._numbers = count()

    def lose(self, node: Node) -> Trial:
        """Return what follows if a node goes down now, and stays down."""
        managers = managers_without(self._state, node)
        if node.status.state == "down":
            return Trial(node, managers, self._state)
        status = replace(node.status, state="down", since=self._now, has_outage=False)
        loss = Updated(replace(node, status=status))
        state = self._state.apply([loss])
        if not managers.have_majority:
            return Trial(node, managers, state)
        return Trial(node, managers, self._settled(state, loss))

    def empty(self, node: Node) -> ClusterState:
        """Return the state once the tasks of a node, which must be drained in it, have ended."""
        ended = TaskStatus(state=TaskState.SHUTDOWN, timestamp=self._now)
        tasks = (
            one for one in self._state.tasks_of_node(node.id) if not one.status.state.is_terminal
        )
        ends = [
            replace(task, desired_state=max(task.desired_state, TaskState.SHUTDOWN), status=ended)
            for task in tasks
        ]
        return self._settled(self._state.apply([*map(Updated, ends)]), Updated(node))

    def _settled(self, state: ClusterState, of_node: Change) -> ClusterState:
        """Let the reconcilers replace the tasks of a node that has changed."""
        services = ReplicatedServices()
        for key in services.keys_of(of_node, state):
            state = self._after(state, services.reconcile(state, key, self._now, self._new_id))
        state = self._after(state, Allocator().reconcile(state, NEW_TASKS, self._now, self._new_id))
        for moment in (self._now, after(self._now, REBOOT_NS)):  # some tasks wait for a reboot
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
