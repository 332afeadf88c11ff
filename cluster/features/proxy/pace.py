"""Spreads work that is due for all domains at once, so that the event loop stays responsive."""

import asyncio


class Pace:
    """Lets the tasks that wait for it go on one by one, in their order."""

    def __init__(self, gap_s: float) -> None:
        """Keep a gap between two tasks; with 0 that is one iteration of the event loop."""
        self._gap_s = gap_s
        self._turn = asyncio.Lock()

    async def wait(self) -> None:
        """Return when it is the caller's turn. What the caller then awaits holds nobody up."""
        async with self._turn:
            await asyncio.sleep(self._gap_s)
