"""Opens a new off-site destination, and checks that the nodes can use it; runs on the leader."""

import secrets
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, FailedPrecondition
from cluster.features.backups import steps
from cluster.features.backups.leader.repositories import Repositories
from cluster.features.backups.rules import offsite as rules
from cluster.model.nodes.node import Node
from cluster.model.volumes.offsite import (
    CLUSTER,
    Destination,
    Offsite,
)
from cluster.runtime.clock import Clock
from cluster.runtime.task_group import results_of
from cluster.store.transaction import ClusterStore

CHECK_TIMEOUT_S: Final = 30.0
_KEY_BYTES: Final = 32  # of the key from which the passwords for nodes are derived


class DestinationSetup:
    """The work of `stack backup offsite set`."""

    def __init__(
        self, store: ClusterStore, requests: NodeRequests, repositories: Repositories, clock: Clock
    ) -> None:
        self._store = store
        self._requests = requests
        self._repositories = repositories
        self._clock = clock

    async def prepare(self, destination: Destination, keep: Mapping[str, int]) -> Offsite:
        """Open or create the repository at a destination; return the setting to store."""
        state = self._store.view()
        restic = self._repositories.restic(destination, CLUSTER)
        assert state.cluster is not None
        await restic.create()
        found = await restic.snapshots()
        former = rules.offsite_of(state)
        if any(snapshot.cluster_id != state.cluster.id for snapshot in found):
            raise FailedPrecondition(
                f"{destination.url} has the backups of another cluster: choose another directory,"
                " or restore that one with `stack backup cluster restore --from` on a node in no"
                " cluster"
            )
        if not keep:
            keep = former.keep if former else rules.DEFAULT_KEEP
        if former is not None and found:
            saved = former.saved if former.destination.url == destination.url else {}
            return replace(former, destination=destination, keep=keep, saved=saved)
        key = secrets.token_hex(_KEY_BYTES)
        line = self._clock.now()
        return Offsite(destination=destination, key=key, line=line, keep=keep, older_nodes=())

    async def check_nodes(self) -> list[str]:
        """Return a warning for each node that cannot run restic."""

        async def check(node: Node) -> str:
            try:
                await self._requests.carry_out(node, steps.CheckRestic(), timeout_s=CHECK_TIMEOUT_S)
            except ClusterError as error:
                return str(error)
            return ""

        return sorted(filter(None, await results_of(map(check, self._store.view().nodes))))
