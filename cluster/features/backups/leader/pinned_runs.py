"""Makes the backups that a user asks for, and keeps all pins up to date; runs on the leader.

A *pin* keeps backups from being replaced (`rules.pins`). It is stored within the backup run of
`runs`, so that no later run can come between the backup and its pin.
"""

import contextlib
from collections.abc import Sequence
from functools import partial
from typing import Final

from cluster.errors import ClusterError
from cluster.features.backups.leader.runs import BackupRuns
from cluster.features.backups.rules import deployments, pins
from cluster.features.backups.rules.groups import group_of, volumes_in
from cluster.features.backups.rules.stack_runs import peers_of
from cluster.features.volumes.leader.transfers import Report
from cluster.model.ids import NewId
from cluster.model.services.cron import time_text
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.model.volumes.backup_pin import BackupPin
from cluster.runtime.clock import Clock
from cluster.runtime.periods import next_period
from cluster.store.transaction import ClusterStore
from stack.engine_api.backup_policy import DEFAULT_KEEP_S

_LOOK_EVERY_S: Final = 5.0  # an expired pin costs only disk space meanwhile


class PinnedRuns:
    """Backup runs whose backups are kept for a stated time."""

    def __init__(self, store: ClusterStore, runs: BackupRuns, clock: Clock, new_id: NewId) -> None:
        self._store = store
        self._runs = runs
        self._clock = clock
        self._new_id = new_id

    async def run(self) -> None:
        """Drop expired pins, and record the successes of deployments, until cancelled."""
        while True:
            state = self._store.view()
            now = self._clock.now()
            with contextlib.suppress(ClusterError):  # the next round tries again
                if expired := pins.expired_pins(state, now):
                    await self._store.update(partial(pins.drop_pins, pin_ids=expired))
                for pin in deployments.newly_succeeded(state, now):
                    await self._store.update(partial(pins.note_success, pin_id=pin.id))
            await next_period(_LOOK_EVERY_S)

    async def run_manual(self, names: Sequence[str], keep_s: int | None, report: Report) -> None:
        """Back up volumes for a user, and keep the whole run for `keep_s`.

        Without `keep_s` it is kept for the default time if that is possible, and else only made.

        Raises:
            ClusterError: the backup has failed, or cannot be kept for `keep_s`.
        """
        now = self._clock.now()
        obstacle = ""
        if keep_s != 0:
            try:
                for name in names:
                    pins.check_manual_pin(self._store.view(), name)
            except ClusterError as error:
                if keep_s is not None:
                    raise
                obstacle = str(error)
        if obstacle or keep_s == 0:
            await self._runs.run_now(names, report, insists=True)
            if obstacle:
                report(f"warning: the next backup may replace this one, as {obstacle}")
            return
        until = after(now, (keep_s or DEFAULT_KEEP_S) * SECOND_NS)
        pin = BackupPin(id=self._new_id(), occasion="manual", made_at=now, until=until)
        try:
            await self._runs.run_now(names, report, partial(self._pin, pin, names), insists=True)
        except ClusterError:
            stored = pins.find_pin(self._store.view(), pin.id)
            if stored is not None and stored.moments.keys() == set(stored.unnamed):
                with contextlib.suppress(ClusterError):  # the pin expires anyway
                    await self._store.update(lambda tx: pins.drop_pins(tx, [pin.id]))
            raise
        if left_out := self._left_out(pin.id, names):
            command = " ".join(("stack backup run", *names, *left_out))
            report(f"note: the kept backup lacks {', '.join(left_out)}: `{command}` asks for all")
        report(f"the backup is kept until {time_text(until)}")

    async def _pin(
        self, pin: BackupPin, named: Sequence[str], names: Sequence[str], moment: Timestamp
    ) -> None:
        """Pin a group of a run, which has a `named` volume or has only joined."""
        group = group_of(self._store.view(), names[0])
        if not set(named).isdisjoint(group.names if group is not None else names):
            await self._store.update(lambda tx: pins.pin_volumes(tx, pin, names, moment))
        else:
            await self._store.update(lambda tx: pins.pin_unnamed(tx, pin, names, moment))

    def _left_out(self, pin_id: str, named: Sequence[str]) -> list[str]:
        """Return the volumes that share the runs of the `named` ones, and that a pin lacks."""
        state = self._store.view()
        pin = pins.find_pin(state, pin_id)
        groups = filter(None, (group_of(state, name) for name in named))
        peers = volumes_in(peer for group in groups for peer in peers_of(state, group))
        return sorted(set(peers).difference(pin.moments)) if pin is not None else []
