"""Tracks when a task that is being shut down gets no new connections any more.

Before a task is stopped, the network views mark it as draining, which takes it out of the load
balancers. Once every node in its networks has acknowledged such a view or is down, the task is
drained, and its own node may stop it; `cluster.agent.node_networks` limits that node's wait. This
is kept in memory only: a new leader asks all nodes again.
"""

from collections.abc import Callable, Iterable, Iterator

from cluster.model.ids import NetworkId, NodeId, TaskId
from cluster.model.spec_struct import ObjectStruct
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.store.change import Change, Deleted
from cluster.store.state import ClusterState

HasApplied = Callable[[NodeId, int, Iterable[NetworkId]], bool]
"""Whether a node has applied a revision for these networks; true if the node is down or gone."""


class _Drain(ObjectStruct, frozen=True, kw_only=True, gc=False):
    revision: int
    tasks: tuple[Task, ...]
    nodes: list[NodeId]  # those that may not have applied the revision yet
    networks: tuple[NetworkId, ...]


class ConnectionDraining:
    """The tasks that are being drained, and drained ones that have not ended."""

    def __init__(self, state: ClusterState, nodes_in: Callable[[NetworkId], set[NodeId]]) -> None:
        """Start with the tasks of a state that are being shut down.

        `nodes_in` returns the nodes with tasks or plain containers in a network, in the last state.
        """
        self._nodes_in = nodes_in
        self._draining: list[_Drain] = []
        self._known: dict[TaskId, NodeId] = {}
        self._done: set[TaskId] = set()
        self._begin(state.tasks, state)

    def apply(self, changes: Iterable[Change], state: ClusterState) -> None:
        """Add the tasks whose shutdown has begun; `state` is the one after the changes."""
        alive = []
        for change in changes:
            task = change.item
            if not isinstance(task, Task):
                continue
            # A task serves again if its node was down and has returned with it.
            if isinstance(change, Deleted) or task.status.state.is_terminal or task.is_serving:
                self._known.pop(task.id, None)
                self._done.discard(task.id)
            else:
                alive.append(task)
        self._begin(alive, state)

    def take_drained(self, has_applied: HasApplied) -> list[Task]:
        """Return the tasks that are drained now; each is returned once."""
        done: list[Task] = []
        waiting = []
        for drain in self._draining:
            if not any(task.id in self._known for task in drain.tasks):
                continue  # otherwise a node that cannot set up a network would keep it forever
            while drain.nodes and has_applied(drain.nodes[-1], drain.revision, drain.networks):
                drain.nodes.pop()
            if not drain.nodes:
                done.extend(task for task in drain.tasks if task.id in self._known)
            else:
                waiting.append(drain)
        self._draining = waiting
        self._done.update(task.id for task in done)
        return done

    def drained_on(self, node_id: NodeId) -> frozenset[TaskId]:
        """Return the drained tasks of a node that have not ended yet."""
        return frozenset(task_id for task_id in self._done if self._known[task_id] == node_id)

    def _begin(self, tasks: Iterable[Task], state: ClusterState) -> None:
        """Begin to drain those of `tasks` that run but must stop, grouped by their networks."""
        began: dict[tuple[NetworkId, ...], list[Task]] = {}
        for task in tasks:
            is_stopping = task.status.state is TaskState.RUNNING and not task.is_serving
            if task.networks and is_stopping and task.id not in self._known:
                self._known[task.id] = task.node_id
                key = tuple(attachment.network_id for attachment in task.networks)
                began.setdefault(key, []).append(task)
        for networks, ending in began.items():
            nodes = list(self._nodes_of(state, networks))
            self._draining.append(
                _Drain(revision=state.revision, tasks=tuple(ending), nodes=nodes, networks=networks)
            )

    def _nodes_of(self, state: ClusterState, networks: Iterable[NetworkId]) -> Iterator[NodeId]:
        for network_id in networks:
            network = state.network(network_id)
            if network is not None and network.spec.ingress:
                yield from (node.id for node in state.nodes)
            else:
                yield from self._nodes_in(network_id)
