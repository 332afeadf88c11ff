"""The `Protocol` by which the API works on copies elsewhere; `cluster.features.backups.leader.offsite` has it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

from cluster.model.node import Node
from cluster.model.offsite import Destination, Offsite, OffsiteSnapshot


class OffsiteControl(Protocol):
    """What the leader does at the destination; all raise a `ClusterError` with the reason."""

    async def prepare(self, destination: Destination, keep: Mapping[str, int]) -> Offsite:
        """Open or create a destination that no other cluster has used; return the new setting."""
        ...

    async def check_nodes(self) -> list[str]:
        """Return a sentence for each node that cannot run restic."""
        ...

    async def save_now(self, names: Sequence[str]) -> None:
        """Save volumes with their companions; without names all, and then the cluster's backup."""
        ...

    async def generations(self, name: str) -> list[OffsiteSnapshot]:
        """Return the generations of a volume or of `CLUSTER`, the newest last."""
        ...

    async def choose(self, names: Sequence[str], wanted: str) -> dict[str, OffsiteSnapshot]:
        """Return generations of one moment: the `wanted` one of the first volume, or the newest."""
        ...

    def restore(self, chosen: Mapping[str, OffsiteSnapshot], node: Node) -> str:
        """Begin to replace the data of volumes by generations, and return the ID of the job."""
        ...
