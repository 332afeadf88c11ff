"""What would keep a stack from returning is named before its node is lost, and afterwards."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.backups.convert import backups_json
from cluster.features.backups.findings import volume_findings
from cluster.features.backups.leader.recovery import follow_dumps
from cluster.features.backups.rules import failover, offsite
from cluster.features.backups.rules.groups import group_of, groups_of
from cluster.features.backups.rules.lost_volumes import choose_backups, stops_after_s
from cluster.features.backups.rules.obstacles import lacking_with
from cluster.features.backups.rules.restore_tests import unreached_data
from cluster.locality.homes import homes_of, report_volumes, set_home
from cluster.locality.left_volumes import with_left
from cluster.model.container import Mount, VolumeOptions
from cluster.model.container_request import FEATURE as CONTAINERS
from cluster.model.diagnosis import Finding
from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.model.service import Service, TaskExtensions
from cluster.model.task_state import TaskState
from cluster.model.volume import FEATURE as VOLUMES
from cluster.model.volume import NodeVolume, RestoreTest, VolumeBackup, VolumeHome
from cluster.model.volume_mounts import volumes_of_service
from cluster.model.volume_recovery import ASIDE_LABEL, FEATURE
from cluster.store.formats import FORMAT_FEATURES
from stack.engine_api.anonymous_volumes import UNADOPTED_LABEL, anonymous_labels, anonymous_name
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.extensions import ContainerExtensions, VolumeFill
from stack.engine_api.host_paths import held_paths_labels
from stack.engine_api.path_records import PathRecord
from stack.engine_api.project_files import FEATURE as FILES
from stack.engine_api.project_files import FEATURE_2
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.builders import make_cluster, make_node, make_task
from tests.support.manual_clock import ManualClock
from tests.support.memory_store import MemoryStore
from tests.support.storage_cases import bind, mounting

BELOW = "/data/rows"
ANONYMOUS = anonymous_name("shop_db", 1, BELOW)
DUMP = {"dump": ("dump",), "restore": ("restore",)}
WOULD_WAIT = "stack shop would not come back after the loss of a: "


def volume(key: str, **policy: Any) -> Mount:
    options = VolumeOptions(labels=BackupPolicy(**policy).labels())
    return Mount(source=f"shop_{key}", target=f"/{key}", volume_options=options)


DATA = volume("data", backups=1)


def service(name: str, *mounts: Mount, paths: Iterable[str] = (), **more: Any) -> Service:
    """A service of the stack; `paths` are the keys of the volumes that get a project's files."""
    labels = {NAMESPACE_LABEL: "shop", **more.pop("labels", {})}
    made = mounting(f"shop_{name}", *mounts, **more)
    fills = tuple(VolumeFill(volume=f"shop_{key}", path=key, archive="files") for key in paths)
    extensions = TaskExtensions(container=ContainerExtensions(volume_fills=fills))
    template = replace(made.spec.task_template, extensions=extensions)
    spec = replace(made.spec, labels=labels, task_template=template)
    return replace(made, spec=spec, follows_storage=True)


def anonymous(target: str = BELOW, name: str = "shop_db", **labels: str) -> NodeVolume:
    return NodeVolume(
        name=anonymous_name(name, 1, target),
        labels={**anonymous_labels("shop", name, 1, target), **labels},
        content="written",
    )


class Site:
    """Services that run on node a, with their volumes; b has the backups that they ask for."""

    def __init__(self, *services: Service) -> None:
        self.clock = ManualClock()
        names = sorted({name for one in services for name in volumes_of_service(one)})
        home = VolumeHome(node_id=NodeId("a"), node_name="a", generation=7)
        features = (VOLUMES, FEATURE, CONTAINERS, FILES, FEATURE_2, *FORMAT_FEATURES)
        nodes = [make_node(one, features=features) for one in "abc"]
        self.store = MemoryStore(
            replace(make_cluster(), volume_homes=dict.fromkeys(names, home)),
            *(replace(node, volumes=()) for node in nodes),
            *services,
            *(make_task(f"of-{s.id}", s, node="a", state=TaskState.RUNNING) for s in services),
            clock=self.clock,
        )
        self.change("a", volumes=tuple(NodeVolume(name=one) for one in names))
        self.back_up()

    @property
    def state(self) -> Any:
        return self.store.view()

    def node(self, name: str) -> Node:
        return self.state.node(name)

    def change(self, name: str, **members: Any) -> None:
        self.store.put(replace(self.node(name), **members))

    def record(self, **members: Any) -> None:
        self.store.put(replace(self.state.cluster, **members))

    def mark(self, state: Any) -> None:
        self.change("a", status=replace(self.node("a").status, state=state))

    async def report(self, *volumes: NodeVolume, node: str = "a") -> None:
        every = {one.name: one for one in (*self.node(node).volumes, *volumes)}
        await self.store.update(lambda tx: report_volumes(tx, self.node(node), [*every.values()]))

    def back_up(self) -> None:
        self.clock.advance(1)
        labels = {one.name: one.labels for one in self.node("a").volumes}
        times = {"taken_at": self.clock.now(), "same_since": self.clock.now(), "generation": 7}
        kept = [
            VolumeBackup(
                volume=name, id="b", labels=labels[name], is_dump=name in group.dumps, **times
            )
            for group in groups_of(self.state)
            for name in group.names
        ]
        self.change("b", backups=tuple(kept))
        homes = {name: replace(home, generation=7) for name, home in homes_of(self.state).items()}
        self.record(volume_homes=homes)

    def findings(self, severity: str = "warning") -> list[Finding]:
        return [one for one in volume_findings(self.state) if one.severity == severity]

    def listed(self, name: str = "shop_data") -> dict[str, Any]:
        return next(o for o in backups_json(self.state, self.clock.now()) if o["Name"] == name)

    def lose(self) -> tuple[tuple[str, ...], list[str]]:
        """Return what the restore of shop_data brings back, and what its services then lack."""
        self.mark("down")
        chosen = choose_backups(self.state, "shop_data", None, self.clock.now())
        return chosen.names, [one.name for one in lacking_with(self.state, chosen)]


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
    assert found.remedy == "run `stack deploy --take-over` in the project's directory"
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


def test_a_stack_without_backups_gets_only_notes() -> None:
    held = held_paths_labels({"/srv/shop/up": "a"})
    site = Site(
        service("db", volume("data")),
        service("web", bind("/srv/shop/up"), labels=held),
        service("cron", on="a"),
    )
    assert site.findings() == []
    volumes, paths, constraints = site.findings("note")
    assert volumes.text == "volumes without a backup are lost with their node: shop_data"
    assert "stack deploy --take-over" in paths.remedy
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


async def test_data_that_a_container_of_an_earlier_release_holds_is_not_green() -> None:
    site = Site(service("db", DATA))
    await site.report(anonymous(**{UNADOPTED_LABEL: ""}))
    group = group_of(site.state, "shop_data")
    assert group.names == ("shop_data",)
    assert f"the backup lacks what shop_db keeps in {BELOW}" in unreached_data(site.state, group)
    assert "`stack service update --force shop_db`" in site.findings()[0].remedy
    assert site.listed()["IsEnough"] is False


async def test_services_without_other_storage_share_one_note_before_and_after_the_loss() -> None:
    names = [f"web{number}" for number in range(7)]
    site = Site(*map(service, names))
    volumes = [anonymous("/cache", f"shop_{name}") for name in names]
    await site.report(*volumes)
    [before] = volume_findings(site.state)
    assert "if their node is lost: /cache of shop_web0, /cache of shop_web1" in before.text
    assert before.text.endswith("and 2 more")
    site.mark("down")
    for one in volumes:
        site.store.put(with_left(site.state.cluster, one.name, NodeId("a"), "a", site.clock.now()))
    [meanwhile] = volume_findings(site.state)
    assert (meanwhile.node, meanwhile.text.count("/cache of")) == ("a", 5)
    site.mark("ready")
    site.record(left_volumes=())
    aside = (NodeVolume(name=f"{v.name}-aside", labels={ASIDE_LABEL: v.name}) for v in volumes)
    site.change("a", volumes=tuple(aside))
    site.change("b", volumes=tuple(replace(one, content="empty") for one in volumes))
    [afterwards] = site.findings()
    assert f"/cache of shop_web0 in {volumes[0].name}-aside" in afterwards.text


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
