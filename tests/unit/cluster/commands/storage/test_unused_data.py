"""Deployments name data that their services will not get, and are silent where there is none."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.deployments.stack_removal import Removal, remove_from_stack
from cluster.locality.homes import set_home
from cluster.model.ids import NodeId
from cluster.model.meta import Meta
from cluster.model.services.container import Mount
from cluster.model.services.service import ServiceSpec
from cluster.model.units import Timestamp
from cluster.model.volumes.offsite import Destination, Offsite, Saved
from cluster.model.volumes.volume import NodeVolume, VolumeBackup, VolumeHome
from stack.engine_api.anonymous_volumes import anonymous_labels, anonymous_name
from stack.engine_api.extensions import ContainerExtensions, Extensions, VolumeFill, label_text
from stack.engine_api.host_paths import held_paths_labels
from stack.engine_api.path_records import PathRecord
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.unit.cluster.commands.stack_steps import LABELS
from tests.unit.cluster.commands.storage_steps import Shop, bind, mounting, volume
from tools.support.builders import make_cluster

ANONYMOUS = anonymous_name("db", 1, "/data")


class Site(Shop):
    """A `Shop` whose cluster and nodes can be changed."""

    def __init__(self) -> None:
        super().__init__()
        self(lambda tx: tx.create(replace(make_cluster(), meta=Meta())))

    def change(self, node_id: str, **members: Any) -> None:
        self(lambda tx: tx.update(replace(tx.state.node(node_id), **members)))

    def record(self, **members: Any) -> None:
        self(lambda tx: tx.update(replace(tx.state.cluster, **members)))

    def remove(self) -> None:
        self(remove_from_stack, "shop", Removal(services=tuple(s.id for s in self.state.services)))


def with_path(name: str, path: str, *more: Mount) -> ServiceSpec:
    """The service "db" with the volume of a path at /data."""
    spec = mounting("db", volume(name), *more)
    fills = ContainerExtensions(volume_fills=(VolumeFill(volume=name, path=path),))
    return replace(
        spec, labels={**spec.labels, EXTENSION_LABEL: label_text(Extensions(container=fills))}
    )


def removed_with_backups() -> Site:
    site = Site()
    site.files(mounting("db", volume()))
    site.remove()
    kept = (
        VolumeBackup(volume="data", id="older", taken_at=Timestamp(1)),
        VolumeBackup(volume="data", id="newest", taken_at=Timestamp(2)),
        VolumeBackup(volume="data", id="damaged", taken_at=Timestamp(3), is_damaged=True),
    )
    site.change("n2", backups=kept)
    return site


@pytest.mark.parametrize("is_rollback", [True, False])
def test_a_volume_that_starts_empty_beside_its_backups_names_the_restore(is_rollback: bool) -> None:
    site = removed_with_backups()
    site.change("n1", volumes=())
    said = site.roll_back().warnings[0] if is_rollback else site.files(mounting("db", volume()))
    assert "volume data starts empty, although it has a backup of" in said
    assert "`stack backup restore data --id newest`" in said
    assert site.files(mounting("db", volume(), image="i:2")) == ""


def test_a_volume_that_was_kept_is_not_told_of_its_backups() -> None:
    assert removed_with_backups().roll_back().warnings == ()


def test_a_volume_that_starts_empty_names_its_snapshots() -> None:
    site = Site()
    saved = {"rows": Saved(at=Timestamp(1))}
    there = Destination(url="/backups", password="a password")
    site.record(
        offsite=Offsite(destination=there, key="key", line=Timestamp(1), keep={}, saved=saved)
    )
    said = site.files(mounting("db", volume("rows")))
    assert "`stack backup restore --offsite rows --id ID`" in said


def test_a_path_that_was_renamed_while_its_stack_was_removed_is_named() -> None:
    site = Site()
    site.files(with_path("data", "uploads"))
    site.remove()
    assert site.files(with_path("media", "media")) == (
        "service db gets volume media at /data; the data stays in volume data. To keep using it,"
        " mount ./uploads there, as before"
    )


def test_a_service_that_was_renamed_while_its_stack_was_removed_is_named() -> None:
    site = Site()
    site.files(mounting("db", volume()))
    site.remove()
    assert "the data of service db stays in volume data" in site.files(mounting("pg", volume("pg")))


def test_a_removed_stack_that_returns_as_it_was_gets_no_warning() -> None:
    site = Site()
    site.files(mounting("db", volume()))
    site.remove()
    assert site.files(mounting("db", volume(), image="i:2")) == ""


@pytest.mark.parametrize(("content", "warns"), [("given", False), ("written", True), ("", True)])
def test_a_volume_with_only_the_projects_files_is_no_data_that_stays(
    content: Any, warns: bool
) -> None:
    site = Site()
    site.files(with_path("data", "proxy.conf"))
    site.change("n1", volumes=(NodeVolume(name="data", content=content),))
    site(set_home, "data", VolumeHome(node_id=NodeId("n1"), node_name="n1", content=content))
    assert ("the data stays" in site.files(mounting("db", volume("other")))) == warns


@pytest.mark.parametrize(("directory", "warns"), [("/srv/db", False), ("/srv/other", True)])
def test_a_bind_mount_may_become_the_volume_that_took_it_over(directory: str, warns: bool) -> None:
    site = Site()
    site.files(mounting("db", bind("/srv/db")))
    record = PathRecord(path="db", kind="volume", volume="data", directory=directory, node_id="n1")
    site.record(project_paths={"shop": (record,)})
    assert bool(site.files(with_path("data", "db"))) == warns
    assert bool(site.roll_back().warnings) == warns


@pytest.mark.parametrize("is_recorded", [True, False])
@pytest.mark.parametrize(("path", "warns"), [("db", False), ("renamed", True)])
def test_the_dry_run_before_a_bind_mount_is_taken_over_does_not_warn_either(
    is_recorded: bool, path: str, warns: bool
) -> None:
    site = Site()
    held = held_paths_labels({"/srv/db": "n1"})
    site.files(mounting("db", bind("/srv/db"), labels=LABELS | held))
    if is_recorded:
        site.record(
            project_paths={"shop": (PathRecord(path="db", kind="bind", directory="/srv/db"),)}
        )
    assert bool(site.files(with_path("new", path))) == warns


def with_anonymous(content: Any) -> Site:
    site = Site()
    site.files(mounting("db"))
    labels = anonymous_labels("shop", "db", 1, "/data")
    site.change("n1", volumes=(NodeVolume(name=ANONYMOUS, labels=labels, content=content),))
    return site


@pytest.mark.parametrize("was_removed", [False, True])
def test_a_new_mount_that_hides_an_anonymous_volume_says_how_its_data_follows(
    was_removed: bool,
) -> None:
    site = with_anonymous("written")
    if was_removed:
        site.remove()
    said = site.files(mounting("db", volume("rows")))
    assert "the new mount at /data hides the data of service db" in said
    assert f"`stack volume save {ANONYMOUS} -o data.tar` and `stack volume load rows -i" in said
    assert site.files(mounting("db", volume("rows"), volume("logs", "/data/logs"))) == ""


def test_an_anonymous_volume_that_is_mounted_by_its_name_is_not_hidden() -> None:
    assert with_anonymous("written").files(mounting("db", volume(ANONYMOUS))) == ""


def test_a_new_volume_within_an_anonymous_one_hides_a_part_of_it() -> None:
    said = with_anonymous("written").files(mounting("db", volume("rows", "/data/db")))
    assert "the new mount at /data/db hides what service db may have written there" in said


@pytest.mark.parametrize(("content", "target"), [("given", "/data"), ("written", "/database")])
def test_a_new_mount_that_hides_no_data_gets_no_warning(content: str, target: str) -> None:
    assert with_anonymous(content).files(mounting("db", volume("rows", target))) == ""
