"""The error of a task that never got healthy has fitting advice, and none of its secrets."""

import pytest

from cluster.agent.first_start import with_advice
from cluster.executor.observed_container import failed_check, without_secrets
from cluster.model.task_state import TaskState
from tools.support.builders import make_service, make_task


@pytest.mark.parametrize(
    ("code", "output", "may_be_slow"),
    [
        (1, "nc: invalid option -- 'z'", False),
        (1, "/bin/sh: curl: not found", False),
        (126, "/bin/sh: /check: Permission denied", False),
        (127, "", False),
        (-1, "OCI runtime exec failed: no such file", False),
        (1, "wget: server returned error: HTTP/1.1 404 Not Found", True),
        (2, "/var/run/postgresql:5432 - no response", True),
        (7, "", True),
    ],
)
def test_more_time_is_advised_only_for_a_check_that_can_run(code, output, may_be_slow) -> None:
    task = make_task("t1", make_service("web"), state=TaskState.STARTING)
    printed = failed_check({"State": {"Health": {"Log": [{"ExitCode": code, "Output": output}]}}})
    error = with_advice(printed, task, task.status)
    assert output in error
    assert ("start_period" in error) == may_be_slow


@pytest.mark.parametrize("name", ["SECRET_KEY", "SECRET_KEY_BASE", "STRIPE_KEY", "PASSWORD_DB"])
def test_the_value_of_a_telling_variable_is_left_out(name: str) -> None:
    shown = without_secrets("hunter22 at db.local", [f"{name}=hunter22", "HOST=db.local"], ())
    assert shown == "(not shown) at db.local"
