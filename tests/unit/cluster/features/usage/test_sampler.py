"""A node reads its counters when a client needs them, and every 15 seconds for the history."""

import asyncio
from collections.abc import Iterable
from pathlib import Path

import pytest

from cluster.features.usage.node.history_file import FILE_NAME, HistoryFile
from cluster.features.usage.node.reader import RunningContainer
from cluster.features.usage.node.sampler import SAVE_EVERY_S, UsageSampler
from cluster.model.ids import NodeId, TaskId
from cluster.model.messages.usage import (
    HostCounters,
    TaskCounters,
    UsageCounters,
    UsageOrder,
    UsageTimes,
)
from tests.support.manual_clock import ManualClock
from tools.support.builders import make_service, make_task

TASK = make_task("t", make_service("web"), node="n1")
RUNNING = RunningContainer(TASK.id, "c", 7)


class Kernel:
    """Counts one core in full use by the one task that runs."""

    def __init__(self, clock: ManualClock) -> None:
        self._clock = clock
        self.readings = 0
        self.problem = ""

    def read(self, containers: Iterable[RunningContainer], disk: str, now: float) -> UsageCounters:
        self.readings += 1
        if self.problem:
            raise OSError(self.problem)
        assert disk == "/var/lib/docker"
        used_s = self._clock.monotonic_s()
        return UsageCounters(
            at=now,
            host=HostCounters(cores=2, cpu_s=used_s),
            tasks=tuple(
                TaskCounters(
                    task_id=one.task_id,
                    container_id=one.container_id,
                    cpu_s=used_s,
                    processes=5,
                )
                for one in containers
            ),
        )


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def kernel(clock: ManualClock) -> Kernel:
    return Kernel(clock)


@pytest.fixture
def sampler(kernel: Kernel, clock: ManualClock) -> UsageSampler:
    return UsageSampler(
        kernel,
        clock,
        NodeId("n1"),
        lambda: {TaskId("t"): TASK},
        lambda: [RUNNING],
        lambda: "/var/lib/docker",
    )


async def test_viewers_within_a_second_share_a_reading(
    sampler: UsageSampler, kernel: Kernel, clock: ManualClock
) -> None:
    async with asyncio.TaskGroup() as group:
        for _ in range(5):
            group.create_task(sampler.sample())
    await sampler.counters()
    assert kernel.readings == 1
    clock.advance(2)
    sample = await sampler.sample()
    assert kernel.readings == 2
    assert (sample.node.cpu_cores, sample.tasks[0].cpu_cores) == (1.0, 1.0)
    clock.advance(0.5)
    assert await sampler.sample() == sample


async def test_a_viewer_gets_all_counters_after_a_reading_for_the_history(
    sampler: UsageSampler, kernel: Kernel, clock: ManualClock, tmp_path: Path
) -> None:
    await sampler.sample()
    clock.advance(15)
    async with asyncio.TaskGroup() as group:
        running = group.create_task(sampler.run(HistoryFile(tmp_path)))
        while kernel.readings < 2:
            await asyncio.sleep(0.01)
        clock.advance(0.5)
        sample = await sampler.sample()
        running.cancel()
    assert (sample.tasks[0].processes, sample.tasks[0].cpu_cores) == (5, 1.0)


async def test_unreadable_counters_are_reported_as_an_error(
    sampler: UsageSampler, kernel: Kernel
) -> None:
    kernel.problem = "no /proc"
    answer = await sampler.respond(UsageOrder(id="o"))
    assert answer.error == "it cannot read its kernel's counters: no /proc"
    with pytest.raises(OSError, match="no /proc"):
        await sampler.counters()


async def test_an_unknown_series_has_no_history(sampler: UsageSampler) -> None:
    times = UsageTimes(start=0, step_s=15, count=2)
    answer = await sampler.respond(UsageOrder(id="o", times=times, series="never"))
    assert (answer.history, answer.error) == (None, "")


async def test_a_viewer_does_not_shift_the_history(
    sampler: UsageSampler, kernel: Kernel, clock: ManualClock, tmp_path: Path
) -> None:
    """The step that ends at :15 has the reading that a viewer caused a moment before."""
    clock.advance(9.9)  # 0.1 s before the end of a step
    step = int(clock.now() / 10**9) // 15 * 15
    async with asyncio.TaskGroup() as group:
        running = group.create_task(sampler.run(HistoryFile(tmp_path)))
        while not kernel.readings:
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.01)
        clock.advance(14.8)
        await sampler.sample()
        clock.advance(0.19)
        await asyncio.sleep(0.3)  # the end of the step passes, by a clock that is late
        running.cancel()
    answer = await sampler.respond(
        UsageOrder(id="o", times=UsageTimes(start=step, step_s=15, count=2), series="n1")
    )
    assert kernel.readings == 2
    assert answer.history is not None
    assert answer.history.cpu_cores == (None, 1.0)


async def test_the_history_is_saved_every_hour_and_at_the_end_and_is_continued(
    sampler: UsageSampler, kernel: Kernel, clock: ManualClock, tmp_path: Path
) -> None:
    clock.advance(9.95)  # just before the end of a step, so the sampler hardly sleeps
    file = HistoryFile(tmp_path)
    path = tmp_path / FILE_NAME
    async with asyncio.TaskGroup() as group:
        running = group.create_task(sampler.run(file))
        while not kernel.readings:
            await asyncio.sleep(0.01)
        clock.advance(SAVE_EVERY_S)
        while not path.exists():
            await asyncio.sleep(0.01)
        path.unlink()
        running.cancel()
    times = UsageTimes(start=int(clock.now() / 10**9) // 15 * 15, step_s=15, count=1)
    async with asyncio.TaskGroup() as group:
        restarted = UsageSampler(kernel, clock, NodeId("n1"), dict, list, lambda: "/var/lib/docker")
        readings = kernel.readings
        running = group.create_task(restarted.run(file))
        while kernel.readings == readings:
            await asyncio.sleep(0.01)
        running.cancel()
    order = UsageOrder(id="o", times=times, series="web")
    history = (await restarted.respond(order)).history
    assert history is not None
    assert history.cpu_cores[0]
    assert history == (await sampler.respond(order)).history


def test_a_damaged_history_begins_anew_and_a_missing_directory_is_not_made(tmp_path: Path) -> None:
    file = HistoryFile(tmp_path)
    empty = file.load().stored()
    file.save(empty._replace(steps=bytes(8)))
    assert file.load().stored() == empty
    (tmp_path / FILE_NAME).write_bytes(b"x" * 20)
    assert file.load().stored() == empty
    HistoryFile(tmp_path / "gone").save(empty)
    assert not (tmp_path / "gone").exists()
