"""Sends a report on the state, and with the parameter ``follow`` each change of that report.

`routes.conditions` has the reports, for clients that wait. Each report is a line of JSON. An empty
line says that nothing has changed, so that the client can keep its display up to date. The report
that ends a wait has no line break: the client then acts on it when the connection is free again.

A stream ends after the time that ``follow`` names, and when this manager cannot go on. The client
then asks again, and gets a proper error if there is one.
"""

import asyncio
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, NamedTuple

import msgspec
from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import PART_BYTES, raw_json_response
from cluster.api.query import read_number
from cluster.api.request import ApiRequest
from cluster.api.tokens.token_memory import slow_after_s
from cluster.errors import ClusterError
from cluster.model.units import SECOND_NS, Timestamp
from cluster.runtime.computation import compute
from cluster.runtime.state_waits import wait_for_state
from cluster.store.state import ClusterState

MAX_FOLLOW_NS: Final = 30 * SECOND_NS

_SILENCE_S: Final = 0.5
"""Conditions also change with time, and the client shows seconds."""

_REST_FACTOR: Final = 50
"""A stream rests so many times as long as a report took to make, which is 2 % of a core."""

_MIN_REST_S: Final = 0.02
"""The changes of one step of a deployment arrive within this time."""

_MAX_REST_S: Final = 0.2
"""Even the reports on a large stack are no later than this."""

_COPIES: Final = 2  # the report that is being sent, and the next one

Query = Mapping[str, str]


class Report(NamedTuple):
    """What a client is told of one state.

    Attributes:
        next_query: the parameters of the next report; None if this one ends the wait.
        wake_at: when the next one is due although the state has not changed; 0 for never.
    """

    content: Mapping[str, Any]
    next_query: Query | None = None
    wake_at: Timestamp = Timestamp(0)


Reporter = Callable[[RequestContext, Query], Report]
"""Makes a report outside the event loop."""


async def send_reports(
    api: RequestContext, request: ApiRequest, reporter: Reporter
) -> web.StreamResponse:
    """Respond with one report, or with a stream if the client follows and the wait goes on."""
    allowed = f"0 to {MAX_FOLLOW_NS} nanoseconds"
    follow_ns = read_number("follow", request.query.get("follow", "0"), allowed, high=MAX_FOLLOW_NS)
    ends_at_s = _now_s() + follow_ns / SECOND_NS
    first = await _look(api, reporter, request.query)
    if not follow_ns or first.next_query is None:
        return raw_json_response(first.line)
    if request.memory is not None and not request.memory.take_now(_COPIES * len(first.line)):
        return raw_json_response(first.line)
    response = web.StreamResponse(headers={"Content-Type": "application/x-ndjson"})
    await request.start(response)
    await _write(response, first.line + b"\n")
    with suppress(ClusterError):  # the client asks again
        await _send_changes(api, response, reporter, first, ends_at_s)
    await response.write_eof()
    return response


class _Look(NamedTuple):
    """An encoded `Report`, the whole state that it is of, and the CPU time that it took."""

    line: bytes
    next_query: Query | None
    wake_at: Timestamp
    state: ClusterState
    cpu_s: float


async def _look(api: RequestContext, reporter: Reporter, query: Query) -> _Look:
    state = api.node.replica().view()  # first, so that a change meanwhile causes another look

    def look() -> _Look:
        began_s = time.thread_time()
        report = reporter(api.with_fixed_state(), query)
        line = msgspec.json.encode(report.content)
        return _Look(line, report.next_query, report.wake_at, state, time.thread_time() - began_s)

    return await compute(look)


async def _send_changes(
    api: RequestContext,
    response: web.StreamResponse,
    reporter: Reporter,
    sent: _Look,
    ends_at_s: float,
) -> None:
    """Send the reports that follow the one that was `sent`."""
    while sent.next_query is not None and _now_s() < ends_at_s:
        await _wait_for_news(api, sent, ends_at_s)
        look = await _look(api, reporter, sent.next_query)
        if look.next_query is None:
            # A manager that is cut off from the others must not judge by its old state.
            await api.node.ensure_current()
            look = await _look(api, reporter, sent.next_query)
        if look.next_query is None:
            await _write(response, look.line)
        elif look.line == sent.line:
            await _write(response, b"\n")
        else:
            await _write(response, look.line + b"\n")
        sent = look


async def _wait_for_news(api: RequestContext, last: _Look, ends_at_s: float) -> None:
    """Wait until the next report may differ from the last one."""
    limit_s = min(_SILENCE_S, ends_at_s - _now_s())
    if last.wake_at:
        limit_s = min(limit_s, (last.wake_at - api.clock.now()) / SECOND_NS)
    rest_s = max(_MIN_REST_S, min(_REST_FACTOR * last.cpu_s, _MAX_REST_S, limit_s))
    await asyncio.sleep(rest_s)
    store = api.node.replica()
    await wait_for_state(
        store, lambda state: state is not last.state, limit_s=limit_s - rest_s, pause_s=0
    )


async def _write(response: web.StreamResponse, data: bytes) -> None:
    """Send data, or raise `ConnectionError`: a client that does not read must not hold a state."""
    try:
        async with asyncio.timeout(slow_after_s(len(data))):
            for start in range(0, len(data), PART_BYTES):
                await response.write(data[start : start + PART_BYTES])
    except TimeoutError:
        raise ConnectionError("the client does not read the response") from None


def _now_s() -> float:
    """Return the time of the event loop, in which its sleeps count."""
    return asyncio.get_running_loop().time()
