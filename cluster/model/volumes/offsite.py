"""Defines what the cluster stores about off-site backups: their destination and snapshots.

The destination holds one restic repository for the cluster's backup and its images, and one for
each volume. `cluster.features.backups.leader.offsite` fills them.
"""

import hmac
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.model.ids import VOLUME_NAME, NodeId
from cluster.model.spec_struct import ObjectStruct, SpecStruct
from cluster.model.units import QUOTED_CHARACTERS, Timestamp
from cluster.model.volumes.volume import BackupSize, RestoreTest, RunStamp

SNAPSHOT_ID_CHARACTERS: Final = 8  # as restic shows them

CLUSTER: Final = ""
"""In place of a volume's name: the cluster's backup with the pushed images."""


class Destination(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A restic repository URL with its password and credentials, which never leave the nodes."""

    url: str = ""
    password: str = ""
    credentials: Mapping[str, str] = {}
    below: str = ""  # the path of one repository

    def __repr__(self) -> str:
        """Leave the secrets out."""
        return f"Destination(url={self.url!r})"

    def repository(self, name: str) -> Destination:
        """Return the repository of a volume, or that of `CLUSTER`.

        Raises:
            InvalidArgument: the name would lead to another place.
        """
        if name and not VOLUME_NAME.fullmatch(name):
            raise InvalidArgument(f"{name[:QUOTED_CHARACTERS]!r} is not a valid volume name")
        return replace(self, below=f"/volumes/{name}" if name else "/cluster")


class Saved(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The newest snapshot of a volume, and why the last attempt to save or fetch one failed.

    `before_shrinking` has the far larger snapshots that stay. Only `cluster.store.migrations` reads
    `shrunk_at` and `larger_bytes`. `is_dump` is None while the kind of the snapshot is not known.
    """

    at: Timestamp = Timestamp(0)
    size_bytes: int = 0
    error: str = ""
    lacks_room: bool = False  # that error is that the copy of a default volume does not fit
    is_dump: bool | None = None
    shrunk_at: Timestamp = Timestamp(0)
    larger_bytes: int = 0
    restore_test: RestoreTest | None = None  # the last one of a snapshot
    before_shrinking: tuple[BackupSize, ...] = ()
    stamp: RunStamp | None = None
    whole_at: Timestamp = Timestamp(0)  # the last run with its whole group, if later ones lack some
    newer_at: Timestamp = Timestamp(0)  # of a snapshot that a restored cluster has passed over


class Offsite(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A cluster's off-site settings; written by `cluster.features.backups.rules.offsite`.

    A line is a series of snapshots, identified by the time at which it began. `line` is when this
    cluster began to write to the destination, and 0 after a restore. A snapshot carries that time,
    or the later time at which its volume's data was replaced. `rules.offsite_retention` there says
    which are removed. `keep` has the schedule, such as {"daily": 7}. `older_nodes` is always empty:
    a leader of 0.7.0 gives the credentials to those workers, and chooses them itself if it is None.
    """

    destination: Destination
    key: str  # from which the passwords for nodes are derived
    line: Timestamp
    keep: Mapping[str, int]
    is_paused: bool = False
    saved: Mapping[str, Saved] = {}  # by volume
    older_nodes: tuple[NodeId, ...] | None = None

    def __repr__(self) -> str:
        """Leave the key out."""
        return f"Offsite({self.destination!r})"

    def for_node(self, name: str) -> Destination:
        """Return the repository of a volume with a password that opens no other repository."""
        password = hmac.new(self.key.encode(), name.encode(), "sha256").hexdigest()
        return replace(self.destination.repository(name), password=password)


class OffsiteSnapshot(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A snapshot of restic. Volumes that were frozen together have the same time."""

    id: str = ""
    at: Timestamp = Timestamp(0)
    line: Timestamp = Timestamp(0)
    cluster_id: str = ""
    is_dump: bool = False
