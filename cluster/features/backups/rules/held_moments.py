"""Names the moments whose backups stay whatever their age, as no later backup takes their place.

That is so if a volume has shrunk since (`shrinking`), if it has had a *setback* (`generations`), or
if later runs lack a volume of its *group*, the volumes that tasks need together. `retention` asks
here, for nodes and for the off-site destination.
"""

from collections.abc import Iterator, Sequence

from cluster.features.backups.rules.groups import BackupGroup, backups_of, group_of, is_current
from cluster.features.backups.rules.offsite import saved_of
from cluster.features.backups.rules.shrinking import before_shrinking, offsite_sizes, size_of
from cluster.locality.homes import homes_of
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import Setback, VolumeBackup
from cluster.store.state import ClusterState


def last_full(group: BackupGroup, backups: Sequence[VolumeBackup]) -> Iterator[Timestamp]:
    """Yield the moments among these current backups of a group after which a volume shrank."""
    for name in group.names:
        sizes = (size_of(backup) for backup in backups if backup.volume == name)
        yield from (size.at for size in before_shrinking(sizes))


def before_failures(
    state: ClusterState, group: BackupGroup, backups: Sequence[VolumeBackup]
) -> Timestamp | None:
    """Return the last run with all volumes of a group, if later current backups lack one."""
    # A volume that has failed since its data was replaced has only stale backups.
    homes = homes_of(state)
    reported = (backup for name in group.names for backup in backups_of(state, name))
    stale = [
        one for one in reported if not (one.is_extra or is_current(one, homes.get(one.volume)))
    ]
    whole_at = _last_whole_run([*backups, *stale])
    if whole_at is not None and any(backup.taken_at > whole_at for backup in backups):
        return whole_at
    return None


def is_held(state: ClusterState, backup: VolumeBackup) -> bool:
    """Whether a stale backup is from just before a setback, so that only a user removes it."""
    return any(map(backup.shows, before_setbacks(state, _with_group(state, backup.volume))))


def offsite(state: ClusterState, name: str) -> list[Timestamp]:
    """Return the held moments of a volume's snapshots; the last snapshot up to each one stays."""
    held = []
    for volume in _with_group(state, name):
        saved = saved_of(state, volume)
        held += [size.at for size in before_shrinking(offsite_sizes(saved))]
        held += [setback.last_snapshot_at for setback in _setbacks(state, volume)]
        held.append(saved.whole_at)
    return sorted(set(filter(None, held)))


def backup_before(state: ClusterState, name: str, setback: Setback) -> VolumeBackup | None:
    """Return a volume's last backup from before a setback, unless a user has removed it."""
    return next((one for one in backups_of(state, name) if one.shows(setback.last_backup_at)), None)


def _last_whole_run(backups: Sequence[VolumeBackup]) -> Timestamp | None:
    names = {backup.volume for backup in backups}
    moments = sorted({backup.taken_at for backup in backups}, reverse=True)
    whole = (at for at in moments if {one.volume for one in backups if one.shows(at)} == names)
    return next(whole, None)


def before_setbacks(state: ClusterState, names: Sequence[str]) -> Iterator[Timestamp]:
    """Yield the last run before each setback of these volumes, while a node has its backup."""
    for name in names:
        for setback in _setbacks(state, name):
            if backup_before(state, name, setback) is not None:
                yield setback.last_backup_at


def _setbacks(state: ClusterState, name: str) -> tuple[Setback, ...]:
    home = homes_of(state).get(name)
    return home.setbacks if home is not None else ()


def _with_group(state: ClusterState, name: str) -> tuple[str, ...]:
    group = group_of(state, name)
    return group.names if group is not None else (name,)
