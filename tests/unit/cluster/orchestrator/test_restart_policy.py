import pytest

from cluster.model.services.service import RestartPolicy
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS
from cluster.orchestrator.restart_policy import (
    RestartDecision,
    backoff_ns,
    ended_by_itself,
    is_attempt,
    restart_after_end,
    restart_after_loss,
)
from stack.engine_api.rollout_rules import REJECTED_BY_ENFORCER
from tools.support.builders import make_service, make_task, seconds

S = TaskState


def ended(state: TaskState = S.FAILED, *, restart: RestartPolicy | None = None, **kwargs) -> Task:
    kwargs = {"made_at": 100, "at": 101, "node": "a"} | kwargs
    return make_task("t1", make_service("web", restart=restart), state=state, **kwargs)


def decision(task: Task, *others: Task, now: float = 200) -> RestartDecision | None:
    return restart_after_end(task, (*others, task), seconds(now))


def test_by_default_every_task_is_restarted_after_five_seconds() -> None:
    for state in (S.FAILED, S.REJECTED):
        assert decision(ended(state)) == RestartDecision(start_after=seconds(205), restarts=1)
    assert decision(ended(S.COMPLETE)) == RestartDecision(start_after=seconds(205), restarts=0)


@pytest.mark.parametrize(
    ("condition", "state", "restarts"),
    [
        ("none", S.FAILED, False),
        ("none", S.COMPLETE, False),
        ("on-failure", S.FAILED, True),
        ("on-failure", S.REJECTED, True),
        ("on-failure", S.COMPLETE, False),
        ("any", S.COMPLETE, True),
        ("", S.FAILED, True),
    ],
)
def test_the_restart_condition_is_applied(condition, state: TaskState, restarts: bool) -> None:
    task = ended(state, restart=RestartPolicy(condition=condition))
    assert (decision(task) is not None) is restarts


@pytest.mark.parametrize(
    ("delay_s", "failures", "expected_s"),
    [
        (5, 0, 5), (5, 1, 5), (5, 2, 5), (5, 3, 10), (5, 4, 20), (5, 5, 40), (5, 6, 60),
        (5, 1000, 60),
        (0, 0, 0), (0, 2, 0), (0, 3, 1), (0, 4, 2), (0, 9, 60),
        (100, 0, 100), (100, 5, 100),
    ],
)  # fmt: skip
def test_backoff_doubles_up_to_a_minute(delay_s: int, failures: int, expected_s: int) -> None:
    assert backoff_ns(delay_s * SECOND_NS, failures) == expected_s * SECOND_NS


def test_consecutive_failures_back_off() -> None:
    assert decision(ended(restarts=4)) == RestartDecision(start_after=seconds(220), restarts=5)


def test_a_stable_task_resets_the_backoff() -> None:
    assert decision(ended(restarts=4, at=160)) == RestartDecision(
        start_after=seconds(205), restarts=0
    )
    late = ended(restarts=6, start_after=150, at=160)
    assert decision(late) == RestartDecision(start_after=seconds(260), restarts=7)


def test_attempts_count_by_spec_version_and_without_losses() -> None:
    policy = RestartPolicy(max_attempts=2)
    task = ended(restart=policy)
    service = make_service("web", restart=policy)
    others = [
        make_task("o1", service, state=S.FAILED, at=50),
        make_task("o2", service, state=S.SHUTDOWN, desired=S.SHUTDOWN, at=50),
        make_task("o3", service, state=S.REJECTED, at=50, message=REJECTED_BY_ENFORCER),
        make_task("o4", service, state=S.FAILED, at=50, spec_version=7),
    ]
    assert decision(task, *others) is not None
    assert decision(task, *others, make_task("o5", service, state=S.FAILED, at=60)) is None


def test_the_window_ends_with_the_task() -> None:
    policy = RestartPolicy(max_attempts=1, window=10 * SECOND_NS)
    service = make_service("web", restart=policy)
    old = make_task("o1", service, state=S.FAILED, at=80)
    recent = make_task("o2", service, state=S.FAILED, at=95)
    assert decision(ended(restart=policy), old, now=1000) is not None
    assert decision(ended(restart=policy), recent, now=1000) is None


def test_a_lost_task_is_replaced_at_once() -> None:
    running = make_task("t", make_service("web"), made_at=100)
    assert restart_after_loss(running, seconds(200)) == RestartDecision()
    none = make_task("t", make_service("web", restart=RestartPolicy(condition="none")))
    assert restart_after_loss(none, seconds(200)) is None


def test_a_replacement_takes_over_the_delay_of_a_lost_task() -> None:
    waiting = make_task(
        "t",
        make_service("web"),
        state=S.READY,
        desired=S.READY,
        made_at=190,
        start_after=230,
        restarts=3,
    )
    assert restart_after_loss(waiting, seconds(200)) == RestartDecision(
        start_after=seconds(230), restarts=3
    )


def test_only_tasks_that_ended_by_themselves_are_restarted_by_policy() -> None:
    assert ended_by_itself(ended(S.FAILED))
    assert ended_by_itself(ended(S.COMPLETE))
    assert not ended_by_itself(ended(S.REJECTED, message=REJECTED_BY_ENFORCER))
    assert not ended_by_itself(ended(S.ORPHANED))
    assert not ended_by_itself(ended(S.SHUTDOWN, desired=S.SHUTDOWN))
    assert ended_by_itself(ended(S.SHUTDOWN))
    assert not is_attempt(ended(S.SHUTDOWN))
    assert not ended_by_itself(ended(S.RUNNING))
