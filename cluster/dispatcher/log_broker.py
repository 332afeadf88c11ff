"""Collects the logs of tasks from their nodes for readers on this manager.

Every node with a session keeps a stream of orders open here. A reader's order goes to the nodes of
the tasks, which send lines until the reader's buffer is full. A node that is not available is named
in a line of the log and does not block the reader. If the log is followed, it continues after the
last line when the node returns.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Iterator, Sequence
from typing import Final

import msgspec

from cluster.ca.identity import NodeIdentity
from cluster.commands.stack_revisions import services_of_stack
from cluster.model.ids import NewId, NodeId, TaskId
from cluster.model.messages.logs import ALL_LINES, LogLine, LogOptions, LogSelection
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.rpc import methods
from cluster.rpc.messages import Empty, LogOrder, PublishLogsRequest, PublishLogsResponse
from cluster.rpc.server import RpcServer
from cluster.runtime.clock import Clock
from cluster.runtime.task_group import wait_at_most
from cluster.store.change import Deleted
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore
from stack.engine_api.log_frames import STDERR

FULL_LINES: Final = 4_000
FULL_BYTES: Final = 1 << 19
"""A reader's buffer is full with this many unread lines or bytes."""

READER_TIMEOUT_S: Final = 5.0
"""How long a node's call waits for a slow reader before the node has to call again."""

Orders = asyncio.Queue[LogOrder | None]
"""The orders for a node; None ends its stream."""


class LogReader:
    """What one reader gets; an asynchronous iterator over all lines that have arrived meanwhile."""

    def __init__(self, log_id: str, selection: LogSelection, options: LogOptions) -> None:
        """Start empty; the broker adds lines."""
        self.id = log_id
        self.selection = selection
        self.options = options
        self.known: dict[TaskId, Task] = {}
        self.open: dict[TaskId, NodeId] = {}  # their nodes may send more lines
        self.missing: dict[TaskId, NodeId] = {}  # their node is not available
        self.last: dict[TaskId, Timestamp] = {}
        self.may_grow = options.is_followed
        self._unread: list[tuple[Task, Sequence[LogLine]]] = []
        self._unread_lines = 0
        self._unread_bytes = 0
        self._news = asyncio.Event()
        self._room = asyncio.Event()
        self._is_closed = False

    def __aiter__(self) -> LogReader:
        return self

    async def __anext__(self) -> list[tuple[Task, Sequence[LogLine]]]:
        while not self._unread:
            if not self.open and not self.may_grow:
                raise StopAsyncIteration
            self._news.clear()
            await self._news.wait()
        return self._take()

    @property
    def is_full(self) -> bool:
        """Whether there are enough lines for now."""
        return self._unread_lines >= FULL_LINES or self._unread_bytes >= FULL_BYTES

    def add(self, task_id: TaskId, lines: Sequence[LogLine]) -> None:
        """Add lines that a known task has printed."""
        newest = max(line.timestamp for line in lines)
        self.last[task_id] = max(newest, self.last.get(task_id, newest))
        self.add_notices(task_id, lines)

    def add_notices(self, task_id: TaskId, lines: Sequence[LogLine]) -> None:
        """Add lines about a known task."""
        if self._is_closed:
            return
        self._unread.append((self.known[task_id], lines))
        self._unread_lines += len(lines)
        self._unread_bytes += sum(len(line.data) for line in lines)
        self.wake()

    def wake(self) -> None:
        """Let the reader check whether there are more lines to come."""
        self._news.set()

    def end(self) -> None:
        """End the log after the lines that have arrived."""
        self.open.clear()
        self.may_grow = False
        self.wake()

    def close(self) -> None:
        """Drop all lines: the reader has gone."""
        self._is_closed = True
        self._take()

    async def wait_for_room(self) -> None:
        """Wait until the reader needs more lines; the caller sets the timeout."""
        while self.is_full:
            self._room.clear()
            await self._room.wait()

    def _take(self) -> list[tuple[Task, Sequence[LogLine]]]:
        taken = self._unread
        self._unread = []
        self._unread_lines = self._unread_bytes = 0
        self._room.set()
        return taken


class LogBroker:
    """The nodes that take orders, and the readers."""

    def __init__(self, store: ClusterStore, *, clock: Clock, new_id: NewId) -> None:
        """Read tasks from `store`; `clock` dates the broker's own lines."""
        self._store = store
        self._clock = clock
        self._new_id = new_id
        self._listeners: dict[NodeId, Orders] = {}
        self._readers: dict[str, LogReader] = {}

    def serve_on(self, server: RpcServer) -> None:
        """Add the handlers to a server that is not started yet."""
        server.handle_stream(methods.LOGS, self.orders)
        server.handle(methods.PUBLISH_LOGS, self.publish)

    async def run(self) -> None:
        """Add new tasks to followed logs and notice lost nodes, until cancelled.

        Run while this manager leads: the nodes then connect to the next leader, so all logs end.
        """
        try:
            async with self._store.subscribe() as feed:
                async for committed in feed:
                    for change in committed.changes:
                        if isinstance(change.item, Node) and (
                            isinstance(change, Deleted) or change.item.status.state == "down"
                        ):
                            self._close_stream(change.item.id)
                    kinds = {type(change.item) for change in committed.changes}
                    if kinds & {Task, Service}:
                        self._request_new_logs(committed.state)
        finally:
            for reader in self._readers.values():
                reader.end()

    @contextlib.contextmanager
    def open(self, selection: LogSelection, options: LogOptions) -> Iterator[LogReader]:
        """Open a log; leaving the context ends it."""
        reader = LogReader(self._new_id(), selection, options)
        self._readers[reader.id] = reader
        self._request_logs(reader, self._store.view())
        try:
            yield reader
        finally:
            del self._readers[reader.id]
            reader.close()
            for node_id in set(reader.open.values()):
                if node_id in self._listeners:
                    order = LogOrder(log_id=reader.id, is_closed=True)
                    self._listeners[node_id].put_nowait(order)

    async def orders(self, caller: NodeIdentity, _request: Empty) -> AsyncGenerator[LogOrder]:
        """Stream the orders for logs to a node."""
        orders: Orders = asyncio.Queue()
        node_id = caller.node_id
        if node_id in self._listeners:  # its earlier stream is still open
            self._node_left(node_id)
        self._listeners[node_id] = orders
        for reader in self._readers.values():
            self._node_joined(reader, node_id)
        try:
            while (order := await orders.get()) is not None:
                yield order
        finally:
            if self._listeners.get(node_id) is orders:
                del self._listeners[node_id]
                self._node_left(node_id)

    def _close_stream(self, node_id: NodeId) -> None:
        """End a node's stream; after a power loss it would seem open for a minute."""
        orders = self._listeners.pop(node_id, None)
        if orders is not None:
            orders.put_nowait(None)
            self._node_left(node_id)

    async def publish(
        self, caller: NodeIdentity, request: PublishLogsRequest
    ) -> PublishLogsResponse:
        """Accept lines of a task on the caller's node, if there is a reader."""
        reader = self._readers.get(request.log_id)
        if reader is None or reader.open.get(request.task_id) != caller.node_id:
            return PublishLogsResponse(is_wanted=False)
        if request.lines:
            reader.add(request.task_id, request.lines)
        if request.is_end:
            if request.error:
                self._warn(reader, reader.known[request.task_id], request.error)
            del reader.open[request.task_id]
            reader.wake()
            return PublishLogsResponse()
        await wait_at_most(READER_TIMEOUT_S, reader.wait_for_room())
        return PublishLogsResponse(
            is_wanted=request.log_id in self._readers, is_full=reader.is_full
        )

    def _request_new_logs(self, state: ClusterState) -> None:
        for reader in self._readers.values():
            if reader.options.is_followed:
                self._request_logs(reader, state)

    def _request_logs(self, reader: LogReader, state: ClusterState) -> None:
        """Order the logs of tasks that the reader does not have yet."""
        absent: dict[NodeId, Task] = {}
        for task in _tasks(reader.selection, state):
            if task.id in reader.known or (reader.options.is_followed and _is_to_start(task)):
                continue
            reader.known[task.id] = task
            if task.node_id in self._listeners:
                self._order(reader, task)
            elif state.node(task.node_id) is not None or reader.selection.task_id:
                # The log of a removed node is gone, which only the reader of its task must learn.
                reader.missing[task.id] = task.node_id
                absent.setdefault(task.node_id, task)
        for task in absent.values():
            self._warn(reader, task, self._missing_notice(task.node_id))
        reader.may_grow = reader.options.is_followed and _may_grow(reader.selection, state)
        reader.wake()

    def _order(self, reader: LogReader, task: Task) -> None:
        options = reader.options
        if task.id in reader.last:
            after = Timestamp(reader.last[task.id] + 1)
            options = msgspec.structs.replace(options, since=after, tail=ALL_LINES)
        reader.open[task.id] = task.node_id
        order = LogOrder(log_id=reader.id, task_id=task.id, options=options)
        self._listeners[task.node_id].put_nowait(order)

    def _node_left(self, node_id: NodeId) -> None:
        for reader in self._readers.values():
            cut = [task_id for task_id, node in reader.open.items() if node == node_id]
            for task_id in cut:
                del reader.open[task_id]
                reader.missing[task_id] = node_id
            if cut:
                self._warn(reader, reader.known[cut[0]], self._missing_notice(node_id))
            reader.wake()

    def _node_joined(self, reader: LogReader, node_id: NodeId) -> None:
        if not reader.options.is_followed:
            return
        for task_id in [t for t, node in reader.missing.items() if node == node_id]:
            del reader.missing[task_id]
            self._order(reader, reader.known[task_id])

    def _missing_notice(self, node_id: NodeId) -> str:
        node = self._store.view().node(node_id)
        name = node_id if node is None else node.hostname or node_id
        return f"node {name} is not available: its part of the log is missing"

    def _warn(self, reader: LogReader, task: Task, text: str) -> None:
        line = LogLine(
            task_id=task.id,
            stream=STDERR,
            timestamp=self._clock.now(),
            data=f"warning: {text}\n".encode(),
        )
        reader.add_notices(task.id, (line,))


def _tasks(selection: LogSelection, state: ClusterState) -> list[Task]:
    """Return the tasks that have had a container, ended ones too."""
    if selection.task_id:
        task = state.task(selection.task_id)
        found = [] if task is None else [task]
    elif selection.stack:
        services = _of_stack(selection, state)
        found = [task for one in services for task in state.tasks_of_service(one.id)]
    else:
        found = state.tasks_of_service(selection.service_id)
    return [t for t in found if t.status.container is not None and t.node_id]


def _of_stack(selection: LogSelection, state: ClusterState) -> list[Service]:
    services = services_of_stack(state, selection.stack)
    chosen = selection.chosen_services
    return [service for service in services if not chosen or service.id in chosen]


def _is_to_start(task: Task) -> bool:
    """Whether a task is only prepared: the engine would end its log instead of following it.

    A task with `pre_start` steps does not count, because its node follows their logs first.
    """
    return task.status.state < TaskState.RUNNING and not task.steps


def _may_grow(selection: LogSelection, state: ClusterState) -> bool:
    """Whether there may be more lines or more tasks."""
    if selection.task_id:
        task = state.task(selection.task_id)
        return task is not None and not task.status.state.is_terminal
    if selection.stack:
        return bool(_of_stack(selection, state))
    return state.service(selection.service_id) is not None
