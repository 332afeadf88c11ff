"""A service whose file says nothing of restarts is done when it exits with 0 by itself."""

import pytest
from msgspec.structs import replace

from cluster.api.convert.services import service_status
from cluster.features.doctor.findings.services import service_findings
from cluster.locality.claims import observe
from cluster.model.services.service import RestartPolicy
from cluster.model.tasks.observed_container import ObservedContainer, completion_message
from cluster.model.tasks.task_state import TaskState
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import MAY_COMPLETE_LABEL
from tests.support.cluster_model import ClusterModel
from tools.support.builders import make_cluster, make_node, make_service

LABELS = {MAY_COMPLETE_LABEL: "true"}


def running(labels: dict[str, str], restart: RestartPolicy | None = None) -> ClusterModel:
    seed = make_service("seed", labels=labels, restart=restart)
    model = ClusterModel(make_cluster(), make_node("a"), make_node("b"), seed)
    model.run_for(10)
    return model


def exit_with_0(model: ClusterModel, *, is_stopped: bool = False, is_older: bool = False) -> None:
    [task] = model.running("seed")
    container = ObservedContainer(container_id="c", exit_code=0, is_stopped=is_stopped)
    message = "finished" if is_older else completion_message(container, task.service_labels)
    tx = Transaction(model.state, model.now)
    status = replace(task.status, state=TaskState.COMPLETE, message=message, timestamp=model.now)
    observe(tx, task, status)
    model._commit(tx)
    model.run_for(10)


def findings(model: ClusterModel) -> list[tuple[str, str]]:
    return [(one.text, one.remedy) for one in service_findings(model.state, model.now)]


def test_a_completed_task_is_not_repeated_when_its_node_is_drained_or_lost() -> None:
    model = running(LABELS)
    exit_with_0(model)
    [task] = model.tasks("seed")
    model.set_node(task.node_id, availability="drain")
    model.lose_node(task.node_id)
    model.change_leader()
    model.run_for(2 * 24 * 3600)
    assert [one.id for one in model.tasks("seed")] == [task.id]
    assert service_status(model.service("seed"), [task], frozenset())["CompletedTasks"] == 1
    assert findings(model) == []
    model.change_image("seed", "seed:2")
    model.run_for(10)
    assert model.running("seed")


@pytest.mark.parametrize("how", ["is_stopped", "is_older"])
def test_it_is_restarted_unless_its_node_has_seen_it_end_by_itself(how: str) -> None:
    model = running(LABELS)
    exit_with_0(model, **{how: True})
    assert model.running("seed")


def test_a_restart_policy_counts_more_and_without_the_label_the_default_holds_again() -> None:
    model = running(LABELS, RestartPolicy(condition="any"))
    exit_with_0(model)
    assert model.running("seed")
    model = running(LABELS)
    exit_with_0(model)
    model.change_service("seed", labels={})
    model.run_for(10)
    assert model.running("seed")


@pytest.mark.parametrize(
    ("restart", "is_stopped", "is_named"),
    [(None, False, True), (None, True, False), (RestartPolicy(condition="any"), False, False)],
)
def test_the_doctor_names_a_loop_that_nobody_has_asked_for(restart, is_stopped, is_named) -> None:
    model = running({}, restart)
    exit_with_0(model, is_stopped=is_stopped)
    assert findings(model) == []
    exit_with_0(model, is_stopped=is_stopped)
    text = "service seed: it ends with exit code 0 and is started again"
    remedy = 'a job needs restart: "no", a server restart: always'
    assert findings(model) == [(text, remedy)] * is_named
