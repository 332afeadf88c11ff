"""Runs restore tests of off-site snapshots, each week or when a user asks; runs on the leader.

A node downloads the newest snapshots of a *group*, the volumes that tasks need together. restic
checks all that it reads. `restore_tests` then starts the services there, as on any other backup.
"""

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Final

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.errors import ClusterError, DiskFull, FailedPrecondition, NotFound, Unauthenticated
from cluster.features.backups import steps
from cluster.features.backups.leader.repositories import Repositories
from cluster.features.backups.leader.restore_tests import RestoreTests
from cluster.features.backups.leader.turns import Turns, silent
from cluster.features.backups.room_steps import CheckRoom, HoldRoom, PlannedCopy
from cluster.features.backups.rules import offsite, restore_tests
from cluster.features.backups.rules.groups import BackupGroup
from cluster.features.backups.rules.health import groups_to_save
from cluster.features.backups.rules.restore_test_orders import fetched_set
from cluster.features.volumes.leader.pipes import NODE_TIMEOUT_S
from cluster.features.volumes.leader.transfers import Report
from cluster.features.volumes.steps import Measure
from cluster.model.ids import NewId
from cluster.model.nodes.node import Node
from cluster.model.units import SECOND_NS
from cluster.model.volumes.default_room import Footprint
from cluster.model.volumes.offsite import SNAPSHOT_ID_CHARACTERS
from cluster.model.volumes.volume import Measures, RestoreTest
from cluster.runtime.clock import Clock
from cluster.runtime.computation import compute
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup
from cluster.store.transaction import ClusterStore
from stack.engine_api.wording import format_size

LOOK_EVERY_S: Final = 60.0
_COPIES_IN_TEST: Final = 2  # the download, and the clone that the container gets


class OffsiteTests:
    """Carries out the restore tests of snapshots while this manager leads."""

    def __init__(
        self,
        store: ClusterStore,
        requests: NodeRequests,
        repositories: Repositories,
        tests: RestoreTests,
        turns: Turns,
        clock: Clock,
        new_id: NewId,
    ) -> None:
        self._store = store
        self._requests = requests
        self._repositories = repositories
        self._tests = tests
        self._turns = turns
        self._clock = clock
        self._new_id = new_id

    async def run(self) -> None:
        """Run the tests that are due, until cancelled."""
        begun: set[str] = set()

        async def test(name: str) -> None:
            with log.warning_on(ClusterError, event="a snapshot is not verified", volume=name):
                async with self._turns.nightly_tests.turn((name,)):
                    await self.verify(name, silent)
            await asyncio.sleep(restore_tests.LEAST_PAUSE_NS / SECOND_NS)  # it may have no result
            begun.remove(name)

        async with TaskGroup() as tasks:
            while True:
                await asyncio.sleep(LOOK_EVERY_S)
                state = self._store.view()
                if offsite.offsite_of(state) is None:
                    continue
                due = await compute(
                    partial(restore_tests.due_offsite_tests, state, self._clock.now())
                )
                for name in sorted(set(due) - begun):
                    begun.add(name)
                    tasks.create_task(test(name), name="off-site restore test")

    async def verify(self, name: str, report: Report) -> None:
        """Verify the newest snapshots of a volume and the rest of its group, and store the result.

        Raises:
            ClusterError: the test has failed, or could not take place.
        """
        url = offsite.the_offsite(self._store.view()).destination.url
        [group] = groups_to_save(self._store.view(), [name])
        async with self._turns.tests.turn(group.names, report):
            node = await self._node_for(group)
            test = await self._test(group, node, report)
        await self._store.update(lambda tx: restore_tests.note_offsite_test(tx, url, group, test))
        if test.error:
            raise FailedPrecondition(f"the restore test of volume {name} failed: {test.error}")
        report(f"verified: {test.summary}")

    async def _node_for(self, group: BackupGroup) -> Node:
        """Return a node that may have the data and has room, if possible not the data's own."""
        state = self._store.view()
        needed_bytes = _COPIES_IN_TEST * sum(
            offsite.saved_of(state, name).size_bytes for name in group.names
        )
        for node in restore_tests.nodes_for_offsite_test(state, group):
            if await self._has_room(node, group, needed_bytes):
                return node
        raise FailedPrecondition(
            f"the test needs {format_size(needed_bytes)} on an active node that meets the"
            " service's constraints, and there is none"
        )

    async def _has_room(self, node: Node, group: BackupGroup, needed_bytes: int) -> bool:
        if not group.is_default:
            step = Measure(volumes=(), needed_bytes=needed_bytes)
            found = await self._requests.ask(node, step, Measures, timeout_s=NODE_TIMEOUT_S)
            return found.room_bytes >= needed_bytes
        check = CheckRoom(copy=self._download(group.names[0], group.names))
        try:
            await self._requests.ask(node, check, Footprint, timeout_s=NODE_TIMEOUT_S)
        except DiskFull:
            return False
        return True

    def _download(self, name: str, together: Sequence[str]) -> PlannedCopy:
        """Return the copy that the snapshots of default volumes make; no service starts on it."""
        size_bytes = sum(offsite.saved_of(self._store.view(), one).size_bytes for one in together)
        return PlannedCopy(volume=name, kind="test", size=Footprint(size_bytes=size_bytes))

    async def _test(self, group: BackupGroup, node: Node, report: Report) -> RestoreTest:
        try:
            try:
                return await self._fetch_and_start(group, node, report)
            except FailedPrecondition:  # a backup may have pruned the repository meanwhile
                return await self._fetch_and_start(group, node, report)
        except DiskFull:  # that says nothing about the snapshot
            raise
        except (FailedPrecondition, NotFound, Unauthenticated) as error:
            return RestoreTest(error=error.text)

    async def _fetch_and_start(self, group: BackupGroup, node: Node, report: Report) -> RestoreTest:
        chosen = await self._repositories.choose(group.names, "")
        transfer_id = self._new_id()
        expect = steps.ExpectBackups(volumes=group.names, transfer_id=transfer_id)
        async with self._requests.begun(node, expect):
            for name, snapshot in chosen.items():
                short_id = snapshot.id[:SNAPSHOT_ID_CHARACTERS]
                report(f"fetching snapshot {short_id} of {name} to {node.shown_name}")
                repository = await self._repositories.for_node(name)
                step = steps.FetchForTest(
                    volume=name, transfer_id=transfer_id, repository=repository, snapshot=snapshot
                )
                async with AsyncExitStack() as held:
                    if group.members[name].is_default:
                        hold = HoldRoom(copy=self._download(name, [name]), transfer_id=transfer_id)
                        await held.enter_async_context(self._requests.begun(node, hold))
                    await self._repositories.carry_out(node, step)
            fetched = fetched_set(self._store.view(), node, chosen, transfer_id)
            test = await self._tests.start_services(group, [fetched], report)
        return replace(test, taken_at=fetched.taken_at)
