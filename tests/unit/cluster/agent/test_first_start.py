"""The error of a task that never got healthy has fitting advice, and none of its secrets."""

import json

import pytest
from msgspec.structs import replace

from cluster.agent.first_start import with_advice
from cluster.executor.observed_container import check_failure, failed_check, without_secrets
from cluster.model.services.container import HealthCheck
from cluster.model.tasks.task import FailedCheck
from cluster.model.tasks.task_state import TaskState
from stack.engine_api.extensions import EXTENSION_LABEL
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
    at = "2027-01-09T10:00:00Z"
    check = {"ExitCode": code, "Output": output, "Start": at, "End": at}
    inspected = {"State": {"Health": {"Log": [check]}}}
    is_broken = check_failure(inspected).is_broken
    error = with_advice(failed_check(inspected), task, task.status, is_broken=is_broken)
    assert output in error
    assert ("start_period" in error) == may_be_slow


@pytest.mark.parametrize("name", ["SECRET_KEY", "SECRET_KEY_BASE", "STRIPE_KEY", "PASSWORD_DB"])
def test_the_value_of_a_telling_variable_is_left_out(name: str) -> None:
    shown = without_secrets("hunter22 at db.local", [f"{name}=hunter22", "HOST=db.local"], ())
    assert shown == "(not shown) at db.local"


REFUSED = "wget: can't connect to remote host: Connection refused"


@pytest.mark.parametrize(
    ("command", "output", "beginning"),
    [
        ("wget -q http://localhost/", REFUSED, "localhost may mean ::1"),
        ("", f"Connecting to localhost ([::1]:80) | {REFUSED}", "localhost may mean ::1"),
        ("node check.js", "connect ECONNREFUSED ::1:3000", "localhost may mean ::1"),
        ("wget -q http://localhost/", "HTTP/1.1 500", "it never passed"),
        ("curl -f http://127.0.0.1/", "Connection refused", "it never passed"),
        ("curl -f http://secret.word@web/", "502", "it never passed"),
        ("curl -f https://Shop.example/up", "502", "shop.example leads to this container only"),
        ("curl -f https://other.example/", "502", "if other.example is this service's own"),
    ],
)
def test_a_check_of_an_unfit_address_is_told_so(command: str, output: str, beginning: str) -> None:
    task = make_task("t1", make_service("web"), state=TaskState.STARTING)
    check = HealthCheck(test=("CMD-SHELL", command)) if command else None
    spec = replace(task.spec, container_spec=replace(task.spec.container, health_check=check))
    labels = {EXTENSION_LABEL: json.dumps({"http": [{"name": "shop.example", "port": 80}]})}
    task = replace(task, spec=spec, service_labels=labels)
    assert with_advice(output, task, task.status, is_broken=False).startswith(
        f"{output} ({beginning}"
    )


def test_a_container_that_is_left_running_is_not_advised_a_release_that_interrupts_it() -> None:
    task = make_task("t1", make_service("db"), state=TaskState.STARTING)
    error = with_advice(
        "no response", task, replace(task.status, failed_check=FailedCheck()), is_broken=False
    )
    assert "wait" in error
    assert "start_period" not in error
