"""A mirror knows which blocks it has changed, on ext4 and XFS, and on XFS it reads none of them."""

import mmap
import os
import random
import shutil
import subprocess
import threading
from pathlib import Path

import pytest

from cluster.errors import DiskFull
from cluster.features.volumes.node import extents, file_contents, files
from cluster.features.volumes.node.blocks import joined
from cluster.features.volumes.node.files import disk_usage
from cluster.features.volumes.node.mirror import Mirror
from tests.support.root_mark import needs_root
from tests.support.volume_trees import MIB
from tools.support.random_cases import seeds, variants_after

PAGE = 8192
on_xfs = pytest.mark.parametrize("disk", ["xfs"], indirect=True)
on_ext4 = pytest.mark.parametrize("disk", ["ext4"], indirect=True)


@pytest.fixture(scope="module", params=["ext4", "xfs"])
def disk(request, tmp_path_factory):
    if not shutil.which(f"mkfs.{request.param}"):
        pytest.skip(f"needs mkfs.{request.param}")
    disk = tmp_path_factory.mktemp(request.param)
    image = disk.with_suffix(".img")
    with image.open("wb") as file:
        file.truncate(2048 * MIB)
    subprocess.run((f"mkfs.{request.param}", "-q", image), check=True)
    if subprocess.run(("mount", "-o", "loop", image, disk), check=False).returncode:
        pytest.skip("needs loop devices and the file system in the kernel")
    image.unlink()
    yield disk
    subprocess.run(("umount", disk), check=True)


@pytest.fixture
def root(disk, monkeypatch):
    monkeypatch.setattr(file_contents, "SECTION_BYTES", MIB)
    root = disk / "volume/_data"
    root.mkdir(parents=True)
    yield root
    shutil.rmtree(root.parent)


def mirror_of(root, name="mirror"):
    mirror = Mirror(root, root.with_name(name), notes_changes=False)
    mirror.update(is_quiet=True)
    assert mirror.take_changes() == {}
    return mirror


def write(path, offset, data):
    file = os.open(path, os.O_WRONLY | os.O_CREAT)
    os.pwrite(file, data, offset)
    os.close(file)


def contents(directory):
    return {path.name: path.read_bytes() for path in directory.iterdir()}


def by_inode(directory):
    return {path.stat().st_ino: path.read_bytes() for path in directory.iterdir()}


def change(root, rng):
    """Change a file in one of the ways that programs have, without writing it out."""
    path = root / rng.choice("ab")
    path.touch()
    offset = rng.randrange(3 * MIB)
    length = rng.choice((1, PAGE, 100_000))

    def allocate(*options):
        subprocess.run(("fallocate", *options, f"-o{offset}", f"-l{length}", path), check=True)

    def write_through_memory():
        write(path, offset, b"x")
        with path.open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
            memory[offset // 2] = rng.randrange(256)

    def replace():
        path.unlink()
        path.write_bytes(rng.randbytes(offset))

    actions = (
        *[lambda: write(path, offset, rng.randbytes(length))] * 8,
        lambda: write(path, offset, bytes(length)),
        lambda: write(path, path.stat().st_size, rng.randbytes(length)),
        lambda: os.truncate(path, offset),
        lambda: path.rename(root / rng.choice("ab")),
        lambda: allocate("--punch-hole"),
        lambda: allocate("--zero-range"),
        allocate,
        write_through_memory,
        replace,
    )
    rng.choice(actions)()


def check_changes(before, mirror):
    """Check that the files of `before` become the mirror's by the blocks that it names."""
    after = by_inode(mirror.files)
    changes = mirror.take_changes()
    for inode in changes.keys() & after.keys():
        assert changes[inode] == joined(changes[inode])
        size = max(len(before[inode]), len(after[inode]))
        patched = bytearray(before[inode].ljust(size, b"?"))
        wanted = after[inode].ljust(size, b"!")
        for offset, length in changes[inode]:
            patched[offset : offset + length] = wanted[offset : offset + length]
        is_equal = patched == wanted  # a comparison by pytest would take minutes
        assert is_equal
    return after


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize("seed", variants_after(1, seeds(2)))
def test_the_changes_cover_all_that_differs(root, seed):
    rng = random.Random(seed)
    mirror = mirror_of(root)
    before = {}
    for _ in range(15):
        for is_quiet in (False, False, True):
            for _ in range(rng.randrange(4)):
                change(root, rng)
            mirror.update(is_quiet=is_quiet)
        is_equal = contents(mirror.files) == contents(root)
        assert is_equal
        before = check_changes(before, mirror)


@needs_root
@pytest.mark.slow
def test_changes_during_updates_are_found_by_the_quiet_one(root):
    rng = random.Random(1)
    write(root / "a", 0, rng.randbytes(3 * MIB))
    mirror = mirror_of(root)
    before = by_inode(mirror.files)

    def keep_changing():
        for _ in range(60):
            change(root, rng)

    for _ in range(5):
        changing = threading.Thread(target=keep_changing)
        changing.start()
        while changing.is_alive():
            mirror.update(is_quiet=False)
        mirror.update(is_quiet=True)
        is_equal = contents(mirror.files) == contents(root)
        assert is_equal
        before = check_changes(before, mirror)


@needs_root
def test_only_the_written_pages_are_named(root):
    write(root / "table", 0, os.urandom(4 * MIB))
    mirror = mirror_of(root)
    inode = (mirror.files / "table").stat().st_ino
    for pages in ((3, 200, 500), (4, 200), ()):
        for page in pages:
            write(root / "table", page * PAGE, os.urandom(PAGE))
            mirror.update(is_quiet=False)
        os.utime(root / "table")
        mirror.update(is_quiet=True)
        assert mirror.take_changes() == {inode: [(page * PAGE, PAGE) for page in pages]}


@needs_root
@on_xfs
def test_a_file_in_many_pieces_is_not_read(root, monkeypatch):
    def read_bytes():
        return int(Path("/proc/self/io").read_text().split()[1])

    monkeypatch.setattr(extents, "_EXTENTS_PER_CALL", 50)
    write(root / "table", 0, os.urandom(8 * MIB))
    mirror = mirror_of(root)
    for offset in range(0, 8 * MIB, 2 * PAGE):
        write(root / "table", offset, os.urandom(PAGE))
    mirror.update(is_quiet=False)
    mirror.take_changes()
    write(root / "table", 8 * MIB - PAGE, os.urandom(PAGE))
    before = read_bytes()
    mirror.update(is_quiet=True)
    assert read_bytes() - before < MIB
    assert list(mirror.take_changes().values()) == [[(8 * MIB - PAGE, PAGE)]]
    assert (mirror.files / "table").read_bytes() == (root / "table").read_bytes()


@needs_root
@on_xfs
def test_a_block_that_only_another_mirror_shares_is_a_change(root):
    write(root / "table", 0, os.urandom(2 * MIB))
    mirror = mirror_of(root)
    write(root / "table", PAGE, b"new")
    mirror_of(root, "other")
    mirror.update(is_quiet=True)
    assert (mirror.files / "table").read_bytes()[PAGE : PAGE + 3] == b"new"


@needs_root
@on_xfs
def test_a_change_is_found_after_the_blocks_of_the_mirror_have_moved(root):
    write(root / "table", 0, os.urandom(2 * MIB))
    mirror = mirror_of(root)
    mirror.update(is_quiet=False)
    subprocess.run(("xfs_io", "-c", f"funshare 0 {2 * MIB}", mirror.files / "table"), check=True)
    write(root / "table", PAGE, b"new")  # in place, as nothing shares the block now
    mirror.update(is_quiet=True)
    assert (mirror.files / "table").read_bytes()[PAGE : PAGE + 3] == b"new"


@needs_root
@on_ext4
def test_the_changes_of_a_failed_update_are_kept(root, monkeypatch):
    write(root / "table", 0, os.urandom(MIB))
    mirror = mirror_of(root)
    write(root / "table", 0, os.urandom(PAGE))
    write(root / "table", MIB - PAGE, os.urandom(PAGE))
    rooms = [0, MIB]
    with monkeypatch.context() as filling:
        filling.setattr(files, "room_at", lambda _: rooms.pop())
        with pytest.raises(DiskFull):
            mirror.update(is_quiet=True)
    mirror.update(is_quiet=True)
    assert list(mirror.take_changes().values()) == [[(0, PAGE), (MIB - PAGE, PAGE)]]


@needs_root
@on_ext4
def test_an_update_is_not_worth_repeating_if_it_has_mostly_compared(root, monkeypatch):
    monkeypatch.setattr("cluster.features.volumes.node.mirror.SLOW_READING_BYTES", MIB)
    write(root / "table", 0, os.urandom(4 * MIB))
    mirror = mirror_of(root)
    assert not mirror.has_mostly_compared
    write(root / "table", 0, b"new")
    mirror.update(is_quiet=False)
    assert mirror.has_mostly_compared

    write(root / "table", 0, b"last")
    monkeypatch.setattr("cluster.features.volumes.node.mirror.RECENT_NS", -(10**9))
    mirror.update(is_quiet=False)
    assert not mirror.has_mostly_compared, "the next update skips a file that is at rest"


@needs_root
@on_xfs
def test_scattered_writes_take_only_their_own_room(root):
    write(root / "table", 0, os.urandom(16 * MIB))
    mirror = mirror_of(root)
    with (root / "table").open("r+b") as table:
        for offset in range(0, 16 * MIB, 16 * PAGE):
            os.pwrite(table.fileno(), os.urandom(PAGE), offset)
        mirror.update(is_quiet=True)
        assert disk_usage(root) < 18 * MIB
