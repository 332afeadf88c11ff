"""Decides which older backups a node keeps, and which it gives up when its disk is full.

The rules keep moments rather than single backups, so the volumes of a group can always be restored
together. A backup stays while it shows its volume at one of these:

| reason | moment |
|---|---|
| newest | the last backup run |
| daily | the last run of each of `keep_days` earlier days (UTC) that had one |
| verified | the last restore test that passed |
| restored from | the backup that the present data came from |
| before restore | all earlier ones, until a restore test of the present data has passed |
| before shrinking | the last run at which a volume had several times its present size |
| pinned | a run that a user or a deployment has asked for, as long as `pins` says |

Only days with backups count, so neither an outage nor a wrong clock removes all of them.
`leader.runs` removes the rest.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from cluster.features.backups.rules.groups import BackupGroup, groups_of, is_current
from cluster.features.backups.rules.health import home_nodes
from cluster.locality.homes import homes_of
from cluster.model.cron import time_text
from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.model.offsite import OffsiteSnapshot, Saved
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import VolumeBackup, VolumeHome
from cluster.store.backup_pins import pins_in
from cluster.store.state import ClusterState
from stack.engine_api.backup_policy import ID_CHARACTERS
from stack.engine_api.phrases import KEPT_AS_NEWEST, KEPT_BEFORE_SHRINKING
from stack.engine_api.wording import format_size

DAY_NS: Final = 24 * 3600 * SECOND_NS
SHRUNK_BY: Final = 4
SHRUNK_FROM_BYTES: Final = 64 * 1024
"""A volume has shrunk if a backup of at least this size is so many times larger than the newest."""

_OFFSITE_WARNING_NS: Final = 3 * DAY_NS  # as long as for backups on nodes by default

FULL_DISK_ACTION: Final = "backup rm (disk full)"
"""In the audit log, which is the record of backups that were removed early."""


class VolumeWarning(NamedTuple):
    """A problem of a volume's backups, as the words that follow its name, and the remedy."""

    problem: str
    remedy: str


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
    state: ClusterState, group: BackupGroup, made: Mapping[NodeId, Sequence[VolumeBackup]]
) -> Iterator[tuple[Node, VolumeBackup]]:
    """Yield the backups to remove after a run, each with its node.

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
            unneeded = _unneeded(state, group, kept[node.id], [])
        elif is_complete and node.status.state == "ready":
            unneeded = _unneeded(state, group, kept[node.id], on_targets)
        else:
            continue
        yield from ((node, backup) for backup in unneeded)


def _unneeded(
    state: ClusterState, group: BackupGroup, own: list[VolumeBackup], others: list[VolumeBackup]
) -> list[VolumeBackup]:
    """Return those of a node's `own` backups that no kept moment needs beside the `others`."""
    kept = [moment.at for moment in kept_moments(state, group, own + others)]
    kept += _pinned_moments(state, group)
    intact = [at for at in kept if _restorable(own, at) - _restorable(others, at)]

    def is_needed(backup: VolumeBackup, at: int) -> bool:
        if backup.is_damaged:  # its other files may exist nowhere else
            return backup.volume not in _restorable(own + others, at)
        return at in intact

    return [one for one in own if not any(one.shows(at) and is_needed(one, at) for at in kept)]


def expendable(state: ClusterState, group: BackupGroup, node: Node) -> list[list[VolumeBackup]]:
    """Return the backups that a full disk gives up for a group, run by run, the oldest first.

    They all belong to the group's own stack, so that no stack can push out the backups of another.
    """
    found: list[VolumeBackup] = []
    for other in groups_of(state):
        if other.stack != group.stack:
            continue
        own = current_on(state, node, other.members)
        needed = [
            moment.at for moment in kept_moments(state, other, own) if not moment.is_expendable
        ]
        needed += _pinned_moments(state, other)
        found += (backup for backup in own if not any(backup.shows(at) for at in needed))
    found.sort(key=lambda backup: backup.taken_at)
    return [list(run) for _, run in groupby(found, key=lambda backup: backup.taken_at)]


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
            reasons = (moment.reason for moment in moments if backup.shows(moment.at))
            found[node_id, backup.volume, backup.id] = list(dict.fromkeys(reasons))
    return found


def kept_moments(
    state: ClusterState, group: BackupGroup, backups: Sequence[VolumeBackup]
) -> list[Moment]:
    """Return the moments that are kept of these backups of a group.

    A damaged backup stays for its time, but takes the place of no intact one.
    """
    intact = [backup for backup in backups if not backup.is_damaged]
    moments = _moments_of_group(state, group, intact)
    if len(intact) < len(backups):
        moments += _moments_of_group(state, group, backups)
    return moments


def _moments_of_group(
    state: ClusterState, group: BackupGroup, backups: Sequence[VolumeBackup]
) -> list[Moment]:
    days = _last_of_days(backups, group.keep_days + 1)
    found = [Moment(at, KEPT_AS_NEWEST) for at in days[:1]]
    found += (Moment(at, "daily", is_expendable=True) for at in days[1:])
    for name in group.names:
        own = [backup for backup in backups if backup.volume == name]
        home = homes_of(state).get(name)
        if own and home is not None:
            found += _moments_of_volume(own, home)
    return found


def _pinned_moments(state: ClusterState, group: BackupGroup) -> list[Timestamp]:
    """Return the moments of a group that pins keep, in addition to the `kept_moments`."""
    moments = (moment for pin in pins_in(state) for moment in pin.moments.items())
    return [at for name, at in moments if name in group.members]


def _moments_of_volume(backups: Sequence[VolumeBackup], home: VolumeHome) -> Iterator[Moment]:
    """Yield the moments that are kept for the sake of one volume, which has these backups."""
    yield Moment(max(backup.taken_at for backup in backups), KEPT_AS_NEWEST)
    test = home.restore_test
    # Earlier releases have recorded only when a test passed, and not which backup it was of.
    verified_at = (test.taken_at or test.worked_at) if test is not None else 0
    if verified_at:
        yield Moment(verified_at, "verified")
    if home.origin is not None:
        origin_at = home.origin.taken_at
        yield Moment(origin_at, "restored from", is_expendable=bool(verified_at))
        for backup in backups:
            if not verified_at and backup.taken_at < origin_at:
                yield Moment(backup.taken_at, "before restore", is_expendable=True)
    if large := _before_shrinking(backups):
        yield Moment(large.taken_at, KEPT_BEFORE_SHRINKING)


def has_shrunk(before: VolumeBackup, after: VolumeBackup) -> bool:
    """Whether a volume is a fraction of what it was; a dump is not compared with files."""
    return before.is_dump == after.is_dump and _is_fraction(after.size_bytes, before.size_bytes)


def _is_fraction(size_bytes: int, larger_bytes: int) -> bool:
    return larger_bytes >= max(SHRUNK_FROM_BYTES, SHRUNK_BY * size_bytes)


def offsite_shrinking(last: Saved, new: OffsiteSnapshot, size_bytes: int) -> dict[str, int]:
    """Return the members of `Saved` that record it if a new snapshot is a fraction of the last."""
    is_comparable = last.is_dump == new.is_dump and last.at >= new.line
    if is_comparable and _is_fraction(size_bytes, last.size_bytes):
        return {"shrunk_at": new.at, "larger_bytes": last.size_bytes}
    return {}


def offsite_shrink_warning(
    state: ClusterState, name: str, saved: Saved, now: Timestamp
) -> VolumeWarning | None:
    """Return a warning for some days after a volume's off-site snapshots have shrunk.

    It ends earlier if the volume grows again, or gets its data replaced.
    """
    home = homes_of(state).get(name)
    since = max(now - _OFFSITE_WARNING_NS, home.generation if home is not None else now)
    if saved.shrunk_at <= since or not _is_fraction(saved.size_bytes, saved.larger_bytes):
        return None
    return VolumeWarning(
        f"has shrunk from {format_size(saved.larger_bytes)} to {format_size(saved.size_bytes)}",
        f"if data was lost, restore a snapshot from before {time_text(saved.shrunk_at)} while it"
        f" is kept: `stack backup offsite snapshots {name}`",
    )


def shrink_warning(state: ClusterState, group: BackupGroup, name: str) -> VolumeWarning | None:
    """Return a warning if a volume has shrunk.

    The warning ends when the last large backup is older than all daily ones. That backup is still
    kept.
    """
    kept = (backup for node in _keepers(state, group) for backup in current_on(state, node, [name]))
    backups = [backup for backup in kept if not backup.is_damaged]
    large = _before_shrinking(backups) if backups else None
    if large is None:
        return None
    oldest = _last_of_days(backups, max(1, group.keep_days) + 1)[-1]
    if large.taken_at // DAY_NS < oldest // DAY_NS:
        return None
    size_bytes = max(backups, key=lambda backup: backup.taken_at).size_bytes
    command = f"stack backup restore {name} --id {large.id[:ID_CHARACTERS]}"
    return VolumeWarning(
        f"has shrunk from {format_size(large.size_bytes)} to {format_size(size_bytes)}",
        f"if data was lost, restore {time_text(large.taken_at)}: `{command}`",
    )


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
    days = sorted(latest, reverse=True)[:count]
    return [min(latest[day].values()) for day in days]


def _before_shrinking(backups: Sequence[VolumeBackup]) -> VolumeBackup | None:
    """Return the last backup of a volume that is several times larger than its newest one."""
    newest, *older = sorted(backups, key=lambda backup: -backup.taken_at)
    return next((backup for backup in older if has_shrunk(backup, newest)), None)
