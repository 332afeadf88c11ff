"""The size of a node counts for the target of a failover, and in the forecast of a loss."""

import pytest
from msgspec.structs import replace

from cluster.features.backups.rules.groups import group_of
from cluster.features.backups.rules.keepers import targets
from cluster.features.backups.rules.lost_volumes import choose_backups
from cluster.features.backups.rules.node_loss import LossForecast
from cluster.model.messages.usage import NodeUsage, TaskUsage, UsageSample
from cluster.model.nodes.node import ManagerStatus
from cluster.model.services.resources import Limits, ResourceRequirements
from cluster.model.volumes.volume import VolumeBackup
from tests.unit.cluster.features.backups.backed_up_site import DATA, Site, service, volume
from tools.support.builders import GIB

LEASED = volume("data", backups=1, failover_after_s=60)


def limited(name, *mounts, limit_gib=0):
    made = service(name, *mounts)
    resources = ResourceRequirements(limits=Limits(memory_bytes=limit_gib * GIB))
    template = replace(made.spec.task_template, resources=resources)
    return replace(made, spec=replace(made.spec, task_template=template))


def sized(*services, **gib):
    site = Site(*services)
    for raft_id, (name, size) in enumerate(gib.items(), 1):
        site.change(name, manager_status=ManagerStatus(raft_id=raft_id, addr=f"{name}:2377"))
        described = site.node(name).description
        resources = replace(described.resources, memory_bytes=round(size * GIB))
        site.change(name, description=replace(described, resources=resources))
    return site


def order(site):
    group = group_of(site.state, "shop_data")
    return "".join(node.id for node in targets(site.state, group, site.node("a")))


def memory_effects(site, samples):
    forecast = LossForecast(site.state, site.clock.now())
    effects = forecast.effects(site.node("a"), has_images=False, samples=samples)
    return [effect for effect in effects if effect.kind == "memory"]


def using(gib, total_gib, **of_tasks):
    node = NodeUsage(memory_bytes=round(gib * GIB), memory_total_bytes=total_gib * GIB)
    tasks = tuple(
        TaskUsage(
            task_id=f"of-shop_{name}",
            service_id="",
            container_id="",
            name="",
            memory_bytes=size * GIB,
        )
        for name, size in of_tasks.items()
    )
    return UsageSample(at=0, node=node, tasks=tasks)


@pytest.mark.parametrize(
    ("b", "c", "expected"), [(1, 16, "cb"), (2, 4, "cb"), (8, 32, "cb"), (7.7, 7.8, "bc")]
)
def test_the_first_backup_goes_to_the_larger_node(b, c, expected):
    site = sized(limited("db", DATA), a=8, b=b, c=c)
    site.change("b", backups=())
    assert order(site) == expected


def test_nodes_that_are_large_enough_share_the_backups_by_their_size():
    site = sized(limited("db", DATA), a=8, b=8, c=32)
    other = VolumeBackup(volume="other", id="1", taken_at=1, same_since=1, size_bytes=100)
    site.change("b", backups=(other,))
    site.change("c", backups=(replace(other, size_bytes=300),))
    assert order(site) == "cb"
    site.change("c", backups=(replace(other, size_bytes=500),))
    assert order(site) == "bc"


@pytest.mark.parametrize(
    ("limit_gib", "c", "expected"), [(0, 16, "bc"), (2, 16, "cb"), (32, 16, "bc")]
)
def test_backups_leave_their_node_only_for_one_that_has_room_for_the_limits(limit_gib, c, expected):
    assert order(sized(limited("db", DATA, limit_gib=limit_gib), a=8, b=1, c=c)) == expected


def test_the_limits_of_all_services_with_data_in_the_stack_count():
    files = limited("files", volume("files", backups=1), limit_gib=3)
    assert order(sized(limited("db", DATA, limit_gib=3), files, a=8, b=4, c=8)) == "cb"


def test_backups_return_from_a_small_node_that_stood_in_during_a_reboot():
    site = sized(limited("db", DATA), a=8, b=8, c=1)
    [backup] = site.node("b").backups
    site.change("c", backups=(replace(backup, id="c", taken_at=backup.taken_at + 1),))
    assert order(site) == "bc"


def test_a_failover_takes_the_larger_of_two_nodes_with_the_backup():
    site = sized(limited("db", LEASED), a=8, b=1, c=8)
    site.change("c", backups=site.node("b").backups)
    site.mark("down")
    assert choose_backups(site.state, "shop_data", None, site.clock.now()).node.id == "c"


@pytest.mark.parametrize(
    ("used_gib", "outcomes"), [(0.5, []), (0.9, ["may not fit"]), (2, ["does not fit"])]
)
def test_the_forecast_adds_the_measured_use_to_the_node_with_the_backup(used_gib, outcomes):
    site = sized(limited("db", LEASED, limit_gib=6), a=8, b=4, c=8)
    effects = memory_effects(site, {"a": using(4, 8, db=3), "b": using(used_gib, 4)})
    assert [effect.outcome for effect in effects] == outcomes
    assert all(
        one.severity == "note" and "With shop_db, b would need" in one.text for one in effects
    )


def test_without_samples_the_forecast_goes_by_limits():
    [effect] = memory_effects(sized(limited("web", limit_gib=6), a=8, b=4, c=4), {})
    assert effect.outcome == "may not fit"
    assert "limits" in effect.text
    assert not memory_effects(sized(limited("web"), a=8, b=4, c=4), {})
