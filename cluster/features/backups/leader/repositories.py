"""Opens the restic repositories at the off-site destination, for the leader and for its nodes.

The leader alone has the administrator's password. A node gets, with each step, a password for one
volume only, and a worker reaches the destination through `relay`. `offsite` saves through this
module, and `restores` and `offsite_tests` fetch through it.
"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from cluster.api.local_node import NodeDirectories
from cluster.dispatcher.node_requests import NodeRequests, time_limit
from cluster.errors import NotFound, Unauthenticated
from cluster.features.backups import steps
from cluster.features.backups.leader.relay import relay
from cluster.features.backups.node.restic import Restic
from cluster.features.backups.rules import offsite as rules
from cluster.features.backups.rules import offsite_choice
from cluster.features.backups.rules.anonymous import anonymous_with
from cluster.features.backups.rules.groups import BackupGroup, by_run, volumes_in
from cluster.features.backups.rules.snapshot_restores import choose_for_peers
from cluster.features.volumes.leader.pipes import TRANSFER_TIMEOUT_S
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.model.volumes.offsite import CLUSTER, Destination, Offsite, OffsiteSnapshot
from cluster.store.transaction import ClusterStore


class Repositories:
    """The repositories at the destination that the cluster has at the time of each call."""

    def __init__(
        self, store: ClusterStore, requests: NodeRequests, state_dir: NodeDirectories
    ) -> None:
        self._store = store
        self._requests = requests
        self._state_dir = state_dir

    async def snapshots(self, name: str) -> list[OffsiteSnapshot]:
        """Return the snapshots of a volume or of `CLUSTER`, the newest last."""
        destination = rules.the_offsite(self._store.view()).destination
        try:
            return await self.restic(destination, name).snapshots()
        except NotFound:
            await self.restic(destination, CLUSTER).open()
            raise NotFound(f"{destination.url} has no volume {name}") from None

    async def newest(self, names: Sequence[str]) -> dict[str, Timestamp]:
        """Return the moment of the newest snapshot, for those of some volumes that have one."""
        moments = {}
        for name in names:
            with suppress(NotFound):
                if snapshots := await self.snapshots(name):
                    moments[name] = snapshots[-1].at
        if len(moments) < len(names):  # a share may not be mounted
            await self.restic(rules.the_offsite(self._store.view()).destination, CLUSTER).open()
        return moments

    async def choose(self, names: Sequence[str], wanted: str) -> dict[str, OffsiteSnapshot]:
        """Return the snapshot to restore for each volume, as `offsite_choice` says."""
        found = {name: await self.snapshots(name) for name in names}
        return offsite_choice.choose_beside(found, wanted, self._unfit(names))

    def _unfit(self, names: Iterable[str]) -> list[str]:
        return [name for name in names if rules.lacks_room_to_upload(self._store.view(), name)]

    async def with_anonymous(
        self, chosen: Mapping[str, OffsiteSnapshot]
    ) -> dict[str, OffsiteSnapshot]:
        """Return `chosen` plus the snapshots of the same moment of related anonymous volumes."""
        state = self._store.view()
        found = dict(chosen)
        for name, snapshot in chosen.items():
            for anonymous in anonymous_with(state, name).keys() - found.keys():
                with suppress(NotFound):  # it was never saved
                    snapshots = await self.snapshots(anonymous)
                    by_time = {other.at: other for other in snapshots}
                    if snapshot.at in by_time:
                        found[anonymous] = by_time[snapshot.at]
        return found

    async def choose_for_stack(
        self, groups: Sequence[BackupGroup], wanted: str
    ) -> dict[str, OffsiteSnapshot]:
        """Return snapshots for groups of one stack: of the last run, or the `wanted` one."""
        found = {}
        await self.restic(rules.the_offsite(self._store.view()).destination, CLUSTER).open()
        for name in volumes_in(groups):
            with suppress(NotFound):  # it was never saved
                found[name] = await self.snapshots(name)
        at = None
        if wanted:
            every = [snapshot for own in found.values() for snapshot in own]
            subject = f"stack {groups[0].stack}"
            at = offsite_choice.choose({subject: every}, wanted)[subject].at
        chosen: dict[str, OffsiteSnapshot] = {}
        for peers in by_run(groups):
            chosen |= choose_for_peers(found, peers, at, self._unfit(found))
        return chosen

    async def for_node(self, name: str) -> Destination:
        """Return the repository of a volume, with a password by which a node can read it."""
        setting = rules.the_offsite(self._store.view())
        await self.admit_nodes(replace(setting, saved={}), name)
        return setting.for_node(name)

    async def admit_nodes(self, setting: Offsite, name: str) -> None:
        """Make sure that a volume has a repository that the password for nodes opens.

        Nothing is checked if the volume's last backup has succeeded.
        """
        if name in setting.saved and not setting.saved[name].error:
            return
        try:
            await Restic(setting.for_node(name), self._state_dir.tasks).open()
        except NotFound, Unauthenticated:
            await self.restic(setting.destination, CLUSTER).open()  # a share may not be mounted
            restic = self.restic(setting.destination, name)
            await restic.create()
            await restic.add_password(setting.for_node(name).password)

    def restic(self, destination: Destination, name: str) -> Restic:
        """Return the repository of a volume, or that of `CLUSTER`."""
        return Restic(destination.repository(name), self._state_dir.tasks)

    async def carry_out(self, node: Node, step: steps.OffsiteStep) -> None:
        """Have a node save or fetch a snapshot; only this method hands out credentials."""
        if not rules.needs_relay(self._store.view(), node):
            await self._requests.carry_out(node, step, timeout_s=TRANSFER_TIMEOUT_S)
            return
        there = step.repository
        new = step.snapshot if isinstance(step, steps.SaveOffsite) else None
        if new is not None:
            await Restic(there, self._state_dir.tasks).unlock()
        step = replace(step, repository=replace(there, credentials={}), is_relayed=True)
        async with time_limit(node, TRANSFER_TIMEOUT_S), self._requests.open(node, step) as request:
            await relay(request, there, new, self._state_dir.tasks)
