"""Ends the one-off tasks whose client has gone, or that `rules.is_due` names for another reason.

A client keeps its task alive by repeated requests, each of which renews the task's *lease*.
"""

from contextlib import suppress
from functools import partial
from typing import Final

from cluster.errors import ClusterError
from cluster.features.run.rules import end_runs, is_due
from cluster.runtime.clock import Clock
from cluster.runtime.periods import next_period
from cluster.store.transaction import ClusterStore

_PERIOD_S: Final = 1.0


class RunLeases:
    """Knows when each task's client was last heard. A new leader gives each the full time."""

    def __init__(self, store: ClusterStore, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._renewed_s: dict[str, float] = {}  # monotonic, by task

    def renew(self, task_id: str) -> None:
        """Record that the client of a task is still there."""
        self._renewed_s[task_id] = self._clock.monotonic_s()

    async def run(self) -> None:
        """Watch the tasks during one term."""
        self._renewed_s.clear()
        while True:
            state = self._store.view()
            now_s = self._clock.monotonic_s()
            tasks = state.tasks.find("one-off", "")
            self._renewed_s = {task.id: self._renewed_s.get(task.id, now_s) for task in tasks}
            due = [
                task.id for task in tasks if is_due(state, task, now_s - self._renewed_s[task.id])
            ]
            if due:
                with suppress(ClusterError):  # the next look tries again
                    await self._store.update(partial(end_runs, task_ids=due))
            await next_period(_PERIOD_S)
