"""Large files are sent, checked and stored block by block, and come back whole.

Files, rsync and connections are real, engines are not.
"""

import asyncio
import hashlib
import os
import random
import shutil
import socket
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from subprocess import run
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from msgspec.structs import replace

from cluster.errors import DiskFull, FailedPrecondition
from cluster.features.backups.node import block_store, block_transfer, segments
from cluster.features.backups.node.block_store import Segment
from cluster.features.backups.node.recovery import take_backup
from cluster.features.backups.node.repairs import examine
from cluster.features.backups.node.restore_tests import RestoreTests
from cluster.features.backups.node.segments import BLOCK_BYTES, LARGE_BYTES, SEGMENT_BYTES
from cluster.features.backups.node.stored_backup import StoredBackup
from cluster.features.backups.rules import retention
from cluster.features.backups.rules.other_volume import (
    VolumePair,
    choose_backups,
    plan_pairs,
    source_on_node,
)
from cluster.features.backups.rules.restore_plan import (
    OnNode,
    RestoreOptions,
    RestorePart,
    RestorePlan,
)
from cluster.features.backups.steps import RestoreBackup, VerifyChecksums
from cluster.features.volumes.node.files import disk_usage
from cluster.features.volumes.node.mirror import Mirror
from cluster.model.ids import NodeId
from cluster.model.messages.node_step import NodeStep
from cluster.model.volumes.backup_pin import BackupPin
from cluster.model.volumes.volume import LINK_PORT, VolumeBackup
from tests.support.root_mark import needs_root
from tests.support.volume_trees import MIB, access_list, digest, fill
from tests.unit.cluster.features.backups.backup_lab import NAMES, Lab

pytestmark = pytest.mark.slow


@pytest.fixture
def names() -> tuple[str, ...]:
    return NAMES[:1]


@pytest.fixture
def size_bytes() -> int:
    """The data before a hole, after which `_second_segment` writes more."""
    return 2 * MIB


@pytest.fixture(autouse=True)
def _second_segment(lab: Lab, size_bytes: int) -> None:
    """Make a small file large at little cost: each byte is hashed and copied many times."""
    if size_bytes < LARGE_BYTES:
        write(lab.a.data() / "file", SEGMENT_BYTES, os.urandom(MIB + 1))


@pytest.fixture(autouse=True)
def _one_target(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.features.backups.leader.deliveries.rate_of", lambda _: 1e12)
    lab.c.mark("down")


@pytest.fixture
def keeps_all(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retention, "surplus", lambda *_: ())


def write(file: Path, offset: int, data: bytes) -> None:
    with file.open("r+b") as opened:
        opened.seek(offset)
        opened.write(data)


def scatter(lab: Lab, count: int) -> None:
    """Overwrite so many whole blocks that have data."""
    file = lab.a.data() / "file"
    with file.open("r+b", buffering=0) as opened:
        hole = opened.seek(0, os.SEEK_HOLE)
        starts = range(0, file.stat().st_size - BLOCK_BYTES + 1, BLOCK_BYTES)
        with_data = [start for start in starts if not hole <= start < SEGMENT_BYTES]
        for start in random.sample(with_data, count):
            os.pwrite(opened.fileno(), os.urandom(BLOCK_BYTES), start)


async def back_up(lab: Lab) -> VolumeBackup:
    assert await lab.back_up() == ""
    return lab.backups()[-1][1]


def stored(lab: Lab, backup: VolumeBackup) -> StoredBackup:
    return lab.stored("b", backup)


def used_bytes(lab: Lab) -> int:
    return disk_usage(lab.b.engine.root.parent / "stackyard-copies")


async def taken(lab: Lab, backup: VolumeBackup) -> Any:
    """What a failover to the backup's node gets."""
    staged = lab.b.engine.root.parent / "staged"
    shutil.rmtree(staged, ignore_errors=True)
    staged.mkdir()
    step = RestoreBackup(volume="data", transfer_id="t", record=backup)
    await take_backup(lab.b.backups.directories, step, staged)
    return digest(staged)


async def restore(lab: Lab, backup: VolumeBackup) -> None:
    await lab.restore(lab.plan(backup.id))


async def verify(lab: Lab, backup: VolumeBackup) -> str:
    tests = RestoreTests(Mock(), lab.b.backups.directories)
    damage = await tests._verify(VerifyChecksums(volume="data", record=backup))
    await lab.report()
    return damage


def largest(lab: Lab, backup: VolumeBackup, pattern: str) -> Path:
    return max(stored(lab, backup).directory.glob(pattern), key=lambda one: one.stat().st_size)


@needs_root
@pytest.mark.usefixtures("keeps_all")
@pytest.mark.parametrize("size_bytes", [SEGMENT_BYTES + MIB + 1])
async def test_sending_and_storing_follow_the_changes(lab: Lab, size_bytes: int) -> None:
    backups = []
    states = []
    for _ in range(4):
        scatter(lab, 100)
        backups.append(await back_up(lab))
        states.append(digest(lab.a.data()))
    assert 100 * BLOCK_BYTES < lab.sent < 110 * BLOCK_BYTES
    assert used_bytes(lab) < size_bytes + 400 * BLOCK_BYTES
    assert backups[-1].size_bytes >= size_bytes
    assert (await back_up(lab)).id == backups[-1].id
    assert lab.sent == 0

    for backup in (backups[0], backups[2]):
        await lab.b.backups.directories.remove(backup)
    assert used_bytes(lab) < size_bytes + 250 * BLOCK_BYTES
    length = largest(lab, backups[3], "segments/*.blocks").stat().st_size
    await lab.report()
    scatter(lab, 50)
    newest = await back_up(lab)
    assert largest(lab, newest, "segments/*.blocks").stat().st_size == length, "slots are reused"
    assert [await taken(lab, backups[n]) for n in (1, 3)] == [states[1], states[3]]
    assert await taken(lab, newest) == digest(lab.a.data())
    await lab.runs.removals.remove("data", only_left=False)
    assert used_bytes(lab) < 2 * BLOCK_BYTES


@needs_root
async def test_each_node_hashes_the_changed_blocks_and_audits_one_segment(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    def counting(digests: bytes, blocks: segments.Blocks) -> bytes:
        hashed.append(len(blocks.positions))
        return with_blocks(digests, blocks)

    def counting_reads(file, number, positions=range(segments.SEGMENT_BLOCKS), *rest):
        hashed.append(len(positions))
        return read_digests(file, number, positions, *rest)

    await back_up(lab)
    hashed: list[int] = []
    with_blocks = segments.with_blocks
    monkeypatch.setattr(segments, "with_blocks", counting)
    read_digests = segments.read_digests
    monkeypatch.setattr(segments, "read_digests", counting_reads)
    scatter(lab, 20)
    await back_up(lab)
    changed = [count for count in hashed if count <= 20]
    assert (sum(changed), len(hashed) - len(changed)) == (2 * 20, 2)


@needs_root
async def test_files_of_every_shape_come_back_on_both_nodes(lab: Lab) -> None:
    data = lab.a.data()
    fill(data)
    large = data / "d/deep/large\n"
    (data / "file").rename(large)
    os.link(large, data / "twin")
    os.chown(large, 12, 34)
    os.setxattr(large, "system.posix_acl_access", access_list(5))
    os.setxattr(large, "security.capability", b"\1\0\0\2\0\4" + bytes(14))
    os.setxattr(data / "d/deep", "system.posix_acl_default", access_list(6))
    large.chmod(0o4750)
    (data / "almost").write_bytes(os.urandom(LARGE_BYTES - 1))
    (data / "zeros").write_bytes(bytes(LARGE_BYTES))
    await back_up(lab)

    def regrow() -> None:
        os.truncate(large, LARGE_BYTES + 5)
        os.truncate(large, 2 * SEGMENT_BYTES + 7)

    def split() -> None:
        (data / "twin").unlink()
        shutil.copy2(large, data / "twin")

    changes = [
        (lambda: large.parent.joinpath("other").hardlink_to(large), 0),
        (lambda: (data / "sparse").rename(data / "d/moved"), 0),
        (lambda: write(large, BLOCK_BYTES - 1, bytes(3 * BLOCK_BYTES)), 4),
        (regrow, 1100),
        (lambda: write(large, 2 * SEGMENT_BYTES + 7, b"longer"), 1),
        (split, 0),
        (lambda: write(data / "almost", LARGE_BYTES - 1, b"x"), 1024),
        (lambda: os.truncate(data / "d/moved", 100), 0),
    ]
    for change, blocks in changes:
        change()
        backup = await back_up(lab)
        assert lab.sent < (blocks + 1) * BLOCK_BYTES + 5000
        assert await taken(lab, backup) == digest(data)
    assert await verify(lab, backup) == ""

    before = digest(data)
    write(large, 0, b"ruined")
    await restore(lab, backup)
    assert digest(data) == before


@needs_root
@pytest.mark.skipif(not shutil.which("mkfs.xfs"), reason="needs xfsprogs")
async def test_a_clone_reaches_another_disk_and_takes_no_room_on_one_xfs(
    lab: Lab, tmp_path: Path
) -> None:
    await back_up(lab)
    scatter(lab, 100)
    write(lab.a.data() / "file", MIB, bytes(3 * BLOCK_BYTES))
    backup = stored(lab, await back_up(lab))
    image = tmp_path / "image"
    disk = tmp_path / "disk"
    disk.mkdir()
    with image.open("wb") as file:
        file.truncate(2048 * MIB)
    run(("mkfs.xfs", "-q", image), check=True)
    if run(("mount", "-o", "loop", image, disk), check=False).returncode:
        pytest.skip("needs loop devices and XFS in the kernel")
    try:
        run(("cp", "-a", backup.directory.parent, disk / "backups"), check=True)
        near = StoredBackup(disk / "backups" / backup.directory.name)
        for name, source in (("far", backup), ("near", near)):
            (disk / name).mkdir()
            free_bytes = shutil.disk_usage(disk).free
            await source.clone(disk / name)
            assert digest(disk / name) == digest(lab.a.data())
        assert shutil.disk_usage(disk).free > free_bytes - MIB
    finally:
        run(("umount", disk), check=True)
        image.unlink()


@needs_root
async def test_a_terabyte_of_holes_costs_nothing(lab: Lab) -> None:
    file = lab.a.data() / "file"
    os.truncate(file, 0)
    write(file, 2**40, b"end")
    await back_up(lab)
    write(file, 2**39, b"middle")
    backup = await back_up(lab)
    clone = lab.b.engine.root.parent / "clone"
    clone.mkdir()
    assert await stored(lab, backup).clone_and_check(clone) == []
    with (clone / "file").open("rb") as opened:
        assert os.pread(opened.fileno(), 7, 2**39) == b"middle\0"
    assert disk_usage(clone) + used_bytes(lab) < MIB


@needs_root
@pytest.mark.parametrize("size_bytes", [LARGE_BYTES])
async def test_a_small_file_that_keeps_its_size_and_time_arrives_beside_large_ones(
    lab: Lab,
) -> None:
    small = lab.a.data() / "small"
    small.write_text("one")
    await back_up(lab)
    times = small.stat()
    small.write_text("two")
    os.utime(small, ns=(times.st_atime_ns, times.st_mtime_ns))
    with socket.create_server((lab.store.view().node(NodeId("b")).address, LINK_PORT)):
        scatter(lab, 200)
        backup = await back_up(lab)
    assert backup.is_relayed
    assert lab.sent < 2 * MIB
    assert await taken(lab, backup) == digest(lab.a.data())


@needs_root
@pytest.mark.parametrize("has_basis", [True, False])
async def test_a_range_that_the_mirror_does_not_name_is_noticed(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, has_basis: bool
) -> None:
    await back_up(lab)
    write(lab.a.data() / "file", SEGMENT_BYTES, b"missed")
    take = Mirror.take_changes
    monkeypatch.setattr(Mirror, "take_changes", lambda self: {inode: [] for inode in take(self)})
    if has_basis:
        await back_up(lab)  # audits the first segment
    else:
        await lab.runs.removals.remove("data", only_left=False)
        await lab.report()
        assert "differs from its checksums" in await lab.back_up()
        assert not lab.backups()
    assert await taken(lab, await back_up(lab)) == digest(lab.a.data())


@needs_root
@pytest.mark.usefixtures("keeps_all")
@pytest.mark.parametrize("part", ["segments/*.blocks", "segments/*.index", "large-files"])
async def test_rot_is_found_and_the_next_run_does_not_inherit_it(lab: Lab, part: str) -> None:
    await back_up(lab)
    write(lab.a.data() / "file", SEGMENT_BYTES, b"changed")
    tested = await back_up(lab)
    for rotten in stored(lab, tested).directory.glob(part):
        write(rotten, 2 * BLOCK_BYTES if "*" in part else 50, b"rot")
    with pytest.raises(FailedPrecondition, match="is damaged"):
        await taken(lab, tested)
    assert await verify(lab, tested) == "file"
    assert [backup.is_damaged for _, backup in lab.backups()] == ["*" in part, True]
    assert await taken(lab, await back_up(lab)) == digest(lab.a.data())


@needs_root
@pytest.mark.usefixtures("keeps_all")
async def test_a_later_backup_with_the_same_rot_is_not_renewed(lab: Lab) -> None:
    tested = await back_up(lab)
    write(lab.a.data() / "file", 0, b"changed")
    await back_up(lab)
    write(largest(lab, tested, "segments/*.blocks"), MIB, b"rot")
    assert stored(lab, tested).damaged_files() == ["file"]  # as before the later one is complete
    assert "is damaged" in await lab.back_up()
    assert await taken(lab, await back_up(lab)) == digest(lab.a.data())


@needs_root
@pytest.mark.parametrize("size_bytes", [LARGE_BYTES])
@pytest.mark.parametrize(("part", "offset"), [("blocks", MIB), ("index", 40_000)])
async def test_a_run_finds_and_heals_rot_without_a_restore_test(
    lab: Lab, part: str, offset: int
) -> None:
    write(largest(lab, await back_up(lab), f"segments/*.{part}"), offset, b"rot")
    (lab.a.data() / "small").write_text("new")
    assert await taken(lab, await back_up(lab)) == digest(lab.a.data())


@needs_root
@pytest.mark.usefixtures("keeps_all")
async def test_older_backups_stay_if_their_own_blocks_would_not_make_room(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    older = await back_up(lab)
    scatter(lab, 100)
    await back_up(lab)
    freed = await lab.runs.removals.held_by(lab.store.view().node(NodeId("b")), [older])
    assert 100 * BLOCK_BYTES < freed < 120 * BLOCK_BYTES
    (lab.a.data() / "imported").write_bytes(os.urandom(2 * MIB))
    monkeypatch.setattr(retention, "expendable", lambda *_: [[older]])
    monkeypatch.setattr(lab.runs.removals, "room_on", AsyncMock(return_value=0))
    monkeypatch.setattr(lab.runs.deliveries, "deliver", AsyncMock(side_effect=DiskFull("no room")))
    assert "no room" in await lab.back_up()
    assert len(lab.backups()) == 2


@needs_root
async def test_a_backup_that_is_being_read_holds_up_no_run(lab: Lab) -> None:
    read = await back_up(lab)
    before = digest(lab.a.data())
    lab.runs.being_read.append(Mock(node=Mock(id="b"), backups=[read]))
    async with lab.b.backups.directories.held("data", read.id):
        for _ in range(3):
            scatter(lab, 100)
            await back_up(lab)
    assert [backup.is_extra for _, backup in lab.backups()] == [False, True, True, False]
    assert await taken(lab, read) == before


FURTHER_FAULT = pytest.mark.variant(
    of="test_a_run_that_fails_leaves_the_last_backup_whole_and_frees_its_blocks[publish]"
)


@needs_root
@pytest.mark.parametrize(
    "fault",
    [
        "full disk",
        pytest.param("receive blocks", marks=FURTHER_FAULT),
        pytest.param("receive pages", marks=FURTHER_FAULT),
        "publish",
    ],
)
async def test_a_run_that_fails_leaves_the_last_backup_whole_and_frees_its_blocks(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    def write_half(file: int, numbers: list[int], data: bytes) -> None:
        write_blocks(file, numbers[: len(numbers) // 2], data)
        raise OSError(28, os.strerror(28))

    def die(step: NodeStep) -> None:
        lab.b.breaks = fault if step.action == fault else ""

    await back_up(lab)
    scatter(lab, 150)
    last = await back_up(lab)  # frees slots, which the failing run uses
    before = digest(lab.a.data())
    used = used_bytes(lab)
    scatter(lab, 300)
    write_blocks = segments.write_blocks
    with monkeypatch.context() as patched:
        if fault == "full disk":
            patched.setattr(segments, "write_blocks", write_half)
        patched.setattr(lab.b, "before", die)
        assert await lab.back_up()
    lab.b.breaks = ""
    lab.b.mark("ready")
    async with asyncio.timeout(30):
        while used_bytes(lab) > used + 10 * BLOCK_BYTES:
            await asyncio.sleep(0.05)
    assert await taken(lab, last) == before
    assert await taken(lab, await back_up(lab)) == digest(lab.a.data())


@needs_root
async def test_no_slot_is_reused_while_a_link_to_its_file_is_unknown(lab: Lab) -> None:
    first = await back_up(lab)
    saved = lab.b.engine.root.parent / "saved"
    shutil.copytree(stored(lab, first).directory, saved, copy_function=os.link)
    for _ in range(3):
        scatter(lab, 100)
        await back_up(lab)
    files = StoredBackup(saved).large_files()
    assert all(block_store.Segment(saved, one).check() for one in files[0].segments.values())


async def back_up_as_plain_files(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> VolumeBackup:
    """Make a backup of format 1 with a large file, as nodes may still keep one."""
    describe = lab.runs.freezer.describe
    with monkeypatch.context() as patch:
        patch.setattr(
            lab.runs.freezer, "describe", lambda *a, **_: describe(*a, allows_blocks=False)
        )
        return await back_up(lab)


@needs_root
async def test_plain_files_are_followed_by_a_blockwise_backup(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    plain = await back_up_as_plain_files(lab, monkeypatch)
    assert (plain.is_blockwise, lab.newest()) == (False, lab.present())

    scatter(lab, 1)
    blockwise = await back_up(lab)
    assert (blockwise.is_blockwise, lab.newest()) == (True, lab.present())


@needs_root
async def test_plain_files_stay_where_there_is_no_room_to_change_the_format(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    await back_up_as_plain_files(lab, monkeypatch)
    monkeypatch.setattr(lab.runs.removals, "room_on", AsyncMock(return_value=MIB))
    (lab.a.data() / "small").write_text("new")
    assert not (await back_up(lab)).is_blockwise
    assert lab.sent < MIB
    assert lab.newest() == lab.present()


@pytest.mark.parametrize("name", ["./../out", "/out", "./link/out", "./link", "./a\0", "."])
async def test_a_description_creates_nothing_outside_its_directory(
    tmp_path: Path, name: str
) -> None:
    async def received() -> AsyncIterator[bytes]:
        file = {"names": [name.encode()], "size": LARGE_BYTES, "mode": 0o600, "mtime_ns": 0}
        for message in ({**file, "uid": 0, "gid": 0, "attributes": [], "segments": {}}, None):
            encoded = msgspec.msgpack.encode(message)
            yield len(encoded).to_bytes(4) + encoded

    outside = tmp_path / "outside"
    root = outside / "root"
    root.mkdir(parents=True)
    (root / "link").symlink_to(outside)
    with pytest.raises((FailedPrecondition, OSError)):
        await block_transfer.receive_whole(root, block_transfer.Messages(received(), AsyncMock()))
    assert list(outside.iterdir()) == [root]


FURTHER_DAMAGE = pytest.mark.variant(
    of="test_damage_costs_only_its_file_until_the_next_run_repairs_it[block]"
)


@needs_root
@pytest.mark.parametrize(
    "part",
    [
        "block",
        pytest.param("index", marks=FURTHER_DAMAGE),
        pytest.param("segment", marks=FURTHER_DAMAGE),
        "small file",
    ],
)
async def test_damage_costs_only_its_file_until_the_next_run_repairs_it(
    lab: Lab, part: str
) -> None:
    for name in ("deleted", "small"):
        (lab.a.data() / name).write_text(name)
    then = lab.present()
    first = await back_up(lab)
    pin = BackupPin(
        id="p", occasion="manual", made_at=0, until=2**62, moments={"data": first.taken_at}
    )
    lab.store.put(replace(lab.store.view().cluster, backup_pins=(pin,)))
    (lab.a.data() / "deleted").unlink()
    await back_up(lab)
    kept = stored(lab, first)
    segment = kept.segment(kept.large_files()[0].segments[0])
    bad = "small" if part == "small file" else "file"
    path = segment.index_path if part == "index" else segment.blocks_path
    if bad == "small":
        path = lab.file("b", first, bad)
    times = path.stat()
    write(path, 0, b"rot")
    os.utime(path, ns=(times.st_atime_ns, times.st_mtime_ns))
    if part == "segment":
        path.unlink()
    with pytest.raises(FailedPrecondition, match=rf"damaged \({bad}\).*--allow-damaged"):
        await restore(lab, first)
    await lab.report()
    assert lab.backups()[0][1].is_damaged

    state = lab.store.view()
    source = source_on_node(
        "data", choose_backups(state, "data", first.id, None, allows_damage=True)
    )
    plan = plan_pairs(source, [VolumePair("data", "copy", {})], state.node("a"))
    await lab.restore(plan._replace(options=RestoreOptions(allows_damage=True)))
    assert [line for line in lab.said if "warning" in line] == [
        f"warning: damaged or missing in data: '{bad}'"
    ]
    assert (lab.a.data("copy") / "deleted").read_text() == "deleted"

    await examine(lab.b.backups.directories, "data", lab.backups()[-1][1].id)  # as each night
    await lab.report()
    await back_up(lab)
    assert [backup.is_damaged for _, backup in lab.backups()] == [False, False]
    await restore(lab, first)
    assert lab.present() == then


@needs_root
@pytest.mark.parametrize("node", "ab")
async def test_the_backups_of_release_0_5_0_are_restored(lab: Lab, node: str) -> None:
    """Their archives have rounded all times to seconds."""
    released = Path(__file__).with_name("released_0_5_0")
    for archive in released.glob("*.tar.xz"):
        subprocess.run(
            ["tar", "--xattrs", "-xpf", archive, "-C", lab.b.engine.root.parent], check=True
        )
    backups = await lab.b.backups.directories.list()
    assert sum(backup.is_blockwise for backup in backups) == 2
    state = lab.store.view()
    for backup in backups:  # the oldest first
        part = RestorePart(backup.volume, state.node(node), {}, OnNode(state.node("b"), backup))
        await lab.restore(RestorePlan([part]))
    found = hashlib.sha256((lab.nodes[node].data("large_rows") / "big").read_bytes()).hexdigest()
    assert found == (released / "large.sha256").read_text().split()[0]


@needs_root
async def test_a_backup_is_restored_without_a_file_that_was_deleted_from_it(lab: Lab) -> None:
    for name in ("good", "unreadable"):
        (lab.a.data() / name).write_text(name)
    backup = await back_up(lab)
    lab.file("b", backup, "unreadable").unlink()
    state = lab.store.view()
    source = source_on_node("data", choose_backups(state, "data", backup.id, None))
    plan = plan_pairs(source, [VolumePair("data", "copy", {})], state.node("a"))
    await lab.restore(plan._replace(options=RestoreOptions(allows_damage=True)))
    assert "warning: damaged or missing in data: 'unreadable'" in lab.said
    assert (lab.a.data("copy") / "good").read_text() == "good"


@needs_root
@pytest.mark.parametrize("offset", [100, 2**30], ids=["in data", "in a hole"])
async def test_the_check_of_a_clone_reads_the_clone_itself(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, offset: int
) -> None:
    write(lab.a.data() / "file", 2**31, b"end")
    backup = stored(lab, await back_up(lab))
    copy_to = Segment.copy_to

    def copy_badly(segment: Segment, target: int, number: int) -> None:
        copy_to(segment, target, number)
        os.pwrite(target, b"wrong bytes", offset)

    monkeypatch.setattr(Segment, "copy_to", copy_badly)
    clone = lab.b.engine.root.parent / "clone"
    clone.mkdir()
    assert await backup.clone_and_check(clone) == ["file"]
