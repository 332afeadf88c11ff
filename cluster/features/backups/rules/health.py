"""Judges the health of backups, on nodes and off-site, for listings, the diagnosis and metrics.

A *group* is the volumes that are backed up at one moment, and a *set* is their backups on one node.
A volume's *home* records the node with its data. The `line` of the off-site setting is the time at
which this cluster began to write there, and is 0 after a restore until it resumes.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.backups.rules import offsite
from cluster.features.backups.rules.anonymous import anonymous_with
from cluster.features.backups.rules.fitting_nodes import is_alone
from cluster.features.backups.rules.groups import (
    BackupGroup,
    BackupSet,
    backup_sets,
    below_dumps,
    group_of,
    groups_of,
    is_unmade,
    lacks_room,
    last_backup_at,
    volumes_in,
)
from cluster.features.backups.rules.partial_runs import is_ahead
from cluster.locality.homes import home_node, homes_of
from cluster.model.ids import NodeId
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import CLUSTER, Offsite, Saved
from cluster.model.volumes.unsaved_keys import TURNED_OFF, unsaved_text
from cluster.model.volumes.volume import VolumeHome
from cluster.store.state import ClusterState, wanted_key

MISSED_RUNS: Final = 2
GRACE_NS: Final = 60 * SECOND_NS
"""A backup is too old when `MISSED_RUNS` more should have been made, and this time has passed."""

ALONE: Final = "has no other node for its backups"
NO_ROOM: Final = "has no room for its backups"
NO_ROOM_TO_UPLOAD: Final = "has no room for the copy that goes off-site"
INCOMPLETE: Final = "has incomplete backups"
PARTIAL: Final = "was last backed up without other volumes of its service"
_NOT_SAVED: Final = "was not backed up off-site last time"
_PARTLY_SAVED: Final = "last went off-site without other volumes of its service"
LATE: Final = "`stack cluster doctor` shows why"


class Health(NamedTuple):
    """The backup status of a volume that asks for backups on other nodes."""

    name: str
    group: BackupGroup
    home: VolumeHome
    sets: list[BackupSet]  # see `good_sets`
    own_sets: list[BackupSet]
    gap: str  # see `gap_in`
    is_partial: bool = False  # its newest backup is of a run that lacks others of its group
    is_alone: bool = False  # it has the default policy, and no other node may keep a backup
    grown_at: int = 0  # when the newest node has joined the cluster

    @property
    def lacks_room(self) -> bool:
        """Whether runs leave the volume out; `sets` then has its last backups."""
        is_default = self.group.members[self.name].is_default
        return is_default and self.home.lacks_room

    @property
    def max_age_ns(self) -> int:
        """The age beyond which a backup is too old."""
        return max_age_ns(self.group)

    def trouble(self, now: Timestamp) -> str:
        """Return what is wrong, as the words that follow the volume's name; "" if nothing is."""
        fresh = [backups for backups in self.sets if now - backups.taken_at <= self.max_age_ns]
        if self.is_alone:
            return ALONE
        if self.lacks_room:
            return NO_ROOM
        if self.is_partial:
            return PARTIAL
        if self.sets and not fresh:
            return "has only backups that are too old"
        # Missing backups are no trouble just after the service or the volume's data has changed.
        service = self.group.members[self.name].service
        changed_at = max(service.meta.updated_at, self.home.generation)
        grace_ns = GRACE_NS
        if self.group.is_default:  # nobody has asked, so the first copy may take its time
            changed_at = max(changed_at, self.grown_at)
            grace_ns = self.max_age_ns
        is_under_way = not self.home.backup_error and now - changed_at <= grace_ns
        if len(fresh) < self.group.backups and not is_under_way:
            if not fresh and self.own_sets:
                return "has backups only on its own node"
            if not fresh:
                return "has no backup of its current data yet"
            return f"has {len(fresh)} of {self.group.backups} backups"
        if self.home.backup_error:
            return "was not backed up last time"
        return INCOMPLETE if self.gap else ""


def gap_in(state: ClusterState, name: str) -> str:
    """Return why backups of a volume lack a part of its data, with the remedy; else nothing."""
    home = homes_of(state).get(name)
    if home is not None and home.unsaved_keys:
        group = group_of(state, name)
        # Who turns saving off and asks for no backups has a cache, and nothing to put right.
        if home.unsaved_keys != TURNED_OFF or (group is not None and not group.is_default):
            return unsaved_text(home.unsaved_keys)
    tasks = state.tasks.find("load", wanted_key(home.node_id)) if home is not None else ()
    unsafe = (database for task in tasks for database in task.status.unsafe_databases)
    return next((str(database) for database in unsafe if database.volume == name), "")


def max_age_ns(group: BackupGroup) -> int:
    """Return the age beyond which the backups of a group are too old."""
    return MISSED_RUNS * group.every_ns + GRACE_NS


def healths(state: ClusterState) -> Iterator[Health]:
    """Yield the volumes that have data and ask for backups on other nodes."""
    grown_at = max((node.meta.created_at for node in state.nodes), default=0)
    for whole_group in groups_of(state):
        group = with_data(state, whole_group)
        if group.names and group.backups:
            sets = good_sets(state, group)
            own = own_sets(state, group)
            source = home_node(state, group.names[0])
            lacks_nodes = group.is_default and source is not None and is_alone(state, group, source)
            for name in group.names:
                home = homes_of(state)[name]
                is_partial = bool(home.backup_error) and is_ahead(
                    state, group, name, last_backup_at
                )
                gap = gap_in(state, name)
                kept = good_sets(state, group.only([name])) if lacks_room(state, name) else sets
                yield Health(name, group, home, kept, own, gap, is_partial, lacks_nodes, grown_at)


def is_untested(state: ClusterState, health: Health) -> bool:
    """Whether the passed restore test of a volume has missed one of its anonymous volumes."""
    if health.home.restore_test is None or health.home.restore_test.error:
        return False
    dumped = below_dumps(state, health.group.dumps)
    anonymous = anonymous_with(state, health.name).keys() - dumped.keys()
    homes = homes_of(state)
    return any(name not in homes or homes[name].restore_test is None for name in anonymous)


def backed_up_group(state: ClusterState, name: str) -> BackupGroup:
    """Return the group of a volume that a user has named, as `with_data` does.

    Raises:
        FailedPrecondition: the volume gets no backups on nodes, or has no data yet.
    """
    group = group_of(state, name)
    if group is None or not group.backups:
        raise FailedPrecondition(
            f"volume {name} gets no backups on nodes",
            "add `x-stack: {backups: 1}` to it in the compose file",
        )
    if name not in with_data(state, group).members:
        raise FailedPrecondition(f"no task has used volume {name} yet")
    return with_data(state, group)


def with_data(state: ClusterState, group: BackupGroup) -> BackupGroup:
    """Return a group without the volumes that no task has made yet."""
    homes = homes_of(state)
    placed = [name for name in group.names if name in homes]
    # A task gets the homes with its node, and may then fail before it has made a volume.
    made = [name for name in placed if homes[name].generation or not is_unmade(state, name)]
    return group.only(made or placed)


def groups_to_save(state: ClusterState, names: Sequence[str]) -> list[BackupGroup]:
    """Return the `offsite.groups_with` some names, each `with_data`.

    Raises:
        ClusterError: a name is in none.
    """
    groups = [with_data(state, group) for group in offsite.groups_with(state, names)]
    if unmade := set(names).difference(volumes_in(groups)):
        raise FailedPrecondition(f"no task has used volume {min(unmade)} yet")
    return [group for group in groups if group.names]


def good_sets(state: ClusterState, group: BackupGroup) -> list[BackupSet]:
    """Return the undamaged backups that would outlive the volumes' node, the newest first."""
    own = home_nodes(state, group)
    return [
        found
        for found in backup_sets(state, group.names)
        if found.node.id not in own and not any(backup.is_damaged for backup in found.backups)
    ]


def own_sets(state: ClusterState, group: BackupGroup) -> list[BackupSet]:
    """Return the backups on the volumes' own node, which would be lost together with the data."""
    own = home_nodes(state, group)
    return [found for found in backup_sets(state, group.names) if found.node.id in own]


def home_nodes(state: ClusterState, group: BackupGroup) -> set[NodeId]:
    """Return the nodes that have the data of a group's volumes."""
    homes = homes_of(state)
    return {homes[name].node_id for name in group.names if name in homes}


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
    if setting is not None:
        yield _offsite_status(state, setting, CLUSTER, offsite.BACKUP_EVERY_NS, setting.line, now)
    for group in offsite.groups_with(state, ()):
        for name, desired in group.members.items():
            asked_at = desired.service.meta.updated_at
            status = _offsite_status(state, setting, name, group.every_ns, asked_at, now)
            has_failed = status.trouble == _NOT_SAVED
            if has_failed and is_ahead(
                state, with_data(state, group), name, offsite.last_snapshot_at
            ):
                status = status._replace(trouble=_PARTLY_SAVED)
            yield status


def _offsite_status(
    state: ClusterState,
    setting: Offsite | None,
    name: str,
    every_ns: int,
    asked_at: int,
    now: Timestamp,
) -> OffsiteStatus:
    """Judge a backup that is to be renewed every `every_ns`, and was asked for at `asked_at`."""
    max_age_ns = MISSED_RUNS * every_ns + GRACE_NS
    if setting is None:
        return OffsiteStatus(
            name, Saved(), max_age_ns, "is not backed up off-site", offsite.NOT_SET
        )
    home = homes_of(state).get(name)
    is_awaited = home is not None and home.is_awaited
    saved = setting.saved.get(name, Saved())
    if name != CLUSTER and not setting.line and not is_awaited:
        # The error is from fetching the volume after a restore. A user has chosen other data since.
        saved = replace(saved, error="")
    has_data = name == CLUSTER or not is_unmade(state, name)
    waiting_since = saved.at or max(asked_at, setting.line)
    trouble = ""
    reason = saved.error
    if is_awaited:
        trouble = "is not restored from its off-site backup yet"
    elif setting.is_paused:
        trouble = "is not backed up off-site"
        reason = offsite.PAUSED
    elif offsite.lacks_room_to_upload(state, name):
        trouble = NO_ROOM_TO_UPLOAD
    elif saved.error:
        trouble = _NOT_SAVED
    elif has_data and now - waiting_since > max_age_ns:
        trouble = "has no recent off-site backup"
        reason = LATE
    elif gap := gap_in(state, name):
        trouble = INCOMPLETE
        reason = gap
    return OffsiteStatus(name, saved, max_age_ns, trouble, reason)
