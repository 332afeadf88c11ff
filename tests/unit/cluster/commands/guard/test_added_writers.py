"""A database gets no second server, and a stack does not take the volume of another."""

import pytest
from msgspec.structs import replace

from cluster.commands.services import remove_service
from cluster.model.placement import Placement
from cluster.model.services.container import Mount, VolumeOptions
from cluster.model.services.service import ServiceSpec
from cluster.model.volumes.volume import NodeVolume
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.unit.cluster.commands.stack_steps import LABELS
from tests.unit.cluster.commands.storage_steps import (
    Site,
    bind,
    external,
    mounting,
    running,
    volume,
)

FILES = "/var/lib/postgresql/data"
ROWS = volume(target=FILES)
WRITER = {("writer", "data")}
OTHER = {NAMESPACE_LABEL: "hidden"}


def server(name: str, *mounts: Mount, **more: object) -> ServiceSpec:
    return mounting(name, *(mounts or (ROWS,)), **{"image": "postgres:17", **more})


def on(node: str, spec: ServiceSpec) -> ServiceSpec:
    placement = Placement(constraints=(f"node.hostname=={node}",))
    return replace(spec, task_template=replace(spec.task_template, placement=placement))


@pytest.mark.parametrize(
    ("old", "new", "name"),
    [
        (server("db"), server("pg"), "data"),
        (server("db"), server("pg", image="postgis/postgis"), "data"),
        (server("db"), running(server("pg"), args=("-c", "fsync=on")), "data"),
        (server("db"), running(server("pg", volume(target="/x")), env=("PGDATA=/x",)), "data"),
        (server("db"), server("pg", external("data", FILES), labels=OTHER), "data"),
        (
            server("db", bind("/srv/pg/data", FILES)),
            server("pg", bind("/srv/pg", "/var/lib/postgresql")),
            "/srv/pg",
        ),
        (
            server("db", bind("/srv/pg", FILES)),
            server("pg", bind("/srv/pg", FILES), labels=OTHER),
            "/srv/pg",
        ),
    ],
)
def test_a_second_server_on_the_same_files(old: ServiceSpec, new: ServiceSpec, name: str) -> None:
    site = Site()
    site.lost_alone(old)
    assert site.lost_alone(new) == {("writer", name)}
    assert site.lost_alone(running(new, user="other")) == set(), "the two run already"


def test_one_file_may_not_have_both_servers() -> None:
    site = Site()
    assert site.lost(server("db"), server("pg")) == WRITER
    assert len(site.losses) == 1


def test_a_spare_server_may_not_be_scaled_up() -> None:
    site = Site()
    assert site.lost(server("db"), server("pg", replicas=0)) == set()
    assert site.lost_alone(server("pg")) == WRITER


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (server("db"), running(server("dump"), command=("pg_dump", "-h", "db"))),
        (server("db"), server("reader", volume(target=FILES, read_only=True))),
        (server("db"), server("two", volume("rows", FILES))),
        (server("db"), mounting("cache", volume(), image="redis")),
        (server("db", volume(target="/backups")), server("two", volume(target="/backups"))),
        (
            running(server("db"), env=(f"PGDATA={FILES}/a",)),
            running(server("two"), env=(f"PGDATA={FILES}/b",)),
        ),
        (on("n1", server("db", bind("/srv/db"))), on("n2", server("two", bind("/srv/db")))),
        (mounting("web", volume()), mounting("worker", volume())),
    ],
)
def test_ordinary_neighbours(old: ServiceSpec, new: ServiceSpec) -> None:
    assert Site().lost(old, new) == set()
    site = Site()
    site.lost_alone(old)
    assert site.lost_alone(new) == set()


def test_a_server_may_be_renamed_if_the_old_one_goes_first() -> None:
    site = Site()
    site.files(server("db"))
    assert site.lost(server("pg"), prunes=True) == set()
    site(remove_service, "pg")
    assert site.lost_alone(server("db")) == set()


def beside_another_stack() -> Site:
    site = Site()
    theirs = Mount(source="data", target="/data", volume_options=VolumeOptions(labels=OTHER))
    site.lost_alone(mounting("hidden_web", theirs, labels=OTHER))
    return site


def test_the_volume_of_another_stack_must_be_declared_external() -> None:
    site = beside_another_stack()
    assert site.lost(mounting("web", volume())) == WRITER
    assert "hidden" not in site.losses[0].text
    assert site.lost(mounting("worker", volume()), kept=("web",)) == set(), "only once"
    assert beside_another_stack().lost_alone(mounting("web", volume())) == WRITER


@pytest.mark.parametrize("mount", [external("data"), volume(read_only=True), volume("own")])
def test_ways_to_live_beside_the_volume_of_another_stack(mount: Mount) -> None:
    assert beside_another_stack().lost(mounting("web", mount)) == set()


def test_a_stack_may_return_to_the_volume_that_was_made_for_it() -> None:
    site = beside_another_stack()
    site.change("n1", volumes=(NodeVolume(name="data", labels=LABELS),))
    assert site.lost(mounting("web", volume())) == set()
