import pytest
from msgspec.structs import replace

from cluster.model.services.service import Service, UpdateStatus
from cluster.model.tasks.task_state import TaskState
from cluster.orchestrator.global_services import GlobalServices
from cluster.store.change import ChangePlan, StoredObject
from tools.support.builders import (
    counting_ids,
    make_node,
    make_service,
    make_state,
    make_task,
    seconds,
)

S = TaskState
AGENT = make_service("agent", is_global=True, constraints=["node.labels.disk==ssd"])
SSD = {"disk": "ssd"}


def plan(*objects: StoredObject) -> ChangePlan:
    return GlobalServices().reconcile(make_state(*objects), "agent", seconds(100), counting_ids())


def test_each_suitable_node_gets_one_task() -> None:
    made = plan(
        AGENT,
        make_node("a", labels=SSD),
        make_node("b"),
        make_node("c", labels=SSD, availability="pause"),
        make_node("d", labels=SSD, availability="drain"),
        make_node("e", labels=SSD, state="down"),
        make_node("f", labels=SSD),
    ).create
    assert [(t.node_id, t.slot, t.name) for t in made] == [("a", 0, "agent.a"), ("f", 0, "agent.f")]


@pytest.mark.parametrize(
    "node",
    [
        make_node("a", labels=SSD, state="down"),
        make_node("a", labels=SSD, availability="drain"),
        make_node("a"),
    ],
)
def test_the_task_of_an_unsuitable_node_is_shut_down(node: StoredObject) -> None:
    step = plan(AGENT, node, make_task("t", AGENT, node="a"))
    assert [(t.id, t.desired_state) for t in step.update] == [("t", S.SHUTDOWN)]
    assert step.create == ()


def test_tasks_of_a_removed_node_are_removed() -> None:
    step = plan(AGENT, make_task("t", AGENT, node="gone"))
    assert [(t.id, t.desired_state) for t in step.update] == [("t", S.REMOVE)]


@pytest.mark.parametrize("changes", [{"availability": "pause"}, {"state": "unknown"}])
def test_an_unavailable_node_keeps_its_task(changes: dict[str, str]) -> None:
    node = make_node("a", labels=SSD, **changes)
    assert plan(AGENT, node, make_task("t", AGENT, node="a")).is_empty
    step = plan(AGENT, node, make_task("t", AGENT, node="a", state=S.FAILED))
    assert (step.create, [t.desired_state for t in step.update]) == ((), [S.SHUTDOWN])


def test_removed_and_replicated_services_are_ignored() -> None:
    assert plan(make_node("a")).is_empty
    assert plan(make_node("a"), make_service("agent")).is_empty


@pytest.mark.parametrize("state", ["unknown", "ready", "down"])
def test_an_update_is_complete_only_when_all_nodes_are_known(state: str) -> None:
    started = UpdateStatus(
        state="updating", started_at=seconds(10), since=seconds(10), message="", outdated_slots=2
    )
    service = replace(AGENT, update_status=started)
    step = plan(
        service,
        make_node("a", labels=SSD),
        make_task("t", service, node="a", running_since=20),
        make_node("b", labels=SSD, state=state),
        make_task("u", service, node="b", running_since=20),
    )
    ends = [s.update_status.state for s in step.update if isinstance(s, Service)]
    assert ends == ([] if state == "unknown" else ["completed"])
