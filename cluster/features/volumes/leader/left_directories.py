"""Updates the table of paths when a volume's data leaves a directory that it has taken over.

A move, a load, a restore, a failover and a removal all change a volume's home or a node's report.
This reconciler follows those changes, so none of them has to update the table. The rule is in
`path_table.followed`.

A volume that has *taken over* a directory of a node uses that directory as its data. Its *home* is
the node that has its data.
"""
# ruff: noqa: D102, ARG002 - the methods are those of `Reconciler`

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from cluster.features.volumes.path_table import followed, table_of
from cluster.model.cluster import Cluster
from cluster.model.ids import NewId
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.store.change import Change, ChangePlan
from cluster.store.state import ClusterState

_ALL: Final = "all"


class LeftDirectories:
    """Notes when data leaves a directory that was taken over, or its volume is removed; one key."""

    name = "left directories"
    writes = frozenset({"Cluster.project_paths"})

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        return (_ALL,) if isinstance(change.item, Cluster | Node) and table_of(state) else ()

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return (_ALL,)

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        table = {
            stack: tuple(followed(state, one, now) for one in records)
            for stack, records in table_of(state).items()
        }
        if state.cluster is None or table == table_of(state):
            return ChangePlan()
        return ChangePlan(update=(replace(state.cluster, project_paths=table),))
