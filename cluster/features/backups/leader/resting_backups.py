"""Backs up data that no container uses, without a mirror or a pause; runs on the leader.

`rules.resting` decides, and explains the words. An aside becomes a backup after a rollback with
data, and after any other restore if it takes the room that backups need.

| step | what is on the disks if a node or the leader dies after it |
|---|---|
| 1. The aside is pinned. | The aside, which does not expire now. Any leader goes on with step 2. |
| 2. A node gets its backup. | Both. |
| 3. The aside is removed. | The backup, which its node has reported with the right checksums. |
"""

import asyncio
from collections.abc import Collection, Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, FailedPrecondition, Unavailable
from cluster.features.backups.leader.default_room import RunRoom
from cluster.features.backups.leader.deliveries import SPARE_TARGETS
from cluster.features.backups.leader.restore_room import RestoreRoom
from cluster.features.backups.leader.runs import BackupRuns
from cluster.features.backups.leader.turns import silent
from cluster.features.backups.restore_steps import LendResting
from cluster.features.backups.rules import pins, resting
from cluster.features.backups.rules.deployments import NO_BACKUP
from cluster.features.volumes.asides import Aside
from cluster.features.volumes.leader.pipes import NODE_TIMEOUT_S
from cluster.features.volumes.leader.transfers import STOP_TIMEOUT_S, Report
from cluster.features.volumes.rules import common_source, reported_labels, users_on
from cluster.features.volumes.steps import Remove
from cluster.locality.homes import check_free
from cluster.locality.replaced_data import note_copy, note_default_backups
from cluster.locality.restored import check_certain
from cluster.model.ids import NewId
from cluster.model.nodes.node import Node
from cluster.model.stack import archived_name
from cluster.model.units import after
from cluster.model.volumes.backup_pin import RESTING_PREFIX, BackupPin
from cluster.model.volumes.volume import VolumeBackup
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.periods import next_period
from cluster.runtime.state_waits import wait_for_state
from cluster.runtime.task_group import TaskGroup, results_of, unavailable_after
from cluster.store.backup_pins import pinned_backups
from cluster.store.transaction import ClusterStore
from stack.engine_api.backup_policy import ID_CHARACTERS

LOOK_EVERY_S: Final = 5.0

STACK_DOWN_S: Final = 10.0
"""How long a removed stack stays down for backups that no file has asked for."""

_RETRY_S: Final = 900.0
"""Each attempt reads all of an aside, whose data is safe meanwhile."""

_REPORT_TIMEOUT_S: Final = 30.0
"""A node reports a new backup at once, unless it has lost its connection."""


class RestingBackups:
    """Backs up asides, and the volumes of removed stacks."""

    def __init__(
        self,
        store: ClusterStore,
        requests: NodeRequests,
        runs: BackupRuns,
        room: RestoreRoom,
        clock: Clock,
        new_id: NewId,
    ) -> None:
        self._store = store
        self._requests = requests
        self._runs = runs
        self._room = room
        self._clock = clock
        self._new_id = new_id

    async def run(self) -> None:
        """Settle the asides that failures, loads and earlier leaders leave, until cancelled."""

        async def settle(name: str) -> None:
            async with self._runs.suspended([name], silent):
                await self.settle_asides([name], silent)
            if name in resting.volumes_to_settle(self._store.view()):
                await asyncio.sleep(_RETRY_S)
            begun.remove(name)

        begun: set[str] = set()
        async with TaskGroup() as tasks:
            while True:
                await next_period(LOOK_EVERY_S)
                for name in sorted(resting.volumes_to_settle(self._store.view()) - begun):
                    begun.add(name)
                    tasks.create_task(settle(name), name="back up former data")

    async def settle_asides(self, names: Collection[str], report: Report) -> None:
        """Replace these volumes' asides by backups where that is due, or warn.

        The caller keeps backup runs out.
        """
        crowding = await self._pin_crowding(names)
        for pin, aside in list(resting.pinned_asides(self._store.view())):
            if aside.former not in names:
                continue
            try:
                await self._replace_by_backup(pin, aside, report)
            except ClusterError as error:
                log.warning("cannot back up former data", volume=aside.name, error=error.text)
                report(f"warning: the former data stays in {aside.name} for now: {error.text}")
                crowding.append(aside)
        newest_first = sorted(crowding, key=lambda one: one.name, reverse=True)
        oldest = {(one.node.id, one.former): one for one in newest_first}
        for aside in oldest.values():  # each look counts the files of the volume
            if await self._room.crowded(aside.node, [aside.former]):
                report(
                    f"warning: backups of {aside.former} lack room on {aside.node.shown_name}:"
                    f" `stack volume rm {aside.name}` frees it, and gives up the undo"
                )

    async def back_up_removed(
        self,
        stack: str,
        names: Sequence[str],
        required: Collection[str],
        report: Report,
        defaults: Sequence[str] = (),
    ) -> None:
        """Back up the volumes of a removed stack, as the data of its last revision.

        The `defaults` are further volumes, which no file has asked to back up.

        Raises:
            ClusterError: one of the `required` volumes has no backup. Others get a warning.
        """
        now = self._clock.now()
        pin = BackupPin(
            id=RESTING_PREFIX + self._new_id(),
            occasion="deploy",
            made_at=now,
            until=after(now, pins.REVISION_PIN_NS),
            moments=dict.fromkeys((*names, *defaults), now),
            stack=stack,
            optional=tuple(defaults),
        )
        made = []
        async with self._runs.suspended(names, report):
            for name in names:
                try:
                    await self._back_up(pin, name, name, await self._resting_home(name), report)
                except ClusterError as error:
                    text = f"the backup of volume {name} failed: {error.text}"
                    if name in required:
                        raise FailedPrecondition(text) from error
                    report(f"warning: {text}")
                else:
                    made.append(name)
            made += await self._back_up_defaults(pin, report)
            if made:
                await self._pin_removed(replace(pin, moments={}), made, report)

    async def _back_up_defaults(self, pin: BackupPin, report: Report) -> list[str]:
        """Back up the optional volumes of a pin side by side; return those that got a backup."""

        async def back_up(name: str) -> bool:
            try:
                await self._store.update(partial(note_default_backups, name=name))
                async with unavailable_after(STACK_DOWN_S, "it takes too long"):
                    await self._back_up(pin, name, name, await self._resting_home(name), report)
            except ClusterError as error:
                report(NO_BACKUP.format(names=name, reason=error.text))
                return False
            return True

        are_made = await results_of(map(back_up, pin.optional))
        return [name for name, is_made in zip(pin.optional, are_made, strict=True) if is_made]

    async def _pin_removed(self, pin: BackupPin, names: Sequence[str], report: Report) -> None:
        await self._store.update(lambda tx: resting.pin_without_revision(tx, pin, names))
        state = self._store.view()
        if revisions := state.revisions_of(archived_name(pin.stack)):
            await self._store.update(lambda tx: pins.complete_pin(tx, pin.id, revisions[-1].id))
            return
        stored = pins.find_pin(state, pin.id) or pin
        for name in stored.moments:
            for _, backup in pinned_backups(state, stored, name)[:1]:
                command = f"stack backup restore {name} --id {backup.id[:ID_CHARACTERS]}"
                report(
                    f"no revision of the removed stack is left: `{command}` brings back its data"
                )

    async def _resting_home(self, name: str) -> Node:
        """Return the node of a volume, once the tasks of its removed services have ended."""
        state = self._store.view()
        check_free(state, name)
        check_certain(state, name)
        node = common_source(state, (name,), self._clock.now())
        if resting.is_mounted(state, name):
            raise FailedPrecondition("its stack is removed, and another service uses it")
        if not await wait_for_state(
            self._store, lambda state: not users_on(state, name, node.id), limit_s=STOP_TIMEOUT_S
        ):
            raise Unavailable("its former task does not stop")
        return node

    async def _pin_crowding(self, names: Collection[str]) -> list[Aside]:
        """Pin the asides that leave no room for backups; return those that cannot be pinned."""
        state = self._store.view()
        own = [aside for aside in resting.unpinned_asides(state) if aside.former in names]
        for node in {aside.node.id: aside.node for aside in own}.values():
            there = [aside for aside in own if aside.node.id == node.id]
            crowded = await self._room.crowded(node, sorted({one.former for one in there}))
            for aside in there:
                if aside.former not in crowded or await self._pin(aside):
                    own.remove(aside)
        return own

    async def _pin(self, aside: Aside) -> bool:
        try:
            await self._store.update(
                partial(resting.pin_asides, aside=aside, new_id=self._new_id())
            )
        except ClusterError as error:
            log.warning("cannot pin former data", volume=aside.name, error=error.text)
            return False
        return True

    async def _replace_by_backup(self, pin: BackupPin, aside: Aside, report: Report) -> None:
        name = aside.former
        if not resting.is_backed_up(self._store.view(), pin, name):
            report(f"backing up the former data of {name}")
            await self._back_up(pin, name, aside.name, aside.node, report)
        remove = Remove(volume=aside.name)
        await self._requests.carry_out(aside.node, remove, timeout_s=NODE_TIMEOUT_S)

    async def _back_up(
        self, pin: BackupPin, name: str, source: str, node: Node, report: Report
    ) -> None:
        """Make the backup of `name` that a pin keeps, from the volume `source` on a node."""
        keepers = resting.keepers_of(self._store.view(), name, node)
        if not keepers.nodes:
            raise FailedPrecondition("no other node can keep a backup now")
        run_id = self._new_id()
        lend = LendResting(volume=name, transfer_id=run_id, source=source)
        moment = pin.moments[name]
        async with (
            self._runs.turns.transfers.turn([name], report),
            self._requests.begun(node, lend),
        ):
            found = await self._runs.freezer.describe(node, name, run_id, allows_blocks=True)
            record = VolumeBackup(
                volume=name,
                id=run_id,
                generation=moment,
                taken_at=moment,
                same_since=moment,
                source=node.shown_name,
                labels=reported_labels(self._store.view(), name),
                size_bytes=found.size_bytes,
                digest=found.digest,
                is_empty=found.is_empty,
            )
            note = partial(note_copy, is_of_replaced=source != name)
            await self._store.update(lambda tx: note(tx, record))  # so that it expires
            room = RunRoom(self._store, self._requests, pin.optional)
            await self._deliver(record, node, keepers, room, report)
        is_reported = partial(resting.is_backed_up, pin=pin, name=name)
        if not await wait_for_state(self._store, is_reported, limit_s=_REPORT_TIMEOUT_S):
            raise Unavailable("no node has reported the backup")

    async def _deliver(
        self,
        record: VolumeBackup,
        source: Node,
        keepers: resting.Keepers,
        room: RunRoom,
        report: Report,
    ) -> None:
        """Send a backup to the first nodes that take it, and raise if none does."""
        errors = []
        count = 0
        for node in keepers.nodes[: keepers.wanted + SPARE_TARGETS]:
            try:
                basis = self._runs.removals.basis_on(node, record.volume)
                async with room.for_backup(node, record, basis):
                    await self._runs.deliveries.add(source, node, record)
            except ClusterError as error:
                errors.append(error)
                continue
            report(f"backed up {record.volume} on {node.shown_name}")
            count += 1
            if count == keepers.wanted:
                return
        if not count:
            raise errors[0]
