"""Ends the one-off tasks whose client has gone, or for which `rules` finds another reason."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from cluster.clock import Clock
from cluster.errors import ClusterError
from cluster.features.run.rules import end_runs, is_due
from cluster.store.transaction import ClusterStore

_PERIOD_S: Final = 1.0


@dataclass
class RunLeases:
    """When the leader last heard from each client. A new leader gives all of them the full time."""

    _store: ClusterStore
    _clock: Clock
    renewed_s: dict[str, float] = field(default_factory=dict)  # monotonic, by task

    async def run(self) -> None:
        """Watch the tasks during one term."""
        self.renewed_s.clear()
        while True:
            state = self._store.view()
            now_s = self._clock.monotonic_s()
            tasks = state.tasks.find("one-off", "")
            self.renewed_s = {task.id: self.renewed_s.get(task.id, now_s) for task in tasks}
            if due := [t.id for t in tasks if is_due(state, t, now_s - self.renewed_s[t.id])]:
                with suppress(ClusterError):  # the next round tries again
                    await self._store.update(partial(end_runs, task_ids=due))
            await asyncio.sleep(_PERIOD_S)
