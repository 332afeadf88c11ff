"""Says when backups pause containers for long, and how to shorten that; pure.

The leader remembers the last pause of each volume (`leader.runs`), and stores none.
"""

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from cluster.features.backups.rules.groups import BackupGroup, groups_of
from cluster.locality.homes import homes_of
from cluster.model.diagnosis import Finding, finding
from cluster.model.ids import NodeId
from cluster.store.state import ClusterState

LONG_PAUSE_S: Final = 2.0
"""Visitors notice a site that stands still for so long."""

SHORTER_PAUSES: Final = 'use a dump, or XFS in place of ext4: see "Long pauses" in docs/backups.md'


class Pause(NamedTuple):
    """For how long a backup has paused the containers of a volume, and on which node."""

    node_id: NodeId
    length_s: float


def long_pause(
    state: ClusterState, group: BackupGroup, pauses: Mapping[str, Pause]
) -> Finding | None:
    """Describe the last pause of a group, if it was long and the next one may be like it."""
    for name in group.names:
        pause = pauses.get(name)
        home = homes_of(state).get(name)
        if pause is None or home is None or name in group.dumps:
            continue
        if pause.node_id == home.node_id and pause.length_s >= LONG_PAUSE_S:
            text = (
                f"the last backup of volume {name} paused its containers for {pause.length_s:.1f} s"
            )
            return finding("note", "volumes", home, text, SHORTER_PAUSES, f"pause {name}")
    return None


def pause_findings(state: ClusterState, pauses: Mapping[str, Pause]) -> Iterator[Finding]:
    """Yield the groups whose last backup has paused their containers for long."""
    for group in groups_of(state):
        if found := long_pause(state, group, pauses):
            yield found
