"""Reports the node's volumes to the leader, which keeps tasks where their data is.

The leader lets a task go on without a volume that was reported as unwritten. So `task_runner`
reports the end of a task only after `report_writes` has returned.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Set
from contextlib import AbstractAsyncContextManager
from typing import Final, Protocol

import msgspec
from msgspec.structs import replace

from cluster.agent.session import Session
from cluster.errors import ClusterError, Unavailable
from cluster.model.tasks.task import Task
from cluster.model.volumes.volume import NodeVolume, VolumeBackup
from cluster.model.volumes.volume_exchange import KEPT_UNTIL_LABEL, TOGETHER_LABEL
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from cluster.rpc import methods
from cluster.rpc.messages import VolumesReport
from cluster.rpc.methods import MAX_DESCRIPTION_BYTES
from cluster.runtime.extension_point import ExtensionPoint
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, wait_at_most
from stack.engine_api.anonymous_volumes import (
    SERVICE_LABEL,
    SLOT_LABEL,
    TARGET_LABEL,
    UNADOPTED_LABEL,
)
from stack.engine_api.host_paths import PATH_LABEL
from stack.engine_api.well_known import NAMESPACE_LABEL, VOLUME_LABEL

CALL_TIMEOUT_S: Final = 10.0
RETRY_S: Final = 1.0
REPORT_EVERY_S: Final = 120.0
"""A report is sent even without changes, as the leader records some volumes' nodes from it.

The workers of a large cluster do not repeat an empty report, as each report costs a round trip
between the managers.
"""

SETTLE_S: Final = 0.2
"""Volumes of one deployment are reported together."""

BUDGETS: Final = (8192, 1024, 0)
"""Limits for the characters of one volume's labels or options, tried until the report fits."""

_NEEDED: Final = frozenset(
    {
        *(NAMESPACE_LABEL, VOLUME_LABEL, ASIDE_LABEL, PATH_LABEL, "device", "type"),
        *(SERVICE_LABEL, SLOT_LABEL, TARGET_LABEL, UNADOPTED_LABEL),
        *(KEPT_UNTIL_LABEL, TOGETHER_LABEL),
    }
)
"""The labels and options by which the managers decide. They are shortened, but never left out."""

_LONGEST_NEEDED: Final = 255  # characters of the value of such a label or option
_LARGEST_BYTES: Final = MAX_DESCRIPTION_BYTES - 4096  # leaves room for the rest of the message


class Volumes(Protocol):
    """The volumes of the node's engine."""

    async def list(self) -> tuple[NodeVolume, ...]:
        """Return the named volumes.

        Raises:
            ClusterError: the engine cannot list them; retry.
        """
        ...

    async def may_have_written(self, task: Task, known: Set[str]) -> bool:
        """Whether a task's volumes may have data now, apart from those with the names `known`."""
        ...

    def changes(self) -> AbstractAsyncContextManager[AsyncIterator[str]]:
        """Iterate over changes: the name of a volume that stackd has removed, "" for any other.

        Raises:
            Unavailable: the engine ended the stream.
        """
        ...


class VolumeReports:
    """What the leader knows of the node's volumes."""

    def __init__(
        self,
        session: Session,
        volumes: Volumes,
    ) -> None:
        """Report `volumes` through `session`, and what a feature returns as `list_backups`."""
        self.list_backups = ExtensionPoint[Callable[[], Awaitable[tuple[VolumeBackup, ...]]]](
            _no_backups
        )
        self.error = ""  # why the last report has failed
        self._session = session
        self._volumes = volumes
        self._session_id = ""
        self._removed: set[str] = set()
        self._written: frozenset[str] = frozenset()  # in the last report that the leader has taken
        self._waiting: set[asyncio.Event] = set()  # for a report that has not been begun, or taken
        self._is_due = asyncio.Event()

    def follow(self, session_id: str) -> None:
        """Report to a new leader at once, whose state may be older than the last report."""
        if session_id != self._session_id:
            self._session_id = session_id
            self._is_due.set()

    def report_soon(self) -> None:
        """Report, as the backups or the files in a volume have changed."""
        self._is_due.set()

    async def report_writes(self, task: Task) -> None:
        """Return once the leader knows which volumes of a task that has ended are written.

        This waits only if the task has made a first write, and then until a report succeeds.
        """
        if not await self._volumes.may_have_written(task, self._written):
            return
        is_reported = asyncio.Event()
        self._waiting.add(is_reported)
        self._is_due.set()
        try:
            await is_reported.wait()
        finally:
            self._waiting.discard(is_reported)

    async def run(self) -> None:
        """Report until cancelled."""
        async with TaskGroup() as group:
            group.create_task(self._watch())
            group.create_task(self._report())

    async def _watch(self) -> None:
        """Notice changes of the engine's volumes."""
        while True:
            with contextlib.suppress(ClusterError):
                async with self._volumes.changes() as changes:
                    self._is_due.set()  # for what has changed before
                    async for removed in changes:
                        if removed:
                            self._removed.add(removed)
                        self._is_due.set()
            await asyncio.sleep(RETRY_S)

    async def _report(self) -> None:
        sent = None
        while True:
            await wait_at_most(REPORT_EVERY_S, self._is_due.wait())
            await asyncio.sleep(SETTLE_S)
            may_skip = self._session.spread_s > 0 and not self._is_due.is_set()
            self._is_due.clear()
            if not self._session.is_open:
                continue  # `follow` reports to the next leader
            removed = tuple(sorted(self._removed))
            waiting = tuple(self._waiting)
            try:
                volumes = await self._volumes.list()
                backups = await self.list_backups.value()
                request = VolumesReport(volumes=volumes, removed=removed, backups=backups)
                is_still_empty = request == VolumesReport() and request == sent
                if may_skip and is_still_empty:
                    continue
                await self._session.call(
                    methods.REPORT_VOLUMES, within_limit(request), timeout_s=CALL_TIMEOUT_S
                )
            except ClusterError as error:
                self._is_due.set()
                self._note_failure(error)
                await asyncio.sleep(RETRY_S)
            else:
                self.error = ""
                sent = request
                self._removed.difference_update(removed)
                self._written = frozenset(one.name for one in volumes if one.content == "written")
                for is_reported in waiting:
                    is_reported.set()

    def _note_failure(self, error: ClusterError) -> None:
        """Remember why a report has failed, and log each new reason."""
        if str(error) == self.error:
            return
        self.error = str(error)
        if not isinstance(error, Unavailable):  # the session logs lost managers
            log.warning("cannot report the volumes", error=self.error)


def within_limit(report: VolumesReport) -> VolumesReport:
    """Return the report with every volume and backup, and as many of their labels as fit.

    A stack's author chooses the labels and options of its volumes. These must not keep the managers
    from learning about the volumes of other stacks, so what is too long is left out.
    """
    for budget in BUDGETS:
        volumes = (
            replace(one, labels=_within(one.labels, budget), options=_within(one.options, budget))
            for one in report.volumes
        )
        backups = (replace(one, labels=_within(one.labels, budget)) for one in report.backups)
        report = replace(report, volumes=tuple(volumes), backups=tuple(backups))
        if len(msgspec.msgpack.encode(report)) <= _LARGEST_BYTES:
            break
    return report


def _within(entries: Mapping[str, str], budget: int) -> Mapping[str, str]:
    """Shorten labels or options to `budget` characters: keep the needed, then the shortest."""
    if sum(len(name) + len(value) for name, value in entries.items()) <= budget:
        return entries
    kept = {name: value[:_LONGEST_NEEDED] for name, value in entries.items() if name in _NEEDED}
    for name in sorted(entries.keys() - _NEEDED, key=lambda n: (len(n) + len(entries[n]), n)):
        budget -= len(name) + len(entries[name])
        if budget < 0:
            break
        kept[name] = entries[name]
    return kept


async def _no_backups() -> tuple[VolumeBackup, ...]:
    return ()
