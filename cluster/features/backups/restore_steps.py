"""The steps that prepare a restore, and that back up the data which it has replaced.

`node.disk_room`, `node.images` and `node.resting_data` carry them out. Data *rests* while no
container uses it.
"""

from cluster.features.volumes.steps import TransferStep
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.messages.node_step import NodeStep
from cluster.model.spec_struct import ObjectStruct
from cluster.model.volumes.volume import VolumeBackup


class FetchImage(NodeStep, frozen=True, kw_only=True, tag="fetch image"):
    """Makes sure that a task with this image and pull policy can be created."""

    image: str
    pull_policy: str = ""
    auth: RegistryAuth | None = None


class VolumeRoom(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The disk on which a volume is, or would be, and what the volume takes of it."""

    disk: int = 0  # equal for the volumes of a node that share a disk
    has_backups: bool = True  # the node keeps its backups on this disk
    room_bytes: int = 0  # what new data may take
    reserve_bytes: int = 0  # what is free beyond that
    data_bytes: int = 0
    copies_bytes: int = 0  # of the mirrors and staging directories, which a restore gives up
    can_clone: bool = False  # a copy within the disk takes no room
    is_exact: bool = False  # false if data may take less than its size, as with compression


class MeasureRoom(NodeStep, frozen=True, kw_only=True, tag="measure room"):
    """Returns the `VolumeRoom` of a volume, which need not exist."""

    volume: str
    ample_bytes: int | None = None  # with so much room, no files are counted


class MeasureRestored(NodeStep, frozen=True, kw_only=True, tag="measure restored"):
    """Returns how many bytes a restore of a backup writes; blocks of zeros may be left out."""

    record: VolumeBackup


class LendResting(TransferStep, frozen=True, kw_only=True, tag="lend resting"):
    """Lets the unused volume `source` stand in for a mirror of `volume`, until the request ends."""

    source: str
