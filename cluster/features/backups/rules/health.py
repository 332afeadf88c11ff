"""Judges the health of backups, on nodes and off-site, for listings, the diagnosis and metrics."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.backups.rules import offsite
from cluster.features.backups.rules.anonymous import anonymous_with
from cluster.features.backups.rules.groups import (
    BackupSet,
    Group,
    backup_sets,
    below_dumps,
    group_of,
    groups_of,
)
from cluster.locality.homes import homes_of
from cluster.model.offsite import CLUSTER, Saved
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import VolumeHome
from cluster.store.state import ClusterState

GRACE_NS: Final = 60 * SECOND_NS
"""A backup is too old when two more should have been made, and this time has passed."""

LATE: Final = "`stack cluster doctor` shows why"


class Health(NamedTuple):
    """The backup status of a volume that asks for backups on other nodes."""

    name: str
    group: Group
    home: VolumeHome
    sets: list[BackupSet]  # see `good_sets`

    @property
    def max_age_ns(self) -> int:
        """The age beyond which a backup is too old."""
        return max_age_ns(self.group)

    def trouble(self, now: Timestamp) -> str:
        """Return what is wrong, as the words that follow the volume's name; "" if nothing is."""
        fresh = [one for one in self.sets if now - one.taken_at <= self.max_age_ns]
        asked_at = self.group.members[self.name].service.meta.updated_at
        is_under_way = not self.home.backup_error and (
            now - max(asked_at, self.home.generation) <= GRACE_NS
        )
        if self.sets and not fresh:
            return "has only backups that are too old"
        if len(fresh) < self.group.backups and not is_under_way:
            some = f"has {len(fresh)} of {self.group.backups} backups"
            return some if fresh else "has no backup of its current data yet"
        return "was not backed up last time" if self.home.backup_error else ""


def max_age_ns(group: Group) -> int:
    """Return the age beyond which the backups of a group are too old."""
    return 2 * group.every_ns + GRACE_NS


def healths(state: ClusterState) -> Iterator[Health]:
    """Yield the volumes that have data and ask for backups on other nodes."""
    for group in (with_data(state, one) for one in groups_of(state)):
        if group.names and group.backups:
            sets = good_sets(state, group)
            yield from (Health(name, group, homes_of(state)[name], sets) for name in group.names)


def is_untested(state: ClusterState, health: Health) -> bool:
    """Whether a volume's restore test has passed without an anonymous volume that has data now."""
    if health.home.restore_test is None or health.home.restore_test.error:
        return False
    dumped = below_dumps(state, health.group.dumps)
    anonymous = anonymous_with(state, health.name).keys() - dumped.keys()
    homes = homes_of(state)
    return any(name not in homes or homes[name].restore_test is None for name in anonymous)


def backed_up_group(state: ClusterState, name: str) -> Group:
    """Return the group of a volume that a user has named, as `with_data` does.

    Raises:
        FailedPrecondition: the volume gets no backups on nodes, or has no data yet.
    """
    group = group_of(state, name)
    if group is None or not group.backups:
        raise FailedPrecondition(
            f"volume {name} gets no backups on nodes", "give it x-stack: {backups: 1}"
        )
    if name not in homes_of(state):
        raise FailedPrecondition(f"no task has used volume {name} yet")
    return with_data(state, group)


def with_data(state: ClusterState, group: Group) -> Group:
    """Return a group without the volumes that no task has made yet."""
    homes = homes_of(state)
    return Group({name: desired for name, desired in group.members.items() if name in homes})


def good_sets(state: ClusterState, group: Group) -> list[BackupSet]:
    """Return the undamaged backups that would outlive the volumes' node, the newest first."""
    homes = {home.node_id for name in group.names if (home := homes_of(state).get(name))}
    return [
        one
        for one in backup_sets(state, group.names)
        if one.node.id not in homes and not any(backup.is_damaged for backup in one.backups)
    ]


class OffsiteStatus(NamedTuple):
    """The status of a volume or `CLUSTER`; `trouble` are the words that follow its name."""

    name: str
    saved: Saved
    max_age_ns: int
    trouble: str = ""
    reason: str = ""


def offsite_statuses(state: ClusterState, now: Timestamp) -> Iterator[OffsiteStatus]:
    """Yield the cluster's backup if there is a destination, and the volumes that ask for one."""
    setting = offsite.offsite_of(state)
    homes = homes_of(state)
    asked = {CLUSTER: (offsite.BACKUP_EVERY_NS, setting.line)} if setting else {}
    for group in offsite.groups_with(state, ()):
        asked |= {n: (group.every_ns, w.service.meta.updated_at) for n, w in group.members.items()}
    for name, (every_ns, asked_at) in asked.items():
        saved = setting.saved.get(name, Saved()) if setting else Saved()
        is_awaited = name in homes and homes[name].is_awaited
        if name and setting and not setting.line and not is_awaited:
            saved = replace(saved, error="")  # of fetching it, and a user has chosen other data
        max_age_ns = 2 * every_ns + GRACE_NS
        trouble = ""
        reason = saved.error
        if setting is None:
            trouble = "is not backed up off-site"
            reason = offsite.NOT_SET
        elif is_awaited:
            trouble = "is not restored from its off-site backup yet"
        elif setting.is_paused:
            trouble = "is not backed up off-site"
            reason = offsite.PAUSED
        elif saved.error:
            trouble = "was not backed up off-site last time"
        elif (name == CLUSTER or name in homes) and (
            now - (saved.at or max(asked_at, setting.line)) > max_age_ns
        ):
            trouble = "has no recent off-site backup"
            reason = LATE
        yield OffsiteStatus(name, saved, max_age_ns, trouble, reason)
