"""Decides when the extra backups on a node give way, and in which order.

An *extra* backup is kept only while there is room (`retention`). Its node removes it without asking
the leader, so that a growing volume gets the room even while the cluster has no leader.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Final

from cluster.model.stack import stack_of
from cluster.model.volumes.volume import VolumeBackup

MAX_EXTRAS_ON_NODE: Final = 600
"""Each report of a node writes the records of all its backups to the managers' log."""

MAX_OF_VOLUME: Final = 90
"""Managers ignore what a node has beyond a hundred backups of a volume, even a pinned one."""


def giving_way(backups: Sequence[VolumeBackup]) -> list[list[VolumeBackup]]:
    """Return the extra ones among a node's backups run by run, in the order in which they go.

    The stack with the most runs loses its oldest first, so the moments that are left stay whole.
    The node's last intact backup of a volume stays, as a user may have removed the rest.
    """
    ordered = sorted(backups, key=lambda backup: backup.taken_at)
    last = {backup.volume: backup.id for backup in ordered if not backup.is_damaged}
    runs = defaultdict[tuple[str, int], list[VolumeBackup]](list)
    for backup in reversed(ordered):
        if backup.is_extra and backup.id != last.get(backup.volume):
            runs[stack_of(backup.labels), backup.taken_at].append(backup)
    counts = Counter[str]()
    places = {}
    for stack, at in runs:
        counts[stack] += 1
        places[stack, at] = (-counts[stack], at)
    return [runs[key] for key in sorted(runs, key=places.__getitem__)]


def too_many(backups: Sequence[VolumeBackup]) -> list[VolumeBackup]:
    """Return the extra backups that go however much room a node has."""
    runs = giving_way(backups)
    extras = sum(map(len, runs))
    counts = Counter(backup.volume for backup in backups)
    going: list[VolumeBackup] = []
    for run in runs:
        is_crowded = any(counts[backup.volume] > MAX_OF_VOLUME for backup in run)
        if is_crowded or extras - len(going) > MAX_EXTRAS_ON_NODE:
            going += run
            counts.subtract(backup.volume for backup in run)
    return going
