import pytest

from cluster.model.tasks.task_state import TaskState
from cluster.orchestrator.global_services import GlobalServices
from cluster.orchestrator.replicated_services import ReplicatedServices
from cluster.store.change import Change, Created, Deleted, Updated
from tools.support.builders import make_cluster, make_node, make_service, make_state, make_task

S = TaskState
WEB, AGENT = make_service("web"), make_service("agent", is_global=True)
TASK = make_task("t", WEB, node="a")
STATE = make_state(make_node("a"), WEB, AGENT, TASK)


def affected(change: Change) -> tuple[list[str], list[str]]:
    return (
        list(ReplicatedServices().keys_of(change, STATE)),
        list(GlobalServices().keys_of(change, STATE)),
    )


def test_changes_of_a_service_affect_it() -> None:
    assert affected(Updated(WEB)) == (["web"], [])
    assert affected(Created(AGENT)) == ([], ["agent"])
    assert affected(Deleted(make_service("gone"))) == ([], [])


@pytest.mark.parametrize("state", [S.READY, S.RUNNING, S.FAILED, S.SHUTDOWN])
def test_states_of_tasks_that_affect_their_slot(state: TaskState) -> None:
    assert affected(Updated(make_task("t", WEB, state=state))) == (["web 1"], [])


@pytest.mark.parametrize(
    "state", [S.NEW, S.PENDING, S.ASSIGNED, S.ACCEPTED, S.PREPARING, S.STARTING]
)
def test_states_of_tasks_that_affect_no_service(state: TaskState) -> None:
    assert affected(Updated(make_task("t", WEB, state=state))) == ([], [])
    assert affected(Deleted(make_task("t", WEB, state=state))) == (["web 1"], [])


def test_a_node_affects_the_services_on_it_and_all_global_ones() -> None:
    assert affected(Updated(make_node("a"))) == (["web 1"], ["agent a"])
    assert affected(Created(make_node("b"))) == ([], ["agent b"])


def test_the_cluster_affects_no_service() -> None:
    assert affected(Updated(make_cluster())) == ([], [])


def test_services_are_listed_by_mode() -> None:
    assert ReplicatedServices().all_keys(STATE) == ["web"]
    assert GlobalServices().all_keys(STATE) == ["agent"]
