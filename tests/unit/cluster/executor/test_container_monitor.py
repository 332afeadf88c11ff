import asyncio
from collections.abc import Callable

import pytest

from cluster.engine.errors import EngineFailure
from cluster.executor.container_monitor import STABLE_AFTER_S
from cluster.executor.observed_container import inspected_container
from cluster.model.tasks.observed_container import ObservedContainer
from tests.support.virtual_time import in_virtual_time, run_virtual
from tests.unit.cluster.executor.monitor_bench import Bench, T, at_work


@pytest.fixture
def bench() -> Bench:
    return Bench()


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(60):
        while not condition():
            await asyncio.sleep(0.001)


async def test_existing_containers_are_found_at_the_start(bench: Bench) -> None:
    bench.engine.put(Pid=5)
    async with at_work(bench):
        assert (bench.view.phase, bench.view.pid) == ("running", 5)


async def test_health_and_exit_are_taken_from_events_without_a_call(bench: Bench) -> None:
    bench.engine.put(Health={"Status": "starting"})
    async with at_work(bench):
        asked = dict(bench.engine.inspections)
        await bench.engine.event("health_status: healthy")
        assert bench.view.health == "healthy"
        await bench.engine.event("oom")
        await bench.engine.event("die", exitCode="137")
        assert (bench.view.exit_code, bench.view.cause) == (137, "out of memory")
        await bench.engine.event("destroy")
        assert (bench.view.phase, bench.view.exit_code) == ("removed", 137)
        assert bench.engine.inspections == asked


async def test_events_of_a_former_container_of_the_task_are_ignored(bench: Bench) -> None:
    bench.engine.put()
    async with at_work(bench):
        await bench.engine.event("die", container_id="older", exitCode="1")
        assert bench.view.phase == "running"


async def test_an_exit_during_an_inspection_is_kept(bench: Bench) -> None:
    async with at_work(bench):
        bench.monitor.record_created(T, "c1")
        bench.engine.put()
        bench.engine.gate = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            group.create_task(bench.monitor.refresh(T, "c1"))
            await asyncio.sleep(0)
            await bench.engine.event("die", exitCode="3")
            bench.engine.gate.set()
        assert (bench.view.phase, bench.view.exit_code) == ("ended", 3)


@in_virtual_time
async def test_an_exit_during_the_first_inspection_is_not_missed(bench: Bench) -> None:
    async with at_work(bench):
        bench.engine.put()
        bench.engine.gate = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            group.create_task(bench.monitor.refresh(T, "c1"))
            await asyncio.sleep(0)
            bench.engine.put("exited", ExitCode=3)
            await bench.engine.event("die", exitCode="3")
            bench.engine.gate.set()
        assert (bench.view.phase, bench.view.exit_code) == ("ended", 3)


async def test_a_health_change_during_an_inspection_is_kept(bench: Bench) -> None:
    async with at_work(bench):
        bench.monitor.record_created(T, "c1")
        bench.engine.put(Pid=9, Health={"Status": "starting"})
        bench.engine.gate = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            group.create_task(bench.monitor.refresh(T, "c1"))
            await asyncio.sleep(0)
            await bench.engine.event("health_status: healthy")
            bench.engine.gate.set()
        assert (bench.view.phase, bench.view.pid, bench.view.health) == ("running", 9, "healthy")


async def test_an_inspection_does_not_restore_a_container_removed_meanwhile(bench: Bench) -> None:
    bench.engine.put()
    async with at_work(bench):
        bench.engine.gate = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            group.create_task(bench.monitor.refresh(T, "c1"))
            await asyncio.sleep(0)
            del bench.engine.containers["c1"]
            bench.monitor.record_removed(T)
            bench.monitor.forget(T)
            bench.engine.gate.set()
        assert bench.monitor.container(T) is None


async def test_a_task_with_another_listener_is_not_forgotten(bench: Bench) -> None:
    async with at_work(bench):
        bench.monitor.record_created(T, "c1")
        before = bench.changes
        bench.monitor.forget(T, lambda: None)
        await bench.engine.event("die", exitCode="0")
        assert bench.changes == before + 1


@in_virtual_time
async def test_the_last_state_is_kept_while_the_engine_is_away(bench: Bench) -> None:
    bench.engine.put()
    async with at_work(bench):
        before = bench.changes
        bench.engine.go_away()
        await asyncio.sleep(0.15)
        assert bench.view.phase == "running"
        assert bench.changes == before
        bench.engine.put("exited", ExitCode=255)
        bench.engine.come_back()
        await until(lambda: bench.view.phase == "ended")
        assert bench.view.exit_code == 255
        assert bench.view.is_stopped


@in_virtual_time
async def test_a_program_that_exits_with_255_is_not_taken_for_a_restart(bench: Bench) -> None:
    bench.engine.put()
    async with at_work(bench):
        bench.engine.put("exited", ExitCode=255)
        await bench.engine.event("die", exitCode="255")
        assert (bench.view.exit_code, bench.view.is_stopped) == (255, False)


@in_virtual_time
async def test_a_container_that_disappeared_while_the_engine_was_away_is_removed(
    bench: Bench,
) -> None:
    bench.engine.put()
    async with at_work(bench):
        bench.engine.go_away()
        await asyncio.sleep(0.01)
        del bench.engine.containers["c1"]
        bench.engine.come_back()
        await until(lambda: bench.view.phase == "removed")
        assert bench.view.exit_code is None
        assert bench.monitor.task_ids == ()


async def test_a_created_container_is_known_from_its_event(bench: Bench) -> None:
    async with at_work(bench):
        await bench.engine.event("create")
        assert bench.view == ObservedContainer(container_id="c1", phase="created")


@in_virtual_time
async def test_a_failed_listing_is_repeated(bench: Bench) -> None:
    bench.engine.put(Pid=5)
    bench.engine.list_errors = [EngineFailure("layer does not exist")]
    async with at_work(bench):
        assert (bench.view.phase, bench.view.pid) == ("running", 5)


@in_virtual_time
async def test_a_container_that_cannot_be_inspected_is_inspected_again(
    bench: Bench,
) -> None:
    bench.engine.put(Pid=5)
    bench.engine.inspect_errors = [EngineFailure("no such layer")]
    async with at_work(bench):
        assert bench.view.phase == "running"
        await until(lambda: bench.view.pid == 5)


async def test_an_ended_container_that_a_user_starts_is_running_again(bench: Bench) -> None:
    bench.engine.put("exited", ExitCode=1)
    async with at_work(bench):
        assert bench.view.phase == "ended"
        bench.engine.put(Pid=7)
        await bench.engine.event("start")
        await until(lambda: bench.view.phase == "running")
        assert bench.view.pid == 7


@in_virtual_time
async def test_a_failed_inspection_of_a_started_container_is_repeated(bench: Bench) -> None:
    bench.engine.put("exited", ExitCode=1)
    async with at_work(bench):
        bench.engine.put(Pid=7)
        bench.engine.inspect_errors = [EngineFailure("try later")]
        await bench.engine.event("start")
        await until(lambda: bench.view.phase == "running")


@in_virtual_time
async def test_our_own_start_is_inspected_once(bench: Bench) -> None:
    async with at_work(bench):
        bench.monitor.record_created(T, "c1")
        bench.engine.put()
        await bench.engine.event("start")
        await bench.monitor.refresh(T, "c1")
        await asyncio.sleep(0.25)
        assert bench.engine.inspections == {"c1": 1}


async def test_the_wait_for_an_outage_ends_when_the_event_stream_breaks(
    bench: Bench,
) -> None:
    async with at_work(bench), asyncio.TaskGroup() as group:
        waiting = group.create_task(bench.monitor.wait_unreachable())
        await asyncio.sleep(0)
        assert not waiting.done()
        bench.engine.go_away()
        await until(waiting.done)


def test_reopening_a_stream_that_ends_at_once_backs_off() -> None:
    async def openings_in_a_minute() -> int:
        bench = Bench()
        async with at_work(bench):
            await asyncio.sleep(STABLE_AFTER_S)
            bench.engine.break_every_stream()
            await asyncio.sleep(60)
            return bench.engine.openings

    assert run_virtual(openings_in_a_minute()) < 15


@pytest.mark.parametrize(
    ("streak", "codes", "health"),
    [(0, [0], "healthy"), (1, [0, 1], "healthy"), (0, [], "starting"), (3, [0, 1], "unhealthy")],
)
def test_a_pause_alone_makes_no_container_unhealthy(streak, codes, health) -> None:
    log = [{"ExitCode": code} for code in codes]
    state = {"Status": "running", "Health": {"Status": "unhealthy", "FailingStreak": streak}}
    state["Health"]["Log"] = log
    assert inspected_container({"Id": "1", "State": state}).health == health


@pytest.mark.parametrize("how", ["by itself", "signal", "unwatched"])
def test_only_an_end_that_was_watched_without_a_signal_is_the_containers_own(how: str) -> None:
    async def end() -> ObservedContainer:
        bench = Bench()
        bench.engine.put()
        async with at_work(bench):
            if how == "signal":
                await bench.engine.event("kill", signal="15")
            bench.engine.put("exited", ExitCode=0)
            if how != "unwatched":
                await bench.engine.event("die", exitCode="0")
            bench.engine.go_away()
            await bench.monitor.wait_unreachable()
            bench.engine.come_back()
            await bench.monitor.wait_synced()
            await bench.monitor.refresh(T, "c1")
            return bench.view

    ended = run_virtual(end())
    assert (ended.exit_code, ended.is_stopped) == (0, how != "by itself")
