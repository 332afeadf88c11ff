"""A node tells with little work which volumes are empty, and which hold a database."""

import asyncio
import os
from pathlib import Path

import pytest

from cluster.executor.volumes import volume_glances
from cluster.executor.volumes.volume_glances import Glance, VolumeGlances, glance_at


def with_files(top: Path, *paths: str) -> Path:
    for path in paths:
        (top / path).parent.mkdir(parents=True, exist_ok=True)
        (top / path).touch()
    return top


@pytest.mark.parametrize(
    ("path", "databases"),
    [
        ("PG_VERSION", (".",)),
        ("18/docker/PG_VERSION", ("18/docker",)),
        ("a/b/c/PG_VERSION", ("a/b/c",)),
        ("a/b/c/d/PG_VERSION", ()),
        ("a/\udcff/ibdata1", ("a",)),
        ("db.sqlite3", ()),
    ],
)
def test_where_a_database_is_found(tmp_path: Path, path: str, databases: tuple[str, ...]) -> None:
    assert glance_at(with_files(tmp_path, path)) == Glance(is_empty=False, databases=databases)


def test_only_a_volume_that_is_seen_to_have_no_file_is_empty(tmp_path: Path) -> None:
    (tmp_path / "mount/point").mkdir(parents=True)
    assert glance_at(tmp_path).is_empty
    assert not glance_at(tmp_path / "missing").is_empty
    (tmp_path / "link").symlink_to("mount")
    assert not glance_at(tmp_path).is_empty


def test_a_large_volume_is_not_walked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with_files(tmp_path, *(f"{number}/uploads/file" for number in range(200)))
    listed = []
    scandir = os.scandir
    with monkeypatch.context() as patch:
        patch.setattr(os, "scandir", lambda path: listed.append(path) or scandir(path))
        assert not glance_at(tmp_path).is_empty
    assert len(listed) == volume_glances.MAX_DIRECTORIES


async def test_a_first_write_and_a_later_database_are_noticed_without_an_event(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(volume_glances, "SHORTEST_PAUSE_S", 0.01)
    monkeypatch.setattr(volume_glances, "GATHER_S", 0.01)
    own = {"Name": "data", "Driver": "local", "Mountpoint": str(tmp_path)}
    remote = own | {"Name": "share", "Options": {"device": ":/export"}}
    glances = VolumeGlances()
    changes = asyncio.Queue[None]()
    assert await glances.of([own, remote]) == {"data": Glance(is_empty=True)}
    async with asyncio.timeout(20), asyncio.TaskGroup() as group:
        running = group.create_task(glances.run(lambda: changes.put_nowait(None)))
        for name, expected in (("log", Glance()), ("PG_VERSION", Glance(databases=(".",)))):
            with_files(tmp_path, name)
            await changes.get()
            assert await glances.of([own]) == {"data": expected}
        running.cancel()
