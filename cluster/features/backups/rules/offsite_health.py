"""Judges the health of off-site backups, for listings, the diagnosis and metrics."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.features.backups.rules import offsite
from cluster.features.backups.rules.health import GRACE_NS
from cluster.locality.homes import homes_of
from cluster.model.offsite import CLUSTER, Saved
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState

LATE: Final = "`stack cluster doctor` shows why"


class OffsiteStatus(NamedTuple):
    """The status of a volume or `CLUSTER`; `trouble` are the words that follow its name."""

    name: str
    saved: Saved
    max_age_ns: int
    trouble: str = ""
    reason: str = ""


def offsite_statuses(state: ClusterState, now: Timestamp) -> Iterator[OffsiteStatus]:
    """Yield the cluster's backup if there is a destination, and the volumes that ask for one."""
    setting, homes = offsite.offsite_of(state), homes_of(state)
    asked = {CLUSTER: (offsite.BACKUP_EVERY_NS, setting.line)} if setting else {}
    for group in offsite.groups_with(state, ()):
        asked |= {n: (group.every_ns, w.service.meta.updated_at) for n, w in group.members.items()}
    for name, (every_ns, asked_at) in asked.items():
        saved = setting.saved.get(name, Saved()) if setting else Saved()
        is_awaited = name in homes and homes[name].is_awaited
        if name and setting and not setting.line and not is_awaited:
            saved = replace(saved, error="")  # of fetching it, and a user has chosen other data
        max_age_ns, trouble, reason = 2 * every_ns + GRACE_NS, "", saved.error
        if setting is None:
            trouble, reason = "is not backed up off-site", offsite.NOT_SET
        elif is_awaited:
            trouble = "is not restored from its off-site backup yet"
        elif setting.is_paused:
            trouble, reason = "is not backed up off-site", offsite.PAUSED
        elif saved.error:
            trouble = "was not backed up off-site last time"
        elif (name == CLUSTER or name in homes) and (
            now - (saved.at or max(asked_at, setting.line)) > max_age_ns
        ):
            trouble, reason = "has no recent off-site backup", LATE
        yield OffsiteStatus(name, saved, max_age_ns, trouble, reason)
