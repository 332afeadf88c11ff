"""Starts the leader's work on backups: by itself when it is due, and as jobs for the API."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from cluster.dispatcher.node_requests import NodeRequests
from cluster.features.backups.convert import backups_json
from cluster.features.backups.leader.discards import remove_discarded
from cluster.features.backups.leader.offsite_tests import OffsiteTests
from cluster.features.backups.leader.pinned_runs import PinnedRuns
from cluster.features.backups.leader.recovery import VolumeRecovery
from cluster.features.backups.leader.release_backups import ReleaseBackups
from cluster.features.backups.leader.repositories import Repositories
from cluster.features.backups.leader.resting_backups import RestingBackups
from cluster.features.backups.leader.restore_room import RestoreRoom
from cluster.features.backups.leader.restore_tests import RestoreTests
from cluster.features.backups.leader.restores import Restores
from cluster.features.backups.leader.rollbacks import Rollbacks
from cluster.features.backups.leader.runs import BackupRuns
from cluster.features.backups.leader.staging import Staging
from cluster.features.backups.rules.deployments import ReleaseVolumes
from cluster.features.backups.rules.discards import note_removal
from cluster.features.backups.rules.groups import volumes_in
from cluster.features.backups.rules.lost_volumes import lost_with
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.leader.transfers import Report
from cluster.locality.homes import check_free
from cluster.model.ids import NewId
from cluster.model.nodes.node import Node
from cluster.model.stack import StackRevision
from cluster.model.token import DeployToken
from cluster.model.units import Timestamp
from cluster.model.volumes.backup_pin import Occasion
from cluster.runtime.clock import Clock
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore
from stack.engine_api.backup_policy import DEFAULT_KEEP_DAYS


class BackupControl:
    """Backup runs, restore tests and recoveries; methods that begin a job return its ID."""

    def __init__(
        self,
        store: ClusterStore,
        requests: NodeRequests,
        volumes: VolumeControl,
        repositories: Repositories,
        clock: Clock,
        new_id: NewId,
    ) -> None:
        """Add the loops to `volumes`, and the backups to its listing."""
        self._store = store
        self._volumes = volumes
        self.runs = BackupRuns(store, requests, clock, new_id)
        self._pinned_runs = PinnedRuns(store, self.runs, clock, new_id)
        self.releases = ReleaseBackups(store, self.runs, clock)
        self._tests = RestoreTests(store, requests, self.runs, clock, new_id)
        self.repositories = repositories
        self._offsite_tests = OffsiteTests(
            store, requests, repositories, self._tests, self.runs.turns, clock, new_id
        )
        room = RestoreRoom(store, requests, self.runs.removals)
        self.resting = RestingBackups(store, requests, self.runs, room, clock, new_id)
        staging = Staging(store, requests, repositories)
        self.restores = Restores(store, volumes, self.runs, staging, room, self.resting)
        self.rollbacks = Rollbacks(store, volumes, self.restores, clock, new_id)
        self.recovery = VolumeRecovery(store, requests, self.restores, clock)
        volumes.loops += partial(self.recovery.run, self._fail_over), self._tests.run, self.runs.run
        volumes.loops += self._pinned_runs.run, self._offsite_tests.run
        volumes.loops += self.resting.run, self.rollbacks.run
        volumes.loops.append(partial(remove_discarded, store, self.runs.removals, clock))
        volumes.listings.append(_listing)
        volumes.around_removal.append(self.runs.giving_way.needed)
        volumes.on_removal.append(note_removal)

    def back_up(self, names: Sequence[str], keep_s: int | None = None) -> str:
        """Begin to back up the groups of volumes, and keep that for `keep_s` or the default."""
        return self._volumes.start((), partial(self._pinned_runs.run_manual, names, keep_s))

    def back_up_revision(
        self,
        revision: StackRevision,
        volumes: ReleaseVolumes,
        occasion: Occasion,
        pin_id: str,
        token: DeployToken | None,
    ) -> str:
        """Begin to back up volumes as the data of a revision.

        A required volume has one such job at a time. A pipeline that was cancelled and started
        again follows the job of its first run.
        """
        names = tuple(name for name in volumes_in(volumes.groups) if name not in volumes.optional)
        work = partial(self.releases.back_up, revision, volumes, occasion, pin_id)
        purpose = f"back up {names} of {revision.id} for {token.id if token else ''}"
        return self._volumes.start(names, work, purpose, token=token)

    def back_up_removed(
        self,
        stack: str,
        names: Sequence[str],
        required: Sequence[str],
        defaults: Sequence[str],
        token: DeployToken | None,
    ) -> str:
        """Begin to back up the volumes of a removed stack, before it is deployed again."""
        work = partial(self.resting.back_up_removed, stack, names, required, defaults=defaults)
        purpose = f"back up {names} of {stack} with {required} for {token.id if token else ''}"
        return self._volumes.start(tuple(names), work, purpose, token=token)

    def verify(self, name: str) -> str:
        """Begin a restore test of the newest backups of a volume."""
        return self._volumes.start((), partial(self._tests.verify, name))

    def verify_offsite(self, name: str) -> str:
        """Begin a restore test of the newest off-site snapshot of a volume."""
        return self._volumes.start((), partial(self._offsite_tests.verify, name))

    def _fail_over(self, name: str) -> None:
        names = self.recovery.due_with(name)

        async def work(report: Report) -> None:
            async with self.runs.turns.failovers.turn(names):
                await self.recovery.fail_over(names, report)

        state = self._store.view()
        self._volumes.start(tuple(one for first in names for one in lost_with(state, first)), work)

    async def remove(self, name: str, *, only_left: bool, backup_id: str = "") -> list[Node]:
        """Remove a volume's backups, one of them, or those that no run renews; return their nodes.

        Raises:
            NotFound: there are none.
            Unavailable: a node with one does not respond.
        """
        self._volumes.leading()
        check_free(self._store.view(), name)
        return await self.runs.removals.remove(name, only_left=only_left, backup_id=backup_id)


def _listing(
    state: ClusterState, now: Timestamp, is_own: Callable[[dict[str, Any]], bool] | None
) -> dict[str, Any]:
    """Return the backups for the listing of volumes; a token sees only what `is_own` accepts."""
    shown = backups_json(state, now)
    if is_own is not None:
        shown = [item for item in shown if is_own(item)]
        for item in shown:
            offsite = item.get("Elsewhere")
            if offsite and offsite["Error"]:  # the error names the destination
                offsite["Error"] = "an administrator sees why"
    return {
        "Copies": shown,
        "KeepDays": DEFAULT_KEEP_DAYS,  # The client of 0.7.0 reads this.
        "CanKeep": True,  # The client of 0.7.0 reads this.
    }
