"""Decides which older backups a node keeps, and which it gives up when its disk is full.

The rules keep moments rather than single backups, so the volumes of a group can always be restored
together. A backup stays while it shows its volume at one of these:

| reason | moment |
|---|---|
| newest | the last backup run |
| daily | the last run of each of `keep_days` earlier days (UTC) that had one |
| verified | the last restore test that passed |
| manual | a run that a user has asked for, as long as `pins` says |
| fallback | a run before a deployment or a rollback, as long as `pins` says |
| fallback | a run that no later one replaces, as `held_moments` says |
| fallback | the backup that was restored, and all earlier ones until a restore test has passed |

These backups are *regular*. Some of the rest stay as *extra* ones while there is room (`extras`),
with the reason "recent". `leader.removals` removes the others.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from cluster.features.backups.rules import held_moments
from cluster.features.backups.rules.extra_room import giving_way
from cluster.features.backups.rules.groups import BackupGroup, groups_of, is_current
from cluster.features.backups.rules.health import home_nodes
from cluster.features.backups.rules.shrinking import VolumeWarning, last_full_extras
from cluster.features.backups.rules.thinning import DAY_NS, thin_out
from cluster.locality.homes import homes_of
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import VolumeBackup, VolumeHome
from cluster.store.backup_pins import pins_in
from cluster.store.state import ClusterState
from stack.engine_api import kept_reasons

FULL_DISK_ACTION: Final = "backup rm (disk full)"
"""In the audit log, which is the record of backups that were removed early."""


class Moment(NamedTuple):
    """A time whose backups are kept. If it `is_expendable`, a full disk may give them up."""

    at: int
    reason: str
    is_expendable: bool = False


def current_on(state: ClusterState, node: Node, names: Collection[str]) -> list[VolumeBackup]:
    """Return a node's backups that the data of these volumes descends from, the newest last."""
    homes = homes_of(state)
    found = (b for b in node.backups if b.volume in names and is_current(b, homes.get(b.volume)))
    return sorted(found, key=lambda backup: backup.taken_at)


def surplus(
    state: ClusterState,
    group: BackupGroup,
    made: Mapping[NodeId, Sequence[VolumeBackup]],
    also_kept: Sequence[int] = (),
) -> Iterator[tuple[Node, VolumeBackup]]:
    """Yield the backups of no kept moment after a run, nor of `also_kept`, each with its node.

    `made` has what the run has made or renewed on each node, which may not be reported yet. If the
    run has made all the backups that the group asks for, a node outside `made` keeps only the
    moments that the nodes in `made` lack. A backup on the volumes' own node replaces no other.
    """
    kept = {}
    for node in state.nodes:
        known = (*current_on(state, node, group.members), *made.get(node.id, ()))
        kept[node.id] = list({(backup.volume, backup.id): backup for backup in known}.values())
    on_targets = [backup for node_id in made for backup in kept.get(node_id, ())]
    is_complete = len(made.keys() - home_nodes(state, group)) >= group.backups
    for node in state.nodes:
        if node.id in made:
            unneeded = _unneeded(state, group, kept[node.id], [], also_kept)
        elif is_complete and node.status.state == "ready":
            unneeded = _unneeded(state, group, kept[node.id], on_targets, also_kept)
        else:
            continue
        yield from ((node, backup) for backup in unneeded)


def _unneeded(
    state: ClusterState,
    group: BackupGroup,
    own: list[VolumeBackup],
    others: list[VolumeBackup],
    also_kept: Sequence[int],
) -> list[VolumeBackup]:
    """Return those of a node's `own` backups that no kept moment needs beside the `others`."""
    kept = [moment.at for moment in kept_moments(state, group, own + others)]
    kept = list({*kept, *also_kept, *_pinned_moments(state, group)})
    intact = [at for at in kept if _restorable(own, at) - _restorable(others, at)]

    def is_needed(backup: VolumeBackup, at: int) -> bool:
        if backup.is_damaged:  # its other files may exist nowhere else
            return backup.volume not in _restorable(own + others, at)
        return at in intact

    return [one for one in own if not any(one.shows(at) and is_needed(one, at) for at in kept)]


def expendable(state: ClusterState, group: BackupGroup, node: Node) -> list[list[VolumeBackup]]:
    """Return the backups that a full disk gives up for a group, run by run, the oldest first.

    The extra backups of all stacks come first, at once. The others belong to the group's own stack,
    so that no stack can push out the regular backups of another.
    """
    extras = [backup for run in giving_way(node.backups) for backup in run]
    found: list[VolumeBackup] = []
    for other in groups_of(state):
        if other.stack != group.stack:
            continue
        own = current_on(state, node, other.members)
        needed = [
            moment.at for moment in kept_moments(state, other, own) if not moment.is_expendable
        ]
        needed += _pinned_moments(state, other)
        unneeded = (backup for backup in own if not any(backup.shows(at) for at in needed))
        found += (backup for backup in unneeded if backup not in extras)
    found.sort(key=lambda backup: backup.taken_at)
    runs = [list(run) for _, run in groupby(found, key=lambda backup: backup.taken_at)]
    return [extras, *runs] if extras else runs


def reasons_of(state: ClusterState, group: BackupGroup) -> dict[tuple[NodeId, str, str], list[str]]:
    """Return why each backup of a group is kept, by its node, volume and ID."""
    kept = {node.id: current_on(state, node, group.members) for node in _keepers(state, group)}
    freshest = max(kept.values(), key=lambda own: own[-1].taken_at if own else 0, default=[])
    found = {}
    for node_id, own in kept.items():
        # The last backup on a node that has fallen behind must not be called the newest.
        is_behind = own and own[-1].taken_at < freshest[-1].taken_at
        moments = kept_moments(state, group, own + freshest if is_behind else own)
        for backup in own:
            reasons = [moment.reason for moment in moments if backup.shows(moment.at)]
            if backup.is_extra and not reasons:
                reasons = [kept_reasons.RECENT]
            found[node_id, backup.volume, backup.id] = list(dict.fromkeys(reasons))
    return found


def kept_moments(
    state: ClusterState, group: BackupGroup, backups: Sequence[VolumeBackup]
) -> list[Moment]:
    """Return the moments that are kept of these backups of a group.

    A damaged backup stays for its time, but takes the place of no intact one. Nor does an extra
    one, which may go at any time, unless it is the last intact or the last full one of its volume.
    """
    extras = {(backup.volume, backup.id) for run in giving_way(backups) for backup in run}
    extras -= {(backup.volume, backup.id) for backup in last_full_extras(backups)}
    backups = [one for one in backups if not (one.is_extra and (one.volume, one.id) in extras)]
    intact = [backup for backup in backups if not backup.is_damaged]
    moments = _moments_of_group(state, group, intact)
    if len(intact) < len(backups):
        moments += _moments_of_group(state, group, backups)
    return moments


def _moments_of_group(
    state: ClusterState, group: BackupGroup, backups: Sequence[VolumeBackup]
) -> list[Moment]:
    days = _last_of_days(backups, group.keep_days + 1)
    whole_at = held_moments.before_failures(state, group, backups)
    found = [Moment(at, kept_reasons.NEWEST) for at in days[:1] if at != whole_at]
    found += (Moment(at, kept_reasons.DAILY, is_expendable=True) for at in days[1:])
    for name in group.names:
        own = [backup for backup in backups if backup.volume == name]
        home = homes_of(state).get(name)
        if own and home is not None:
            found += _moments_of_volume(own, home)
    last_full = held_moments.last_full(group, backups)
    found += (Moment(at, kept_reasons.BEFORE_SHRINKING) for at in last_full)
    before_setbacks = held_moments.before_setbacks(state, group.names)
    found += (Moment(at, kept_reasons.FALLBACK) for at in before_setbacks)
    if whole_at is not None:
        found.append(Moment(whole_at, kept_reasons.FALLBACK))
    return found


def _pinned_moments(state: ClusterState, group: BackupGroup) -> list[Timestamp]:
    """Return the moments of a group that pins keep, in addition to the `kept_moments`."""
    moments = (moment for pin in pins_in(state) for moment in pin.moments.items())
    return [at for name, at in moments if name in group.members]


def _moments_of_volume(backups: Sequence[VolumeBackup], home: VolumeHome) -> Iterator[Moment]:
    """Yield the moments that are kept for the sake of one volume, which has these backups."""
    yield Moment(max(backup.taken_at for backup in backups), kept_reasons.NEWEST)
    test = home.restore_test
    verified_at = test.taken_at if test is not None else 0
    if verified_at:
        yield Moment(verified_at, kept_reasons.VERIFIED)
    if home.origin is not None:
        origin_at = home.origin.taken_at
        yield Moment(origin_at, kept_reasons.FALLBACK, is_expendable=bool(verified_at))
        for backup in backups:
            if not verified_at and backup.taken_at < origin_at:
                yield Moment(backup.taken_at, kept_reasons.FALLBACK, is_expendable=True)


def room_warnings(state: ClusterState, now: Timestamp) -> dict[str, VolumeWarning]:
    """Return a warning for each volume that a full disk has cost a backup in the last day."""
    return {
        change.name: VolumeWarning(
            f"has lost its oldest backups {change.note}, as the disk was full",
            "free some space there, or lower keep_days in x-stack",
        )
        for entry in state.audit
        if entry.action == FULL_DISK_ACTION and now - entry.meta.created_at < DAY_NS
        for change in entry.changes
    }


def _keepers(state: ClusterState, group: BackupGroup) -> Collection[Node]:
    """Return the nodes that report a backup of some volume of a group."""
    nodes = {node.id: node for name in group.names for node in state.nodes.find("copy", name)}
    return nodes.values()


def _can_restore(backup: VolumeBackup, moment: int) -> bool:
    return backup.shows(moment) and not backup.is_damaged


def _restorable(backups: Sequence[VolumeBackup], moment: int) -> set[str]:
    """Return the volumes that can be restored to a moment from these backups."""
    return {backup.volume for backup in backups if _can_restore(backup, moment)}


def _last_of_days(backups: Sequence[VolumeBackup], count: int) -> list[int]:
    """Return a moment for each of the last `count` days with backups, the newest first.

    It is the last moment of that day that all volumes have. The backup of a volume that has not
    changed stands for all days from its `same_since` to its `taken_at`.
    """
    latest: defaultdict[int, dict[str, int]] = defaultdict(dict)  # by day and volume
    for backup in backups:
        last_day = backup.taken_at // DAY_NS
        first_day = max(backup.same_since // DAY_NS, last_day - count)
        for day in range(first_day, last_day + 1):
            end_of_day = (day + 1) * DAY_NS - 1
            at = min(backup.taken_at, end_of_day)
            latest[day][backup.volume] = max(at, latest[day].get(backup.volume, 0))
    volumes_at = {min(of_day.values()): len(of_day) for of_day in latest.values()}
    return thin_out(volumes_at, {"daily": count})["daily"]
