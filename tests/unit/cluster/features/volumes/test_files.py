"""Volumes are copied with all attributes of their files, and damaged archives are detected."""

import asyncio
import contextlib
import os
import signal
import socket
import stat
import struct
import subprocess
import sys
import tarfile
import threading
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path
from tarfile import SYMTYPE, TarInfo

import pytest

from cluster.engine.directory_trees import exchange, remove_tree
from cluster.errors import FailedPrecondition, Unavailable
from cluster.features.volumes.node.confinement import Extras, closed_directory, closed_host, path_of
from cluster.features.volumes.node.files import disk_usage
from cluster.features.volumes.node.programs import pack, unpack
from stack.engine_api.volume_archive import ArchiveWriter
from tests.support.root_mark import needs_root
from tests.support.volume_trees import digest, fill
from tests.unit.cluster.features.volumes.rsync_pair import by_rsync

MIB = 1024 * 1024


@pytest.fixture
def volumes(tmp_path: Path) -> tuple[Path, Path]:
    source, target = tmp_path / "source", tmp_path / "target"
    source.mkdir()
    target.mkdir()
    fill(source)
    return source, target


async def packed(root: Path, *, is_quiet: bool = True, meanwhile=lambda: None) -> bytes:
    """An archive; `meanwhile` is called when its first chunk is there."""
    chunks: list[bytes] = []

    async def send(data: bytes) -> None:
        if not chunks:
            meanwhile()
        chunks.append(data)

    last_block = await pack(root, send, is_quiet=is_quiet)
    return b"".join((*chunks, last_block))


async def by_tar(source: Path, target: Path) -> None:
    async def chunks() -> AsyncIterator[bytes]:
        yield await packed(source)

    await unpack(target, chunks())


def running_tars() -> list[str]:
    children = Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()
    return [pid for pid in children if Path(f"/proc/{pid}/comm").read_text() == "tar\n"]


both_ways = pytest.mark.parametrize("copy", [by_tar, by_rsync])


async def archive(member: TarInfo, content: bytes = b"harm") -> AsyncIterator[bytes]:
    """An archive as a node sends it that was changed to do harm."""
    data = member.tobuf(tarfile.GNU_FORMAT) + content[: member.size].ljust(512, b"\0") + bytes(1024)
    written = ArchiveWriter()
    written.add(data)
    yield data + written.trailer()


@needs_root
@both_ways
async def test_all_kinds_of_files_and_attributes_are_kept(volumes: tuple[Path, Path], copy) -> None:
    source, target = volumes
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(source / "d/socket"))
    await copy(source, target)
    assert digest(source) == digest(target)
    kept = os.getxattr(target / "d/file", "system.posix_acl_access")
    assert struct.pack("<I", 77) in kept
    assert disk_usage(target) < MIB, "holes stay holes"


@needs_root
async def test_a_second_pass_copies_only_changes_and_removes_deleted_files(
    volumes: tuple[Path, Path],
) -> None:
    source, target = volumes
    (source / "large").write_bytes(os.urandom(3 * MIB))
    (target / "of an old copy").mkdir()
    assert await by_rsync(source, target) > 3 * MIB
    assert digest(source) == digest(target)
    (source / "linked").unlink()
    (source / "d/deep").rename(source / "moved")
    (source / "broken").unlink()
    (source / "broken").mkdir()
    os.removexattr(source / "d/file", "user.note")
    (source / "d/file").write_text("longer text")
    assert digest(source) != digest(target)
    assert await by_rsync(source, target) < MIB
    assert digest(source) == digest(target)


@needs_root
@pytest.mark.parametrize(
    ("change", "text"),
    [
        (lambda data: data[:-600], "incomplete"),
        (lambda data: data[:1000] + b"\1" + data[1001:], "damaged"),
        (lambda data: b"", "incomplete"),
        (lambda data: b"something else", "incomplete"),
    ],
)
async def test_damaged_data_is_rejected(
    tmp_path: Path, change: Callable[[bytes], bytes], text: str
) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    source.mkdir()
    target.mkdir()
    (source / "file").write_bytes(b"\0" * 5000)
    whole = await packed(source)

    async def chunks() -> AsyncIterator[bytes]:
        data = change(whole)
        for start in range(0, len(data), 700):
            yield data[start : start + 700]

    with pytest.raises(FailedPrecondition, match=text):
        await unpack(target, chunks())


@needs_root
def test_directories_are_exchanged(volumes: tuple[Path, Path]) -> None:
    source, target = volumes
    before = digest(source)
    exchange(source, target)
    assert digest(target) == before
    assert not list(source.iterdir())


@needs_root
async def test_an_archive_without_its_end_is_incomplete(tmp_path: Path) -> None:
    (tmp_path / "large").write_bytes(os.urandom(16 * MIB))

    def kill() -> None:  # as the kernel does if memory is short
        [tar] = running_tars()
        assert Path(f"/proc/{int(tar)}/oom_score_adj").read_text() == "1000\n"
        os.kill(int(tar), signal.SIGKILL)

    with pytest.raises(Unavailable, match=r"tar was killed on .* memory ran out"):
        await packed(tmp_path, is_quiet=False, meanwhile=kill)


@needs_root
async def test_an_archive_can_be_cancelled_at_any_time(tmp_path: Path) -> None:
    (tmp_path / "large").write_bytes(os.urandom(16 * MIB))
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.5):  # until tar waits for a reader
            await pack(tmp_path, lambda _: asyncio.sleep(60), is_quiet=True)
    assert not running_tars()


@needs_root
async def test_a_second_archive_does_not_write_through_a_link_of_the_first(tmp_path: Path) -> None:
    beside, target = tmp_path / "beside", tmp_path / "target"
    beside.mkdir()
    target.mkdir()
    link, file = TarInfo("./way"), TarInfo("./way/planted")
    link.type, link.linkname = SYMTYPE, str(beside)
    file.size = 4
    await unpack(target, archive(link))
    assert (target / "way").readlink() == beside
    with pytest.raises(FailedPrecondition, match="symbolic links"):
        await unpack(target, archive(file))
    assert not list(beside.iterdir())


@needs_root
@pytest.mark.parametrize("is_writable", [False, True])
def test_programs_see_nothing_of_the_host_but_its_programs(tmp_path: Path, is_writable) -> None:
    (tmp_path / "file").touch()
    script = (
        "find / -path /usr -prune -o -path /bin -prune -o -path '/lib*' -prune -o -print;"
        " for one in /volume/.. /usr /volume; do mkdir $one/made && echo made in $one; done"
    )
    with closed_host(tmp_path, is_writable=is_writable) as namespace:
        command = ("nsenter", f"--mount={path_of(namespace)}", "sh", "-c", script)
        done = subprocess.run(command, pass_fds=[namespace], capture_output=True, check=False)
    assert set(done.stdout.decode().splitlines()) == {
        *("/", "/dev", "/dev/null", "/etc", "/etc/ld.so.cache", "/volume", "/volume/file"),
        *["made in /volume"] * is_writable,
    }


@needs_root
def test_a_host_is_closed_while_a_starting_program_has_one_of_its_files(tmp_path, monkeypatch):
    """Until it runs, a program that another thread starts has a copy of each open descriptor."""
    with contextlib.ExitStack() as inherited:

        def write_and_keep_open(path: Path, content: bytes) -> None:
            inherited.enter_context(path.open("wb", buffering=0)).write(content)

        monkeypatch.setattr(Path, "write_bytes", write_and_keep_open)
        extras = Extras(files={"password": b"secret"})
        with closed_host(tmp_path, is_writable=False, extras=extras) as namespace:
            script = "cat /password; echo other >/password"
            command = ("nsenter", f"--mount={path_of(namespace)}", "sh", "-c", script)
            done = subprocess.run(command, pass_fds=[namespace], capture_output=True, check=False)
    assert done.stdout == b"secret"
    assert b"Read-only file system" in done.stderr


@needs_root
async def test_directories_can_swap_their_names_between_passes(tmp_path: Path) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    target.mkdir()
    for name in ("old", "new", "a", "b"):
        (source / name).mkdir(parents=True)
        (source / name / f"of {name}").touch()
    await by_rsync(source, target)
    exchange(source / "a", source / "b")
    remove_tree(source / "old")
    (source / "new").rename(source / "old")
    await by_rsync(source, target)
    assert digest(source) == digest(target)


@needs_root
async def test_rsync_finds_changes_within_a_second_and_by_content(volumes) -> None:
    source, target = volumes
    for text, mtime_ns, by_content in (("one", 1, False), ("two", 2, False), ("six", 2, True)):
        (source / "file").write_text(text)
        os.utime(source / "file", ns=(0, mtime_ns))
        await by_rsync(source, target, by_content=by_content)
        assert (target / "file").read_text() == text


@needs_root
async def test_nothing_outside_of_a_volume_is_packed_while_a_container_swaps_directories(
    tmp_path: Path,
) -> None:
    root, beside = tmp_path / "root", tmp_path / "beside"
    for directory, text in ((root / "directory", "of the volume"), (beside, "of the host")):
        (directory / "deep").mkdir(parents=True)
        (directory / "deep/file").write_text(text)
    (root / "link").symlink_to(beside)
    (root / "large").write_bytes(os.urandom(4 * MIB))
    swap = partial(exchange, root / "directory", root / "link")
    assert b"of the host" not in await packed(root, is_quiet=False, meanwhile=swap)


@needs_root
async def test_a_volume_can_be_read_while_a_container_swaps_directories(
    tmp_path: Path,
) -> None:
    (tmp_path / "directory").mkdir()
    (tmp_path / "link").symlink_to("/")
    has_ended = threading.Event()

    def swap() -> None:
        while not has_ended.is_set():
            exchange(tmp_path / "directory", tmp_path / "link")

    swapping = threading.Thread(target=swap)
    swapping.start()
    try:
        for _ in range(20):
            assert await packed(tmp_path, is_quiet=False)
            assert disk_usage(tmp_path) < MIB
    finally:
        has_ended.set()
        swapping.join()


@needs_root
async def test_a_filesystem_mounted_in_a_volume_is_an_error(volumes: tuple[Path, Path]) -> None:
    source, _ = volumes
    disk = source / "a disk"
    disk.mkdir()
    subprocess.run(("mount", "-t", "tmpfs", "disk", disk), check=True)
    try:
        with pytest.raises(FailedPrecondition, match=f"something is mounted at {disk}"):
            await packed(source)
    finally:
        subprocess.run(("umount", disk), check=True)


@needs_root
@both_ways
async def test_devices_that_give_access_to_the_host_are_not_copied(
    volumes: tuple[Path, Path], copy
) -> None:
    source, target = volumes
    os.mknod(source / "d/disk", stat.S_IFBLK | 0o666, os.makedev(8, 0))
    os.mknod(source / "d/memory", stat.S_IFCHR | 0o666, os.makedev(1, 1))
    await copy(source, target)
    assert sorted(one.name for one in (target / "d").iterdir()) == ["deep", "file"]
    assert (target / "null").is_char_device()
    assert digest(source) == digest(target)


@needs_root
def test_deeply_nested_directories_can_be_removed(tmp_path: Path) -> None:
    code = "import os\nfor _ in range(1100): os.mkdir('a'); os.chdir('a')"
    subprocess.run((sys.executable, "-c", code), cwd=tmp_path, check=True)
    disk_usage(tmp_path)
    remove_tree(tmp_path / "a")
    assert not list(tmp_path.iterdir())


@needs_root
def test_no_way_leads_up_from_a_closed_directory_even_right_after_it_is_opened(
    tmp_path: Path,
) -> None:
    for _ in range(200):
        with closed_directory(tmp_path) as directory:
            assert os.path.samestat(os.stat("..", dir_fd=directory), os.fstat(directory))
