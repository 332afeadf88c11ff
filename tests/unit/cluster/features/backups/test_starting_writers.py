"""Backups and restores go on for a starting task whose container is left at work."""

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition, Unavailable
from cluster.features.backups.leader.dump_waits import until_read
from cluster.features.backups.rules.groups import BackupSet, group_of, is_about_to_write
from cluster.features.backups.rules.plans import dumping_task
from cluster.features.backups.rules.restore_test_orders import order_for
from cluster.locality.paths import has_run
from cluster.model.tasks.task import FailedCheck, Task
from cluster.model.tasks.task_state import TaskState
from tests.unit.cluster.features.backups.backup_lab import Lab
from tests.unit.cluster.features.backups.stack_lab import stack_service
from tools.support.builders import make_task

CLOSED = {"closed_ports": (80,)}
UNHEALTHY = {"failed_check": FailedCheck(has_data=True), "error": "not healthy yet: no response"}


def start(lab: Lab, **status: Any) -> Task:
    service = stack_service("db", "data", dump=("dump",), restore=("restore",))
    task = make_task("t1", service, node="a", state=TaskState.STARTING)
    task = replace(task, status=replace(task.status, **status))
    lab.store.put(service, task)
    return task


@pytest.mark.parametrize(("status", "waits"), [({}, True), (UNHEALTHY, True), (CLOSED, False)])
async def test_backups_wait_for_a_check_but_not_for_a_port(lab: Lab, status, waits) -> None:
    start(lab, **status)
    state = lab.store.view()
    assert is_about_to_write(state, group_of(state, "data"), "a") == waits


@pytest.mark.parametrize("status", [CLOSED, UNHEALTHY])
async def test_a_container_that_is_left_at_work_has_run_and_is_dumped(lab: Lab, status) -> None:
    def dumper() -> str:
        state = lab.store.view()
        return dumping_task(state, group_of(state, "data"), "data", state.node("a"))

    assert not has_run(start(lab))
    with pytest.raises(Unavailable):
        dumper()
    assert has_run(start(lab, **status))
    assert dumper() == "t1"


async def test_the_wait_for_a_dump_ends_although_its_reader_stays_starting(lab: Lab) -> None:
    home = lab.store.view().node("a")
    async with asyncio.timeout(10):
        start(lab, **CLOSED)
        await until_read(lab.store, "data", home, print)
        start(lab, **UNHEALTHY)
        with pytest.raises(FailedPrecondition, match=r"is restored.*keeps running.*no response"):
            await until_read(lab.store, "data", home, print)


@pytest.mark.parametrize(("variable", "may_recover"), [("DB_HOST=db", False), ("A=b", True)])
async def test_a_restore_test_waits_only_for_a_service_that_needs_no_other(
    lab: Lab, variable: str, may_recover: bool
) -> None:
    web = stack_service("web", "data", variable)
    lab.store.put(web, stack_service("db", "logs"))
    state = lab.store.view()
    order = order_for(
        state, group_of(state, "data"), BackupSet(state.node("b"), 1, ()), web, 1, "t"
    )
    assert order.may_recover == may_recover
