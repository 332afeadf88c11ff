"""Runs the cleanups of a node: each hour, and whenever a part of the node lacks room.

A cleanup consists of *steps*: `engine_images` and `build_cache` on every node, and `pushed_images`
on a manager. Each step asks the `leader` before it removes anything, so a node that is cut off
keeps everything.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

from cluster.agent.session import Session
from cluster.errors import ClusterError
from cluster.executor.disks import RELIEF, measure
from cluster.features.registry.cleanup.rules import FILLING_SHARE, Pressure
from cluster.model.messages.node_images import CleanupAnswer, CleanupQuestion
from cluster.model.units import SECOND_NS
from cluster.rpc import methods
from cluster.runtime.clock import Clock
from cluster.runtime.log import log

INTERVAL_NS: Final = 3600 * SECOND_NS
CHECK_INTERVAL_S: Final = 5.0
REPEAT_INTERVAL_S: Final = 60.0
"""How often a cleanup is repeated while it fails, or while a disk stays nearly full."""

ASK_TIMEOUT_S: Final = 10.0

Ask = Callable[[CleanupQuestion], Awaitable[CleanupAnswer]]
Step = Callable[[Pressure], Awaitable[None]]


def asking_leader(session: Session) -> Ask:
    """Return the function with which steps ask the leader."""
    return partial(session.call, methods.IMAGES_NEEDED, timeout_s=ASK_TIMEOUT_S)


class NodeCleanup:
    """The cleanups of one node, which run one after the other."""

    def __init__(
        self, steps: Iterable[Step], directories: Callable[[], Collection[str]], clock: Clock
    ) -> None:
        """Watch the disks of `directories`."""
        self._steps = list(steps)
        self._directories = directories
        self._clock = clock
        self.turn = asyncio.Lock()  # a prune takes it too

    @contextmanager
    def including(self, step: Step) -> Iterator[None]:
        """Begin each cleanup with a further step, as long as the context is open."""
        self._steps.insert(0, step)
        try:
            yield
        finally:
            self._steps.remove(step)

    async def make_room(self) -> None:
        """Remove all that may go; a failure is only logged."""
        await self._clean("full")

    async def run(self, has_leader: Callable[[], bool]) -> None:
        """Clean up regularly, and at once when a disk becomes nearly full, until cancelled."""
        cleaned_at = self._clock.now()
        next_try_s = 0.0
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            pressure = await self._pressure()
            now = self._clock.now()
            if pressure != "full" and abs(now - cleaned_at) < INTERVAL_NS:
                next_try_s = 0.0
            elif has_leader() and self._clock.monotonic_s() >= next_try_s:
                if await self._clean(pressure):
                    cleaned_at = now
                if cleaned_at != now or pressure == "full":
                    next_try_s = self._clock.monotonic_s() + REPEAT_INTERVAL_S

    async def _pressure(self) -> Pressure:
        disks = await asyncio.to_thread(measure, self._directories())
        if any(disk.has_less_than(reserves=RELIEF) for disk in disks):
            return "full"
        if any(disk.used_share >= FILLING_SHARE for disk in disks):
            return "filling"
        return "none"

    async def _clean(self, pressure: Pressure) -> bool:
        """Run all steps; return False if one has failed."""
        is_done = True
        async with self.turn:
            for step in tuple(self._steps):
                try:
                    await step(pressure)
                except (ClusterError, OSError) as error:
                    log.warning("cannot clean up", error=str(error))
                    is_done = False
        return is_done
