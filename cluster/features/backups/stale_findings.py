"""Tells the doctor of the stale backups that do not go by themselves; pure.

A backup is *stale* if no run renews it: it is of data that was replaced, or its volume asks for no
backups any more. `rules.expiry` says which of them expire.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from cluster.features.backups.rules.discards import is_spare, is_unwanted
from cluster.features.backups.rules.expiry import STALE_DAYS, expiry_of
from cluster.features.backups.rules.groups import (
    backed_up_names,
    backup_sets,
    backups_of,
    removable_backups,
)
from cluster.features.backups.rules.held_moments import is_held
from cluster.features.backups.rules.lost_volumes import age_of
from cluster.features.backups.rules.shrinking import has_shrunk
from cluster.features.backups.rules.thinning import DAY_NS
from cluster.locality.homes import homes_of
from cluster.locality.restored import doubt_about
from cluster.model.messages.diagnosis import Finding, Severity, finding
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import VolumeBackup
from cluster.store.state import ClusterState
from stack.engine_api.wording import format_size


def stale_findings(state: ClusterState, now: Timestamp) -> Iterator[Finding]:
    """Yield the newest such backup of each volume on each node.

    If the volume's backups go on, the warning becomes a note after `STALE_DAYS`. Default backups
    of data that still exists, as after `stack down`, deserve neither.
    """
    backed_up = backed_up_names(state)
    stale: defaultdict[str, list[tuple[Node, VolumeBackup]]] = defaultdict(list)
    for node, backup in sorted(removable_backups(state), key=lambda kept: kept[1].taken_at):
        if is_unwanted(state, backup) or is_spare(state, backup):
            continue
        until = expiry_of(state, backup)
        will_expire = until is not None and now < until and backup.volume in backed_up
        if not will_expire and not is_held(state, backup):  # a held one has a finding of its own
            stale[backup.volume].append((node, backup))
    for name, found in sorted(stale.items()):
        why = (
            "the volume's data was replaced" if name in backed_up else "no service asks for backups"
        )
        if name in backed_up and _are_superseded(state, name, [backup for _, backup in found]):
            remedy = f"if nobody needs it: stack backup rm --stale {name}"
        else:
            remedy = f"it may have data that no other backup has: see `stack backup ls {name}`"
        newest_by_node = {node.id: (node, backup) for node, backup in found}
        for node, backup in newest_by_node.values():
            text = (
                f"a stale backup of volume {name} is kept ({why});"
                f" it is {age_of(backup.taken_at, now).text} old, and has"
                f" {format_size(backup.size_bytes)}"
            )
            is_old = now - backup.taken_at >= STALE_DAYS * DAY_NS
            is_settled = name in backed_up and (is_old or backup.is_extra)
            severity: Severity = "note" if is_settled else "warning"
            problem = finding(severity, "volumes.stale", node, text, remedy)
            yield problem.about(volumes=[name])


def _are_superseded(state: ClusterState, name: str, stale: Sequence[VolumeBackup]) -> bool:
    """Whether the `stale` backups of a volume are probably no longer needed.

    That takes a passed restore test, and a later, undamaged backup that is not far smaller.
    """
    home = homes_of(state).get(name)
    test = home.restore_test if home is not None else None
    if test is None or not test.worked_at or test.error or doubt_about(state, name):
        return False
    if any(is_held(state, backup) for backup in backups_of(state, name)):
        return False
    for kept in backup_sets(state, [name]):
        [newer] = kept.backups
        if any(old.taken_at > newer.taken_at for old in stale):  # as after a cluster's restore
            continue
        if not newer.is_damaged and not any(has_shrunk(old, newer) for old in stale):
            return True
    return False
