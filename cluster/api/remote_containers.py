"""The `Protocol` by which the API reaches other nodes' containers; `cluster.daemon` implements it.

`cluster.dispatcher.node_requests` carries the requests.
"""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Protocol

from cluster.model.audit import AuditedChange, Author
from cluster.model.container_request import ContainerRequest
from cluster.model.node import Node

if TYPE_CHECKING:  # payloads know this module, and do no I/O
    from cluster.rpc.running_request import RunningRequest


class RemoteContainers(Protocol):
    """Reaches the containers of tasks on all nodes."""

    def open(
        self, node: Node, request: ContainerRequest
    ) -> AbstractAsyncContextManager[RunningRequest]:
        """Send a request to a node; leaving the context ends it there.

        Raises:
            FailedPrecondition: the node, or the leader, runs an older release.
            Unavailable: the node cannot be reached.
        """

    async def record(self, author: Author, action: str, stack: str, change: AuditedChange) -> None:
        """Have the leader record who enters or changes a container, or has pushed an image.

        Raises:
            ClusterError: there is no leader, or it runs an older release.
        """

    async def record_refusal(self, author: Author, action: str, reason: str) -> None:
        """Have the leader record what a deploy token was refused; raises as `record`."""
