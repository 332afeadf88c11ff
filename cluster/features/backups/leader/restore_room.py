"""Measures and frees the room that restores need; runs on the leader.

`rules.restore_room` decides. A restore first takes the room of its volumes' *mirrors*, the local
snapshots that it makes useless anyway, and then that of the backups which are kept only while there
is room.
"""

import contextlib
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Final

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError
from cluster.features.backups import steps
from cluster.features.backups.leader.removals import Removals
from cluster.features.backups.restore_steps import (
    MeasureRestored,
    MeasureRoom,
    VolumeRoom,
)
from cluster.features.backups.rules import restore_room
from cluster.features.backups.rules.restore_plan import OnNode, RestorePart, RestorePlan
from cluster.features.backups.rules.restore_room import DiskNeeds, Need, mirrors_bytes
from cluster.features.volumes.leader.pipes import NODE_TIMEOUT_S
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.runtime.log import log
from cluster.runtime.task_group import unavailable_after
from cluster.store.transaction import ClusterStore

_CHECK_TIMEOUT_S: Final = 15.0
"""A client waits for the check. Counting millions of files must not make its request fail."""


class RestoreRoom:
    """Asks nodes about their disks. A node that does not answer keeps no restore from beginning."""

    def __init__(self, store: ClusterStore, requests: NodeRequests, removals: Removals) -> None:
        self._store = store
        self._requests = requests
        self._removals = removals

    async def check(self, plan: RestorePlan) -> list[str]:
        """Return what a user must know about the room, a sentence each; nothing is changed.

        Raises:
            DiskFull: the restore cannot fit.
        """
        try:
            async with unavailable_after(_CHECK_TIMEOUT_S, "measuring the disks takes too long"):
                disks = await self._disks(plan)
                usable = [await self._usable_bytes(disk) for disk in disks]
                least = [await self._least_bytes(*pair) for pair in zip(disks, usable, strict=True)]
        except ClusterError as error:
            return [f"The room for the restore was not checked: {error.text}."]
        sentences = []
        for disk, usable_bytes, least_bytes in zip(disks, usable, least, strict=True):
            has_data = any(need.room.data_bytes for need in disk.needs)
            leaves_aside = has_data and plan.options.keeps_former and plan.advises_undo
            if disk.likely_bytes > usable_bytes:
                sentences.append(restore_room.about_lack(disk, usable_bytes, least_bytes))
            elif leaves_aside and self._bytes_with_mirrors(disk) > usable_bytes:
                sentences.append(restore_room.about_crowding(disk))
        return sentences

    async def make_room(self, plan: RestorePlan) -> None:
        """Free what a restore needs, as far as possible; the caller keeps backup runs out."""
        if all(map(_is_failover, plan.parts)):  # no mirror is there, and clones make their own room
            return
        with log.warning_on(ClusterError, event="cannot make room for a restore"):
            for disk in await self._disks(plan):
                # The mirrors go even if the data would just fit, as the services still write.
                if disk.likely_bytes + disk.copies_bytes <= disk.room.room_bytes:
                    continue
                for need in disk.needs:
                    step = steps.RemoveMirror(volume=need.part.volume)
                    await self._requests.carry_out(disk.node, step, timeout_s=NODE_TIMEOUT_S)
                if disk.room.has_backups:
                    await self._removals.make_room(disk.node, disk.likely_bytes)

    async def crowded(self, node: Node, names: Sequence[str]) -> set[str]:
        """Return those of a node's volumes whose disk lacks the room for their mirrors."""
        by_disk = defaultdict[int, dict[str, VolumeRoom]](dict)
        found: set[str] = set()
        with contextlib.suppress(ClusterError):  # a failing backup leads to another look
            for name in names:
                room = await self._measure(node, name)
                by_disk[room.disk][name] = room
            for rooms in by_disk.values():
                if await self._is_crowded(node, rooms):
                    found.update(rooms)
        return found

    async def _is_crowded(self, node: Node, rooms: Mapping[str, VolumeRoom]) -> bool:
        state = self._store.view()
        disk = next(iter(rooms.values()))
        needed_bytes = sum(
            mirrors_bytes(state, name, room, room.data_bytes) - room.copies_bytes
            for name, room in rooms.items()
        )
        if needed_bytes > disk.room_bytes and disk.has_backups:  # they give way to a mirror
            needed_bytes -= await self._removals.extra_bytes(node)
        return needed_bytes > disk.room_bytes

    async def _disks(self, plan: RestorePlan) -> list[DiskNeeds]:
        state = self._store.view()
        ample_bytes = restore_room.ample_bytes(state, plan.parts)
        by_disk = defaultdict[tuple[NodeId, int], list[Need]](list)
        for part in plan.parts:
            if size_bytes := restore_room.size_of(state, part):
                room = await self._measure(part.node, part.volume, ample_bytes)
                by_disk[part.node.id, room.disk].append(Need(part, room, size_bytes))
        return [DiskNeeds(needs[0].part.node, needs) for needs in by_disk.values()]

    async def _measure(self, node: Node, name: str, ample_bytes: int | None = None) -> VolumeRoom:
        step = MeasureRoom(volume=name, ample_bytes=ample_bytes)
        return await self._requests.ask(node, step, VolumeRoom, timeout_s=NODE_TIMEOUT_S)

    async def _usable_bytes(self, disk: DiskNeeds) -> int:
        """Return the room after `make_room`; backups are measured only if they matter."""
        usable_bytes = disk.room.room_bytes + disk.copies_bytes
        if self._bytes_with_mirrors(disk) > usable_bytes and disk.room.has_backups:
            sources = (need.part.source for need in disk.needs)
            read = [source.backup for source in sources if isinstance(source, OnNode)]
            usable_bytes += await self._removals.extra_bytes(disk.node, but=read)
        return usable_bytes

    async def _least_bytes(self, disk: DiskNeeds, usable_bytes: int) -> int:
        """Return what a restore is sure to write, if that may be too much."""
        if disk.likely_bytes <= usable_bytes:
            return 0
        total = 0
        for source in (need.part.source for need in disk.needs if not need.is_cloned):
            if isinstance(source, OnNode):
                step = MeasureRestored(record=source.backup)
                total += await self._requests.ask(
                    source.keeper, step, int, timeout_s=NODE_TIMEOUT_S
                )
        return total

    def _bytes_with_mirrors(self, disk: DiskNeeds) -> int:
        state = self._store.view()
        mirrors = (
            mirrors_bytes(state, need.part.volume, need.room, need.size_bytes)
            for need in disk.needs
        )
        return disk.likely_bytes + sum(mirrors)


def _is_failover(part: RestorePart) -> bool:
    """Whether a lost volume comes back on the node that has its backup."""
    return (
        part.is_lost and isinstance(part.source, OnNode) and part.source.keeper.id == part.node.id
    )
