"""Decides when volumes and the cluster's state are saved off-site, and when they are fetched.

`offsite` has the destination. A *group* is the volumes that are backed up at one moment.
"""

from collections.abc import Iterator, Mapping, Sequence, Set
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.features.backups.rules.groups import (
    BackupGroup,
    by_run,
    volumes_in,
)
from cluster.features.backups.rules.health import groups_to_save
from cluster.features.backups.rules.offsite import (
    BACKUP_EVERY_NS,
    groups_with,
    lacks_room_to_upload,
    last_snapshot_at,
    note,
    offsite_of,
    saved_of,
)
from cluster.features.backups.rules.partial_runs import may_retry, waits_for_start
from cluster.features.backups.rules.shrinking import before_shrinking, offsite_sizes, size_of
from cluster.locality.exchanges import unfinished_volumes
from cluster.locality.homes import forget_home, homes_of
from cluster.locality.paths import path_homes
from cluster.locality.restored import doubt_about, unreported_nodes
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import (
    CLUSTER,
    Saved,
)
from cluster.model.volumes.volume import VolumeBackup
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

BACKUP_AFTER_CHANGE_NS: Final = 30 * SECOND_NS
RETURN_NS: Final = 15 * SECOND_NS
"""Workers have so long to return to a restored cluster, before it fetches any volume."""

RETRY_S: Final = 30.0
LONGEST_RETRY_S: Final = 600.0


class ClusterBackup(NamedTuple):
    """The job that backs up the cluster's state and its images."""

    names: tuple[str, ...] = (CLUSTER,)


class Fetch(NamedTuple):
    """The job that brings volumes back to a restored cluster."""

    names: tuple[str, ...]


class Save(NamedTuple):
    """The job that backs up groups of one stack in one run."""

    groups: tuple[BackupGroup, ...]

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the volumes."""
        return volumes_in(self.groups)


Job = Save | ClusterBackup | Fetch
"""Work on the repositories of some `names`."""


class Retry(NamedTuple):
    """The wait after a failure, and the monotonic time at which it ends."""

    wait_s: float = 0
    until_s: float = 0

    def after_failure(self, now_s: float) -> Retry:
        """Return the next wait. It doubles, as each attempt pauses a service."""
        wait_s = min(2 * self.wait_s, LONGEST_RETRY_S) if self.wait_s else RETRY_S
        return Retry(wait_s, now_s + wait_s)


def due_jobs(
    state: ClusterState,
    retries: Mapping[str, Retry],
    busy: Set[str],
    now: Timestamp,
    now_s: float,
    saved_places: object = None,
) -> list[Job]:
    """Return the jobs that are to begin; no two have the same name, and none a `busy` one.

    `saved_places` is the result of `places_of` for the state that was saved last, if the leader
    knows it.
    """
    jobs: list[Job] = []
    expected = (node.status for node in unreported_nodes(state) if not node.status.has_left)
    may_nodes_return = any(0 <= now - status.since < RETURN_NS for status in expected)
    if not may_nodes_return:
        jobs += (Fetch(names) for names in awaited(state))
    if is_backup_due(state, now, saved_places):
        jobs.append(ClusterBackup())
    free = (job for job in jobs if busy.isdisjoint(job.names))
    due = (job for job in free if retries.get(job.names[0], Retry()).until_s <= now_s)
    return [*_due_saves(state, retries, busy, now, now_s), *due]


def units_of(job: Job) -> list[tuple[str, ...]]:
    """Return the names of a job, divided into those that fail and are retried together."""
    return [group.names for group in job.groups] if isinstance(job, Save) else [job.names]


def _due_saves(
    state: ClusterState, retries: Mapping[str, Retry], busy: Set[str], now: Timestamp, now_s: float
) -> Iterator[Save]:
    """Yield the runs that are due. Groups that have failed are retried apart from the others."""
    due = [group for group in due_groups(state, now) if busy.isdisjoint(group.names)]
    failed = [group for group in due if group.names[0] in retries]
    for peers in by_run(one for one in failed if _retry_at_s(state, one, retries) <= now_s):
        yield Save(tuple(peers))
    if len(due) == len(failed):
        return
    ready = (one for one in _ready_groups(state, now) if busy.isdisjoint(one.names))
    for peers in by_run(group for group in ready if group.names[0] not in retries):
        if any(group in due for group in peers):
            yield Save(tuple(peers))


def _retry_at_s(state: ClusterState, group: BackupGroup, retries: Mapping[str, Retry]) -> float:
    """Return when a group that has failed is saved again; a part that works keeps its interval."""
    retry = retries[group.names[0]]
    is_partial = len({last_snapshot_at(state, name) for name in group.names}) > 1
    failed_s = retry.until_s - retry.wait_s
    next_run_s = failed_s + group.every_ns / SECOND_NS
    return min(retry.until_s, next_run_s) if is_partial else retry.until_s


def note_snapshots(
    tx: Transaction, url: str, group: BackupGroup, records: Sequence[VolumeBackup], at: Timestamp
) -> None:
    """Store that some or all volumes of a group have got a snapshot of the moment `at`."""
    is_whole = len(records) == len(group.names)
    for record in records:
        last = saved_of(tx.state, record.volume)
        new = replace(size_of(record), at=at)
        earlier = offsite_sizes(last) if last.at >= record.generation else []
        note(
            tx,
            url,
            record.volume,
            at=at,
            error="",
            size_bytes=new.size_bytes,
            is_dump=new.is_dump,
            stamp=record.stamp,
            before_shrinking=tuple(before_shrinking([*earlier, new])),
            newer_at=0,
            whole_at=0 if is_whole else last.whole_at or last.at,
        )


def circumstances(state: ClusterState) -> object:
    """Return a value that changes when a job that has failed may work, as with a new node."""
    if (setting := offsite_of(state)) is None:
        return None
    usable = [(n.id, n.spec) for n in state.nodes if n.volumes is not None and n.accepts_tasks]
    return usable, setting.destination, awaited(state)


def places_of(state: ClusterState) -> object:
    """Return a value that changes when data gets a node, is moved or is replaced; None if none."""
    volumes = {(name, home.node_id, home.generation) for name, home in homes_of(state).items()}
    paths = {(home.service, home.path, home.node_id) for home in path_homes(state)}
    return (volumes | paths) or None


def is_backup_due(state: ClusterState, now: Timestamp, saved_places: object = None) -> bool:
    """Whether the off-site backup of the cluster's state must be renewed.

    That is so if it has failed or is old, or if a user has changed something or data has moved
    since.
    """
    setting = offsite_of(state)
    if setting is None or setting.is_paused:
        return False
    last = setting.saved.get(CLUSTER, Saved())
    if last.error or not 0 <= now - last.at < BACKUP_EVERY_NS:
        return True
    is_changed = any(entry.meta.created_at >= last.at for entry in state.audit)
    is_changed |= places_of(state) != saved_places
    return is_changed and now - last.at >= BACKUP_AFTER_CHANGE_NS


def due_groups(state: ClusterState, now: Timestamp) -> Iterator[BackupGroup]:
    """Yield the groups that are to be saved."""
    for group in _ready_groups(state, now):
        # A volume without room is tried again with each run of the others.
        fitting = [name for name in group.names if not lacks_room_to_upload(state, name)]
        saved = [saved_of(state, name) for name in fitting or group.names]
        if not all(not last.error and 0 <= now - last.at < group.every_ns for last in saved):
            yield group


def _ready_groups(state: ClusterState, now: Timestamp) -> Iterator[BackupGroup]:
    """Yield the groups that could be saved now."""
    setting = offsite_of(state)
    homes = homes_of(state)
    if setting is None or setting.is_paused:
        return
    for group in groups_to_save(state, ()):
        places = [homes[name] for name in group.names]
        nodes = [home.node_id for home in places if home.node_id]
        if not nodes or any(home.hold for home in places):
            continue
        if any(doubt_about(state, name) for name in group.names):
            continue
        saved = [setting.saved.get(name, Saved()) for name in group.names]
        has_failed = any(last.error for last in saved)
        if has_failed and not may_retry(state, group, last_snapshot_at, now):
            continue
        if waits_for_start(state, group, nodes[0], last_snapshot_at, now):
            continue
        if unfinished_volumes(state).isdisjoint(group.names):
            yield group


def awaited(state: ClusterState) -> list[tuple[str, ...]]:
    """Return the volumes that a restored cluster still lacks, by group.

    There are none until some node has reported its volumes.
    """
    lacking = {name for name, home in homes_of(state).items() if home.is_awaited}
    if not lacking or offsite_of(state) is None:
        return []
    if all(node.volumes is None for node in state.nodes.each("state", "ready")):
        return []
    by_group = (
        tuple(name for name in group.names if name in lacking) for group in groups_with(state, ())
    )
    return [names for names in by_group if names]


def forget_unmade(tx: Transaction, unsaved: Sequence[str]) -> None:
    """Stop awaiting those of some volumes without snapshots that no task had made."""
    for name in unsaved:
        home = homes_of(tx.state).get(name)
        if home is not None and home.is_awaited and home.may_create:
            forget_home(tx, name, home.node_id)
