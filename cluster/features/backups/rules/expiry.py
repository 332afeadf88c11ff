"""Decides when stale backups are removed; `leader.removals` does that.

A backup is *stale* if no run renews it. It expires only if a restore or a load has given up its
*generation* of the data (`cluster.locality.replaced_data`), or if it is *extra* (`extras`).
Default backups also go with their data (`discards`). All others stay until a user removes them.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from cluster.features.backups.rules.discards import is_unwanted
from cluster.features.backups.rules.groups import (
    backup_sets,
    backups_of,
    group_of,
    removable_backups,
)
from cluster.features.backups.rules.held_moments import is_held
from cluster.features.backups.rules.thinning import DAY_NS
from cluster.locality.exchanges import unfinished_volumes
from cluster.locality.homes import homes_of
from cluster.locality.restored import doubt_about
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp, after
from cluster.model.volumes.volume import ReplacedData, VolumeBackup
from cluster.store.state import ClusterState

STALE_DAYS: Final = 7
"""A wrong restore may show only after a weekend, or after a week's holiday."""

MAX_GENERATIONS: Final = 5
"""Repeated rollbacks must not fill a disk. So beyond this many, the briefest generations go."""

LASTING_NS: Final = DAY_NS
"""Data that was in use for so long never goes early, so rollbacks cannot push out history."""


def expired_backups(state: ClusterState, now: Timestamp) -> Iterator[tuple[Node, VolumeBackup]]:
    """Yield the stale backups that are to be removed now, on the nodes that are ready."""
    stale = defaultdict[str, list[tuple[Node, VolumeBackup]]](list)
    for node, backup in removable_backups(state):
        stale[backup.volume].append((node, backup))
    for name, found in stale.items():
        if doubt_about(state, name) or name in unfinished_volumes(state):
            continue
        crowded_out = _crowded_out(state, [backup for _, backup in found])
        for node, backup in found:
            is_due = record_of(state, backup) in crowded_out or _is_over(state, backup, now)
            if (is_due or is_unwanted(state, backup)) and node.status.state == "ready":
                yield node, backup


def record_of(state: ClusterState, backup: VolumeBackup) -> ReplacedData | None:
    """Return the record by which a stale backup was given up; None if nobody has chosen that."""
    home = homes_of(state).get(backup.volume)
    if home is None or not backup.generation:
        return None
    for record in home.replaced:
        is_within = record.kept_to < backup.taken_at <= record.given_up_to
        if record.generation == backup.generation and is_within and not is_held(state, backup):
            return record
    return None


def expiry_of(state: ClusterState, backup: VolumeBackup) -> Timestamp | None:
    """Return from when a stale backup may be removed; None if only a user removes it."""
    if backup.is_extra and not is_held(state, backup):
        return after(backup.taken_at, DAY_NS)
    record = record_of(state, backup)
    return kept_until(state, backup.volume, record) if record is not None else None


def kept_until(state: ClusterState, name: str, record: ReplacedData) -> Timestamp:
    """Return until when the backups and snapshots of a volume's replaced data stay."""
    group = group_of(state, name)
    days = max(STALE_DAYS, group.keep_days if group is not None else 0)
    return after(record.at, days * DAY_NS)


def _crowded_out(state: ClusterState, stale: Sequence[VolumeBackup]) -> list[ReplacedData]:
    """Return the generations of one volume that go early; never those of its last restore."""
    records = set(filter(None, (record_of(state, backup) for backup in stale)))
    last_at = max((record.at for record in records), default=0)
    ranked = sorted(records, key=lambda one: (one.at != last_at, -one.used_ns, -one.generation))
    return [record for record in ranked[MAX_GENERATIONS:] if record.used_ns < LASTING_NS]


def _is_over(state: ClusterState, backup: VolumeBackup, now: Timestamp) -> bool:
    """Whether the time of a stale backup is over, and a good one takes its place."""
    until = expiry_of(state, backup)
    if until is None or now < until:
        return False
    name = backup.volume
    if backup.is_extra:
        return any(not (one.is_extra or one.is_damaged) for one in backups_of(state, name))
    home = homes_of(state)[name]
    if home.restore_test is not None and home.restore_test.error:
        return False
    ready = (kept for kept in backup_sets(state, [name]) if kept.node.status.state == "ready")
    return any(
        kept.backups[0].generation == home.generation and not kept.is_damaged for kept in ready
    )
