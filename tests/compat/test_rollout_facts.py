"""The client derives the same facts about a service from the API as the leader from its store."""

from typing import Any, cast

import pytest
from msgspec.structs import replace

from cluster.api.convert.services import service_json, service_status
from cluster.api.convert.tasks import task_json
from cluster.model.services.service import RestartPolicy, Service, UpdateStatus
from cluster.model.stack import Rollout
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.orchestrator.outdated_tasks import present_tasks
from cluster.orchestrator.rollout_outcome import service_facts
from stack.deploy.waiting.progress import progress_of, update_id
from stack.engine.payloads import Service as ShownService
from stack.engine.payloads import Task as ShownTask
from tools.support.builders import make_service, make_state, make_task, seconds

ROLLOUT = Rollout(revision=2, former=1, began_at=seconds(10), timeout_ns=60, stable_ns=0)
ONCE = RestartPolicy(condition="on-failure", max_attempts=2)
WEB = make_service("web", replicas=3, restart=ONCE)
EVERYWHERE = make_service("everywhere", is_global=True)
STOP = TaskState.SHUTDOWN

CASES: dict[str, tuple[Service, tuple[Task, ...]]] = {
    "replicated": (
        WEB,
        (
            make_task("a", WEB, slot=1, at=20, made_at=11),
            make_task(
                "b",
                WEB,
                slot=2,
                at=20,
                made_at=12,
                state=TaskState.FAILED,
                desired=STOP,
                error="exit 1",
            ),
            make_task(
                "c",
                WEB,
                slot=2,
                at=21,
                made_at=13,
                state=TaskState.PENDING,
                error="no suitable node",
            ),
            make_task("d", WEB, slot=3, at=5, made_at=1, state=TaskState.COMPLETE, desired=STOP),
        ),
    ),
    "global": (
        EVERYWHERE,
        (
            make_task("a", EVERYWHERE, node="n1", at=20, made_at=11),
            make_task(
                "b",
                EVERYWHERE,
                node="n2",
                at=20,
                made_at=12,
                state=TaskState.REJECTED,
                desired=STOP,
                error="no",
            ),
            make_task(
                "c",
                EVERYWHERE,
                node="n2",
                at=21,
                made_at=13,
                state=TaskState.READY,
                desired=TaskState.READY,
            ),
        ),
    ),
    "a paused update": (
        replace(
            WEB, update_status=UpdateStatus(state="paused", since=seconds(20), message="task b")
        ),
        (
            make_task(
                "b", WEB, at=20, made_at=12, state=TaskState.FAILED, desired=STOP, error="exit 1"
            ),
        ),
    ),
    "without tasks": (EVERYWHERE, ()),
}


@pytest.mark.parametrize("case", CASES)
def test_client_and_leader_describe_a_service_alike(case: str) -> None:
    service, tasks = CASES[case]
    state = make_state(service, *tasks)
    shown: Any = service_json(service, state)
    shown["ServiceStatus"] = service_status(service, tasks, frozenset())
    listed = {task.id: cast("ShownTask", task_json(task, state)) for task in tasks}
    current = [listed[task.id] for task in present_tasks(state, service)]
    seen = {task.id for task in tasks if task.status.timestamp < ROLLOUT.began_at}
    assert update_id(cast("ShownService", shown)) not in seen
    by_client = progress_of(shown, current, [*listed.values()], seen).facts
    by_leader = service_facts(state, service, ROLLOUT, seconds(30))
    # only the client asks whether a service crashed before it was deployed again
    without_texts = [
        task._replace(error="", message="", failed_soon=False) for task in by_client.tasks
    ]
    assert without_texts == [task._replace(error="", message="") for task in by_leader.tasks]
    assert [t.error for t in by_client.tasks if t.state == "failed"] == [
        t.error for t in by_leader.tasks if t.state == "failed"
    ]
    assert by_client._replace(tasks=()) == by_leader._replace(tasks=(), unplaced_s=0)
