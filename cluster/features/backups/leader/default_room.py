"""Finds room for the default volumes of a run, before anything is paused or copied; on the leader.

A volume is a *default* one if no file gives it a policy. Its copies may use only the *spare room*
of a disk (`node.free_space`), and a run goes on without a volume that does not fit. A *group* is
the volumes that are backed up at one moment, and to the same nodes.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, DiskFull
from cluster.features.backups.room_steps import (
    CheckRoom,
    CopyKind,
    HoldRoom,
    MeasureFootprint,
    PlannedCopy,
)
from cluster.features.backups.rules import default_room, keepers
from cluster.features.backups.rules.default_room import NoSpareRoom
from cluster.features.backups.rules.groups import BackupGroup, lacks_room
from cluster.features.volumes.leader.pipes import NODE_TIMEOUT_S
from cluster.locality.homes import homes_of
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.volumes.default_room import Footprint
from cluster.model.volumes.volume import VolumeBackup
from cluster.store.transaction import ClusterStore

_RECOUNT_S: Final = 240.0
"""A volume that does not fit is counted no more often, however often its group has a run."""


class Route(NamedTuple):
    """A group, its node, and the nodes that may get its backups, the best first; none off-site."""

    group: BackupGroup
    source: Node
    targets: Sequence[Node] = ()


class Measured(NamedTuple):
    """The size of a volume, and when its node has counted it."""

    size: Footprint
    at_s: float


class _Fit(NamedTuple):
    """What each default volume of a group would add to a node's disk, or why it does not fit."""

    node: Node
    needs: dict[str, Footprint]
    refusals: dict[str, DiskFull]


class RunRoom:
    """The room of one run.

    Attributes:
        names: the volumes that may use only spare room.
    """

    def __init__(
        self,
        store: ClusterStore,
        requests: NodeRequests,
        names: Collection[str],
        measured: dict[str, Measured] | None = None,
    ) -> None:
        """`measured` has the sizes that earlier runs have found, and gets those of this one."""
        self._measured = {} if measured is None else measured
        self._store = store
        self._requests = requests
        self.names = frozenset(names)
        self._sizes: dict[str, Footprint] = {}
        self._planned = defaultdict[NodeId, Footprint](Footprint)
        self._chosen: dict[tuple[str, ...], list[NodeId]] = {}  # by group

    async def admit(self, routes: Sequence[Route]) -> dict[str, ClusterError]:
        """Plan the copies of some groups, the smallest first; return the volumes to leave out."""
        left_out: dict[str, ClusterError] = {}
        unsettled = []
        for route in routes:
            for name in route.group.only(self.names).names:
                try:
                    await self._find_size(route.source, name)
                except ClusterError as error:
                    left_out[name] = error
            if not self._is_settled(route):
                unsettled.append(route)
        unsettled.sort(key=lambda route: self._total_bytes(route.group))
        for route in unsettled:
            with contextlib.suppress(ClusterError):  # the run meets it too, and knows what follows
                left_out |= await self._admit_group(route)
        return left_out

    def in_order(self, group: BackupGroup, targets: Sequence[Node]) -> list[Node]:
        """Return the targets of a group, first those on which room was found."""
        chosen = self._chosen.get(group.names, ())
        return sorted(targets, key=lambda node: node.id not in chosen)

    def by_claim(self, records: Iterable[VolumeBackup]) -> list[VolumeBackup]:
        """Order backups by their claim to room: those with a policy first, then the smallest."""
        return sorted(records, key=lambda one: (one.volume in self.names, one.size_bytes))

    def size_bytes(self, name: str) -> int | None:
        """Return the size of a default volume, as far as it is known; None for any other."""
        return self._sizes[name].size_bytes if name in self._sizes else None

    def for_mirror(
        self, source: Node, name: str, run_id: str, *, is_lasting: bool
    ) -> AbstractAsyncContextManager[None]:
        """Hold the room for a volume's mirror, if it needs spare room; raises `DiskFull`."""
        if name not in self._sizes:
            return contextlib.nullcontext()
        copy = self._copy(source, name, "mirror" if is_lasting else "upload", displaces=is_lasting)
        return self._requests.begun(source, HoldRoom(copy=copy, transfer_id=run_id))

    @contextlib.asynccontextmanager
    async def for_backup(
        self, node: Node, record: VolumeBackup, basis: VolumeBackup | None
    ) -> AsyncIterator[None]:
        """Hold the room for a backup while it is sent; a lack of spare room is `NoSpareRoom`."""
        if record.volume not in self.names:
            yield
            return
        copy = PlannedCopy(
            volume=record.volume,
            kind="backup",
            size=replace(self._sizes.get(record.volume, Footprint()), size_bytes=record.size_bytes),
            basis_bytes=basis.size_bytes if basis is not None else None,
            displaces=True,
        )
        try:
            async with self._requests.begun(node, HoldRoom(copy=copy, transfer_id=record.id)):
                yield
        except ClusterError as error:
            raise self.judged(record.volume, error) from None

    def judged(self, name: str, error: ClusterError) -> ClusterError:
        """Return the error of a volume, as `NoSpareRoom` if that is what it means."""
        is_unfit = name in self.names and keepers.is_lack_of_room(error)
        return NoSpareRoom([error]) if is_unfit else error

    def _is_settled(self, route: Route) -> bool:
        """Whether a group's last run has worked, so that this one only adds what has changed."""
        state = self._store.view()
        homes = homes_of(state)
        keeping = route.targets[: route.group.backups]
        return bool(keeping) and all(
            name in homes
            and not homes[name].backup_error
            and all(keepers.basis_on(state, node, name) for node in keeping)
            for name in route.group.only(self.names).names
        )

    async def _find_size(self, source: Node, name: str) -> None:
        state = self._store.view()
        now_s = asyncio.get_running_loop().time()
        size = default_room.last_size(state, name)
        earlier = self._measured.get(name)
        if lacks_room(state, name) and earlier is not None and now_s < earlier.at_s + _RECOUNT_S:
            size = earlier.size
        if size is None:
            step = MeasureFootprint(volume=name)
            size = await self._requests.ask(source, step, Footprint, timeout_s=NODE_TIMEOUT_S)
            self._measured.pop(name, None)
            if lacks_room(state, name):
                self._measured[name] = Measured(size, now_s)
        self._sizes[name] = size

    def _total_bytes(self, group: BackupGroup) -> int:
        return sum(self._sizes[name].size_bytes for name in group.only(self._sizes).names)

    async def _admit_group(self, route: Route) -> dict[str, NoSpareRoom]:
        # The lasting mirror serves an upload only if no backups on nodes need it.
        mirror: CopyKind = "upload" if route.group.backups and not route.targets else "mirror"
        names = sorted(
            route.group.only(self._sizes).names, key=lambda name: self._sizes[name].size_bytes
        )
        at_source = await self._fit(route.source, names, mirror, displaces=mirror == "mirror")
        refusals = {name: [error] for name, error in at_source.refusals.items()}
        fits = await self._fits_on_targets(route, at_source)
        chosen = fits[: route.group.backups]
        self._chosen[route.group.names] = [fit.node.id for fit in chosen]
        for name in {name for fit in chosen for name in fit.refusals}:
            refusals[name] = [fit.refusals[name] for fit in fits if name in fit.refusals]
        for fit in (at_source, *chosen):
            needs = (need for name, need in fit.needs.items() if name not in refusals)
            self._planned[fit.node.id] = default_room.total_of([self._planned[fit.node.id], *needs])
        return {name: NoSpareRoom(errors) for name, errors in refusals.items()}

    async def _fits_on_targets(self, route: Route, at_source: _Fit) -> list[_Fit]:
        """Try the targets until enough have room; return them, first those that take most."""
        names = list(at_source.needs)
        fits: dict[NodeId, _Fit] = {}
        for displaces in (False, True):  # nothing gives way while another node has room
            for node in route.targets if names else ():
                whole = [fit for fit in fits.values() if not fit.refusals]
                if len(whole) >= route.group.backups:
                    break
                if any(fit.node.id == node.id for fit in whole):
                    continue
                mirrors = at_source.needs if node.id == route.source.id else {}
                with contextlib.suppress(ClusterError):  # the next node is tried
                    fits[node.id] = await self._fit(
                        node, names, "backup", mirrors, displaces=displaces
                    )
        return sorted(fits.values(), key=lambda fit: len(fit.refusals))

    async def _fit(
        self,
        node: Node,
        names: Sequence[str],
        kind: CopyKind,
        mirrors: Mapping[str, Footprint] = {},
        *,
        displaces: bool,
    ) -> _Fit:
        """Ask a node about some copies; a backup may come beside one of the `mirrors` there."""
        fit = _Fit(node, {}, {})
        taken = self._planned[node.id]
        for name in names:
            beside = taken.plus(mirrors.get(name, Footprint()))
            step = CheckRoom(copy=self._copy(node, name, kind, displaces=displaces), beside=beside)
            try:
                need = await self._requests.ask(node, step, Footprint, timeout_s=NODE_TIMEOUT_S)
            except DiskFull as error:
                fit.refusals[name] = error
            else:
                fit.needs[name] = need
                taken = beside.plus(need)
        return fit

    def _copy(self, node: Node, name: str, kind: CopyKind, *, displaces: bool) -> PlannedCopy:
        state = self._store.view()
        basis = keepers.basis_on(state, state.node(node.id) or node, name)
        return PlannedCopy(
            volume=name,
            kind=kind,
            size=self._sizes[name],
            basis_bytes=basis.size_bytes if basis is not None and kind == "backup" else None,
            displaces=displaces,
        )
