"""The messages with which a node asks the leader which of its default backups may give way."""

from typing import Annotated

import msgspec

from cluster.model.spec_struct import ObjectStruct
from cluster.model.volumes.volume import VolumeBackup

_Bytes = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]


class Footprint(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """What some files take of a disk."""

    size_bytes: _Bytes = 0
    inodes: _Bytes = 0

    def plus(self, other: Footprint) -> Footprint:
        """Return what both take together."""
        size_bytes = self.size_bytes + other.size_bytes
        return Footprint(size_bytes=size_bytes, inodes=self.inodes + other.inodes)


class DispensableQuestion(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Asks for the default backups of the calling node that the cluster can do without.

    With `volume`, the node is about to remove those of that volume, and the leader first makes sure
    that the volume's data is there. The answer is then good only for a moment.
    """

    volume: str = ""


class DispensableAnswer(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """Those backups, the largest volume first, and of each volume the oldest first."""

    backups: tuple[VolumeBackup, ...] = ()
