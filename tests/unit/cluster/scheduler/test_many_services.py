"""The scheduler's work grows evenly with the number of services that have storage."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from cluster.model.services.container import Mount
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.scheduler.schedule import PENDING_TASKS, Scheduler
from cluster.store.change import Updated
from stack.engine_api.well_known import SCRATCH
from tests.support.growth import grows_too_fast, lines_of, seconds_of
from tests.support.storage_cases import bind, host, mounting, shared, volume
from tools.support.builders import counting_ids, make_cluster, make_state, make_task, seconds


@pytest.mark.slow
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


_TOO_MUCH = 10**15


@pytest.mark.slow
@pytest.mark.parametrize(
    "mounts",
    [
        lambda _: [volume("data")],
        lambda _: [volume("cache", role=SCRATCH)],
        lambda number: [volume(f"data{number}"), volume(f"data{number + 1}")],
    ],
    ids=["volume", "scratch", "chain"],
)
def test_a_group_that_fits_no_node_takes_linear_time(mounts: Callable[[int], list[Mount]]) -> None:
    def placing(count: int) -> float:
        made = (mounting(f"s{n}", *mounts(n), memory=_TOO_MUCH) for n in range(count))
        services = [replace(one, follows_storage=True) for one in made]
        tasks = [make_task(one.id, one, state=TaskState.PENDING) for one in services]
        state = make_state(make_cluster(), host("a"), host("b"), *services, *tasks)
        return seconds_of(
            lambda: Scheduler().reconcile(state, PENDING_TASKS, seconds(0), counting_ids())
        )

    assert not grows_too_fast(placing, 80, noticeable_s=0)


def test_replicas_that_wait_for_a_removed_service_take_linear_time() -> None:
    def placing(count: int) -> float:
        old, new = (mounting(name, shared("data"), replicas=count) for name in ("old", "new"))
        tasks = []
        for slot in range(1, count + 1):
            ending = make_task(f"old{slot}", old, slot=slot, node="a")
            tasks.append(replace(ending, desired_state=TaskState.REMOVE))
            tasks.append(make_task(f"new{slot}", new, slot=slot, state=TaskState.PENDING))
        state = make_state(make_cluster(), host("a", "data"), new, *tasks)
        return seconds_of(
            lambda: Scheduler().reconcile(state, PENDING_TASKS, seconds(0), counting_ids())
        )

    assert not grows_too_fast(placing, 100, noticeable_s=0)


@pytest.mark.parametrize("is_recorded", [False, True])
def test_placing_services_on_one_path_takes_linear_work(is_recorded: bool) -> None:
    def placing(count: int) -> int:
        made = (mounting(f"s{number}", bind("/srv/data")) for number in range(count))
        services = [replace(one, follows_storage=True) for one in made]
        tasks = [make_task(one.id, one, state=TaskState.PENDING) for one in services]
        state = make_state(make_cluster(), host("a"), host("b"), *services, *tasks)

        def plan():
            return Scheduler().reconcile(state, PENDING_TASKS, seconds(0), counting_ids())

        if is_recorded:
            state = state.apply([Updated(plan().update[-1])])
            assert len(state.cluster.path_homes) == count
        return lines_of(plan)

    assert placing(160) < 4.2 * placing(40)
