"""Plain containers get attachments to attachable networks, and lose them when they are gone."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.networks import remove_network
from cluster.dispatcher.attachments import CREATION_TIMEOUT_NS
from cluster.dispatcher.network_views import NetworkViews
from cluster.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied
from cluster.model.ids import NetworkId, NodeId, TaskId
from cluster.model.networks.network import Network
from cluster.store.change import Updated
from cluster.store.transaction import Transaction
from tests.unit.cluster.dispatcher.attaching_manager import NOW, A, Manager, seen
from tools.support.builders import make_network


def yard(**spec: Any) -> Network:
    made = make_network("yard", subnet="10.0.1.0/29")
    return replace(made, spec=replace(made.spec, attachable=True, **spec))


def test_an_attachment_has_its_own_address() -> None:
    manager = Manager(yard())
    given = [manager.attach(), manager.attach("yard", "10.0.1.5"), manager.attach(str(yard().id))]
    assert len({one.address for one in given}) == 3
    assert given[1].address == "10.0.1.5/29"
    with pytest.raises(FailedPrecondition, match=r"10\.0\.1\.5 of network yard is taken"):
        manager.attach("yard", "10.0.1.5")
    for wrong in ("10.0.2.5", "box"):
        with pytest.raises(InvalidArgument, match="expected an IPv4 address in network yard"):
            manager.attach("yard", wrong)


def test_only_attachable_networks_accept_plain_containers() -> None:
    manager = Manager(make_network("safe", subnet="10.0.2.0/24"), yard(ingress=True))
    with pytest.raises(PermissionDenied, match="network safe not manually attachable"):
        manager.attach("safe")
    with pytest.raises(PermissionDenied, match="network yard not manually attachable"):
        manager.attach("yard")
    with pytest.raises(NotFound, match="network nowhere not found"):
        manager.attach("nowhere")


def test_an_attachment_is_kept_while_its_container_exists() -> None:
    manager = Manager(yard())
    manager.attach()
    assert manager.report() == 1  # the container may come yet
    assert manager.report(seen("p1")) == 0
    assert len(manager.held()) == 1
    manager.report()
    assert not manager.held()


def test_an_attachment_without_a_container_is_released() -> None:
    manager = Manager(yard())
    manager.attach()
    manager.attach(node=NodeId("b"))
    assert manager.report(now=NOW + CREATION_TIMEOUT_NS) == 0
    assert [a.node_id for a in manager.state.attachments] == ["b"]
    manager.attach()
    manager.report(released=("p3",))
    assert [a.node_id for a in manager.state.attachments] == ["b"]


def test_a_container_keeps_its_address_when_its_node_joins_again() -> None:
    manager = Manager(yard())
    at = replace(seen("old"), network_id=yard().id, address="10.0.1.5/29")
    manager.report(at, replace(at, id=TaskId("late")))
    assert [(a.id, a.address) for a in manager.state.attachments] == [("old", "10.0.1.5/29")]
    manager.report(at, replace(at, id=TaskId("far"), network_id=NetworkId("gone")))
    assert len(manager.held()) == 1
    manager.attach(node=NodeId("b"))
    manager.report(at, seen("p1"))
    assert [a.node_id for a in manager.state.attachments if a.id == "p1"] == ["b"]
    node = manager.state.nodes.get("b")
    assert node is not None
    down = replace(node, status=replace(node.status, state="down"))
    manager.state = manager.state.apply([Updated(down)])
    manager.report(at, seen("p1"))
    assert [a.node_id for a in manager.state.attachments] == ["a", "a"]


def test_views_contain_running_plain_containers_and_their_networks() -> None:
    manager = Manager(yard())
    manager.attach()
    views = NetworkViews(manager.state)

    def shown() -> list[tuple[str, str, str, tuple[str, ...]]]:
        view = NetworkViews(manager.state).view_of(A)
        assert view is not None
        return [(t.task_id, t.name, t.state, t.aliases) for t in view.networks[0].tasks]

    assert shown() == [("p1", "p1", "starting", ())]
    manager.report(seen("p1"))
    assert shown() == [("a/container-p1", "box", "serving", ("crate",))]
    manager.report(seen("p1", is_running=False))
    assert shown()[0][2] == "starting"
    other = views.view_of(NodeId("b"))
    assert other is not None
    assert not other.networks


def test_a_node_cannot_take_over_an_attachment_of_another_node() -> None:
    manager = Manager(yard())
    manager.attach()
    manager.attach(node=NodeId("b"))
    manager.report(replace(seen("p1"), container_id="p2"))
    view = NetworkViews(manager.state).view_of(A)
    assert view is not None
    assert [(t.task_id, t.node_index) for t in view.networks[0].tasks] == [("a/p2", 1), ("p2", 2)]


def test_a_network_with_plain_containers_is_in_use() -> None:
    manager = Manager(yard())
    manager.attach()
    for expected in ("container (being created) on a", "container box on a"):
        with pytest.raises(FailedPrecondition) as refused:
            remove_network(Transaction(manager.state, NOW), "yard")
        assert str(refused.value) == f"network yard is in use by {expected}"
        manager.report(seen("p1"))
