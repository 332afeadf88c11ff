import itertools

import pytest

from cluster.agent.task_machine import (
    TABLE,
    ContainerState,
    DesiredState,
    ObservedState,
    Step,
    next_step,
    report_of_exit,
    report_of_failure,
    report_of_success,
    reports_before,
)
from cluster.errors import ClusterError, NotFound
from cluster.model.tasks.observed_container import ObservedContainer
from cluster.model.tasks.task import NO_ERROR, TaskError
from cluster.model.tasks.task_state import TaskState
from tests.support.fake_executor import FakeContainer

S = TaskState
CREATED = FakeContainer("c", "created")
RUNNING = FakeContainer("c", "running")
STARTING = FakeContainer("c", "running", health="starting")
HEALTHY = FakeContainer("c", "running", health="healthy")
UNHEALTHY = FakeContainer("c", "running", health="unhealthy")
ENDED = FakeContainer("c", "ended", exit_code=0)
REMOVED = FakeContainer("c", "removed", exit_code=137)


def test_every_combination_of_states_has_a_next_step() -> None:
    assert set(TABLE) == set(itertools.product(ObservedState, DesiredState, ContainerState))


@pytest.mark.parametrize(
    ("state", "desired", "container", "step"),
    [
        (S.ASSIGNED, S.READY, None, Step.PREPARE),
        (S.PREPARING, S.RUNNING, CREATED, Step.PREPARE),
        (S.READY, S.READY, CREATED, Step.HOLD),
        (S.READY, S.RUNNING, CREATED, Step.START),
        (S.READY, S.RUNNING, REMOVED, Step.PREPARE),
        (S.STARTING, S.RUNNING, STARTING, Step.AWAIT_HEALTH),
        (S.STARTING, S.RUNNING, HEALTHY, Step.REPORT_RUNNING),
        (S.STARTING, S.RUNNING, UNHEALTHY, Step.STOP_UNHEALTHY),
        (S.RUNNING, S.RUNNING, RUNNING, Step.WATCH),
        (S.RUNNING, S.RUNNING, UNHEALTHY, Step.STOP_UNHEALTHY),
        (S.RUNNING, S.RUNNING, ENDED, Step.REPORT_END),
        (S.RUNNING, S.RUNNING, REMOVED, Step.REPORT_END),
        (S.RUNNING, S.SHUTDOWN, RUNNING, Step.STOP),
        (S.RUNNING, S.SHUTDOWN, ENDED, Step.REPORT_SHUTDOWN),
        (S.RUNNING, S.REMOVE, RUNNING, Step.STOP),
        (S.RUNNING, S.REMOVE, ENDED, Step.REMOVE),
        (S.RUNNING, S.REMOVE, None, Step.REPORT_SHUTDOWN),
        (S.FAILED, S.RUNNING, ENDED, Step.IDLE),
        (S.FAILED, S.RUNNING, RUNNING, Step.STOP),
        (S.SHUTDOWN, S.SHUTDOWN, ENDED, Step.IDLE),
        (S.SHUTDOWN, S.REMOVE, ENDED, Step.REMOVE),
        (S.RUNNING, S.COMPLETE, RUNNING, Step.WATCH),
        # an agent that was killed before it noted how far it had come
        (S.ASSIGNED, S.RUNNING, RUNNING, Step.REPORT_RUNNING),
        (S.ACCEPTED, S.READY, ENDED, Step.REPORT_END),
    ],
)
def test_states_and_container_decide_the_next_step(
    state: TaskState, desired: TaskState, container: FakeContainer | None, step: Step
) -> None:
    assert next_step(state, desired, container) is step


def test_a_task_that_ever_ran_is_never_started_again() -> None:
    for (observed, _, _), step in TABLE.items():
        if observed in {ObservedState.RUNNING, ObservedState.ENDED}:
            assert step not in {Step.PREPARE, Step.START}


def test_an_unwanted_task_is_never_started() -> None:
    for (_, desired, _), step in TABLE.items():
        if desired in {DesiredState.SHUTDOWN, DesiredState.REMOVE}:
            assert step not in {Step.PREPARE, Step.START, Step.HOLD, Step.WATCH}


def test_messages_follow_the_states() -> None:
    assert [o.message for o in reports_before(Step.PREPARE, S.ASSIGNED)] == [
        "accepted",
        "preparing",
    ]
    assert [o.state for o in reports_before(Step.PREPARE, S.PREPARING)] == []
    assert [o.message for o in reports_before(Step.START, S.READY)] == ["starting"]
    assert report_of_success(Step.PREPARE, CREATED) == (S.READY, "prepared", NO_ERROR)
    assert report_of_success(Step.REPORT_RUNNING, RUNNING) == (S.RUNNING, "started", NO_ERROR)
    assert report_of_success(Step.REPORT_SHUTDOWN, None) == (S.SHUTDOWN, "shutdown", NO_ERROR)
    assert report_of_success(Step.STOP, ENDED) is None


def test_exit_0_completes_and_anything_else_fails() -> None:
    assert report_of_exit(ENDED) == (S.COMPLETE, "finished", NO_ERROR)
    assert report_of_exit(REMOVED) == (
        S.FAILED,
        None,
        TaskError("exited", "task: non-zero exit (137)"),
    )
    killed = ObservedContainer(container_id="c", phase="ended", exit_code=137).out_of_memory()
    assert report_of_exit(killed).error == TaskError(
        "out-of-memory", "task: non-zero exit (137): out of memory"
    )
    assert report_of_exit(None) == (
        S.FAILED,
        None,
        TaskError("container-gone", "task: the container is gone"),
    )


def test_an_unhealthy_container_fails_the_task_with_its_exit_code() -> None:
    stopped = FakeContainer("c", "ended", exit_code=143)
    assert report_of_success(Step.STOP_UNHEALTHY, stopped) == (
        S.FAILED,
        None,
        TaskError(
            "stopped-unhealthy", "task: non-zero exit (143): dockerexec: unhealthy container"
        ),
    )


def test_a_failure_before_the_start_rejects_and_one_at_the_start_fails() -> None:
    assert report_of_failure(Step.PREPARE, NotFound("No such image: x:1").because("no-image")) == (
        S.REJECTED,
        None,
        TaskError("no-image", "No such image: x:1"),
    )
    assert report_of_failure(Step.START, ClusterError("no such file")) == (
        S.FAILED,
        None,
        TaskError("not-started", "starting container failed: no such file"),
    )
    assert report_of_failure(Step.REMOVE, ClusterError("busy")) is None


def test_an_unhealthy_container_that_ends_cleanly_has_no_non_zero_exit() -> None:
    report = report_of_success(Step.STOP_UNHEALTHY, FakeContainer("c", "ended", exit_code=0))
    assert report == (
        S.FAILED,
        None,
        TaskError("stopped-unhealthy", "task: stopped: dockerexec: unhealthy container"),
    )
