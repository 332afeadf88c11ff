"""A task is drained once every node in its networks has removed it from its balancer."""

from collections.abc import Iterable

from msgspec.structs import replace

from cluster.dispatcher.connection_draining import ConnectionDraining
from cluster.dispatcher.network_views import NetworkViews
from cluster.model.ids import NetworkId, NodeId, TaskId
from cluster.model.meta import Meta
from cluster.model.networks.attachment import Attachment
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.store.change import Change, Updated
from cluster.store.state import ClusterState
from tools.support.builders import make_network, make_node, make_service, make_state, make_task

S = TaskState
WEB = make_service("web", networks=("front",))
FRONT = make_network("front", subnet="10.0.1.0/24")


class Drains(ConnectionDraining):
    """With the views of the last state."""

    def __init__(self, state: ClusterState) -> None:
        self._views = NetworkViews(state)
        super().__init__(state, lambda network: self._views.nodes_in(network))  # noqa: PLW0108

    def apply(self, changes: Iterable[Change], state: ClusterState) -> None:
        self._views = NetworkViews(state)
        super().apply(changes, state)


def no_drains() -> ConnectionDraining:
    return Drains(make_state())


def task(
    name: str, node: str, desired: TaskState = S.RUNNING, state: TaskState = S.RUNNING
) -> Task:
    place = NetworkAttachment(network_id=NetworkId("front"), address="10.0.1.3/24")
    made = make_task(name, WEB, node=node, desired=desired, state=state)
    return replace(made, networks=(place,))


class Nodes:
    """How far each node's networks are."""

    def __init__(self) -> None:
        self.applied: dict[NodeId, int] = {}

    def has_applied(self, node_id: NodeId, revision: int, networks: Iterable[NetworkId]) -> bool:
        assert list(networks) == [FRONT.id]
        return self.applied.get(node_id, 0) >= revision


def at_once(_node: NodeId, _revision: int, _networks: Iterable[NetworkId]) -> bool:
    """Say that every node has applied everything."""
    return True


def test_a_task_is_drained_after_every_node_in_its_network_has_applied_the_change() -> None:
    drains, nodes = no_drains(), Nodes()
    ending = task("t1", "a", S.SHUTDOWN)
    state = make_state(FRONT, WEB, ending, task("t2", "b"), make_node("c"))
    drains.apply([Updated(ending)], state)
    assert not drains.take_drained(nodes.has_applied)
    nodes.applied[NodeId("a")] = state.revision
    assert not drains.take_drained(nodes.has_applied)
    nodes.applied[NodeId("b")] = state.revision
    assert drains.take_drained(nodes.has_applied) == [ending]
    assert not drains.take_drained(nodes.has_applied)


def test_a_task_is_drained_once() -> None:
    drains, nodes = no_drains(), Nodes()
    ending = task("t1", "a", S.SHUTDOWN)
    state = make_state(FRONT, WEB, ending)
    drains.apply([Updated(ending)], state)
    removed = replace(ending, desired_state=S.REMOVE)
    drains.apply([Updated(removed)], state.apply([Updated(removed)]))
    nodes.applied[NodeId("a")] = state.revision + 1
    assert [t.id for t in drains.take_drained(nodes.has_applied)] == ["t1"]


def test_an_unhealthy_task_is_drained_although_it_is_wanted() -> None:
    drains = no_drains()
    sick = task("t1", "a")
    sick = replace(sick, status=replace(sick.status, is_unhealthy=True))
    drains.apply([Updated(sick)], make_state(FRONT, WEB, sick))
    assert drains.take_drained(at_once) == [sick]


def test_tasks_that_are_wanted_or_not_running_are_not_drained() -> None:
    drains = no_drains()
    items = [
        task("t1", "a"),
        task("t2", "a", S.SHUTDOWN, S.STARTING),
        task("t3", "a", S.SHUTDOWN, S.SHUTDOWN),
        make_task("plain", WEB, node="a", desired=S.SHUTDOWN),
    ]
    drains.apply([Updated(item) for item in items], make_state(FRONT, WEB, *items))
    assert not drains.take_drained(at_once)


def test_nodes_with_plain_containers_in_the_network_count_as_well() -> None:
    drains, nodes = no_drains(), Nodes()
    ending = task("t1", "a", S.SHUTDOWN)
    place = Attachment(
        id=TaskId("p1"),
        meta=Meta(),
        node_id=NodeId("c"),
        network_id=FRONT.id,
        address="10.0.1.9/24",
    )
    state = make_state(FRONT, WEB, ending, place)
    drains.apply([Updated(ending)], state)
    nodes.applied[NodeId("a")] = state.revision
    assert not drains.take_drained(nodes.has_applied)
    nodes.applied[NodeId("c")] = state.revision
    assert drains.take_drained(nodes.has_applied) == [ending]


def test_a_new_leader_drains_tasks_that_its_predecessor_shut_down() -> None:
    ending = task("t1", "a", S.SHUTDOWN)
    state = make_state(FRONT, WEB, ending, task("t2", "b"))
    drains, nodes = Drains(state), Nodes()
    assert not drains.take_drained(nodes.has_applied)
    nodes.applied = {NodeId("a"): state.revision, NodeId("b"): state.revision}
    assert drains.take_drained(nodes.has_applied) == [ending]


def test_a_drained_task_is_remembered_until_it_has_ended() -> None:
    drains = no_drains()
    ending = task("t1", "a", S.SHUTDOWN)
    state = make_state(FRONT, WEB, ending)
    drains.apply([Updated(ending)], state)
    assert not drains.drained_on(NodeId("a"))
    drains.take_drained(at_once)
    assert drains.drained_on(NodeId("a")) == {"t1"}
    assert not drains.drained_on(NodeId("b"))
    ended = replace(ending, status=replace(ending.status, state=S.SHUTDOWN))
    drains.apply([Updated(ended)], state)
    assert not drains.drained_on(NodeId("a"))


def test_tasks_that_have_ended_are_not_checked_again() -> None:
    """A node that cannot make a network would have the manager keep each drain in it for ever."""
    drains = no_drains()
    asked: list[NodeId] = []

    def never(node_id: NodeId, _revision: int, _networks: Iterable[NetworkId]) -> bool:
        asked.append(node_id)
        return False

    ending = task("t1", "a", S.SHUTDOWN)
    state = make_state(FRONT, WEB, ending)
    drains.apply([Updated(ending)], state)
    assert not drains.take_drained(never)
    ended = replace(ending, status=replace(ending.status, state=S.SHUTDOWN))
    drains.apply([Updated(ended)], state)
    assert not drains.take_drained(never)
    assert not drains.take_drained(never)
    assert asked == ["a"]


def test_a_task_that_serves_again_is_drained_anew_before_its_next_stop() -> None:
    drains = no_drains()
    for desired, drained in ((S.SHUTDOWN, {"t1"}), (S.RUNNING, set()), (S.SHUTDOWN, {"t1"})):
        changed = task("t1", "a", desired)
        drains.apply([Updated(changed)], make_state(FRONT, WEB, changed))
        assert {one.id for one in drains.take_drained(at_once)} == drained
        assert drains.drained_on(NodeId("a")) == drained
