"""Converts the backups of volumes to JSON and to metrics."""

from collections import defaultdict
from typing import Any

from cluster.api.convert.objects import rfc3339
from cluster.features.backups.rules.anonymous import anonymous_with
from cluster.features.backups.rules.groups import desired_backups, group_of, left_backups
from cluster.features.backups.rules.health import healths, is_untested, offsite_statuses
from cluster.features.backups.rules.obstacles import obstacles, owner_name
from cluster.features.backups.rules.retention import reasons_of, room_warnings, shrink_warning
from cluster.locality.homes import homes_of
from cluster.metrics import of_managers
from cluster.metrics.page import MetricsPage
from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import VolumeBackup
from cluster.store.state import ClusterState
from stack.engine_api.phrases import KEPT_AS_NEWEST


def backups_json(state: ClusterState, now: Timestamp) -> list[dict[str, Any]]:
    """Return an item for each volume that has backups or asks for them.

    ``Kept`` has the newest backup on each node and its newest stale one, and ``Older`` the rest.
    """
    found: defaultdict[str, dict[str, Any]] = defaultdict(lambda: {"Wanted": 0, "Kept": []})
    reasons: dict[tuple[NodeId, str, str], list[str]] = {}
    lacked_room = room_warnings(state, now)
    for one in healths(state):
        if one.name == one.group.names[0]:
            reasons |= reasons_of(state, one.group)
        trouble = one.trouble(now)
        error = one.home.backup_error
        warning = shrink_warning(state, one.group, one.name) or lacked_room.get(one.name)
        if warning and not trouble:
            trouble, error = warning
        found[one.name] |= {
            "Wanted": one.group.backups,
            "Every": one.group.every_ns,
            "Trouble": trouble,
            "Error": error,
        }
        if is_untested(state, one):
            found[one.name]["IsVerified"] = False
    _add_obstacles(state, found)
    left = {(node.id, backup.volume, backup.id) for node, backup in left_backups(state)}
    kept = ((node, backup) for node in state.nodes for backup in node.backups)
    seen = set()
    for node, backup in sorted(kept, key=lambda one: (-one[1].taken_at, one[0].shown_name)):
        key = node.id, backup.volume, backup.id
        kind = (node.id, backup.volume, key in left)
        why = reasons.get(key, [])
        is_older = kind in seen or (why and KEPT_AS_NEWEST not in why)
        seen.add(kind)
        found[backup.volume].setdefault("Older" if is_older else "Kept", []).append(
            {
                "ID": backup.id,
                "KeptAs": why,
                "NodeID": node.id,
                "Node": node.shown_name,
                "NodeState": node.status.state,
                "TakenAt": rfc3339(backup.taken_at),
                "Source": backup.source,
                "Size": backup.size_bytes,
                "IsDump": backup.is_dump,
                "IsDamaged": backup.is_damaged,
                "IsRenewed": key not in left,
                **(
                    {"IsComplete": False} if key not in left and _lacks(state, node, backup) else {}
                ),
            }
        )
    for there in offsite_statuses(state, now):
        found[there.name or "(cluster)"]["Elsewhere"] = {
            "TakenAt": rfc3339(there.saved.at) if there.saved.at else "",
            "Size": there.saved.size_bytes or None,
            "Trouble": there.trouble,
            "Error": there.reason,
        }
    return [{"Name": name, **found[name]} for name in sorted(found)]


def _add_obstacles(state: ClusterState, found: defaultdict[str, dict[str, Any]]) -> None:
    """Mark the volumes whose stack would not come back with its backups."""
    owners = {name: owner_name(one.service) for name, one in desired_backups(state).items()}
    first = {one.owner: one for one in reversed(obstacles(state, set(owners.values())))}
    for name, owner in owners.items():
        if owner not in first or name not in homes_of(state):
            continue
        found[name]["IsEnough"] = False
        if not found[name].get("Trouble"):
            found[name]["Trouble"] = f"is not enough to bring {owner} back"
            found[name]["Error"] = f"{first[owner].reason}; `stack cluster doctor` says what to do"


def _lacks(state: ClusterState, node: Node, backup: VolumeBackup) -> bool:
    """Whether a backup is older than the first one of an anonymous volume that goes with it."""
    group = group_of(state, backup.volume)
    anonymous = anonymous_with(state, backup.volume).keys() & set(group.names if group else ())
    kept = (one for one in node.backups if one.same_since <= backup.taken_at)
    return bool(anonymous - {one.volume for one in kept})


def add_backups(page: MetricsPage, state: ClusterState) -> None:
    """Add the metrics of the volumes that ask for backups."""
    for one in healths(state):
        taken_at = one.sets[0].taken_at if one.sets else 0
        page.add(of_managers.BACKUP_TIME, taken_at // SECOND_NS, one.name)
        page.add(of_managers.BACKUP_MAX_AGE, one.max_age_ns // SECOND_NS, one.name)
        page.add(of_managers.BACKUPS_MISSING, max(0, one.group.backups - len(one.sets)), one.name)
    for there in offsite_statuses(state, Timestamp(0)):  # ages are left to the reader
        name = there.name or "(cluster)"
        page.add(of_managers.OFFSITE_TIME, there.saved.at // SECOND_NS, name)
        page.add(of_managers.OFFSITE_MAX_AGE, there.max_age_ns // SECOND_NS, name)
        page.add(of_managers.OFFSITE_FAILING, int(bool(there.trouble)), name)
