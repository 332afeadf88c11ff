"""Removes backups from nodes: for a user, after a run, or for room; runs on the leader."""

import contextlib
from collections.abc import Sequence
from functools import partial

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, NotFound
from cluster.features.backups import steps
from cluster.features.backups.rules import generations, retention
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
from cluster.features.volumes.steps import MAKES_ROOM, MakeRoom, Measure
from cluster.model.audit import CLUSTER_ITSELF
from cluster.model.node import Node
from cluster.model.volume import (
    Measures,
    VolumeBackup,
)
from cluster.runtime.log import log
from cluster.store.audit_log import record_volume
from cluster.store.transaction import ClusterStore, Transaction


class Removals:
    """Removes backups while this manager leads."""

    def __init__(self, store: ClusterStore, requests: NodeRequests) -> None:
        self._store = store
        self._requests = requests
        self.being_read: list[BackupSet] = []  # by a restore or its test, so they stay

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
            await self.drop(node, backup)
        return list({node.id: node for node, _ in found}.values())

    async def free_full_disks(self, group: BackupGroup, report: Report) -> None:
        """Remove the oldest backups on full nodes, as their tasks and other stacks need room."""
        for node in self._store.view().nodes:
            if node.full_disks and node.status.state == "ready":
                older = retention.expendable(self._store.view(), group, node)
                with contextlib.suppress(ClusterError):  # the run itself has not failed
                    if older and node.supports(MAKES_ROOM):
                        await self.clean_up(node)
                    if older and not await self.room_on(node):
                        await self.drop_for_room(node, older[0], report)

    async def clean_up(self, node: Node) -> None:
        await self._requests.carry_out(node, MakeRoom(), timeout_s=NODE_TIMEOUT_S)

    async def room_on(self, node: Node) -> int:
        found = await self._requests.ask(
            node, Measure(volumes=()), Measures, timeout_s=NODE_TIMEOUT_S
        )
        return found.room_bytes

    async def held_by(self, node: Node, backups: Sequence[VolumeBackup]) -> int:
        """Return the room that a node would gain without these backups, or else a bound of it."""
        if not any(backup.is_blockwise for backup in backups):
            return sum(backup.size_bytes for backup in backups)
        step = steps.MeasureBackups(records=tuple(backups))
        return await self._requests.ask(node, step, int, timeout_s=NODE_TIMEOUT_S)

    async def drop_for_room(
        self, node: Node, backups: Sequence[VolumeBackup], report: Report
    ) -> None:
        """Remove backups from a full disk, and record that in the audit log."""
        there = node.shown_name
        for backup in backups:
            if self.is_being_read(node, backup):
                continue
            name = backup.volume
            await self._store.update(partial(_record_full_disk, name, node))
            await self.drop(node, backup)
            log.warning("oldest backup removed from a full disk", volume=name, node=there)
            report(f"warning: removed the oldest backup of {name} on {there}, as its disk is full")

    def is_being_read(self, node: Node, backup: VolumeBackup) -> bool:
        on_node = (kept for kept in self.being_read if kept.node.id == node.id)
        in_use = {(read.volume, read.id) for kept in on_node for read in kept.backups}
        return (backup.volume, backup.id) in in_use

    async def drop(self, node: Node, backup: VolumeBackup) -> None:
        step = steps.DropBackup(volume=backup.volume, transfer_id=backup.id, record=backup)
        await self._requests.carry_out(node, step, timeout_s=NODE_TIMEOUT_S)


def _record_full_disk(name: str, node: Node, tx: Transaction) -> None:
    record_volume(tx, CLUSTER_ITSELF, retention.FULL_DISK_ACTION, name, deed="updated", node=node)
