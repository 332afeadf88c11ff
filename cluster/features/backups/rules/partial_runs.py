"""Decides what a backup run does for a group if one of its volumes fails.

A *group* is the volumes that tasks need together. A *partial* run backs up the rest of them at one
moment, and still counts as failed. Restores and failovers never mix moments by themselves: they
take the last whole run, which `held_moments` keeps, and name the newer backups.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

from cluster.errors import ClusterError, FailedPrecondition, NotFound, PauseTimeout, Unavailable
from cluster.features.backups.rules.groups import (
    BackupGroup,
    BackupSet,
    current_backups,
    is_about_to_write,
)
from cluster.features.backups.rules.pauses import WAYS_OUT, delays_retry, last_pause
from cluster.features.volumes.rules import common_source, source_of
from cluster.locality.homes import home_node
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.cron import time_text
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.backup_policy import ID_CHARACTERS

_STARTING_INTERVALS: Final = 2
"""For how many intervals after the last backup a starting service may put off the next one."""

LastAt = Callable[[ClusterState, str], Timestamp]
"""Returns the moment of a volume's newest backup, either on nodes or off-site."""


def missing_volumes(
    state: ClusterState, group: BackupGroup, now: Timestamp
) -> dict[str, ClusterError]:
    """Return the volumes of a group that no ready node has; raises otherwise as `source_of`."""
    missing: dict[str, ClusterError] = {}
    for name in group.names:
        try:
            source_of(state, name, now)
        except (NotFound, Unavailable) as error:
            missing[name] = error
    return missing


def source_of_group(state: ClusterState, group: BackupGroup, now: Timestamp) -> Node:
    """Return the node with those volumes of a group that exist; raises as `common_source`."""
    missing = missing_volumes(state, group, now)
    present = [name for name in group.names if name not in missing]
    return common_source(state, present or group.names, now)


def ready_home(state: ClusterState, group: BackupGroup) -> Node | None:
    """Return the node of the first volume of a group that is not lost with its node."""
    nodes = (home_node(state, name) for name in group.names)
    return next((node for node in nodes if node and node.status.state == "ready"), None)


def waits_for_start(
    state: ClusterState, group: BackupGroup, node_id: NodeId, last_at: LastAt, now: Timestamp
) -> bool:
    """Whether a scheduled run waits, as a database that is half set up makes no good backup."""
    newest_at = max(last_at(state, name) for name in group.names)
    is_overdue = 0 < newest_at <= now - _STARTING_INTERVALS * group.every_ns
    return not is_overdue and is_about_to_write(state, group, node_id)


def slow_volumes(
    state: ClusterState, group: BackupGroup, now: Timestamp
) -> dict[str, ClusterError]:
    """Return the volumes that scheduled runs leave out for now, as their pause has timed out."""
    pause = last_pause(state, group)
    if pause is None or not pause.timeouts or not delays_retry(pause, group.every_ns, now):
        return {}
    text = f"its containers would be paused for more than {pause.length_s:.0f} s"
    return dict.fromkeys(pause.volumes, PauseTimeout(text))


def due_volumes(
    state: ClusterState, groups: Iterable[BackupGroup], last_at: LastAt, now: Timestamp
) -> set[str]:
    """Return the volumes for whose sake the schedule makes a partial run."""
    due = set()
    for group in groups:
        able = group.members.keys() - slow_volumes(state, group, now).keys()
        due |= {name for name in able if not 0 <= now - last_at(state, name) < group.every_ns}
    return due


def may_retry(state: ClusterState, group: BackupGroup, last_at: LastAt, now: Timestamp) -> bool:
    """Whether the pauses of a group whose last run has failed allow a scheduled one."""
    if slow_volumes(state, group, now):
        return bool(due_volumes(state, [group], last_at, now))
    return not delays_retry(last_pause(state, group), group.every_ns, now)


def is_ahead(state: ClusterState, group: BackupGroup, name: str, last_at: LastAt) -> bool:
    """Whether a volume has a newer backup than another one of its group."""
    return any(last_at(state, other) < last_at(state, name) for other in group.names)


def failure_of(group: BackupGroup, left_out: Mapping[str, ClusterError]) -> ClusterError:
    """Return the error of a run that has left out some volumes of a group."""
    errors = list(left_out.values())
    if len(errors) == len(group.names) and len({error.text for error in errors}) == 1:
        return errors[0]
    texts = (f"{name} was left out: {stored_text(error)}" for name, error in left_out.items())
    return FailedPrecondition("; ".join(texts))


def stored_text(error: ClusterError) -> str:
    """Return the text of a run's error, with advice that suits no other command than a backup."""
    return f"{error.text}: {WAYS_OUT}" if isinstance(error, PauseTimeout) else error.text


def about_newer(state: ClusterState, chosen: BackupSet) -> list[str]:
    """Name the backups of partial runs that are newer than a set, a sentence for each volume."""
    newest = [one for name in chosen.names for one in current_backups(state, name)[-1:]]
    whole_at = min((backup.taken_at for backup in newest), default=0)
    return [
        f"Volume {backup.volume} has a newer backup, of {time_text(backup.taken_at)}, without the"
        " rest of its service's volumes. If they need not match, afterwards run"
        f" `stack backup restore {backup.volume} --id {backup.id[:ID_CHARACTERS]}`."
        for backup in newest
        if backup.same_since > max(whole_at, chosen.taken_at)
    ]
