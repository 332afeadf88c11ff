from msgspec.structs import replace

from cluster.allocator.allocate import NEW_TASKS, Allocator
from cluster.model.cluster import ClusterSpec, TaskDefaults
from cluster.model.services.container import Driver
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.store.change import Created, Deleted
from tools.support.builders import (
    counting_ids,
    make_cluster,
    make_service,
    make_state,
    make_task,
    seconds,
)

S = TaskState
WEB = make_service("web")


def allocate(*tasks: Task) -> list[Task]:
    state = make_state(WEB, *tasks)
    plan = Allocator().reconcile(state, NEW_TASKS, seconds(7), counting_ids())
    assert not plan.create
    assert not plan.delete
    return list(plan.update)  # type: ignore[arg-type]


def test_new_tasks_become_pending() -> None:
    (task,) = allocate(make_task("t", WEB, state=S.NEW, message="created"))
    assert (task.status.state, task.status.message) == (S.PENDING, "pending task scheduling")
    assert task.status.timestamp == seconds(7)


def test_the_clusters_log_driver_applies_to_tasks_without_one() -> None:
    defaults = TaskDefaults(log_driver=Driver(name="syslog"))
    cluster = replace(make_cluster(), spec=ClusterSpec(task_defaults=defaults))
    own = replace(WEB.spec.task_template, log_driver=Driver(name="none"))
    plain = make_task("t1", WEB, state=S.NEW)
    state = make_state(cluster, WEB, plain, replace(make_task("t2", WEB, state=S.NEW), spec=own))
    plan = Allocator().reconcile(state, NEW_TASKS, seconds(7), counting_ids())
    found = {task.id: task.default_log_driver for task in plan.update if isinstance(task, Task)}
    assert found == {"t1": Driver(name="syslog"), "t2": None}


def test_other_tasks_are_ignored() -> None:
    assert not allocate(
        make_task("t1", WEB, state=S.NEW, desired=S.REMOVE),
        make_task("t2", WEB, state=S.PENDING),
        make_task("t3", WEB, state=S.RUNNING),
    )


def test_only_new_tasks_wake_the_allocator() -> None:
    new, pending = make_task("t", WEB, state=S.NEW), make_task("t", WEB, state=S.PENDING)
    allocator, state = Allocator(), make_state()
    assert list(allocator.keys_of(Created(new), state)) == [NEW_TASKS]
    for change in (Created(pending), Deleted(new)):
        assert list(allocator.keys_of(change, state)) == []
