"""Deployments, rollbacks and updates say where storage overrules a spec."""

import pytest
from msgspec.structs import replace

from cluster.commands.services import update_service
from cluster.model.placement import Placement
from cluster.model.services.container import Mount
from cluster.model.services.service import GlobalMode, ServiceMode, UpdateConfig
from tests.unit.cluster.commands.storage_steps import Shop, bind, mounting, volume

START_FIRST = UpdateConfig(order="start-first")
ANONYMOUS = Mount(type="volume", target="/data")


def test_a_database_is_not_advised_to_share_its_files() -> None:
    first = UpdateConfig(order="start-first")
    for image, is_advised in (("i:1", True), ("postgres:17", False)):
        said = Shop().files(mounting("db", volume(), image=image, update_config=first))
        assert "is updated stop-first" in said
        assert ("shared" in said) == is_advised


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


def test_a_deployment_keeps_anonymous_volumes_and_so_does_not_warn_of_them() -> None:
    shop = Shop()
    assert shop.files(mounting("db", ANONYMOUS)) == ""
    shop.run("db")
    assert shop.files(mounting("db", ANONYMOUS, image="i:2")) == ""
    changed = mounting("db", ANONYMOUS, image="i:3")
    assert shop(update_service, "db", shop.service("db").meta.version, changed).warnings == ()
