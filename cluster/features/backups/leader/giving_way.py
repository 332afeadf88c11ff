"""Ends a scheduled backup of default volumes when a user needs one of them; runs on the leader.

Nobody has asked for such a run, so no command may fail or wait because of it. An ended run leaves
the earlier backups as they are, and the schedule begins another one when it can.
"""

import asyncio
from collections.abc import Collection, Coroutine, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final, NamedTuple

from cluster.features.backups.rules.groups import BackupGroup, group_of
from cluster.locality.homes import homes_of
from cluster.runtime.log import log
from cluster.runtime.state_waits import wait_for_state
from cluster.runtime.task_group import run_beside
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore

_WATCH_PAUSE_S: Final = 0.5  # a first copy may take hours


class _GaveWay(Exception):
    """Ends the work of a run."""


class _Run(NamedTuple):
    names: frozenset[str]  # of its default volumes
    must_end: asyncio.Event


class GivingWay:
    """The scheduled runs that have default volumes."""

    def __init__(self, store: ClusterStore) -> None:
        self._store = store
        self._runs: list[_Run] = []
        self._needed: list[Collection[str]] = []

    async def run[T](self, groups: Iterable[BackupGroup], work: Coroutine[Any, Any, T]) -> T | None:
        """Return the result of the work on groups, or None if it has had to give way.

        It does so if a default volume is `needed`, is held for a transfer, or gets no more backups.
        """
        members = (member for group in groups for member in group.members.items())
        names = frozenset(name for name, desired in members if desired.is_default)
        if not names:
            return await work
        if any(not names.isdisjoint(needed) for needed in self._needed):
            work.close()
            return None
        run = _Run(names, asyncio.Event())
        self._runs.append(run)
        try:
            return await run_beside(work, _until_asked(run), self._until_changed(run))
        except _GaveWay:
            log.info("a default backup gave way", volumes=",".join(sorted(names)))
            return None
        finally:
            self._runs.remove(run)

    @contextmanager
    def needed(self, names: Sequence[str]) -> Iterator[None]:
        """End the runs that have one of these volumes, and begin none until the context ends."""
        self._needed.append(names)
        for run in self._runs:
            if not run.names.isdisjoint(names):
                run.must_end.set()
        try:
            yield
        finally:
            self._needed.remove(names)

    async def _until_changed(self, run: _Run) -> None:
        def has_changed(state: ClusterState) -> bool:
            homes = homes_of(state)
            is_held = any(homes[name].hold is not None for name in run.names if name in homes)
            return is_held or any(group_of(state, name) is None for name in run.names)

        await wait_for_state(self._store, has_changed, limit_s=None, pause_s=_WATCH_PAUSE_S)
        raise _GaveWay


async def _until_asked(run: _Run) -> None:
    await run.must_end.wait()
    raise _GaveWay
