"""Replicas of compose files keep their addresses, with all reconcilers at work."""

import random

import pytest
from msgspec.structs import replace

from cluster.allocator.allocate import Allocator
from cluster.dispatcher.network_endpoints import service_endpoint
from cluster.dispatcher.network_views import NetworkViews
from cluster.model.meta import Meta
from cluster.model.services.service import ReplicatedMode, ServiceMode, TaskExtensions, UpdateConfig
from cluster.model.stack import Stack, StackRevision
from stack.engine_api.extensions import PreStartStep
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.cluster_model import ClusterModel
from tests.support.networked_node import node
from tools.support.builders import make_cluster, make_network, make_service
from tools.support.random_cases import seeds, variants_after

SETTLE_S = 200
START_FIRST = UpdateConfig(order="start-first")


class Shop(ClusterModel):
    """A stack with the service web. After each change it checks who holds the addresses."""

    views = None

    def __init__(self, subnet="10.0.1.0/24", **options):
        web = make_service("web", labels={NAMESPACE_LABEL: "shop"}, networks=["net"], **options)
        super().__init__(
            make_cluster(),
            *map(node, "abc"),
            make_network("net", subnet=subnet),
            Stack(id="s", meta=Meta(), name="shop", revision=1),
            StackRevision(id="r", meta=Meta(), stack="shop", number=1, services=(web.spec,)),
            web,
        )
        self.views = NetworkViews(self.state)

    def _commit(self, tx):
        is_changed = super()._commit(tx)
        if is_changed and self.views is not None:
            self.views.apply(tx.changes, self.state)
            fresh = NetworkViews(self.state)
            for task in self.running("web"):
                view = self.views.view_of(task.node_id)
                assert view == fresh.view_of(task.node_id)
                if task.is_serving and self.node(task.node_id).status.state != "down":
                    assert task.id in {one.task_id for one in view.networks[0].tasks}
        return is_changed

    def addresses(self, service="web"):
        self.run_for(SETTLE_S)
        return {task.place: task.networks[0].address.split("/")[0] for task in self.wanted(service)}

    def scale(self, replicas):
        self.change_service("web", mode=ServiceMode(replicated=ReplicatedMode(replicas=replicas)))

    @property
    def names(self):
        return service_endpoint(self.service("web"), "net")


@pytest.mark.parametrize("options", [{}, {"replicas": 3}, {"steps": [PreStartStep()]}])
def test_addresses_last_through_all_replacements(options):
    shop = Shop(**options)
    before = shop.addresses()
    for replace_task in (
        shop.kill_container,
        lambda task: shop.restart(task.id),
        lambda _: shop.change_image("web", "web:2"),
        lambda _: shop.roll_back("web"),
        lambda task: shop.set_node(task.node_id, availability="drain"),
        lambda task: shop.lose_node(task.node_id),
        lambda _: (shop.scale(0), shop.addresses(), shop.change_leader(), shop.scale(len(before))),
    ):
        task = shop.wanted("web")[0]
        replace_task(task)
        assert shop.addresses() == before
        assert task.id not in {one.id for one in shop.wanted("web")}
        assert shop.names.address == (before[1] if len(before) == 1 else "")


def test_a_global_service_keeps_an_address_on_each_node():
    shop = Shop(is_global=True)
    before = shop.addresses()
    shop.change_image("web", "web:2")
    assert shop.addresses() == before
    assert not shop.names.address


def test_a_named_address_outlasts_its_slot_and_the_remaining_replica_keeps_its_own():
    shop = Shop()
    first = shop.addresses()[1]
    shop.scale(2)
    second = shop.addresses()[2]
    assert (shop.names.address, shop.names.named_addresses) == ("", (first,))
    shop.kill_container(next(task for task in shop.wanted("web") if task.slot == 1))
    shop.scale(1)
    assert shop.addresses() == {2: second}
    assert (shop.names.address, shop.names.named_addresses) == (second, (first, second))
    shop.scale(0)
    assert not shop.addresses()
    assert shop.names.address == second
    shop.scale(1)
    assert shop.addresses() == {1: second}


def test_a_replica_that_starts_first_gets_a_new_address():
    shop = Shop()
    first = shop.addresses()[1]
    shop.change_service("web", update_config=START_FIRST)
    shop.change_image("web", "web:2")
    assert shop.addresses()[1] != first
    assert (shop.names.address, shop.names.named_addresses) == ("", (first,))


def test_a_service_with_a_fixed_address_never_has_another_behind_its_name():
    shop = Shop(replicas=0)
    template = shop.service("web").spec.task_template
    fixed = replace(template, extensions=TaskExtensions(addresses={"net": "10.0.1.77"}))
    shop.change_service("web", task_template=fixed)
    shop.addresses()
    named = set()
    commit = shop._commit

    def commit_and_look(tx):
        is_changed = commit(tx)
        named.update(kept.address for kept in shop.service("web").endpoint.lasting_addresses)
        return is_changed

    shop._commit = commit_and_look
    shop.scale(1)
    assert shop.addresses() == {1: "10.0.1.77"}
    assert {address.partition("/")[0] for address in named} <= {"10.0.1.77"}


def test_services_of_dockers_clients_get_new_addresses_as_in_swarm():
    shop = Shop()
    shop.put(make_service("tool", networks=["net"]))
    before = shop.addresses("tool")
    shop.change_image("tool", "web:2")
    assert shop.addresses("tool") != before


def test_the_addresses_of_a_stopped_service_give_way_in_a_full_network():
    shop = Shop(subnet="10.0.1.0/29", replicas=3)  # with room for two virtual addresses
    before = set(shop.addresses().values())
    shop.scale(0)
    shop.addresses()
    shop.put(make_service("tool", replicas=3, networks=["net"]))
    assert set(shop.addresses("tool").values()) == before
    assert not shop.service("web").endpoint.lasting_addresses


@pytest.mark.parametrize("seed", variants_after(2, seeds(10)))
def test_a_serving_task_always_holds_its_address(seed):
    rng = random.Random(seed)
    shop = Shop(steps=[PreStartStep()] if seed % 2 else [])
    first = shop.addresses()[1]
    orders = (START_FIRST, UpdateConfig())
    events = (
        lambda: shop.scale(rng.randrange(4)),
        lambda: shop.change_image("web", f"web:{rng.randrange(3)}"),
        lambda: shop.change_service("web", update_config=rng.choice(orders)),
        lambda: [shop.kill_container(task) for task in shop.running("web")[:1]],
        lambda: shop.lose_node(rng.choice("ab")),
        lambda: shop.restore_node(rng.choice("ab")),
        shop.change_leader,
    )
    for _ in range(40):
        rng.choice(events)()
        shop.run_for(rng.choice((0, 0.3, 0.7, 2, 20)))
        assert first in shop.names.named_addresses
    shop.run_for(SETTLE_S)
    assert Allocator().reconcile(shop.state, "service web", shop.now, shop.new_id).is_empty


def test_a_replica_whose_host_still_responds_keeps_its_address_beside_its_successor():
    shop = Shop()
    before = shop.addresses()
    [old] = shop.wanted("web")
    silent = shop.node(old.node_id)
    shop.unreachable.add(silent.id)
    status = replace(silent.status, state="down", since=shop.now, may_serve=True)
    shop.put(replace(silent, status=status))
    after = shop.addresses()
    assert after != before
    [new] = shop.wanted("web")
    shown = shop.views.view_of(new.node_id).networks[0].tasks
    assert {one.address for one in shown} == {before[1], after[1]}
    shop.restore_node(silent.id)
    assert shop.addresses() == after
    assert shop.names.address == after[1]
