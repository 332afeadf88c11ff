"""Named volumes: what nodes report about them, and which node has the data of each.

A volume with the local driver exists on each node separately. `volume_mounts` says which tasks need
the data of one, and `cluster.locality.places` where they may run.

The home of a volume is the node that has its current data. A mirror is a local copy of a volume,
from which transfers and backups read while the containers run on.
"""

from collections.abc import Mapping
from typing import Annotated, Final, Literal

import msgspec

from cluster.model.ids import NodeId
from cluster.model.spec_struct import Labels, ObjectStruct, always
from cluster.model.units import Timestamp
from cluster.model.volumes.volume_failover import Failover
from cluster.model.volumes.volume_recovery import LeftVolume
from stack.engine_api.path_records import Content
from stack.engine_api.well_known import SCRATCH, VOLUME_LABEL

LOCAL_DRIVERS: Final = frozenset({"", "local"})


BLOCKWISE: Final = "2:"
"""Begins the digest of a backup of format 2, which stores its large files block by block."""

PAGED: Final = "3:"
"""Begins the digest of a backup of format 3; `BLOCKWISE` follows if that has large files."""

UNWRITTEN: Final = ("given", "empty")
"""The values of `content` for a volume that no container has written to."""

DUMP_FILE: Final = "dump"

LINK_PORT: Final = 2378
LISTEN: Final = "listen"
LINKED: Final = b"+"
"""The TCP port and the words of `cluster.features.volumes.node.direct_links`."""

MAX_PAUSE_S: Final = 30.0
MAX_PAUSE_WITHOUT_MIRROR_S: Final = 3600.0
MAX_PAUSE_HINT: Final = "allow more with --max-pause"

_Bytes = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
_Number = Annotated[int, msgspec.Meta(ge=0, le=2**62)]
_Time = Annotated[Timestamp, msgspec.Meta(ge=0, le=2**62)]


class NodeVolume(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A named volume of a node's engine. `options` contain no passwords.

    `writers` are the names of some plain containers that run with it and may write. `directory` is
    the directory of a project on this node that it has taken over in place.

    `databases` are the directories in it with the files of a database's server, "." for its top.
    `is_empty` says that it had no file a moment ago. Unlike `content`, every volume in the engine's
    own directory has these two, and they let nothing give a volume up.
    """

    name: str
    driver: str = "local"
    labels: Labels = {}
    options: Mapping[str, str] = {}
    created_at: Timestamp = Timestamp(0)
    writers: tuple[str, ...] = ()
    content: Content = ""
    directory: str = ""
    databases: tuple[str, ...] = ()
    is_empty: bool = False

    @property
    def has_own_data(self) -> bool:
        """Whether the data is in the engine's own directory, and so on this node only."""
        return is_own(self.driver, self.options) and self.labels.get(VOLUME_LABEL) != SCRATCH


class VolumeHold(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Keeps tasks from using a volume while its data is transferred; `reason` is for users.

    Tasks on `node_id` are stopped, which need not be the volume's home. With `is_new` the volume
    has no home unless the transfer succeeds.
    """

    id: str
    reason: str
    node_id: NodeId = NodeId("")
    is_new: bool = False

    @property
    def is_open(self) -> bool:
        """Whether the hold names no node, and so stops no tasks.

        Tasks that are bound to the volume and have a restart policy other than "none" may still be
        placed.
        """
        return not self.node_id


class RunStamp(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The number that a backup run has left on a node's disk, beside the directory with `mark`."""

    mark: Annotated[str, msgspec.Meta(max_length=64)]
    number: _Number


class BackupSize(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The size of a backup or a snapshot; it is 0 only if that has no files."""

    at: Timestamp
    size_bytes: int
    is_dump: bool = False


class Shrinkage(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """How a volume has shrunk lately; see `cluster.features.backups.rules.shrinking`."""

    to: BackupSize  # the first backup after the last time
    largest_bytes: int  # from which it has shrunk
    usual_bytes: int = 0  # from which it has shrunk more than once


class Setback(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A backup run has found data that does not descend from the volume's earlier backups."""

    at: Timestamp  # of that run
    last_backup_at: Timestamp  # of the former data on a node; 0 for none
    last_snapshot_at: Timestamp  # the same off-site
    is_other_directory: bool = False  # otherwise the same directory has gone back in time


class VolumeBackup(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A complete backup of a volume that a node keeps: the data from `same_since` to `taken_at`.

    The leader lets `taken_at` only grow, whatever its clock does. The volumes of one backup run get
    the same `taken_at`. `digest` is that of `pages` or `checksums` in `backups.node`.
    """

    volume: str
    id: str  # of the backup run that has made it
    generation: _Number = 0  # as in the volume's home at that time
    taken_at: _Time = Timestamp(0)
    same_since: _Time = Timestamp(0)
    source: str = ""  # the name of the node
    labels: Labels = {}  # of the volume
    size_bytes: _Bytes = 0
    digest: str = ""
    is_empty: bool = False
    is_dump: bool = False  # its only file is `DUMP_FILE`
    is_damaged: bool = False  # the next backup run takes nothing from it
    is_relayed: bool = False  # it came through the leader, as the nodes cannot reach each other
    stamp: RunStamp | None = None  # of the run that has made it
    is_extra: bool = False  # its node keeps it only while there is room
    lacks_keys: bool = False  # a Redis had newer data in its memory

    @property
    def is_blockwise(self) -> bool:
        """Whether it stores its large files block by block."""
        return self.digest.removeprefix(PAGED).startswith(BLOCKWISE)

    @property
    def is_paged(self) -> bool:
        """Whether it stores its names and small files in pages, which backups share."""
        return self.digest.startswith(PAGED)

    def shows(self, moment: int) -> bool:
        """Whether the volume had this data at a moment."""
        return self.same_since <= moment <= self.taken_at


class FrozenVolume(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """What a node has in the mirror of a volume; see `VolumeHome` and `VolumeBackup`."""

    mark: Annotated[str, msgspec.Meta(max_length=64)]
    digest: Annotated[str, msgspec.Meta(max_length=64)]
    size_bytes: _Bytes
    is_empty: bool
    # The number of the last `RunStamp`. A leader of 0.7.0 stamps no run unless it is sent.
    last_run: _Number = always(0)


class RestoreTest(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The last restore test of a volume.

    `at` and `error` describe the last test. The other members describe the last test that passed.
    """

    at: Timestamp = Timestamp(0)
    error: str = ""
    worked_at: Timestamp = Timestamp(0)
    taken_at: Timestamp = Timestamp(0)  # the moment of the backups that it has verified
    reached: Literal["checksums", "started", "healthy"] = "checksums"
    note: str = ""  # what it has not verified

    @property
    def summary(self) -> str:
        """What was verified, and what was not."""
        healthy = " and its service is healthy on a clone" if self.reached == "healthy" else ""
        return f"all checksums are right{healthy}{self.note and f'; {self.note}'}"


class HomeDoubt(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Marks a home that has come from a backup of the cluster; see `cluster.locality.restored`."""

    since: Timestamp = Timestamp(0)  # of the restore; older tasks are those of the backup
    is_fetched: bool = False  # from off-site since, as a user has asked: tasks start and run on


class BackupPause(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """For how long a backup has paused the containers of some volumes, and when that has ended."""

    node_id: NodeId
    at: Timestamp
    length_s: float
    volumes: tuple[str, ...] = ()
    timeouts: int = 0  # how many pauses in a row have reached `max_pause`, with this one


class ReplacedData(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A generation of a volume's data that was replaced `at` some time, after `used_ns` of use.

    Its backups after `kept_to` and up to `given_up_to` expire (`cluster.locality.replaced_data`).
    """

    generation: int
    at: Timestamp
    used_ns: int = 0
    kept_to: Timestamp = Timestamp(0)
    given_up_to: Timestamp = Timestamp(0)


class VolumeHome(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The node that has the data of a volume; volumes of that name on other nodes are not used.

    With `may_create` the volume may begin empty there, as a user has chosen the node.
    `former_nodes` are the nodes where the data was before. The members after that are written by
    `cluster.features.backups.leader.runs`, and `origin` by a recovery. `content` and `databases`
    are the node's last report, and outlive the node.
    """

    node_id: NodeId
    node_name: str  # for users, after the node was removed
    may_create: bool = False
    is_awaited: bool = False  # on no node: a restored cluster fetches it from off-site
    doubt: HomeDoubt | None = None
    hold: VolumeHold | None = None
    former_nodes: tuple[NodeId, ...] = msgspec.field(default=(), name="copies")
    generation: int = 0  # when this data was first backed up; differs for replaced data
    mark: str = ""  # distinguishes the volume's directory from a recreated directory
    origin: VolumeBackup | None = None  # the backup that the data was restored from
    keepers: tuple[NodeId, ...] = ()  # the nodes that backups were sent to
    backup_error: str = msgspec.field(default="", name="copy_error")  # of the last backup run
    lacks_room: bool = False  # that error is that its default backups do not fit
    unsaved_keys: str = ""  # why that run lacks data of a Redis, in a word of `unsaved_keys`
    # Why the failover has not happened, until the node is back.
    failover_error: str = msgspec.field(default="", name="recovery_error")
    move_error: str = ""  # why the volume has not left its drained node
    restore_test: RestoreTest | None = msgspec.field(default=None, name="proof")  # the last one
    content: Content = ""
    databases: tuple[str, ...] = ()
    backup_pause: BackupPause | None = None  # the last one, if it was long
    replaced: tuple[ReplacedData, ...] = ()
    shrinkage: Shrinkage | None = None
    setbacks: tuple[Setback, ...] = ()
    failover: Failover | None = None  # the last one
    old_copies: tuple[LeftVolume, ...] = ()  # see `cluster.locality.old_copies`
    has_default_backups: bool = False  # no file has asked for them, so they go with the volume
    has_vanished: bool = False  # the volume had files, and is gone from the node's engine

    def descends_from(self, backup: VolumeBackup) -> bool:
        """Whether the volume's present data descends from a backup."""
        if not backup.generation:
            return False
        if backup.generation == self.generation:
            return True
        origin = self.origin
        if origin is None:
            return False
        return backup.generation == origin.generation and backup.taken_at <= origin.taken_at


class AnonymousVolume(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A volume that keeps what the tasks of a slot have written at `target`; it has a home."""

    stack: str
    service: str  # its name
    slot: int
    target: str


class PathHome(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The node on which a service has the data of a writable bind mount.

    It outlives the service, as the data does. `is_used` says that a task has run there with the
    mount.
    """

    stack: str
    service: str  # its name
    path: str
    node_id: NodeId
    node_name: str  # for users, after the node was removed
    is_used: bool = False


class Measures(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The sizes of some volumes of a node, and the room that is left on its disk."""

    sizes: Mapping[str, _Bytes] = {}
    room_bytes: _Bytes = 0
    can_clone: bool = False  # a mirror of the volumes takes no room


class SaveOptions(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """How volumes are saved: `when` their containers are "paused", "stopped" or "running"."""

    when: str = "paused"
    is_mirrored: bool = True
    max_pause_s: float = 0.0  # 0 for the default

    @property
    def pause_s(self) -> float:
        """For how long containers may be paused."""
        default_s = MAX_PAUSE_S if self.is_mirrored else MAX_PAUSE_WITHOUT_MIRROR_S
        return (self.max_pause_s or default_s) if self.when == "paused" else 0.0


def is_own(driver: str, options: Mapping[str, str] | None) -> bool:
    """Whether a volume's data is in the engine's own directory.

    With a device (an NFS share, a directory of the host) the user decides what nodes share.
    """
    return driver in LOCAL_DRIVERS and not (options or {}).get("device")


class VolumeJob(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The progress of a job on a volume: its steps so far, and why it failed."""

    steps: tuple[str, ...] = ()
    error: str = ""
    is_done: bool = False
