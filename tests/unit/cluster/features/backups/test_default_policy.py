"""Data without a policy is backed up by the managers' default, which does no harm."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.backups.findings import backup_findings
from cluster.features.backups.rules import offsite, plans
from cluster.features.backups.rules.groups import desired_backups, group_of
from cluster.features.backups.rules.keepers import targets
from cluster.features.backups.rules.lost_volumes import fails_over_after_s
from cluster.features.backups.rules.pauses import note_pause, pause_findings
from cluster.locality.homes import homes_of
from cluster.model.ids import NodeId
from cluster.model.meta import Meta
from cluster.model.services.container import Mount, VolumeOptions
from cluster.model.services.service import Service
from cluster.model.stack import Preview, Stack
from cluster.model.units import SECOND_NS
from cluster.model.volumes.offsite import Destination, Offsite
from cluster.model.volumes.volume import BackupPause, NodeVolume
from stack.engine_api.backup_policy import DEFAULTS_LABEL, BackupPolicy
from stack.engine_api.well_known import SCRATCH, VOLUME_LABEL
from tests.unit.cluster.features.backups.backed_up_site import Site, anonymous, service, volume
from tools.support.builders import make_node

PLAIN = volume("data")


def deployed(name: str, *mounts: Mount, **more: Any) -> Service:
    return replace(service(name, *mounts, **more), has_default_backups=True)


def policy(site: Site, name: str = "shop_data") -> BackupPolicy:
    return desired_backups(site.state)[name].policy


def due(site: Site) -> list[tuple[str, ...]]:
    return [one.names for one in plans.due_groups(site.state, {}, set(), site.clock.now(), 0)]


def problems(site: Site) -> list[tuple[str, str]]:
    found = backup_findings(site.state, site.clock.now(), lambda *_, **__: "")
    return [(one.severity, one.text) for one in found]


def without_backups(*services: Service) -> Site:
    site = Site(*services)
    site.change("b", backups=())
    return site


def on_one_node(*services: Service) -> Site:
    site = Site(*services)
    site.store.remove(site.node("b"), site.node("c"))
    return site


def set_destination(site: Site) -> None:
    destination = Destination(url="/srv/backups", password="x" * 16)
    site.record(offsite=Offsite(destination=destination, key="k", keep={}, line=site.clock.now()))


async def pause_for(site: Site, length_s: float, timeouts: int = 0) -> None:
    group = group_of(site.state, "shop_data")
    pause = BackupPause(
        node_id=NodeId("a"), at=site.clock.now(), length_s=length_s, timeouts=timeouts
    )
    await site.store.update(lambda tx: note_pause(tx, group, pause))


def test_a_plain_volume_is_backed_up_and_never_fails_over() -> None:
    site = Site(deployed("db", PLAIN))
    assert policy(site) == BackupPolicy(
        backups=1, offsite=False, every_s=300, max_pause_s=5, verify=False, before_deploy=True
    )
    assert site.findings() == site.findings("note") == []
    assert site.lose() == (("shop_data",), [])
    assert fails_over_after_s(site.state, "shop_data") == 0


@pytest.mark.parametrize(
    "mount",
    [
        volume("data", is_off=True),
        volume("data", is_off=True, offsite=False),
        replace(PLAIN, volume_options=VolumeOptions(labels={VOLUME_LABEL: SCRATCH})),
    ],
)
def test_a_file_can_turn_the_default_off_without_being_warned(mount: Mount) -> None:
    site = Site(deployed("db", mount))
    assert not desired_backups(site.state)
    assert site.findings() == []


def test_one_mount_that_declines_counts_for_the_volume() -> None:
    site = Site(deployed("db", PLAIN), deployed("web", volume("data", is_off=True)))
    assert not desired_backups(site.state)


def test_a_preview_gets_no_backups() -> None:
    site = Site(deployed("db", PLAIN))
    preview = Preview(began_at=site.clock.now(), lifetime_ns=0, expires_at=site.clock.now())
    site.store.put(Stack(id="s", meta=Meta(), name="shop", preview=preview))
    assert not desired_backups(site.state)


def test_the_default_waits_until_all_nodes_keep_room_free() -> None:
    site = Site(deployed("db", PLAIN))
    site.record(reached_release="0.7.0")
    assert not desired_backups(site.state)


def test_a_stored_stack_gets_a_warning_in_place_of_the_default() -> None:
    site = Site(service("db", PLAIN), service("web", volume("media")))
    assert not desired_backups(site.state)
    [found] = site.findings()
    assert found.text.endswith("the default, and has none of shop_data, shop_media")


async def test_a_path_of_the_project_gets_backups_with_its_first_write() -> None:
    site = Site(deployed("db", volume("conf"), paths=["conf"]))
    home = replace(homes_of(site.state)["shop_conf"], generation=0)
    site.record(volume_homes={"shop_conf": home})
    assert not desired_backups(site.state)
    await site.report(NodeVolume(name="shop_conf", content="given"))
    assert not desired_backups(site.state)
    await site.report(NodeVolume(name="shop_conf", content="written"))
    assert list(desired_backups(site.state)) == ["shop_conf"]


async def test_anonymous_data_gets_backups_but_does_not_go_back_in_time() -> None:
    site = Site(deployed("db"))
    rows = anonymous("/rows")
    await site.report(rows)
    site.back_up()
    assert site.node("b").backups[0].volume == rows.name
    site.mark("down")
    assert fails_over_after_s(site.state, rows.name) == 0


async def test_the_stacks_block_turns_off_the_backups_of_anonymous_data() -> None:
    site = Site(deployed("db", labels={DEFAULTS_LABEL: BackupPolicy(is_off=True).text()}))
    await site.report(anonymous("/rows"))
    assert not desired_backups(site.state)


async def test_a_cache_gets_backups_only_if_its_service_would_wait_for_it() -> None:
    site = Site(deployed("db", PLAIN), deployed("web"))
    beside_data = anonymous("/tmp")
    await site.report(beside_data, anonymous("/tmp", "shop_web"))
    assert set(desired_backups(site.state)) == {"shop_data", beside_data.name}


def test_a_volume_follows_the_schedule_of_one_that_its_service_needs_too() -> None:
    dumped = volume("dumped", backups=2, every_s=86400, keep_days=0, dump=("a",), restore=("b",))
    group = group_of(Site(deployed("db", PLAIN, dumped)).state, "shop_data")
    assert (group.backups, group.every_ns, group.keep_days) == (2, 86400 * SECOND_NS, 0)
    assert group.members["shop_data"].policy.verify
    assert group.dumps == ("shop_dumped",)


def test_a_default_backup_does_not_complete_the_failover_of_another_volume() -> None:
    site = Site(deployed("db", PLAIN, volume("leased", backups=1, failover_after_s=10)))
    site.mark("down")
    with pytest.raises(FailedPrecondition, match="volume shop_data has no failover_after"):
        fails_over_after_s(site.state, "shop_leased")


def test_the_data_of_a_service_that_names_its_host_goes_only_to_managers() -> None:
    site = without_backups(deployed("db", PLAIN, on="a"))
    assert due(site) == []
    assert problems(site) == [
        ("warning", "volume shop_data has no backup, as no other node may keep one")
    ]
    site.store.put(make_node("m", role="manager"))
    chosen = targets(site.state, group_of(site.state, "shop_data"), site.node("a"))
    assert [node.id for node in chosen] == ["m"]


def test_it_does_not_join_a_volume_whose_backups_may_go_to_any_node() -> None:
    site = Site(deployed("db", PLAIN, volume("own", backups=1), on="a"))
    assert list(desired_backups(site.state)) == ["shop_own"]


def test_one_node_is_no_fault_and_a_second_one_gets_a_backup_at_once() -> None:
    site = on_one_node(deployed("db", PLAIN))
    site.clock.advance(3600)
    assert due(site) == []
    assert problems(site) == [("note", "no backup would survive the loss of this node: shop_data")]
    assert not site.listed()["Trouble"], "`stack volume ls` would warn of it each time"
    site.store.put(make_node("d"))
    assert due(site) == [("shop_data",)]
    assert problems(site) == []
    site.clock.advance(3600)
    assert problems(site) == [("warning", "volume shop_data has no backup of its current data yet")]


def test_the_first_backup_lets_a_new_database_set_itself_up() -> None:
    site = without_backups(deployed("db", PLAIN))
    [task] = site.state.tasks
    site.store.put(replace(task, status=replace(task.status, timestamp=site.clock.now())))
    site.clock.advance(29)
    assert due(site) == []
    site.clock.advance(2)
    assert due(site) == [("shop_data",)]


async def test_the_first_files_of_an_empty_volume_do_not_wait_for_the_interval() -> None:
    site = Site(deployed("db", PLAIN))
    site.change("b", backups=(replace(site.node("b").backups[0], is_empty=True),))
    site.change("a", volumes=(NodeVolume(name="shop_data", is_empty=True),))
    site.clock.advance(40)
    assert due(site) == []
    await site.report(NodeVolume(name="shop_data"))
    assert due(site) == [("shop_data",)]


@pytest.mark.parametrize(("pause_s", "minutes"), [(0.05, 5), (0.4, 7), (2.8, 47), (500, 24 * 60)])
async def test_pauses_take_a_thousandth_of_a_stacks_time(pause_s: float, minutes: int) -> None:
    site = Site(deployed("db", PLAIN), deployed("web", volume("media")))
    await pause_for(site, pause_s)
    assert policy(site).every_s == policy(site, "shop_media").every_s == minutes * 60
    assert {one.severity for one in pause_findings(site.state)} <= {"note"}
    await pause_for(site, 0.01)
    assert policy(site).every_s == 300


async def test_data_that_cannot_be_paused_is_an_error_and_holds_no_other_volume_up() -> None:
    site = Site(deployed("db", PLAIN), deployed("web", volume("media")))
    await pause_for(site, 5, timeouts=1)
    [found] = pause_findings(site.state)
    assert found.severity == "error"
    assert "write `backups: 1` and a longer max_pause" in found.remedy
    assert policy(site, "shop_media").every_s == 300


def test_a_destination_gets_the_data_hourly_unless_the_file_declines_that() -> None:
    site = on_one_node(deployed("db", PLAIN), deployed("web", volume("media", offsite=False)))
    assert offsite.groups_with(site.state, ()) == []
    set_destination(site)
    [group] = offsite.groups_with(site.state, ())
    assert (group.names, group.every_ns) == (("shop_data",), 3600 * SECOND_NS)
    assert policy(site, "shop_media").backups == 1
    assert problems(site) == [("note", "no backup would survive the loss of this node: shop_media")]
