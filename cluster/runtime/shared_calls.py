"""Lets tasks that need the same thing of the engine at the same time share one call.

`cluster.executor` and `cluster.engine` use it: the tasks of a deployment arrive together.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable


class SharedCalls[T]:
    """The calls in progress; no result is kept for callers that come later."""

    def __init__(self) -> None:
        self._calls: dict[Hashable, _Call[T]] = {}

    async def call(self, key: Hashable, work: Callable[[], Awaitable[T]]) -> T:
        """Return the result of `work`, or of the call that is in progress for the same key.

        If that call fails or is cancelled, the next caller runs its own `work`.
        """
        call = self._calls.setdefault(key, _Call())
        call.callers += 1
        try:
            async with call.turn:
                if not call.results:
                    call.results.append(await work())
                return call.results[0]
        finally:
            call.callers -= 1
            if not call.callers:
                del self._calls[key]


class _Call[T]:
    def __init__(self) -> None:
        self.turn = asyncio.Lock()
        self.callers = 0
        self.results: list[T] = []
