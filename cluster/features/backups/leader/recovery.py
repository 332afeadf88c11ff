"""Restores lost volumes from their backups, by hand or as a failover; runs on the leader.

One log entry changes the homes, ends the tasks on the old node, and records what was left there.
When that node is back, its volumes are set aside under other names, or removed if no container has
written to them. `rules.lost_volumes` chooses the backup, and `rules.failover` the time.

A volume's *home* is the node that has its current data, and its *companions* are the volumes that
are recovered with it. A *lease* is a node's permission, for a limited time, to run the containers
of a volume with `failover_after` (`node.fences`).
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Sequence
from functools import partial
from shlex import quote
from typing import Final

from msgspec.structs import replace

from cluster.ca.identity import NodeIdentity
from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, FailedPrecondition, Unavailable
from cluster.features.backups import steps
from cluster.features.backups.rules import failover, lost_volumes
from cluster.features.backups.rules.groups import BackupSet, below_dumps, restoring_service
from cluster.features.backups.rules.obstacles import lacking_with, shown_name
from cluster.features.volumes.leader.pipes import silence_limit_s
from cluster.features.volumes.leader.transfers import Report, VolumeTransfers
from cluster.features.volumes.rules import why_not_on
from cluster.features.volumes.steps import TransferStep
from cluster.locality.homes import home_node, homes_of, left_volumes, set_home
from cluster.locality.left_volumes import with_left
from cluster.model.audit import CLUSTER_ITSELF
from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.model.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import VolumeBackup, VolumeHome
from cluster.model.volume_recovery import Lease, LeftVolume
from cluster.orchestrator.slots import with_desired_state
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.task_group import run_beside
from cluster.store.audit_log import record_volume
from cluster.store.formats import use_format
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction

LOOK_S: Final = 1.0
RETRY_S: Final = 15.0
ASIDE_TIMEOUT_S: Final = 60.0
_ERROR_CHARACTERS: Final = 300  # the tasks that wait show the error of a failover
_FORMAT: Final = 2  # the first stored format that records the volumes left on a node

Start = Callable[[str], object]
"""Begins the job of a volume's failover."""


class VolumeRecovery:
    """Recovers volumes on the leader."""

    def __init__(
        self, store: ClusterStore, requests: NodeRequests, transfers: VolumeTransfers, clock: Clock
    ) -> None:
        self._store = store
        self._requests = requests
        self._transfers = transfers
        self._clock = clock
        self._down_s: failover.SeenDown = {}
        self._tried_s: dict[object, float] = {}  # when each recent piece of work was begun

    async def run(self, start: Start) -> None:
        """Recover what is due, and set aside what has come back; run while this manager leads."""
        try:
            await run_beside(self._start_due_failovers(start), self._settle_left_volumes())
        finally:
            self._down_s = {}
            self._tried_s = {}

    async def lease(self, caller: NodeIdentity, request: Lease) -> Lease:
        """Renew the calling node's lease for those volumes that have not moved to another node."""

        def work(tx: Transaction) -> Lease:
            node = tx.state.node(caller.node_id)
            homes = homes_of(tx.state)
            if node is None or node.status.state == "down":
                raise Unavailable("this node counts as down")
            others = {name for name, home in homes.items() if home.node_id != node.id}
            return Lease(volumes=request.volumes - others)

        return await self._store.update(work)

    def plan(
        self, name: str, node: Node | None, backup_id: str = ""
    ) -> tuple[BackupSet, list[str]]:
        """Return the backups that `recover` would take and what a user must know, or raise."""
        state = self._store.view()
        now = self._clock.now()
        chosen = lost_volumes.choose_backups(state, name, node, now, backup_id)
        lost_volumes.check_lost(state, name, chosen.names, chosen.node)
        return chosen, _consequences(state, chosen, now)

    async def recover(
        self,
        name: str,
        node: Node | None,
        report: Report,
        *,
        is_automatic: bool = False,
        backup_id: str = "",
    ) -> None:
        """Make the newest backups, or those on `node`, the data of a volume and its companions.

        Raises:
            ClusterError: their services wait as before.
        """
        lost_homes: dict[str, VolumeHome] = {}

        def check(tx: Transaction, chosen: BackupSet) -> None:
            lost_volumes.check_lost(tx.state, name, chosen.names, chosen.node)
            now_s = self._clock.monotonic_s()
            if is_automatic and not failover.is_due(tx.state, name, self._down_s, now_s):
                raise Unavailable(f"the node of volume {name} was back or drained meanwhile")

        def begin(tx: Transaction) -> BackupSet:
            chosen = lost_volumes.choose_backups(tx.state, name, node, tx.now, backup_id)
            check(tx, chosen)
            use_format(tx, _FORMAT, "recoveries")
            if is_automatic:
                failover.check_target(tx.state, chosen)
            expect_data(tx, chosen.names, chosen.node)
            return chosen

        async def fill(into: TransferStep) -> None:
            volume = into.volume
            backup = chosen.backups[chosen.names.index(into.volume)]
            report(f"checking and cloning the backup of {volume} on {chosen.node.shown_name}")
            service = restoring_service(self._store.view(), volume)
            paths = failover.mounted_paths(self._store.view(), volume) if is_automatic else ()
            step = steps.RestoreBackup(
                volume=volume,
                transfer_id=into.transfer_id,
                record=backup,
                service=service,
                paths=paths,
            )
            await self._requests.carry_out(
                chosen.node, step, timeout_s=silence_limit_s(backup.size_bytes)
            )

        def leave(tx: Transaction) -> None:
            check(tx, chosen)
            lost_homes.update(homes_of(tx.state))
            leave_behind(tx, chosen.names, chosen.node)
            follow_dumps(tx, chosen.dumps, chosen.node)

        def end(tx: Transaction) -> None:
            for backup in chosen.backups:
                home = homes_of(tx.state)[backup.volume]
                old_copies = _old_copies(lost_homes[backup.volume], backup, chosen.node)
                set_home(tx, backup.volume, replace(home, origin=backup, former_nodes=old_copies))
                if is_automatic:
                    _record(tx, "volume recover", backup.volume, chosen.node)

        try:
            chosen = await self._store.update(begin)
            labels = {backup.volume: backup.labels for backup in chosen.backups}
            await self._transfers.replace(labels, chosen.node, fill, report, leave, settled=end)
        except ClusterError as error:
            if is_automatic:  # nobody reads its job
                await self._store.update(partial(_note_failure, name=name, text=error.text))
            raise
        log.warning("volume recovered from a backup", volume=name, node=chosen.node.id)
        report(f"recovered on {chosen.node.shown_name}")

    async def _start_due_failovers(self, start: Start) -> None:
        while True:
            state = self._store.view()
            now_s = self._clock.monotonic_s()
            self._down_s = failover.seen_down(state, self._down_s, now_s)
            for name in failover.due_volumes(state, self._down_s, now_s):
                if self._claim_attempt(lost_volumes.lost_with(state, name)):
                    with contextlib.suppress(FailedPrecondition):  # it is being recovered
                        start(name)
            await asyncio.sleep(LOOK_S)

    def _claim_attempt(self, work: object) -> bool:
        """Return whether `work` was not tried within `RETRY_S`; if so, it counts as tried now."""
        now_s = self._clock.monotonic_s()
        self._tried_s = {key: at_s for key, at_s in self._tried_s.items() if now_s - at_s < RETRY_S}
        if work in self._tried_s:
            return False
        self._tried_s[work] = now_s
        return True

    async def _settle_left_volumes(self) -> None:
        while True:
            for left, node in left_volumes(self._store.view()):
                with log.warning_on(
                    ClusterError, event="cannot set a volume aside", volume=left.name
                ):
                    await self._settle_left(left, node)
            await asyncio.sleep(LOOK_S)

    async def _settle_left(self, left: LeftVolume, node: Node) -> None:
        """Keep, discard or set aside a volume that was left on a node, and then drop its record."""
        fate = failover.fate_of(self._store.view(), left, node)
        if fate == "wait":
            return
        if fate != "keep" and not self._claim_attempt(left):
            return
        if fate == "discard":
            discard = steps.DiscardUnwritten(volume=left.name)
            if not await self._requests.ask(node, discard, bool, timeout_s=ASIDE_TIMEOUT_S):
                fate = "set aside"
        if fate == "set aside":
            step = steps.SetAside(volume=left.name, new_name=left.aside)
            await self._requests.carry_out(node, step, timeout_s=ASIDE_TIMEOUT_S)

        def end(tx: Transaction) -> None:
            assert tx.state.cluster is not None
            others = tuple(other for other in tx.state.cluster.left_volumes if other != left)
            tx.update(replace(tx.state.cluster, left_volumes=others))
            if fate == "set aside":
                _record(tx, "volume set aside", left.aside, node)

        await self._store.update(end)


def _old_copies(lost: VolumeHome, backup: VolumeBackup, target: Node) -> tuple[NodeId, ...]:
    """Return the nodes whose old copies stay dispensable when a backup replaces a lost volume.

    The next restore may overwrite those. If the backup is from before the last move, a copy may
    have writes that it lacks, and so counts as other data from now on.
    """
    if (backup.source, backup.generation) != (lost.node_name, lost.generation):
        return ()
    return tuple(node_id for node_id in lost.former_nodes if node_id != target.id)


def _consequences(state: ClusterState, chosen: BackupSet, now: Timestamp) -> list[str]:
    """Return what a user must know before backups are restored, a sentence each."""
    name = chosen.names[0]
    there = chosen.node.shown_name
    age = lost_volumes.age_of(chosen.taken_at, now).text
    home = homes_of(state).get(name)
    at = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(chosen.taken_at // SECOND_NS))
    sentences = [
        f"The backup on {there} dates from {at}, {age} old. What was written since is not in it."
    ]
    old = state.node(home.node_id) if home is not None else None
    if old is not None and old.status.state == "down":
        sentences.append(
            f"If {old.shown_name} is only unreachable, the service may still run and write there"
            " until the node is back. Then it is stopped, and the volume is set aside, not merged."
        )
    if reason := why_not_on(state, chosen.node, chosen.names):
        sentences.append(
            f"The service cannot start on {there}, as {reason}: move the volume to another node."
        )
    for storage in lacking_with(state, chosen):
        shown = shown_name(state, storage)
        use = f"`stack volume use {quote(storage.name)} {there}`"
        way_out = f"load it, or start empty with {use}"
        if storage.kind == "path":
            way_out = f"put its files at {storage.name} on {there}, then run {use}"
        sentences.append(f"There is no backup of {shown}, and the service waits for it: {way_out}.")
    return sentences + kept_directories(state, chosen.names)


def kept_directories(state: ClusterState, names: Sequence[str]) -> list[str]:
    """Return a sentence for each directory that ceases to be the data of one of these volumes."""
    sentences = []
    for name in names:
        node = home_node(state, name)
        if node is None:
            continue
        sentences += [
            f"The directory {volume.directory} on {node.shown_name} stays as it is, but is no"
            f" longer the data of {name}."
            for volume in node.volumes or ()
            if volume.name == name and volume.directory
        ]
    return sentences


def expect_data(tx: Transaction, names: Sequence[str], node: Node) -> None:
    """Record that whatever a failed restore leaves in these volumes of a node is an old copy."""
    for name, home in homes_of(tx.state).items():
        if name in names and node.id not in (home.node_id, *home.former_nodes):
            set_home(tx, name, replace(home, former_nodes=(*home.former_nodes, node.id)))


def leave_behind(tx: Transaction, names: Sequence[str], target: Node) -> None:
    """Record that the volumes on their former home are to be set aside, and stop its tasks.

    So the tasks do not go on with the old data when that node is back.
    """
    for name in names:
        home = homes_of(tx.state)[name]
        if home.node_id in ("", target.id):
            continue
        assert tx.state.cluster is not None
        tx.update(with_left(tx.state.cluster, name, home.node_id, home.node_name, tx.now))
        node = tx.state.node(home.node_id)
        if node is None:
            continue
        for task in list(lost_volumes.users_of(tx.state, node, [name])):
            if task.is_wanted:
                tx.update(with_desired_state(task, TaskState.SHUTDOWN, tx.now))


def follow_dumps(tx: Transaction, dumps: Sequence[str], target: Node) -> None:
    """Give the anonymous volumes that are mounted below these dumps an empty start on `target`.

    The dumps contain their data.
    """
    homes = homes_of(tx.state)
    below = below_dumps(tx.state, dumps)
    on_other_nodes = [name for name in below if name in homes and homes[name].node_id != target.id]
    leave_behind(tx, on_other_nodes, target)
    home = VolumeHome(node_id=target.id, node_name=target.shown_name, may_create=True)
    for name in below:
        set_home(tx, name, home)


def _note_failure(tx: Transaction, name: str, text: str) -> None:
    """Store why the failover of a volume has failed, with all volumes that were lost with it."""
    for volume in lost_volumes.lost_with(tx.state, name):
        if home := homes_of(tx.state).get(volume):
            set_home(tx, volume, replace(home, failover_error=text[:_ERROR_CHARACTERS]))


def _record(tx: Transaction, action: str, name: str, node: Node) -> None:
    record_volume(tx, CLUSTER_ITSELF, action, name, deed="updated", node=node)
