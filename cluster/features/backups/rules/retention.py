"""Decides which older backups a node keeps, and which it gives up when its disk is full.

What is kept are moments, so the volumes of a group can always be restored together. A backup stays
while it shows its volume at one of these:

| reason | moment |
|---|---|
| newest | the last backup run |
| daily | the last run of each of `keep_days` earlier days (UTC) that had one |
| verified | the last restore test that passed |
| restored from | the backup that the present data came from |
| before restore | all earlier ones, until a restore test of the present data has passed |
| before shrinking | the last run at which a volume had several times its present size |

Only days with backups count, so neither an outage nor a wrong clock removes all of them.
`leader.runs` removes the rest.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from cluster.features.backups.rules.groups import Group, groups_of, is_current
from cluster.locality.homes import homes_of
from cluster.model.cron import time_text
from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import VolumeBackup
from cluster.store.state import ClusterState
from stack.engine_api.backup_policy import ID_CHARACTERS
from stack.engine_api.phrases import KEPT_AS_NEWEST, KEPT_BEFORE_SHRINKING
from stack.engine_api.wording import format_size

DAY_NS: Final = 24 * 3600 * SECOND_NS
SHRUNK_BY: Final = 4
SHRUNK_FROM_BYTES: Final = 64 * 1024
"""A volume has shrunk if a backup of at least this size is so many times larger than the newest."""

FULL_DISK_ACTION: Final = "backup rm (disk full)"
"""In the audit log, which is the record of backups that were removed early."""


class Moment(NamedTuple):
    """A time at which backups are kept; unless it `is_expendable`, also on a full disk."""

    at: int
    reason: str
    is_expendable: bool = False


def current_on(state: ClusterState, node: Node, names: Collection[str]) -> list[VolumeBackup]:
    """Return a node's backups that the data of these volumes descends from, the newest last."""
    homes = homes_of(state)
    found = (b for b in node.backups if b.volume in names and is_current(b, homes.get(b.volume)))
    return sorted(found, key=lambda backup: backup.taken_at)


def surplus(
    state: ClusterState, group: Group, made: Mapping[NodeId, Sequence[VolumeBackup]]
) -> Iterator[tuple[Node, VolumeBackup]]:
    """Yield the backups that go when a run has `made` or renewed these, which may be unreported.

    A node that no longer gets backups keeps only the moments that the others lack.
    """
    had = {}
    for node in state.nodes:
        known = (*current_on(state, node, group.members), *made.get(node.id, ()))
        had[node.id] = list({(one.volume, one.id): one for one in known}.values())
    renewed = [one for node_id in made for one in had.get(node_id, ())]
    for node in state.nodes:
        if node.id in made or (len(made) >= group.backups and node.status.state == "ready"):
            own = had[node.id]
            others = [] if node.id in made else renewed
            times = [
                one.at
                for one in kept_moments(state, group, own + others)
                if _shown(own, one.at) - _shown(others, one.at)
            ]
            yield from ((node, b) for b in own if not any(_shown([b], at) for at in times))


def expendable(state: ClusterState, group: Group, node: Node) -> list[list[VolumeBackup]]:
    """Return what a full disk gives up for a group, run by run, the oldest first.

    It is only of the group's own stack, as a stack must not cost others their backups.
    """
    found: list[VolumeBackup] = []
    for other in (one for one in groups_of(state) if one.stack == group.stack):
        own = current_on(state, node, other.members)
        needed = [one.at for one in kept_moments(state, other, own) if not one.is_expendable]
        found += (one for one in own if not any(map(one.shows, needed)))
    found.sort(key=lambda one: one.taken_at)
    return [list(run) for _, run in groupby(found, key=lambda one: one.taken_at)]


def reasons_of(state: ClusterState, group: Group) -> dict[tuple[NodeId, str, str], list[str]]:
    """Return why each backup of a group is kept, by its node, volume and ID."""
    had = {node.id: current_on(state, node, group.members) for node in _keepers(state, group)}
    newest = max(had.values(), key=lambda own: own[-1].taken_at if own else 0, default=[])
    found = {}
    for node_id, own in had.items():
        is_behind = own and own[-1].taken_at < newest[-1].taken_at
        moments = kept_moments(state, group, own + newest if is_behind else own)
        for backup in own:
            reasons = (one.reason for one in moments if _shown([backup], one.at))
            found[node_id, backup.volume, backup.id] = list(dict.fromkeys(reasons))
    return found


def kept_moments(
    state: ClusterState, group: Group, backups: Sequence[VolumeBackup]
) -> list[Moment]:
    """Return the moments that are kept of these backups of a group."""
    backups = [one for one in backups if not one.is_damaged]
    days = _last_of_days(backups, group.keep_days + 1)
    found = [Moment(at, KEPT_AS_NEWEST) for at in days[:1]]
    found += (Moment(at, "daily", is_expendable=True) for at in days[1:])
    for name in group.names:
        own = [one for one in backups if one.volume == name]
        home = homes_of(state).get(name)
        if not own or home is None:
            continue
        found.append(Moment(max(one.taken_at for one in own), KEPT_AS_NEWEST))
        test = home.restore_test
        verified_at = test and (test.taken_at or test.worked_at)  # earlier releases name no backup
        if verified_at:
            found.append(Moment(verified_at, "verified"))
        if home.origin is not None:
            at = home.origin.taken_at
            found.append(Moment(at, "restored from", is_expendable=bool(verified_at)))
            earlier = (one.taken_at for one in own if one.taken_at < at and not verified_at)
            found += (Moment(one, "before restore", is_expendable=True) for one in earlier)
        if large := _before_shrinking(own):
            found.append(Moment(large.taken_at, KEPT_BEFORE_SHRINKING))
    return found


def has_shrunk(before: VolumeBackup, after: VolumeBackup) -> bool:
    """Whether a volume is a fraction of what it was; a dump is not compared with files."""
    least_bytes = max(SHRUNK_FROM_BYTES, SHRUNK_BY * after.size_bytes)
    return before.is_dump == after.is_dump and before.size_bytes >= least_bytes


def shrink_warning(state: ClusterState, group: Group, name: str) -> tuple[str, str] | None:
    """Return the words that follow the name of a volume that has shrunk, and the remedy.

    The warning ends when the backup from before is older than all daily ones. That backup stays.
    """
    every = (one for node in _keepers(state, group) for one in current_on(state, node, [name]))
    backups = [one for one in every if not one.is_damaged]
    if not backups or not (large := _before_shrinking(backups)):
        return None
    oldest = _last_of_days(backups, max(1, group.keep_days) + 1)[-1]
    if large.taken_at // DAY_NS < oldest // DAY_NS:
        return None
    size_bytes = max(backups, key=lambda one: one.taken_at).size_bytes
    command = f"stack backup restore {name} --id {large.id[:ID_CHARACTERS]}"
    return (
        f"has shrunk from {format_size(large.size_bytes)} to {format_size(size_bytes)}",
        f"if data was lost, restore {time_text(large.taken_at)}: `{command}`",
    )


def room_warnings(state: ClusterState, now: Timestamp) -> dict[str, tuple[str, str]]:
    """Return, like `shrink_warning`, the volumes that a full disk has cost a backup in a day."""
    return {
        change.name: (
            f"has lost its oldest backups {change.note}, as the disk was full",
            "free some space there, or lower keep_days in x-stack",
        )
        for entry in state.audit
        if entry.action == FULL_DISK_ACTION and now - entry.meta.created_at < DAY_NS
        for change in entry.changes
    }


def _keepers(state: ClusterState, group: Group) -> Collection[Node]:
    return {one.id: one for name in group.names for one in state.nodes.find("copy", name)}.values()


def _shown(backups: Sequence[VolumeBackup], moment: int) -> set[str]:
    """Return the volumes that can be restored to a moment from these backups."""
    return {one.volume for one in backups if one.shows(moment) and not one.is_damaged}


def _last_of_days(backups: Sequence[VolumeBackup], count: int) -> list[int]:
    """Return the last moment that all volumes have of each of the last days, the newest first."""
    last: defaultdict[int, dict[str, int]] = defaultdict(dict)
    for one in backups:  # that of an unchanged volume stands for many days
        end = one.taken_at // DAY_NS
        for day in range(max(one.same_since // DAY_NS, end - count), end + 1):
            at = min(one.taken_at, (day + 1) * DAY_NS - 1)
            last[day][one.volume] = max(at, last[day].get(one.volume, 0))
    return [min(last[day].values()) for day in sorted(last, reverse=True)[:count]]


def _before_shrinking(backups: Sequence[VolumeBackup]) -> VolumeBackup | None:
    newest, *older = sorted(backups, key=lambda one: -one.taken_at)
    return next((one for one in older if has_shrunk(one, newest)), None)
