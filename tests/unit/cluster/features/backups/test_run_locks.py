"""A run takes other volumes along only if it need not wait for them, which could deadlock."""

import asyncio

from cluster.features.backups.leader.runs import BackupRuns
from cluster.features.backups.leader.turns import silent
from cluster.runtime.task_group import TaskGroup
from tests.unit.cluster.features.backups.backed_up_site import Site


async def test_a_volume_is_busy_between_two_holders_of_its_lock() -> None:
    site = Site()
    runs = BackupRuns(site.store, None, site.clock, str)

    async def hold() -> None:
        async with runs.suspended(["data"], silent):
            await asyncio.sleep(0)

    async with TaskGroup() as tasks:
        async with runs.suspended(["data"], silent):
            tasks.create_task(hold())
            await asyncio.sleep(0)
        assert runs._busy_volumes() == {"data"}
    assert runs._busy_volumes() == set()
