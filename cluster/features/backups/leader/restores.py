"""Restores a backup that a user has chosen over a volume that is not lost; runs on the leader.

The backup is sent to the volume's own node and checked there while the service runs. Only then does
the service stop for a moment. Later backups become stale ones, so a restore can be undone. For a
lost volume, `leader.recovery` restores the backup on the node that keeps it.
"""

import asyncio
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import RUN_AGAIN, FailedPrecondition, Unavailable
from cluster.features.backups import steps
from cluster.features.backups.leader.recovery import kept_directories
from cluster.features.backups.leader.runs import BackupRuns
from cluster.features.backups.rules import groups
from cluster.features.backups.rules.lost_volumes import lost_with, users_of
from cluster.features.volumes.leader.pipes import TRANSFER_TIMEOUT_S, pipe
from cluster.features.volumes.leader.transfers import Report, VolumeTransfers
from cluster.features.volumes.steps import Stage, TransferStep
from cluster.locality.homes import check_free, home_node, homes_of, set_home
from cluster.locality.renewal import is_renewable
from cluster.locality.restored import check_certain
from cluster.locality.storage import Storage, storage_map
from cluster.model.cron import time_text
from cluster.model.node import Node
from cluster.store.formats import newest_format_of
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Transaction

_LOOK_S: Final = 0.2
_IDLE_LOOKS: Final = 100


class BackupRestores(msgspec.Struct, frozen=True):
    """Replaces the data of volumes on their own node, between the backup `runs`."""

    store: ClusterStore
    requests: NodeRequests
    transfers: VolumeTransfers
    runs: BackupRuns

    async def restore(self, name: str, backup_id: str, node: Node | None, report: Report) -> None:
        """Make a backup the data of a volume, and those of that moment the data of its group.

        Raises:
            ClusterError: the volumes are as they were, or the service has failed to read a dump.
        """

        async def fill(into: TransferStep) -> None:
            volume = into.volume
            transfer_id = into.transfer_id
            backup = chosen.backups[chosen.names.index(volume)]
            report(f"copying and checking the backup of {volume} from {chosen.node.shown_name}")
            service = groups.restoring_service(self.store.view(), volume)
            kind: type[steps.RestoreBackup | steps.CheckRestored] = steps.RestoreBackup
            if chosen.node.id != home.id:
                kind = steps.CheckRestored
                send = steps.SendBackup(volume=volume, transfer_id=transfer_id, record=backup)
                stage = Stage(volume=volume, transfer_id=transfer_id)
                await pipe(self.requests, (chosen.node, send), (home, stage))
            step = kind(volume=volume, transfer_id=transfer_id, record=backup, service=service)
            await self.requests.carry_out(home, step, timeout_s=TRANSFER_TIMEOUT_S)

        def check(tx: Transaction) -> None:
            homes = homes_of(tx.state)
            if any(one not in homes or homes[one].node_id != home.id for one in chosen.names):
                raise Unavailable(f"volume {name} was moved meanwhile", RUN_AGAIN)

        def end(tx: Transaction) -> None:
            for one in chosen.backups:
                set_home(tx, one.volume, replace(homes_of(tx.state)[one.volume], origin=one))

        async with self.runs.suspended(lost_with(self.store.view(), name), report):
            chosen, home, _ = plan_restore(self.store.view(), name, backup_id, node)
            labels = {backup.volume: backup.labels for backup in chosen.backups}
            await self.transfers.replace(labels, home, fill, report, check, settled=end)
            for backup in (one for one in chosen.backups if one.is_dump):
                await self._until_read(backup.volume, home, report)
        report(f"restored to {time_text(chosen.taken_at)} on {home.shown_name}")

    async def _until_read(self, name: str, home: Node, report: Report) -> None:
        """Wait for a task with a restored dump: it runs only when the dump was read."""
        report(f"waiting until the service has read the dump of {name}")
        ended = {t.id for t in users_of(self.store.view(), home, [name]) if not t.is_wanted}
        idle_looks = 0
        while idle_looks < _IDLE_LOOKS:
            state = self.store.view()
            reader = groups.restoring_service(state, name)
            users = users_of(state, home, [name])
            tasks = [one for one in users if one.id not in ended and one.service_name == reader]
            tasks = [one for one in tasks if not one.one_off]
            if any(task.running_since for task in tasks):
                return
            for task in (one for one in tasks if one.status.error and one.status.state.is_terminal):
                raise FailedPrecondition(
                    f"the dump waits beside volume {name}, as {task.name} has failed; the next"
                    f" task tries again: {task.status.error}"
                )
            idle_looks += not any(task.is_wanted for task in tasks)
            await asyncio.sleep(_LOOK_S)
        report(f"no task starts with volume {name}: the first one that does reads the dump")


def node_with_data(state: ClusterState, name: str) -> Node | None:
    """Return the node that is ready and has the data of a volume; None if the volume is lost."""
    node = home_node(state, name)
    return node if node and node.has_volume(name) and node.status.state == "ready" else None


def plan_restore(
    state: ClusterState, name: str, backup_id: str, node: Node | None
) -> tuple[groups.BackupSet, Node, list[str]]:
    """Return the backups to restore, the node of the volumes, and what a user must know.

    Raises:
        ClusterError: there is no such backup, or it cannot be restored now.
    """
    if (home := node_with_data(state, name)) is None:
        raise Unavailable(f"volume {name} was lost meanwhile", RUN_AGAIN)
    found = groups.sets_with_id(state, lost_with(state, name), name, backup_id, node)
    chosen = min(found, key=lambda one: (bool(_obstacle(one, home)), one.node.id != home.id))
    if obstacle := _obstacle(chosen, home):
        raise FailedPrecondition(f"backup {backup_id} of volume {name} {obstacle}")
    desired = groups.desired_backups(state)
    for one in chosen.backups:
        check_free(state, one.volume)
        check_certain(state, one.volume)
        if one.is_dump and not (one.volume in desired and desired[one.volume].policy.restore):
            raise FailedPrecondition(
                f"the backup of volume {one.volume} is a dump, and no service has a command that"
                " reads it: deploy the volume with dump and restore in x-stack first"
            )
    names = ", ".join(chosen.names)
    then = time_text(chosen.taken_at)
    said = [
        f"The data of {names} on {home.shown_name} is replaced by that of {then}.",
        "The services that use it stop for a moment.",
        "What was written after the newest backup is lost. Later backups stay, as stale ones.",
    ]
    others = storage_map(state).group_of(Storage("volume", name)).volumes
    replaced = {*chosen.names, *groups.below_dumps(state, chosen.dumps)}
    rest = (one for one in others if one not in replaced and not is_renewable(state, one))
    said += (f"Volume {one} has no backup from that time, and is unchanged." for one in rest)
    return chosen, home, said + kept_directories(state, chosen.names)


def _obstacle(backups: groups.BackupSet, home: Node) -> str:
    there = backups.node.shown_name
    if any(one.is_damaged for one in backups.backups):
        return f"on {there} is damaged: choose another one in `stack backup ls`"
    if backups.node.status.state != "ready":
        return f"is on {there}, which is {backups.node.status.state}"
    old = [one.shown_name for one in (backups.node, home) if newest_format_of(one) < 3]
    if old and backups.node.id != home.id:
        return f"cannot be sent to {home.shown_name} yet: upgrade stackd on {' and '.join(old)}"
    return ""
