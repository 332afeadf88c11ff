"""Removes backups from nodes: for a user, after a run, by age, or for room; runs on the leader.

`rules.retention`, `rules.extras` and `rules.expiry` decide. The leader marks some backups as
*extra* instead, and their node removes those when it needs the room. It may remove default backups
too, but has to ask first (`rules.default_room`).
"""

import asyncio
import contextlib
from collections.abc import Sequence
from functools import partial
from typing import Final

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, NotFound
from cluster.features.backups import steps
from cluster.features.backups.room_steps import DescribeLive, MeasureDispensable
from cluster.features.backups.rules import default_room, generations, keepers, retention
from cluster.features.backups.rules.expiry import expired_backups
from cluster.features.backups.rules.extra_room import giving_way
from cluster.features.backups.rules.extras import MadeByGroup, after_run
from cluster.features.backups.rules.groups import (
    BackupGroup,
    BackupSet,
    backups_with_id,
    removable_backups,
)
from cluster.features.volumes.leader.pipes import (
    NODE_TIMEOUT_S,
)
from cluster.features.volumes.leader.transfers import Report
from cluster.features.volumes.steps import MakeRoom, Measure
from cluster.locality.homes import home_node
from cluster.model.audit import CLUSTER_ITSELF
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.model.volumes.default_room import DispensableAnswer, DispensableQuestion
from cluster.model.volumes.volume import (
    FrozenVolume,
    Measures,
    VolumeBackup,
)
from cluster.runtime.clock import Clock
from cluster.runtime.computation import compute
from cluster.runtime.log import log
from cluster.store.audit_log import record_volume
from cluster.store.reached_release import has_reached
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction

EXPIRY_LOOK_S: Final = 30.0  # an expired backup costs only disk space meanwhile
_REPORTED_S: Final = 5.0  # a node reports a removal sooner
_CONFIRM_TIMEOUT_S: Final = 10.0  # a disk fills meanwhile, and the next volume waits


class Removals:
    """Removes backups while this manager leads."""

    def __init__(self, store: ClusterStore, requests: NodeRequests) -> None:
        self._store = store
        self._requests = requests
        self.being_read: list[BackupSet] = []  # by a restore or its test, so they stay
        self._released_s: dict[tuple[NodeId, str, str], float] = {}  # until when each is in doubt

    async def run(self, clock: Clock) -> None:
        """Remove the stale backups that expire, until cancelled."""
        while True:
            await asyncio.sleep(EXPIRY_LOOK_S)
            if any(node.backups for node in self._store.view().nodes):
                await self.expire(clock.now())

    async def expire(self, now: Timestamp) -> None:
        """Remove the stale backups that have expired; a failure is only logged."""
        tried: set[tuple[str, str, str]] = set()

        def next_due(state: ClusterState) -> tuple[Node, VolumeBackup] | None:
            for node, backup in expired_backups(state, now):
                if (node.id, backup.volume, backup.id) not in tried:
                    return node, backup
            return None

        # A removal can take long, and a restore may meanwhile make the next backup current again.
        while due := await compute(partial(next_due, self._store.view())):
            node, backup = due
            tried.add((node.id, backup.volume, backup.id))
            if self._is_being_read(node, backup):
                continue
            with log.warning_on(ClusterError, event="cannot remove a backup", volume=backup.volume):
                await self._drop(node, backup)
                log.info("stale backup expired", volume=backup.volume, node=node.shown_name)

    async def thin_out(self, group: BackupGroup, made: MadeByGroup, before: Timestamp) -> None:
        """Remove or mark those backups of a group from `before` a run that it has replaced."""
        state = self._store.view()
        for node, backup, becomes in await compute(lambda: list(after_run(state, group, made))):
            if backup.taken_at >= before or self._is_being_read(node, backup):
                continue
            if becomes == "removed":
                await self._drop(node, backup)
            else:
                await self._mark(node, backup, is_extra=becomes == "extra")

    async def protect(self, read: BackupSet) -> None:
        """Keep a node from giving up backups that are `being_read`, at least until the next run."""
        node = self._store.view().node(read.node.id) or read.node
        for backup in node.backups:
            if (
                backup.is_extra
                and backup.volume in read.names
                and self._is_being_read(node, backup)
            ):
                await self._mark(node, backup, is_extra=False)

    async def dispensable(self, node_id: NodeId, asked: DispensableQuestion) -> DispensableAnswer:
        """Tell a node which of its default backups may give way."""
        state = self._store.view()
        node = state.node(node_id)
        if node is None:
            return DispensableAnswer()
        if asked.volume:
            return DispensableAnswer(backups=tuple(await self._release(node, asked.volume)))
        found = await compute(partial(default_room.dispensable, state, node))
        return DispensableAnswer(backups=tuple(self._unread(node, found)))

    async def _release(self, node: Node, name: str) -> list[VolumeBackup]:
        """Return the backups of a volume that a node may remove now, and record that it does.

        The state shows the death of a node only after a while, and deleted files only after the
        next run. So the volume's node has to confirm the data.
        """
        state = self._store.view()
        source = home_node(state, name)
        backups = default_room.dispensable_of(state, node, name)
        if source is None or not backups:
            return []
        step = DescribeLive(volume=name, enough_bytes=max(one.size_bytes for one in backups) + 1)
        live = await self._requests.ask(source, step, FrozenVolume, timeout_s=_CONFIRM_TIMEOUT_S)

        def release(tx: Transaction) -> list[VolumeBackup]:
            still = self._unread(node, default_room.dispensable_of(tx.state, node, name))
            going = [one for one in still if default_room.is_replaceable(tx.state, one, live)]
            if going and name not in retention.room_warnings(tx.state, tx.now):
                _record_full_disk(name, node, tx)
            return going

        going = await self._store.update(release)
        now_s = asyncio.get_running_loop().time()
        self._released_s = {key: at_s for key, at_s in self._released_s.items() if at_s > now_s}
        self._released_s |= {(node.id, name, one.id): now_s + _REPORTED_S for one in going}
        return going

    def basis_on(self, node: Node, name: str) -> VolumeBackup | None:
        """Return the backup that the next one builds on, unless it may have just been removed."""
        state = self._store.view()
        basis = keepers.basis_on(state, state.node(node.id) or node, name)
        until_s = self._released_s.get((node.id, name, basis.id), 0.0) if basis else 0.0
        return basis if until_s <= asyncio.get_running_loop().time() else None

    async def extra_bytes(self, node: Node, but: Sequence[VolumeBackup] = ()) -> int:
        """Return the room that `make_room` could gain on a node, if some backups must stay."""
        if has_reached(self._store.view(), "0.8.0"):
            step = MeasureDispensable(staying=tuple(but))
            return await self._requests.ask(node, step, int, timeout_s=NODE_TIMEOUT_S)
        staying = {(backup.volume, backup.id) for backup in but}
        extras = (backup for run in giving_way(node.backups) for backup in run)
        going = [backup for backup in extras if (backup.volume, backup.id) not in staying]
        return await self.held_by(node, going)

    async def make_room(self, node: Node, needed_bytes: int) -> None:
        """Have a node remove what gives way until so much fits; none if it would not even then."""
        step = Measure(volumes=(), needed_bytes=needed_bytes)
        await self._requests.ask(node, step, Measures, timeout_s=NODE_TIMEOUT_S)

    async def remove(self, name: str, *, only_left: bool, backup_id: str = "") -> list[Node]:
        """Remove a volume's backups, one of them, or those that no run renews; return their nodes.

        Raises:
            ClusterError: there are none, or some remain.
        """
        state = self._store.view()
        if backup_id:
            found = backups_with_id(state, name, backup_id)
        elif only_left:
            left = removable_backups(state)
            found = [(node, backup) for node, backup in left if backup.volume == name]
        else:
            every = ((node, backup) for node in state.nodes for backup in node.backups)
            found = [(node, backup) for node, backup in every if backup.volume == name]
        if not found:
            kind = "stale backups" if only_left else "backups"
            raise NotFound(f"volume {name} has no {kind}")
        if only_left:
            generations.check_replaced(state, name)
        # Nodes that are ready come first, because a failure ends the work.
        for node, backup in sorted(found, key=lambda kept: kept[0].status.state != "ready"):
            await self._drop(node, backup)
        return list({node.id: node for node, _ in found}.values())

    async def free_full_disks(self, group: BackupGroup, report: Report) -> None:
        """Remove the oldest backups on full nodes, as their tasks and other stacks need room."""
        for node in self._store.view().nodes:
            if node.full_disks and node.status.state == "ready":
                older = retention.expendable(self._store.view(), group, node)
                if not older:
                    continue
                with contextlib.suppress(ClusterError):  # the run itself has not failed
                    await self.clean_up(node)
                    if not await self.room_on(node):
                        await self.drop_for_room(node, older[0], report)

    async def clean_up(self, node: Node) -> None:
        """Have a node remove the images and the build cache that it no longer needs."""
        await self._requests.carry_out(node, MakeRoom(), timeout_s=NODE_TIMEOUT_S)

    async def room_on(self, node: Node) -> int:
        """Return how many bytes of new data fit on a node."""
        found = await self._requests.ask(
            node, Measure(volumes=()), Measures, timeout_s=NODE_TIMEOUT_S
        )
        return found.room_bytes

    async def held_by(self, node: Node, backups: Sequence[VolumeBackup]) -> int:
        """Return the room that a node would gain without these backups, or else a bound of it."""
        if not any(backup.is_blockwise or backup.is_extra for backup in backups):
            return sum(backup.size_bytes for backup in backups)
        step = steps.MeasureBackups(records=tuple(backups))
        return await self._requests.ask(node, step, int, timeout_s=NODE_TIMEOUT_S)

    async def drop_for_room(
        self, node: Node, backups: Sequence[VolumeBackup], report: Report
    ) -> None:
        """Remove backups from a full disk, and record the regular ones in the audit log."""
        there = node.shown_name
        for backup in backups:
            if self._is_being_read(node, backup):
                continue
            if backup.is_extra:
                await self._drop(node, backup)
                continue
            name = backup.volume
            await self._store.update(partial(_record_full_disk, name, node))
            await self._drop(node, backup)
            log.warning("oldest backup removed from a full disk", volume=name, node=there)
            report(f"warning: removed the oldest backup of {name} on {there}, as its disk is full")

    def _unread(self, node: Node, backups: Sequence[VolumeBackup]) -> list[VolumeBackup]:
        return [backup for backup in backups if not self._is_being_read(node, backup)]

    def _is_being_read(self, node: Node, backup: VolumeBackup) -> bool:
        on_node = (kept for kept in self.being_read if kept.node.id == node.id)
        in_use = {(read.volume, read.id) for kept in on_node for read in kept.backups}
        return (backup.volume, backup.id) in in_use

    async def _mark(self, node: Node, backup: VolumeBackup, *, is_extra: bool) -> None:
        record = replace(backup, is_extra=is_extra)
        step = steps.MarkBackup(volume=backup.volume, transfer_id=backup.id, record=record)
        await self._requests.carry_out(node, step, timeout_s=NODE_TIMEOUT_S)

    async def _drop(self, node: Node, backup: VolumeBackup) -> None:
        step = steps.DropBackup(volume=backup.volume, transfer_id=backup.id, record=backup)
        await self._requests.carry_out(node, step, timeout_s=NODE_TIMEOUT_S)


def _record_full_disk(name: str, node: Node, tx: Transaction) -> None:
    record_volume(tx, CLUSTER_ITSELF, retention.FULL_DISK_ACTION, name, deed="updated", node=node)
