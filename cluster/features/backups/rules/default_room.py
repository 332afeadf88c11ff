"""Decides which default backups may give way on a disk that fills, and words the lack of room.

A volume is a *default* one while no file gives it a policy, so a new policy protects the backups
that it already has. `leader.default_room` asks here, and `node.giving_way` removes the backups.

A backup is *dispensable* only while the volume itself has its data, on a node that is ready.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from cluster.errors import ClusterError, DiskFull
from cluster.features.backups.rules.generations import has_gone_back
from cluster.features.backups.rules.groups import (
    current_backups,
    group_of,
    has_default_policy,
)
from cluster.features.backups.rules.held_moments import is_held
from cluster.features.backups.rules.offsite import saved_of
from cluster.features.backups.rules.pins import pins_of_backup
from cluster.features.backups.rules.shrinking import before_shrinking, has_shrunk, size_of
from cluster.locality.exchanges import unfinished_volumes
from cluster.locality.homes import home_node, homes_of, set_home
from cluster.locality.restored import doubt_about
from cluster.model.nodes.node import Node
from cluster.model.volumes.backup_pin import BackupPin
from cluster.model.volumes.default_room import Footprint
from cluster.model.volumes.volume import FrozenVolume, VolumeBackup
from cluster.store.backup_pins import data_rollback_of
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

WAYS_OUT: Final = (
    "free disk space, or set a policy in the volume's x-stack: `backups: 1` may use the rest of the"
    " disk, and `backups: 0` ends its backups"
)

_NAMED_DISKS: Final = 2
"""The ways out must fit into the error that is stored."""


class NoSpareRoom(DiskFull):
    """The copies of a default volume do not fit; the text has the reasons and the ways out."""

    def __init__(self, refusals: Iterable[ClusterError]) -> None:
        reasons: list[str] = []
        for error in refusals:
            reasons += error.reasons if isinstance(error, NoSpareRoom) else [error.text]
        self.reasons: list[str] = list(dict.fromkeys(reasons))[:_NAMED_DISKS]
        rule = "backups without a policy leave a quarter of each disk free"
        super().__init__(f"{rule}: {'; '.join(self.reasons)}: {WAYS_OUT}")


def dispensable(state: ClusterState, node: Node) -> list[VolumeBackup]:
    """Return a node's dispensable backups: the largest volume first, and its oldest first."""
    names = sorted({backup.volume for backup in node.backups})
    of_volumes = filter(None, (dispensable_of(state, node, name) for name in names))
    by_size = sorted(of_volumes, key=lambda backups: -backups[-1].size_bytes)
    return [backup for backups in by_size for backup in backups]


def dispensable_of(state: ClusterState, node: Node, name: str) -> list[VolumeBackup]:
    """Return the dispensable backups of one volume on a node, the oldest first."""
    if not _has_its_data(state, name) or not _is_default(state, name):
        return []
    sizes = (size_of(backup) for backup in current_backups(state, name) if not backup.is_damaged)
    fuller = before_shrinking(sizes)
    home = homes_of(state)[name]
    own = (
        backup
        for backup in node.backups
        if backup.volume == name
        # That of a removed stack is a generation of its own, although the data is the same.
        if home.descends_from(backup) or _is_of_removed_stack(state, backup)
    )
    return [
        backup
        for backup in sorted(own, key=lambda backup: backup.taken_at)
        if not any(backup.shows(size.at) for size in fuller) and not is_held(state, backup)
        if all(_gives_way(state, pin, name) for pin in pins_of_backup(state, backup))
    ]


def is_replaceable(state: ClusterState, backup: VolumeBackup, live: FrozenVolume) -> bool:
    """Whether a volume that its node has just described as `live` still has a backup's data."""
    if homes_of(state)[backup.volume].mark not in ("", live.mark):
        return False
    present = replace(backup, size_bytes=live.size_bytes, is_empty=live.is_empty)
    return not has_shrunk(backup, present) and not has_gone_back(state, backup.volume, live)


def last_size(state: ClusterState, name: str) -> Footprint | None:
    """Return the size of a volume at its last backup; None if it has none, or a run has failed."""
    home = homes_of(state).get(name)
    backups = current_backups(state, name)
    if home is None or home.backup_error or saved_of(state, name).error or not backups:
        return None
    return Footprint(size_bytes=backups[-1].size_bytes)


def note_room(tx: Transaction, unfit: Mapping[str, NoSpareRoom], fitted: Iterable[str]) -> None:
    """Store which default volumes a run has left out for lack of room, and which have some now."""
    errors = dict.fromkeys(fitted, "")
    errors |= {name: error.text for name, error in unfit.items()}
    for name, error in errors.items():
        home = homes_of(tx.state).get(name)
        if home is not None and (home.backup_error, home.lacks_room) != (error, name in unfit):
            set_home(tx, name, replace(home, backup_error=error, lacks_room=name in unfit))


def total_of(sizes: Iterable[Footprint]) -> Footprint:
    """Return what some files take together."""
    total = Footprint()
    for size in sizes:
        total = total.plus(size)
    return total


def _has_its_data(state: ClusterState, name: str) -> bool:
    home = homes_of(state).get(name)
    node = home_node(state, name)
    if home is None or node is None or node.status.state != "ready" or not node.has_volume(name):
        return False
    is_changing = home.hold is not None or name in unfinished_volumes(state)
    return not (is_changing or home.has_vanished or doubt_about(state, name))


def _is_default(state: ClusterState, name: str) -> bool:
    """Whether a volume has the default policy, or has had it until its service was removed."""
    if group_of(state, name) is None:
        return homes_of(state)[name].has_default_backups
    return has_default_policy(state, name)


def _is_of_removed_stack(state: ClusterState, backup: VolumeBackup) -> bool:
    is_of_present_data = 0 < homes_of(state)[backup.volume].generation < backup.taken_at
    pins = pins_of_backup(state, backup)
    return is_of_present_data and any(pin.is_of_resting_data for pin in pins)


def _gives_way(state: ClusterState, pin: BackupPin, name: str) -> bool:
    """Whether only the default has asked for a pin, and no rollback is about to read it."""
    if pin.is_of_resting_data and name not in pin.optional:
        return False
    is_of_release = pin.occasion in ("deploy", "retry")
    return is_of_release and data_rollback_of(state, pin.stack) is None
