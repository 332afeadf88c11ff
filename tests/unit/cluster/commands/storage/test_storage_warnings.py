"""Deployments, rollbacks and updates say where a service will not find its data."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from cluster.commands.services import create_service, roll_back_service, update_service
from cluster.model.placement import Placement
from cluster.model.services.container import Mount
from cluster.model.services.service import GlobalMode, ServiceMode, UpdateConfig
from stack.engine_api.extensions import ContainerExtensions, Extensions, VolumeFill, label_text
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.unit.cluster.commands.storage_steps import Shop, bind, mounting, volume
from tools.support.builders import counting_ids

START_FIRST = UpdateConfig(order="start-first")
ANONYMOUS = Mount(type="volume", target="/data")


@pytest.mark.parametrize(
    ("mount", "warns"),
    [
        (volume(), True),
        (volume(read_only=True), True),
        (volume(role="shared"), False),
        (volume("tmp", role="scratch"), False),
        (volume("data-{{.Task.Slot}}"), False),
        (volume("data-{{.Node.Hostname}}"), False),
    ],
)
def test_replicas_on_one_volume_name(mount: Mount, warns: bool) -> None:
    said = Shop().files(mounting("web", mount, replicas=2))
    assert ("the tasks of service web do not share volume data" in said) == bool(said) == warns


def test_replicas_on_one_node_and_global_services_get_no_warning() -> None:
    web = mounting("web", volume(), replicas=2)
    pinned = replace(web.task_template, placement=Placement(constraints=("node.hostname==n1",)))
    everywhere = mounting("agent", volume(), mode=ServiceMode(global_=GlobalMode()))
    assert Shop().files(replace(web, task_template=pinned), everywhere) == ""


@pytest.mark.parametrize(
    ("mount", "warns"),
    [
        (volume(), True),
        (bind("/srv/db"), True),
        (bind("/var/run/docker.sock"), False),
        (volume(role="shared"), False),
        (volume("tmp", role="scratch"), False),
    ],
)
def test_start_first_that_is_overridden(mount: Mount, warns: bool) -> None:
    said = Shop().files(mounting("web", mount, update_config=START_FIRST))
    assert ("service web is updated stop-first" in said) == bool(said) == warns


@pytest.mark.parametrize(
    "new",
    [
        mounting("db", volume("rows")),
        mounting("db", volume("rows", "/var/lib/rows")),
        mounting("db", volume("data-{{.Task.Slot}}")),
        mounting("pg", volume("rows")),
    ],
)
def test_a_renamed_volume_starts_empty(new) -> None:
    shop = Shop()
    shop.files(mounting("db", volume()))
    said = shop.files(new, prunes=True)
    assert f"service {new.name} starts with an empty volume" in said
    assert "stays in volume data. To keep using it, set `name: data` at the volume" in said


def test_a_path_of_the_project_in_place_of_a_volume_is_not_told_to_take_its_name() -> None:
    shop, new = Shop(), mounting("db", volume("rows"))
    shop.files(mounting("db", volume()))
    fills = ContainerExtensions(volume_fills=(VolumeFill(volume="rows", path="rows"),))
    labels = {**new.labels, EXTENSION_LABEL: label_text(Extensions(container=fills))}
    said = shop.files(replace(new, labels=labels))
    assert said.endswith("gets volume rows at /data; the data stays in volume data")


def test_a_volume_that_is_named_after_its_service_is_renamed_with_it() -> None:
    shop = Shop()
    shop.files(mounting("data", volume("{{.Service.Name}}")))
    said = shop.files(mounting("pg", volume("{{.Service.Name}}")), prunes=True)
    assert "starts with an empty volume pg at /data; the data of service data stays" in said
    assert "set `name: data`" in said


def test_a_path_that_becomes_a_volume_starts_empty() -> None:
    shop = Shop()
    shop.files(mounting("db", bind("/srv/db")))
    said = shop.files(mounting("db", volume("rows")))
    assert said.endswith("an empty volume rows at /data; the data stays in path /srv/db")


@pytest.mark.parametrize(
    "mounts", [(volume(), volume("logs", "/logs")), (volume(target="/other"),), ()]
)
def test_other_changes_of_mounts_get_no_warning(mounts: tuple[Mount, ...]) -> None:
    shop = Shop()
    shop.files(mounting("db", volume()))
    assert shop.files(mounting("db", *mounts)) == ""


def test_rollbacks_and_updates_of_one_service_say_what_stays_behind() -> None:
    shop = Shop()
    shop.files(mounting("db", bind("/srv/db")))
    shop.files(mounting("db", volume()))
    behind = "service db gets path /srv/db at /data; the data stays in volume data"
    assert shop.roll_back().warnings == (behind,)
    updated = shop(update_service, "db", shop.service("db").meta.version, mounting("db", volume()))
    assert "the data stays in path /srv/db" in updated.warnings[0]
    assert shop(roll_back_service, "db", shop.service("db").meta.version).warnings == (behind,)


def test_a_deployment_keeps_anonymous_volumes_and_so_does_not_warn_of_them() -> None:
    shop = Shop()
    assert shop.files(mounting("db", ANONYMOUS)) == ""
    shop.run("db")
    assert shop.files(mounting("db", ANONYMOUS, image="i:2")) == ""
    changed = mounting("db", ANONYMOUS, image="i:3")
    assert shop(update_service, "db", shop.service("db").meta.version, changed).warnings == ()


def test_a_writer_of_another_stack_is_mentioned_without_its_name() -> None:
    shop = Shop()
    shop(create_service, mounting("hidden", volume(), labels={}), counting_ids("s"))
    said = shop.files(mounting("db", volume(), image="other"))
    assert "service db writes to volume data, and so does a service of another stack" in said
    assert "hidden" not in said


@pytest.mark.parametrize(("mount", "to"), [(volume(), 1), (volume("data-{{.Task.Slot}}"), 2)])
def test_scaling_beside_a_writer_of_the_same_file_gets_no_warning(mount: Mount, to: int) -> None:
    shop = Shop()
    shop.files(mounting("db", mount, replicas=to), mounting("saver", mount, replicas=0))
    scaled = mounting("saver", mount, replicas=to)
    assert shop(update_service, "saver", shop.service("saver").meta.version, scaled).warnings == ()


def test_many_writers_get_a_warning_each_and_not_one_for_each_pair() -> None:
    shop, specs = Shop(), [mounting(f"s{number}", volume()) for number in range(10)]
    assert shop.files(*specs, named=None).count("\n") < 10
    half = (replace(one, update_config=UpdateConfig()) for one in specs[:5])
    assert shop.files(*half).count("\n") < 10
