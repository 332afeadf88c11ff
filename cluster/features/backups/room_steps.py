"""The steps that keep the copies of default volumes within the spare room of a disk.

A volume is a *default* one if no file gives it a policy. The *spare room* is what may be written
while a quarter of the disk stays free. `leader.default_room` sends the steps, and `node.free_space`
carries them out.
"""

from typing import Literal

from cluster.model.messages.node_step import NodeStep
from cluster.model.spec_struct import ObjectStruct
from cluster.model.volumes.default_room import Footprint
from cluster.model.volumes.volume import VolumeBackup

CopyKind = Literal["mirror", "upload", "backup", "test"]
"""The lasting mirror, the mirror for one off-site upload, a backup, or a download for its test."""


class MeasureFootprint(NodeStep, frozen=True, kw_only=True, tag="footprint"):
    """Returns the `Footprint` of a volume."""

    volume: str


class DescribeLive(NodeStep, frozen=True, kw_only=True, tag="describe live"):
    """Returns the `FrozenVolume` of a volume itself, without a digest, to show that it has data."""

    volume: str
    enough_bytes: int  # no more files are counted


class PlannedCopy(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A copy of a default volume that a node is to make or renew."""

    volume: str
    kind: CopyKind
    size: Footprint
    basis_bytes: int | None = None  # the size of the backup that it builds on
    displaces: bool = False  # it may take the room of much larger volumes, and of its own history


class CheckRoom(NodeStep, frozen=True, kw_only=True, tag="check room"):
    """Returns the `Footprint` that a copy would add, or raises `DiskFull`; nothing is removed."""

    copy: PlannedCopy
    beside: Footprint = Footprint()  # what the run adds to that disk before this copy


class HoldRoom(NodeStep, frozen=True, kw_only=True, tag="hold room"):
    """Makes room for a copy, and watches the disk until the request ends.

    If the spare room runs out, the transfer's steps on that volume fail with `DiskFull`.
    """

    copy: PlannedCopy
    transfer_id: str


class MeasureDispensable(NodeStep, frozen=True, kw_only=True, tag="measure dispensable"):
    """Returns how many bytes would give way to a restore, which reads the `staying` backups."""

    staying: tuple[VolumeBackup, ...] = ()
