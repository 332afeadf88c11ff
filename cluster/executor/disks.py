"""Measures the free space on this node's disks, and lists its mounts of network file systems.

The reserve is the bytes and inodes that must stay free (`cluster.model.volumes.room`). A node
reports a disk with less of either as nearly full, and `task_images` pulls only while the reserve is
left.
"""

import asyncio
import os
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from cluster.model.images.image_origin import CONTAINERD_STORE
from cluster.model.volumes.room import reserve_bytes, reserve_inodes
from stack.engine_api.wording import format_size

RELIEF: Final = 1.25
"""A disk that was nearly full stays so until this many reserves are free."""

BYTES_PER_INODE: Final = 16 << 10
"""Converts an allowance of bytes into one of inodes, by the default ratio of ext4."""

WATCH_INTERVAL_S: Final = 0.05
_HOSTS_CONTAINERD: Final = "/run/containerd/containerd.sock"
_CONTAINERD_ROOT: Final = "/var/lib/containerd"

MOUNTS_FILE: Final = Path("/proc/self/mounts")
MOST_MOUNTS: Final = 100

_NETWORK_TYPES: Final = frozenset(
    {
        "nfs",
        "nfs4",
        "cifs",
        "smb3",
        "ceph",
        "glusterfs",
        "lustre",
        "beegfs",
        "gpfs",
        "gfs2",
        "ocfs2",
    }
    | {f"fuse.{one}" for one in ("glusterfs", "ceph-fuse", "juicefs", "mfs", "seaweedfs")}
    | {f"fuse.{one}" for one in ("sshfs", "s3fs", "rclone", "gcsfuse")}
)
_OF_ENGINE: Final = re.compile(r"/volumes/[^/]+/_data$")


class Disk(NamedTuple):
    """The disk of a directory at one moment.

    `total_bytes` is what is used or free, without the blocks that only root may take. All numbers
    of inodes are 0 on a file system that has no limit for them, such as Btrfs.
    """

    directory: str
    free_bytes: int
    reserve_bytes: int
    total_bytes: int = 0
    free_inodes: int = 0
    reserve_inodes: int = 0
    total_inodes: int = 0

    @property
    def bytes_share(self) -> float:
        """The used share of the bytes, from 0 to 1, as ``df`` computes it."""
        return 1 - self.free_bytes / self.total_bytes if self.total_bytes else 0.0

    @property
    def inodes_share(self) -> float:
        """The used share of the inodes, from 0 to 1, as ``df -i`` computes it."""
        return 1 - self.free_inodes / self.total_inodes if self.total_inodes else 0.0

    @property
    def used_share(self) -> float:
        """The greater of the used shares of bytes and inodes."""
        return max(self.bytes_share, self.inodes_share)

    @property
    def lacks_inodes(self) -> bool:
        """Whether fewer inodes are free than their reserve."""
        return self.free_inodes < self.reserve_inodes

    def has_less_than(self, *, reserves: float) -> bool:
        """Whether fewer bytes or fewer inodes are free than so many times their reserve."""
        lacks_bytes = self.free_bytes < self.reserve_bytes * reserves
        return lacks_bytes or self.free_inodes < self.reserve_inodes * reserves

    def __str__(self) -> str:
        text = (
            f"the disk of {self.directory} has {format_size(self.free_bytes)} free, of which "
            f"{format_size(self.reserve_bytes)} must stay free"
        )
        if self.total_inodes:
            text += f", and {self.free_inodes} free inodes, of which {self.reserve_inodes} must"
        return text


def engine_directories(info: Mapping[str, Any]) -> tuple[str, ...]:
    """Return where an engine keeps its data, from its ``/info``.

    With containerd's image store and the host's containerd, images lie in containerd's directory.
    """
    found = [str(info["DockerRootDir"])] if info.get("DockerRootDir") else []
    has_store = any(value == CONTAINERD_STORE for _, value in info.get("DriverStatus") or ())
    if has_store and (info.get("Containerd") or {}).get("Address") == _HOSTS_CONTAINERD:
        found.append(_CONTAINERD_ROOT)
    return tuple(found)


def measure(directories: Iterable[str]) -> list[Disk]:
    """Measure the disks of some directories, each once and named by its first directory; blocks."""
    found: dict[int, Disk] = {}
    for directory in directories:
        try:
            disk = os.statvfs(directory)
            device = Path(directory).stat().st_dev
        except OSError:  # it is not on this host, as in a container
            continue
        if disk.f_blocks and device not in found:  # some file systems do not say
            found[device] = Disk(
                directory,
                free_bytes=disk.f_bavail * disk.f_frsize,
                reserve_bytes=reserve_bytes(disk.f_blocks * disk.f_frsize),
                total_bytes=(disk.f_blocks - disk.f_bfree + disk.f_bavail) * disk.f_frsize,
                free_inodes=disk.f_favail if disk.f_files else 0,
                reserve_inodes=reserve_inodes(disk.f_files),
                total_inodes=disk.f_files,
            )
    return list(found.values())


def nearly_full(disks: Iterable[Disk], reported: Collection[str] = ()) -> list[Disk]:
    """Return the disks that have fewer free bytes or inodes than their reserve.

    A disk already `reported` as full needs `RELIEF` times as much. That keeps its state from
    flapping, as each change is a write to the managers' log.
    """
    return [
        disk
        for disk in disks
        if disk.has_less_than(reserves=RELIEF if disk.directory in reported else 1)
    ]


async def wait_full(before: Sequence[Disk], *, slack_bytes: int) -> Disk:
    """Wait until a disk is down to its reserve, and return it as it was `before`.

    A disk counts only once it has lost more than `slack_bytes` since `before`, or more inodes than
    correspond to these.
    """
    known = {disk.directory: disk for disk in before}
    while True:
        await asyncio.sleep(WATCH_INTERVAL_S)
        for disk in nearly_full(await asyncio.to_thread(measure, known)):
            former = known[disk.directory]
            lost_bytes = former.free_bytes - disk.free_bytes
            lost_inodes = former.free_inodes - disk.free_inodes
            if max(lost_bytes, lost_inodes * BYTES_PER_INODE) > slack_bytes:
                return former


def network_mounts(table: str) -> tuple[str, ...]:
    """Return the directories on network file systems, from the text of `MOUNTS_FILE`.

    A bind mount from there has the same data on every node with the share, so it pins no task.

    ``/`` does not count, as each diskless host has its own root file system. Nor do the engine's
    volumes, which come and go with containers.
    """
    types = {}  # a later mount hides an earlier one
    for line in table.splitlines():
        _, escaped, kind, *_ = line.split(" ")
        directory = re.sub(r"\\([0-7]{3})", lambda octal: chr(int(octal[1], 8)), escaped)
        types[directory] = kind
    found = (one for one, kind in types.items() if kind in _NETWORK_TYPES and one != "/")
    return tuple(sorted(one for one in found if not _OF_ENGINE.search(one)))[:MOST_MOUNTS]


def read_network_mounts() -> tuple[str, ...]:
    """Return this host's directories on network file systems."""
    return network_mounts(MOUNTS_FILE.read_bytes().decode(errors="replace"))
