"""Passes items from one coroutine to another, a few at a time.

`running_request` and `cluster.agent.node_lines` have one for each direction of a request between
nodes, so that a slow client slows the other node, and the other way round.
"""

import asyncio
from collections import deque

from cluster.errors import ClusterError


class BoundedStream[T]:
    """An asynchronous iterator over the items that are put into it."""

    def __init__(self, limit: int) -> None:
        """Start empty; `put` waits while the stream holds `limit` items."""
        self._limit = limit
        self._items: deque[T] = deque()
        self._changed = asyncio.Event()
        self._is_ended = False
        self._error: ClusterError | None = None

    async def put(self, item: T) -> None:
        """Add an item, unless the stream has ended, and return when there is room for another.

        Raises:
            ClusterError: the error with which the stream has ended.
        """
        if not self._is_ended:
            self._items.append(item)
            self._changed.set()
        while len(self._items) >= self._limit and not self._is_ended:
            self._changed.clear()
            await self._changed.wait()
        if self._error is not None:
            raise self._error

    def end(self, error: ClusterError | None = None) -> None:
        """Add no more items; the reader gets `error` after the last item.

        Only the first call has an effect.
        """
        if not self._is_ended:
            self._is_ended = True
            self._error = error
            self._changed.set()

    def __aiter__(self) -> BoundedStream[T]:
        return self

    async def __anext__(self) -> T:
        while not self._items:
            if self._error is not None:
                raise self._error
            if self._is_ended:
                raise StopAsyncIteration
            self._changed.clear()
            await self._changed.wait()
        item = self._items.popleft()
        self._changed.set()
        return item
