"""How a wait for services ends, on stored tasks."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.conditions.progress import Window
from cluster.conditions.verdicts import (
    Failure,
    Succeeded,
    Undecided,
    Verdict,
    Wait,
    judge,
    progress_in,
)
from cluster.model.services.service import GlobalJobMode, ReplicatedJobMode, UpdateConfig
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS
from stack.engine_api.rollout_rules import REJECTED_BY_ENFORCER, STOPPED_FROM_OUTSIDE
from tests.unit.cluster.conditions.stored_services import (
    ALWAYS,
    BEGAN_S,
    COMPLETE,
    EXIT,
    FAILED,
    FORMER,
    NEVER,
    NO_IMAGE,
    NO_NODE,
    ON_FAILURE,
    REJECTED,
    RUNNING,
    UNPLACED,
    Row,
    attempts,
    needing,
    service,
    task,
    update,
)
from tools.support.builders import make_state, seconds

ONCE = ReplicatedJobMode(max_concurrent=1, total_completions=1)
TWICE = ReplicatedJobMode(max_concurrent=2, total_completions=2)
BEFORE = task("failed", EXIT, at=-100, ran_s=60)
PAUSED = "web: the update is paused due to failure or early termination of task web1"


def verdict_of(objects: list[Any], at: float = 9, **keys: Any) -> Verdict:
    state = make_state(*objects)
    wait = Wait(Window(seconds(BEGAN_S)), seconds(BEGAN_S), 60 * SECOND_NS, **keys)
    now = seconds(BEGAN_S + at)
    return judge(progress_in(state, state.services, wait, now), wait, now)


def outcome_of(objects: list[Any], at: float = 9, **keys: Any) -> str:
    match verdict_of(objects, at, steady_since=seconds(BEGAN_S), **keys):
        case Succeeded():
            return "done"
        case Undecided():
            return "open"
        case Failure(kind=kind, reason=reason):
            return reason if kind == "failed" else f"{kind}: {reason}"


# fmt: off
CASES = {
    "all slots run": (service(RUNNING, task("running", slot=2), replicas=2), "done"),
    "a slot has no task yet": (service(RUNNING, replicas=2), "open"),
    "two tasks run in one slot": (service(RUNNING, RUNNING, replicas=2), "open"),
    "a task that runs is to stop": (service(task("running", desired=TaskState.SHUTDOWN)), "open"),
    "a task runs with the former spec": (service(RUNNING | FORMER), "open"),
    "nothing is wanted": (service(replicas=0), "done"),
    "a node awaits the restart of its task": (service(task("running", node="a"), task("ready", desired=TaskState.READY, node="b"), is_global=True), "open"),
    "it completed and is restarted always": (service(COMPLETE, restart=ALWAYS), "open"),
    "it completed and is restarted on failure": (service(COMPLETE, restart=ON_FAILURE), "done"),
    "it completed and is never restarted": (service(COMPLETE, restart=NEVER), "done"),
    "a job has completed": (service(COMPLETE, job=ONCE), "done"),
    "a job had completed before": (service(task("complete", at=-9), job=ONCE), "done"),
    "an earlier run of a job had completed": ([service(job=ONCE, iteration=1)[0], service(COMPLETE, job=ONCE)[1]], "open"),
    "a job runs": (service(RUNNING, job=ONCE), "open"),
    "half of a job has completed": (service(task("complete", slot=0), RUNNING, job=TWICE), "open"),
    "a global job has no task yet": (service(job=GlobalJobMode()), "open"),
    "a job has used up its attempts": (service(FAILED, FAILED, job=TWICE, restart=attempts(1)), f"web: a task cannot run: {EXIT}"),
    "an update goes on": (service(RUNNING, status=update("updating")), "open"),
    "an update is complete": (service(RUNNING, status=update("completed")), "done"),
    "an update is paused": (service(RUNNING, FAILED, status=update("paused", blames="web1")), f"{PAUSED}: {EXIT}"),
    "an update is paused as its task completed soon": (service(COMPLETE, restart=NEVER, status=update("paused")), "done"),
    "an update goes back": (service(RUNNING, status=update("rollback_started")), "open"),
    "an update went back": (service(RUNNING, REJECTED | FORMER, status=update("rollback_completed")), f"web: the update was rolled back: {NO_IMAGE}"),
    "an earlier update went back": (service(RUNNING, status=update("rollback_completed", at=-9)), "done"),
    "a task was rejected": (service(REJECTED), f"web: a task cannot run: {NO_IMAGE}"),
    "a task was rejected before": (service(task("rejected", NO_IMAGE, at=-9)), "open"),
    "a task was rejected and its replacement runs": (service(REJECTED, RUNNING), "done"),
    "a node no longer fits": (service(task("rejected", "no", message=REJECTED_BY_ENFORCER)), "open"),
    "a task failed and is restarted": (service(FAILED), "open"),
    "a task failed and is not restarted": (service(FAILED, restart=NEVER), f"web: a task cannot run: {EXIT}"),
    "attempts are left": (service(FAILED, restart=attempts(1)), "open"),
    "attempts are used up": (service(FAILED, FAILED, restart=attempts(1)), f"web: a task cannot run: {EXIT}"),
    "earlier attempts count": (service(BEFORE, BEFORE, FAILED, restart=attempts(2)), f"web: a task failed and is not started again: {EXIT}"),
    "the last attempt runs": (service(BEFORE, BEFORE, task("starting"), restart=attempts(1)), "open"),
    "the program is missing": (service(task("failed", "no x", reason="no-program")), "web: a task cannot run: no x"),
    "one slot failed three times": (service(FAILED, FAILED, FAILED), f"web: a task failed 3 times: {EXIT}"),
    "three slots failed once": (service(*(FAILED | {"slot": slot} for slot in (1, 2, 3)), replicas=3), "open"),
    "it was stopped between its failures": (service(FAILED, FAILED, task("shutdown", at=2), task("failed", at=4)), "open"),
    "another slot was stopped": (service(FAILED, FAILED, task("shutdown", at=2, slot=2), task("failed", at=4)), "web: a task failed 3 times"),
}
# fmt: on


@pytest.mark.parametrize("case", CASES)
def test_a_wait_is_done_or_has_failed_or_is_open(case: str) -> None:
    objects, expected = CASES[case]
    assert outcome_of(objects) == expected


@pytest.mark.parametrize(
    ("objects", "at", "expected"),
    [
        (service(UNPLACED), 9.9, "open"),
        (service(UNPLACED), 10, f"unschedulable: web: {NO_NODE}"),
        (service(is_global=True), 10, "unschedulable: web: no node fits its placement"),
        (service(is_global=True, labels=needing(db="service_started")) + service(name="db"), 10, "open"),
        (service(task("pending")), 10, "open"),
        (service(task("pending", NO_NODE, reason="no-node", at=59)), 60, f"unschedulable: not running after 60 s; web: 0/1 running: {NO_NODE}"),
        (service(task("preparing")) + service(RUNNING, name="db"), 60, "timed out: not running after 60 s; web: 0/1 running"),
    ],
)  # fmt: skip
def test_a_task_gets_ten_seconds_to_find_a_node_and_the_timeout_to_start(
    objects, at, expected
) -> None:
    assert outcome_of(objects, at) == expected


@pytest.mark.parametrize(
    ("earlier_ran_s", "last_ran_s", "last_at", "has_failed"),
    [(5, 5, 1, True), (600, 5, 1, False), (5, 600, 1, False), (5, 5, -1, False)],
)
def test_early_crashes_before_a_wait_count_after_another_one(
    earlier_ran_s, last_ran_s, last_at, has_failed
) -> None:
    rows = (
        task("failed", at=-900),
        task("failed", at=-700 + earlier_ran_s, ran_s=earlier_ran_s),
        task("failed", at=last_at, ran_s=last_ran_s),
    )
    assert isinstance(verdict_of(service(*rows)), Failure) == has_failed


def test_the_newest_failed_task_is_blamed() -> None:
    failure = verdict_of(service(task("failed", at=2), FAILED, restart=NEVER))
    assert (failure.services, failure.task_id) == (("web",), "web0")


def test_an_update_that_the_leader_undoes_is_not_called_paused() -> None:
    failure = verdict_of(service(RUNNING, FAILED, status=update("paused", blames="web1")))
    assert failure.undone_reason == f"web: the update failed: {EXIT}"


def test_an_update_gets_time_to_roll_itself_back_unless_all_is_undone() -> None:
    config = UpdateConfig(failure_action="rollback")
    web, rejected = service(REJECTED, update=config, status=update("updating"))
    objects = [replace(web, previous_spec=web.spec), rejected]
    assert outcome_of(objects) == "open"
    assert outcome_of(objects, undoes_all=True) == f"web: a task cannot run: {NO_IMAGE}"


@pytest.mark.parametrize(
    ("rows", "stable_s", "waits_s"),
    [
        ([RUNNING], 1, 1),
        ([FAILED, RUNNING], 1, 5),
        ([FAILED, RUNNING], 9, 9),
        ([BEFORE, task("running", at=-2)], 0, 3),
        ([BEFORE, task("running", at=-50)], 0, 0),
    ],
)
def test_tasks_must_run_for_five_seconds_after_a_failure(rows, stable_s, waits_s) -> None:
    verdict = verdict_of(service(*rows), 0, stable_ns=stable_s * SECOND_NS)
    steady = Undecided(seconds(BEGAN_S), seconds(BEGAN_S + waits_s))
    assert verdict == (steady if waits_s else Succeeded())


def test_the_stable_time_passes_while_an_update_is_monitored() -> None:
    verdict = verdict_of(service(RUNNING, status=update("updating")), 2)
    assert verdict.steady_since == seconds(BEGAN_S + 2)


def exits(*times: float, **keys: Any) -> list[Row]:
    return [task("complete", at=at, **keys) for at in times]


@pytest.mark.parametrize(
    ("rows", "db", "has_failed"),
    [
        (exits(1, 7, 13), RUNNING, True),
        (exits(1, 7), RUNNING, False),
        (exits(1, 7, 13), task("starting"), False),
        (exits(1, 7, 13), task("running", at=12), False),
        (exits(1, 7, 13, 19, 25), task("running", at=12), True),
        (exits(10, 20, 30, ran_s=9), RUNNING, False),
        ([task("complete", at=at, ran_s=9, start_after=BEGAN_S + at - 1) for at in (10, 20, 30)], RUNNING, True),
        (exits(-13, -7, -1), task("running", at=-20), False),
        (exits(1, 7, 13, message=STOPPED_FROM_OUTSIDE), RUNNING, False),
        (exits(1, 7) + exits(20, ran_s=9) + exits(26), RUNNING, False),
    ],
)  # fmt: skip
def test_a_wait_fails_once_only_a_loop_is_left(rows, db, has_failed) -> None:
    outcome = outcome_of(service(*rows, restart=ALWAYS) + service(db, name="db"), 40)
    assert outcome.startswith(
        "web: a task ended at once with exit code 0, 3 times" if has_failed else "open"
    )
