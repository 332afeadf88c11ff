"""A condition names the node that a service was lost with, and the containers that were killed."""

import pytest
from msgspec.structs import replace

from cluster.conditions.condition import condition_of, condition_with
from cluster.conditions.progress import Progress, Window, recent
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from tools.support.builders import make_node, make_service, make_state, make_task, seconds

WEB = make_service("web", replicas=2)
NOW = seconds(100)


def killed(name: str, slot: int) -> Task:
    stopped = TaskState.SHUTDOWN
    task = make_task(name, WEB, slot=slot, node="n1", state=stopped, desired=stopped, at=90)
    return replace(task, status=replace(task.status, killed_after_ns=seconds(10)))


@pytest.mark.parametrize(
    ("window", "count"),
    [(Window(seconds(80)), 1), (Window(seconds(95)), 0), (Window(seconds(0)), 0), (recent(NOW), 0)],
)
def test_only_the_command_that_has_killed_containers_warns_and_once(
    window: Window, count: int
) -> None:
    state = make_state(make_node("n1"), WEB, killed("t1", 1), killed("t2", 2))
    warnings = condition_with(state, Progress(state, WEB, window), NOW).warnings
    assert len(warnings) == count
    assert all("10 s" in text and "stop_grace_period" in text for text in warnings)


@pytest.mark.parametrize("is_down", [True, False])
def test_a_task_without_a_node_names_the_dead_one_before_it(is_down: bool) -> None:
    node = make_node("n2", hostname="h2")
    if is_down:
        node = replace(node, status=replace(node.status, state="down"))
    lost = make_task("t1", WEB, node="n2", desired=TaskState.SHUTDOWN, at=1, made_at=1)
    error = "no suitable node (host-mode port already in use on 1 node)"
    pending = make_task(
        "t2", WEB, state=TaskState.PENDING, at=9, made_at=9, error=error, reason="host-port-in-use"
    )
    reason = condition_of(make_state(node, WEB, lost, pending), WEB, NOW).reason
    assert reason is not None
    assert ("h2 is down" in reason.summary) == is_down
