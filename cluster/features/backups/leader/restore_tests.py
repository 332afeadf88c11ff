"""Runs restore tests of backups, each night or when a user asks; runs on the leader.

Every node with a backup reads all its files. Then one of them starts the service on a clone of the
backup (`node.restore_tests`). The result is stored last, so a new leader repeats a test that the
previous one has not finished. `turns` limits how many tests run at a time.

A *group* is the volumes that are backed up at one moment, and a *set* is their backups on one node.
"""

import asyncio
import math
from functools import partial
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, FailedPrecondition, Unavailable
from cluster.features.backups import steps
from cluster.features.backups.leader.freezes import watch_command
from cluster.features.backups.leader.runs import BackupRuns
from cluster.features.backups.leader.turns import silent
from cluster.features.backups.rules.groups import BackupGroup, BackupSet, backup_sets
from cluster.features.backups.rules.health import backed_up_group, gap_in, max_age_ns
from cluster.features.backups.rules.restore_test_orders import (
    first_fitting,
    judge_start,
    order_for,
    tested_slots,
)
from cluster.features.backups.rules.restore_tests import (
    due_restore_tests,
    note_restore_test,
    time_limit_s,
    unreached_data,
)
from cluster.features.volumes.leader.pipes import TRANSFER_TIMEOUT_S
from cluster.features.volumes.leader.transfers import Report
from cluster.model.ids import NewId
from cluster.model.messages.restore_test import RestoreTestOrder, RestoreTestResult
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.volumes.volume import RestoreTest
from cluster.runtime.clock import Clock
from cluster.runtime.computation import compute
from cluster.runtime.log import log
from cluster.runtime.periods import next_period
from cluster.runtime.task_group import TaskGroup, run_beside
from cluster.store.transaction import ClusterStore

LOOK_EVERY_S: Final = 5.0
_REPORT_S: Final = 1.0  # nodes report a change of their backups within this time
_PART_BYTES: Final = 64 * 1024  # an order is sent in parts, as its secrets and configs may be large
_STAGES: Final = ("checksums", "started", "healthy")  # how far a test can get, in this order


class _Subject(NamedTuple):
    """What a test examines: a group, and its recent backups on each node, the newest first."""

    group: BackupGroup
    sets: list[BackupSet]


class RestoreTests:
    """Carries out the restore tests while this manager leads."""

    def __init__(
        self,
        store: ClusterStore,
        requests: NodeRequests,
        runs: BackupRuns,
        clock: Clock,
        new_id: NewId,
    ) -> None:
        self._store = store
        self._requests = requests
        self._runs = runs
        self._clock = clock
        self._new_id = new_id

    async def run(self) -> None:
        """Run the restore tests that are due, until cancelled."""
        ended_s: dict[str, float] = {}  # when each volume's last test ended; infinite while it runs

        async def test(name: str) -> None:
            try:
                async with self._runs.turns.nightly_tests.turn(self._newest(name).group.names):
                    await self.verify(name, silent)
            except ClusterError as error:
                log.warning("backups are not verified", volume=name, error=error.text)
            ended_s[name] = self._clock.monotonic_s()

        async with TaskGroup() as tasks:
            while True:
                await next_period(LOOK_EVERY_S)
                now = self._clock.now()
                now_s = self._clock.monotonic_s()
                find_due = partial(due_restore_tests, self._store.view(), dict(ended_s), now, now_s)
                for name in await compute(find_due):
                    ended_s[name] = math.inf
                    tasks.create_task(test(name), name="restore test")

    async def verify(self, name: str, report: Report) -> None:
        """Verify the newest backups of a volume and the rest of its group, and store the result.

        Raises:
            FailedPrecondition: the restore test has failed, or there is no backup.
            Unavailable: a node went away, and nothing is known.
        """
        async with self._runs.turns.tests.turn(self._newest(name).group.names, report):
            subject = self._newest(name)
            try:
                test = await self._test(subject.group, subject.sets, report)
            except Unavailable:  # a run may have replaced the backups just before it began
                await asyncio.sleep(_REPORT_S)
                newer = self._newest(name)
                if _ids(newer.sets) == _ids(subject.sets):
                    raise
                test = await self._test(newer.group, newer.sets, report)
        if test.error:
            raise FailedPrecondition(f"the restore test of volume {name} failed: {test.error}")
        report(f"verified: {test.summary}")

    def _newest(self, name: str) -> _Subject:
        state = self._store.view()
        group = backed_up_group(state, name)
        every = backup_sets(state, group.names)
        sets = [backups for backups in every if backups.node.status.state == "ready"]
        if not sets:
            raise FailedPrecondition(f"no node that is ready has a backup of volume {name} yet")
        recent = sets[0].taken_at - max_age_ns(group)  # other nodes keep only older backups
        return _Subject(group, [backups for backups in sets if backups.taken_at >= recent])

    async def _test(self, group: BackupGroup, sets: list[BackupSet], report: Report) -> RestoreTest:
        """Verify the checksums, start the services if those are right, and store the result."""
        self._runs.being_read.extend(sets)
        try:
            async with self._runs.turns.reads.turn(group.names, report):
                damage = await self._verify(sets, report)
            test = damage or await self.start_services(group, sets, report)
            test = replace(test, taken_at=test.taken_at or sets[0].taken_at)
            await self._store.update(partial(note_restore_test, backups=sets[0].backups, test=test))
        finally:
            for backups in sets:
                self._runs.being_read.remove(backups)
        return test

    async def _verify(self, sets: list[BackupSet], report: Report) -> RestoreTest | None:
        """Have each node read its backups; return a failed result if a file is damaged."""
        errors = []
        for kept in sets:
            there = kept.node.shown_name
            report(f"reading all files of the backup on {there}")
            for backup in kept.backups:
                step = steps.VerifyChecksums(volume=backup.volume, record=backup)
                files = await self._requests.ask(kept.node, step, str, timeout_s=TRANSFER_TIMEOUT_S)
                if files:
                    errors.append(f"the backup of {backup.volume} on {there} is damaged: {files}")
        return RestoreTest(error="; ".join(errors)) if errors else None

    async def start_services(
        self, group: BackupGroup, sets: list[BackupSet], report: Report
    ) -> RestoreTest:
        """Start each service of a group; the result is that of the one that got least far."""
        if error := unreached_data(self._store.view(), group):
            return RestoreTest(error=error)
        for name in group.names:
            gap = gap_in(self._store.view(), name)
            if gap and not group.is_default:  # the default tests only checksums
                return RestoreTest(error=gap)
        if not all(desired.policy.verify for desired in group.members.values()):
            return RestoreTest(
                reached="checksums", note="no service was started: it has verify: false"
            )
        tests = []
        for service, slot in tested_slots(self._store.view(), group):
            test = await self._start_slot(group, sets, service, slot, report)
            if test.error:
                return test
            tests.append(test)
        return min(tests, key=lambda test: _STAGES.index(test.reached))

    async def _start_slot(
        self, group: BackupGroup, sets: list[BackupSet], service: Service, slot: int, report: Report
    ) -> RestoreTest:
        """Start one slot of a service on a clone of the newest backups whose node may run it."""
        name = service.spec.name
        chosen = first_fitting(sets, service.spec.task_template)
        if chosen is None:  # other nodes must not get its secrets
            note = f"{name} was not started: it may run on no node that has a backup"
            return RestoreTest(reached="checksums", note=note)
        there = chosen.node.shown_name
        async with self._runs.turns.tests_on(chosen.node).turn(group.names, report):
            report(f"starting {name} on a clone of the backup on {there}")
            order = order_for(self._store.view(), group, chosen, service, slot, self._new_id())
            watches = (
                watch_command(self._store, volume, command)
                for volume, command in order.restore.items()
            )
            result = await run_beside(self._ask(chosen.node, order, time_limit_s(chosen)), *watches)
        return judge_start(self._store.view(), service, chosen, result)

    async def _ask(self, node: Node, order: RestoreTestOrder, limit_s: float) -> RestoreTestResult:
        """Send a node the order for a test, and return its result."""
        data = msgspec.msgpack.encode(order)
        step = steps.RunRestoreTest()
        try:
            async with asyncio.timeout(limit_s), self._requests.open(node, step) as request:
                for start in range(0, len(data), _PART_BYTES):
                    await request.send(data[start : start + _PART_BYTES])
                await request.send_end()
                return msgspec.json.decode(await request.result(), type=RestoreTestResult)
        except TimeoutError:  # the node removes the container
            late = f"it did not finish within {limit_s / 60:.0f} minutes"
            return RestoreTestResult(error=f"{late}: check that restore and the health check end")
        except msgspec.DecodeError:
            raise Unavailable(f"node {node.shown_name} gave no result") from None


def _ids(sets: list[BackupSet]) -> set[tuple[str, str]]:
    return {(kept.node.id, backup.id) for kept in sets for backup in kept.backups}
