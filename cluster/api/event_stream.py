"""Serves ``/events``: the local engine's events merged with those of the cluster.

Every manager derives the cluster's events from committed changes (`convert.events`), so a follower
reports the same events as the leader, with the same times. The latest ones are kept for clients
that request past events.
"""

import asyncio
import math
from collections import deque
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator
from contextlib import contextmanager
from http import HTTPStatus
from typing import Any, Final

import aiohttp
import msgspec
from aiohttp import web

from cluster.api.convert.events import FILTERS, ClusterEvent, event_of, leader_events
from cluster.api.convert.hidden_digests import shown_event
from cluster.api.filters import Filters
from cluster.api.local_node import LocalNode
from cluster.api.query import read_timestamp
from cluster.api.request import ApiRequest
from cluster.engine.api_version import ApiVersion
from cluster.engine.client import EngineClient, lines_of
from cluster.errors import NotManager, Unavailable
from cluster.model.token import DeployToken
from cluster.runtime.clock import Clock
from cluster.runtime.task_group import TaskGroup, wait_at_most
from cluster.store.change import StoredObject
from cluster.store.transaction import ClusterStore

_FORMS_SINCE: Final = ApiVersion(1, 52)
_SEQUENCE: Final = "application/json-seq"  # RFC 7464

_KEPT: Final = 256
_MAX_QUEUED: Final = 4096
"""A client with more unsent events than this is disconnected."""

_CHECK_S: Final = 10.0
"""How often to check without news whether this node is a manager, and which manager leads."""


class EventQueue:
    """The events that are not sent to one client yet."""

    def __init__(self) -> None:
        self._events: asyncio.Queue[ClusterEvent] = asyncio.Queue(_MAX_QUEUED)
        self._has_overflowed = False

    def push(self, event: ClusterEvent) -> None:
        """Add an event."""
        self._has_overflowed = self._has_overflowed or self._events.full()
        if not self._has_overflowed:
            self._events.put_nowait(event)

    async def __aiter__(self) -> AsyncIterator[ClusterEvent]:
        """Iterate over the events as they arrive; ends when too many are unsent."""
        while not self._has_overflowed or not self._events.empty():
            yield await self._events.get()


class ClusterEvents:
    """Derives events from committed changes, and distributes them to clients."""

    def __init__(self, node: LocalNode, clock: Clock) -> None:
        """Follow the store of `node`, whenever it has one, while `run` runs."""
        self._node = node
        self._clock = clock
        self._past: deque[ClusterEvent] = deque(maxlen=_KEPT)
        self._queues: set[EventQueue] = set()
        self.tokens_changed = asyncio.Event()  # for `token_port`; also set for a new store

    async def run(self) -> None:
        """Follow the cluster's changes until cancelled."""
        while True:
            store = self._store()
            self.tokens_changed.set()
            if store is not None:
                await self._follow(store)
            else:
                await wait_at_most(_CHECK_S, self._node.wait_news())

    @contextmanager
    def subscribe(self) -> Iterator[tuple[list[ClusterEvent], EventQueue]]:
        """Yield the past events, and a queue for those that follow."""
        queue = EventQueue()
        self._queues.add(queue)
        try:
            yield list(self._past), queue
        finally:
            self._queues.discard(queue)

    async def _follow(self, store: ClusterStore) -> None:
        async with TaskGroup() as group:
            reading = group.create_task(self._read(store))
            leader = self._node.leader_id()
            while self._store() is store and not reading.done():
                await wait_at_most(_CHECK_S, self._node.wait_news())
                leads = self._node.leader_id() or leader  # a moment without leader is no event
                for event in leader_events(store.view(), leader, leads, self._clock.now()):
                    self._publish(event)
                leader = leads
            reading.cancel()

    async def _read(self, store: ClusterStore) -> None:
        async with store.subscribe() as feed:
            state = feed.start
            self.tokens_changed.set()
            async for committed in feed:
                known: dict[tuple[type, str], StoredObject] = {}
                for change in committed.changes:
                    item: Any = change.item
                    key = (type(item), item.id)
                    before = known.get(key) or state.table_of(item).get(item.id)
                    known[key] = item
                    if isinstance(item, DeployToken):
                        self.tokens_changed.set()
                    if (event := event_of(change, before, self._clock.now())) is not None:
                        self._publish(event)
                state = committed.state

    def _publish(self, event: ClusterEvent) -> None:
        self._past.append(event)
        for queue in self._queues:
            queue.push(event)

    def _store(self) -> ClusterStore | None:
        try:
            return self._node.replica()
        except NotManager, Unavailable:  # the latter: it has just started and may lack changes
            return None


async def serve_events(
    events: ClusterEvents,
    engine: EngineClient,
    request: ApiRequest,
    clock: Clock,
    redact: Callable[[bytes], bytes] | None = None,
) -> web.StreamResponse:
    """Answer ``/events`` with the engine's events and the matching ones of the cluster.

    `redact` changes each line of the engine for a caller who may not see all of it. The cluster's
    events then have no digests.

    Raises:
        InvalidArgument: invalid filters, or an invalid time.
        Unavailable: the engine cannot be reached.
    """
    filters = Filters.parse(request.query.get("filters"), FILTERS)
    path = await engine.path_for(request.http.raw_path)
    with events.subscribe() as (past, queue):
        async with engine.stream("GET", path) as answer:
            if answer.status != HTTPStatus.OK:
                content_type = {"Content-Type": answer.headers.get("Content-Type", "")}
                body = await answer.read()
                return web.Response(status=answer.status, body=body, headers=content_type)
            since = read_timestamp("since", request.query.get("since"))
            until = read_timestamp("until", request.query.get("until"))
            end = math.inf if until is None else until
            kind = _content_type(request) or answer.headers.get("Content-Type", "application/json")
            response = web.StreamResponse(headers={"Content-Type": kind})
            await request.start(response)
            lines = lines_of(answer.content.iter_any())  # whole, so that streams can be merged
            old: Iterable[ClusterEvent] = past
            new: AsyncIterable[ClusterEvent] = queue
            if redact is not None:
                lines = (redact(line) async for line in lines)
                old = map(shown_event, past)
                new = (shown_event(event) async for event in queue)
            earlier = []
            if since is not None or until is not None:  # otherwise only new events are wanted
                start = since or 0
                earlier = [one for one in old if start <= one.at <= end and one.fits(filters)]
            try:
                if end <= clock.now():
                    await _write_past(response, earlier, lines)
                else:
                    later = (e async for e in new if e.at <= end and e.fits(filters))
                    await _write_both(response, earlier, later, lines, answer.close)
            except* aiohttp.ClientError:  # the engine ended early
                request.abort()
            else:
                await response.write_eof()
            return response


def _content_type(request: ApiRequest) -> str:
    """Return the form of the stream that a client of API 1.52 prefers, "" for none."""
    accepted = request.http.headers.get("Accept", "")
    named = [part.split(";")[0].strip() for part in accepted.split(",")]
    forms = [one for one in named if one in {"application/x-ndjson", _SEQUENCE}]
    return forms[0] if forms and request.version >= _FORMS_SINCE else ""


async def _write(response: web.StreamResponse, line: bytes) -> None:
    is_record = line and response.content_type == _SEQUENCE
    await response.write(b"\x1e" + line if is_record else line)


async def _write_past(
    response: web.StreamResponse, earlier: list[ClusterEvent], engine_lines: AsyncIterator[bytes]
) -> None:
    """Write the past events of both streams in the order of time."""
    lines = [(int(event.at), event.line()) for event in earlier]
    lines += [(_time_of(line), line) async for line in engine_lines]
    for _, line in sorted(lines, key=lambda entry: entry[0]):
        await _write(response, line)


async def _write_both(
    response: web.StreamResponse,
    earlier: list[ClusterEvent],
    later: AsyncIterator[ClusterEvent],
    engine_lines: AsyncIterator[bytes],
    close: Callable[[], None],
) -> None:
    """Write past events, then new ones until the engine's stream ends."""
    for event in earlier:
        await _write(response, event.line())

    async def write_cluster() -> None:
        async for event in later:
            await _write(response, event.line())
        close()  # the client did not keep up

    async with TaskGroup() as group:
        writing = group.create_task(write_cluster())
        async for line in engine_lines:
            await _write(response, line)
        writing.cancel()


def _time_of(line: bytes) -> int:
    try:
        return int(msgspec.json.decode(line)["timeNano"])
    except msgspec.DecodeError, KeyError, TypeError, ValueError:
        return 0
