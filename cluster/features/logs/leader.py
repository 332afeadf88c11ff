"""Asks the nodes for their logs, and tells them of new settings.

Nodes search their own files. Logs of other log drivers can only be read through the engine, as
Docker's routes do. They come through the log broker, and are filtered here.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.api.convert.objects import rfc3339_fixed
from cluster.api.local_node import LogSource
from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, FailedPrecondition, Unavailable
from cluster.features.logs.convert import LATEST, source_of
from cluster.features.logs.rules import record_of_task
from cluster.features.logs.steps import NodePart, PruneLogs, SearchLogs
from cluster.model.log_retention import LogRetention
from cluster.model.messages.logs import LogLine, LogOptions, LogSelection
from cluster.model.nodes.node import Node
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.runtime.task_group import results_of
from stack.engine_api.log_search import Line, SearchPart, TextFilter

NODES_AT_ONCE: Final = 8
"""So many nodes send lines for one request at a time, which bounds the leader's memory."""

PRUNE_TIMEOUT_S: Final = 20.0
"""A node that takes longer goes on by itself, and is named in the response."""

_SHOWN_NAMES: Final = 5  # a bad disk may have damaged thousands of logs


@dataclass(frozen=True)
class NodeLogs:
    """The way to the logs of all nodes."""

    requests: NodeRequests

    async def prune(self, nodes: Iterable[Node], retention: LogRetention) -> list[Node]:
        """Have the nodes apply new settings now, and return those that have not done so."""
        step = PruneLogs(retention=retention)

        async def fails(node: Node) -> Node | None:
            try:
                await self.requests.carry_out(node, step, timeout_s=PRUNE_TIMEOUT_S)
            except ClusterError:
                return node
            return None

        keepers = (node for node in nodes if node.description and not node.status.has_left)
        return list(filter(None, await results_of(map(fails, keepers))))


@dataclass(frozen=True, kw_only=True)
class Search:
    """One search; `tasks` are the wanted tasks that the caller may see, by their nodes."""

    requests: NodeRequests
    broker: LogSource
    step: SearchLogs
    tasks: Mapping[str, Sequence[Task]]
    write: Callable[[SearchPart], Awaitable[None]]

    async def run(self, nodes: Iterable[Node]) -> None:
        """Write the parts of all nodes; a node that fails does not disturb the others."""
        places = asyncio.Semaphore(NODES_AT_ONCE)

        async def search(node: Node) -> None:
            async with places:
                await self._write(node, await self._last_part(node))

        asked = (node for node in nodes if not node.status.has_left or node.id in self.tasks)
        await results_of(map(search, asked))

    async def _last_part(self, node: Node) -> SearchPart:
        """Write the lines of a node, and return how that has ended."""
        name = node.shown_name
        try:
            return await self._search_on(node)
        except Unavailable:
            return SearchPart(error=f"node {name} is not available: its part of the log is missing")
        except ClusterError as error:
            return SearchPart(error=f"{error}; its part of the log is missing")

    async def _search_on(self, node: Node) -> SearchPart:
        """Pass on what a node finds, and return its last part."""
        searched = 0
        damaged: set[str] = set()
        unread: dict[str, NodePart] = {}
        invalid = f"node {node.shown_name} sent an invalid response"
        async with self.requests.open(node, self.step) as request:
            async for data in request.chunks():
                with FailedPrecondition.wraps(invalid, msgspec.DecodeError, UnicodeError):
                    part = msgspec.json.decode(data, type=NodePart)
                if part.source is None:
                    searched = part.searched
                elif part.is_damaged:
                    damaged.add(part.source.name)
                elif part.has_other_driver:
                    unread[part.source.task_id] = part
                else:
                    await self._write(node, part)
        unkept: set[str] = set()
        for task in self.tasks.get(node.id, ()):
            if task.id in unread:
                unkept.add(record_of_task(task, stack_of(task.service_labels)).service)
                await self._read_through_engine(node, task)
                if end := unread[task.id].end:
                    await self._write(node, SearchPart(source=unread[task.id].source, end=end))
        gaps = [_damage_text(node, damaged)]
        query = self.step.query
        if query.since or query.until or query.text:  # such a search asks about the past
            gaps.append(_unkept_text(node, unkept))
        return SearchPart(searched=searched, error="; ".join(filter(None, gaps)))

    async def _read_through_engine(self, node: Node, task: Task) -> None:
        """Pass on the wanted lines of a task's container. The engine applies the tail first."""
        query = self.step.query
        until = LATEST if query.until is None else query.until
        source = source_of(record_of_task(task, stack_of(task.service_labels)))
        parts: TextFilter[LogLine] = TextFilter(query.needle)
        options = LogOptions(since=query.since, tail=query.tail)
        with self.broker.open(LogSelection(task_id=task.id), options) as feed:
            async for arrived in feed:
                if feed.missing:
                    raise Unavailable("the node has no session")
                found = []
                for line in chain.from_iterable(lines for _, lines in arrived):
                    if line.timestamp <= until:
                        found += parts.feed(line.stream, line.data, line)
                if found:
                    await self._write(
                        node, SearchPart(source=source, lines=list(map(_line, found)))
                    )

    async def _write(self, node: Node, part: SearchPart) -> None:
        await self.write(replace(part, node_id=node.id, node=node.shown_name))


def _damage_text(node: Node, names: set[str]) -> str:
    """Say that the logs of the tasks with these names are damaged; "" if there are none."""
    if not names:
        return ""
    return f"node {node.shown_name} has damaged logs of {_some_of(names)}: lines may be missing"


def _unkept_text(node: Node, services: set[str]) -> str:
    """Say that the logs of these services end with their containers; "" if there are none."""
    if not services:
        return ""
    return (
        f"node {node.shown_name} keeps no logs of removed containers of {_some_of(services)}:"
        " that needs `logging: {driver: json-file}`"
    )


def _some_of(names: set[str]) -> str:
    shown = ", ".join(sorted(names)[:_SHOWN_NAMES])
    if len(names) > _SHOWN_NAMES:
        shown += " and others"
    return shown


def _line(line: LogLine) -> Line:
    time = rfc3339_fixed(line.timestamp)
    with contextlib.suppress(UnicodeError):
        return Line(time, line.stream, line.data.decode())
    return Line(time, line.stream, line.data.decode(errors="replace"), line.data)
