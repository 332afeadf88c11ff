"""Rolls a stack back with its data, as one restore (`restores`); runs on the leader.

| step | what happens if it fails, or if the leader dies after it |
|---|---|
| 1. Nodes stage and check the backups. | Nothing: the services have not stopped. |
| 2. The services stop, dependents first. | Any leader starts them again, on their data. |
| 3. One log entry decides for the data and the revision. | Any leader finishes both. |
| 4. The former data is backed up (`resting_backups`). | It stays aside, where an undo finds it. |

So no revision runs with the data of another, and nothing in the outage grows with the data. The
client only watches. `rules.data_rollbacks` chooses the backups.
"""

import contextlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple, Protocol

from cluster.errors import RUN_AGAIN, ClusterError, Unavailable
from cluster.features.backups.leader.restores import Restores, WithRevision
from cluster.features.backups.rules import data_rollbacks, rollback_stops
from cluster.features.backups.rules.data_rollbacks import Target, UndoState
from cluster.features.volumes.leader import cancellation
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.leader.transfers import STOP_TIMEOUT_S, Report
from cluster.model.ids import NewId
from cluster.model.stack import StackRevision
from cluster.model.token import DeployToken
from cluster.model.units import SECOND_NS, Timestamp
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.periods import next_period
from cluster.runtime.state_waits import wait_for_state
from cluster.store.backup_pins import data_rollback_of
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction
from stack.engine_api.backup_policy import data_rollback_command

_LOOK_EVERY_S: Final = 1.0  # the site is down meanwhile

Change = Callable[[Transaction], object]


class Caller(Protocol):
    """Changes the state in the name of a user, within the limits of a deploy token."""

    async def update(self, work: Change) -> object:
        """Make a change."""

    async def rehearse(self, work: Change) -> object:
        """Raise what `update` would raise."""

    def add_to(self, tx: Transaction, work: Change) -> None:
        """Make a rehearsed change as a part of the leader's own transaction."""


class RollbackOrder(NamedTuple):
    """What a user has asked for. `switch` gives the stack the target's revision."""

    target: Target
    left: StackRevision
    switch: Change
    caller: Caller
    undo_state: UndoState

    @property
    def undo(self) -> str:
        """The command that undoes the rollback; "" if none does."""
        if self.undo_state == "impossible":
            return ""
        return data_rollback_command(self.left.stack, self.left.number)


class Rollbacks:
    """Carries out rollbacks with data."""

    def __init__(
        self,
        store: ClusterStore,
        volumes: VolumeControl,
        restores: Restores,
        clock: Clock,
        new_id: NewId,
    ) -> None:
        self._store = store
        self._volumes = volumes
        self._restores = restores
        self._clock = clock
        self._new_id = new_id
        self._running: set[str] = set()  # the names of the stacks

    async def run(self) -> None:
        """Start the stacks again that an earlier leader has left stopped, until cancelled."""
        while True:
            for stack in self._store.view().stacks:
                begun = stack.data_rollback
                if begun is not None and begun.is_of_leader and stack.name not in self._running:
                    with log.warning_on(ClusterError, event="cannot give up a rollback"):
                        await self._store.update(partial(rollback_stops.give_up, name=stack.name))
            await next_period(_LOOK_EVERY_S)

    def begin(self, order: RollbackOrder, token: DeployToken | None) -> str:
        """Begin a rollback and return its job's ID; the same command follows a running one."""
        pin = order.target.pin
        purpose = f"roll back {order.left.id} to {pin.id} {order.undo} {token.id if token else ''}"
        work = partial(self.roll_back, order)
        return self._volumes.start(tuple(pin.moments), work, purpose, token=token)

    async def roll_back(self, order: RollbackOrder, report: Report) -> None:
        """Do all steps.

        Raises:
            ClusterError: as `Restores.replace`. Stopped services start again, unless the stack has
                an interrupted rollback.
        """
        stack = order.left.stack
        needs_backup = order.undo_state == "needed"

        def pin_former(tx: Transaction, names: Sequence[str], stamp: Timestamp) -> None:
            data_rollbacks.pin_former_data(tx, order.left, names, stamp, self._new_id())

        def switch(tx: Transaction) -> None:
            order.caller.add_to(tx, order.switch)
            data_rollbacks.bar_automatic_return(tx, stack)

        if stack in self._running:
            raise Unavailable(f"stack {stack} is being rolled back: wait until that has ended")
        self._running.add(stack)
        try:
            await self._restores.replace(
                data_rollbacks.plan_revision(self._store.view(), order.target),
                report,
                check=partial(_check_stopped, order),
                record=switch,
                wait=partial(self._stop, order, report),
                revision=WithRevision(order.undo, pin_former if needs_backup else None),
            )
        except ClusterError:
            with contextlib.suppress(ClusterError):  # `run` tries again
                if await self._store.update(partial(rollback_stops.give_up, name=stack)):
                    report("no data was replaced, and the services start again")
            if data_rollbacks.interrupted_rollback(self._store.view(), stack):
                report("the earlier rollback is still unfinished, so no service is started")
            raise
        finally:
            self._running.discard(stack)

    async def _stop(self, order: RollbackOrder, report: Report) -> None:
        """Do step 2, unless step 3 would be refused."""
        stack = order.left.stack

        def stop_next(tx: Transaction) -> None:
            data_rollbacks.begin_on_leader(tx, order.left, order.target, self._new_id)
            rollback_stops.stop_next(tx, stack)

        def active_names(state: ClusterState) -> set[str]:
            return {service.spec.name for service in rollback_stops.active_services(state, stack)}

        def has_changed(state: ClusterState) -> bool:
            return active_names(state) != waiting

        await order.caller.rehearse(order.switch)
        cancellation.check()
        active = rollback_stops.active_services(self._store.view(), stack)
        grace_s = sum(service.spec.task_template.stop_grace_ns for service in active) / SECOND_NS
        deadline_s = self._clock.monotonic_s() + STOP_TIMEOUT_S + grace_s
        waiting = {service.spec.name for service in active}
        await order.caller.update(stop_next)
        while waiting:
            left_s = deadline_s - self._clock.monotonic_s()
            async with cancellation.cancellable():
                if not await wait_for_state(self._store, has_changed, limit_s=left_s):
                    raise Unavailable(f"{min(waiting)} does not stop", "see `stack ps`")
            left = active_names(self._store.view())
            await order.caller.update(stop_next)
            for name in sorted(waiting - left):
                report(f"{name} stopped")
            waiting = left


def _check_stopped(order: RollbackOrder, tx: Transaction) -> None:
    """Refuse to decide if a user has deployed or started a service since the stop."""
    stack = order.left.stack
    is_begun = data_rollback_of(tx.state, stack) is not None
    if not is_begun or rollback_stops.active_services(tx.state, stack):
        raise Unavailable(f"stack {stack} has changed during the rollback", RUN_AGAIN)
