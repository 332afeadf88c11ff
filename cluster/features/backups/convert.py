"""Converts the backups of volumes to JSON and to metrics."""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from cluster.api.convert.objects import rfc3339
from cluster.features.backups.rules.groups import left_backups
from cluster.features.backups.rules.health import healths
from cluster.features.backups.rules.offsite_health import offsite_statuses
from cluster.metrics import of_managers
from cluster.metrics.page import MetricsPage
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.state import ClusterState


def backups_json(state: ClusterState, now: Timestamp) -> list[dict[str, Any]]:
    """Return an item for each volume that has backups or asks for them."""
    found: defaultdict[str, dict[str, Any]] = defaultdict(lambda: {"Wanted": 0, "Kept": []})
    for one in healths(state):
        found[one.name] |= {
            "Wanted": one.group.backups,
            "Every": one.group.every_ns,
            "Trouble": one.trouble(now),
            "Error": one.home.backup_error,
        }
    left = {(node.id, backup.volume, backup.id) for node, backup in left_backups(state)}
    kept = ((node, backup) for node in state.nodes for backup in node.backups)
    for node, backup in sorted(kept, key=lambda one: (-one[1].taken_at, one[0].shown_name)):
        found[backup.volume]["Kept"].append(
            {
                "NodeID": node.id,
                "Node": node.shown_name,
                "NodeState": node.status.state,
                "TakenAt": rfc3339(backup.taken_at),
                "Source": backup.source,
                "Size": backup.size_bytes,
                "IsDump": backup.is_dump,
                "IsDamaged": backup.is_damaged,
                "IsRenewed": (node.id, backup.volume, backup.id) not in left,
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
