"""Decides whether a restore fits on a disk, and whether backups fit afterwards.

`leader.restore_room` measures the disks. A restore may take the room of its volumes' *mirrors*, the
local snapshots that backups read. It is refused only if it is sure to fail, and gets a warning if
it may.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from cluster.errors import DiskFull
from cluster.features.backups.restore_steps import VolumeRoom
from cluster.features.backups.rules.groups import group_of
from cluster.features.backups.rules.restore_plan import AtDestination, OnNode, RestorePart
from cluster.model.nodes.node import Node
from cluster.store.state import ClusterState
from stack.engine_api.wording import format_size

_AMPLE_COPIES: Final = 3
"""The restored data and its two mirrors."""


class Need(NamedTuple):
    """The data that one volume gets, and the volume's disk."""

    part: RestorePart
    room: VolumeRoom
    size_bytes: int

    @property
    def is_cloned(self) -> bool:
        """Whether the data shares the blocks of a backup on the same disk."""
        source = self.part.source
        if not isinstance(source, OnNode) or source.backup.volume != self.part.volume:
            return False
        is_beside = source.keeper.id == self.part.node.id and self.room.has_backups
        return is_beside and self.room.can_clone

    @property
    def likely_bytes(self) -> int:
        """The room that it takes. A dump makes a database of about the present size."""
        staged_bytes = 0 if self.is_cloned else self.size_bytes
        return staged_bytes + (self.room.data_bytes if self.part.is_dump else 0)


class DiskNeeds(NamedTuple):
    """The needs of a restore on one disk."""

    node: Node
    needs: Sequence[Need]

    @property
    def room(self) -> VolumeRoom:
        """The disk, as measured for the first volume."""
        return self.needs[0].room

    @property
    def likely_bytes(self) -> int:
        """The room that all volumes take."""
        return sum(need.likely_bytes for need in self.needs)

    @property
    def copies_bytes(self) -> int:
        """The room that the volumes' mirrors give up."""
        return sum(need.room.copies_bytes for need in self.needs)

    @property
    def names(self) -> str:
        """The volumes, for users."""
        return ", ".join(need.part.volume for need in self.needs)


def size_of(state: ClusterState, part: RestorePart) -> int:
    """Return the size of what is copied. Of off-site snapshots, only the newest one's is known."""
    source = part.source
    if isinstance(source, OnNode):
        return source.backup.size_bytes
    offsite = state.cluster.offsite if state.cluster is not None else None
    if isinstance(source, AtDestination) and offsite is not None and source.volume in offsite.saved:
        return offsite.saved[source.volume].size_bytes
    return 0


def ample_bytes(state: ClusterState, parts: Sequence[RestorePart]) -> int | None:
    """Return the room with which nothing has to give way; None if dumps make that unknown."""
    if any(part.is_dump for part in parts):
        return None
    return _AMPLE_COPIES * sum(size_of(state, part) for part in parts)


def about_lack(disk: DiskNeeds, usable_bytes: int, least_bytes: int) -> str:
    """Warn that a restore may not fit; it is known to write `least_bytes`.

    Raises:
        DiskFull: they exceed even the disk's reserve, which a quick transfer can use.
    """
    lack = (
        f"{format_size(disk.likely_bytes)} on {disk.node.shown_name} beside the present data, and"
        f" the disk has room for {format_size(usable_bytes)}"
    )
    if disk.room.is_exact and least_bytes > usable_bytes + disk.room.reserve_bytes:
        raise DiskFull(
            f"restoring {disk.names} needs {lack}, so nothing was changed",
            "free disk space there (`stack volume ls` also lists data that was set aside)",
        )
    return f"The restore may fail, as {disk.names} may need {lack}."


def mirrors_bytes(state: ClusterState, name: str, room: VolumeRoom, size_bytes: int) -> int:
    """Return the room that backups need beside a volume of this size.

    Backups on nodes and off-site backups have a mirror each. A dump is written in its place. The
    mirrors of a default volume claim no room: they are made only where some is spare.
    """
    group = group_of(state, name)
    if group is None or group.members[name].is_default:
        return 0
    if room.can_clone and name not in group.dumps:
        return 0
    if name in group.dumps:
        kept = (one for node in state.nodes.find("copy", name) for one in node.backups)
        dumps = (one.size_bytes for one in kept if one.volume == name and one.is_dump)
        size_bytes = max(dumps, default=0)
    has_offsite = state.cluster is not None and state.cluster.offsite is not None
    return 2 * size_bytes if group.backups and has_offsite else size_bytes


def about_crowding(disk: DiskNeeds) -> str:
    """Say that the former data cannot stay where it is."""
    return (
        f"The disk of {disk.node.shown_name} is too small for backups of {disk.names} beside the"
        " former data, so that becomes a backup itself, if a node has room for it."
    )
