"""Decides when volumes are backed up; `keepers` says where, and `retention` for how long.

`leader.runs` carries it out. Times that end in `_s` are of the leader's monotonic clock.

A *group* is the volumes that are backed up at one moment. A volume's *home* records the node with
its data. A *mirror* is the local snapshot that a run reads.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.errors import ClusterError, FailedPrecondition, Unavailable
from cluster.features.backups.rules.groups import (
    BackupGroup,
    BackupSet,
    by_run,
    group_of,
    groups_of,
    is_about_to_write,
    lacks_room,
    last_backup_at,
    volumes_in,
    with_room,
)
from cluster.features.backups.rules.health import backed_up_group, good_sets, own_sets, with_data
from cluster.features.backups.rules.keepers import (
    has_targets,
    lack_of_nodes,
    requested_targets,
    targets,
)
from cluster.features.backups.rules.partial_runs import (
    may_retry,
    ready_home,
    source_of_group,
    stored_text,
    waits_for_start,
)
from cluster.features.backups.rules.stack_runs import peers_of
from cluster.features.volumes.rules import common_source
from cluster.locality.exchanges import unfinished_volumes
from cluster.locality.homes import check_free, home_node, homes_of, set_home
from cluster.locality.policies import policies_of
from cluster.locality.restored import check_certain, doubt_about
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.tasks.task import TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import volumes_of
from cluster.model.units import SECOND_NS, Timestamp
from cluster.orchestrator.outdated_tasks import OutdatedCheck
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import BackupPolicy

SETTLE_S: Final = 5.0
"""After a run, nodes have so long to report its backups. Each failure doubles the wait."""

FIRST_START_NS: Final = 30 * SECOND_NS
"""The first default backup waits so long after the first start, in which a database sets itself up.
An empty volume gets its next one so soon once it has files."""

_YEAR_NS: Final = 365 * 24 * 3600 * SECOND_NS
"""A backup from further in the future is taken for the work of a wrong clock, and is ignored."""

_MOST_DOUBLINGS: Final = 8
"""The wait after failures grows to about twenty minutes, and no further."""

_ERROR_CHARACTERS: Final = 600
"""How much of a run's errors is stored; every volume of the group has a copy."""


class LastRun(NamedTuple):
    """What the leader remembers of the last backup run of a group."""

    group: BackupGroup
    began_at: Timestamp
    ended_s: float
    failures: int  # in a row
    lacked_nodes: bool  # no other node could take a backup


def ended_run(
    group: BackupGroup,
    before: LastRun | None,
    error: str,
    began_at: Timestamp,
    now_s: float,
    *,
    lacked_nodes: bool = False,
) -> LastRun:
    """Return what is remembered of a run that has just ended."""
    earlier_failures = before.failures if before else 0
    failures = min(earlier_failures + 1, _MOST_DOUBLINGS) if error else 0
    return LastRun(group, began_at, now_s, failures, lacked_nodes)


def due_groups(
    state: ClusterState,
    last_runs: Mapping[tuple[str, ...], LastRun],
    busy: Set[str],
    now: Timestamp,
    now_s: float,
) -> Iterator[BackupGroup]:
    """Yield the groups whose backup run is to begin; the `busy` volumes are in one already."""
    for group in (with_data(state, whole) for whole in groups_of(state)):
        if group.names and group.backups and busy.isdisjoint(group.names):
            last = last_runs.get(group.names)
            wait_s = _wait_s(state, group, last, now, now_s) if last else 0
            is_early = last is not None and now_s < last.ended_s + wait_s
            if not is_early and is_due(state, group, now):
                yield group


def due_runs(
    state: ClusterState,
    last_runs: Mapping[tuple[str, ...], LastRun],
    busy: Set[str],
    now: Timestamp,
    now_s: float,
) -> list[list[BackupGroup]]:
    """Return the groups of each run that is to begin: a group that is due takes its stack along.

    Groups that have failed are retried apart, so that they neither pause nor hold up the others.
    """
    due = list(due_groups(state, last_runs, busy, now, now_s))
    sound = by_run(group for group in due if is_sound(state, group))
    failed = by_run(group for group in due if not is_sound(state, group))
    return [[*groups, *joining(state, groups, busy)] for groups in sound] + failed


def is_sound(state: ClusterState, group: BackupGroup) -> bool:
    """Whether the last run of a group has worked, and another node can take its backups."""
    homes = homes_of(state)
    names = with_room(state, group.names)
    has_failed = any(name not in homes or homes[name].backup_error for name in names)
    return not has_failed and has_targets(state, group)


def joining(
    state: ClusterState, groups: Sequence[BackupGroup], busy: Set[str]
) -> list[BackupGroup]:
    """Return the other groups of the same stack and interval that can join a run now."""
    taken = {*busy, *volumes_in(groups)}
    peers = (peer for run in by_run(groups) for peer in peers_of(state, run[0]))
    return [peer for peer in peers if taken.isdisjoint(peer.names) and _can_join(state, peer)]


def _can_join(state: ClusterState, group: BackupGroup) -> bool:
    try:
        source = common_source(state, group.names, Timestamp(0))
        for name in group.names:
            check_free(state, name)
        for name in group.dumps:
            dumping_task(state, group, name, source)
    except ClusterError:
        return False
    return is_sound(state, group) and not is_about_to_write(state, group, source.id)


def still_wanted(state: ClusterState, groups: Sequence[BackupGroup]) -> list[BackupGroup]:
    """Return those of some groups that still have the same volumes, with their present policies."""
    found = []
    for group in groups:
        present = group_of(state, group.names[0])
        if (
            present is not None
            and present.backups
            and with_data(state, present).names == group.names
        ):
            found.append(with_data(state, present))
    return found


def _wait_s(
    state: ClusterState, group: BackupGroup, last: LastRun, now: Timestamp, now_s: float
) -> float:
    if _own_policies(group) != _own_policies(last.group):
        return 0  # a user may have fixed what has failed
    if last.lacked_nodes and has_targets(state, group):
        return 0  # a node has joined, or is back
    every_s = group.every_ns / SECOND_NS
    if next_moment(state, group, now) > now:
        return every_s  # the clock was set back, so the ages of the backups say nothing
    if not (last.failures or last.lacked_nodes or is_settling(state, group, last, now_s)):
        return 0  # the nodes have reported its backups, so their ages decide
    due_times = (last_backup_at(state, name) + group.every_ns for name in group.names)
    if last.failures and any(last.began_at < due_at <= now for due_at in due_times):
        return SETTLE_S  # a volume that fails must not delay one that has become due since
    return min(SETTLE_S * 2.0**last.failures, every_s)


def _own_policies(group: BackupGroup) -> dict[str, BackupPolicy]:
    """Return the policies that files give a group; a default one changes with its own pauses."""
    return {name: one.policy for name, one in group.members.items() if not one.is_default}


def is_settling(
    state: ClusterState, group: BackupGroup, last: LastRun | None, now_s: float
) -> bool:
    """Whether nodes may still be about to report the backups of the last run."""
    if last is None or now_s >= last.ended_s + SETTLE_S:
        return False
    if last.lacked_nodes:
        is_reported = any(kept.taken_at >= last.began_at for kept in own_sets(state, group))
        return not last.failures and not is_reported
    return sum(kept.taken_at >= last.began_at for kept in good_sets(state, group)) < group.backups


def group_to_back_up(state: ClusterState, name: str, now: Timestamp) -> BackupGroup:
    """Return the group of a volume that a user wants backed up now.

    Raises:
        ClusterError: no run can begin.
    """
    group = backed_up_group(state, name)
    for volume in group.names:
        check_free(state, volume)
        check_certain(state, volume)
    source = source_of_group(state, group, now)
    if not requested_targets(state, group, source):
        raise FailedPrecondition(lack_of_nodes(group, 0))
    return group


def groups_to_back_up(
    state: ClusterState, names: Iterable[str], now: Timestamp
) -> list[BackupGroup]:
    """Return the `group_to_back_up` of each volume, none twice."""
    groups = (group_to_back_up(state, name, now) for name in names)
    return list({group.names: group for group in groups}.values())


def unused_mirrors(state: ClusterState, mirrored: Mapping[str, NodeId]) -> list[str]:
    """Return the volumes that get no more backups from the node that has their mirror."""
    wanted = {name for group in groups_of(state) for name in group.names}
    homes = {name: home.node_id for name, home in homes_of(state).items() if name in wanted}
    return [name for name, node_id in mirrored.items() if homes.get(name) != node_id]


def error_text(errors: Iterable[ClusterError]) -> str:
    """Return what is stored of the errors of a run, without their hints for the command line."""
    texts = map(stored_text, errors)
    return "; ".join(dict.fromkeys(texts))[:_ERROR_CHARACTERS]


def is_due(state: ClusterState, group: BackupGroup, now: Timestamp) -> bool:
    """Whether a run is to begin; a backup on a node that is away counts until it is old."""
    homes = [homes_of(state)[name] for name in group.names]
    source = ready_home(state, group)
    if source is None or any(home.hold for home in homes):
        return False
    if not unfinished_volumes(state).isdisjoint(group.names):
        return False
    if any(doubt_about(state, name) for name in group.names):  # this may be an outdated copy
        return False
    if waits_for_start(state, group, source.id, last_backup_at, now):
        return False
    if group.is_default and (not targets(state, group, source) or _is_new(state, group, now)):
        return False
    if any(homes_of(state)[name].backup_error for name in with_room(state, group.names)):
        return may_retry(state, group, last_backup_at, now)
    sets = good_sets(state, group)
    fresh = sum(0 <= now - kept.taken_at < _lifetime_ns(group, kept, source) for kept in sets)
    return fresh < group.backups and (not fresh or fresh < len(targets(state, group, source)))


def _is_new(state: ClusterState, group: BackupGroup, now: Timestamp) -> bool:
    """Whether a group has never had a backup, and its services have only just begun to run."""
    if any(last_backup_at(state, name) for name in group.names):
        return False
    services = {desired.service.id for desired in group.members.values()}
    statuses = (task.status for one in services for task in state.tasks_of_service(one))
    times = [status.timestamp for status in statuses if status.state >= TaskState.STARTING]
    return bool(times) and 0 <= now - min(times) < FIRST_START_NS


def _lifetime_ns(group: BackupGroup, kept: BackupSet, source: Node) -> int:
    """Return for how long backups need no successor; a volume's first files do not wait for one."""
    were_empty = {backup.volume for backup in kept.backups if backup.is_empty}
    has_first_files = any(
        volume.name in were_empty and not volume.is_empty for volume in source.volumes or ()
    )
    return FIRST_START_NS if group.is_default and has_first_files else group.every_ns


def dumping_task(state: ClusterState, group: BackupGroup, name: str, source: Node) -> str:
    """Return the task in whose container the dump of a volume is written.

    The task must have been started with this dump command, or be up to date. Otherwise a deploy
    token could replace settings that it has no right to, and have its command run in the old task
    that still has them.

    Raises:
        Unavailable: none runs.
    """
    policy, service, _ = group.members[name]
    is_outdated = OutdatedCheck(state, service)
    for task in state.tasks_of_service(service.id):
        is_here = task.node_id == source.id and _can_dump(task.status)
        if is_here and task.is_wanted and any(volume.name == name for volume in volumes_of(task)):
            own = dict(policies_of(task)).get(name)
            if (own is not None and own.dump == policy.dump) or not is_outdated(task):
                return task.id
    raise Unavailable(
        f"the dump needs a task of service {service.spec.name} with its present settings, and none"
        " runs"
    )


def _can_dump(status: TaskStatus) -> bool:
    """Whether a task is running, or is left at work with a closed port or a failed check."""
    is_left_at_work = status.awaits_ports or status.failed_check is not None
    return status.state is TaskState.RUNNING or (is_left_at_work and not status.awaits_dump)


def next_moment(state: ClusterState, group: BackupGroup, now: Timestamp) -> Timestamp:
    """Return the time for a run: later than all before, even if the clock was set back."""
    sent = (backup for node in state.nodes for backup in node.backups if backup.generation)
    times = [backup.taken_at + 1 for backup in sent if backup.volume in group.members]
    return Timestamp(max([now, *(time for time in times if time < now + _YEAR_NS)]))


def note_error(tx: Transaction, group: BackupGroup, error: str) -> None:
    """Store why a run has failed, "" if it has not.

    The loss of the volumes' node is no failure of their backups, and must not prevent a failover.
    A volume that lacks room keeps that error until it has found some (`default_room.note_room`).
    """
    for name in group.names:
        source = home_node(tx.state, name)
        if error and source is not None and source.status.state == "down":
            continue
        home = homes_of(tx.state).get(name)
        if home and home.backup_error != error and not lacks_room(tx.state, name):
            set_home(tx, name, replace(home, backup_error=error, lacks_room=False))
