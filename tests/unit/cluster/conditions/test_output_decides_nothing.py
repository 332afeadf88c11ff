"""A service has the same condition and verdict, whatever its health check or its hook prints."""

import pytest
from msgspec.structs import replace

from cluster.agent.task_health import with_failed_check
from cluster.agent.task_hooks import HookFailed
from cluster.agent.task_machine import Step, report_of_failure
from cluster.conditions.condition import condition_of
from cluster.conditions.progress import Progress, Window
from cluster.conditions.verdicts import Wait, judge
from cluster.features.doctor.findings.services import service_findings
from cluster.model.tasks.task import FailedCheck, Task
from cluster.model.tasks.task_state import TaskState
from tests.support.outputs import OUTPUTS
from tools.support.builders import make_node, make_service, make_state, make_task, seconds

WEB = make_service("web")
BEGAN = seconds(900)
NOW = seconds(1000)


def task_printing(output: str, state: TaskState) -> Task:
    task = make_task("t", WEB, node="a", state=state, at=910, made_at=905)
    if state is TaskState.FAILED:
        report = report_of_failure(Step.POST_START, HookFailed(f"the hook exited with 1: {output}"))
        return replace(task, status=task.status.with_error(report.error))
    status = with_failed_check(task, task.status, FailedCheck(has_data=True), output)
    return replace(task, status=status, health_changed_at=seconds(920))


def outcome(task: Task) -> tuple[object, ...]:
    state = make_state(make_node("a"), WEB, task)
    condition = condition_of(state, WEB, NOW)
    wait = Wait(Window(BEGAN), began_at=BEGAN, timeout_ns=seconds(300))
    verdict = judge([Progress(state, WEB, wait.window)], wait, NOW)
    return (
        condition.reason.code,
        condition.reason.severity,
        condition.reason.remedy,
        condition.phase,
        condition.running,
        type(verdict),
        [(found.code, found.severity) for found in service_findings(state, NOW)],
    )


@pytest.mark.parametrize("state", [TaskState.STARTING, TaskState.RUNNING, TaskState.FAILED])
def test_output_with_our_words_counts_as_any_other(state: TaskState) -> None:
    harmless = outcome(task_printing(OUTPUTS[0], state))
    for output in OUTPUTS[1:]:
        assert outcome(task_printing(output, state)) == harmless, output


def test_an_unhealthy_task_without_a_reason_is_judged_by_its_flags() -> None:
    task = task_printing("no reply", TaskState.RUNNING)
    of_last_release = replace(task, status=replace(task.status, reason="", detail=""))
    assert outcome(of_last_release) == outcome(task)
    assert outcome(task)[0] == "unhealthy"
