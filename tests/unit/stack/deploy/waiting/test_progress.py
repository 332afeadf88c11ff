"""The state of a service's tasks as a line of progress, and whether it is done or has failed."""

import json

import pytest

from stack.deploy.waiting.progress import Progress, is_given_up, progress_of, update_id
from stack.engine_api.rollout_rules import TaskFacts
from stack.engine_api.well_known import EXTENSION_LABEL


def service(mode: dict | None = None, condition: str = "any", **more: object) -> dict:
    template = {"RestartPolicy": {"Condition": condition}}
    return {
        "ID": "s", "Spec": {"Name": "web", "Mode": mode or {"Replicated": {"Replicas": 2}}, "TaskTemplate": template},
        **more,
    }  # fmt: skip


def task(
    identifier: str, state: str, err: str = "", desired: str = "running", slot: int = 1
) -> dict:
    status = {"State": state, "Message": state, "Err": err}
    return {"ID": identifier, "Slot": slot, "Status": status, "DesiredState": desired}


def judge(found: dict, *tasks: dict, seen: tuple[str, ...] = ()) -> Progress:
    return progress_of(found, tasks, tasks, seen)


def errors(tasks: list[TaskFacts]) -> list[str]:
    return list(dict.fromkeys(task.error for task in tasks))


def test_a_service_is_done_when_all_tasks_run() -> None:
    progress = judge(service(), task("a", "running"), task("b", "running", slot=2))
    assert progress.facts.is_done
    assert progress.line == "web: 2/2 running"


def test_a_pending_task_shows_its_reason() -> None:
    reason = "no suitable node (scheduling constraints not satisfied on 1 node)"
    progress = judge(service(), task("a", "running"), task("b", "pending", reason, slot=2))
    assert not progress.facts.is_done
    assert progress.line == f"web: 1/2 running: {reason}"


@pytest.mark.parametrize(
    ("stopped_at", "slot", "reason"), [("3", 1, ""), ("1", 1, "exit 255"), ("3", 2, "exit 255")]
)
def test_a_failure_from_before_a_planned_restart_is_not_shown(stopped_at, slot, reason) -> None:
    tasks = {
        "2": task("a", "failed", "exit 255", desired="shutdown"),
        stopped_at: task("b", "shutdown", desired="shutdown", slot=slot),
        "4": task("c", "starting"),
    }
    dated = [{**one, "CreatedAt": f"2026-01-0{day}T00:00:00Z"} for day, one in tasks.items()]
    assert judge(service(), *dated).event.reason == reason


def test_a_running_hook_is_shown() -> None:
    reason = "pre_start step 1 of 2 (migrate) is running"
    progress = judge(service(), task("a", "preparing", reason, desired="ready"))
    assert progress.line == f"web: 0/2 running: {reason}"


def test_a_running_task_that_is_being_shut_down_does_not_count() -> None:
    assert judge(service(), task("a", "running", desired="shutdown")).facts.filled == 0


def test_a_rejected_task_counts_unless_it_is_older_than_the_deployment() -> None:
    rejected = task("a", "rejected", "No such image: x", desired="shutdown")
    assert errors(judge(service(), rejected).facts.hopeless) == ["No such image: x"]
    assert judge(service(), rejected, seen=("a",)).facts.hopeless == []


def test_a_failed_task_is_final_only_without_restarts() -> None:
    failed = task("a", "failed", "task: non-zero exit (1)", desired="shutdown")
    assert judge(service(), failed).facts.hopeless == []
    assert judge(service(), failed).facts.failed[0].id == "a"
    assert errors(judge(service(condition="none"), failed).facts.hopeless) == [
        "task: non-zero exit (1)"
    ]


def test_a_completed_task_counts_if_it_is_not_restarted() -> None:
    done = task("a", "complete", desired="shutdown")
    one = {"Replicated": {"Replicas": 1}}
    assert judge(service(one, "on-failure"), done).facts.is_done
    assert judge(service(one, "none"), done).facts.is_done
    assert not judge(service(one, "any"), done).facts.is_done


def test_a_global_service_wants_the_number_of_tasks_that_the_cluster_reports() -> None:
    mode: dict = {"Global": {}}
    assert judge(service(mode)).facts.wanted is None
    status = {"RunningTasks": 1, "DesiredTasks": 2}
    progress = judge(service(mode, ServiceStatus=status), task("a", "running"))
    assert (progress.facts.filled, progress.facts.wanted, progress.facts.is_done) == (1, 2, False)


def test_a_global_service_is_not_done_while_a_task_awaits_its_restart() -> None:
    status = {"RunningTasks": 1, "DesiredTasks": 1}  # as Docker Swarm counts
    well = {**task("a", "running"), "NodeID": "n1"}
    again = {**task("b", "ready", desired="ready"), "NodeID": "n2"}
    progress = judge(service({"Global": {}}, ServiceStatus=status), well, again)
    assert (progress.facts.filled, progress.facts.wanted, progress.facts.is_done) == (1, 2, False)


def test_a_service_without_replicas_is_done() -> None:
    assert judge(service({"Replicated": {"Replicas": 0}})).facts.is_done


def test_a_service_with_a_rolled_back_update_is_not_done() -> None:
    update = {"State": "rollback_completed", "Message": "rollback completed"}
    progress = judge(
        service({"Replicated": {"Replicas": 1}}, UpdateStatus=update), task("a", "running")
    )
    assert not progress.facts.is_done
    assert progress.facts.stopped == "the update was rolled back"


def test_crashes_are_counted_by_slot() -> None:
    failed = [task(name, "failed", "exit", slot=slot) for name, slot in zip("abcd", (1, 1, 2, 1), strict=True)]  # fmt: skip
    assert judge(service(), *failed).facts.crashes == 3
    assert judge(service(), *failed, seen=("a",)).facts.crashes == 2
    assert judge(service(), *failed, seen=("a", "b", "d")).facts.crashes == 1
    assert judge(service()).facts.crashes == 0


@pytest.mark.parametrize(
    ("created", "ended", "crashes"),
    [
        (("00:00", "00:10", "00:30"), ("00:05", "00:25", "00:59"), 3),  # the same trouble
        (("00:00", "01:05", "02:10"), ("01:05", "02:10", "03:15"), 3),  # after pauses of a minute
        (
            ("00:00", "00:10", "00:30"),
            ("00:05", "09:59", "10:40"),
            1,
        ),  # the second one ran for long
        (("00:00", "00:10", "00:30"), ("00:05", "00:25", "59:00"), 1),  # so did the last one
    ],
)
def test_recent_crashes_before_the_deployment_count_after_another_one(
    created: tuple[str, ...], ended: tuple[str, ...], crashes: int
) -> None:
    failed = [task(name, "failed", "exit") for name in "abc"]
    for one, began, end in zip(failed, created, ended, strict=True):
        one["CreatedAt"] = f"2026-12-22T10:{began}.1Z"
        one["Status"]["Timestamp"] = f"2026-12-22T10:{end}.123456789Z"
    assert judge(service(), *failed, seen=("a", "b")).facts.crashes == crashes
    assert judge(service(), *failed, seen=("a", "b", "c")).facts.crashes == 0


def test_a_service_with_a_long_restart_delay_counts_as_given_up() -> None:
    """So the next deployment starts it at once, instead of waiting for that attempt."""
    failed = [task(name, "failed", "exit", desired="shutdown") for name in "abc"]
    for one in failed:
        one["CreatedAt"], one["Status"]["Timestamp"] = (
            "2026-12-22T10:00:00Z",
            "2026-12-22T10:00:09Z",
        )
    waiting = task("d", "ready", desired="ready")
    one_replica = service({"Replicated": {"Replicas": 1}})
    assert is_given_up(one_replica, [*failed, waiting])
    assert not is_given_up(one_replica, [*failed[1:], waiting]), "it has failed twice"
    assert not is_given_up(one_replica, [*failed, task("d", "starting")]), "it is tried now"
    others = [waiting, task("e", "running", slot=2)]
    assert not is_given_up(service(), [*failed, *others]), "another task serves"


def test_a_missing_program_is_a_final_failure() -> None:
    reason = 'starting container failed: exec: "x": executable file not found in $PATH: unknown'
    assert errors(judge(service(), task("a", "failed", reason)).facts.hopeless) == [reason]
    reason = "starting container failed: stat /x: no such file or directory: unknown"
    assert errors(judge(service(), task("a", "failed", reason)).facts.hopeless) == [reason]


def test_a_paused_update_shows_the_reason_of_its_failed_task() -> None:
    message = "update paused due to failure or early termination of task b"
    update = {"State": "paused", "Message": message}
    progress = judge(
        service(UpdateStatus=update),
        task("a", "running"),
        task("b", "rejected", "No such image: x"),
    )
    assert (
        progress.facts.stopped
        == "the update is paused due to failure or early termination of task b"
    )
    assert [task.reason for task in progress.culprits] == ["No such image: x"]


def test_an_update_that_stopped_earlier_is_ignored() -> None:
    update = {"State": "rollback_completed", "StartedAt": "then", "Message": "rollback completed"}
    rolled_back = service({"Replicated": {"Replicas": 1}}, UpdateStatus=update)
    seen = (update_id(rolled_back),)
    assert judge(rolled_back, task("a", "running"), seen=seen).facts.is_done
    again = {**rolled_back, "UpdateStatus": {**update, "StartedAt": "later"}}
    assert not judge(again, task("a", "running"), seen=seen).facts.is_done


def job(mode: dict, **more: object) -> dict:
    return service(mode, JobStatus={"JobIteration": {"Index": 1}}, **more)


def run(identifier: str, state: str, err: str = "", **more: object) -> dict:
    return {**task(identifier, state, err, desired="complete"), "JobIteration": {"Index": 1}, **more}  # fmt: skip


TWICE: dict = {"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 2}}


def test_a_job_is_done_when_all_tasks_have_completed() -> None:
    first = run("a", "complete")
    del first["Slot"]  # slots of jobs count from 0, which is left out
    progress = judge(job(TWICE), first, run("b", "running"))
    assert (progress.facts.is_done, progress.line) == (False, "web: 1/2 completed")
    assert judge(job(TWICE), first, run("b", "complete")).facts.is_done


def test_a_job_that_had_completed_before_is_done() -> None:
    once: dict = {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}
    assert judge(job(once), run("a", "complete"), seen=("a",)).facts.is_done
    earlier = {**run("a", "complete"), "JobIteration": {}}
    assert not judge(job(once), earlier, seen=("a",)).facts.is_done


def test_a_global_job_wants_one_task_for_each_node() -> None:
    mode: dict = {"GlobalJob": {}}
    assert judge(job(mode)).facts.wanted is None
    counts = {"RunningTasks": 1, "DesiredTasks": 1, "CompletedTasks": 1}
    tasks = [run("a", "complete", Slot=0, NodeID="x"), run("b", "running", Slot=0, NodeID="y")]
    progress = judge(job(mode, ServiceStatus=counts), *tasks)
    assert (progress.facts.filled, progress.facts.wanted) == (1, 2)


def test_a_job_without_attempts_left_has_failed() -> None:
    failed = [run(name, "failed", "task: non-zero exit (4)") for name in "ab"]
    found = job(TWICE)
    assert judge(found, *failed).facts.hopeless == []
    found["Spec"]["TaskTemplate"]["RestartPolicy"]["MaxAttempts"] = 1
    assert judge(found, *failed[:1]).facts.hopeless == []
    assert errors(judge(found, *failed).facts.hopeless) == ["task: non-zero exit (4)"]


def test_a_one_shot_without_attempts_left_has_failed() -> None:
    found = service({"Replicated": {"Replicas": 1}}, "on-failure")
    found["Spec"]["TaskTemplate"]["RestartPolicy"]["MaxAttempts"] = 1
    failed = [task(name, "failed", "task: non-zero exit (4)") for name in "ab"]
    assert judge(found, *failed[:1]).facts.hopeless == []
    assert errors(judge(found, *failed).facts.hopeless) == ["task: non-zero exit (4)"]


def test_a_one_shot_that_completed_is_done_although_its_update_was_paused() -> None:
    paused = {"State": "paused", "StartedAt": "now", "Message": "early termination of task a"}
    found = service({"Replicated": {"Replicas": 1}}, "none", UpdateStatus=paused)
    assert judge(found, task("a", "complete", desired="shutdown")).facts.is_done


def test_a_failed_task_is_shown_with_node_and_exit_code() -> None:
    failed = {**task("a", "failed", "task: non-zero exit (3)", slot=2), "NodeID": "n"}
    failed["Status"]["ContainerStatus"] = {"ContainerID": "c", "ExitCode": 3}
    [culprit] = judge(service(), failed).culprits
    assert (culprit.service, culprit.slot, culprit.node_id, culprit.exit_code) == ("web", 2, "n", 3)


def test_a_service_is_given_up_if_no_task_is_restarted() -> None:
    failed = task("a", "failed", "exit", desired="shutdown")
    one = {"Replicated": {"Replicas": 1}}
    assert is_given_up(service(one, "none"), [failed])
    assert not is_given_up(service(one), [failed, task("b", "preparing", desired="ready")])
    assert not is_given_up(service(one, "none"), [task("a", "complete", desired="shutdown")])
    assert not is_given_up(service(one, "none"), [])


def test_a_service_without_tasks_shows_its_dependencies() -> None:
    tool = {"condition": "service_started", "required": False}  # and it is not there
    label = json.dumps({"depends_on": {"db": {"condition": "service_healthy"}, "tool": tool}})
    waiting = service()
    waiting["Spec"]["Labels"] = {EXTENSION_LABEL: label}
    progress = judge(waiting)
    assert (progress.phase, progress.line) == (
        "waiting",
        "web: 0/2 running: waits for db to be healthy",
    )
    assert judge(waiting, task("a", "preparing")).waiting == ()


@pytest.mark.parametrize(
    ("db", "job", "awaited"),
    [
        ("running", "stopped", "job to complete"),
        ("running", "running", "job to complete"),
        ("updating", "completed", "db to be healthy"),
        ("starting", "waiting", "db to be healthy, job to complete"),
        ("running", "completed", "db to be healthy, job to complete"),
    ],
)
def test_a_dependency_that_is_met_is_not_blamed(db: str, job: str, awaited: str) -> None:
    conditions = {"db": "service_healthy", "job": "service_completed_successfully"}
    label = {"depends_on": {name: {"condition": one} for name, one in conditions.items()}}
    waiting = service()
    waiting["Spec"]["Labels"] = {EXTENSION_LABEL: json.dumps(label)}
    progress = progress_of(waiting, (), (), (), {"db": db, "job": job})
    assert progress.waiting == (f"waits for {awaited}",)
