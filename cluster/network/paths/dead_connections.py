"""Ends the connections that this node's containers have with tasks that were lost.

A task whose server has died closes nothing. The other end would wait for hours, with all its locks.
So when a task of another node leaves the view, `cluster.network.balancing.balancer` lists its open
connections. They are ended once its silence is no longer short, unless it is back by then.
"""

import time
from collections.abc import Iterable, Iterator, Set
from typing import NamedTuple

from cluster.model.ids import TaskId
from cluster.model.networks.network_view import NodeView, TaskEndpoint
from cluster.model.networks.reach import SHORT_SILENCE_S
from cluster.network.balancing.balancer import OpenConnection
from cluster.network.engine_endpoint import EngineEndpoint
from cluster.network.kernel import tcp_resets
from cluster.network.kernel.conntrack import Connection
from cluster.network.kernel.tcp_resets import TcpEnd
from cluster.runtime.log import log


class _Waiting(NamedTuple):
    task_id: TaskId
    end: TcpEnd
    due_s: float


class DeadConnections:
    """The connections that are to be ended, for the network thread only."""

    def __init__(self) -> None:
        self._waiting: list[_Waiting] = []

    def add(
        self,
        connections: Iterable[OpenConnection],
        endpoints: Iterable[EngineEndpoint],
        long_silent: Set[TaskId],
    ) -> None:
        """Note connections in the network of some `endpoints`; those of `long_silent` are due."""
        sandboxes = {
            address.partition("/")[0]: endpoint.sandbox
            for endpoint in endpoints
            for address in (endpoint.address, endpoint.address6)
        }
        now_s = time.monotonic()
        for task, flow in connections:
            due_s = now_s if task.task_id in long_silent else now_s + SHORT_SILENCE_S
            found = filter(None, map(tcp_resets.established, _local_ends(task, flow, sandboxes)))
            self._waiting += (_Waiting(task.task_id, end, due_s) for end in found)

    def end_due(self, view: NodeView) -> None:
        """End the connections whose time is up, and forget those of tasks that are back."""
        if not self._waiting:
            return
        present = {task.task_id for network in view.networks for task in network.tasks}
        absent = [one for one in self._waiting if one.task_id not in present]
        now_s = time.monotonic()
        self._waiting = [one for one in absent if one.due_s > now_s]
        ended = 0
        for due in (one for one in absent if one.due_s <= now_s):
            with log.warning_on(OSError, event="cannot end a connection with a lost task"):
                ended += tcp_resets.abort(due.end)
        if ended:
            log.info("ended connections with lost tasks", connections=ended)


def _local_ends(
    task: TaskEndpoint, flow: Connection, sandboxes: dict[str, str]
) -> Iterator[TcpEnd]:
    """Yield the end of a lost task's connection that a container of this node has."""
    client = flow.client, flow.client_port
    server = flow.destination, flow.destination_port
    own, peer = (server, client) if flow.client == task.address else (client, server)
    if sandbox := sandboxes.get(own[0]):
        yield TcpEnd(sandbox, *own, *peer)
