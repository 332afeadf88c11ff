"""Services that are removed or drained together stop in the reverse order of `depends_on`."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.allocator.address_allocator import AddressAllocator
from cluster.commands.services import drop_services
from cluster.dispatcher.network_views import NetworkViews
from cluster.model.ids import NetworkId, NodeId
from cluster.model.services.service import Service
from cluster.model.units import SECOND_NS
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import Dependency, Extensions, label_text
from stack.engine_api.well_known import DRAIN_STOPS_LABEL, EXTENSION_LABEL
from tests.support.cluster_model import Behaviour, ClusterModel
from tests.support.networked_node import node
from tools.support.builders import make_cluster, make_network, make_service


def service(name: str, *needs: str, **more: Any) -> Service:
    needed = {one: Dependency(required=False) for one in needs}
    labels = {EXTENSION_LABEL: label_text(Extensions(depends_on=needed))} if needs else {}
    return make_service(name, labels=labels, networks=["net"], **{"image": "slow", **more})


def running(*services: Service) -> ClusterModel:
    behaviours = {"slow": Behaviour(stop_s=10), "stuck": Behaviour(stop_s=10_000)}
    network = make_network("net", subnet="10.0.1.0/24")
    model = ClusterModel(
        make_cluster(), node("a"), node("b"), network, *services, behaviours=behaviours
    )
    model.run_for(30)
    return model


def remove(model: ClusterModel, *names: str) -> Transaction:
    tx = Transaction(model.state, model.now)
    drop_services(tx, [model.service(name) for name in names])
    model._commit(tx)
    model.settle()
    return tx


def serving(model: ClusterModel, after_s: float = 0) -> set[str]:
    model.run_for(after_s)
    return {task.service_name for task in model.state.tasks if task.is_serving}


def test_each_service_serves_until_its_dependents_have_ended_also_under_a_new_leader() -> None:
    model = running(service("db"), service("api", "db"), service("web", "api"), service("alone"))
    remove(model, "alone", "api", "db", "web")
    assert not list(model.state.services)
    assert serving(model, 9) == {"api", "db"}
    model.change_leader()
    assert serving(model, 2) == {"db"}
    assert serving(model, 11) == set()
    model.run_for(11)
    assert not list(model.state.tasks)


def test_a_service_without_tasks_passes_its_dependents_on() -> None:
    model = running(service("db"), service("job", "db", replicas=0), service("web", "job"))
    remove(model, "db", "job", "web")
    assert serving(model, 9) == {"db"}
    assert serving(model, 2) == set()


def test_nothing_waits_for_a_dependent_that_stays_or_in_a_cycle() -> None:
    model = running(service("db"), service("web", "db"))
    remove(model, "db")
    assert serving(model) == {"web"}
    model = running(service("db"), service("web", "db"))
    model.change_service("db", labels=service("db", "web").spec.labels)
    remove(model, "db", "web")
    assert serving(model) == set()


def test_the_wait_ends_if_a_dependent_does_not_stop_or_its_node_is_lost() -> None:
    model = running(service("db"), service("web", "db", image="stuck"))
    remove(model, "db", "web")
    assert serving(model, 69) == {"db"}
    assert serving(model, 2) == set()
    model = running(service("db"), service("web", "db", image="stuck"))
    remove(model, "db", "web")
    model.lose_node(model.tasks("web")[0].node_id)
    assert serving(model, 1) == set()


def test_a_new_service_of_the_same_name_ends_the_wait() -> None:
    model = running(service("db"), service("web", "db", image="stuck"))
    remove(model, "db", "web")
    model.put(replace(service("db2"), spec=service("db").spec))
    model.run_for(1)
    assert not model.wanted("db")


def test_names_and_virtual_addresses_stay_as_long() -> None:
    model = running(service("db"), service("web", "db"))
    here, network = NodeId(model.tasks("web")[0].node_id), model.state.network(NetworkId("net"))
    assert network is not None
    views, address = NetworkViews(model.state), model.service("db").endpoint.virtual_ips[0].address
    taken, _ = AddressAllocator(model.state, {}).counts(network)

    def names(of: NetworkViews) -> dict[str, str]:
        view = of.view_of(here)
        return {
            one.name: one.vip for net in (view.networks if view else ()) for one in net.services
        }

    views.apply(remove(model, "db", "web").changes, model.state)
    assert names(views) == names(NetworkViews(model.state)) == {"db": address}
    assert AddressAllocator(model.state, {}).counts(network)[0] == taken - 1  # that of web
    tx = Transaction(model.state, model.now)
    tx.delete(model.tasks("db")[0])
    views.apply(tx.changes, tx.state)
    assert names(views) == {}


def drained(image: str) -> ClusterModel:
    pinned = {"constraints": ["node.hostname==a"]}
    model = running(
        service("etcd", **pinned),
        service("db", "etcd", image=image, **pinned),
        service("elsewhere", "db", constraints=["node.hostname==b"]),
    )
    tx = Transaction(model.state, model.now)
    before = model.state.node(NodeId("a"))
    tx.update(replace(before, spec=replace(before.spec, availability="drain")))
    model._commit(tx)
    model.settle()
    return model


@pytest.mark.parametrize("changes_leader", [False, True])
def test_a_drain_stops_a_task_after_its_dependents_on_that_node(changes_leader: bool) -> None:
    model = drained("slow")
    assert serving(model, 9) == {"etcd", "elsewhere"}
    if changes_leader:
        model.change_leader()
    assert serving(model, 2) == {"elsewhere"}


def test_a_dependent_that_does_not_end_delays_a_drain_for_a_limited_time() -> None:
    model = drained("stuck")
    assert serving(model, 39) == {"etcd", "elsewhere"}
    assert serving(model, 2) == {"elsewhere"}


@pytest.mark.parametrize("is_released", [False, True])
def test_a_label_postpones_only_the_stops_of_tasks_that_cannot_move(is_released: bool) -> None:
    pinned = {"constraints": ["node.hostname==a"]}
    model = running(
        service("db", **pinned),
        service("app", "db", **pinned),
        service("agent", is_global=True, **pinned),
        service("web", replicas=2),
    )

    def postpone(by_s: int) -> None:
        labels = {DRAIN_STOPS_LABEL: str(model.now // SECOND_NS + by_s)}
        model.set_node("a", availability="drain", labels=labels)

    postpone(600)
    assert serving(model, 599) == {"db", "app", "agent", "web"}
    assert {task.node_id for task in model.running("web")} == {"b"}
    if is_released:
        postpone(600)
        model.run_for(300)
        postpone(0)
    assert serving(model, 5) == {"db", "web"}
    assert serving(model, 10) == {"web"}
