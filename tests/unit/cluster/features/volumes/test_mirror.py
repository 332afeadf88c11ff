"""A mirror becomes equal to its volume, and with its patches a copy on another node does, too."""

import contextlib
import mmap
import os
import random
import shutil
import subprocess
import threading
from pathlib import Path

import msgspec
import pytest

from cluster.engine.directory_trees import exchange
from cluster.errors import FailedPrecondition, Unavailable
from cluster.features.volumes.node import mirror as volume_mirror
from cluster.features.volumes.node.files import disk_usage
from cluster.features.volumes.node.mirror import Mirror, can_clone
from cluster.features.volumes.node.mirror_patches import Patch
from tests.support.root_mark import needs_root
from tests.support.volume_trees import MIB, access_list, digest, fill
from tests.unit.cluster.features.volumes.rsync_pair import by_rsync, patch
from tools.support.random_cases import seeds


@pytest.fixture
def root(tmp_path):
    (tmp_path / "_data").mkdir()
    return tmp_path / "_data"


@pytest.fixture
def trusting(monkeypatch):
    """The mirror takes even the latest times of files for final."""
    monkeypatch.setattr(volume_mirror, "RECENT_NS", -(10**9))


def mirror_of(root, *, notes_changes=True):
    return Mirror(root, root.with_name("mirror"), notes_changes=notes_changes)


def next_tick(directory):
    """Wait until changes get a later time than those so far."""
    os.utime(directory)
    before = directory.stat().st_ctime_ns
    while directory.stat().st_ctime_ns == before:
        os.utime(directory)


def change(root: Path, rng: random.Random) -> None:
    """Do something to a few names, so that they meet often; times and sizes repeat, too."""
    one, other = (root.joinpath(*rng.choices("abc", k=rng.randint(1, 2))) for _ in range(2))

    def write():
        file = os.open(one, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK)
        os.pwrite(file, rng.choice((bytes(9000), rng.randbytes(9000))), rng.choice((0, 9, MIB - 5)))
        os.utime(file, ns=(1, 1))
        os.close(file)

    actions = (
        *[write] * 5,
        *[one.mkdir] * 2,
        one.unlink,
        lambda: one.is_dir() and shutil.rmtree(one),
        lambda: one.rename(other),
        lambda: exchange(one, other),
        lambda: os.link(one, other, follow_symlinks=False),
        lambda: one.symlink_to(rng.choice(("nowhere", "neither"))),
        lambda: os.mkfifo(one),
        lambda: os.truncate(one, rng.choice((0, 9000, 2 * MIB))),
        lambda: one.chmod(rng.choice((0o4755, 0o700))),
        lambda: os.lchown(one, rng.randrange(3), 5),
        lambda: os.setxattr(one, "user.note", rng.randbytes(2)),
        lambda: os.removexattr(one, "user.note"),
        lambda: os.setxattr(one, "system.posix_acl_default", access_list(7)),
    )
    with contextlib.suppress(OSError):
        rng.choice(actions)()


@needs_root
def test_a_mirror_has_all_kinds_of_files_and_attributes(root):
    fill(root)
    mirror = mirror_of(root)
    mirror.update(is_quiet=True)
    assert digest(mirror.files) == digest(root)
    assert disk_usage(mirror.files) < MIB, "holes stay holes"
    mirror.remove()
    assert list(root.parent.iterdir()) == [root]
    with pytest.raises(Unavailable, match="the transfer has ended"):
        mirror.update(is_quiet=True)


@needs_root
@pytest.mark.slow
@pytest.mark.usefixtures("trusting")
@pytest.mark.parametrize("seed", seeds(4))
async def test_mirror_and_copy_follow_random_changes(root, seed):
    rng, mirror, far = random.Random(seed), mirror_of(root), root.with_name("far")
    far.mkdir()
    for _ in range(6):
        for _ in range(25):
            change(root, rng)
        mirror.update(is_quiet=False)
        mirror.tidy()
        patch(far, mirror.patches())
        await by_rsync(mirror.files, far)
        assert digest(mirror.files) == digest(root) == digest(far)
        next_tick(root.parent)


@needs_root
def test_a_mirror_is_equal_after_changes_that_ran_during_its_updates(root):
    mirror, has_ended, rng = mirror_of(root), threading.Event(), random.Random(1)

    def keep_changing():
        while not has_ended.is_set():
            change(root, rng)

    changing = threading.Thread(target=keep_changing)
    changing.start()
    try:
        for _ in range(5):
            mirror.update(is_quiet=False)
            assert all(mirror.patches())
    finally:
        has_ended.set()
        changing.join()
    mirror.update(is_quiet=True)
    assert digest(mirror.files) == digest(root)


@needs_root
@pytest.mark.usefixtures("trusting")
def test_only_changed_files_are_read_and_only_their_changed_blocks_travel(root):
    for name in ("changed", "same"):
        (root / name).write_bytes(os.urandom(4 * MIB))
    with (root / "huge").open("wb") as file:
        file.truncate(2**40)
    mirror = mirror_of(root)
    mirror.update(is_quiet=False)
    next_tick(root.parent)
    with (root / "changed").open("r+b") as file:
        os.pwrite(file.fileno(), b"new", 3 * MIB + 1)
    mirror.update(is_quiet=True)
    [batch] = mirror.patches()
    [found] = msgspec.msgpack.decode(batch, type=list[Patch])
    assert found.name == b"./changed"
    assert [(offset, len(data)) for offset, data in found.blocks] == [(3 * MIB, 8192)]


@needs_root
async def test_a_large_file_that_was_renamed_does_not_travel_again(root):
    (root / "1").write_bytes(os.urandom(2 * MIB))
    mirror, far = mirror_of(root), root.with_name("far")
    far.mkdir()
    for former, name in ("11", "12"):
        (root / former).rename(root / name)
        mirror.update(is_quiet=False)
        patch(far, mirror.patches())
        size = await by_rsync(mirror.files, far)
    assert size + sum(map(len, mirror.patches())) < 10_000
    assert digest(far) == digest(root)


@needs_root
async def test_a_move_begins_although_a_large_file_was_renamed_since_the_last_backup(root):
    (root / "1").write_bytes(os.urandom(2 * MIB))
    mirror, far = mirror_of(root, notes_changes=False), root.with_name("far")
    far.mkdir()
    mirror.update(is_quiet=True)
    (root / "1").rename(root / "2")  # as PostgreSQL reuses its logs
    mirror.begin_transfer(is_move=True)
    mirror.update(is_quiet=False)
    patch(far, mirror.patches())
    await by_rsync(mirror.files, far)
    assert digest(far) == digest(root)


@needs_root
@pytest.mark.usefixtures("trusting")
def test_a_change_through_shared_memory_is_found(root):
    (root / "file").write_bytes(bytes(4096))
    mirror = mirror_of(root)
    with (root / "file").open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
        memory[:3] = b"one"
        mirror.update(is_quiet=False)
        memory[:3] = b"two"  # the page is dirty already, so the file keeps its times
    mirror.update(is_quiet=True)
    assert (mirror.files / "file").read_bytes()[:3] == b"two"


@needs_root
def test_a_process_that_is_ending_fails_no_update(root, monkeypatch):
    def as_for_an_ending_process(call):
        def look_up(path, *arguments, **options):
            if path.match("/proc/*/maps"):
                raise ProcessLookupError
            return call(path, *arguments, **options)

        return look_up

    for name in ("stat", "open"):
        monkeypatch.setattr(Path, name, as_for_an_ending_process(getattr(Path, name)))
    (root / "file").write_text("text")
    mirror = mirror_of(root)
    mirror.update(is_quiet=False)
    assert (mirror.files / "file").read_text() == "text"


@needs_root
def test_a_disk_that_is_mounted_as_the_volume_is_mirrored(root):
    (disk := root.with_name("disk")).mkdir()
    (disk / "file").write_text("text")
    subprocess.run(("mount", "--bind", disk, root), check=True)
    try:
        (mirror := mirror_of(root)).update(is_quiet=True)
    finally:
        subprocess.run(("umount", root), check=True)
    assert digest(mirror.files) == digest(disk)


@needs_root
@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("mkfs.xfs"), reason="needs xfsprogs")
def test_files_are_cloned_where_the_file_system_can(tmp_path):
    image, disk = tmp_path / "image", tmp_path / "disk"
    disk.mkdir()
    with image.open("wb") as file:
        file.truncate(320 * MIB)
    subprocess.run(("mkfs.xfs", "-q", image), check=True)
    if subprocess.run(("mount", "-o", "loop", image, disk), check=False).returncode:
        pytest.skip("needs loop devices and XFS in the kernel")
    try:
        (root := disk / "_data").mkdir()
        mirror = mirror_of(root, notes_changes=False)
        assert can_clone(root)
        for size in (150 * MIB, 140 * MIB + 1):  # the disk has no room for two
            with (root / "large").open("ab") as file:
                file.write(b"x" * (size - file.tell()))
                file.truncate(size)
            mirror.update(is_quiet=False)
            assert digest(mirror.files) == digest(root)
    finally:
        subprocess.run(("umount", disk), check=True)


@pytest.mark.parametrize("name", ["../beside/file", "link/file", "{}/beside/file", "direct", "a\0"])
@pytest.mark.parametrize("size", [-1, 0])
def test_patches_of_another_node_stay_in_their_directory(root, name, size):
    (beside := root.with_name("beside")).mkdir()
    (beside / "file").write_text("of the host")
    (root / "link").symlink_to(beside)
    (root / "direct").symlink_to(beside / "file")
    with contextlib.suppress(OSError, FailedPrecondition):
        patch(root, [msgspec.msgpack.encode([Patch(name.format(root.parent).encode(), size)])])
    assert (beside / "file").read_text() == "of the host"


@needs_root
def test_a_users_file_in_a_sticky_directory_is_updated(root, monkeypatch):
    root.chmod(0o1777)
    (root / "file").write_text("old")
    os.chown(root / "file", 1234, 1234)
    mirror = mirror_of(root)
    mirror.update(is_quiet=False)
    with (root / "file").open("r+") as file:
        file.write("new")
    real_open = os.open

    def protected_open(path, flags, *arguments, **options):
        """Fail also on a kernel whose fs.protected_regular is 0."""
        assert not (flags & os.O_CREAT and os.path.lexists(path))
        return real_open(path, flags, *arguments, **options)

    monkeypatch.setattr(os, "open", protected_open)
    mirror.update(is_quiet=True)
    assert (mirror.files / "file").read_text() == "new"
