"""The scheduler's work grows evenly with the number of services that have storage."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from cluster.model.container import Mount
from cluster.model.task import Task
from cluster.model.task_state import TaskState
from cluster.scheduler.schedule import PENDING_TASKS, Scheduler
from tests.support.builders import counting_ids, make_cluster, make_state, make_task, seconds
from tests.support.growth import grows_too_fast, seconds_of
from tests.support.storage_cases import bind, host, mounting, volume


@pytest.mark.parametrize("mount", [volume, bind])
def test_placing_services_with_storage_takes_linear_time(mount: Callable[[str], Mount]) -> None:
    def placing(count: int) -> float:
        names = [f"data{number}" for number in range(count)]
        services = [replace(mounting(one, mount(one)), follows_storage=True) for one in names]
        tasks = [make_task(one.id, one, state=TaskState.PENDING) for one in services]
        state = make_state(make_cluster(), host("a", *names), host("b"), *services, *tasks)

        def work() -> None:
            plan = Scheduler().reconcile(state, PENDING_TASKS, seconds(0), counting_ids())
            assert sum(isinstance(one, Task) and bool(one.node_id) for one in plan.update) == count

        return seconds_of(work)

    assert not grows_too_fast(placing, 150, noticeable_s=0)
