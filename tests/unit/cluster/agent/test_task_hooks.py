"""Hooks run in their order, once, and their failures are those of the task."""

import asyncio
from pathlib import Path

from msgspec.structs import replace

from cluster.errors import NotFound
from cluster.model.ids import TaskId
from cluster.model.services.service import TaskExtensions
from cluster.model.tasks.task import Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from stack.engine_api.extensions import Hook, PreStartStep
from tests.support.fake_executor import FakeContainer, FakeExecutor
from tests.unit.cluster.agent.running_worker import ONE, at_work, until
from tests.unit.cluster.agent.tasks import a_task

S = TaskState

MIGRATE = PreStartStep(template={"ContainerSpec": {"Args": ["./bin/migrate", "--all"]}})
SEED = PreStartStep(template={"ContainerSpec": {"Image": "seed:1", "Args": None}})


def with_hooks(
    desired: TaskState = S.RUNNING,
    *,
    steps: tuple[int, ...] = (0, 1),
    post_start: tuple[str, ...] = (),
    pre_stop: tuple[str, ...] = (),
) -> Task:
    task = a_task("one", desired)
    extensions = TaskExtensions(
        pre_start=(MIGRATE, SEED) if steps else (),
        post_start=tuple(Hook(command=(name,)) for name in post_start),
        pre_stop=tuple(Hook(command=(name,)) for name in pre_stop),
    )
    return replace(task, steps=steps, spec=replace(task.spec, extensions=extensions))


def ending(*results: tuple[int, str]) -> list[asyncio.Future[tuple[int, str]]]:
    futures = [asyncio.get_running_loop().create_future() for _ in results]
    for future, result in zip(futures, results, strict=True):
        future.set_result(result)
    return futures


def running() -> asyncio.Future[tuple[int, str]]:
    return asyncio.get_running_loop().create_future()


async def test_steps_run_before_the_task_is_ready(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.steps[0] = running()
        bench.assign(with_hooks())
        await until(lambda: ("step 0", ONE) in bench.executor.calls)
        assert bench.state() is S.PREPARING
        assert bench.error() == "pre_start step 1 of 2 (migrate) is running"
        bench.executor.steps[0].set_result((0, ""))
        await bench.until_state(S.RUNNING)
        assert not bench.error()
        assert bench.worker.reporter.newest[ONE].hooks_done == 2
        calls = [call for call, _ in bench.executor.calls]
        assert calls == ["prepare", "step 0", "step 1", "start"]


async def test_a_step_that_fails_rejects_the_task(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        (bench.executor.steps[1],) = ending((3, "no such table"))
        bench.assign(with_hooks())
        await bench.until_state(S.REJECTED)
        assert bench.error() == "pre_start step 2 of 2 (seed:1) exited with 3: no such table"
        assert bench.worker.reporter.newest[ONE].hooks_done == 1
        assert ("start", ONE) not in bench.executor.calls


async def test_a_restarted_agent_resumes_the_running_step(tmp_path: Path) -> None:
    executor = FakeExecutor()
    async with at_work(tmp_path, executor) as bench:
        executor.steps[1] = running()
        bench.assign(with_hooks())
        await until(lambda: ("step 1", ONE) in executor.calls)
    assert ("stop steps", ONE) not in executor.calls
    executor.calls.clear()
    async with at_work(tmp_path, executor) as bench:
        await until(lambda: ("step 1", ONE) in executor.calls)
        executor.steps[1].set_result((0, ""))
        await bench.until_state(S.RUNNING)
        assert ("step 0", ONE) not in executor.calls


async def test_a_shutdown_stops_the_running_step(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.steps[0] = running()
        bench.assign(with_hooks())
        await until(lambda: ("step 0", ONE) in bench.executor.calls)
        bench.change(with_hooks(S.SHUTDOWN))
        await bench.until_state(S.SHUTDOWN)
        assert ("stop steps", ONE) in bench.executor.calls
        assert ("step 1", ONE) not in bench.executor.calls


async def test_a_task_runs_when_its_post_start_hooks_have_succeeded(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.hooks["warm"] = running()
        bench.assign(with_hooks(steps=(), post_start=("warm", "tell")))
        await until(lambda: ("warm", ONE) in bench.executor.calls)
        assert bench.state() is S.STARTING
        assert bench.error() == "post_start hook 1 of 2 (warm) is running"
        bench.executor.hooks["warm"].set_result((0, ""))
        await bench.until_state(S.RUNNING)
        assert [call for call, _ in bench.executor.calls] == ["prepare", "start", "warm", "tell"]


async def test_a_post_start_hook_that_fails_stops_the_container(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        (bench.executor.hooks["warm"],) = ending((1, "no"))
        bench.assign(with_hooks(steps=(), post_start=("warm",), pre_stop=("bye",)))
        await bench.until_state(S.FAILED)
        assert bench.error() == "post_start hook 1 of 1 (warm) exited with 1: no"
        await until(lambda: ("shutdown", ONE) in bench.executor.calls)
        assert ("bye", ONE) not in bench.executor.calls


async def test_a_container_that_ends_in_a_hook_fails_by_its_own_exit_code(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.hooks["warm"] = running()
        bench.assign(with_hooks(steps=(), post_start=("warm",)))
        await until(lambda: ("warm", ONE) in bench.executor.calls)
        bench.executor.end(ONE, 5)
        bench.executor.hooks["warm"].set_result((137, ""))
        await bench.until_state(S.FAILED)
        assert bench.error() == "task: non-zero exit (5)"


async def test_pre_stop_hooks_run_before_the_stop_signal_once(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        (bench.executor.hooks["drain"],) = ending((1, "cannot"))
        hooks = {"steps": (), "pre_stop": ("drain", "bye")}
        bench.assign(with_hooks(**hooks))  # type: ignore[arg-type]
        await bench.until_state(S.RUNNING)
        bench.change(with_hooks(S.SHUTDOWN, **hooks))  # type: ignore[arg-type]
        await bench.until_state(S.SHUTDOWN)
        calls = [call for call, _ in bench.executor.calls]
        assert calls == ["prepare", "start", "drain", "bye", "shutdown"]


async def test_pre_stop_hooks_do_not_run_after_a_container_ended_by_itself(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.assign(with_hooks(steps=(), pre_stop=("bye",)))
        await bench.until_state(S.RUNNING)
        bench.executor.end(ONE, 0)
        await bench.until_state(S.COMPLETE)
        assert ("bye", ONE) not in bench.executor.calls


async def test_a_missing_image_of_a_step_is_named_with_the_step(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.executor.steps[1] = running()
        bench.executor.steps[1].set_exception(NotFound("No such image: seed:1"))
        bench.assign(with_hooks())
        await bench.until_state(S.REJECTED)
        assert bench.error() == "pre_start step 2 of 2 (seed:1): No such image: seed:1"


async def test_steps_that_have_succeeded_are_known_from_the_manager(tmp_path: Path) -> None:
    task = with_hooks()
    status = TaskStatus(state=S.PREPARING, hooks_done=1)
    async with at_work(tmp_path) as bench:
        bench.assign(replace(task, status=status))
        await bench.until_state(S.RUNNING, TaskId("one"))
        assert ("step 0", ONE) not in bench.executor.calls


async def test_the_steps_of_a_running_container_count_as_done(tmp_path: Path) -> None:
    executor = FakeExecutor()
    executor.containers[ONE] = FakeContainer("c", "running", pid=1)
    async with at_work(tmp_path, executor) as bench:  # its statuses were lost
        bench.assign(with_hooks())
        await bench.until_state(S.RUNNING)
        assert bench.worker.reporter.newest[ONE].hooks_done == 2
        assert not executor.calls
