"""Decides which earlier backups a new one may replace; `leader.freezes` asks for each volume.

A volume's *home* records the node with its data. A *generation* of the data lasts until it is
replaced, as by a restore. A backup replaces only those of its own generation.

A *setback* ends a generation without the cluster's doing: the volume's directory was made anew, or
its disk was put back to a snapshot. Each run leaves a growing number on that disk before it makes a
backup, which carries the number as its *stamp*. So a disk with a lower number than one of its
backups has gone back in time. No clock counts, and nothing that was put back with the disk, as the
state of a sole manager is. A backup without a stamp, or from before a move, proves nothing.
"""

from typing import Final

from msgspec.structs import replace

from cluster.errors import FailedPrecondition, Unavailable
from cluster.features.backups.rules.groups import (
    backed_up_names,
    backup_sets,
    backups_of,
    current_backups,
    group_of,
    last_backup_at,
)
from cluster.features.backups.rules.offsite import saved_of
from cluster.features.backups.rules.shrinking import shrinkage_after
from cluster.locality.homes import homes_of, set_home
from cluster.locality.restored import check_certain
from cluster.model.ids import NodeId
from cluster.model.volumes.volume import (
    FrozenVolume,
    RunStamp,
    Setback,
    VolumeBackup,
    VolumeHome,
)
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

_MAX_SETBACKS: Final = 5
"""How many are recorded for a volume; each keeps a backup."""

_RUN_NUMBERS: Final = 2**62
"""No stamp with a higher number can be decoded, whatever a node has reported."""


def check_replaced(state: ClusterState, name: str) -> None:
    """Check that the stale backups of a volume that asks for backups are not its only ones.

    Raises:
        FailedPrecondition: the volume has no undamaged backup of its present data.
    """
    is_good = (not kept.backups[0].is_damaged for kept in backup_sets(state, [name]))
    if name in backed_up_names(state) and not any(is_good):
        raise FailedPrecondition(
            f"volume {name} has no newer backup, so the stale ones are its last: run `stack backup"
            f" run {name}` first, or remove all with `stack backup rm {name}`"
        )


def accept(
    tx: Transaction, before: ClusterState, frozen: FrozenVolume, backup: VolumeBackup
) -> VolumeBackup:
    """Complete the record of a backup, and store the generation of its data in the home.

    `before` is the state from before the volume was frozen. Data that was never backed up begins a
    generation, and so does a setback. The record's stamp must reach the volume's disk before the
    backup is made.

    Raises:
        ClusterError: the data must not replace the backups.
    """
    name = backup.volume
    check_certain(tx.state, name)
    former = homes_of(before)[name]
    home = check_home(tx.state, name, former.node_id, former.generation)
    is_other_directory = home.mark not in ("", frozen.mark)
    if is_other_directory or has_gone_back(before, name, frozen):
        home = _after_setback(tx.state, backup, is_other_directory=is_other_directory)
    number = max(frozen.last_run, _last_stamped(before, name, frozen.mark)) + 1
    record = replace(
        backup,
        generation=home.generation or backup.taken_at,
        size_bytes=frozen.size_bytes,
        digest=frozen.digest,
        is_empty=frozen.is_empty,
        stamp=RunStamp(mark=frozen.mark, number=number % _RUN_NUMBERS),
    )
    shrinkage = shrinkage_after(tx.state, record) if home.generation else None
    home = replace(home, generation=record.generation, mark=frozen.mark, shrinkage=shrinkage)
    set_home(tx, name, replace(home, has_default_backups=_are_default(tx.state, name)))
    return record


def _are_default(state: ClusterState, name: str) -> bool:
    """Whether a volume's backups are by the default; an off-site run replaces none on nodes."""
    group = group_of(state, name)
    if group is None or (not group.backups and backups_of(state, name)):
        return homes_of(state)[name].has_default_backups
    return group.members[name].is_default


def has_gone_back(state: ClusterState, name: str, frozen: FrozenVolume) -> bool:
    """Whether the disk of a frozen volume is in an earlier state than at one of its backups."""
    if homes_of(state)[name].mark != frozen.mark:
        return False
    is_unchanged = any(one.digest == frozen.digest for one in current_backups(state, name)[-1:])
    return not is_unchanged and frozen.last_run < _last_stamped(state, name, frozen.mark)


def check_home(state: ClusterState, name: str, node_id: NodeId, generation: int) -> VolumeHome:
    """Return the home of a volume.

    Raises:
        Unavailable: it has data of another generation by now, or on another node.
    """
    home = homes_of(state).get(name)
    if home is None or (home.node_id, home.generation) != (node_id, generation):
        raise Unavailable(f"volume {name} was moved or replaced meanwhile")
    return home


def _last_stamped(state: ClusterState, name: str, mark: str) -> int:
    """Return the highest number among the backups that a directory's present data has got."""
    generation = homes_of(state)[name].generation
    stamps = [one.stamp for one in current_backups(state, name) if one.generation == generation]
    saved = saved_of(state, name)
    if 0 < generation <= saved.at:
        stamps.append(saved.stamp)
    return max((stamp.number for stamp in stamps if stamp and stamp.mark == mark), default=0)


def _after_setback(
    state: ClusterState, new: VolumeBackup, *, is_other_directory: bool
) -> VolumeHome:
    """Return the home of a volume without the history of its former data."""
    home = homes_of(state)[new.volume]
    if not home.generation:  # a user has removed that data
        return replace(home, origin=None)
    setback = Setback(
        at=new.taken_at,
        last_backup_at=last_backup_at(state, new.volume),
        last_snapshot_at=saved_of(state, new.volume).at,
        is_other_directory=is_other_directory,
    )
    setbacks = (*home.setbacks, setback)[-_MAX_SETBACKS:]
    return replace(home, generation=0, origin=None, restore_test=None, setbacks=setbacks)
