"""Waits until the state in the store meets a condition.

`cluster.store.transaction.ClusterStore` is the store. Limits and pauses count in the time of the
event loop, which simulations replace.
"""

import asyncio
from collections.abc import AsyncIterable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from typing import Final, Protocol

from cluster.runtime.periods import rest_of_period_s
from cluster.runtime.task_group import wait_at_most

PAUSE_S: Final = 0.05
"""A user hardly notices this delay, and a busy store changes many times within it."""

MAX_SILENCE_S: Final = 1.0
"""No change tells a manager that it has lost its leadership, so a condition is also checked at
least this often."""


class WatchedStore[State](Protocol):
    """The part of a store that a wait needs."""

    def view(self) -> State:
        """Return the last committed state."""

    def subscribe(self) -> AbstractAsyncContextManager[AsyncIterable[object]]:
        """Subscribe to committed changes until the context ends."""


async def wait_for_state[State](
    store: WatchedStore[State],
    holds: Callable[[State], bool],
    *,
    limit_s: float | None,
    pause_s: float = PAUSE_S,
) -> bool:
    """Wait until a condition holds, and return False if it does not by the end of the limit.

    The wait goes on when the manager loses its leadership, unless `holds` then raises. A state that
    lasts less than `pause_s` may be missed.

    Args:
        store: the store whose state is awaited.
        holds: the condition. It is checked at once, after changes, and at the end of the limit. An
            error that it raises ends the wait.
        limit_s: None is for a wait that its caller cancels.
        pause_s: the least time between two checks, which bounds the cost of a condition.
    """
    loop = asyncio.get_running_loop()
    with suppress(TimeoutError):
        async with asyncio.timeout(limit_s):
            while True:
                async with store.subscribe() as feed:
                    if holds(store.view()):
                        return True
                    earliest_s = loop.time() + pause_s
                    await wait_at_most(rest_of_period_s(MAX_SILENCE_S), anext(aiter(feed)))
                    await asyncio.sleep(earliest_s - loop.time())
    return holds(store.view())
