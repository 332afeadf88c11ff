"""Decides which backup can take the place of a lost volume, and whether a failover is safe.

`leader.recovery` carries it out, and the scheduler tells the tasks that
wait. Only the newest backup is restored unless a user names a node.
"""

from collections.abc import Iterator, Sequence
from shlex import quote
from typing import Final, NamedTuple

from cluster.errors import FailedPrecondition, NotFound
from cluster.features.backups.rules import groups
from cluster.features.backups.rules.health import max_age_ns
from cluster.features.backups.rules.obstacles import shown_name, stranded
from cluster.features.volumes.rules import why_not_on
from cluster.locality.homes import check_free, home_node, homes_of
from cluster.locality.policies import policies_of
from cluster.locality.storage import Storage, storage_map
from cluster.model.node import Node
from cluster.model.task import Task
from cluster.model.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume_mounts import volumes_of
from cluster.model.volume_recovery import FEATURE
from cluster.store.state import ClusterState
from stack.engine_api.phrases import RESTORE_COMMAND

_UNITS: Final = (("day", 86400), ("hour", 3600), ("minute", 60))


class Offer(NamedTuple):
    """A text with an age in it, which is right `until` then."""

    text: str
    until: Timestamp


def limits_of(task: Task) -> dict[str, int]:
    """Return for how many seconds a task may go on without a manager, by volume."""
    return {name: one.failover_after_s for name, one in policies_of(task) if one.failover_after_s}


def lost_with(state: ClusterState, name: str) -> tuple[str, ...]:
    """Return the volumes that are recovered together: those of a group that were on one node."""
    group = groups.group_of(state, name)
    homes = homes_of(state)
    nodes = {
        n: homes[n].node_id if n in homes else None for n in (group.names if group else [name])
    }
    return tuple(one for one in nodes if nodes[one] == nodes[name])


def check_lost(state: ClusterState, name: str, names: Sequence[str], target: Node) -> None:
    """Check that a volume's data is out of reach, and that no task at work has one of `names`.

    Raises:
        FailedPrecondition: its own data can be used.
    """
    home = homes_of(state).get(name)
    for node in state.nodes:
        is_home = node.id == home.node_id if home is not None else node.id != target.id
        if node.has_volume(name) and is_home and node.status.state != "down":
            if node.status.state != "ready":
                raise FailedPrecondition(
                    f"volume {name} is on {node.shown_name}, which has not registered yet: retry"
                    " when it is down"
                )
            if not (home is not None and home.hold is not None and node.id == target.id):
                raise FailedPrecondition(
                    f"volume {name} is not lost: its data is on {node.shown_name}, which is ready",
                    f"to go back to one of `stack backup ls {name}`, add --id ID",
                )
        for task in users_of(state, node, names) if node.status.state != "down" else ():
            if task.is_wanted and not task.status.state.is_terminal:
                raise FailedPrecondition(
                    f"{task.name} still uses a volume that is recovered with {name}: stop it first"
                )


def choose_backups(
    state: ClusterState, name: str, node: Node | None, now: Timestamp, backup_id: str = ""
) -> groups.BackupSet:
    """Return the newest backups of a volume and those that are lost with it, or those on `node`.

    With `backup_id` they are those of that backup's moment.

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
        found = [one for one in (*current, *every) if one.node.id == node.id][:1]
    else:
        found = [one for one in current if one.taken_at == current[0].taken_at]
    for one in names:
        check_free(state, one)
    if usable := [one for one in found if not _obstacle(state, one)]:
        return min(usable, key=lambda one: bool(why_not_on(state, one.node, one.names)))
    others = "".join(
        f"; one that is {age_of(one.taken_at, now).text} old is on {one.node.shown_name}:"
        f" `stack backup restore {name} --from {quote(one.node.shown_name)}`"
        for one in [one for one in current or every if not _obstacle(state, one)][:1]
    )
    if not found:
        where = f" on {node.shown_name}" if node is not None else " of its last data" * bool(others)
        raise NotFound(f"volume {' with '.join(names)} has no backup{where}{others}")
    which = "backup" if node is not None or backup_id else "newest backup"
    raise FailedPrecondition(
        f"the {which} of volume {name} is on {found[0].node.shown_name},"
        f" {_obstacle(state, found[0])}{others}"
    )


def stops_after_s(state: ClusterState, name: str) -> int:
    """Return after how long without a manager nothing can write to a volume on its node.

    0 if it has no failover. What counts for the time is how tasks there were started.

    Raises:
        FailedPrecondition: its policy asks for that, but it is not safe, the node was switched off
            on purpose, or the service could not start on the backup.
    """
    group = groups.group_of(state, name)
    node = home_node(state, name)
    members = group.members if group is not None else {}
    if node is None or name not in members or not members[name].policy.failover_after_s:
        return 0
    names = lost_with(state, name)
    users = list(users_of(state, node, names))
    live = [
        t for t in users if t.status.state is TaskState.ORPHANED or not t.status.state.is_terminal
    ]
    writers = [w for volume in node.volumes or () if volume.name in names for w in volume.writers]
    assert group is not None
    ages_ns = [node.status.since - one.taken_at for one in groups.backup_sets(state, names)]
    is_stale = homes_of(state)[name].backup_error and min(ages_ns, default=0) > max_age_ns(group)
    reasons = (
        *[f"{node.shown_name} is drained"] * (node.spec.availability == "drain"),
        *_left_behind(state, name, group, node),
        *(f"{t.name} was started without failover_after" for t in live if not limits_of(t)),
        *(f"container {writer} is not a task and may still write" for writer in writers),
        *[f"{node.shown_name} has an older stackd"] * (not node.supports(FEATURE)),
        *[f"it is not known what runs on {node.shown_name}"] * (not any(map(limits_of, users))),
        *(f"{t.name} was stopped before its node went down" for t in _stopped(users) if not live),
        *["backups had been failing, and more would be lost than `every` says"] * bool(is_stale),
    )
    if reasons:
        raise FailedPrecondition(reasons[0])
    limits_s = (min(limits_of(task).values()) for task in live)
    return max((members[name].policy.failover_after_s, *limits_s))


def users_of(state: ClusterState, node: Node, names: Sequence[str]) -> Iterator[Task]:
    """Yield the tasks of a node that mount one of the volumes, ended ones too."""
    for task in state.tasks_of_node(node.id):
        if any(volume.name in names for volume in volumes_of(task)):
            yield task


def offer_for(state: ClusterState, name: str, now: Timestamp) -> Offer | None:
    """Return how old the newest backup of a lost volume is, and how it is restored."""
    has_backups = any(node.backups for node in state.nodes)
    sets = groups.restorable_sets(state, lost_with(state, name)) if has_backups else []
    if not sets:
        setting = state.cluster and state.cluster.offsite
        if not (saved := setting and setting.saved.get(name)) or not saved.at:
            return None
        age = age_of(saved.at, now)
        command = f"{RESTORE_COMMAND}--offsite {name} --node NODE`"
        return Offer(
            f"the newest backup is {age.text} old, off-site: {command} restores it", age.until
        )
    newest = min(sets, key=lambda one: (-one.taken_at, bool(_obstacle(state, one))))
    age = age_of(newest.taken_at, now)
    obstacle = _obstacle(state, newest)
    text = f"the newest backup is {age.text} old, on {newest.node.shown_name}"
    if obstacle:
        return Offer(f"{text}, {obstacle}: see {RESTORE_COMMAND}{name}`", age.until)
    text += f": {RESTORE_COMMAND}{name}` restores it"
    try:
        if (limit_s := stops_after_s(state, name)) and (
            error := homes_of(state)[name].failover_error
        ):
            text += f"; automatic failover failed, and is retried: {error}"
        elif limit_s:
            text += f", which happens automatically once the node has been down for over {limit_s}s"
    except FailedPrecondition as reason:
        text += f"; there is no automatic failover, as {reason}"
    return Offer(text, age.until)


def age_of(moment: Timestamp, now: Timestamp) -> Offer:
    """Return the time since a moment in words, and when they change."""
    age_s = max(0, now - moment) // SECOND_NS
    unit, unit_s = next((one for one in _UNITS if age_s >= 2 * one[1]), _UNITS[-1])
    number = age_s // unit_s
    text = f"{number} {unit}{'s' * (number > 1)}" if number else "less than a minute"
    return Offer(text, Timestamp(moment + (number + 1) * unit_s * SECOND_NS))


def _left_behind(state: ClusterState, name: str, group: groups.Group, node: Node) -> Iterator[str]:
    """Yield why the services of a volume would not have all their storage after its failover."""
    leased = [one for one, desired in group.members.items() if desired.policy.failover_after_s]
    needed = storage_map(state).group_of(Storage("volume", name))
    for storage, nodes in stranded(state, needed, leased, group.dumps):
        if node.id in nodes and storage.kind == "path":
            yield f"{shown_name(state, storage)} would stay on {node.shown_name}"
        elif node.id in nodes:
            yield f"{shown_name(state, storage)} has no failover_after"


def _stopped(tasks: Sequence[Task]) -> list[Task]:
    """Return the last task of each service, if the cluster has shut it down."""
    last = {one.service_id: one for one in sorted(tasks, key=lambda one: one.meta.created_at)}
    return [one for one in last.values() if one.status.state is TaskState.SHUTDOWN]


def _obstacle(state: ClusterState, backups: groups.BackupSet) -> str:
    """Return why backups cannot be restored, as words that follow their node's name, if any."""
    node = backups.node
    homes = homes_of(state)
    if any(backup.is_damaged for backup in backups.backups):
        return "and is damaged"
    if node.status.state != "ready":
        return f"which is {node.status.state}"
    if not node.supports(FEATURE):
        return "which has an older stackd"
    for name in set(backups.names) & {one.name for one in node.volumes or ()}:
        if name not in homes or node.id not in homes[name].former_nodes:
            remove = f"stack volume rm --node {quote(node.shown_name)} {name}"
            return f"which has other data in a volume {name} (`{remove}` removes it)"
    return ""
