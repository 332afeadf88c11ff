"""The parts of a site share a node, and everything else is spread by the size of the nodes."""

import pytest
from msgspec.structs import replace

from cluster.features.doctor.findings.placement import placement_findings
from cluster.model.volumes.volume import NodeVolume
from stack.engine_api.backup_policy import BACKUPS_LABEL
from stack.engine_api.well_known import SCRATCH
from tests.simulation.many_sites import Sites, part, server, with_cache, with_uploads
from tests.support.cluster_model import Behaviour
from tests.support.storage_cases import shared, volume
from tools.support.builders import make_service

NINE = [f"s{number}" for number in range(9)]
FORTY = [f"s{number}" for number in range(40)]
THREE_ON_EACH = {"a": 3, "b": 3, "c": 3}


def equal_nodes():
    return Sites(a=8, b=8, c=8)


def deployed(model, stacks, make):
    for stack in stacks:
        model.deploy(stack, *make(stack))
    return model


def failing_over(name):
    mount = volume(name)
    labels = {BACKUPS_LABEL: '{"copies":1,"recover_after_s":120}'}
    return replace(
        mount, target="/data", volume_options=replace(mount.volume_options, labels=labels)
    )


@pytest.mark.slow
@pytest.mark.parametrize("make", [with_cache, with_uploads])
def test_the_loss_of_one_of_three_nodes_touches_a_third_of_forty_sites(make):
    model = deployed(equal_nodes(), FORTY, make)
    assert sorted(model.stacks_per_node().values()) == [13, 13, 14]


@pytest.mark.slow
def test_nodes_get_sites_by_their_memory():
    model = deployed(Sites(a=2, b=8, c=32), FORTY, with_uploads)
    assert model.tasks_per_node() == [4, 16, 60]


def test_a_release_moves_nothing_to_a_small_new_node():
    model = deployed(Sites(a=8), NINE[:4], with_cache)
    model.put(server("b", 1))
    model.deploy("s0", *with_cache("s0", release=2))
    assert model.nodes_of("s0_web") == ["a"]


@pytest.mark.parametrize("is_one_site", [False, True])
def test_a_stack_of_twelve_services_uses_all_nodes(is_one_site):
    model = equal_nodes()
    names = [f"api{number}" for number in range(11)]
    gateway = part("big", "gateway", needs=names, public=is_one_site)
    model.deploy("big", gateway, *(part("big", name) for name in names))
    assert model.tasks_per_node() == [4, 4, 4]
    assert model.rebalance() == 0


@pytest.mark.slow
@pytest.mark.parametrize("has_data", [True, False])
def test_nine_sites_stay_whole_through_a_release_a_rebalance_and_reboots(has_data):
    model = deployed(equal_nodes(), NINE, lambda stack: with_cache(stack, has_data=has_data))
    assert model.stacks_per_node() == THREE_ON_EACH
    deployed(model, NINE, lambda stack: with_cache(stack, release=2, has_data=has_data))
    assert model.stacks_per_node() == THREE_ON_EACH
    assert model.rebalance() == 0
    for node in "abc":
        model.reboot(node)
    assert model.rebalance() > 0
    assert model.stacks_per_node() == THREE_ON_EACH
    assert model.rebalance() == 0


def test_a_site_without_data_moves_as_a_whole_unless_the_other_node_is_too_small():
    model = deployed(Sites(a=8), NINE[:2], lambda stack: with_cache(stack, has_data=False))
    model.put(server("b", 2))
    assert model.rebalance() == 0
    model.put(server("c", 8))
    assert model.rebalance() == 3
    assert model.stacks_per_node() == {"a": 1, "c": 1}


def test_a_new_leader_moves_no_part_of_a_split_site():
    model = deployed(equal_nodes(), ["shop"], with_cache)
    model.reboot("a")
    before = {task.id for task in model.state.tasks if task.is_active}
    assert model.nodes_of_stack("shop") == {"a", "b"}
    model.change_leader()
    model.run_for(600)
    assert {task.id for task in model.state.tasks if task.is_active} == before


def test_a_scratch_volume_keeps_no_part_from_its_site():
    model = equal_nodes()
    db, _, web = with_cache("shop")
    model.deploy("shop", db, web, part("shop", "redis", volume("cache", role=SCRATCH)))
    model.reboot("a")
    model.put(replace(model.node("b"), volumes=(NodeVolume(name="cache"),)))
    assert model.rebalance() == 2
    assert model.nodes_of_stack("shop") == {"a"}


def test_replicas_are_spread_and_what_they_need_stays_together():
    model = equal_nodes()
    db, redis, _ = with_cache("shop")
    web = part("shop", "web", needs=("db", "redis"), public=True, replicas=3)
    model.deploy("shop", web, db, redis)
    assert model.nodes_of("shop_web") == ["a", "b", "c"]
    assert model.nodes_of("shop_db") == model.nodes_of("shop_redis")


def test_a_site_goes_where_a_constraint_holds_one_part():
    model = equal_nodes()
    web = part("shop", "web", public=True, env=["DB=postgres://db/shop", "CACHE=redis:6379"])
    model.deploy("shop", web, part("shop", "redis"), part("shop", "db", on="c"))
    assert model.nodes_of_stack("shop") == {"c"}
    model.reboot("c")
    model.rebalance()
    assert model.nodes_of_stack("shop") == {"c"}


def test_a_worker_is_spread_unless_it_shares_a_volume_with_the_site():
    model = equal_nodes()
    model.deploy(
        "shop",
        part("shop", "db", volume("data")),
        part("shop", "mailer", needs=["db"], image="app:1", args=["mail"]),
        part("shop", "resizer", shared("media"), needs=["db"], image="app:1", args=["resize"]),
        part("shop", "web", shared("media"), needs=["db"], image="app:1", public=True),
    )
    assert model.nodes_of("shop_web") == model.nodes_of("shop_db") != model.nodes_of("shop_mailer")


@pytest.mark.parametrize("sizes", [(8, 8, 8), (2, 8, 32)])
@pytest.mark.parametrize("sign", ["data", "settings", "command"])
def test_members_that_replicate_each_other_share_no_node(sizes, sign):
    def member(name):
        if sign == "data":
            return part("shop", name, failing_over(name), image="etcd:3", args=[name])
        args = [name, "--initial-cluster"] if sign == "settings" else []
        return part("shop", name, image="etcd:3", args=args)

    model = Sites(**dict(zip("abc", sizes, strict=True)))
    names = ["etcd1", "etcd2", "etcd3"]
    web = part("shop", "web", failing_over("uploads"), needs=[*names, "db"], public=True)
    model.deploy("shop", web, part("shop", "db"), *map(member, names))
    assert sorted(model.nodes_of(f"shop_{name}")[0] for name in names) == ["a", "b", "c"]
    assert model.nodes_of("shop_web") == model.nodes_of("shop_db")
    assert model.rebalance() == 0


def test_data_that_fails_over_together_shares_a_node_without_a_port():
    model = equal_nodes()
    importer = part("jobs", "importer", failing_over("files"), needs=["db"])
    model.deploy("jobs", importer, part("jobs", "db", failing_over("rows")))
    assert len(model.nodes_of_stack("jobs")) == 1


def test_services_of_dockers_own_clients_are_spread_by_their_number():
    model = Sites(a=2, b=8, c=32)
    specs = (*with_cache("shop"), *with_cache("blog"))
    model.put(*(replace(make_service(spec.name), spec=spec) for spec in specs))
    model.run_for(20)
    assert model.tasks_per_node() == [2, 2, 2]
    assert model.rebalance() == 0


def test_a_limit_avoids_a_small_node_and_refuses_none():
    model = Sites(a=1, b=16)
    model.deploy("busy", *(part("busy", f"job{n}", on="b", limit_gib=1) for n in range(20)))
    model.deploy("shop", part("shop", "web", limit_gib=2), part("shop", "huge", limit_gib=64))
    assert model.nodes_of("shop_web") == ["b"]
    assert len(model.nodes_of("shop_huge")) == 1


def test_a_site_goes_where_the_limits_of_all_its_parts_fit():
    model = Sites(a=4, b=4)
    model.deploy("search", part("search", "index", on="a", limit_gib=3))
    model.deploy("small", *(part("small", f"job{number}", on="b") for number in range(3)))
    web = part("shop", "web", public=True, env=["DB_HOST=db"], limit_gib=0.5)
    model.deploy("shop", web, part("shop", "db", limit_gib=2))
    assert model.nodes_of_stack("shop") == {"b"}


@pytest.mark.parametrize("crash_after_s", [0.2, 2, 7, 12])
@pytest.mark.parametrize("outage_s", [45, 100, 240])
def test_replicas_that_all_fail_stay_spread(crash_after_s, outage_s):
    model = equal_nodes()
    model.deploy("shop", part("shop", "web", replicas=3))
    model.behaviours["web:1"] = Behaviour(crash_after_s=crash_after_s)
    for task in model.running(model.state.service_by_name("shop_web").id):
        model.kill_container(task)
        model.run_for(1.7)
    model.run_for(outage_s)
    model.behaviours.clear()
    model.run_for(120)
    assert model.nodes_of("shop_web") == ["a", "b", "c"]


def crash_on(model, name, node_id, times):
    """End the service's task on a node each time that it starts there."""
    service_id = model.state.service_by_name(name).id
    for _ in range(times):
        for task in model.running(service_id):
            if task.node_id == node_id:
                model.kill_container(task)
        model.run_for(25)


def test_a_node_is_left_out_where_only_its_replica_fails_and_the_rebalancer_agrees():
    model = equal_nodes()
    model.deploy("shop", part("shop", "web", replicas=3))
    crash_on(model, "shop_web", "a", times=3)
    assert "a" not in model.nodes_of("shop_web")
    assert model.rebalance() == 0
    model.run_for(300)
    assert model.rebalance() == 1


def test_a_single_replica_that_keeps_failing_tries_another_node():
    model = deployed(equal_nodes(), ["shop"], with_cache)
    model.run_for(60)
    crash_on(model, "shop_web", "a", times=3)
    assert model.nodes_of("shop_web") == ["b"]


def test_crashes_while_the_database_is_away_split_no_site():
    model = equal_nodes()
    web = part("shop", "web", public=True, env=["DB_HOST=db"])
    model.deploy("shop", part("shop", "db", volume("data")), web)
    model.deploy("shop", part("shop", "db", volume("data"), replicas=0), web)
    crash_on(model, "shop_web", "a", times=4)
    assert model.nodes_of("shop_web") == ["a"]


def test_the_doctor_notes_replicas_on_one_node_only_while_a_rebalance_helps():
    model = Sites(a=8)
    model.deploy(
        "shop",
        part("shop", "web", replicas=2),
        part("shop", "api", replicas=2),
        part("shop", "pinned", replicas=2, on="a"),
        part("shop", "files", shared("media"), replicas=2),
    )
    assert not list(placement_findings(model.state, model.now))
    model.put(server("b", 8))
    [found] = placement_findings(model.state, model.now)
    assert (found.severity, found.node, found.remedy) == ("note", "a", "stack node rebalance")
    assert found.text.startswith("all replicas of shop_api, shop_web run on this node")
    assert model.rebalance() == 2
    assert not list(placement_findings(model.state, model.now))
