import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.errors import ClusterError, NotFound, Unavailable
from cluster.model.ids import NodeId, TaskId
from cluster.model.services.container import ContainerSpec, Mount
from cluster.model.services.service import TaskSpec
from cluster.model.tasks.task import OneOff, StopTimeout
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS
from cluster.rpc.messages import ManagerAddress
from tests.support.captured_logs import captured_logs
from tests.support.fake_executor import FakeContainer, FakeExecutor
from tests.unit.cluster.agent.running_worker import ONE, at_work, until
from tests.unit.cluster.agent.tasks import a_task
from tools.support.local_states import local_state

S = TaskState
TIMEOUT_S = 60.0  # with containers that end at once


async def test_a_task_runs(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.assign(a_task("one"))
        await bench.until_state(S.RUNNING)
        status = bench.worker.reporter.newest[ONE]
        assert status.message == "started"
        assert status.container is not None
        assert status.container.container_id == "container1"
        assert status.container.pid == 42


async def test_a_task_desired_ready_holds_until_it_is_desired_running(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.assign(a_task("one", S.READY))
        await bench.until_state(S.READY)
        assert ("start", ONE) not in bench.executor.calls
        bench.change(a_task("one", S.RUNNING))
        await bench.until_state(S.RUNNING)


async def test_a_task_that_cannot_be_prepared_is_rejected(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.prepare_errors[ONE] = NotFound("No such image: app:1")
        bench.assign(a_task("one"))
        await bench.until_state(S.REJECTED)
        assert bench.error() == "No such image: app:1"
        assert bench.worker.reporter.newest[ONE].message == "preparing"


async def test_a_task_that_cannot_be_started_fails(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.start_errors[ONE] = ClusterError("exec: no such file")
        bench.assign(a_task("one"))
        await bench.until_state(S.FAILED)
        assert bench.error() == "starting container failed: exec: no such file"


async def test_a_container_that_ends_completes_or_fails_its_task(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.assign(a_task("one"), a_task("two"))
        await bench.until_state(S.RUNNING)
        await bench.until_state(S.RUNNING, TaskId("two"))
        bench.executor.end(ONE, 0)
        bench.executor.end(TaskId("two"), 3)
        await bench.until_state(S.COMPLETE)
        await bench.until_state(S.FAILED, TaskId("two"))
        assert bench.error(TaskId("two")) == "task: non-zero exit (3)"


async def test_preparing_is_retried_while_the_engine_is_busy(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.prepare_errors[ONE] = Unavailable("busy")
        bench.assign(a_task("one"))
        await until(lambda: bench.executor.calls.count(("prepare", ONE)) >= 3)
        assert bench.state() is S.PREPARING
        assert bench.error() == "busy"
        del bench.executor.prepare_errors[ONE]
        await bench.until_state(S.RUNNING)
        assert not bench.error()


async def test_an_absent_engine_fails_no_task(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.assign(a_task("one"))
        await bench.until_state(S.RUNNING)
        bench.executor.is_away = True
        bench.change(a_task("one", S.SHUTDOWN))
        await asyncio.sleep(0.05)
        assert bench.state() is S.RUNNING
        bench.executor.is_away = False
        await bench.until_state(S.SHUTDOWN)


async def test_a_container_is_running_only_once_it_is_healthy(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.health_after_start = "starting"
        bench.assign(a_task("one"))
        await bench.until_state(S.STARTING)
        await until(lambda: ("start", ONE) in bench.executor.calls)
        bench.executor.change(ONE, health="healthy")
        await bench.until_state(S.RUNNING)
        bench.executor.is_away = True  # so that it cannot be stopped yet
        bench.executor.change(ONE, health="unhealthy")
        await until(lambda: bench.worker.reporter.newest[ONE].is_unhealthy)
        assert bench.state() is S.RUNNING
        bench.executor.is_away = False
        await bench.until_state(S.FAILED)
        assert bench.error() == (
            "task: non-zero exit (137): dockerexec: unhealthy container: "
            "(the check is the image's HEALTHCHECK: healthcheck.disable turns it off)"
        )
        assert ("shutdown", ONE) in bench.executor.calls


async def test_the_output_of_a_failed_check_is_in_the_error_but_not_in_the_log(
    tmp_path: Path,
) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.health_after_start = "unhealthy"
        bench.executor.check_output = "no reply for hush"
        with captured_logs() as events:
            bench.assign(a_task("one"))
            await bench.until_state(S.FAILED)
        assert "unhealthy container: no reply for hush (" in bench.error()
        assert "if the start is only slow, raise healthcheck.start_period" in bench.error()
        assert "unhealthy container" in str(events)
        assert "hush" not in str(events)


@pytest.mark.parametrize(("limit_s", "has_start_period"), [(1, False), (3600, True)])
async def test_a_container_with_a_volume_is_stopped_when_its_time_to_start_is_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit_s: int, has_start_period: bool
) -> None:
    monkeypatch.setattr("cluster.agent.first_start.FIRST_START_S", limit_s)
    async with at_work(tmp_path) as bench:
        bench.executor.health_after_start = "starting"
        bench.assign(a_task("one"))
        await until(lambda: ("start", ONE) in bench.executor.calls)
        bench.executor.change(
            ONE, health="unhealthy", has_volume=True, has_start_period=has_start_period
        )
        await bench.until_state(S.FAILED)


@pytest.mark.parametrize("is_confirmed", [False, True])
async def test_a_failure_says_whether_the_engine_had_confirmed_the_early_check(
    tmp_path: Path, is_confirmed: bool
) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.health_after_start, bench.executor.passes_early = "starting", True
        bench.assign(a_task("one"))
        await bench.until_state(S.RUNNING)
        if is_confirmed:  # with a volume it has as much time as without the early check
            bench.executor.change(ONE, health="unhealthy", has_volume=True)
            await asyncio.sleep(0.01)
            bench.executor.change(ONE, health="healthy")
            await until(lambda: not bench.worker.reporter.newest[ONE].is_unconfirmed)
        bench.executor.change(ONE, health="unhealthy")
        await bench.until_state(S.FAILED)
        status = bench.worker.reporter.newest[ONE]
        assert (not status.is_unconfirmed, status.head_start_ns > 0) == (is_confirmed,) * 2


async def test_shutdown_keeps_the_container_and_remove_deletes_it(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.assign(a_task("one"))
        await bench.until_state(S.RUNNING)
        bench.change(a_task("one", S.SHUTDOWN))
        await bench.until_state(S.SHUTDOWN)
        assert bench.executor.containers[ONE].phase == "ended"
        bench.change(a_task("one", S.REMOVE))
        await until(lambda: ONE not in bench.executor.containers)


async def test_a_removed_task_is_reported_after_its_container_is_gone(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.assign(a_task("one"))
        await bench.until_state(S.RUNNING)
        bench.change(a_task("one", S.REMOVE))
        await bench.until_state(S.SHUTDOWN)
        assert ONE not in bench.executor.containers


async def test_a_shutdown_cancels_the_pull(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.pulls[ONE] = asyncio.Event()
        bench.assign(a_task("one"))
        await bench.until_state(S.PREPARING)
        bench.change(a_task("one", S.SHUTDOWN))
        await bench.until_state(S.SHUTDOWN)


async def test_a_task_that_leaves_the_set_is_stopped_and_removed(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.assign(a_task("one"))
        await bench.until_state(S.RUNNING)
        bench.assign()
        await until(lambda: ONE not in bench.executor.containers)
        assert bench.executor.calls[-2:] == [("shutdown", ONE), ("remove", ONE)]
        assert bench.state() is None


async def test_a_task_that_comes_back_while_it_is_removed_runs_again(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.assign(a_task("one"))
        await bench.until_state(S.RUNNING)
        bench.assign()
        bench.assign(a_task("one"))
        await bench.until_state(S.RUNNING)
        assert bench.executor.containers[ONE].container_id == "container2"


async def test_a_killed_agent_adopts_its_containers_without_a_manager(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.assign(a_task("one"))
        await bench.until_state(S.RUNNING)
        executor = bench.executor
    executor.calls.clear()
    async with at_work(tmp_path, executor) as bench:
        await bench.until_state(S.RUNNING)
        await asyncio.sleep(0.02)
        assert executor.calls == []
        executor.end(ONE, 1)
        await bench.until_state(S.FAILED)


async def test_a_task_that_ended_while_the_agent_was_down_is_reported(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.assign(a_task("one"))
        await bench.until_state(S.RUNNING)
        executor = bench.executor
    executor.end(ONE, 2)
    async with at_work(tmp_path, executor) as bench:
        await bench.until_state(S.FAILED)
        assert bench.error() == "task: non-zero exit (2)"


async def test_unknown_containers_are_removed_only_after_the_full_set_arrived(
    tmp_path: Path,
) -> None:
    executor = FakeExecutor()
    stray = TaskId("stray")
    executor.containers[stray] = FakeContainer("old", "running")
    async with at_work(tmp_path, executor) as bench:
        bench.change(a_task("one"))
        await bench.until_state(S.RUNNING)
        assert stray in executor.containers
        bench.assign(a_task("one"))
        await until(lambda: stray not in executor.containers)
        assert ONE in executor.containers


async def test_a_state_set_by_the_manager_is_not_overwritten(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.assign(a_task("one"))
        await bench.until_state(S.RUNNING)
        bench.change(a_task("one", S.SHUTDOWN, S.ORPHANED))
        await until(lambda: bench.executor.containers[ONE].phase == "ended")
        await asyncio.sleep(0.02)
        assert bench.state() is S.RUNNING  # nothing was reported over it


async def test_the_state_of_a_removed_task_is_forgotten(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.prepare_errors[ONE] = NotFound("No such image: app:1")
        bench.assign(a_task("one"))
        await bench.until_state(S.REJECTED)
        bench.assign()
        await until(lambda: not bench.executor.listeners)
        assert bench.worker.reporter.newest == {}


async def test_a_bug_in_one_task_does_not_affect_others(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.prepare_errors[ONE] = RuntimeError("bug")  # type: ignore[assignment]
        bench.assign(a_task("one"), a_task("two"))
        await bench.until_state(S.RUNNING, TaskId("two"))
        await bench.until_state(S.FAILED)
        await bench.worker.drop_all(TIMEOUT_S)
        assert bench.executor.containers == {}


async def test_the_container_of_a_task_whose_runner_crashed_is_stopped(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.assign(a_task("one"))
        await bench.until_state(S.RUNNING)
        view = bench.executor.containers[ONE]
        bench.executor.change(ONE, health="no such word")  # the runner's table has no row for it
        await bench.until_state(S.FAILED)
        await until(lambda: bench.executor.containers[ONE].phase == "ended")
        assert bench.executor.containers[ONE].container_id == view.container_id


async def test_leaving_the_cluster_removes_all_containers(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.assign(a_task("one"), a_task("two"))
        await bench.until_state(S.RUNNING)
        await bench.worker.drop_all(TIMEOUT_S)
        assert bench.executor.containers == {}


async def test_leaving_the_cluster_removes_containers_that_do_not_stop(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.obstinate = {ONE}
        bench.assign(a_task("one"), a_task("two"))
        await bench.until_state(S.RUNNING)
        await bench.worker.drop_all(0.05)
        assert bench.executor.containers == {}


async def test_addresses_of_managers_are_saved(tmp_path: Path) -> None:
    managers = (ManagerAddress(node_id=NodeId("m"), addr="10.0.0.1:2377"),)
    async with at_work(tmp_path) as bench:
        bench.worker.update_managers(managers)
    assert local_state(tmp_path).load().managers == managers


async def test_a_restarted_worker_names_only_the_tasks_that_are_still_at_work(
    tmp_path: Path,
) -> None:
    executor = FakeExecutor()
    job = replace(a_task("job", S.COMPLETE), mode="replicated-job")
    async with at_work(tmp_path, executor) as bench:
        bench.assign(a_task("one"), a_task("ended"), a_task("told"), a_task("ready", S.READY), job)
        for name in ("one", "ended", "told", "job"):
            await bench.until_state(S.RUNNING, TaskId(name))
        executor.obstinate.add(TaskId("told"))
        bench.change(a_task("told", S.SHUTDOWN))
    executor.end(TaskId("ended"), 0)
    executor.end(job.id, 0)
    async with at_work(tmp_path, executor) as bench:
        assert await bench.worker.running_tasks(TIMEOUT_S) == {"one", "job"}


async def test_a_task_starts_after_the_end_of_a_removed_one_with_its_volume(tmp_path: Path) -> None:
    mount = Mount(type="volume", source="data", target="/data")
    spec = TaskSpec(container_spec=ContainerSpec(image="db", mounts=(mount,)))
    old, new = (replace(a_task(name), spec=spec) for name in ("one", "new"))
    async with at_work(tmp_path) as bench:
        bench.assign(old)
        await bench.until_state(S.RUNNING)
        bench.executor.obstinate.add(ONE)
        bench.assign(new, a_task("other"))
        await bench.until_state(S.RUNNING, TaskId("other"))
        assert new.id not in bench.executor.containers
        bench.executor.obstinate.clear()
        await bench.until_state(S.RUNNING, new.id)


@pytest.mark.parametrize(
    ("written", "mounted"),
    [
        (Mount(source="data", target="/data"), Mount(source="data", target="/data")),
        (
            Mount(type="bind", source="/srv/db/", target="/data"),
            Mount(type="bind", source="/srv/db/rows", target="/data"),
        ),
    ],
)
async def test_a_task_starts_after_a_stop_that_the_managers_have_given_up_on(
    tmp_path: Path, written: Mount, mounted: Mount
) -> None:
    old, new = (
        replace(a_task(name), spec=TaskSpec(container_spec=ContainerSpec(image="db", mounts=(m,))))
        for name, m in (("one", written), ("new", mounted))
    )
    async with at_work(tmp_path) as bench:
        bench.assign(old)
        await bench.until_state(S.RUNNING)
        bench.executor.obstinate.add(ONE)
        bench.assign(replace(old, desired_state=S.SHUTDOWN), new)
        await until(lambda: "still writes to" in bench.worker._runners[new.id].status.error)
        assert ("start", new.id) not in bench.executor.calls
        bench.executor.obstinate.clear()
        await bench.until_state(S.RUNNING, new.id)


async def test_a_task_waits_for_a_run_only_if_that_has_the_command_of_its_service(
    tmp_path: Path,
) -> None:
    mount = Mount(source="data", target="/data")
    spec = TaskSpec(container_spec=ContainerSpec(image="db", mounts=(mount,)))
    server = replace(a_task("one"), spec=spec, one_off=OneOff(is_sole_writer=True))
    client = replace(server, id=TaskId("client"), one_off=OneOff())
    new = replace(a_task("new"), spec=spec, service_name=server.service_name)
    async with at_work(tmp_path) as bench:
        bench.assign(server, client)
        await bench.until_state(S.RUNNING)
        await bench.until_state(S.RUNNING, client.id)
        bench.assign(server, client, new)
        await until(lambda: "still writes to" in bench.worker._runners[new.id].status.error)
        assert ("start", new.id) not in bench.executor.calls
        bench.assign(client, new)
        await bench.until_state(S.RUNNING, new.id)


async def test_a_restarted_worker_still_waits_for_a_removed_task(tmp_path: Path) -> None:
    mount = Mount(type="volume", source="data", target="/data")
    spec = TaskSpec(container_spec=ContainerSpec(image="db", mounts=(mount,)))
    old, kept, new = (replace(a_task(name), spec=spec) for name in ("one", "kept", "new"))
    executor = FakeExecutor()
    async with at_work(tmp_path, executor) as bench:
        bench.assign(old, kept)
        await bench.until_state(S.RUNNING)
        await bench.until_state(S.RUNNING, kept.id)
        executor.obstinate.add(ONE)
        bench.assign(kept, new)
    executor.end(kept.id, 1)
    async with at_work(tmp_path, executor) as bench:
        bench.change(a_task("other"))
        await bench.until_state(S.RUNNING, TaskId("other"))
        await bench.until_state(S.FAILED, kept.id)  # it does not wait
        assert new.id not in executor.containers
        executor.obstinate.clear()
        await bench.until_state(S.RUNNING, new.id)
        assert ONE not in executor.containers
    assert not local_state(tmp_path).load().leaving


@pytest.mark.parametrize("is_dismissed", [False, True])
async def test_an_end_waits_for_the_report_of_writes_until_the_task_is_dismissed(
    tmp_path: Path, is_dismissed: bool
) -> None:
    is_asked, is_reported = asyncio.Event(), asyncio.Event()

    async def report_writes(_: object) -> None:
        is_asked.set()
        await is_reported.wait()

    async with at_work(tmp_path) as bench:
        bench.worker.report_writes = report_writes
        bench.assign(a_task("one"))
        await bench.until_state(S.RUNNING)
        bench.change(a_task("one", S.SHUTDOWN))
        await until(is_asked.is_set)
        assert bench.state() is S.RUNNING
        if is_dismissed:
            bench.assign()
            await until(lambda: ("remove", ONE) in bench.executor.calls)
        else:
            is_reported.set()
            await bench.until_state(S.SHUTDOWN)


@pytest.mark.parametrize(
    ("exit_code", "stop_signal", "timeout", "killed_after_s"),
    [
        (137, "", None, 10),
        (137, "SIGINT", StopTimeout(grace_ns=3 * SECOND_NS), 3),
        (143, "", None, 0),
        (137, "SIGKILL", None, 0),
        (137, "", StopTimeout(grace_ns=0), 0),
    ],
)
async def test_a_kill_after_the_grace_period_is_reported_unless_it_was_asked_for(
    tmp_path: Path,
    exit_code: int,
    stop_signal: str,
    timeout: StopTimeout | None,
    killed_after_s: int,
) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.stop_exit_code = exit_code
        bench.assign(a_task("one"))
        await bench.until_state(S.RUNNING)
        bench.executor.change(ONE, stop_signal=stop_signal)
        bench.change(replace(a_task("one", S.SHUTDOWN), stop_timeout=timeout))
        await bench.until_state(S.SHUTDOWN)
        assert bench.worker.reporter.newest[ONE].killed_after_ns == killed_after_s * SECOND_NS
