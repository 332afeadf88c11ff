"""Decides which nodes keep the backups of a group, and on which earlier ones those build.

A *group* is the volumes that are backed up at one moment; `plans` says when.

Where no other node could ever keep a group's backups, a run that a user or a deployment asks for
leaves them on the volumes' own node. They can undo a mistake, but `health.good_sets` never counts
them as protection. Scheduled runs make no such backups.

This module matches text of tar and rsync.
"""

from collections import Counter
from collections.abc import Collection, Sequence
from typing import Final

from msgspec.structs import replace

from cluster.errors import ClusterError, DiskFull
from cluster.features.backups.rules.fitting_nodes import fitting_nodes, is_alone
from cluster.features.backups.rules.groups import BackupGroup
from cluster.features.backups.rules.memory import is_too_small, limits_with, size_class
from cluster.features.backups.rules.partial_runs import ready_home
from cluster.features.backups.rules.retention import current_on
from cluster.locality.homes import home_node, homes_of, set_home
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.volumes.volume import (
    VolumeBackup,
)
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

_MOST_KEEPERS: Final = 32
"""How many of the nodes that were last sent a volume's backups are recorded with its home."""


_NO_SPACE: Final = "No space left on device"


def common_first(
    nodes: Sequence[Node], of_all: Sequence[Sequence[Node]], taken: Collection[NodeId]
) -> list[Node]:
    """Order the targets of a group so that the groups of its node could fail over together.

    `of_all` has the targets of each of those groups, and the `taken` nodes have got some already.
    """
    suited = Counter(node.id for possible in of_all for node in possible)
    return sorted(
        nodes, key=lambda node: (bool(node.full_disks), node.id not in taken, -suited[node.id])
    )


def targets(state: ClusterState, group: BackupGroup, source: Node) -> list[Node]:
    """Return the other nodes that can keep backups now, the best first.

    A failover starts the services where the backups are, so the size of a node counts. But backups
    go to a node that has none yet only if the present one is too small for the services' limits.
    """
    needed_bytes = limits_with(state, group.names[0])

    def rank(node: Node) -> tuple[float | str, ...]:
        newest = max(
            (backup.taken_at for backup in current_on(state, node, group.members)), default=0
        )
        kept_bytes = sum(backup.size_bytes for backup in node.backups if not backup.is_extra)
        size = size_class(node)
        return (
            bool(node.full_disks),
            is_too_small(node, needed_bytes),
            not newest,
            -min(size, size_class(source)),  # a node like the present one is large enough
            -newest,
            kept_bytes / 2**size,
            -size,
            node.id,
        )

    others = fitting_nodes(state, group, source)
    able = (node for node in others if node.accepts_tasks)
    return sorted(able, key=rank)


def has_targets(state: ClusterState, group: BackupGroup) -> bool:
    """Whether another node can keep the backups of a group now."""
    source = ready_home(state, group) or home_node(state, group.names[0])
    return source is not None and bool(targets(state, group, source))


def requested_targets(state: ClusterState, group: BackupGroup, source: Node) -> list[Node]:
    """Return the nodes for a backup that was asked for: the `targets`, or `source` if alone.

    With the default policy, `source` also stands in for nodes that are down or not active.
    """
    others = targets(state, group, source)
    may_stay = group.is_default or is_alone(state, group, source)
    return [source] if may_stay and not others else others


def lack_of_nodes(group: BackupGroup, found: int) -> str:
    """Return why there are only so many nodes for the backups."""
    if group.is_default:
        return "no other active node may keep its backup: start or add one"
    return (
        f"too few nodes can keep a backup, as backups: {group.backups} needs as many other active"
        f" nodes that meet the service's constraints, and has {found}: start or add one, or ask"
        " for fewer"
    )


def delivery_text(group: BackupGroup, source: Node, keeper: Node) -> str:
    """Tell a user where a run has left its backups, and warn if that is the volumes' own node."""
    there = keeper.shown_name
    text = f"backed up {', '.join(group.names)} on {there}"
    if keeper.id == source.id:
        text += f"; no other node can keep this backup, so it does not survive the loss of {there}"
    return text


def basis_on(state: ClusterState, node: Node, name: str) -> VolumeBackup | None:
    """Return the backup on a node that the next one builds on: the newest that is not damaged."""
    return next((b for b in reversed(current_on(state, node, [name])) if not b.is_damaged), None)


def is_lack_of_room(error: ClusterError) -> bool:
    """Whether a node has refused a backup as its disk is full; tar and rsync say so in words."""
    return isinstance(error, DiskFull) or _NO_SPACE in error.text


def add_keeper(tx: Transaction, names: Sequence[str], node_id: NodeId) -> None:
    """Record that a node is sent backups, so that its reports of them count."""
    for name in names:
        home = homes_of(tx.state).get(name)
        if home and node_id not in home.keepers:
            set_home(tx, name, replace(home, keepers=(*home.keepers, node_id)[-_MOST_KEEPERS:]))
