"""Backups share the pages of their names, so that a run costs what has changed.

Files and connections are real, engines are not.
"""

import asyncio
import errno
import os
import shutil
import stat
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.backups.node import page_listing, page_store, page_transfer, pages, segments
from cluster.features.backups.node.block_store import own_bytes
from cluster.features.backups.node.block_transfer import Messages
from cluster.features.backups.node.mirror_digests import MirrorDigests
from cluster.features.backups.node.repairs import examine
from cluster.features.backups.node.restore_tests import _keep_only
from cluster.features.backups.node.segments import LARGE_BYTES
from cluster.features.backups.rules import retention
from cluster.features.backups.rules.other_volume import (
    VolumePair,
    choose_backups,
    plan_pairs,
    source_on_node,
)
from cluster.features.backups.rules.restore_plan import RestoreOptions
from cluster.features.volumes.node.files import disk_usage
from cluster.features.volumes.node.mirror import Mirror
from cluster.model.volumes.volume import VolumeBackup
from stack.engine_api.releases import OLDEST_RELEASE
from tests.support.root_mark import needs_root
from tests.support.volume_trees import MIB, digest, fill
from tests.unit.cluster.features.backups.backup_lab import NAMES, Lab

pytestmark = [pytest.mark.slow, needs_root]
FILES = 600
many_files = pytest.mark.parametrize("file_count", [FILES])


@pytest.fixture
def names() -> tuple[str, ...]:
    return NAMES[:1]


@pytest.fixture
def file_count() -> int:
    """Enough for several pages; a test that compares with the whole needs `many_files`."""
    return 150


@pytest.fixture(autouse=True)
def _uploads(lab: Lab, file_count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retention, "surplus", lambda *_: ())
    lab.c.mark("down")
    (lab.a.data() / "uploads").mkdir()
    for number in range(file_count):
        (lab.a.data() / f"uploads/{number}").write_text(f"upload {number}")


@pytest.fixture
def read(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """The names of the small files that a listing reads."""

    def noting(path: bytes) -> bytes:
        found.append(path.rpartition(b"/")[2])
        return read_content(path)

    found: list[bytes] = []
    read_content = page_listing.read_content
    monkeypatch.setattr(page_listing, "read_content", noting)
    return found


async def back_up(lab: Lab) -> VolumeBackup:
    assert await lab.back_up() == ""
    return lab.backups()[-1][1]


async def back_up_as_the_last_release(lab: Lab) -> VolumeBackup:
    cluster = lab.store.view().cluster
    lab.store.put(replace(cluster, reached_release=OLDEST_RELEASE))
    backup = await back_up(lab)
    lab.store.put(replace(lab.store.view().cluster, reached_release=cluster.reached_release))
    assert not backup.is_paged
    return backup


def top(lab: Lab) -> Path:
    return lab.b.engine.root.parent / "stackyard-copies/data"


def paths_on_target(lab: Lab) -> set[Path]:
    return set(top(lab).rglob("*"))


def rot(file: Path) -> None:
    with file.open("r+b") as opened:
        opened.write(b"rot")


async def restore_damaged(lab: Lab, backup: VolumeBackup) -> Path:
    state = lab.store.view()
    chosen = choose_backups(state, "data", backup.id, None, allows_damage=True)
    pairs = [VolumePair("data", "copy", {})]
    plan = plan_pairs(source_on_node("data", chosen), pairs, state.node("a"))
    await lab.restore(plan._replace(options=RestoreOptions(allows_damage=True)))
    return lab.a.data("copy")


@many_files
async def test_a_new_file_in_a_large_directory_costs_two_pages(lab: Lab, read: list[bytes]) -> None:
    await back_up(lab)
    before = paths_on_target(lab)
    read.clear()
    (lab.a.data() / "uploads/500a").write_text("new")
    await back_up(lab)
    assert read == [b"500a"]
    assert sum(path.name == "entries" for path in paths_on_target(lab) - before) == 2
    assert lab.sent < 30_000
    assert lab.newest() == lab.present()


async def test_names_at_which_no_page_begins_make_no_endless_page() -> None:
    names = [b"./%d" % number for number in range(2000)]
    beginning = {page[0] for page in pages.split(names, bytes)}
    others = [name for name in names if name not in beginning]
    assert max(map(len, pages.split(others, bytes))) == 512


async def test_the_names_of_a_huge_directory_come_in_the_same_order(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    (lab.a.data() / "uploads/new\nline").mkdir()
    entries = list(page_listing.read_entries(lab.a.data()))
    assert entries == sorted(entries, key=pages.place_of)
    monkeypatch.setattr(page_listing, "_UNPACKED_NAMES", 70)
    assert list(page_listing.read_entries(lab.a.data())) == entries


@many_files
async def test_a_restart_reads_only_what_has_changed(
    lab: Lab, read: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    data = lab.a.data()
    (data / "large").write_bytes(os.urandom(LARGE_BYTES))
    mirror = Mirror(data, data.with_name("mirror"), notes_changes=False)
    mirror.update(is_quiet=True)
    first = MirrorDigests(mirror).list_files(has_pages=True)
    read.clear()
    with monkeypatch.context() as patched:
        patched.setattr(segments, "read_segments", None)
        assert MirrorDigests(mirror).list_files(has_pages=True) == first
    assert read == []

    rot(mirror.files / "uploads/7")
    rot(mirror.files / "large")
    rot(next(mirror.files.with_name("digests").glob("pages/*")))
    again = MirrorDigests(mirror).list_files(has_pages=True)
    assert len(read) < FILES / 2
    assert again.digest == pages.digest_of_entries(page_listing.read_entries(mirror.files))
    assert again.digest != first.digest


async def test_every_kind_of_change_comes_back_on_both_nodes(lab: Lab) -> None:
    data = lab.a.data()
    fill(data)
    (data / "d.txt").write_bytes(bytes(5000))  # between "d" and "d/file" in a plain sort
    (data / "d-zeros").write_bytes(bytes(6000))
    (data / "holes").write_bytes(bytes(MIB) + b"x" + bytes(MIB))

    def replace_directory() -> None:
        shutil.rmtree(data / "more")
        (data / "more").symlink_to("d")

    backups = []
    states = []
    for change in (
        lambda: None,
        lambda: (data / "uploads/99a").hardlink_to(data / "uploads/1"),
        (data / "d/file").unlink,  # the first of two names
        lambda: os.truncate(data / "file", MIB + 5),
        lambda: os.truncate(data / "file", 3 * MIB),
        lambda: (data / "uploads").rename(data / "more"),
        replace_directory,
    ):
        change()
        backups.append(await back_up(lab))
        states.append(digest(data))
    assert [lab.digest("b", backup) for backup in backups] == states
    await lab.restore(lab.plan(backups[0].id))
    assert digest(data) == states[0]
    assert (data / "holes").stat().st_blocks < 100


async def test_a_removal_frees_what_was_measured_and_leaves_the_others_whole(lab: Lab) -> None:
    first = await back_up(lab)
    (lab.a.data() / "file").write_bytes(os.urandom(MIB))
    second = await back_up(lab)
    measured = own_bytes([lab.stored("b", first).directory])
    used = disk_usage(top(lab))
    await lab.b.backups.directories.remove(first)
    assert 2 * MIB < measured <= used - disk_usage(top(lab)) < measured + 50_000
    assert lab.digest("b", second) == digest(lab.a.data())
    await lab.b.backups.directories.remove(second)
    assert paths_on_target(lab) == set()


async def test_the_pages_that_a_run_counts_on_outlast_their_last_backup(lab: Lab) -> None:
    first = await back_up(lab)
    lab.change()
    directories = lab.b.backups.directories
    publish = directories.publish

    async def remove_and_publish(incoming: Path, backup: VolumeBackup) -> None:
        await directories.remove(first)
        await publish(incoming, backup)

    directories.publish = remove_and_publish
    await back_up(lab)
    assert lab.newest() == lab.present()


@pytest.mark.parametrize("where", ["write_file", "_move_page"])
async def test_a_full_disk_leaves_the_last_backup_and_nothing_else(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, file_count: int, where: str
) -> None:
    def fail_the_second_time(*arguments: Any) -> None:
        calls.append(arguments)
        if len(calls) > 1:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        real(*arguments)

    await back_up(lab)
    before = lab.present()
    paths = paths_on_target(lab)
    for number in range(0, file_count, 25):
        (lab.a.data() / f"uploads/{number}").write_text(f"changed {number}")
    module = page_transfer if where == "write_file" else page_store
    real = getattr(module, where)
    calls: list[Any] = []
    with monkeypatch.context() as patched:
        patched.setattr(module, where, fail_the_second_time)
        assert "No space" in await lab.back_up()
    async with asyncio.timeout(30):
        while list(top(lab).glob(".*")):
            await asyncio.sleep(0.05)
    assert (lab.newest(), paths_on_target(lab)) == (before, paths)
    await back_up(lab)
    assert lab.newest() == lab.present()


@pytest.mark.parametrize("damage", [rot, Path.unlink])
@many_files
async def test_a_run_finds_damage_and_heals_all_backups_that_share_it(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, damage: Any
) -> None:
    monkeypatch.setattr(page_transfer, "AUDIT_LISTINGS", 1)
    then = lab.present()
    first = await back_up(lab)
    (lab.a.data() / "uploads/300").write_text("another version of the page of the next file")
    second = await back_up(lab)
    damage(lab.file("b", second, "uploads/301"))
    lab.change()
    await back_up(lab)
    assert lab.newest() == lab.present()
    assert lab.backups()[0][1].is_damaged == (damage is rot)
    await back_up(lab)  # the leader has heard of the damage now
    assert not any(backup.is_damaged for _, backup in lab.backups())
    assert [lab.digest("b", first)] == then


async def test_a_file_that_differs_from_its_remembered_checksum_is_not_stored(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patched:
        patched.setattr(page_listing, "read_content", lambda _: bytes(32))
        assert "differs from its checksum" in await lab.back_up()
    assert lab.backups() == []
    await back_up(lab)
    assert lab.newest() == lab.present()


@pytest.mark.parametrize("part", ["first page", "contents list"])
async def test_a_lost_page_costs_only_its_small_files(lab: Lab, part: str) -> None:
    data = lab.a.data()
    (data / "large").write_bytes(os.urandom(LARGE_BYTES))
    (data / "zz").hardlink_to(data / "file")
    backup = await back_up(lab)
    paged = lab.stored("b", backup).paged
    lost = paged.pages()[0].entries()
    rot(Path(paged.pages()[0].entries_path) if part == "first page" else paged.contents_path)
    with pytest.raises(FailedPrecondition, match="damaged"):
        await lab.restore(lab.plan(backup.id))
    await lab.report()
    _, restored = digest(await restore_damaged(lab, backup))
    gone = {os.fsdecode(entry.name[2:]) for entry in lost if entry.has_data} | {"zz"}
    assert restored == {name: one for name, one in digest(data)[1].items() if name not in gone}


@pytest.mark.parametrize("has_large_file", [False, True], ids=["format 1", "format 2"])
async def test_the_first_pages_share_the_files_of_the_last_release_and_repair_them(
    lab: Lab, has_large_file: bool
) -> None:
    if has_large_file:
        (lab.a.data() / "large").write_bytes(os.urandom(LARGE_BYTES))
    os.setxattr(lab.a.data() / "uploads/5", "user.note", b"kept")
    then = digest(lab.a.data())
    old = await back_up_as_the_last_release(lab)
    rot(lab.file("b", old, "uploads/5"))
    new = await back_up(lab)
    assert new.is_paged
    assert lab.sent < 100_000
    assert lab.file("b", new).samefile(lab.file("b", old))
    assert lab.digest("b", new) == then
    assert not (await examine(lab.b.backups.directories, "data", old.id)).count
    assert lab.digest("b", old) == then

    rot(lab.file("b", old))
    assert (await examine(lab.b.backups.directories, "data", old.id)).files == ("file",)
    assert all(backup.is_damaged for backup in await lab.b.backups.directories.list())


async def test_backups_go_on_while_the_cluster_goes_back(lab: Lab) -> None:
    await back_up(lab)
    lab.change()
    await back_up_as_the_last_release(lab)
    assert lab.newest() == lab.present()


async def test_a_restore_test_gets_a_subpath_and_the_attributes_of_the_top(lab: Lab) -> None:
    (lab.a.data() / "uploads/linked").hardlink_to(lab.a.data() / "file")
    (lab.a.data() / "out").symlink_to(lab.a.data())
    os.setxattr(lab.a.data(), "user.note", b"top")
    stored = lab.stored("b", await back_up(lab))
    assert stored.top_attributes() == {"user.note": b"top"}
    clone = lab.b.engine.root.parent / "clone"
    clone.mkdir()
    await stored.clone(clone)
    with pytest.raises(FailedPrecondition, match="does not have out"):
        _keep_only(clone, "out")
    _keep_only(clone, "uploads")
    assert digest(clone) == digest(lab.a.data() / "uploads")


@pytest.mark.parametrize(
    ("name", "mode", "device", "first"),
    [
        ("./../out", stat.S_IFREG, 0, ""),
        ("/out", stat.S_IFREG, 0, ""),
        ("./link/out", stat.S_IFREG, 0, ""),
        ("./link", stat.S_IFDIR | 0o777, 0, ""),
        ("./twin", stat.S_IFREG, 0, "./link/secret"),
        ("./disk", stat.S_IFBLK, os.makedev(8, 0), ""),
    ],
)
async def test_entries_reach_nothing_outside_their_directory(
    tmp_path: Path, name: str, mode: int, device: int, first: str
) -> None:
    outside = tmp_path / "outside"

    async def received() -> AsyncIterator[bytes]:
        link = (b"./link", stat.S_IFLNK, 0, 0, 0, [], 0, os.fsencode(outside))
        entry = (name.encode(), mode, 0, 0, 0, [], 0, b"", device, first.encode())
        for message in ([(link, b""), (entry, b"")], []):
            encoded = msgspec.msgpack.encode(message)
            yield len(encoded).to_bytes(4) + encoded

    root = outside / "root"
    root.mkdir(parents=True)
    outside.chmod(0o700)
    (outside / "secret").touch()
    with pytest.raises((FailedPrecondition, OSError)):
        await page_transfer.receive_whole(root, Messages(received(), AsyncMock()))
    assert {path.name for path in outside.iterdir()} == {"root", "secret"}
    assert {path.name for path in root.iterdir()} <= {"link"}
    assert stat.S_IMODE(outside.stat().st_mode) == 0o700
