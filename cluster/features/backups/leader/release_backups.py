"""Backs up the data of a revision before a deployment leaves it; runs on the leader.

Volumes with `before_deploy` come first, take as long as they need, and fail the deployment if they
get no backup. Those with the default policy are *optional*: the deployment waits only briefly, and
goes on without them. A *pin* keeps the backups for the revision (`rules.pins`). It is stored within
the backup run of `runs`, so that no later run can come between the backup and its pin.
"""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from cluster.errors import ClusterError, FailedPrecondition, Unavailable
from cluster.features.backups.leader.runs import BackupRuns
from cluster.features.backups.rules import pins, plans
from cluster.features.backups.rules.deployments import NO_BACKUP, ReleaseVolumes
from cluster.features.backups.rules.groups import (
    BackupGroup,
    desired_backups,
    last_backup_at,
    volumes_in,
)
from cluster.features.backups.rules.partial_runs import slow_volumes, stored_text
from cluster.features.volumes.leader.transfers import Report
from cluster.locality.homes import homes_of
from cluster.model.stack import StackRevision
from cluster.model.units import SECOND_NS, Timestamp, after
from cluster.model.volumes.backup_pin import BackupPin, Occasion
from cluster.runtime.clock import Clock
from cluster.runtime.task_group import results_of
from cluster.store.transaction import ClusterStore, Transaction

ATTEMPT_S: Final = 30.0
"""How long one attempt at optional volumes may take. A hotfix waits for two of them."""

_REST_NS: Final = 3600 * SECOND_NS
"""For so long, a volume that has used up both attempts holds up no further deployment."""

_UNFINISHED_NS: Final = 2 * 24 * 3600 * SECOND_NS
"""How long a pin lasts whose leader has not finished its backups; a dump may take a day."""


class _TookTooLong(Unavailable):
    """An attempt was ended at its limit."""


class _Release(NamedTuple):
    """The work for one deployment."""

    revision: StackRevision
    pin: BackupPin
    report: Report
    passed_over: dict[str, ClusterError]  # why optional volumes get no backup, by name


class ReleaseBackups:
    """The backups with which deployments begin."""

    def __init__(self, store: ClusterStore, runs: BackupRuns, clock: Clock) -> None:
        self._store = store
        self._runs = runs
        self._clock = clock
        self._given_up_at: dict[str, Timestamp] = {}  # by volume

    async def back_up(
        self,
        revision: StackRevision,
        volumes: ReleaseVolumes,
        occasion: Occasion,
        pin_id: str,
        report: Report,
    ) -> None:
        """Back up volumes as the data that a revision has run with.

        Raises:
            ClusterError: a required volume has no backup, and so the revision has none.
        """
        now = self._clock.now()
        pin = BackupPin(
            id=pin_id,
            occasion=occasion,
            made_at=now,
            until=after(now, _UNFINISHED_NS),
            stack=revision.stack,
            optional=volumes.optional,
        )
        release = _Release(revision, pin, report, {})
        for group in volumes.groups:
            release.passed_over.update(self._hopeless(group, volumes.optional))
        strict = [one for one in volumes.groups if not set(one.names) <= set(volumes.optional)]
        try:
            await self._back_up_required(release, strict)
        except ClusterError:
            with contextlib.suppress(ClusterError):  # the pin expires anyway
                await self._store.update(lambda tx: pins.drop_pins(tx, [pin_id]))
            raise
        await self._back_up_optional(release, [one for one in volumes.groups if one not in strict])
        await self._store.update(lambda tx: pins.complete_pin(tx, pin_id, revision.id))
        self._report_lack(release)

    def _hopeless(self, group: BackupGroup, optional: Sequence[str]) -> dict[str, ClusterError]:
        """Return the optional volumes of a group that are not worth an attempt, with the reason."""
        state = self._store.view()
        now = self._clock.now()
        found = slow_volumes(state, group, now)
        for name in group.names:
            given_up_at = self._given_up_at.get(name, 0)
            if last_backup_at(state, name) < given_up_at <= now < given_up_at + _REST_NS:
                found[name] = _too_long()
        if set(group.names) <= set(optional):
            try:
                plans.group_to_back_up(state, group.names[0], now)
            except ClusterError as error:
                found = dict.fromkeys(group.names, error)
        return {name: error for name, error in found.items() if name in optional}

    async def _back_up_required(self, release: _Release, groups: Sequence[BackupGroup]) -> None:
        """Back up groups with required volumes, if need be without their optional ones."""
        optional = set(release.pin.optional)
        joining = optional.intersection(volumes_in(groups)).difference(release.passed_over)
        if joining:
            is_first_copy = not all(last_backup_at(self._store.view(), name) for name in joining)
            await self._attempt(release, groups, ATTEMPT_S if is_first_copy else None)
        required = [name for name in volumes_in(groups) if name not in optional]
        if lacking := self._unpinned(release, required):
            without = dict.fromkeys(optional, Unavailable("a deployment could not wait for it"))
            try:
                await self._run(release, lacking, without | release.passed_over)
            except ClusterError:
                if self._unpinned(release, required):
                    raise

    async def _back_up_optional(self, release: _Release, groups: Sequence[BackupGroup]) -> None:
        """Back up groups at one moment, or else apart, so that a large one spoils no other."""
        groups = [one for one in groups if not one.members.keys() <= release.passed_over.keys()]
        if len(groups) <= 1:
            await results_of(self._attempt(release, [one], 2 * ATTEMPT_S) for one in groups)
        else:
            await self._attempt(release, groups, ATTEMPT_S)
            late = _late_volumes(release).intersection(volumes_in(groups))
            for name in late:
                del release.passed_over[name]
            again = (one for one in groups if not late.isdisjoint(one.names))
            await results_of(self._attempt(release, [one], ATTEMPT_S) for one in again)
        self._given_up_at |= dict.fromkeys(_late_volumes(release), self._clock.now())

    async def _attempt(
        self, release: _Release, groups: Sequence[BackupGroup], limit_s: float | None
    ) -> None:
        """Run a backup of groups, and note why their optional volumes have got none."""
        names = [name for name in volumes_in(groups) if name not in release.passed_over]
        failure: ClusterError = Unavailable("no node has taken it")
        try:
            async with asyncio.timeout(limit_s):
                await self._run(release, names, release.passed_over)
        except TimeoutError:
            failure = _TookTooLong(_too_long().text)
        except ClusterError as error:
            failure = error
        homes = homes_of(self._store.view())
        for name in set(self._unpinned(release, names)).intersection(release.pin.optional):
            stored = homes[name].backup_error if name in homes else ""
            is_known = stored and not isinstance(failure, _TookTooLong)
            release.passed_over[name] = FailedPrecondition(stored) if is_known else failure

    async def _run(
        self, release: _Release, names: Sequence[str], left_out: Mapping[str, ClusterError]
    ) -> None:
        """Run a backup. Other volumes join it only if neither they nor all named are optional."""
        is_optional = set(names) <= set(release.pin.optional)
        apart = {
            name
            for name, desired in desired_backups(self._store.view()).items()
            if is_optional or desired.is_default
        }
        pin = partial(self._pin, release, names)
        await self._runs.run_now(names, release.report, pin, left_out=left_out, apart=apart)

    async def _pin(
        self, release: _Release, named: Sequence[str], names: Sequence[str], moment: Timestamp
    ) -> None:
        """Pin the backups of a group if it has a `named` volume."""

        def work(tx: Transaction) -> None:
            # The client may be gone, and another one may have deployed without waiting for this.
            revisions = tx.state.revisions_of(release.revision.stack)
            if revisions and revisions[-1].number > release.revision.number:
                raise Unavailable(f"stack {release.revision.stack} was deployed meanwhile")
            pins.pin_volumes(tx, release.pin, names, moment)

        if not set(named).isdisjoint(names):
            await self._store.update(work)

    def _unpinned(self, release: _Release, names: Sequence[str]) -> list[str]:
        pin = pins.find_pin(self._store.view(), release.pin.id) or release.pin
        return [name for name in names if name not in pin.moments]

    def _report_lack(self, release: _Release) -> None:
        """Report a line for each reason why optional volumes have no backup."""
        by_reason: dict[str, list[str]] = {}
        for name in self._unpinned(release, sorted(release.passed_over)):
            by_reason.setdefault(stored_text(release.passed_over[name]), []).append(name)
        for reason, names in by_reason.items():
            release.report(NO_BACKUP.format(names=", ".join(names), reason=reason))


def _too_long() -> ClusterError:
    return Unavailable(
        "it takes too long; after `stack backup run`, the next one has only the changes to copy"
    )


def _late_volumes(release: _Release) -> set[str]:
    return {name for name, why in release.passed_over.items() if isinstance(why, _TookTooLong)}
