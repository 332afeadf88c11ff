"""Usage rates are the differences between two readings of counters."""

from cluster.features.usage.node.sampler import usage
from cluster.model.ids import TaskId
from cluster.model.messages.usage import HostCounters, TaskCounters, UsageCounters
from tools.support.builders import make_service, make_task

TASKS = {TaskId("t"): make_task("t", make_service("web"), node="n1")}


def counted(at: float, *tasks: TaskCounters, cpu_s: float = 0.0, sent: int = 0) -> UsageCounters:
    host = HostCounters(cores=2, cpu_s=cpu_s, sent_bytes=sent)
    return UsageCounters(at=at, host=host, tasks=tasks)


def task(cpu_s: float, received: int = 0, container: str = "c", **more: float) -> TaskCounters:
    return TaskCounters(
        task_id=TaskId("t"),
        container_id=container,
        cpu_s=cpu_s,
        received_bytes=received,
        **more,  # type: ignore[arg-type]
    )


def test_rates_are_differences_divided_by_time() -> None:
    before = counted(100.0, task(1.0, 1000), cpu_s=10.0, sent=50)
    after = counted(103.9, task(3.0, 5000, memory_bytes=7), cpu_s=13.0, sent=450)
    found = usage(before, after, 4.0, TASKS)  # the wall clock was set back a little
    assert (found.at, found.node.cpu_cores, found.node.sent_bytes_per_s) == (103.9, 0.75, 100.0)
    [one] = found.tasks
    assert (one.cpu_cores, one.received_bytes_per_s, one.memory_bytes) == (0.5, 1000.0, 7)
    assert (one.name, one.service_id) == ("web.1", TASKS[TaskId("t")].service_id)


def test_a_new_container_counts_from_its_start() -> None:
    before = counted(100.0, task(50.0, container="former"))
    after = counted(110.0, task(1.0, 300, started_at=108.0))
    [one] = usage(before, after, 10.0, TASKS).tasks
    assert (one.cpu_cores, one.received_bytes_per_s) == (0.5, 150.0)
    [one] = usage(None, after, 0.0, TASKS).tasks
    assert one.cpu_cores == 0.5


def test_counters_that_were_reset_give_no_rate() -> None:
    before, after = counted(1.0, task(9.0), cpu_s=9.0), counted(2.0, task(1.0), cpu_s=1.0)
    found = usage(before, after, 1.0, TASKS)
    assert (found.node.cpu_cores, found.tasks[0].cpu_cores) == (0.0, 0.0)


def test_a_host_uses_at_most_its_number_of_cores() -> None:
    found = usage(counted(1.0), counted(2.0, cpu_s=2.03), 1.0, TASKS)
    assert found.node.cpu_cores == 2.0


def test_removed_tasks_are_left_out() -> None:
    assert usage(None, counted(1.0, task(1.0)), 1.0, {}).tasks == ()
