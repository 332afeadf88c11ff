"""Streams data to one request that runs at another node, and the response back to the caller.

`cluster.dispatcher.node_requests` opens these requests, for containers and volumes.
"""

from collections.abc import AsyncGenerator, AsyncIterator
from typing import Final

import msgspec

from cluster.errors import (
    ClusterError,
    DamagedBackup,
    DiskFull,
    FailedPrecondition,
    PauseTimeout,
    Unavailable,
)
from cluster.model.ids import NodeId
from cluster.model.messages.container_request import ContainerRequest
from cluster.model.messages.node_step import NodeStep
from cluster.rpc.bounded_stream import BoundedStream
from cluster.rpc.error_status import error_of_kind
from cluster.rpc.messages import RequestPart, ResponsePart

MAX_PARTS: Final = 4
"""Parts of a response in memory; the node waits when there are so many."""


class RunningRequest:
    """A request at another node: what is still to be sent, and what has come back."""

    def __init__(
        self,
        request_id: str,
        node_id: NodeId,
        node_name: str,
        request: ContainerRequest | NodeStep,
    ) -> None:
        """Wait for the node to fetch the request."""
        self.id = request_id
        self.node_id = node_id
        self.node_name = node_name
        self.request = request
        self.sending: BoundedStream[RequestPart] = BoundedStream(1)
        self._received: BoundedStream[ResponsePart] = BoundedStream(MAX_PARTS)

    # -- for the caller ----------------------------------------------------------------------

    async def head(self) -> ResponsePart:
        """Return the head of the response.

        Raises:
            ClusterError: the node refused the request, or went away.
        """
        part = await anext(self._received, None)
        if part is None:
            raise Unavailable(f"node {self.node_name} did not respond")
        return part

    async def send(self, data: bytes) -> None:
        """Send data once the node has taken what was sent before.

        Raises:
            ClusterError: the request has ended.
        """
        await self.sending.put(RequestPart(data=data))

    async def send_end(self) -> None:
        """Tell the node that there is no more data.

        Raises:
            ClusterError: the request has ended.
        """
        await self.sending.put(RequestPart(is_end=True))

    async def chunks(self) -> AsyncGenerator[bytes]:
        """Iterate over the response's data.

        Raises:
            ClusterError: there is no more, though the response is incomplete.
        """
        async for part in self._received:
            if part.data:
                yield part.data

    async def result(self) -> bytes:
        """Return all data of the response; raises as `chunks`."""
        return b"".join([data async for data in self.chunks()])

    # -- for the RPC -------------------------------------------------------------------------

    async def fetched(self) -> None:
        """Queue the request for the node, and wait until the node has fetched it.

        Raises:
            ClusterError: it went away.
        """
        if isinstance(self.request, ContainerRequest):
            await self.sending.put(RequestPart(request=self.request))
        else:
            step = msgspec.Raw(msgspec.msgpack.encode(self.request))
            await self.sending.put(RequestPart(step=step))

    async def receive(self, parts: AsyncIterator[ResponsePart]) -> None:
        """Pass the node's response on to the caller, no faster than the caller reads it."""
        try:
            async for part in parts:
                if part.is_end:
                    self._received.end()
                    return
                if part.error:
                    raise self._refusal(part)
                await self._received.put(part)
            raise self.lost
        except ClusterError as error:
            self.end(error)

    def end(self, error: ClusterError) -> None:
        """End the request with an error.

        The caller sees only the first error, and no error if the response was already complete.
        """
        self._received.end(error)
        self.sending.end(error)

    @property
    def lost(self) -> ClusterError:
        """The error if the connection ends before the response."""
        return Unavailable(f"the connection to node {self.node_name} was lost")

    def _refusal(self, part: ResponsePart) -> ClusterError:
        """Return the error to raise for a part in which the node reports an error."""
        if isinstance(self.request, ContainerRequest):
            return error_of_kind(part.kind, part.error, "") or Unavailable(part.error)
        text = part.error.removesuffix(f": {part.hint}") if part.hint else part.error
        sent = error_of_kind(part.kind, part.error, "")
        kind = (
            type(sent)
            if isinstance(sent, DamagedBackup | DiskFull | PauseTimeout)
            else FailedPrecondition
        )
        return kind(f"node {self.node_name}: {text}", part.hint)
