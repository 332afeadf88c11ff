"""Decides which backup can take the place of a lost volume, and whether a failover is safe.

`leader.recovery` carries the decision out. Only the newest backup is chosen here, unless a user
names a node or a backup; `lost_sources` looks further.

A volume's *home* is the node that has its data, and a *set* is the backups of its group on one
node.
"""

from collections.abc import Iterator, Sequence
from shlex import quote
from typing import Final, NamedTuple

from cluster.errors import FailedPrecondition, NotFound
from cluster.features.backups.rules import groups
from cluster.features.backups.rules.health import max_age_ns, with_data
from cluster.features.backups.rules.lease_limits import limits_of
from cluster.features.backups.rules.memory import size_class
from cluster.features.backups.rules.obstacles import shown_name, stranded
from cluster.features.backups.rules.restore_plan import DAMAGE_HINT
from cluster.features.backups.rules.stack_runs import (
    common_moment,
    moments_of,
    sets_at,
    were_together,
)
from cluster.features.volumes.rules import nodes_with_front, why_not_on
from cluster.locality.homes import check_free, home_node, homes_of
from cluster.locality.renewal import REBOOT_NS, has_only_caches, is_renewable
from cluster.locality.storage import Storage, storage_map
from cluster.locality.twins import twins_in_failover
from cluster.model.nodes.node import Node
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import volumes_of
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume_recovery import UNFENCED
from cluster.store.state import ClusterState
from stack.engine_api.releases import OLDEST_RELEASE, is_too_old
from stack.engine_api.wording import counted

_UNITS_S: Final = {"day": 86400, "hour": 3600, "minute": 60}
_FEWEST_UNITS: Final = 2  # an age is shown in the largest unit of which it has so many

CommonMoments = dict[tuple[object, ...], Timestamp | None]
"""What `newest_sets` has found in one state; without it, a stack would cost its size squared."""


class TimedText(NamedTuple):
    """A text with an age in it, and the time at which that age has to be worded anew."""

    text: str
    until: Timestamp


def lost_with(state: ClusterState, name: str) -> tuple[str, ...]:
    """Return the volumes that are recovered together: those of a group that were on one node."""
    group = groups.group_of(state, name)
    if group is None:
        return (name,)
    homes = homes_of(state)
    nodes = {volume: homes[volume].node_id if volume in homes else None for volume in group.names}
    return tuple(volume for volume in group.names if nodes[volume] == nodes[name])


def check_lost(state: ClusterState, name: str, names: Sequence[str], target: Node) -> None:
    """Check that a volume's data is out of reach, and that no task at work has one of `names`.

    Raises:
        FailedPrecondition: the volume is not lost, or a task still uses one of `names`.
    """
    home = homes_of(state).get(name)
    for node in state.nodes:
        if node.status.state == "down":
            continue
        # Without a recorded home, the data may be on any node other than the target.
        is_home = node.id == home.node_id if home is not None else node.id != target.id
        if is_home and node.has_volume(name):
            if node.status.state != "ready":
                raise FailedPrecondition(
                    f"volume {name} is on {node.shown_name}, which has not registered yet: retry"
                    " when it is down"
                )
            is_being_restored = home is not None and home.hold is not None and node.id == target.id
            if not is_being_restored:
                raise FailedPrecondition(
                    f"volume {name} is not lost: its data is on {node.shown_name}, which is ready",
                    f"to go back to one of `stack backup ls {name}`, add --id ID",
                )
        for task in users_of(state, node, names):
            if task.is_wanted and not task.status.state.is_terminal:
                raise FailedPrecondition(
                    f"{task.name} still uses a volume that is recovered with {name}: stop it first"
                )


def choose_backups(
    state: ClusterState,
    name: str,
    node: Node | None,
    now: Timestamp,
    backup_id: str = "",
    *,
    allows_damage: bool = False,
) -> groups.BackupSet:
    """Return the newest backups of a volume and those that are lost with it, or those on `node`.

    With `backup_id` they are those of that backup's moment. Otherwise a run that the node did not
    finish for all volumes of the stack is passed over.

    Raises:
        NotFound: there are none.
        FailedPrecondition: they cannot be restored; the text names others.
    """
    names = lost_with(state, name)
    current = groups.restorable_sets(state, names)
    every = groups.restorable_sets(state, names, former=True)
    if backup_id:
        found = groups.sets_with_id(state, names, name, backup_id, node)
    elif node is not None:
        found = [kept for kept in (*current, *every) if kept.node.id == node.id][:1]
    else:
        found = newest_sets(state, name, {})
    for volume in names:
        check_free(state, volume)
    if usable := [
        kept for kept in found if not obstacle_on_keeper(state, kept, allows_damage=allows_damage)
    ]:
        return best_place(state, name, usable)
    others = _alternative(state, name, current or every, now)
    if not found:
        where = ""
        if node is not None:
            where = f" on {node.shown_name}"
        elif others:
            where = " of its last data"
        raise NotFound(f"volume {' with '.join(names)} has no backup{where}{others}")
    which = "backup" if node is not None or backup_id else "newest backup"
    raise FailedPrecondition(
        f"the {which} of volume {name} is on {found[0].node.shown_name},"
        f" {obstacle_on_keeper(state, found[0], allows_damage=allows_damage)}{others}",
        DAMAGE_HINT if found[0].is_damaged and not allows_damage else "",
    )


def newest_sets(state: ClusterState, name: str, known: CommonMoments) -> list[groups.BackupSet]:
    """Return the backups that replace a lost volume and its group, a set for each of their nodes.

    They are of the last run that has all of the stack's volumes from the lost node, if there is
    one. The moment of that run is added to `known`.
    """
    names = lost_with(state, name)
    moment = _common_moment(state, name, known)
    if found := sets_at(state, names, moment) if moment else []:
        return found
    current = groups.restorable_sets(state, names)
    return [kept for kept in current if kept.taken_at == current[0].taken_at]


def best_place(
    state: ClusterState, name: str, usable: Sequence[groups.BackupSet]
) -> groups.BackupSet:
    """Choose among the nodes with a lost volume's backups, so that its stack stays together."""
    if len(usable) == 1:
        return usable[0]
    homes = homes_of(state)
    peers = were_together(state, name)

    def can_join(peer: groups.BackupGroup, kept: groups.BackupSet) -> bool:
        first = peer.names[0]
        if homes[first].node_id != homes[name].node_id:  # it is restored already
            return homes[first].node_id == kept.node.id
        has_backup = any(b.volume == first and b.shows(kept.taken_at) for b in kept.node.backups)
        return has_backup and not why_not_on(state, kept.node, peer.names)

    def rank(kept: groups.BackupSet) -> tuple[bool, bool, int, bool, int]:
        cannot_start = bool(why_not_on(state, kept.node, kept.names))
        joined = sum(can_join(peer, kept) for peer in peers)
        of_stack = [*kept.names, *(peer.names[0] for peer in peers)]
        is_unseen = kept.node.id not in nodes_with_front(state, of_stack)
        return kept.is_damaged, cannot_start, -joined, is_unseen, -size_class(kept.node)

    return min(usable, key=rank)


def _common_moment(state: ClusterState, name: str, known: CommonMoments) -> Timestamp | None:
    """Return the moment of the last run that has all of the stack's volumes from a lost node."""
    group = groups.group_of(state, name)
    if group is None or not group.stack or name not in homes_of(state):
        return None
    own = with_data(state, group)
    newest = max((at for volume in own.names for at in moments_of(state, volume)), default=0)
    key = (group.stack, group.every_ns, group.backups, homes_of(state)[name].node_id, newest)
    if key not in known:
        peers = were_together(state, name)
        known[key] = common_moment(state, [own, *peers]) if peers else None
    return known[key]


def is_restored_unasked(state: ClusterState, name: str) -> bool:
    """Whether a volume is a cache that comes back from its backup without `failover_after`.

    Its service would start empty on another node if it had no backups (`locality.renewal`). It does
    not wait for its old task either way. A node that was drained is down on purpose.
    """
    group = groups.group_of(state, name)
    if group is None or not group.backups or name not in homes_of(state):
        return False
    if any(desired.policy.failover_after_s for desired in group.members.values()):
        return False
    node = home_node(state, name)
    if is_renewable(state, name) or (node is not None and node.spec.availability == "drain"):
        return False
    return has_only_caches(state, storage_map(state).group_of(Storage("volume", name)))


def fails_over_after_s(state: ClusterState, name: str) -> int:
    """Return about how long a failover waits, 0 if there is none; raises as `stops_after_s`."""
    if is_restored_unasked(state, name):
        return REBOOT_NS // SECOND_NS
    return stops_after_s(state, name)


def stops_after_s(state: ClusterState, name: str) -> int:
    """Return after how many seconds without a manager nothing writes to a volume on its node.

    The result is 0 if the volume has no failover. A task that was started with a longer
    `failover_after` than the present one makes the time longer.

    Raises:
        FailedPrecondition: the policy asks for a failover, but that is not safe, the node was
            switched off on purpose, or the service could not start on the backup.
    """
    group = groups.group_of(state, name)
    node = home_node(state, name)
    if group is None or node is None:
        return 0
    failover_after_s = group.members[name].policy.failover_after_s
    if not failover_after_s:
        return 0
    users = list(users_of(state, node, lost_with(state, name)))
    if reason := next(_against_failover(state, name, group, node, users), ""):
        raise FailedPrecondition(reason)
    if node.offers(UNFENCED):
        raise FailedPrecondition(
            f"{node.shown_name} stops no containers, since no failover was possible before"
        )
    limits_s = [min(limits_of(task).values()) for task in users if _may_run(task)]
    return max([failover_after_s, *limits_s])


def can_never_fail_over(state: ClusterState, name: str, node: Node) -> bool:
    """Whether the services of a volume on a node rule its failover out, whatever happens."""
    group = groups.group_of(state, name)
    return group is not None and any(_lasting_obstacles(state, name, group, node))


def users_of(state: ClusterState, node: Node, names: Sequence[str]) -> Iterator[Task]:
    """Yield the tasks of a node that mount one of the volumes, ended ones too."""
    for task in state.tasks_of_node(node.id):
        if any(volume.name in names for volume in volumes_of(task)):
            yield task


def age_of(moment: Timestamp, now: Timestamp) -> TimedText:
    """Return the time since a moment in words, and the time at which those words change."""
    age_s = max(0, now - moment) // SECOND_NS
    fitting = (unit for unit, unit_s in _UNITS_S.items() if age_s >= _FEWEST_UNITS * unit_s)
    unit = next(fitting, "minute")
    unit_s = _UNITS_S[unit]
    number = age_s // unit_s
    text = counted(number, unit) if number else "less than a minute"
    return TimedText(text, Timestamp(moment + (number + 1) * unit_s * SECOND_NS))


def _alternative(
    state: ClusterState, name: str, sets: Sequence[groups.BackupSet], now: Timestamp
) -> str:
    """Return the end of an error that names the first of `sets` that can be restored, or ""."""
    for kept in sets:
        if not obstacle_on_keeper(state, kept):
            there = kept.node.shown_name
            return (
                f"; one that is {age_of(kept.taken_at, now).text} old is on {there}:"
                f" `stack backup restore {name} --from-node {quote(there)}`"
            )
    return ""


def _against_failover(
    state: ClusterState, name: str, group: groups.BackupGroup, node: Node, users: Sequence[Task]
) -> Iterator[str]:
    """Yield the reasons against the failover of a volume, whose `users` are tasks on `node`."""
    names = lost_with(state, name)
    live = [task for task in users if _may_run(task)]
    if node.spec.availability == "drain":
        yield f"{node.shown_name} is drained"
    yield from _lasting_obstacles(state, name, group, node)
    for task in live:
        if not limits_of(task):
            yield f"{task.name} was started without failover_after"
    for volume in node.volumes or ():
        if volume.name in names:
            for writer in volume.writers:
                yield f"container {writer} is not a task and may still write"
    if is_too_old(node.stackd_version):  # it is refused, and may not stop its containers
        yield f"{node.shown_name} has a release before {OLDEST_RELEASE}"
    if not any(limits_of(task) for task in users):
        yield f"it is not known what runs on {node.shown_name}"
    if not live:
        for task in _stopped(users):
            yield f"{task.name} was stopped before its node went down"
    ages_ns = [node.status.since - kept.taken_at for kept in groups.backup_sets(state, names)]
    if homes_of(state)[name].backup_error and min(ages_ns, default=0) > max_age_ns(group):
        yield "backups had been failing, and more would be lost than `every` says"


def _lasting_obstacles(
    state: ClusterState, name: str, group: groups.BackupGroup, node: Node
) -> Iterator[str]:
    """Yield the reasons against a failover that only a change of the services would end."""
    yield from _left_behind(state, name, group, node)
    service = group.members[name].service
    if members := twins_in_failover(state, service, only_members=True):
        others = ", ".join(members) if members != [service.spec.name] else "its other replicas"
        yield f"{service.spec.name} replicates with {others}, and must not go back"


def _may_run(task: Task) -> bool:
    """Whether a task's container may still run; nobody knows that of an orphaned one."""
    return task.status.state is TaskState.ORPHANED or not task.status.state.is_terminal


def _left_behind(
    state: ClusterState, name: str, group: groups.BackupGroup, node: Node
) -> Iterator[str]:
    """Yield why the services of a volume would not have all their storage after its failover."""
    leased = [
        volume for volume, desired in group.members.items() if desired.policy.failover_after_s
    ]
    needed = storage_map(state).group_of(Storage("volume", name))
    for storage, nodes in stranded(state, needed, leased, group.dumps):
        if node.id in nodes and storage.kind == "path":
            yield f"{shown_name(state, storage)} would stay on {node.shown_name}"
        elif node.id in nodes:
            yield f"{shown_name(state, storage)} has no failover_after"


def _stopped(tasks: Sequence[Task]) -> list[Task]:
    """Return the last task of each service, if the cluster has shut it down."""
    last = {task.service_id: task for task in sorted(tasks, key=lambda task: task.meta.created_at)}
    return [task for task in last.values() if task.status.state is TaskState.SHUTDOWN]


def obstacle_on_keeper(
    state: ClusterState, backups: groups.BackupSet, *, allows_damage: bool = False
) -> str:
    """Return why backups cannot be restored, as words that follow their node's name, if any."""
    node = backups.node
    homes = homes_of(state)
    if backups.is_damaged and not allows_damage:
        return "and is damaged"
    if node.status.state != "ready":
        return f"which is {node.status.state}"
    for name in set(backups.names) & {volume.name for volume in node.volumes or ()}:
        if name not in homes or node.id not in homes[name].former_nodes:
            remove = f"stack volume rm --node {quote(node.shown_name)} {name}"
            return f"which has other data in a volume {name} (`{remove}` removes it)"
    return ""
