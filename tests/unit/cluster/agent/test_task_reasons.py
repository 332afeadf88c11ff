"""Errors of tasks get their reasons where they are made, and a container's output changes none."""

import json

import pytest
from msgspec.structs import replace

from cluster.agent.task_machine import Step, report_of_failure
from cluster.engine.errors import response_error
from cluster.executor.observed_container import check_failure
from cluster.model.tasks.explanations import explain
from cluster.model.tasks.task import Checks, FailedCheck, TaskStatus
from cluster.model.tasks.task_state import TaskState
from tests.support.outputs import OUTPUTS
from tests.unit.cluster.agent.running_worker import ONE, at_work, until
from tests.unit.cluster.agent.tasks import a_task

SERVER = replace(a_task("one"), checks=Checks(may_recover=True))


def inspected(code, output):
    at = "2027-01-09T10:00:00Z"
    return {
        "State": {"Health": {"Log": [{"ExitCode": code, "Output": output, "Start": at, "End": at}]}}
    }


@pytest.mark.parametrize("output", OUTPUTS)
async def test_the_output_of_a_check_is_shown_and_decides_nothing(tmp_path, output):
    assert check_failure(inspected(1, output)) == FailedCheck()
    async with at_work(tmp_path) as bench:
        reports = bench.worker.reporter.newest
        bench.executor.health_after_start = "healthy"
        bench.executor.check_output = output
        bench.assign(SERVER)
        await bench.until_state(TaskState.RUNNING)
        bench.executor.change(ONE, health="unhealthy")
        await until(lambda: reports[ONE].failed_check)
        assert (reports[ONE].reason, reports[ONE].failed_check) == ("unhealthy", FailedCheck())
        cause, next_step = explain(reports[ONE])
        assert cause.startswith(f"its health check failed: {output}")
        assert not next_step

        bench.change(a_task("one"))
        await bench.until_state(TaskState.FAILED)
        assert reports[ONE].reason == "stopped-unhealthy"
        cause, next_step = explain(reports[ONE])
        assert cause.startswith(f"its health check failed: {output}")
        assert next_step.startswith("Fix what its health check reports")


@pytest.mark.parametrize(
    ("code", "output", "failure"),
    [
        (127, "", FailedCheck(is_broken=True)),
        (126, "Health check exceeded timeout (5s)", FailedCheck(is_broken=True)),
        (-1, "OCI runtime exec failed: no such file", FailedCheck(is_broken=True)),
        (-1, "Health check exceeded timeout (5s): sh: x: not found", FailedCheck(is_slow=True)),
        (28, "", FailedCheck(is_slow=True)),
    ],
)
def test_the_exit_code_says_whether_a_check_is_broken_or_slow(code, output, failure):
    assert check_failure(inspected(code, output)) == failure


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        ('exec: "x": executable file not found in $PATH: unknown', "no-program"),
        ("Bind for 0.0.0.0:80 failed: port is already allocated", "port-taken"),
        ("invalid mount config: bind source path does not exist: /x", "no-bind-source"),
        ("mkdir /var/lib/docker/x: no space left on device", "no-space"),
        ("an error of tomorrow", "not-started"),
    ],
)
def test_a_refusal_of_the_engine_gets_its_reason_where_it_enters(message, reason):
    error = response_error(400, json.dumps({"message": message}).encode())
    report = report_of_failure(Step.START, error)
    assert report.error[:2] == (reason, f"starting container failed: {message}")


@pytest.mark.parametrize("error", ["", "no suitable node (x)", "task: non-zero exit (1)"])
def test_a_task_without_a_reason_shows_its_text(error):
    assert explain(TaskStatus(error=error)) == (error, "")
