"""Decides when volumes are backed up, and to which nodes; `retention` says which backups stay.

`leader.runs` carries it out. Times that end in `_s` are of the leader's monotonic clock.

A *group* is the volumes that are backed up at one moment. A volume's *home* records the node with
its data. A *generation* of the data lasts until it is replaced, as by a restore. A *mirror* is the
local snapshot that a run reads.

Where no other node could ever keep a group's backups, a run that a user or a deployment asks for
leaves them on the volumes' own node. They can undo a mistake, but `health.good_sets` never counts
them as protection. Scheduled runs make no such backups.

This module matches text of older nodes, tar and rsync.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.errors import ClusterError, DiskFull, FailedPrecondition, Unavailable
from cluster.features.backups.rules.groups import (
    BackupGroup,
    backed_up_names,
    backup_sets,
    by_run,
    group_of,
    groups_of,
    is_current,
    is_starting,
    volumes_in,
)
from cluster.features.backups.rules.health import backed_up_group, good_sets, own_sets, with_data
from cluster.features.backups.rules.pauses import WAYS_OUT, delays_retry, last_pause
from cluster.features.backups.rules.retention import current_on
from cluster.features.backups.rules.stack_runs import peers_of
from cluster.features.volumes.rules import common_source
from cluster.locality.exchanges import unfinished_volumes
from cluster.locality.homes import check_free, home_node, homes_of, set_home
from cluster.locality.policies import policies_of
from cluster.locality.restored import check_certain, doubt_about
from cluster.locality.storage import Storage, storage_map
from cluster.model.constraint import node_fits, parse
from cluster.model.hooks import has_project_files
from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.model.task import TaskStatus
from cluster.model.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import (
    BACKUPS_FEATURE,
    BLOCKS_FEATURE,
    MAX_PAUSE_HINT,
    FrozenVolume,
    VolumeBackup,
    VolumeHome,
)
from cluster.model.volume_mounts import volumes_of
from cluster.orchestrator.outdated_tasks import OutdatedCheck
from cluster.store.formats import can_use_format
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api import legacy_phrases
from stack.engine_api.anonymous_volumes import is_anonymous
from stack.engine_api.project_files import FEATURE as FILES

SETTLE_S: Final = 5.0
"""After a run, nodes have so long to report its backups. Each failure doubles the wait."""

_YEAR_NS: Final = 365 * 24 * 3600 * SECOND_NS
"""A backup from further in the future is taken for the work of a wrong clock, and is ignored."""

_MOST_DOUBLINGS: Final = 8
"""The wait after failures grows to about twenty minutes, and no further."""

_MOST_KEEPERS: Final = 32
"""How many of the nodes that were last sent a volume's backups are recorded with its home."""

_ERROR_CHARACTERS: Final = 600
"""How much of a run's errors is stored; every volume of the group has a copy."""

_STARTING_INTERVALS: Final = 2
"""For how many intervals after the last backup a starting service may put off the next one."""

_NAMED_NODES: Final = 5
"""How many nodes a message names."""

_BACKUPS_FORMAT: Final = 2
"""The first stored format that has the records of backups."""

_NO_SPACE: Final = "No space left on device"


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
    has_failed = any(name not in homes or homes[name].backup_error for name in group.names)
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
    return is_sound(state, group) and not is_starting(state, group, source.id)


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


def common_first(
    nodes: Sequence[Node], of_all: Sequence[Sequence[Node]], taken: Collection[NodeId]
) -> list[Node]:
    """Order the targets of a group so that the groups of its node could fail over together.

    `of_all` has the targets of each of those groups, and the `taken` nodes have got some already.
    """
    suited = Counter(node.id for possible in of_all for node in possible)
    return sorted(
        nodes, key=lambda node: (bool(node.full_disks), node.id not in taken, -suited[node.id])
    )


def _wait_s(
    state: ClusterState, group: BackupGroup, last: LastRun, now: Timestamp, now_s: float
) -> float:
    if any(
        desired.policy != last.group.members[name].policy for name, desired in group.members.items()
    ):
        return 0  # a user may have fixed what has failed
    if last.lacked_nodes and has_targets(state, group):
        return 0  # a node has joined, or is back
    every_s = group.every_ns / SECOND_NS
    if next_moment(state, group, now) > now:
        return every_s  # the clock was set back, so the ages of the backups say nothing
    if not (last.failures or last.lacked_nodes or is_settling(state, group, last, now_s)):
        return 0  # the nodes have reported its backups, so their ages decide
    return min(SETTLE_S * 2.0**last.failures, every_s)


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
    if not can_use_format(state, _BACKUPS_FORMAT):
        raise FailedPrecondition("a manager has an older stackd", "finish the upgrade first")
    for volume in group.names:
        check_free(state, volume)
        check_certain(state, volume)
    source = common_source(state, group.names, now)
    if not requested_targets(state, group, source):
        raise FailedPrecondition(lack_of_nodes(state, group, 0))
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
    hints = {MAX_PAUSE_HINT: f": {WAYS_OUT}"}
    texts = (error.text + hints.get(error.hint, "") for error in errors)
    return "; ".join(dict.fromkeys(texts))[:_ERROR_CHARACTERS]


def is_due(state: ClusterState, group: BackupGroup, now: Timestamp) -> bool:
    """Whether a run is to begin; a backup on a node that is away counts until it is old."""
    homes = [homes_of(state)[name] for name in group.names]
    source = state.node(homes[0].node_id)
    if source is None or source.status.state != "ready" or any(home.hold for home in homes):
        return False
    if not unfinished_volumes(state).isdisjoint(group.names):
        return False
    if not can_use_format(state, _BACKUPS_FORMAT):  # an older leader has stored the label
        return False
    if any(doubt_about(state, name) for name in group.names):  # this may be an outdated copy
        return False
    ages = [now - kept.taken_at for kept in good_sets(state, group)]
    is_overdue = bool(ages) and ages[0] >= _STARTING_INTERVALS * group.every_ns
    if is_starting(state, group, source.id) and not is_overdue:
        return False  # a database that is half set up makes no good backup
    if any(home.backup_error for home in homes):
        return not delays_retry(last_pause(state, group), group.every_ns, now)
    fresh = sum(0 <= age < group.every_ns for age in ages)
    return fresh < group.backups and (not fresh or fresh < len(targets(state, group, source)))


def targets(state: ClusterState, group: BackupGroup, source: Node) -> list[Node]:
    """Return the other nodes that can keep backups now, the best first."""
    services = storage_map(state).group_of(Storage("volume", group.names[0])).services
    has_files = any(has_project_files(service.spec.task_template) for service in services)

    def rank(node: Node) -> tuple[bool, bool, int, int, str]:
        newest = max(
            (backup.taken_at for backup in current_on(state, node, group.members)), default=0
        )
        kept_bytes = sum(backup.size_bytes for backup in node.backups)
        is_old = has_files and not node.supports(FILES)  # it could not take the services over
        return bool(node.full_disks), is_old, -newest, kept_bytes, node.id

    others = _fitting_nodes(state, group, source)
    able = (node for node in others if node.accepts_tasks and node.supports(BACKUPS_FEATURE))
    return sorted(able, key=rank)


def has_targets(state: ClusterState, group: BackupGroup) -> bool:
    """Whether another node can keep the backups of a group now."""
    source = home_node(state, group.names[0])
    return source is not None and bool(targets(state, group, source))


def requested_targets(state: ClusterState, group: BackupGroup, source: Node) -> list[Node]:
    """Return the nodes for a backup that was asked for: the `targets`, or `source` if alone."""
    return [source] if is_alone(state, group, source) else targets(state, group, source)


def is_alone(state: ClusterState, group: BackupGroup, source: Node) -> bool:
    """Whether no other node could keep backups, even if all were ready, active and upgraded."""
    return not _fitting_nodes(state, group, source)


def _fitting_nodes(state: ClusterState, group: BackupGroup, source: Node) -> list[Node]:
    """Return the other nodes that meet the constraints of all services that need the volumes.

    Constraints that name a single node are ignored, as no other node could meet them.
    """
    services = storage_map(state).group_of(Storage("volume", group.names[0])).services
    asking = (desired.service for desired in group.members.values())
    placements = filter(
        None, (service.spec.task_template.placement for service in (*services, *asking))
    )
    written = (text for placement in placements for text in placement.constraints)
    constraints = [text for text in written if not _names_one_node(text)]
    return [node for node in state.nodes if node.id != source.id and node_fits(constraints, node)]


def _names_one_node(text: str) -> bool:
    constraint = parse(text)
    return constraint.is_equal and constraint.key.lower() in ("node.hostname", "node.id")


def lack_of_nodes(state: ClusterState, group: BackupGroup, found: int) -> str:
    """Return why there are only so many nodes for the backups."""
    old = sorted(n.shown_name for n in state.nodes if not n.supports(BACKUPS_FEATURE))
    named = ", ".join(old[:_NAMED_NODES])
    way_out = f"upgrade stackd on {named}" if old else "start or add one, or ask for fewer"
    return (
        f"too few nodes can keep a backup, as backups: {group.backups} needs as many other active"
        f" nodes that meet the service's constraints, and has {found}: {way_out}"
    )


def delivery_text(group: BackupGroup, source: Node, keeper: Node) -> str:
    """Tell a user where a run has left its backups, and warn if that is the volumes' own node."""
    there = keeper.shown_name
    text = f"backed up {', '.join(group.names)} on {there}"
    if keeper.id == source.id:
        text += f"; no other node can keep this backup, so it does not survive the loss of {there}"
    return text


def basis_on(state: ClusterState, node: Node, name: str) -> VolumeBackup | None:
    """Return the backup on a node that the next one builds on: the newest that is not damaged."""
    return next((b for b in reversed(current_on(state, node, [name])) if not b.is_damaged), None)


def managers_know_blocks(state: ClusterState) -> bool:
    """Whether any manager could restore a block-wise backup, if it came to lead."""
    return all(node.supports(BLOCKS_FEATURE) for node in state.nodes.find("role", "manager"))


def check_replaced(state: ClusterState, name: str) -> None:
    """Check that the stale backups of a volume that asks for backups are not its only ones.

    Raises:
        FailedPrecondition: the volume has no undamaged backup of its present data.
    """
    is_good = (not kept.backups[0].is_damaged for kept in backup_sets(state, [name]))
    if name in backed_up_names(state) and not any(is_good):
        raise FailedPrecondition(
            f"volume {name} has no newer backup, so the stale ones are its last: run `stack backup"
            f" run {name}` first, or remove all with `stack backup rm {name}`"
        )


def is_lack_of_room(error: ClusterError) -> bool:
    """Whether a node has refused a backup as its disk is full.

    Older nodes say so only in words, and so do tar and rsync.
    """
    is_in_words = legacy_phrases.DISK_FULL in error.text or _NO_SPACE in error.text
    return isinstance(error, DiskFull) or is_in_words


def dumping_task(state: ClusterState, group: BackupGroup, name: str, source: Node) -> str:
    """Return the task in whose container the dump of a volume is written.

    The task must have been started with this dump command, or be up to date. Otherwise a deploy
    token could replace settings that it has no right to, and have its command run in the old task
    that still has them.

    Raises:
        Unavailable: none runs.
    """
    policy, service = group.members[name]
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


def accept(
    tx: Transaction, before: VolumeHome, frozen: FrozenVolume, backup: VolumeBackup
) -> VolumeBackup:
    """Complete the record of a backup, and store the generation of its data in the home.

    `before` is the volume's home at the time when its snapshot was taken. Data that was never
    backed up begins a generation, and so does a directory that was made anew.

    Raises:
        ClusterError: the data must not replace the backups.
    """
    name = backup.volume
    check_certain(tx.state, name)
    home = check_home(tx.state, name, before.node_id, before.generation)
    if home.mark not in ("", frozen.mark):
        home = replace(home, generation=0, origin=None)
    full = (kept for node in tx.state.nodes for kept in node.backups if not kept.is_empty)
    is_emptied = frozen.is_empty and any(b.volume == name and is_current(b, home) for b in full)
    # An anonymous volume is often a cache, which must not stop the backups of its group.
    if is_emptied and not is_anonymous(name, backup.labels):
        raise FailedPrecondition(
            f"volume {name} is empty, so its backups stay as they are: restore one of `stack backup"
            f" ls {name}`, or write a file to the volume if it is meant to be empty"
        )
    home = replace(home, generation=home.generation or backup.taken_at, mark=frozen.mark)
    set_home(tx, name, home)
    facts = {"size_bytes": frozen.size_bytes, "digest": frozen.digest, "is_empty": frozen.is_empty}
    return replace(backup, generation=home.generation, **facts)


def check_home(state: ClusterState, name: str, node_id: NodeId, generation: int) -> VolumeHome:
    """Return the home of a volume.

    Raises:
        Unavailable: it has data of another generation by now, or on another node.
    """
    home = homes_of(state).get(name)
    if home is None or (home.node_id, home.generation) != (node_id, generation):
        raise Unavailable(f"volume {name} was moved or replaced meanwhile")
    return home


def add_keeper(tx: Transaction, group: BackupGroup, node_id: NodeId) -> None:
    """Record that a node is sent backups, so that its reports of them count."""
    for name in group.names:
        home = homes_of(tx.state).get(name)
        if home and node_id not in home.keepers:
            set_home(tx, name, replace(home, keepers=(*home.keepers, node_id)[-_MOST_KEEPERS:]))


def note_error(tx: Transaction, group: BackupGroup, error: str) -> None:
    """Store why a run has failed, "" if it has not.

    The loss of the volumes' node is no failure of their backups, and must not prevent a failover.
    """
    for name in group.names:
        source = home_node(tx.state, name)
        if error and source is not None and source.status.state == "down":
            continue
        home = homes_of(tx.state).get(name)
        if home and home.backup_error != error:
            set_home(tx, name, replace(home, backup_error=error))
