"""The phase, the counts and the reason of a service, as its line of progress shows them."""

from typing import Any

import pytest

from cluster.api.convert.conditions import condition_json
from cluster.conditions.condition import Condition, condition_of
from cluster.model.services.service import GlobalJobMode, ReplicatedJobMode
from cluster.model.tasks.task_state import TaskState
from stack.deploy.events import line_of
from stack.deploy.waiting.converge import event_of
from stack.engine_api.proxy import SERVICE as PROXY
from tests.unit.cluster.conditions.stored_services import (
    BEGAN_S,
    COMPLETE,
    EXIT,
    FAILED,
    NEVER,
    NO_IMAGE,
    NO_NODE,
    PUT_OFF,
    REJECTED,
    RUNNING,
    UNPLACED,
    needing,
    service,
    task,
    update,
)
from tools.support.builders import make_state, seconds

NOW = seconds(BEGAN_S + 9)
HOOK = "pre_start step 1 of 2 (migrate) is running"
TWICE = ReplicatedJobMode(max_concurrent=2, total_completions=2)
NEEDS = needing(db="service_healthy", job="service_completed_successfully")
RUN = {"desired": TaskState.COMPLETE}


def condition(objects: list[Any]) -> Condition:
    return condition_of(make_state(*objects), objects[0], NOW)


@pytest.mark.parametrize(
    ("objects", "phase", "line"),
    [
        (service(RUNNING), "running", "1/1 running"),
        (service(task("preparing")), "starting", "0/1 running"),
        (service(RUNNING, status=update("updating")), "updating", "1/1 updated"),
        (service(RUNNING, UNPLACED | {"slot": 2}, replicas=2), "waiting", f"1/2 running: {NO_NODE}"),
        (service(task("preparing", HOOK, reason="hook-running")), "waiting", f"0/1 running: {HOOK}"),
        (service(REJECTED), "failed", f"0/1 running: {NO_IMAGE}"),
        (service(REJECTED, status=update("paused", blames="web0")), "stopped", f"0/1 running: {NO_IMAGE}"),
        (service(FAILED, task("starting", at=4)), "starting", f"0/1 running: {EXIT}"),
        (service(FAILED, task("shutdown", at=2), task("starting", at=4)), "starting", "0/1 running"),
        (service(is_global=True), "starting", "0/? running"),
        (service(task("running", node="a"), task("preparing", node="b"), is_global=True), "starting", "1/2 running"),
        (service(COMPLETE | RUN | {"slot": 0}, RUNNING | RUN, job=TWICE), "starting", "1/2 completed"),
        (service(task("complete", node="a", slot=0, **RUN), task("running", node="b", slot=0, **RUN), job=GlobalJobMode()), "starting", "1/2 completed"),
        (service(labels=NEEDS) + service(name="db") + service(name="job", restart=NEVER), "waiting", "0/1 running: waits for db to be healthy, job to complete"),
        (service(labels=NEEDS) + service(RUNNING, name="db") + service(RUNNING, name="job", restart=NEVER), "waiting", "0/1 running: waits for job to complete"),
    ],
)  # fmt: skip
def test_a_line_has_the_counts_and_one_reason(objects, phase, line) -> None:
    shown = condition_json(make_state(*objects), condition(objects))
    event = event_of({"Spec": {"Name": "web"}, "Condition": shown})
    assert (event.phase, line_of(event)) == (phase, f"web: {line}")


@pytest.mark.parametrize(
    ("rows", "is_loop"),
    [
        ([COMPLETE, COMPLETE], True),
        ([COMPLETE, COMPLETE, RUNNING, task("running", slot=2)], True),
        ([COMPLETE], False),
        ([COMPLETE, task("complete", slot=2)], False),
    ],
)
def test_a_slot_that_ends_well_twice_is_told_how_to_be_a_job(rows, is_loop) -> None:
    objects = service(*rows, replicas=2)
    shown = condition_json(make_state(*objects), condition(objects))
    event = event_of({"Spec": {"Name": "web"}, "Condition": shown})
    assert ('a job needs restart: "no"' in event.reason) == is_loop


@pytest.mark.parametrize(
    ("objects", "is_given_up"),
    [
        (service(FAILED, restart=NEVER), True),
        (service(COMPLETE, restart=NEVER), False),
        (service(restart=NEVER), False),
        (service(FAILED, FAILED, FAILED, PUT_OFF), True),
        (service(FAILED, FAILED, PUT_OFF), False),
        (service(FAILED, FAILED, FAILED, task("starting")), False),
        (service(FAILED, FAILED, FAILED, PUT_OFF, task("running", slot=2), replicas=2), False),
    ],
)
def test_a_service_is_given_up_if_no_task_is_tried_again_soon(objects, is_given_up) -> None:
    assert condition(objects).is_given_up == is_given_up


def test_a_renamed_service_is_said_to_lack_the_port_of_its_predecessor() -> None:
    reason = condition(service(RUNNING, ingress_ports=[8080])).reason
    assert reason.summary.startswith("gets port 8080 when --prune")


def test_a_waiting_proxy_is_not_said_to_need_prune() -> None:
    reason = condition(service(RUNNING, name=PROXY, ingress_ports=[80])).reason
    assert reason.summary.startswith("gets port 80 when no other service publishes it")
