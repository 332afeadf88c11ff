"""Takes the steps of the leader of `data_cluster` to the volumes of its hosts."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, FailedPrecondition, Unavailable
from cluster.features.volumes.steps import Compare, ReceiveArchive
from cluster.model.messages.node_step import NodeStep
from cluster.model.nodes.node import Node
from cluster.model.volumes.volume import LINKED
from cluster.rpc.messages import ResponsePart

if TYPE_CHECKING:
    from tests.simulation.data_cluster import DataCluster
    from tests.simulation.data_hosts import Host

STEP_S = 0.1


class HostRequests(NodeRequests):
    """Reaches the hosts that have a session."""

    def __init__(self, cluster: DataCluster) -> None:
        self._cluster = cluster
        self._running = {}

    @asynccontextmanager
    async def open(self, node: Node, request: Any) -> AsyncIterator[Any]:
        await asyncio.sleep(STEP_S)
        host = self._cluster.host_of(node.id)
        if host is None or host.leader is None:
            raise Unavailable(f"node {node.shown_name} did not respond")
        running = _Request(host, request)
        if not isinstance(request, Compare | ReceiveArchive):  # these steps wait for data
            await running.send_end()
        yield running


class _Request:
    """The part of `RunningRequest` that the leader uses."""

    def __init__(self, host: Host, step: NodeStep) -> None:
        self._host = host
        self._step = step
        self._body = b""
        self._result: object = None

    async def send(self, data: bytes) -> None:
        self._body += data

    async def send_end(self) -> None:
        try:
            self._result = await self._host.storage.carry_out(self._step, self._body)
        except ClusterError as error:
            raise FailedPrecondition(f"node {self._host.name}: {error}") from None

    async def head(self) -> ResponsePart:
        is_sink = getattr(self._step, "link", "") == "listen"
        address = f"1 {self._host.name}".encode() if is_sink else b""
        return replace(ResponsePart(), data=LINKED + address)

    async def result(self) -> bytes:
        return b"" if self._result is None else msgspec.json.encode(self._result)

    async def chunks(self) -> AsyncIterator[bytes]:
        for chunk in list[bytes]():
            yield chunk
