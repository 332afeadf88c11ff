"""Searches the logs of this node: those of its containers, and those that `keeper` has kept.

The files are read in threads, one short turn at a time. So a search ends soon after its client has
left, takes constant memory, and cannot keep other searches waiting for long.
"""

import asyncio
import contextlib
import threading
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import ExitStack
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.engine.engine import Engine
from cluster.errors import NotFound, Unavailable
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.features.logs.convert import end_of, source_of
from cluster.features.logs.node.containers import (
    full_record,
    has_json_log,
    log_paths,
    named_record,
)
from cluster.features.logs.node.directory import LogDirectory, open_files
from cluster.features.logs.node.entries import decoded, selected
from cluster.features.logs.node.files import BLOCK_BYTES, LogFile
from cluster.features.logs.node.keeper import LogKeeper
from cluster.features.logs.record import FORMAT, LogRecord
from cluster.features.logs.rules import is_selected
from cluster.features.logs.steps import LineQuery, NodePart, SearchLogs
from cluster.model.messages.logs import ALL_LINES
from cluster.model.units import SECOND_NS
from stack.engine_api.log_search import Line

Send = Callable[[bytes], Awaitable[None]]

MOST_SEARCHES: Final = 16
"""So many searches have files open at a time; further ones wait."""

MOST_SEARCHES_OF_TOKEN: Final = 4
"""A client that does not read its responses must not hold up the searches of other tokens."""

MOST_SEARCHES_OF_ALL_TOKENS: Final = 12
"""The other places are left for administrators."""

MOST_THREADS: Final = 2
"""So many searches use the CPU at a time."""

TURN_BLOCKS: Final = 128
"""A turn reads at most so many blocks, which takes some hundredths of a second."""

_SLACK_NS: Final = 60 * SECOND_NS
"""A container's first line may be older than the start that the engine records."""

_UNKNOWN: Final = LogRecord(format=FORMAT, container_id="", name="a removed container")
"""Stands for a log whose record is lost."""


class LogSearches:
    """The searches that run on this node."""

    def __init__(self, engine: Engine, keeper: LogKeeper) -> None:
        self._engine = engine
        self._keeper = keeper
        self._running: Counter[str] = Counter()  # by the ID of the token, "" for administrators
        self._ended = asyncio.Event()
        self._threads = asyncio.Semaphore(MOST_THREADS)

    async def search(self, step: SearchLogs, send: Send) -> None:
        """Send the wanted lines of all containers, and then how many containers there were.

        Raises:
            Unavailable: the engine cannot be reached, or the disk fails.
        """
        async with self._place(step.token_id):
            with Unavailable.wraps("cannot read a log", OSError):
                directory = await self._keeper.directory()
                # A log is kept before its container goes, so in this order none is missed.
                searched = await self._search_containers(step, directory, send)
                count = await self._search_kept(step, directory, searched, send)
        await send(msgspec.json.encode(NodePart(searched=count + sum(searched.values()))))

    async def _search_containers(
        self, step: SearchLogs, directory: LogDirectory, send: Send
    ) -> dict[str, bool]:
        """Search the containers that exist; return their IDs, and whether they were selected."""
        searched = {}
        by_name = replace(step.wanted, is_only_first_failure=False)  # a list lacks the exit codes
        for listed in await self._engine.list_containers({"label": [CLUSTER_LABEL]}):
            labels = listed["Labels"]
            if not self._keeper.is_of_task(labels):
                continue
            named = named_record(listed["Id"], labels, self._keeper.task_of(labels))
            if not is_selected(named, by_name, step.scope):
                continue
            with contextlib.suppress(NotFound):  # it has been removed, so its log is kept
                searched[named.container_id] = await self._search_container(
                    named.container_id, step, directory, send
                )
        return searched

    async def _search_container(
        self, container_id: str, step: SearchLogs, directory: LogDirectory, send: Send
    ) -> bool:
        """Search the log of a container if it is selected, and return whether it is.

        Raises:
            NotFound: the container is gone, or is being removed.
        """
        inspected = await self._engine.inspect(container_id)
        record = full_record(inspected, self._keeper.task_of(inspected["Config"]["Labels"]))
        if not is_selected(record, step.wanted, step.scope):
            return False
        if not has_json_log(inspected):
            if not record.step or record.has_failed:
                end = None if step.query.text else end_of(record, step.query)
                part = NodePart(source=source_of(record), end=end, has_other_driver=True)
                await send(msgspec.json.encode(part))
            return True
        with ExitStack() as stack:
            files = await self._turn(lambda: open_files(log_paths(inspected), stack))
            # Without a kept log, the removal had not begun when the files were opened.
            kept = await self._turn(lambda: directory.record(container_id))
            if kept is not None and kept.started_at == record.started_at:
                raise NotFound("the container is being removed")
            await self._send_log(record, files, step.query, send)
        return True

    async def _search_kept(
        self, step: SearchLogs, directory: LogDirectory, searched: dict[str, bool], send: Send
    ) -> int:
        """Search the kept logs, and return their number.

        For a tail, all those of a service count as one log: there may be thousands.
        """

        def is_wanted(record: LogRecord) -> bool:
            is_new = record.container_id not in searched and self._keeper.is_readable(record)
            return is_new and is_selected(record, step.wanted, step.scope)

        records = await self._turn(lambda: list(filter(is_wanted, directory.records())))
        for container_id in sorted(await self._turn(directory.damaged_records)):
            copy = await self._turn(partial(directory.record, container_id))
            if copy is None or is_wanted(copy):
                await send(
                    msgspec.json.encode(
                        NodePart(source=source_of(copy or _UNKNOWN), is_damaged=True)
                    )
                )
        sent: Counter[str] = Counter()
        for record in sorted(records, key=lambda one: -one.ended_at):
            query = replace(step.query, since=max(step.query.since, record.deleted_until))
            if query.tail != ALL_LINES:
                query = replace(query, tail=max(0, query.tail - sent[record.service]))
            is_too_late = query.until is not None and record.started_at > query.until + _SLACK_NS
            if query.tail == 0 or record.kept_at < query.since - _SLACK_NS or is_too_late:
                continue
            with ExitStack() as stack:
                files = await self._turn(partial(directory.open, record.container_id, stack))
                sent[record.service] += await self._send_log(record, files, query, send)
        return len(records)

    async def _send_log(
        self, record: LogRecord, files: list[LogFile], query: LineQuery, send: Send
    ) -> int:
        """Send the wanted lines of one log and its end, and return the number of lines."""
        source = source_of(record)
        damage = threading.Event()
        blocks = selected(files, query, damage.set)
        count = 0
        is_finished = False
        while not is_finished:
            lines, is_finished = await self._turn(lambda: _next_lines(blocks))
            count += len(lines)
            is_narrowed = bool(query.text) or query.tail != ALL_LINES
            end = end_of(record, query) if is_finished and (count or not is_narrowed) else None
            if lines or end:
                await send(msgspec.json.encode(NodePart(source=source, lines=lines, end=end)))
        if damage.is_set():
            await send(msgspec.json.encode(NodePart(source=source, is_damaged=True)))
        return count

    async def _turn[T](self, work: Callable[[], T]) -> T:
        """Run `work` in a thread. A cancellation waits for it, as its files are closed next."""
        async with self._threads:
            running = asyncio.get_running_loop().run_in_executor(None, work)
            try:
                return await asyncio.shield(running)
            except asyncio.CancelledError:
                while not running.done():
                    try:
                        await asyncio.wait([running])
                    except asyncio.CancelledError:
                        continue  # the first cancellation is raised below
                raise

    @contextlib.asynccontextmanager
    async def _place(self, token_id: str) -> AsyncIterator[None]:
        """Wait until another search of a caller may run."""
        while not _has_place(self._running, token_id):
            self._ended.clear()
            await self._ended.wait()
        self._running[token_id] += 1
        try:
            yield
        finally:
            self._running -= Counter([token_id])
            self._ended.set()


def _has_place(running: Counter[str], token_id: str) -> bool:
    if running.total() >= MOST_SEARCHES:
        return False
    if not token_id:
        return True
    of_all_tokens = running.total() - running[""]
    return (
        running[token_id] < MOST_SEARCHES_OF_TOKEN and of_all_tokens < MOST_SEARCHES_OF_ALL_TOKENS
    )


def _next_lines(blocks: Iterator[bytes]) -> tuple[list[Line], bool]:
    """Return the lines of one turn, and whether the log has ended."""
    found = bytearray()
    for number, block in enumerate(blocks, start=1):
        found += block
        if number >= TURN_BLOCKS or len(found) >= BLOCK_BYTES:
            return decoded(bytes(found)), False
    return decoded(bytes(found)), True
