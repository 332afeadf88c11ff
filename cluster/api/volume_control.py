"""The `Protocol` by which the API works on volumes; `cluster.features.volumes.leader.control` has it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Protocol

from cluster.features.backups.rules.groups import BackupSet
from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.model.volume import SaveOptions, VolumeJob


class VolumeControl(Protocol):
    """What the leader can do with the volumes of all nodes."""

    async def sizes(self, name: str = "") -> Mapping[NodeId, Mapping[str, int]]:
        """Return the bytes of one volume or all on the disks of the nodes that respond."""
        ...

    async def remove(self, name: str, node: Node) -> None:
        """Remove a volume from a node, and forget that its data was there.

        Raises:
            FailedPrecondition: a container has it, or its data is being copied.
            Unavailable: the node does not respond.
        """
        ...

    async def remove_copies(self, name: str, *, only_left: bool) -> list[Node]:
        """Remove the copies of a volume, or those that no round renews; return their nodes.

        Raises:
            NotFound: there are none.
            Unavailable: a node with one does not respond.
        """
        ...

    async def save(
        self,
        names: tuple[str, ...],
        options: SaveOptions,
        write: Callable[[bytes], Awaitable[None]],
        job_id: str = "",
    ) -> None:
        """Pass archives of volumes to `write`, one after the other, all of one moment.

        The job with the given ID says how long the pause was, or why the archives end early.

        Raises:
            ClusterError: the archives are incomplete.
        """
        ...

    def move(self, name: str, target: Node | None, *, is_mirrored: bool = True) -> str:
        """Begin to move a volume and its companions; return the job, or one that does the same.

        Raises:
            FailedPrecondition: the volume is being copied.
            NotLeader: the leader has just changed.
        """
        ...

    def plan_recovery(self, name: str, node: Node | None) -> tuple[BackupSet, list[str]]:
        """Return the newest copies of a lost volume, or those on `node`, and the consequences.

        Raises:
            NotFound: there are none.
            FailedPrecondition: the volume is not lost, or they cannot be taken.
        """
        ...

    def recover(self, name: str, node: Node | None) -> str:
        """Begin to take those copies, and return the ID of the job; raises as `move` does."""
        ...

    def prove(self, name: str) -> str:
        """Begin to prove the newest copies of a volume, and return the ID of the job."""
        ...

    def load(self, name: str, node: Node) -> str:
        """Begin to load a volume, and return the ID of the job, which waits for data.

        Raises as `move` does.
        """
        ...

    async def write(self, job_id: str, offset: int, data: bytes, *, is_end: bool) -> None:
        """Pass data to a job that loads a volume; what has arrived before is ignored.

        Raises:
            NotFound: there is no such job any more.
            Unavailable: it has failed; `job` has the reason.
        """
        ...

    def job(self, job_id: str) -> VolumeJob:
        """Return how far a job is.

        Raises:
            NotFound: it ended long ago, or with its leader.
        """
        ...
