"""Makes off-site backups of volumes, the cluster's state and its images.

The leader saves the cluster's state and the images, and nodes save their volumes. Each of the
`repositories` has one job at a time, which may also be one of `offsite_deletions` or
`offsite_fetches`. `rules.offsite_jobs` decides.

A *line* is the series of snapshots that one cluster writes, and is identified by the time at which
it began. A restored cluster begins a newer line. `CLUSTER` is the name of the repository for the
cluster's state and images. A *turn* is a place in one of the queues of `turns`.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Any, Final

from cluster.api.local_node import NodeDirectories
from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, FailedPrecondition, Unavailable
from cluster.features.backups import steps
from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.leader.default_room import Route
from cluster.features.backups.leader.freezes import Failures, Frozen
from cluster.features.backups.leader.offsite_deletions import OffsiteDeletions
from cluster.features.backups.leader.offsite_destination import DestinationSetup
from cluster.features.backups.leader.offsite_fetches import (
    STATE_FILE,
    OffsiteFetches,
)
from cluster.features.backups.leader.turns import silent
from cluster.features.backups.rules import offsite as rules
from cluster.features.backups.rules import offsite_jobs
from cluster.features.backups.rules.groups import (
    backed_up_names,
    by_run,
)
from cluster.features.backups.rules.health import groups_to_save
from cluster.features.backups.rules.partial_runs import due_volumes, source_of_group
from cluster.features.backups.rules.plans import error_text
from cluster.features.registry.storage.image_store import ImageStore
from cluster.features.volumes.leader.control import VolumeControl
from cluster.features.volumes.leader.transfers import Report
from cluster.model.units import Timestamp
from cluster.model.volumes.offsite import (
    CLUSTER,
    Offsite,
    OffsiteSnapshot,
)
from cluster.replication.backup_file import encrypt_backup
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.periods import next_period
from cluster.runtime.task_group import TaskGroup, results_of
from cluster.store.transaction import ClusterStore
from stack.engine_api.backup_policy import rate_of

LOOK_S: Final = 2.0

_POLL_S: Final = 0.2  # while one job waits for another
_ERROR_CHARACTERS: Final = 600  # the cluster object stores an error for each volume


class OffsiteBackups:
    """Carries out off-site backups and restores while this manager leads."""

    def __init__(
        self,
        store: ClusterStore,
        requests: NodeRequests,
        volumes: VolumeControl,
        control: BackupControl,
        images: ImageStore,
        state_dir: NodeDirectories,
        clock: Clock,
    ) -> None:
        self._store = store
        self._volumes = volumes
        self._runs = control.runs
        self.setup = DestinationSetup(store, requests, control.repositories, clock)
        self._deletions = OffsiteDeletions(store, control.repositories, clock)
        self._fetches = OffsiteFetches(store, volumes, control)
        self._repositories = control.repositories
        self._images = images
        self._state_dir = state_dir  # has the files of the images
        self._clock = clock
        self._turns = control.runs.turns
        self._busy: set[str] = set()  # names whose repositories are in use
        self._retries: dict[str, offsite_jobs.Retry] = {}  # by the first name of a job
        self._saved_places: object = None  # `offsite_jobs.places_of` the state that was saved last

    async def run(self) -> None:
        """Do what is due, until cancelled; run while this manager leads."""
        self._busy.clear()  # of tasks that were cancelled before they began
        self._saved_places = None  # another leader may have saved the state since
        last_circumstances: object = None
        async with TaskGroup() as tasks:
            while True:
                state = self._store.view()
                now = self._clock.now()
                circumstances = offsite_jobs.circumstances(state)
                if circumstances != last_circumstances:
                    self._retries.clear()  # what has failed may work now
                last_circumstances = circumstances
                now_s = self._clock.monotonic_s()
                places = self._saved_places
                for job in offsite_jobs.due_jobs(
                    state, self._retries, self._busy, now, now_s, places
                ):
                    self._busy.update(job.names)
                    tasks.create_task(self._attempt(job), name="off-site backup")
                await next_period(LOOK_S)

    async def _attempt(
        self, job: offsite_jobs.Job, report: Report = silent, *, is_ordered: bool = False
    ) -> str:
        """Do a job whose names the caller has marked as busy, and unmark them at the end.

        `is_ordered` says that a user has asked for the job. If the job fails, the error is stored,
        and returned with its hint. Otherwise the result is "".
        """
        setting = rules.offsite_of(self._store.view())
        failures: Mapping[tuple[str, ...], ClusterError] = {}
        retries = {
            names: self._retries.pop(names[0], offsite_jobs.Retry())
            for names in offsite_jobs.units_of(job)
        }
        try:
            try:
                match job:
                    case offsite_jobs.Save():
                        saving = self._save(job, report, is_ordered=is_ordered)
                        scheduled = () if is_ordered else job.groups
                        failures = await self._runs.giving_way.run(scheduled, saving) or {}
                    case offsite_jobs.ClusterBackup():
                        await self._save_cluster(is_ordered=is_ordered)
                    case offsite_jobs.Fetch():
                        await self._fetches.bring_back(job.names)
            except (ClusterError, OSError) as error:
                failure = error if isinstance(error, ClusterError) else Unavailable(str(error))
                failures = dict.fromkeys(retries, failure)
            now_s = self._clock.monotonic_s()
            for names, failure in failures.items():
                text = _printable(error_text([failure]))
                log.warning("an off-site backup failed", volumes=",".join(names), error=text)
                self._retries[names[0]] = retries[names].after_failure(now_s)
                with suppress(ClusterError):
                    if setting is not None:
                        state = self._store.view()
                        others = [n for n in names if not rules.lacks_room_to_upload(state, n)]
                        await self._note(setting, others, error=text)
        finally:
            self._busy.difference_update(job.names)
        return "; ".join(dict.fromkeys(_printable(str(failure)) for failure in failures.values()))

    async def _note(self, setting: Offsite, names: Sequence[str], **outcome: Any) -> None:
        """Store the outcome of an off-site backup for each of the names."""
        url = setting.destination.url
        for name in names:
            await self._store.update(partial(rules.note, url=url, name=name, **outcome))

    # -- for the API -------------------------------------------------------------------------

    def begin_save(self, names: Sequence[str]) -> str:
        """Begin `save_now`, and return the ID of the job."""
        return self._volumes.start((), partial(self.save_now, names))

    async def save_now(self, names: Sequence[str], report: Report = silent) -> None:
        """Back up the groups of these volumes, or without names all of them and the cluster."""
        rules.the_offsite(self._store.view(), writes=True)

        async def save(job: offsite_jobs.Job) -> str:
            what = ", ".join(job.names) or "the cluster's state and images"
            if not self._busy.isdisjoint(job.names):
                report(f"waiting for an earlier backup of {what}")
                if delay := self._turns.backup_delay(job.names[0], is_offsite=True):
                    report(delay)
            while not self._busy.isdisjoint(job.names):  # noqa: ASYNC110
                await asyncio.sleep(_POLL_S)
            self._busy.update(job.names)
            report(f"uploading {what}")
            return await self._attempt(job, report, is_ordered=True)

        runs = by_run(groups_to_save(self._store.view(), names))
        errors = await results_of(save(offsite_jobs.Save(tuple(peers))) for peers in runs)
        if not names:
            errors.append(await save(offsite_jobs.ClusterBackup()))
        if any(errors):
            raise FailedPrecondition("; ".join(dict.fromkeys(filter(None, errors))))

    def begin_delete(self, name: str, wanted: Sequence[str]) -> str:
        """Begin `delete`, and return the ID of the job, which ends if another manager leads."""
        volumes = () if name == CLUSTER else (name,)  # so that no restore of it runs meanwhile
        return self._volumes.start(volumes, partial(self.delete, name, wanted))

    async def delete(self, name: str, wanted: Sequence[str], report: Report) -> None:
        """Delete the snapshots that a user has named, between two backups."""
        if name in self._busy:
            report("waiting for an off-site backup to end")
        while name in self._busy:  # noqa: ASYNC110
            await asyncio.sleep(_POLL_S)
        self._busy.add(name)
        try:
            await self._deletions.delete(name, wanted, report)
        finally:
            self._busy.discard(name)

    # -- saving ------------------------------------------------------------------------------

    async def _save_cluster(self, *, is_ordered: bool) -> None:
        """Save the cluster's state and its images."""
        setting = rules.the_offsite(self._store.view(), writes=True)
        restic = self._repositories.restic(setting.destination, CLUSTER)
        await self._deletions.pause_if_replaced(setting)
        state = self._store.view()
        now = self._clock.now()
        images = self._state_dir.images
        assert state.cluster is not None
        backup = await asyncio.to_thread(encrypt_backup, state, setting.destination.password, now)
        lacking = await self._images.incomplete()
        images.mkdir(mode=0o700, exist_ok=True)
        new = OffsiteSnapshot(at=now, line=setting.line, cluster_id=state.cluster.id)
        files = {STATE_FILE: backup}
        await restic.save(images, new, files, but=("blobs/*.part",), bytes_per_s=self._rate())
        self._saved_places = offsite_jobs.places_of(state)
        await self._note(setting, (CLUSTER,), at=now, error="")
        if lacking:
            raise FailedPrecondition(f"the leader lacks image {lacking[0]}: see `stack image ls`")
        await self._deletions.forget(setting, CLUSTER, setting.line, is_ordered=is_ordered)

    async def _save(self, job: offsite_jobs.Save, report: Report, *, is_ordered: bool) -> Failures:
        """Save groups of volumes as they are at one moment, and forget old snapshots."""

        async def take_turn() -> None:
            await held.enter_async_context(self._turns.uploads.turn(job.names, report))
            if rules.the_offsite(self._store.view()).destination != setting.destination:
                raise Unavailable("the destination has changed meanwhile")

        freezer = self._runs.freezer
        failures = freezer.failures_for(job.groups, set(job.names if is_ordered else ()))
        lines: dict[str, Timestamp] = {}
        async with self._turns.offsite_runs.turn(job.names, report), AsyncExitStack() as held:
            setting = rules.the_offsite(self._store.view(), writes=True)
            for name in job.names:
                with failures.leaving_out(name):
                    await self._repositories.admit_nodes(setting, name)
            state = self._store.view()
            # A volume's lasting mirror (its local snapshot) serves one run at a time. If backups
            # on nodes need it, use a separate one, so that they never wait for the destination.
            unshared = backed_up_names(state)
            due = None
            if not is_ordered:
                due = due_volumes(state, job.groups, rules.last_snapshot_at, self._clock.now())
            routes = []
            for group in job.groups:
                with suppress(ClusterError):  # the freezer says why
                    routes.append(Route(group, source_of_group(state, group, self._clock.now())))
            failures.left_out |= await failures.room.admit(routes)
            async with freezer.frozen(job.groups, failures, take_turn, unshared, due) as run:
                now = self._clock.now()
                for frozen in run:
                    with failures.of(frozen.group):
                        lines |= await self._upload_group(setting, frozen, now, failures)
            for name, error in failures.unfit.items():
                await self._note(setting, (name,), error=error.text, lacks_room=True)
            for group in job.groups:
                with failures.of(group):
                    for name in group.only(lines).names:
                        await self._deletions.forget(
                            setting, name, lines[name], is_ordered=is_ordered
                        )
        return failures

    async def _upload_group(
        self, setting: Offsite, frozen: Frozen, now: Timestamp, failures: Failures
    ) -> dict[str, Timestamp]:
        """Save the frozen volumes of a group, and return the line of each that was saved."""
        # Reports of nodes can push `taken_at` into the future, which would upset retention.
        at = min(frozen.taken_at, now)
        lines = {}
        for name, record in frozen.records.items():
            line = Timestamp(max(setting.line, record.generation))
            step = steps.SaveOffsite(
                volume=name,
                transfer_id=frozen.run_id,
                repository=setting.for_node(name),
                snapshot=OffsiteSnapshot(at=at, line=line, is_dump=record.is_dump),
                bytes_per_s=self._rate(),
            )
            with failures.leaving_out(name):
                await self._repositories.carry_out(frozen.source, step)
                lines[name] = line
        failures.sum_up(frozen.group)
        url = setting.destination.url
        saved = [frozen.records[name] for name in lines]
        await self._store.update(
            lambda tx: offsite_jobs.note_snapshots(tx, url, frozen.group, saved, at)
        )
        return lines

    def _rate(self) -> int:
        """Return the bytes per second that each upload may send."""
        cluster = self._store.view().cluster
        return rate_of(cluster.spec.labels if cluster is not None else {})


def _printable(text: str) -> str:
    return "".join(filter(str.isprintable, text[:_ERROR_CHARACTERS]))
