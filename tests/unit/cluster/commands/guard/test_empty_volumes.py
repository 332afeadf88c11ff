"""A service does not start on an empty volume in place of one that should exist."""

import pytest
from msgspec.structs import replace

from cluster.model.placement import Placement
from cluster.model.services.container import Mount
from cluster.model.units import Timestamp
from cluster.model.volumes.offsite import Destination, Offsite, Saved
from cluster.model.volumes.volume import VolumeBackup
from tests.unit.cluster.commands.storage_steps import Site, external, mounting, volume

BACKUP = VolumeBackup(volume="rows", id="first", taken_at=Timestamp(1))
ROWS = {("empty", "rows")}


def test_an_external_volume_must_exist() -> None:
    assert Site().lost(mounting("db", external("rows"))) == ROWS
    assert Site().lost_alone(mounting("db", external("rows"))) == ROWS
    assert Site().lost(mounting("db", external("data"))) == set()


def test_an_external_volume_must_be_where_the_tasks_may_run() -> None:
    db = mounting("db", external("data"))
    pinned = replace(db.task_template, placement=Placement(constraints=("node.hostname==n2",)))
    assert Site().lost(replace(db, task_template=pinned)) == {("empty", "data")}


def test_a_service_can_be_changed_while_its_external_volume_is_out_of_reach() -> None:
    site = Site()
    site.files(mounting("db", external("data")))
    site.change("n1", volumes=())
    assert site.lost(mounting("db", external("data"), replicas=0)) == set()


def test_a_node_that_has_not_reported_may_have_it() -> None:
    site = Site()
    site.change("n2", volumes=None)
    assert site.lost(mounting("db", external("rows"))) == set()


def test_another_stack_may_be_about_to_create_it() -> None:
    site = Site()
    site.lost_alone(mounting("other", volume("rows"), labels={}))
    assert site.lost(mounting("db", external("rows"))) == set()


def test_a_mount_that_is_added_by_hand_creates_its_volume() -> None:
    site = Site()
    site.files(mounting("db"))
    assert site.lost_alone(mounting("db", Mount(source="rows", target="/data"))) == set()


@pytest.mark.parametrize(
    ("backup", "expected"),
    [
        (BACKUP, ROWS),
        (replace(BACKUP, is_damaged=True), set()),
        (replace(BACKUP, is_empty=True), ROWS),
    ],
)
def test_a_volume_that_is_gone_but_has_backups(
    backup: VolumeBackup, expected: set[tuple[str, str]]
) -> None:
    site = Site()
    site.change("n2", backups=(backup,))
    assert site.lost(mounting("db", volume("rows"))) == expected
    assert site.lost(mounting("db", volume("rows"), image="i:2")) == set()


def test_a_volume_that_is_there_may_have_backups() -> None:
    site = Site()
    site.change("n2", backups=(replace(BACKUP, volume="data"),))
    assert site.lost(mounting("db", volume())) == set()


def test_a_rollback_is_not_held_up_by_backups() -> None:
    site = Site()
    site.files(mounting("db", volume("rows")))
    site.remove()
    site.change("n2", backups=(BACKUP,))
    assert site.roll_back().warnings
    assert site.losses == []


def test_a_volume_that_is_gone_but_has_snapshots() -> None:
    site = Site()
    saved = {"rows": Saved(at=Timestamp(1))}
    there = Destination(url="/backups", password="a password")
    site.record(
        offsite=Offsite(destination=there, key="key", line=Timestamp(1), keep={}, saved=saved)
    )
    assert site.lost(mounting("db", volume("rows"))) == ROWS
