"""A node keeps a day of usage in bounded memory, in steps that are the same on all nodes."""

import tracemalloc

import pytest

from cluster.features.usage.node.history import MAX_SERIES, UsageHistory
from cluster.model.ids import ServiceId, TaskId
from cluster.model.messages.usage import NodeUsage, TaskUsage, UsageSample, UsageTimes

START = 1_700_000_040  # a multiple of two minutes


def sample(at: float, cpu: float, *tasks: tuple[str, str, float]) -> UsageSample:
    return UsageSample(
        at=at,
        node=NodeUsage(cpu_cores=cpu, memory_bytes=1 << 30),
        tasks=tuple(
            TaskUsage(
                task_id=TaskId(name),
                service_id=ServiceId(service),
                container_id="",
                name="",
                cpu_cores=used,
                memory_bytes=1 << 20,
            )
            for name, service, used in tasks
        ),
    )


def cpu(history: UsageHistory, key: str, start: int, step_s: int, count: int) -> list[float | None]:
    found = history.select(key, UsageTimes(start=start, step_s=step_s, count=count))
    return list(found.cpu_cores) if found else []


def test_a_sample_belongs_to_the_step_before_it() -> None:
    history = UsageHistory()
    for number, used in enumerate((0.5, 1.0, 1.5), 1):
        history.record("n", sample(START + 15 * number + 0.02, used))
    assert cpu(history, "n", START - 15, 15, 5) == [None, 0.5, 1.0, 1.5, None]
    assert cpu(history, "n", START, 30, 2) == [0.75, 1.5]
    assert cpu(history, "n", START - 120, 120, 2) == [None, 1.0]


def test_the_usage_of_a_service_is_the_sum_of_its_tasks() -> None:
    history = UsageHistory()
    history.record("n", sample(START + 15, 1, ("a", "web", 0.25), ("b", "web", 0.5)))
    history.record("n", sample(START + 30, 1, ("b", "web", 0.5)))
    history.record("n", sample(START + 45, 1))
    assert cpu(history, "web", START, 15, 3) == [0.75, 0.5, None]
    assert cpu(history, "a", START, 15, 3) == [0.25, None, None]
    assert cpu(history, "none", START, 15, 3) == []
    web = history.select("web", UsageTimes(start=START, step_s=15, count=1))
    assert web.memory_bytes == (2 << 20,)


def test_a_task_that_moves_counts_once_in_the_sum_of_two_nodes() -> None:
    former, next_ = UsageHistory(), UsageHistory()
    for step in range(1, 9):  # two minutes
        tasks = [("a", "web", 1.0)]
        former.record("n", sample(START + 15 * step, 1, *(tasks if step <= 2 else [])))
        next_.record("m", sample(START + 15 * step, 1, *(tasks if step > 2 else [])))
    parts = [cpu(history, "web", START, 120, 1) for history in (former, next_)]
    assert parts == [[0.25], [0.75]]


def test_steps_without_a_sample_and_overwritten_steps_are_empty() -> None:
    history = UsageHistory()
    history.record("n", sample(START + 15, 1.0))
    history.record("n", sample(START + 3600 + 15, 2.0))  # in the same place of the ring
    assert cpu(history, "n", START, 15, 1) == [None]
    assert cpu(history, "n", START + 3600, 15, 1) == [2.0]
    assert cpu(history, "n", START, 120, 31) == [1.0, *[None] * 29, 2.0]


def test_usage_is_kept_for_a_day() -> None:
    history = UsageHistory()
    for step in range(1, 2 * 5760 + 1):  # two days
        tasks = (("early", "web", 1.0),) if step <= 10 else ()
        history.record("n", sample(START + 15 * step, step, *tasks))
    day, end = 86400, START + 2 * 86400
    found = cpu(history, "n", end - day, 120, 720)
    assert found[0] == 5764.5
    assert found[-1] == 11516.5
    assert cpu(history, "n", end - day - 120, 120, 1) == [None]
    assert cpu(history, "early", START, 120, 1) == []


@pytest.mark.parametrize("running", [10, MAX_SERIES + 100])
def test_memory_is_bounded(running: int) -> None:
    tracemalloc.start()
    history = UsageHistory()
    for round_ in range(5):  # all tasks are replaced each time
        tasks = [(f"{round_}-{number}", "web", 1.0) for number in range(running)]
        history.record("n", sample(START + 15 * (round_ + 1), 1.0, *tasks))
        if running < MAX_SERIES:
            assert cpu(history, f"{round_}-0", START + 15 * round_, 15, 1) == [1.0]
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert size < 9 << 20
    assert cpu(history, "n", START, 15, 5) == [1.0] * 5
    assert cpu(history, "web", START, 15, 5) == [running] * 5
