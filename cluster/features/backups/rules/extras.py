"""Chooses the extra backups, which nodes keep beyond those of `retention` while they have room.

They are all listed as "recent", and show:

- the last three runs, and one for each ten minutes, within an hour;
- one run for each hour, within a day;
- a run of which another volume keeps its backup, within `keep_days`.

The times count back from the last run. A *group* is the volumes that tasks need on one node, and
its *peers* share its runs (`stack_runs`). They all choose the same moments. The leader marks these
backups, and `extra_room` says when a node gives them up.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple

from cluster.features.backups.rules import retention
from cluster.features.backups.rules.groups import BackupGroup, current_backups, volumes_in
from cluster.features.backups.rules.stack_runs import last_whole_run, peers_of
from cluster.features.backups.rules.thinning import DAY_NS, HOUR_NS, RECENT_NS, thin_out
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.volumes.volume import VolumeBackup
from cluster.store.state import ClusterState

LAST_RUNS: Final = 3
"""With the newest. Most mistakes are noticed within minutes, and then cost only one interval."""

MadeByGroup = Mapping[tuple[str, ...], Mapping[NodeId, Sequence[VolumeBackup]]]
"""The backups that a run has made or renewed, by group and node; they may not be reported yet."""


class BackupFate(NamedTuple):
    """What becomes of a backup on a node."""

    node: Node
    backup: VolumeBackup
    becomes: Literal["regular", "extra", "removed"]


def after_run(state: ClusterState, group: BackupGroup, made: MadeByGroup) -> Iterator[BackupFate]:
    """Yield the changes to the earlier backups of a group."""
    own = made[group.names]
    deliveries = (backups for by_node in made.values() for backups in by_node.values())
    new = [backup for backups in deliveries for backup in backups]
    moments = _extra_moments(state, group, new)
    unwanted = {_key(*kept) for kept in retention.surplus(state, group, own, moments)}
    whole_run = last_whole_run(state, group, whole_groups(made))
    surplus = [
        (node, backup)
        for node, backup in retention.surplus(state, group, own)
        if not (whole_run and backup.shows(whole_run))
    ]
    unneeded = {_key(*kept) for kept in surplus}
    for node in filter(None, map(state.node, own)):
        for backup in retention.current_on(state, node, group.members):
            if backup.is_extra and _key(node, backup) not in unneeded:
                yield BackupFate(node, backup, "regular")
    for node, backup in surplus:
        if _key(node, backup) in unwanted or backup.is_damaged:
            yield BackupFate(node, backup, "removed")
        elif not backup.is_extra:
            yield BackupFate(node, backup, "extra")


def whole_groups(made: MadeByGroup) -> set[tuple[str, ...]]:
    """Return the groups of which some node has got all volumes in a run."""
    return {names for names in made if len(names) in map(len, made[names].values())}


def _extra_moments(
    state: ClusterState, group: BackupGroup, new: Sequence[VolumeBackup]
) -> list[int]:
    """Return the moments of a group's extra backups; the `new` backups may not be reported yet."""
    if not group.keep_days:  # the user wants no history
        return []
    peers = [peer for peer in peers_of(state, group) if peer.keep_days]
    names = volumes_in([group, *peers])
    reported = (backup for name in names for backup in current_backups(state, name))
    by_age = sorted((*reported, *new), key=lambda backup: backup.taken_at)
    known = {(one.volume, one.id): one for one in by_age if not one.is_damaged}
    backups = [backup for backup in known.values() if backup.volume in names]
    if not backups:
        return []
    newest = max(backup.taken_at for backup in backups)
    first_day_at = (newest // DAY_NS - group.keep_days) * DAY_NS
    runs = _volumes_at(backups, [backup.taken_at for backup in backups])
    last = thin_out(runs, {"last": LAST_RUNS})["last"]
    found = [at for at in last if at > newest - HOUR_NS]
    for rule, period_ns, since in (
        ("recent", RECENT_NS, newest - HOUR_NS),
        ("hourly", HOUR_NS, newest - DAY_NS),
        ("daily", DAY_NS, first_day_at),
    ):
        # A run leaves no time of its own if nothing changes before the next one. The backups then
        # show the end of its period.
        start = since - since % period_ns
        ends = range(start + period_ns - 1, newest, period_ns)
        within = {at: count for at, count in runs.items() if at >= start}
        kept = thin_out(within | _volumes_at(backups, ends), {rule: len(ends) + 1})
        found += kept[rule]
    for peer in peers:
        theirs = [backup for backup in backups if backup.volume in peer.members]
        regular = retention.kept_moments(state, peer, theirs)
        found += (one.at for one in regular if one.at >= first_day_at)
    return found


def _volumes_at(backups: Sequence[VolumeBackup], moments: Sequence[int]) -> dict[int, int]:
    """Return how many volumes have a backup of each of these moments, where any has one."""
    shown = {at: {one.volume for one in backups if one.shows(at)} for at in set(moments)}
    return {at: len(names) for at, names in shown.items() if names}


def _key(node: Node, backup: VolumeBackup) -> tuple[NodeId, str, str]:
    return node.id, backup.volume, backup.id
