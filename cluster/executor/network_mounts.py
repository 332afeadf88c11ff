"""Finds the directories of this host that are on network file systems.

A bind mount from there has the same data on every node that mounts the share, so it keeps no task
on one node.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

MOUNTS_FILE: Final = Path("/proc/self/mounts")
MOST: Final = 100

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


def network_mounts(table: str) -> tuple[str, ...]:
    """Return them from the text of `MOUNTS_FILE`.

    The root does not count, as each host without a disk has one of its own. Nor do the engine's
    volumes, which come and go with containers.
    """
    types = {}  # a later mount hides an earlier one
    for fields in (line.split(" ") for line in table.splitlines()):
        directory = re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), fields[1])
        types[directory] = fields[2]
    found = (one for one, kind in types.items() if kind in _NETWORK_TYPES and one != "/")
    return tuple(sorted(one for one in found if not _OF_ENGINE.search(one)))[:MOST]


def read_network_mounts() -> tuple[str, ...]:
    """Return those of this host."""
    return network_mounts(MOUNTS_FILE.read_bytes().decode(errors="replace"))
