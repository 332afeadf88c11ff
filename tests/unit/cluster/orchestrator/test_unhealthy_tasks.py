"""What the leader does with the failed checks and closed ports that nodes report."""

import pytest

from cluster.dispatcher.assignments import Assignments
from cluster.dispatcher.task_checks import checks_of
from cluster.model.services.service import ReplicatedMode, RestartPolicy, ServiceMode, UpdateConfig
from cluster.model.tasks.task import Checks, FailedCheck
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS
from stack.engine_api.extensions import Dependency, Extensions, label_text
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.support.cluster_model import Behaviour
from tests.unit.cluster.orchestrator.deployed_shop import (
    NEVER_STARTS,
    deployed,
    labels,
    report,
    service,
)
from tools.support.builders import make_node, make_service

FAILED = FailedCheck()
START_FIRST = UpdateConfig(order="start-first")


def survivors(model, tasks):
    stored = (model.state.task(task.id) for task in tasks)
    return sum(task is not None and task.is_active for task in stored)


def starting(model):
    return [task for task in model.wanted("web") if task.status.state is TaskState.STARTING]


def scale(model, name, replicas):
    model.change_service(name, mode=ServiceMode(replicated=ReplicatedMode(replicas=replicas)))


def test_tasks_that_recover_stay():
    model = deployed(service("web", replicas=3))
    tasks = model.running("web")
    for _ in range(3):
        report(model, tasks, failed_check=FAILED)
        model.run_for(80)
        report(model, tasks, failed_check=None)
    model.run_for(600)
    assert survivors(model, tasks) == 3


@pytest.mark.parametrize("is_global", [False, True])
@pytest.mark.parametrize(("lead_s", "left_s"), [(0, 90), (35, 55), (150, 15)])
def test_the_time_to_recover_counts_from_the_first_failed_check(lead_s, left_s, is_global):
    model = deployed(service("web", is_global=is_global))
    tasks = model.running("web")
    report(model, tasks, failed_check=FailedCheck(lead_ns=lead_s * SECOND_NS, has_data=True))
    model.run_leaderless_for(left_s - 1)
    assert survivors(model, tasks) == 1
    model.run_for(4)
    assert survivors(model, tasks) == 0
    assert len(model.running("web")) == 1


def test_tasks_are_replaced_one_at_a_time_and_use_up_no_attempts():
    policy = RestartPolicy(condition="on-failure", max_attempts=1)
    model = deployed(service("web", replicas=3, restart=policy))
    model.behaviours["web:1"] = Behaviour(start_s=15)
    serving = set()
    model.checks.append(lambda _: serving.add(sum(t.is_serving for t in model.tasks("web"))))
    for _ in range(3):
        tasks = model.running("web")
        report(model, tasks, failed_check=FAILED)
        model.run_for(200)
        assert survivors(model, tasks) == 0
    model.kill_container(model.running("web")[0])
    model.run_for(30)
    assert len(model.running("web")) == 3
    assert serving == {2, 3}


@pytest.mark.parametrize(("update", "staying"), [(None, 2), (START_FIRST, 3)])
def test_a_replacement_that_does_not_help_spares_the_others(update, staying):
    model = deployed(service("web", replicas=3, update=update))
    model.behaviours["web:1"] = NEVER_STARTS
    tasks = model.running("web")
    report(model, tasks, failed_check=FAILED)
    model.run_for(100)
    for _ in range(8):
        [replacement] = starting(model)
        assert replacement.is_proven
        report(model, [replacement], failed_check=FAILED)
        model.run_for(290)
        assert survivors(model, [replacement]) == 1
        model.run_for(20)
        assert survivors(model, [replacement]) == 0
    assert survivors(model, tasks) == staying


@pytest.mark.parametrize("is_stopped", [False, True])
def test_no_task_is_replaced_while_a_dependency_of_a_dependency_is_down(is_stopped):
    db = service("db", restart=None if is_stopped else RestartPolicy(condition="none"))
    model = deployed(db, service("api", "db"), service("web", "api"))
    tasks = model.running("web")
    if is_stopped:
        scale(model, "db", 0)
    else:
        report(model, model.running("db"), failed_check=FAILED)
    report(model, tasks, failed_check=FAILED)
    model.run_for(3600)
    report(model, model.running("db"), failed_check=None)
    scale(model, "db", 1)
    model.run_for(80)
    assert survivors(model, tasks) == 1
    model.run_for(30)
    assert survivors(model, tasks) == 0


@pytest.mark.parametrize(("has_data", "staying"), [(True, 2), (False, 0)])
def test_a_start_that_hangs_is_repeated_only_without_data(has_data, staying):
    model = deployed(service("web", replicas=2))
    model.behaviours["web:1"] = NEVER_STARTS
    for task in model.running("web"):
        model.kill_container(task)
    model.run_for(10)
    tasks = starting(model)
    assert len(tasks) == 2
    model.behaviours.clear()
    report(model, tasks, failed_check=FailedCheck(has_data=has_data))
    model.run_for(3600)
    assert survivors(model, tasks) == staying


def test_a_hanging_task_makes_room_for_its_replacement():
    model = deployed(service("web", update=START_FIRST, host_ports=[80]))
    tasks = model.running("web")
    report(model, tasks, failed_check=FAILED)
    model.run_for(100)
    assert survivors(model, tasks) == 0
    assert len(model.running("web")) == 1


def test_a_hanging_task_is_replaced_while_an_update_is_paused():
    model = deployed(
        service("web", replicas=3, update=UpdateConfig(parallelism=1, delay=5 * SECOND_NS))
    )
    model.behaviours["web:2"] = Behaviour(crash_after_s=1)
    model.change_image("web", "web:2")
    model.run_for(60)
    hanging, other = (t for t in model.running("web") if t.spec.container.image == "web:1")
    report(model, [hanging], failed_check=FAILED)
    model.run_for(110)
    assert (survivors(model, [hanging]), survivors(model, [other])) == (0, 1)


def test_a_hanging_task_keeps_its_spec_while_the_next_release_waits_for_a_job():
    job = service("job", restart=RestartPolicy(condition="none"))
    model = deployed(job, service("web"))
    waits = Extensions(depends_on={"job": Dependency(condition="service_completed_successfully")})
    template = make_service("web", image="web:2").spec.task_template
    model.change_service(
        "web", task_template=template, labels=labels() | {EXTENSION_LABEL: label_text(waits)}
    )
    tasks = model.running("web")
    report(model, tasks, failed_check=FAILED)
    model.run_for(110)
    assert survivors(model, tasks) == 0
    assert [task.spec.container.image for task in model.running("web")] == ["web:1"]


def test_a_new_release_is_not_proven():
    model = deployed(service("web"))
    model.change_image("web", "web:2")
    model.run_for(10)
    assert [task.is_proven for task in model.running("web")] == [False]


@pytest.mark.parametrize(
    ("by_stack", "delay", "running"), [(True, None, 1), (True, 5 * SECOND_NS, 0), (False, None, 0)]
)
def test_a_crash_is_followed_by_a_restart_at_once_as_under_compose(by_stack, delay, running):
    model = deployed(service("web", restart=RestartPolicy(delay=delay)), by_stack=by_stack)
    model.kill_container(model.running("web")[0])
    model.run_for(1)
    assert len(model.running("web")) == running


def test_a_closed_port_replaces_nothing():
    model = deployed(service("web", port=80))
    tasks = model.running("web")
    report(model, tasks, closed_ports=(80,))
    model.run_for(3600)
    assert survivors(model, tasks) == 1


@pytest.mark.parametrize(("closed", "staying"), [((), 1), ((80,), 0)])
def test_a_drain_keeps_an_old_task_only_while_it_alone_answers(closed, staying):
    model = deployed(service("web", port=80, update=START_FIRST))
    tasks = model.running("web")
    report(model, tasks, closed_ports=closed)
    model.behaviours["web:1"] = NEVER_STARTS
    model.put(make_node("b"))
    model.set_node("a", availability="drain")
    model.run_for(5)
    report(model, starting(model), closed_ports=(80,), error="closed")
    assert survivors(model, tasks) == staying


def test_a_domain_is_awaited_once_it_has_answered_whatever_its_port_and_service():
    model = deployed(service("web", port=80), service("renamed"))
    [task] = model.running("web")
    assert checks_of(model.state, task) == Checks(ports=(80,), may_recover=True)
    report(model, [task], open_ports=(80,))
    assert checks_of(model.state, task).awaited_ports == (80,)
    model.change_service("renamed", labels=labels(port=81))
    model.remove_service("web")
    assert checks_of(model.state, model.running("renamed")[0]).awaited_ports == (81,)
    model.change_service("renamed", labels=labels())
    assert model.state.stack_by_name("shop").answered == ()


def test_a_node_learns_the_new_port_of_a_domain():
    model = deployed(service("web", port=80))
    stream = Assignments("a")
    [task] = stream.next_message(model.state).tasks
    model.change_service("web", labels=labels(port=81))
    stream.note_change(task.id, model.state)
    assert [sent.checks.ports for sent in stream.next_message(model.state).tasks] == [(81,)]


def test_the_tasks_of_dockers_own_clients_get_no_checks():
    model = deployed(service("web", port=80), by_stack=False)
    assert checks_of(model.state, model.running("web")[0]) is None
