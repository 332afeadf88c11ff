"""Divides a limit of the node between stacks, for `port_relay` and the resolver in `names`.

One stack may use the whole limit while no other needs it. Once it is reached, a stack that holds
fewer places takes the newest place of the stack that holds most (max-min fairness).
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator


class OverShareError(OSError):
    """The limit is reached, and no other stack has more than this one would have."""


class Shares:
    """The places that each stack holds below one limit; for one event loop."""

    def __init__(self) -> None:
        # The places of each stack, oldest first; each is a timeout by which it can be taken away.
        self._held: dict[str, dict[asyncio.Timeout, None]] = {}

    @contextlib.asynccontextmanager
    async def place(self, stack: str, limit: int) -> AsyncIterator[None]:
        """Hold one of `limit` places as long as the context lasts.

        Raises:
            OverShareError: the stack gets no place.
            TimeoutError: the context was interrupted, as another stack has taken the place.
        """
        own = self._held.get(stack, {})
        if sum(map(len, self._held.values())) >= limit:
            largest = max(self._held.values(), key=len, default=own)
            if len(largest) <= len(own) + 1:
                raise OverShareError
            newest, _ = largest.popitem()
            newest.reschedule(0)  # its holder is interrupted
        async with asyncio.timeout(None) as place:
            self._held.setdefault(stack, own)[place] = None
            try:
                yield
            finally:
                own.pop(place, None)
                if not self._held.get(stack):
                    self._held.pop(stack, None)
