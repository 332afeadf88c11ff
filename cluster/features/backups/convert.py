"""Converts the backups of volumes to JSON and to metrics."""

from collections import defaultdict
from typing import Any

from cluster.api.convert.objects import rfc3339
from cluster.features.backups.rules.groups import left_backups
from cluster.features.backups.rules.health import healths, offsite_statuses
from cluster.features.backups.rules.retention import reasons_of, room_warnings, shrink_warning
from cluster.metrics import of_managers
from cluster.metrics.page import MetricsPage
from cluster.model.ids import NodeId
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.state import ClusterState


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
        trouble, error = one.trouble(now), one.home.backup_error
        warning = shrink_warning(state, one.group, one.name) or lacked_room.get(one.name)
        if warning and not trouble:
            trouble, error = warning
        found[one.name] |= {
            "Wanted": one.group.backups,
            "Every": one.group.every_ns,
            "Trouble": trouble,
            "Error": error,
        }
    left = {(node.id, backup.volume, backup.id) for node, backup in left_backups(state)}
    kept = ((node, backup) for node in state.nodes for backup in node.backups)
    seen = set()
    for node, backup in sorted(kept, key=lambda one: (-one[1].taken_at, one[0].shown_name)):
        key = node.id, backup.volume, backup.id
        kind, why = (node.id, backup.volume, key in left), reasons.get(key, [])
        is_older = kind in seen or (why and "newest" not in why)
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
