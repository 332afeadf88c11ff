"""Runs restore tests of backups, each night or when a user asks; runs on the leader.

Every node with a backup reads all its files. Then one of them starts the service on a clone
(`node.restore_tests`). The result is stored last, so a new leader does
what the last one has not finished. `turns` limits how many run at a time.
"""

import asyncio
import math
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.clock import Clock
from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, FailedPrecondition, Unavailable
from cluster.features.backups import steps
from cluster.features.backups.leader.runs import BackupRuns, watch_command
from cluster.features.backups.leader.turns import silent
from cluster.features.backups.rules.groups import BackupSet, Group, backup_sets
from cluster.features.backups.rules.health import backed_up_group, max_age_ns
from cluster.features.backups.rules.restore_tests import (
    due_restore_tests,
    note_restore_test,
    time_limit_s,
    unreached_data,
)
from cluster.features.volumes.leader.pipes import TRANSFER_TIMEOUT_S
from cluster.features.volumes.leader.transfers import Report
from cluster.features.volumes.paths import next_task
from cluster.locality.places import suits
from cluster.locality.storage import storage_map
from cluster.log import log
from cluster.model.anonymous_volumes import anonymous_mounts
from cluster.model.hooks import has_project_files
from cluster.model.ids import ConfigId, NewId, SecretId
from cluster.model.node import Node
from cluster.model.restore_test import RestoreTestOrder, RestoreTestResult
from cluster.model.service import Service, TaskSpec
from cluster.model.volume import RestoreTest
from cluster.model.volume_mounts import volumes_of_slot
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore
from cluster.task_group import TaskGroup, run_beside
from stack.engine_api.host_paths import normal_path
from stack.engine_api.project_files import FEATURE as FILES

LOOK_EVERY_S: Final = 5.0
_REPORT_S: Final = 1.0
_PART_BYTES: Final = 64 * 1024
_NO_CHECK: Final = "it has no health check: it ran without failing, but may not have read its data"


@dataclass(eq=False, repr=False)
class RestoreTests:
    """Carries out the restore tests while this manager leads."""

    _store: ClusterStore
    _requests: NodeRequests
    _runs: BackupRuns
    _clock: Clock
    _new_id: NewId

    async def run(self) -> None:
        """Run the restore tests that are due, until cancelled."""
        ended_s: dict[str, float] = {}

        async def test(name: str) -> None:
            try:
                async with self._runs.turns.nightly_tests.turn(self._newest(name)[0].names):
                    await self.verify(name, silent)
            except ClusterError as error:
                log.warning("backups are not verified", volume=name, error=error.text)
            ended_s[name] = self._clock.monotonic_s()

        async with TaskGroup() as tasks:
            while True:
                await asyncio.sleep(LOOK_EVERY_S)
                now = self._clock.now()
                now_s = self._clock.monotonic_s()
                for name in due_restore_tests(self._store.view(), ended_s, now, now_s):
                    ended_s[name] = math.inf
                    tasks.create_task(test(name), name="restore test")

    async def verify(self, name: str, report: Report) -> None:
        """Verify the newest backups of a volume and the rest of its group, and store the result.

        Raises:
            FailedPrecondition: the restore test has failed, or there is no backup.
            Unavailable: a node went away, and nothing is known.
        """
        async with self._runs.turns.tests.turn(self._newest(name)[0].names, report):
            began = self._newest(name)
            try:
                test = await self._test(*began, report)
            except Unavailable:  # a run may have replaced the backups just before it began
                await asyncio.sleep(_REPORT_S)
                if _ids((again := self._newest(name))[1]) == _ids(began[1]):
                    raise
                test = await self._test(*again, report)
        if test.error:
            raise FailedPrecondition(f"the restore test of volume {name} failed: {test.error}")
        report(f"verified: {test.summary}")

    def _newest(self, name: str) -> tuple[Group, list[BackupSet]]:
        state = self._store.view()
        group = backed_up_group(state, name)
        sets = [one for one in backup_sets(state, group.names) if one.node.status.state == "ready"]
        if not sets:
            raise FailedPrecondition(f"no node that is ready has a backup of volume {name} yet")
        recent = sets[0].taken_at - max_age_ns(group)  # other nodes keep only older backups
        return group, [one for one in sets if one.taken_at >= recent]

    async def _test(self, group: Group, sets: list[BackupSet], report: Report) -> RestoreTest:
        self._runs.under_test.extend(sets)
        try:
            async with self._runs.turns.reads.turn(group.names, report):
                damage = await self._verify(sets, report)
            test = damage or await self._start(group, sets, report)
            test = replace(test, taken_at=test.taken_at or sets[0].taken_at)
            await self._store.update(partial(note_restore_test, backups=sets[0].backups, test=test))
        finally:
            for one in sets:
                self._runs.under_test.remove(one)
        return test

    async def _verify(self, sets: list[BackupSet], report: Report) -> RestoreTest | None:
        """Return a failure if a file of any backup is damaged."""
        errors = []
        for one in sets:
            there = one.node.shown_name
            report(f"reading all files of the backup on {there}")
            for backup in one.backups:
                step = steps.VerifyChecksums(volume=backup.volume, record=backup)
                if files := await self._requests.ask(
                    one.node, step, str, timeout_s=TRANSFER_TIMEOUT_S
                ):
                    errors.append(f"the backup of {backup.volume} on {there} is damaged: {files}")
        return RestoreTest(error="; ".join(errors)) if errors else None

    async def _start(self, group: Group, sets: list[BackupSet], report: Report) -> RestoreTest:
        """Start each service of a group; the result is that of the one that got least far."""
        if error := unreached_data(self._store.view(), group):
            return RestoreTest(error=error)
        if not all(desired.policy.verify for desired in group.members.values()):
            return RestoreTest(
                reached="checksums", note="no service was started: it has verify: false"
            )
        tests = []
        for service, slot in _slots(self._store.view(), group):
            name = service.spec.name
            spec = service.spec.task_template
            able = (s for s in sets if s.node.accepts_tasks and suits(spec, s.node))
            able = (s for s in able if s.node.supports(FILES) or not has_project_files(spec))
            if (chosen := next(able, None)) is None:  # others must not get its secrets
                note = f"{name} was not started: it may run on no node that has a backup"
                tests.append(RestoreTest(reached="checksums", note=note))
                continue
            there = chosen.node.shown_name
            report(f"starting {name} on a clone of the backup on {there}")
            order = _order(self._store.view(), group, chosen, service, slot, self._new_id())
            watches = (watch_command(self._store, *one) for one in order.restore.items())
            result = await run_beside(self._ask(chosen.node, order, time_limit_s(chosen)), *watches)
            if result.error or result.reached == "nothing":
                return RestoreTest(
                    error=f"{name} on a clone of the backup on {there}: {result.error}"
                )
            note = f"{name}: {_NO_CHECK}" if result.reached == "started" else ""
            if all(backup.is_empty for backup in chosen.backups):
                note = "the backup is empty"
            tests.append(RestoreTest(reached=result.reached, note=note, taken_at=chosen.taken_at))
        return min(tests, key=lambda one: ("checksums", "started", "healthy").index(one.reached))

    async def _ask(self, node: Node, order: RestoreTestOrder, limit_s: float) -> RestoreTestResult:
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
    return {(one.node.id, backup.id) for one in sets for backup in one.backups}


def _slots(state: ClusterState, group: Group) -> Iterator[tuple[Service, int]]:
    """Yield a slot of a service for each volume of a group, none twice."""
    seen = set()
    for name, (_, service) in group.members.items():
        slots = storage_map(state).slots_of(service)
        found = (n for n in slots if any(v.name == name for v in volumes_of_slot(service, n)))
        if (slot := next(found, None)) is None:
            raise Unavailable(f"service {service.spec.name} has changed meanwhile")
        if (service.id, slot) not in seen:
            seen.add((service.id, slot))
            yield service, slot


def _with_anonymous(service: Service, slot: int, spec: TaskSpec) -> TaskSpec:
    """Return a spec that mounts a slot's anonymous volumes by name, so that they get clones."""
    named = {normal_path(one.target): one for one in anonymous_mounts(service, slot)}
    others = (one for one in spec.container.mounts if normal_path(one.target) not in named)
    container = replace(spec.container, mounts=(*others, *named.values()))
    return replace(spec, container_spec=container)


def _order(
    state: ClusterState, group: Group, chosen: BackupSet, service: Service, slot: int, task_id: str
) -> RestoreTestOrder:
    container = service.spec.task_template.container
    secrets = [state.secrets.get(SecretId(one.secret_id)) for one in container.secrets]
    configs = [state.configs.get(ConfigId(one.config_id)) for one in container.configs]
    if not all((*secrets, *configs)):
        raise Unavailable(f"service {service.spec.name} has changed meanwhile")
    mounted = {volume.name for volume in volumes_of_slot(service, slot)}
    task = next_task(service, slot, task_id)
    spec = _with_anonymous(service, slot, task.spec)
    return RestoreTestOrder(
        task=replace(task, spec=spec, anonymous_targets=(), node_id=chosen.node.id),
        generations={one.volume: one.generation for one in chosen.backups if one.volume in mounted},
        taken_at=chosen.taken_at,
        restore={
            name: desired.policy.restore
            for name, desired in group.members.items()
            if name in mounted
        },
        secrets={one.id: one.spec for one in secrets if one},
        configs={one.id: one.spec for one in configs if one},
        auth=service.registry_auth,
    )
