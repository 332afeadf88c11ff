"""Which tasks get visitors while some of them fail their checks."""

import pytest
from msgspec.structs import replace

from cluster.agent.task_health import with_failed_check
from cluster.dispatcher.network_endpoints import task_endpoints
from cluster.model.networks.network_view import NetworkView, backends_in
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.tasks.task import FailedCheck, TaskStatus
from cluster.model.tasks.task_state import TaskState
from tools.support.builders import make_node, make_service, make_state, make_task

TASK = make_task("task", make_service("web"), node="a")
SLOW = with_failed_check(TASK, TASK.status, FailedCheck(is_slow=True), "")
STARTING = TaskStatus(state=TaskState.STARTING, awaits_health=True)
STUCK = replace(STARTING, error="not healthy yet: 500")
TASKS = {
    "healthy": TASK,
    "failing": replace(TASK, status=with_failed_check(TASK, TASK.status, FailedCheck(), "500")),
    "slow": replace(TASK, status=SLOW),
    "closed": replace(TASK, status=replace(TASK.status, closed_ports=(80,))),
    "hanging": replace(TASK, status=replace(SLOW, closed_ports=(80,))),
    "starting": replace(TASK, status=STARTING, is_proven=True),
    "half-open": replace(TASK, status=replace(STARTING, closed_ports=(81,))),
    "bad-release": replace(TASK, status=STUCK),
    "stuck-restart": replace(TASK, status=STUCK, is_proven=True),
}


@pytest.mark.parametrize(
    ("tasks", "chosen"),
    [
        ("healthy failing failing closed", "healthy"),
        ("failing slow closed stuck-restart", "failing slow"),
        ("closed closed half-open", "closed closed"),
        ("healthy slow", "healthy"),
        ("healthy slow slow failing", "healthy slow slow"),
        ("healthy hanging hanging", "healthy"),
        ("starting bad-release half-open stuck-restart", "half-open stuck-restart"),
    ],
)
def test_the_best_tasks_get_the_connections(tasks, chosen):
    state = make_state(replace(make_node("a"), network_index=1))
    endpoints = []
    for name in tasks.split():
        task = replace(TASKS[name], networks=(NetworkAttachment(network_id="n", address=name),))
        endpoints.append(task_endpoints(state, task)["n"])
    view = NetworkView(id="n", name="n", vni=1, subnet="", gateway="", tasks=tuple(endpoints))
    assert backends_in(view) == {"web": chosen.split()}
