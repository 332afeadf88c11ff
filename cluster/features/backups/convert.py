"""Converts the backups of volumes to JSON and to metrics.

A backup is *stale* if no run renews it: it is of data that was replaced, or its volume asks for no
backups any more. A *group* is the volumes that are backed up at one moment.
"""

from collections import defaultdict
from typing import Any

from cluster.api.convert.objects import rfc3339
from cluster.features.backups.rules.anonymous import anonymous_with
from cluster.features.backups.rules.discards import is_spare
from cluster.features.backups.rules.expiry import expiry_of
from cluster.features.backups.rules.groups import desired_backups, group_of, left_backups
from cluster.features.backups.rules.health import (
    INCOMPLETE,
    Health,
    healths,
    is_untested,
    offsite_statuses,
)
from cluster.features.backups.rules.lost_sources import must_not_go_back
from cluster.features.backups.rules.obstacles import obstacles, owner_name, owners_with_backups
from cluster.features.backups.rules.pins import kept_as, pins_of_backup
from cluster.features.backups.rules.retention import (
    reasons_of,
    room_warnings,
)
from cluster.features.backups.rules.shrinking import VolumeWarning, shrink_warning
from cluster.locality.homes import homes_of
from cluster.metrics import of_managers
from cluster.metrics.page import MetricsPage
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.cron import time_text
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.offsite import Saved
from cluster.model.volumes.unsaved_keys import unsaved_text
from cluster.model.volumes.volume import VolumeBackup
from cluster.store.discarded_backups import is_discarded
from cluster.store.state import ClusterState
from stack.engine_api import kept_reasons

_Items = defaultdict[str, dict[str, Any]]
"""The items of the listing, by the name of their volume."""

_Reasons = dict[tuple[NodeId, str, str], list[str]]
"""Why each backup is kept, by its node, volume and ID."""


def backups_json(state: ClusterState, now: Timestamp) -> list[dict[str, Any]]:
    """Return an item for each volume that has backups or asks for them.

    ``Kept`` has the newest backup on each node and its newest stale one, and ``Older`` the rest.
    """
    items: _Items = defaultdict(lambda: {"Wanted": 0, "Kept": []})
    reasons: _Reasons = {}
    lacked_room = room_warnings(state, now)
    for health in healths(state):
        if health.name == health.group.names[0]:  # once for each group
            reasons |= reasons_of(state, health.group)
        items[health.name] |= _health_json(state, health, lacked_room.get(health.name), now)
    _add_obstacles(state, items)
    _add_kept(state, reasons, items)
    for status in offsite_statuses(state, now):
        group = group_of(state, status.name)
        if group is not None and group.members[status.name].is_default and not group.backups:
            items[status.name]["IsDefault"] = True
        items[status.name or "(cluster)"]["Elsewhere"] = {
            "TakenAt": rfc3339(status.saved.at) if status.saved.at else "",
            "Size": status.saved.size_bytes or None,
            "Trouble": status.trouble,
            "Error": status.reason,
            **offsite_test_json(status.saved),
        }
    return [{"Name": name, **items[name]} for name in sorted(items)]


def offsite_test_json(saved: Saved) -> dict[str, Any]:
    """Return the members for the last restore test of a snapshot; its error is the doctor's."""
    test = saved.restore_test
    return {"TestedAt": rfc3339(test.at), "HasPassed": not test.error} if test else {}


def _health_json(
    state: ClusterState, health: Health, room_warning: VolumeWarning | None, now: Timestamp
) -> dict[str, Any]:
    """Return how many backups a volume asks for, and its trouble.

    A warning about shrinking or a full disk is shown only if there is no other trouble.
    """
    is_only_node = health.is_alone and len(state.nodes) == 1  # which is no fault
    trouble = "" if is_only_node else health.trouble(now)
    error = health.home.backup_error or health.gap
    warning = shrink_warning(state, health.group, health.name) or room_warning
    if warning is not None and not trouble:
        trouble = warning.problem
        error = warning.remedy
    if health.home.unsaved_keys and not trouble:  # the doctor passes over a cache with `save ""`
        trouble = INCOMPLETE
        error = unsaved_text(health.home.unsaved_keys)
    shown = {
        "Wanted": health.group.backups,
        "Every": health.group.every_ns,
        "Trouble": trouble,
        "Error": error,
    }
    if health.group.is_default:
        shown["IsDefault"] = True
    if must_not_go_back(state, health.name):
        shown["IsBehindMembers"] = True
    if is_untested(state, health):
        shown["IsVerified"] = False
    if health.own_sets and not health.sets and not health.group.members[health.name].policy.offsite:
        shown["IsEnough"] = False
    return shown


def _add_obstacles(state: ClusterState, items: _Items) -> None:
    """Mark the volumes whose stack would not come back with the backups that its file asks for."""
    owners = {name: owner_name(desired.service) for name, desired in desired_backups(state).items()}
    first_reasons: dict[str, str] = {}
    for obstacle in obstacles(state, owners_with_backups(state)):
        first_reasons.setdefault(obstacle.owner, obstacle.reason)
    for name, owner in owners.items():
        if owner not in first_reasons or name not in homes_of(state):
            continue
        item = items[name]
        item["IsEnough"] = False
        if not item.get("Trouble"):
            item["Trouble"] = f"is not enough to bring {owner} back"
            item["Error"] = f"{first_reasons[owner]}; `stack cluster doctor` says what to do"


def _add_kept(state: ClusterState, reasons: _Reasons, items: _Items) -> None:
    """Add each backup on each node to ``Kept`` or ``Older`` of its volume, the newest first."""
    stale = {(node.id, backup.volume, backup.id) for node, backup in left_backups(state)}
    every = [(node, backup) for node in state.nodes for backup in node.backups]
    every = [kept for kept in every if not _is_about_to_go(state, kept[1])]
    every.sort(key=lambda kept: (-kept[1].taken_at, kept[0].shown_name))
    begun = set()  # the series of which the newest backup has been listed
    for node, backup in every:
        key = (node.id, backup.volume, backup.id)
        is_stale = key in stale
        usual_reasons = reasons.get(key, [])
        series = (node.id, backup.volume, is_stale)
        is_older = series in begun or (usual_reasons and kept_reasons.NEWEST not in usual_reasons)
        begun.add(series)
        pins = pins_of_backup(state, backup)
        until = expiry_of(state, backup) if is_stale and not pins else None
        if until is not None:
            reason = kept_reasons.RECENT if backup.is_extra else kept_reasons.FALLBACK
            usual_reasons = [kept_reasons.until(reason, time_text(until))]
        shown = {
            "ID": backup.id,
            "KeptAs": [*usual_reasons, *kept_as(pins)],
            "NodeID": node.id,
            "Node": node.shown_name,
            "NodeState": node.status.state,
            "TakenAt": rfc3339(backup.taken_at),
            "Source": backup.source,
            "Size": backup.size_bytes,
            "IsDump": backup.is_dump,
            "IsDamaged": backup.is_damaged,
            "IsRenewed": not is_stale,
        }
        if pins:
            shown["KeptUntil"] = rfc3339(max(pin.until for pin in pins))
        if is_spare(state, backup):
            shown["IsSpare"] = True
        if backup.lacks_keys or (not is_stale and _lacks_anonymous(state, node, backup)):
            shown["IsComplete"] = False
        home = homes_of(state).get(backup.volume)
        if home is not None and home.node_id == node.id:
            shown["IsOnOwnNode"] = True
        items[backup.volume].setdefault("Older" if is_older else "Kept", []).append(shown)


def _is_about_to_go(state: ClusterState, backup: VolumeBackup) -> bool:
    return is_discarded(state, backup) and not pins_of_backup(state, backup)


def _lacks_anonymous(state: ClusterState, node: Node, backup: VolumeBackup) -> bool:
    """Whether a backup predates the first backup of some anonymous volume of its group."""
    group = group_of(state, backup.volume)
    anonymous = anonymous_with(state, backup.volume).keys() & set(group.names if group else ())
    if not anonymous:
        return False
    begun_by_then = {other.volume for other in node.backups if other.same_since <= backup.taken_at}
    return bool(anonymous - begun_by_then)


def add_backups(page: MetricsPage, state: ClusterState) -> None:
    """Add the metrics of the volumes that ask for backups."""
    for health in healths(state):
        if health.is_alone:  # one node is no fault, so no alert rule may fire for it
            continue
        taken_at = health.sets[0].taken_at if health.sets else 0
        missing = max(0, health.group.backups - len(health.sets))
        page.add(of_managers.BACKUP_TIME, taken_at // SECOND_NS, health.name)
        page.add(of_managers.BACKUP_MAX_AGE, health.max_age_ns // SECOND_NS, health.name)
        page.add(of_managers.BACKUPS_MISSING, missing, health.name)
    for status in offsite_statuses(state, Timestamp(0)):  # ages are left to the reader
        name = status.name or "(cluster)"
        page.add(of_managers.OFFSITE_TIME, status.saved.at // SECOND_NS, name)
        page.add(of_managers.OFFSITE_MAX_AGE, status.max_age_ns // SECOND_NS, name)
        page.add(of_managers.OFFSITE_FAILING, int(bool(status.trouble)), name)
