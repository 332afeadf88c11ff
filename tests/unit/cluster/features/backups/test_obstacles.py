"""What would keep a stack from returning is named before its node is lost, and afterwards."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.backups.findings import volume_findings
from cluster.features.backups.leader.restores import follow_dumps
from cluster.features.backups.rules import failover, offsite
from cluster.features.backups.rules.groups import group_of
from cluster.features.backups.rules.lost_volumes import choose_backups, stops_after_s
from cluster.features.backups.rules.restore_tests import unreached_data
from cluster.locality.homes import homes_of, set_home
from cluster.locality.left_volumes import with_left
from cluster.model.ids import NodeId
from cluster.model.volumes.volume import NodeVolume, RestoreTest
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from stack.engine_api.anonymous_volumes import UNADOPTED_LABEL, anonymous_name
from stack.engine_api.host_paths import held_paths_labels
from stack.engine_api.path_records import PathRecord
from tests.support.storage_cases import bind
from tests.unit.cluster.features.backups.backed_up_site import (
    BELOW,
    DATA,
    Site,
    anonymous,
    service,
    volume,
)

ANONYMOUS = anonymous_name("shop_db", 1, BELOW)
DUMP = {"dump": ("dump",), "restore": ("restore",)}
WOULD_WAIT = "stack shop would not come back after the loss of a: "


def test_a_stack_whose_data_all_has_backups_is_green() -> None:
    site = Site(service("db", DATA), service("web", bind("/etc/ssl", read_only=True)))
    assert list(volume_findings(site.state)) == []
    assert (site.listed()["Trouble"], "IsEnough" in site.listed()) == ("", False)
    assert site.lose() == (("shop_data",), [])


def test_a_volume_of_another_group_keeps_the_backups_from_being_enough() -> None:
    site = Site(service("db", DATA), service("web", volume("media")))
    [found] = site.findings()
    assert found.text == f"{WOULD_WAIT}volume shop_media has no backups"
    assert found.remedy.startswith("add `x-stack: {backups: 1}` to volumes.media in the compose")
    assert site.listed()["IsEnough"] is False
    assert site.listed()["Trouble"] == "is not enough to bring stack shop back"
    assert site.findings("note") == []


async def test_a_path_needs_backups_once_it_is_more_than_the_projects_files() -> None:
    site = Site(service("db", DATA, volume("conf"), paths=["conf"]))
    await site.report(NodeVolume(name="shop_conf", content="given"))
    assert site.findings() == []
    assert site.lose() == (("shop_data",), [])
    site.mark("ready")
    await site.report(NodeVolume(name="shop_conf", content="written"))
    [found] = site.findings()
    assert found.text == f"{WOULD_WAIT}./conf has no backups"
    mount = "{type: bind, source: ./conf, target: /conf, x-stack: {backups: 1}}"
    assert f"in services.db.volumes, as `{mount}`" in found.remedy
    assert site.lose() == (("shop_data",), ["shop_conf"])


async def test_the_projects_files_do_not_prevent_a_failover() -> None:
    leased = volume("data", backups=1, failover_after_s=10)
    site = Site(service("db", leased, volume("conf"), paths=["conf"]))
    await site.report(NodeVolume(name="shop_conf", content="given"))
    site.mark("down")
    assert stops_after_s(site.state, "shop_data") == 10
    failover.check_target(site.state, choose_backups(site.state, "shop_data", None, 0))


async def test_the_projects_files_are_restored_if_they_have_a_backup_and_else_not_missed() -> None:
    site = Site(service("db", DATA, volume("conf", backups=1), paths=["conf"]))
    await site.report(NodeVolume(name="shop_conf", content="given"))
    assert site.lose() == (("shop_conf", "shop_data"), [])
    site.change("b", backups=site.node("b").backups[1:])
    assert site.lose() == (("shop_data",), [])


def test_the_bind_mounts_of_a_project_have_one_warning_and_one_command() -> None:
    held = held_paths_labels({"/srv/shop/nginx.conf": "a"})
    site = Site(
        service("db", DATA, bind("/srv/shop/init.sql")),
        service("web", bind("/srv/shop/nginx.conf", read_only=True), labels=held),
    )
    record = PathRecord(path="init.sql", kind="bind", directory="/srv/shop/init.sql")
    site.record(project_paths={"shop": (record,)})
    [found] = site.findings()
    assert found.text.endswith("keep its services there (./init.sql, path /srv/shop/nginx.conf)")
    assert found.remedy == "run `stack deploy --convert-mounts` in the project's directory"
    assert site.lose()[1] == ["/srv/shop/init.sql"]


@pytest.mark.parametrize("is_recorded", [False, True])
def test_a_bind_mount_that_the_file_asks_for_is_not_to_be_taken_over(is_recorded: bool) -> None:
    held = held_paths_labels({"/srv/logs": "a"} if is_recorded else {})
    site = Site(service("db", DATA, bind("/srv/logs"), labels=held))
    if is_recorded:
        record = PathRecord(path="logs", kind="bind", directory="/srv/logs", is_declared=True)
        site.record(project_paths={"shop": (record,)})
    [found] = site.findings()
    assert found.remedy.startswith("keep the data in a named volume")


def test_bind_mounts_and_constraints_are_notes_unless_the_file_asks_for_backups() -> None:
    held = held_paths_labels({"/srv/shop/up": "a"})
    site = Site(
        service("db", volume("data", is_off=True)),
        service("web", bind("/srv/shop/up"), labels=held),
        service("cron", on="a"),
    )
    assert site.findings() == []
    paths, constraints = site.findings("note")
    assert "stack deploy --convert-mounts" in paths.remedy
    assert constraints.text.endswith("wait if it is lost: shop_cron on a")


def test_constraints_that_one_node_meets_are_named_also_without_storage() -> None:
    [found] = Site(service("db", DATA), service("web", on="a")).findings()
    assert found.text == f"{WOULD_WAIT}no other node meets the constraints of shop_web"


def test_constraints_that_only_one_node_meets_together_are_named() -> None:
    db = service("db", DATA, constraints=["node.hostname!=b"])
    [found] = Site(db, service("web", DATA, constraints=["node.hostname!=c"])).findings()
    assert found.text.endswith("no other node meets the constraints of shop_db, shop_web")


def test_backups_on_a_node_where_the_service_may_not_run_are_not_enough() -> None:
    [found] = Site(service("db", DATA, constraints=["node.hostname!=b"])).findings()
    assert "the backup of volume shop_data is on b, where its services cannot start" in found.text


async def test_an_anonymous_volume_makes_older_backups_incomplete_until_the_next_run() -> None:
    site = Site(service("db", DATA))
    tested = replace(homes_of(site.state)["shop_data"], restore_test=RestoreTest(worked_at=1))
    await site.store.update(lambda tx: set_home(tx, "shop_data", tested))
    assert "IsComplete" not in site.listed()["Kept"][0]
    await site.report(anonymous())
    assert site.listed()["Kept"][0]["IsComplete"] is False
    assert site.listed()["IsVerified"] is False
    assert site.lose() == (("shop_data",), [ANONYMOUS])
    with pytest.raises(FailedPrecondition, match="not the data of volume"):
        failover.check_target(site.state, choose_backups(site.state, "shop_data", None, 0))
    site.back_up()
    assert "IsComplete" not in site.listed()["Kept"][0]
    assert site.lose() == (("shop_data", ANONYMOUS), [])


async def test_an_anonymous_volume_goes_off_site_and_comes_back_with_its_labels() -> None:
    site = Site(service("db", volume("data", offsite=True)))
    await site.report(anonymous())
    assert offsite.groups_with(site.state, ["shop_data"])[0].names == ("shop_data", ANONYMOUS)
    assert offsite.labels_of(site.state, ANONYMOUS) == anonymous().labels


async def test_an_anonymous_volume_below_a_dump_begins_empty_where_the_dump_is_restored() -> None:
    site = Site(service("db", volume("data", backups=1, **DUMP)))
    await site.report(anonymous(), anonymous("/beside"))
    site.back_up()
    assert site.findings() == []
    assert site.lose() == (("shop_data", anonymous("/beside").name), [])
    await site.store.update(lambda tx: follow_dumps(tx, ["shop_data"], site.node("b")))
    home = homes_of(site.state)[ANONYMOUS]
    assert (home.node_id, home.may_create) == ("b", True)
    assert [one.name for one in site.state.cluster.left_volumes] == [ANONYMOUS]


async def test_data_in_an_anonymous_volume_of_the_engine_is_not_green() -> None:
    site = Site(service("db", DATA))
    await site.report(anonymous(**{UNADOPTED_LABEL: ""}))
    group = group_of(site.state, "shop_data")
    assert group.names == ("shop_data",)
    assert f"the backup lacks what shop_db keeps in {BELOW}" in unreached_data(site.state, group)
    assert "`stack service update --force shop_db`" in site.findings()[0].remedy
    assert site.listed()["IsEnough"] is False


async def test_the_warning_about_missing_backups_names_anonymous_data() -> None:
    site = Site(service("db"))
    await site.report(anonymous("/rows", "shop_db"))
    [found] = site.findings()
    assert "has none of the anonymous volume at /rows of shop_db (shop_db.1-" in found.text


async def test_services_with_only_a_cache_share_one_note_before_and_after_the_loss() -> None:
    names = [f"web{number}" for number in range(7)]
    site = Site(*map(service, names))
    volumes = [anonymous("/tmp", f"shop_{name}") for name in names]
    await site.report(*volumes)
    [before] = volume_findings(site.state)
    assert "if their node is lost: /tmp of shop_web0, /tmp of shop_web1" in before.text
    assert before.text.endswith("and 2 more")
    site.mark("down")
    for one in volumes:
        site.store.put(with_left(site.state.cluster, one.name, NodeId("a"), "a", site.clock.now()))
    [meanwhile] = volume_findings(site.state)
    assert (meanwhile.node, meanwhile.text.count("/tmp of")) == ("a", 5)
    site.mark("ready")
    site.record(left_volumes=())
    aside = (NodeVolume(name=f"{v.name}-aside", labels={ASIDE_LABEL: v.name}) for v in volumes)
    site.change("a", volumes=tuple(aside))
    site.change("b", volumes=tuple(replace(one, content="empty") for one in volumes))
    [afterwards] = site.findings()
    assert f"/tmp of shop_web0 in {volumes[0].name}-aside" in afterwards.text


def test_a_directory_that_was_set_aside_is_named() -> None:
    site = Site(service("db", volume("up", backups=1), paths=["up"]))
    labels = {ASIDE_LABEL: "shop_up"}
    site.change("c", volumes=(NodeVolume(name="aside", labels=labels, directory="/srv/shop/up"),))
    [found] = site.findings()
    assert "it has what ./up (shop_up) held on this node" in found.text
    assert found.text.endswith("its files are still in /srv/shop/up")


@pytest.mark.parametrize(
    ("content", "fate"),
    [("given", "discard"), ("empty", "discard"), ("written", "set aside"), ("", "set aside")],
)
def test_only_a_volume_without_writes_is_discarded_when_its_node_returns(
    content: Any, fate: str
) -> None:
    site = Site()
    site.change("a", volumes=(NodeVolume(name="conf", content=content),))
    [left] = with_left(site.state.cluster, "conf", NodeId("a"), "a", 0).left_volumes
    assert failover.fate_of(site.state, left, site.node("a")) == fate


def with_replicas(second_node: str, **policy: Any) -> Site:
    site = Site(
        service("db", DATA), service("etcd", volume("e-{{.Task.Slot}}", **policy), replicas=2)
    )
    homes = homes_of(site.state)
    moved = replace(homes["shop_e-2"], node_id=NodeId(second_node), node_name=second_node)
    site.record(volume_homes={**homes, "shop_e-2": moved})
    return site


def test_replicas_on_several_nodes_need_no_backups_once_the_file_declines_them() -> None:
    remedies = [one.remedy for one in with_replicas("c").findings()]
    assert len(remedies) == 2
    assert all("or `x-stack: {backups: 0, offsite: false}` if the" in one for one in remedies)
    declined = with_replicas("c", offsite=False)
    assert declined.findings() == []
    assert declined.listed()["Trouble"] == ""


def test_replicas_on_one_node_and_single_volumes_still_need_backups() -> None:
    assert len(with_replicas("a", offsite=False).findings()) == 2
    assert Site(service("db", DATA), service("web", volume("media", offsite=False))).findings()
