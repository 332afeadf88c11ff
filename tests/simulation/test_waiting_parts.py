"""During a reboot, the parts of a site that would be interrupted by a move wait with its data."""

import pytest

from cluster.locality.homes import use_volume
from cluster.model.services.service import UpdateConfig
from cluster.model.units import SECOND_NS
from cluster.orchestrator.waiting_parts import parts_that_would_wait
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import DRAIN_STOPS_LABEL
from tests.simulation.many_sites import Sites, part, with_cache


def with_shop(*more):
    model = Sites(a=8, b=8, c=8)
    model.deploy("shop", *with_cache("shop"), *more)
    return model, model.nodes_of("shop_db")[0]


def drain_for_reboot(model, node, *, stops_in_s):
    labels = {DRAIN_STOPS_LABEL: str(model.now // SECOND_NS + stops_in_s)}
    model.set_node(node, availability="drain", labels=labels)
    model.run_for(20)


def running(model):
    return {task.id for task in model.state.tasks if task.is_serving}


@pytest.mark.parametrize("changes_leader", [False, True])
def test_a_site_stops_once_and_returns_on_its_node(changes_leader):
    model, home = with_shop()
    assert {one.spec.name for one in parts_that_would_wait(model.state)} == {
        "shop_web",
        "shop_redis",
    }
    before = running(model)
    drain_for_reboot(model, home, stops_in_s=600)
    assert running(model) == before
    drain_for_reboot(model, home, stops_in_s=0)
    assert running(model) == set()
    model.set_node(home, state="down")
    if changes_leader:
        model.change_leader()
    model.run_for(300)
    assert running(model) == set()
    model.set_node(home, state="ready", availability="active")
    model.run_for(20)
    assert model.nodes_of_stack("shop") == {home}
    assert len(running(model)) == len(before)


def test_other_tasks_move_at_once():
    smooth = part(
        "shop", "api", needs=("db",), public=True, update=UpdateConfig(order="start-first")
    )
    model, home = with_shop(smooth)
    model.set_node("abc".replace(home, "")[0], availability="pause")
    model.set_node("abc".replace(home, "")[1], availability="pause")
    model.deploy("blog", *with_cache("blog", has_data=False))
    for node in "abc":
        model.set_node(node, availability="active")
    assert model.nodes_of_stack("blog") == model.nodes_of_stack("shop") == {home}
    drain_for_reboot(model, home, stops_in_s=600)
    moved = [node for name in ("shop_api", "blog_web", "blog_db") for node in model.nodes_of(name)]
    assert len(moved) == 3
    assert home not in moved


def test_the_parts_follow_data_that_comes_back_on_another_node():
    model, home = with_shop()
    drain_for_reboot(model, home, stops_in_s=0)
    model.set_node(home, state="down")
    other = model.node("abc".replace(home, "")[0])
    tx = Transaction(model.state, model.now)
    use_volume(tx, "shop_data", other)
    model._commit(tx)
    model.run_for(30)
    assert len(running(model)) == 3
    assert model.nodes_of_stack("shop") == {other.id}


def test_a_plain_drain_moves_them():
    model, home = with_shop()
    model.set_node(home, availability="drain")
    model.run_for(20)
    assert len(running(model)) == 2
