"""Fetches the state, the images and the volumes of a restored cluster from its destination."""

import asyncio
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final

from cluster.api.local_node import NodeDirectories
from cluster.errors import ClusterError, FailedPrecondition, NotFound
from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.leader.restores import expect_data
from cluster.features.backups.node.restic import Restic
from cluster.features.backups.rules import offsite as rules
from cluster.features.backups.rules import offsite_choice, offsite_jobs
from cluster.features.backups.rules.plans import error_text
from cluster.features.backups.rules.restore_plan import RestorePlan
from cluster.features.backups.rules.snapshot_restores import node_for, snapshot_parts
from cluster.features.backups.rules.stack_runs import are_peers
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.leader.transfers import Report
from cluster.locality.homes import homes_of
from cluster.locality.restored import await_reports
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.model.volumes.offsite import (
    CLUSTER,
    SNAPSHOT_ID_CHARACTERS,
    Destination,
    OffsiteSnapshot,
)
from cluster.replication.backup_file import decrypt_backup
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction

STATE_FILE: Final = "cluster.backup"  # the file with the cluster's state in a snapshot
_POLL_S: Final = 0.2  # while a job is awaited


async def fetch_cluster(
    source: Destination, snapshot: str, report: Report, state_dir: NodeDirectories
) -> ClusterState:
    """Fetch the images of a snapshot ("" for the newest), and return the cluster's state in it.

    Raises:
        ClusterError: the destination does not have it, or cannot be read.
    """
    restic = Restic(source.repository(CLUSTER), state_dir.tasks)
    try:
        report("listing the snapshots")
        chosen = offsite_choice.choose({CLUSTER: await restic.snapshots()}, snapshot)[CLUSTER]
        report(f"fetching snapshot {chosen.id[:SNAPSHOT_ID_CHARACTERS]}")
        backup = await restic.read(chosen.id, STATE_FILE)
        state = await asyncio.to_thread(decrypt_backup, backup, source.password)
        state_dir.images.mkdir(mode=0o700, exist_ok=True)
        report("fetching the images")
        await restic.fetch(chosen, state_dir.images)
    except BaseException:
        shutil.rmtree(state_dir.images, ignore_errors=True)
        raise
    return state


class OffsiteFetches:
    """Brings back volumes while this manager leads; `offsite` says when."""

    def __init__(self, store: ClusterStore, volumes: VolumeControl, control: BackupControl) -> None:
        self._store = store
        self._volumes = volumes
        self._restores = control.restores
        self._repositories = control.repositories
        self._turns = control.runs.turns

    async def bring_back(self, names: tuple[str, ...]) -> None:
        """Fetch the newest snapshots of volumes that a restored cluster lacks, as a job.

        A volume without a snapshot holds up no other. Unless no task had made it, it stays awaited,
        and the next attempt says why.
        """
        node_for(self._store.view(), names)  # raises before the wait for a turn if no node fits
        async with self._turns.uploads.turn(names):
            newest = await self._repositories.newest(names)
            unsaved = [name for name in names if name not in newest]
            await self._store.update(lambda tx: offsite_jobs.forget_unmade(tx, unsaved))
            lacking = [name for name in unsaved if name in homes_of(self._store.view())]
            if newest or lacking:
                await self._fetch(tuple(newest or lacking), newest)

    async def _fetch(self, names: tuple[str, ...], newest: Mapping[str, Timestamp]) -> None:
        url = rules.the_offsite(self._store.view()).destination.url

        def end(tx: Transaction) -> None:
            await_reports(tx, names)
            for name, snapshot in chosen.items():
                rules.note(tx, url, name, at=snapshot.at, error="", is_dump=snapshot.is_dump)
                rules.note(tx, url, name, newer_at=newest.get(name, 0))

        async def work(report: Report) -> None:
            plan = RestorePlan(snapshot_parts(self._store.view(), chosen, node))
            try:
                await self._restores.replace(
                    plan, report, lambda tx: _check_awaited(tx, names), end
                )
            except ClusterError as error:  # drop the hint, which is for a user's command
                raise FailedPrecondition(error_text([error])) from error

        chosen = await self._of_last_run(names)
        node = await self._store.update(lambda tx: _begin_restore(tx, names))
        job_id = self._volumes.start(names, work)
        while not (job := self._volumes.job(job_id)).is_done:  # noqa: ASYNC110
            await asyncio.sleep(_POLL_S)
        if job.error:
            raise FailedPrecondition(job.error)

    async def _of_last_run(self, names: Sequence[str]) -> dict[str, OffsiteSnapshot]:
        """Return the snapshots of a group's volumes from the last run that its whole stack has."""
        state = self._store.view()
        group = rules.groups_with(state, names)[0]
        peers = [other for other in rules.groups_with(state, ()) if are_peers(group, other)]
        if len(peers) > 1:
            with suppress(NotFound):  # a peer's snapshots do not match
                chosen = await self._repositories.choose_for_stack(peers, "")
                if chosen.keys() >= set(names):
                    return {name: chosen[name] for name in names}
        return await self._repositories.choose(names, "")


def _begin_restore(tx: Transaction, names: Sequence[str]) -> Node:
    """Choose a node, and record that what a failure leaves there is not the volumes' data."""
    _check_awaited(tx, names)
    node = node_for(tx.state, names)
    expect_data(tx, names, node)
    return node


def _check_awaited(tx: Transaction, names: Sequence[str]) -> None:
    if not any(set(names).issubset(group) for group in offsite_jobs.awaited(tx.state)):
        raise FailedPrecondition(f"volume {names[0]} was replaced meanwhile")
