"""Moves the anonymous volumes off drained nodes, with the jobs of `control`.

`cluster.features.volumes.drain_rules` says which moves are due. That follows from the state alone,
so a new leader goes on where the last one has ended. Only the pauses after failures are in memory.

Volumes that are in use move one after the other, so that few services stop at once. Those whose
services are down already do so too, but do not wait for the former.
"""

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple, Protocol

from msgspec.structs import replace

from cluster.errors import ClusterError, FailedPrecondition, NotLeader, Unavailable
from cluster.features.volumes.drain_rules import DueMove, due_moves, followed_node, stale_errors
from cluster.features.volumes.leader.transfers import Report, VolumeTransfers, Work
from cluster.features.volumes.rules import companions
from cluster.locality.drains import leaving_volumes
from cluster.locality.homes import homes_of, set_home
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.state_waits import wait_for_state
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction

LOOK_S: Final = 0.25
"""The time between two looks at the state; a service may be down meanwhile."""

FIRST_PAUSE_S: Final = 2.0
MAX_PAUSE_S: Final = 300.0
"""The pause after a failed move doubles up to this, as each attempt may copy all data."""

_ERROR_CHARACTERS: Final = 700
"""So much of an error is stored: the reasons of several nodes, each with its command."""


class Jobs(Protocol):
    """The part of `control.VolumeControl` that runs the moves."""

    def start(self, names: tuple[str, ...], work: Work) -> str:
        """Begin a job and return its ID; raise `FailedPrecondition` if another has a volume."""

    def cancel(self, job_id: str) -> object:
        """End a job, unless it is decided."""


class _Running(NamedTuple):
    move: DueMove
    job_id: str


class _Pause(NamedTuple):
    length_s: float
    until_s: float


class DrainMoves:
    """Begins the moves that are due, and ends those whose node is no longer drained."""

    def __init__(
        self, store: ClusterStore, transfers: VolumeTransfers, jobs: Jobs, clock: Clock
    ) -> None:
        self._store = store
        self._transfers = transfers
        self._jobs = jobs
        self._clock = clock
        self._running: dict[str, _Running] = {}  # by volume
        self._pauses: dict[str, _Pause] = {}  # by volume

    async def run(self) -> None:
        """Work until cancelled; run while this manager leads."""
        self._running.clear()
        self._pauses.clear()
        while True:
            await wait_for_state(self._store, self._has_work, limit_s=None, pause_s=LOOK_S)
            state = self._store.view()
            self._end_needless(state)
            self._begin_due(state)
            if stale_errors(state):
                with suppress(NotLeader, Unavailable):  # the next look finds them again
                    await self._store.update(_forget_errors)
            await asyncio.sleep(LOOK_S)

    def _has_work(self, state: ClusterState) -> bool:
        return bool(self._running or self._pauses or leaving_volumes(state) or stale_errors(state))

    def _end_needless(self, state: ClusterState) -> None:
        leaving = leaving_volumes(state)
        self._pauses = {name: pause for name, pause in self._pauses.items() if name in leaving}
        for running in self._running.values():
            source = state.node(running.move.source_id)
            if source is not None and source.spec.availability != "drain":
                self._jobs.cancel(running.job_id)

    def _begin_due(self, state: ClusterState) -> None:
        for due in due_moves(state, self._clock.now()):
            if any(other.move.is_in_use == due.is_in_use for other in self._running.values()):
                continue
            names = companions(state, due.volume)
            pauses = (self._pauses[name] for name in names if name in self._pauses)
            if any(self._clock.monotonic_s() < pause.until_s for pause in pauses):
                continue
            with suppress(FailedPrecondition):  # another job has one of the volumes
                job_id = self._jobs.start(names, partial(self._move, due))
                self._running[due.volume] = _Running(due, job_id)

    async def _move(self, due: DueMove, report: Report) -> None:
        """Move a volume. A mirror only shortens the stop, so one that is not in use needs none."""
        name = due.volume
        state = self._store.view()
        try:
            if name not in leaving_volumes(state):
                return
            # The stack's node may have lacked room, so later attempts take any node.
            is_first = name not in self._pauses
            target = followed_node(state, name, self._clock.now()) if is_first else None
            log.info("moving a volume off a drained node", volume=name, node=due.source_id)
            await self._transfers.move(name, target, report, is_mirrored=due.is_in_use)
        except ClusterError as error:
            await self._note_failure(name, error)
            raise
        finally:
            self._running.pop(name, None)

    async def _note_failure(self, name: str, error: ClusterError) -> None:
        """Begin a pause. A stored error stops the service, so a single failure is not stored."""
        last = self._pauses.get(name)
        length_s = FIRST_PAUSE_S if last is None else min(2 * last.length_s, MAX_PAUSE_S)
        self._pauses[name] = _Pause(length_s, self._clock.monotonic_s() + length_s)
        if last is not None:
            with suppress(NotLeader, Unavailable):  # the next attempt stores its error
                await self._store.update(lambda tx: _store_error(tx, name, error.text))


def _store_error(tx: Transaction, name: str, text: str) -> None:
    names = companions(tx.state, name)
    for leaving, home in leaving_volumes(tx.state).items():
        if leaving in names:
            set_home(tx, leaving, replace(home, move_error=text[:_ERROR_CHARACTERS]))


def _forget_errors(tx: Transaction) -> None:
    for name in stale_errors(tx.state):
        set_home(tx, name, replace(homes_of(tx.state)[name], move_error=""))
