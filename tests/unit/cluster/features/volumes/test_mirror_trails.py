"""After one walk, a mirror looks only at what the kernel names, and still shows one moment."""

import asyncio
import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from cluster.engine.directory_trees import exchange
from cluster.errors import Unavailable
from cluster.features.volumes.node import file_events, mirror_entries, mirror_walk
from cluster.features.volumes.node import mirror as volume_mirror
from cluster.features.volumes.node.mirror import Mirror
from tests.support.root_mark import needs_root
from tests.support.volume_trees import MIB, digest
from tests.unit.cluster.features.volumes import volume_writer
from tests.unit.cluster.features.volumes.rsync_pair import by_rsync, patch
from tests.unit.cluster.features.volumes.transfer_lab import lab
from tools.support.random_cases import seeds, variants_after

__all__ = ["lab"]

RECENT_S = 0.03  # more than a tick of the file system's clock
OLD_FILES = 50


@pytest.fixture
def root(tmp_path, monkeypatch, request):
    monkeypatch.setattr(volume_mirror, "RECENT_NS", int(RECENT_S * 10**9))
    with contextlib.ExitStack() as stack:
        if kind := getattr(request, "param", ""):
            tmp_path = stack.enter_context(disk_of(kind, tmp_path))
        (tmp_path / "_data/old").mkdir(parents=True)
        for number in range(OLD_FILES):
            (tmp_path / f"_data/old/{number}").write_bytes(os.urandom(4096))
        yield tmp_path / "_data"


@contextlib.contextmanager
def disk_of(kind, directory):
    if not shutil.which(f"mkfs.{kind}"):
        pytest.skip(f"needs mkfs.{kind}")
    image = directory / "image"
    with image.open("wb") as file:
        file.truncate(400 * MIB)
    subprocess.run((f"mkfs.{kind}", "-q", image), check=True)
    if subprocess.run(("mount", "-o", "loop", image, directory), check=False).returncode:
        pytest.skip("needs loop devices and the file system in the kernel")
    try:
        yield directory
    finally:
        subprocess.run(("umount", "--lazy", directory), check=True)


@pytest.fixture
def mirror(root):
    mirror = Mirror(root, root.with_name("mirror"), notes_changes=False)
    yield mirror
    mirror.remove()


@pytest.fixture
def looks(monkeypatch):
    """The entries whose key an update has made, which it does at each look."""
    entries = []
    key = mirror_walk._key

    def noted_key(salt, entry, status):
        entries.append(entry)
        return key(salt, entry, status)

    monkeypatch.setattr(mirror_walk, "_key", noted_key)
    return entries


def update(mirror, *, is_quiet=False):
    """Update a mirror once the times of all earlier changes can be trusted."""
    time.sleep(2 * RECENT_S)
    mirror.update(is_quiet=is_quiet)


@contextlib.contextmanager
def program(root, code):
    """Yield a function that has another process run a line of Python in the volume."""
    start = (
        "import os, sys; from volume_writer import *\nfor line in sys.stdin: exec(line); print()"
    )
    environment = {"PYTHONPATH": str(Path(volume_writer.__file__).parent)}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    command = (sys.executable, "-BSu", "-c", start)
    with subprocess.Popen(command, cwd=root, env=environment, **pipes) as process:

        def run(line):
            print(line, file=process.stdin, flush=True)
            assert process.stdout.readline() == "\n"

        run(code)
        yield run


OPEN = "file = os.open('old/1', os.O_WRONLY)"
OPEN_NEW = "file = os.open('a/new', os.O_WRONLY | os.O_CREAT)"
WRITE = "write_unseen(file, os.urandom(9))"
MAP = "memory = mapped(Path('old/1')); memory[:3] = b'one'"
STORE = "memory[:3] = os.urandom(3)"
CHANGES = {  # before the first update, before the second, and before the pause
    "an upload": ("", "", "Path('old/new').write_text('x')"),
    "an upload into new directories": ("", "os.mkdir('a')", "os.renames('old/1', 'a/b/c/d')"),
    "a removed directory": ("os.makedirs('a/b')", "", "shutil.rmtree('a')"),
    "a directory's mode": ("", "", "os.chmod('old', 0o700); os.chmod('.', 0o711)"),
    "a renamed directory": ("os.makedirs('a/b')", "os.rename('a', 'c')", "os.mknod('c/b/new')"),
    "one of two links": ("os.link('old/1', 'x')", "", "Path('x').write_text('x')"),
    "a file that is open all the time": (OPEN, "", WRITE),
    "a file that is opened between the updates": ("", OPEN, WRITE),
    "a file that is opened before the pause": ("", "", f"{OPEN}; {WRITE}"),
    "an open file in a new directory": ("", f"os.mkdir('a'); {OPEN_NEW}", WRITE),
    "an open file that is renamed": (OPEN, "os.rename('old/1', 'x')", WRITE),
    "a file that is mapped all the time": (MAP, "", STORE),
    "a file that is mapped between the updates": ("", MAP, STORE),
    "a file that is mapped before the pause": ("", "", MAP),
    "a mapping that ends": (MAP, "", f"{STORE}; memory.close()"),
}
NEW_LINK = "os.link('old/1', 'x')"
PASSING_LINK = f"{NEW_LINK}; Path('x').write_text('x'); os.unlink('x')"


@needs_root
@pytest.mark.parametrize("case", CHANGES)
@pytest.mark.parametrize("search_again_s", [0, 600])
def test_the_pause_finds_a_change_and_looks_at_no_old_file(
    root, mirror, looks, case, search_again_s, monkeypatch
):
    monkeypatch.setattr(mirror_walk, "SEARCH_AGAIN_NS", search_again_s * 10**9)
    first, second, last = CHANGES[case]
    mirror.begin_transfer(is_move=False)
    with program(root, first) as run:
        update(mirror)
        looks.clear()
        run(second)
        update(mirror)
        run(last)
        update(mirror, is_quiet=True)
    assert digest(mirror.files) == digest(root)
    assert b"2" not in looks


@needs_root
@pytest.mark.parametrize("change", [NEW_LINK, PASSING_LINK])
@pytest.mark.parametrize("live_updates", [0, 3])
def test_a_name_that_no_event_tells_is_found_by_a_walk(root, mirror, looks, change, live_updates):
    mirror.begin_transfer(is_move=False)
    update(mirror)
    with program(root, change):
        for _ in range(live_updates):
            update(mirror)
        looks.clear()
        update(mirror, is_quiet=True)
    assert digest(mirror.files) == digest(root)
    assert (b"2" in looks) == (live_updates == 0), "the walk is left out of the pause if possible"


@needs_root
@pytest.mark.parametrize("limit", ["MAX_EVENTS", "MAX_DIRECTORIES"])
def test_all_files_are_looked_at_beyond_a_limit(root, mirror, looks, limit, monkeypatch):
    monkeypatch.setattr(file_events, limit, 1)
    mirror.begin_transfer(is_move=False)
    update(mirror)
    for name in "134":
        (root / "old" / name).write_text("new")
    looks.clear()
    update(mirror, is_quiet=True)
    assert digest(mirror.files) == digest(root)
    assert b"2" in looks


@needs_root
def test_a_volume_with_an_overlay_is_walked_whole(root, mirror, looks):
    """As under Docker in Docker; older kernels report no writes through the overlay."""
    merged = root.with_name("merged")
    for directory in (merged, root / "upper", root / "helper"):
        directory.mkdir()
    options = f"lowerdir={root}/old,upperdir={root}/upper,workdir={root}/helper"
    if subprocess.run(
        ("mount", "-t", "overlay", "-o", options, "x", merged), check=False
    ).returncode:
        pytest.skip("needs overlay file systems")
    try:
        mirror.begin_transfer(is_move=False)
        update(mirror)
        looks.clear()
        update(mirror, is_quiet=True)
    finally:
        subprocess.run(("umount", "--lazy", merged), check=True)
    assert b"2" in looks


@needs_root
def test_an_overflow_of_the_kernels_queue_is_noticed(root, mirror, monkeypatch):
    queue_length = int(Path("/proc/sys/fs/fanotify/max_queued_events").read_text())
    if queue_length >= file_events.MAX_EVENTS:
        pytest.skip("the queue of this kernel is too long")
    monkeypatch.setattr(file_events, "_READ_EVERY_S", 600)
    mirror.begin_transfer(is_move=False)
    update(mirror)
    (root / "0").touch()
    for number in range(queue_length // 2 + 1):
        (root / str(number)).rename(root / str(number + 1))
    (root / "old/1").write_text("after the overflow")
    update(mirror, is_quiet=True)
    assert digest(mirror.files) == digest(root)


@needs_root
@pytest.mark.parametrize("is_back_in_time", [True, False])
def test_a_directory_that_was_away_gets_its_files_again(root, mirror, is_back_in_time):
    """Its files have the names and times that the mirror knows from before."""
    transfer = mirror.begin_transfer(is_move=False)
    update(mirror)
    (root / "old").rename(root / "away")
    update(mirror)
    if not is_back_in_time:
        mirror.end_transfer(transfer)
    (root / "away").rename(root / "old")
    update(mirror, is_quiet=True)
    assert digest(mirror.files) == digest(root)


@needs_root
def test_an_update_ends_with_its_transfer_and_spoils_no_key(root, mirror, monkeypatch):
    """It ends in a directory that has taken another's place for a while."""
    (root / "swapped").mkdir()
    other = root.with_name("other")
    other.mkdir()
    for name in "ab":
        (root / "swapped" / name).write_text("first")
        (other / name).write_text("second")
    update(mirror)
    exchange(root / "swapped", other)
    transfer = mirror.begin_transfer(is_move=False)
    copied = []
    copy = mirror_entries.Entries.copy

    def copy_and_end(self, original, *, is_mapped):
        copy(self, original, is_mapped=is_mapped)
        copied.append(original.name)
        transfer.is_over = True

    monkeypatch.setattr(mirror_entries.Entries, "copy", copy_and_end)
    with pytest.raises(Unavailable, match="the transfer has ended"):
        update(mirror)
    mirror.end_transfer(transfer)
    exchange(root / "swapped", other)
    update(mirror)
    assert digest(mirror.files) == digest(root)
    assert set(copied) == {b"./swapped/a", b"./swapped/b"}


@needs_root
async def test_a_transfer_walks_through_a_busy_volume_once(lab, looks, monkeypatch):
    monkeypatch.setattr(volume_mirror, "RECENT_NS", int(RECENT_S * 10**9))
    lab.a.engine.run("1")
    (lab.a.data() / "old").mkdir()
    (lab.a.data() / "old/2").touch()
    await asyncio.sleep(2 * RECENT_S)
    with program(lab.a.data(), "memory = mapped(Path('file'))"):
        await lab.save()
        assert (looks.count(b"2"), lab.a.engine.pauses) == (1, ["1"])
    lab.a.engine.users.clear()
    looks.clear()
    assert not (await lab.move()).error
    assert looks.count(b"2") == 1


@needs_root
def test_a_file_that_is_only_read_or_held_open_is_no_change(root, mirror):
    mirror.begin_transfer(is_move=False)
    with program(root, OPEN) as run:
        update(mirror)
        run("Path('old/3').read_bytes(); os.listdir('old')")
        update(mirror)
        assert mirror.is_unchanged
        run(WRITE)
        update(mirror)
        assert not mirror.is_unchanged


@contextlib.contextmanager
def writers(root, seed):
    """Yield a context in which two processes that change the volume at random stand still."""
    processes = []

    @contextlib.contextmanager
    def paused():
        for process in processes:
            process.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, process.pid, os.WSTOPPED)
        yield
        for process in processes:
            process.send_signal(signal.SIGCONT)

    with contextlib.ExitStack() as stack:
        for number in range(2):
            command = (sys.executable, "-IS", volume_writer.__file__, root, f"{seed} {number}")
            process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
            stack.callback(process.kill)
            assert process.stdout.readline()
            processes.append(process)
        yield paused


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize("root", ["", "xfs", "btrfs"], indirect=True)
@pytest.mark.parametrize("seed", variants_after(1, seeds(2)))
def test_a_mirror_shows_the_moment_of_the_pause_whatever_writers_do(root, mirror, looks, seed):
    short_pauses = 0
    with writers(root, seed) as paused:
        for number in range(9):
            transfer = mirror.begin_transfer(is_move=False)
            for _ in range(1 + number % 3):
                mirror.update(is_quiet=False)
                mirror.tidy()
            time.sleep(0.01)
            with paused():
                looks.clear()
                mirror.update(is_quiet=True)
                assert digest(mirror.files) == digest(root)
            short_pauses += b"2" not in looks
            mirror.end_transfer(transfer)
    assert short_pauses


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize("seed", variants_after(1, seeds(2)))
async def test_a_move_carries_the_moment_of_the_stop_whatever_writers_do(root, mirror, seed):
    far = root.with_name("far")
    with writers(root, seed) as paused:
        for _ in range(4):
            shutil.rmtree(far, ignore_errors=True)
            far.mkdir()
            mirror.begin_transfer(is_move=True)
            for is_last in (False, False, True):
                with paused() if is_last else contextlib.nullcontext():
                    mirror.update(is_quiet=is_last)
                    mirror.tidy()
                    patch(far, mirror.patches())
                    await by_rsync(mirror.files, far)
                    assert not is_last or digest(far) == digest(root)
