"""Stores the volumes that nodes report, from which the cluster knows where data lives."""

from collections.abc import Callable

from cluster.ca.identity import NodeIdentity
from cluster.ca.revocation import not_a_member
from cluster.locality.homes import report_volumes
from cluster.model.nodes.node import Node
from cluster.rpc.messages import Empty, VolumesReport
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction


class ReportedVolumes:
    """The leader's side of `cluster.agent.volume_reports`.

    Each of the `additions` returns the node with a further part of the report, such as its backups.
    """

    def __init__(self, store: ClusterStore) -> None:
        self._store = store
        self.additions: list[Callable[[ClusterState, Node, VolumesReport], Node]] = []

    async def report(self, caller: NodeIdentity, request: VolumesReport) -> Empty:
        """Store the volumes of the caller's engine.

        Raises:
            NotLeader: report to the leader.
        """

        def work(tx: Transaction) -> None:
            node = tx.state.node(caller.node_id)
            if node is None:
                raise not_a_member(caller.node_id)
            for add in self.additions:
                node = add(tx.state, node, request)
            report_volumes(tx, node, request.volumes, request.removed)

        await self._store.update(work)
        return Empty()
