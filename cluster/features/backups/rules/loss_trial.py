"""Plays the loss or drain of a node through on a copy of the state, with the leader's reconcilers.

`cluster.commands.reconcilers` does what the leader would. `node_loss` and `node_drain` put the
result into words.
"""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.commands.reconcilers import Reconcilers
from cluster.model.nodes.node import Node
from cluster.model.tasks.task import TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.raft.quorum import majority
from cluster.store.change import Updated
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
        self._reconcilers = Reconcilers(now)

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
        return Trial(node, managers, self._reconcilers.follow(state, [loss]))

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
        return self._reconcilers.follow(self._state.apply([*map(Updated, ends)]), [Updated(node)])
