"""Restores a backup that a user has chosen over a volume that is not lost; runs on the leader.

The backup is sent to the volume's own node and checked there while the service runs. Only then does
the service stop for a moment. The present data is backed up first. That backup and all others after
the chosen one become stale, so a restore can be undone. For a lost volume, `leader.recovery`
restores the backup on the node that keeps it.

A *stale* backup is one that no run renews or removes. A volume's *home* is the node with its data.
"""

import asyncio
from collections.abc import Set
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import RUN_AGAIN, ClusterError, FailedPrecondition, Unavailable
from cluster.features.backups import steps
from cluster.features.backups.leader.recovery import kept_directories
from cluster.features.backups.leader.runs import BackupRuns
from cluster.features.backups.rules import groups
from cluster.features.backups.rules.data_rollbacks import Target, parts_of
from cluster.features.backups.rules.lost_volumes import lost_with, users_of
from cluster.features.volumes.leader.pipes import (
    pipe,
    silence_limit_s,
)
from cluster.features.volumes.leader.transfers import Report, VolumeTransfers
from cluster.features.volumes.steps import Stage, TransferStep
from cluster.locality.homes import check_free, home_node, homes_of, set_home
from cluster.locality.renewal import is_renewable
from cluster.locality.restored import check_certain
from cluster.locality.storage import Storage, storage_map
from cluster.model.cron import time_text
from cluster.model.node import Node
from cluster.model.task import Task
from cluster.model.volume import BLOCKS_FEATURE, VolumeBackup
from cluster.store.formats import newest_format_of
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction
from stack.engine_api.backup_policy import ID_CHARACTERS

_LOOK_S: Final = 0.2
_IDLE_LOOKS: Final = 100  # after so many polls that find no task, the job stops waiting
_SENDING_FORMAT: Final = 3  # the releases that read this format can send a backup to another node

_BACKUP_MINUTES: Final = 10
"""The backup of the present data may take so long. The dump of a broken database may never end."""


class RestorePlan(NamedTuple):
    """The backups to restore, the node that gets their data, and what a user must know first."""

    chosen: groups.BackupSet
    target: Node
    consequences: list[str]


class BackupRestores:
    """Replaces the data of volumes on their own node, between two backup runs."""

    def __init__(
        self,
        store: ClusterStore,
        requests: NodeRequests,
        transfers: VolumeTransfers,
        runs: BackupRuns,
    ) -> None:
        self._store = store
        self._requests = requests
        self._transfers = transfers
        self._runs = runs

    async def restore(
        self,
        name: str,
        backup_id: str,
        node: Node | None,
        report: Report,
        *,
        backs_up: bool = False,
    ) -> None:
        """Restore a backup of a volume, and the backups of that moment of the rest of its group.

        With `backs_up`, the present data is backed up first if that is possible.

        Raises:
            ClusterError: the volumes are as they were, or the service has failed to read a dump.
        """
        async with self._runs.suspended(lost_with(self._store.view(), name), report):
            chosen, home, _ = plan_restore(self._store.view(), name, backup_id, node)
            if backs_up:
                await self._back_up_present(name, report)
            services = {service.spec.name for service in self._store.view().services}
            await self._replace(chosen, home, report, services)
            for volume in chosen.dumps:
                await self.until_read(volume, home, report)
        report(f"restored to {time_text(chosen.taken_at)} on {home.shown_name}")

    async def _back_up_present(self, name: str, report: Report) -> None:
        """Back up the data that is about to be replaced, or warn: it may well be broken."""
        report("backing up the present data")
        try:
            async with asyncio.timeout(_BACKUP_MINUTES * 60):
                undo_id = await self._runs.add_backup(name, report)
        except TimeoutError:
            report(f"warning: the present data was not backed up within {_BACKUP_MINUTES} minutes")
        except ClusterError as error:
            report(f"warning: the present data was not backed up: {error.text}")
        else:
            command = f"stack backup restore {name} --id {undo_id[:ID_CHARACTERS]}"
            report(f"the present data is backed up: `{command}` brings it back")

    async def restore_revision(self, target: Target, report: Report) -> None:
        """Restore the backups of a revision, without waiting for its services to read dumps.

        Raises:
            ClusterError: some of the volumes may have their data already.
        """
        services = {spec.name for spec in target.revision.services}
        async with self._runs.suspended(tuple(target.pin.moments), report):
            for chosen, home in parts_of(self._store.view(), target.pin):
                await self._replace(chosen, home, report, services)
                report(f"restored {', '.join(chosen.names)} to {time_text(chosen.taken_at)}")

    async def _replace(
        self, chosen: groups.BackupSet, home: Node, report: Report, services: Set[str]
    ) -> None:
        """Replace the data on `home` by backups; `services` are those that will start with it."""

        def check(tx: Transaction) -> None:
            homes = homes_of(tx.state)
            for volume in chosen.names:
                if volume not in homes or homes[volume].node_id != home.id:
                    raise Unavailable(f"volume {volume} was moved meanwhile", RUN_AGAIN)

        def record_origin(tx: Transaction) -> None:
            for backup in chosen.backups:
                restored = replace(homes_of(tx.state)[backup.volume], origin=backup)
                set_home(tx, backup.volume, restored)

        labels = {backup.volume: backup.labels for backup in chosen.backups}
        fill = partial(self._fill, chosen, home, report, services)
        await self._transfers.replace(labels, home, fill, report, check, settled=record_origin)

    async def _fill(
        self,
        chosen: groups.BackupSet,
        home: Node,
        report: Report,
        services: Set[str],
        into: TransferStep,
    ) -> None:
        """Stage the backup of one volume on its `home` node, and have it checked there."""
        volume = into.volume
        transfer_id = into.transfer_id
        backup = chosen.backups[chosen.names.index(volume)]
        report(f"copying and checking the backup of {volume} from {chosen.node.shown_name}")
        service = groups.restoring_service(self._store.view(), volume)
        if service not in services:  # a rollback removes it, so another service must read a dump
            service = ""
        kind: type[steps.RestoreBackup | steps.CheckRestored]
        if chosen.node.id == home.id:
            kind = steps.RestoreBackup
        else:
            await send_backup(self._requests, backup, chosen.node, home, into)
            kind = steps.CheckRestored
        step = kind(volume=volume, transfer_id=transfer_id, record=backup, service=service)
        await self._requests.carry_out(home, step, timeout_s=silence_limit_s(backup.size_bytes))

    async def until_read(self, name: str, home: Node, report: Report) -> None:
        """Wait until a task has read the restored dump, which it shows by running."""
        report(f"waiting until the service has read the dump of {name}")
        users = users_of(self._store.view(), home, [name])
        earlier = {task.id for task in users if not task.is_wanted}
        idle_looks = 0
        while idle_looks < _IDLE_LOOKS:
            readers = _readers(self._store.view(), name, home, earlier)
            if _is_read(name, readers):
                return
            if not any(task.is_wanted for task in readers):
                idle_looks += 1
            await asyncio.sleep(_LOOK_S)
        report(f"no task starts with volume {name}: the first one that does reads the dump")


async def send_backup(
    requests: NodeRequests, backup: VolumeBackup, keeper: Node, node: Node, into: TransferStep
) -> None:
    """Send a backup from its keeper to the staging directory of a transfer on `node`.

    Raises:
        ClusterError: the transfer has failed, or `node` is too old for the backup.
    """
    name = backup.volume
    transfer_id = into.transfer_id
    if not _can_receive(node, backup):
        raise FailedPrecondition(
            f"the backup of volume {name} cannot be sent to {node.shown_name} yet",
            f"upgrade stackd on {node.shown_name}",
        )
    idle_s = silence_limit_s(backup.size_bytes)
    if backup.is_blockwise:
        large = steps.SendLargeFiles(volume=name, transfer_id=transfer_id, record=backup)
        stage_large = steps.StageLargeFiles(volume=into.volume, transfer_id=transfer_id)
        await pipe(requests, (keeper, large), (node, stage_large), idle_s=idle_s)
    send = steps.SendBackup(volume=name, transfer_id=transfer_id, record=backup)
    stage = Stage(volume=into.volume, transfer_id=transfer_id)
    await pipe(requests, (keeper, send), (node, stage), idle_s=idle_s)


def node_with_data(state: ClusterState, name: str) -> Node | None:
    """Return the node that is ready and has the data of a volume; None if the volume is lost."""
    node = home_node(state, name)
    return node if node and node.has_volume(name) and node.status.state == "ready" else None


def plan_restore(
    state: ClusterState, name: str, backup_id: str, node: Node | None, *, backs_up: bool = False
) -> RestorePlan:
    """Plan to restore the backup with this ID over a volume; `node` may say whose copy to take.

    Raises:
        ClusterError: there is no such backup, or it cannot be restored now.
    """
    if (home := node_with_data(state, name)) is None:
        raise Unavailable(f"volume {name} was lost meanwhile", RUN_AGAIN)
    found = groups.sets_with_id(state, lost_with(state, name), name, backup_id, node)
    # The best copy has no obstacle, and is on the volume's own node.
    chosen = min(found, key=lambda copy: (bool(_obstacle(copy, home)), copy.node.id != home.id))
    if obstacle := _obstacle(chosen, home):
        raise FailedPrecondition(f"backup {backup_id} of volume {name} {obstacle}")
    desired = groups.desired_backups(state)
    for backup in chosen.backups:
        volume = backup.volume
        check_free(state, volume)
        check_certain(state, volume)
        can_read_dump = volume in desired and desired[volume].policy.restore
        if backup.is_dump and not can_read_dump:
            raise FailedPrecondition(
                f"the backup of volume {volume} is a dump, and no service has a command that"
                " reads it: deploy the volume with dump and restore in x-stack first"
            )
    return RestorePlan(chosen, home, _consequences(state, name, chosen, home, backs_up=backs_up))


def _consequences(
    state: ClusterState, name: str, chosen: groups.BackupSet, home: Node, *, backs_up: bool
) -> list[str]:
    """Return what a user must know before backups replace the data on `home`, a sentence each."""
    names = ", ".join(chosen.names)
    then = time_text(chosen.taken_at)
    sentences = [
        f"The data of {names} on {home.shown_name} is replaced by that of {then}.",
        "The services that use it stop for a moment.",
    ]
    if backs_up:
        sentences.append(
            "The present data is backed up first, and what is written after that is lost. If this"
            f" backup fails or takes over {_BACKUP_MINUTES} minutes, the restore goes on, and all"
            " that was written after the newest earlier backup is lost."
        )
    else:
        sentences.append("What was written after the newest backup is lost.")
    sentences.append("Later backups stay, as stale ones.")
    replaced = {*chosen.names, *groups.below_dumps(state, chosen.dumps)}
    sentences += [
        f"Volume {volume} has no backup from that time, and is unchanged."
        for volume in storage_map(state).group_of(Storage("volume", name)).volumes
        if volume not in replaced and not is_renewable(state, volume)
    ]
    return sentences + kept_directories(state, chosen.names)


def _readers(state: ClusterState, name: str, home: Node, earlier: Set[str]) -> list[Task]:
    """Return the tasks that may read the dump of a volume, other than the `earlier` ones."""
    service = groups.restoring_service(state, name)
    return [
        task
        for task in users_of(state, home, [name])
        if task.id not in earlier and task.service_name == service and not task.one_off
    ]


def _is_read(name: str, readers: list[Task]) -> bool:
    """Return whether one of the tasks has read the dump of a volume.

    Raises:
        FailedPrecondition: none has, and one has failed.
    """
    if any(task.running_since for task in readers):
        return True
    for task in readers:
        if task.status.error and task.status.state.is_terminal:
            raise FailedPrecondition(
                f"the dump waits beside volume {name}, as {task.name} has failed; the next"
                f" task tries again: {task.status.error}"
            )
    return False


def _obstacle(backups: groups.BackupSet, home: Node) -> str:
    """Return why backups cannot be restored on `home`, as words that follow their ID; else ""."""
    there = backups.node.shown_name
    if any(backup.is_damaged for backup in backups.backups):
        return f"on {there} is damaged: choose another one in `stack backup ls`"
    if backups.node.status.state != "ready":
        return f"is on {there}, which is {backups.node.status.state}"
    ends = (backups.node, home)
    old = [node.shown_name for node in ends if newest_format_of(node) < _SENDING_FORMAT]
    if not old and not all(_can_receive(home, backup) for backup in backups.backups):
        old = [home.shown_name]
    if old and backups.node.id != home.id:
        return f"cannot be sent to {home.shown_name} yet: upgrade stackd on {' and '.join(old)}"
    return ""


def _can_receive(node: Node, backup: VolumeBackup) -> bool:
    return node.supports(BLOCKS_FEATURE) or not backup.is_blockwise
