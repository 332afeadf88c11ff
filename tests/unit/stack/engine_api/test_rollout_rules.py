"""The rules by which client and leader judge a deployment, as one table."""

from typing import Any

import pytest

from stack.engine_api.rollout_rules import REJECTED_BY_ENFORCER, ServiceFacts, TaskFacts
from stack.engine_api.rollout_verdicts import find_failure, required_steady_s, time_out

NO_NODE = "no suitable node (1 node not available)"


def task(state: str, error: str = "", *, place: int = 1, **more: Any) -> TaskFacts:
    return TaskFacts(
        **{"id": f"{state}{place}", "place": place, "state": state, **more}, error=error
    )


def service(*tasks: TaskFacts, **more: Any) -> ServiceFacts:
    return ServiceFacts(**{"name": "web", "wanted": 1, **more}, tasks=tasks)


RUNNING, BOTH = task("running"), (task("running"), task("running", place=2))
EXIT = "task: non-zero exit (1)"
FAILED = task("failed", EXIT, is_wanted=False)
BEFORE = task("failed", EXIT, is_wanted=False, is_new=False)
DONE = task("complete", is_wanted=False)
NAMED = "update paused due to failure or early termination of task failed1"

CASES: dict[str, tuple[ServiceFacts, object]] = {
    "all slots run": (service(*BOTH, wanted=2), "done"),
    "a slot has no task yet": (service(RUNNING, wanted=2), None),
    "two tasks run in one slot": (service(RUNNING, RUNNING, wanted=2), None),
    "a task that runs is to stop": (service(task("running", is_wanted=False)), None),
    "a task runs with the former spec": (service(task("running", is_present=False)), None),
    "nothing is wanted": (service(wanted=0), "done"),
    "it completed and is restarted always": (service(DONE), None),
    "it completed and is restarted on failure": (service(DONE, restart="on-failure"), "done"),
    "it completed and is never restarted": (service(DONE, restart="none"), "done"),
    "a job has completed": (service(DONE, is_job=True), "done"),
    "a job runs": (service(RUNNING, is_job=True), None),
    "an update goes on": (service(RUNNING, update="updating"), None),
    "an update is complete": (service(RUNNING, update="completed"), "done"),
    "an update is paused": (
        service(RUNNING, FAILED, update="paused", update_message=NAMED),
        f"web: the update is paused due to failure or early termination of task failed1: {EXIT}",
    ),
    "an update is paused as its task completed soon": (
        service(DONE, restart="none", update="paused"),
        "done",
    ),
    "an update goes back": (
        service(RUNNING, update="rollback_started"),
        "web: the update is being rolled back",
    ),
    "an update goes back, which the cluster reports": (
        service(RUNNING, update="rollback_started", is_judged_by_cluster=True),
        None,
    ),
    "an update went back because of a task of the spec that is gone": (
        service(
            RUNNING,
            task("rejected", "No such image: x", is_present=False),
            update="rollback_completed",
        ),
        "web: the update was rolled back: No such image: x",
    ),
    "a task was rejected": (
        service(task("rejected", "No such image: x")),
        "web: a task cannot run: No such image: x",
    ),
    "a task was rejected before the deployment": (
        service(task("rejected", "No such image: x", is_new=False)),
        None,
    ),
    "a task was rejected and its replacement runs": (
        service(task("rejected", "No such image: x"), RUNNING),
        "done",
    ),
    "a task was rejected, which the cluster judges": (
        service(task("rejected", "No such image: x"), is_judged_by_cluster=True),
        None,
    ),
    "a node no longer fits": (
        service(task("rejected", "node does not fit", message=REJECTED_BY_ENFORCER)),
        None,
    ),
    "a task failed and is restarted": (service(FAILED), None),
    "a task failed and is not restarted": (
        service(FAILED, restart="none"),
        f"web: a task cannot run: {EXIT}",
    ),
    "attempts are left": (service(FAILED, max_attempts=1), None),
    "attempts are used up": (
        service(FAILED, FAILED, max_attempts=1),
        f"web: a task cannot run: {EXIT}",
    ),
    "attempts that began before the deployment are used up": (
        service(BEFORE, BEFORE, FAILED, max_attempts=2),
        f"web: a task failed and is not started again: {EXIT}",
    ),
    "the last attempt runs": (service(BEFORE, BEFORE, task("starting"), max_attempts=1), None),
    "the program is missing": (
        service(task("failed", 'exec: "x": executable file not found in $PATH')),
        'web: a task cannot run: exec: "x": executable file not found in $PATH',
    ),
    "one slot failed three times": (
        service(FAILED, FAILED, FAILED),
        f"web: a task failed 3 times: {EXIT}",
    ),
    "three slots failed once": (
        service(*(task("failed", EXIT, place=place) for place in (1, 2, 3)), wanted=3),
        None,
    ),
    "a task finds no node yet": (service(task("pending", NO_NODE), unplaced_s=9.9), None),
    "a task finds no node": (
        service(task("pending", NO_NODE), unplaced_s=10),
        f"unschedulable web: {NO_NODE}",
    ),
    "a global service has no node": (
        service(wanted=None, unplaced_s=10),
        "unschedulable web: no node fits its placement",
    ),
    "a global service waits for another one": (
        service(wanted=None, unplaced_s=10, waits=True),
        None,
    ),
    "a task waits for something else": (service(task("pending"), unplaced_s=10), None),
}


@pytest.mark.parametrize("case", CASES)
def test_each_case_is_done_or_failed_or_neither(case: str) -> None:
    facts, expected = CASES[case]
    failure = find_failure(facts)
    found: object = None
    if failure is not None:
        kind = "" if failure.kind == "failed" else f"{failure.kind} "
        found = f"{kind}{failure.reason}"
    assert ("done" if facts.is_done else found) == expected


def test_the_newest_failed_task_is_reported() -> None:
    failure = find_failure(service(task("failed", id="a"), task("failed", id="b"), restart="none"))
    assert failure is not None
    assert failure.task_id == "b"


def test_tasks_must_run_longer_after_a_failure() -> None:
    assert required_steady_s(1, [service(RUNNING)]) == 1
    assert required_steady_s(1, [service(RUNNING), service(FAILED, RUNNING)]) == 5
    assert required_steady_s(9, [service(FAILED, RUNNING)]) == 9


def test_a_deployment_that_lacks_only_nodes_is_unschedulable() -> None:
    unplaced, slow = service(task("pending", NO_NODE)), service(task("preparing"))
    assert time_out([unplaced], 60, ["web: 0/1 running"]).kind == "unschedulable"
    failure = time_out([unplaced, slow], 60, ["a", "b"])
    assert (failure.kind, failure.reason) == ("timed out", "not running after 60 s; a; b")


def test_an_update_that_an_atomic_deployment_undoes_is_not_called_paused() -> None:
    paused = service(task("failed", EXIT), update="paused", update_message=NAMED)
    failure = find_failure(paused, is_atomic=True)
    assert failure is not None
    assert failure.reason == f"web: the update failed: {EXIT}"
