"""Which processes get the proxy's protection; `scripts/soak server` shows its effect."""

import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from cluster.features.proxy import memory
from cluster.model.meta import Meta
from cluster.model.services.service import TaskSpec
from cluster.model.tasks.observed_container import RunningContainer
from cluster.model.tasks.task import Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from stack.engine_api.proxy import SERVICE, STACK
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.control_groups import CAN_FREEZE, GroupedProcess

CONTAINER = "c0ffee" * 8
ALLOWED_SCORE = 123
"""A machine without CAP_SYS_RESOURCE allows no negative score."""
REFUSED_SCORE = -5000


@pytest.mark.skipif(not CAN_FREEZE, reason="needs to make control groups")
@pytest.mark.parametrize(
    ("container_id", "before", "wanted", "expected"),
    [
        pytest.param(CONTAINER, 0, ALLOWED_SCORE, ALLOWED_SCORE, id="the default"),
        pytest.param(CONTAINER, 7, ALLOWED_SCORE, 7, id="an administrator's score"),
        pytest.param(CONTAINER, 0, REFUSED_SCORE, 0, id="the kernel refuses"),
        pytest.param("decade" * 8, 0, ALLOWED_SCORE, 0, id="another container has the number"),
    ],
)
def test_only_the_default_score_of_the_proxy_is_replaced(
    monkeypatch, container_id, before, wanted, expected
):
    monkeypatch.setattr(memory, "OOM_SCORE", wanted)
    with closing(GroupedProcess(CONTAINER)) as grouped:
        score = Path(f"/proc/{grouped.process.pid}/oom_score_adj")
        score.write_text(str(before))
        container = RunningContainer("task", container_id, grouped.process.pid)
        memory.protect(container)
        assert int(score.read_text()) == expected
    memory.protect(container)  # it has ended, which is no error


def test_a_service_of_another_stack_gets_no_protection_by_its_name():
    def task(task_id, service, stack):
        return Task(
            id=task_id,
            meta=Meta(),
            service_id=task_id,
            service_name=service,
            service_labels={NAMESPACE_LABEL: stack},
            spec=TaskSpec(),
            desired_state=TaskState.RUNNING,
            status=TaskStatus(state=TaskState.RUNNING),
        )

    tasks = [
        task("proxy", SERVICE, STACK),
        task("twin", SERVICE, "shop"),
        task("web", "web", STACK),
    ]
    assert memory.replicas_among(tasks) == ["proxy"]


def test_the_lock_of_a_program_ends_with_its_container():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        containers = [RunningContainer("task", CONTAINER, process.pid)]
        [first] = memory.protect_all(containers, [])
        [second] = memory.protect_all(containers, [first])
        assert (first.closed, second.closed) == (True, False)
    assert memory.protect_all([], [second]) == []
    assert second.closed
