"""Gives a lab's host a disk of its own for the engine's data and the state of stackd.

The disk is a sparse file in the host's directory. The host mounts it when it boots (see `lab_boot`), in
its own mount namespace: the mount and its loop device end with the host, however that ends.
"""

import errno
import fcntl
import os
import shutil
import struct
import time
from pathlib import Path
from typing import Literal

from tools.lab.host import END_LIMIT_S, Host, LabError, run, running

FileSystem = Literal["ext4", "xfs"]
FILE_SYSTEMS: tuple[FileSystem, ...] = ("ext4", "xfs")

_MAKE = {
    "ext4": ("mkfs.ext4", "-q", "-m", "0", "-b", "4096", "-E", "lazy_journal_init=1"),
    "xfs": ("mkfs.xfs", "-q", "-m", "reflink=1"),  # 300 MiB or more
}
_BLOCK_BYTES = 4096
_SHUT_DOWN = 0x8004587D  # FS_IOC_SHUTDOWN
_WITHOUT_FLUSH = struct.pack("=I", 2)

# $1 is the host's directory.
_ONTO_DISK = """
mkdir -p "$1/disk" "$1/data"; mkdir -p -m 700 "$1/stackd"
mount -o loop "$1/disk.img" "$1/disk"
cp -a "$1/data" "$1/stackd" "$1/disk"
umount "$1/disk"
find "$1/data" "$1/stackd" -mindepth 1 -delete
"""
_OFF_DISK = """
mount -o loop "$1/disk.img" "$1/disk"
cp -a "$1/disk/data" "$1/disk/stackd" "$1"
umount "$1/disk"
"""


def has_disk(host: Host) -> bool:
    """Whether a host has a disk of its own."""
    return _image(host).exists()


def make_disk(host: Host, size_bytes: int, file_system: FileSystem) -> None:
    """Make the disk of a host that is off, and move onto it what the host has."""
    host.directory.mkdir(parents=True, exist_ok=True)
    with _image(host).open("xb") as image:
        image.truncate(size_bytes)
    try:
        run(*_MAKE[file_system], str(_image(host)))
        _with_own_mounts(host, _ONTO_DISK)
    except LabError:
        _image(host).unlink()
        raise


def remove_disk(host: Host) -> None:
    """Move the files of a host that is off back to the machine's disk."""
    if has_disk(host):
        _with_own_mounts(host, _OFF_DISK)
        _image(host).unlink()


def wait_until_released(host: Host) -> None:
    """Wait until the kernel has let go of the disk of a host that is off."""
    deadline = time.monotonic() + END_LIMIT_S
    while has_disk(host):
        devices = run("losetup", "-j", str(_image(host))).stdout.strip()
        if not devices:
            return
        if time.monotonic() > deadline:
            raise LabError(f"{host.name}: its disk is still in use: {devices}")
        time.sleep(0.02)


def cache_once(host: Host) -> None:
    """Keep the machine from caching the disk of a host that is on, as the host caches its files."""
    devices = run("losetup", "--noheadings", "--output", "NAME", "-j", str(_image(host)))
    run("losetup", "--direct-io=on", devices.stdout.strip())


def free_bytes(host: Host) -> int:
    """The room on the disk of a host that is on."""
    disk = os.statvfs(_mounted(host))
    return disk.f_bavail * disk.f_frsize


def fill(host: Host, leave_bytes: int) -> None:
    """Take the room on the disk of a host that is on, but for `leave_bytes`."""
    filler = os.open(_mounted(host) / "filler", os.O_WRONLY | os.O_CREAT)
    try:
        step = 1 << 40
        while step >= _BLOCK_BYTES:
            spare = free_bytes(host) - leave_bytes
            if spare <= 0:
                break
            step = min(step, max(spare, _BLOCK_BYTES))
            try:
                os.posix_fallocate(filler, os.fstat(filler).st_size, step)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                step //= 2
    finally:
        os.close(filler)


def fill_inodes(host: Host, leave: int) -> None:
    """Take the inodes of the ext4 disk of a host that is on, but for `leave`."""
    fillers = _mounted(host) / "fillers"
    fillers.mkdir(exist_ok=True)
    (_mounted(host) / "filler").touch()  # `fill` needs an inode
    number = sum(1 for _ in fillers.iterdir())
    try:
        while os.statvfs(fillers).f_favail > leave:
            os.mknod(fillers / str(number))
            number += 1
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise


def free(host: Host) -> None:
    """Give back what `fill` and `fill_inodes` took."""
    shutil.rmtree(_mounted(host) / "fillers", ignore_errors=True)
    filler = _mounted(host) / "filler"
    if filler.exists():
        os.truncate(filler, 0)  # XFS frees the blocks of a removed file later
        filler.unlink()


def drop_unsynced(host: Host) -> None:
    """Let the disk take no more writes; what is only in memory is lost."""
    disk = os.open(_mounted(host), os.O_RDONLY)
    try:
        fcntl.ioctl(disk, _SHUT_DOWN, _WITHOUT_FLUSH)
    finally:
        os.close(disk)


def seen_from_outside(host: Host, path: Path) -> Path:
    """Where the machine finds a path of a host that is on."""
    if not (pid := running(host, "init")):
        raise LabError(f"{host.name} is not powered on")
    return Path(f"/proc/{pid}/root") / path.relative_to("/")


def _mounted(host: Host) -> Path:
    if not has_disk(host):
        raise LabError(f"{host.name} has the machine's disk; call give_disk first")
    return seen_from_outside(host, host.directory / "disk")


def _with_own_mounts(host: Host, script: str) -> None:
    run("unshare", "--mount", "sh", "-ec", script, "sh", str(host.directory))
    wait_until_released(host)


def _image(host: Host) -> Path:
    return host.directory / "disk.img"
