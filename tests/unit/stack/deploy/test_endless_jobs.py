"""A job that is deployed as a service gets a reason, although none of its tasks fails."""

import copy
import json

import pytest

from stack.compose.loader import load
from stack.compose.source import Source, SourceFile
from stack.deploy.planning.plan import updated_spec
from stack.deploy.waiting.progress import progress_of
from stack.engine_api.rollout_rules import STOPPED_FROM_OUTSIDE, ServiceFacts, TaskFacts
from stack.engine_api.rollout_verdicts import find_restart_loop
from stack.engine_api.well_known import MAY_COMPLETE_LABEL
from stack.translate.stack_spec import stack_spec


@pytest.mark.parametrize(("slots", "is_named"), [((1, 1), True), ((1,), False), ((1, 2), False)])
def test_a_slot_that_ends_well_twice_is_told_how_to_be_a_job(slots, is_named) -> None:
    service = {"ID": "s", "Spec": {"Name": "migrate", "Mode": {"Replicated": {"Replicas": 2}}}}
    tasks = [
        {"ID": str(n), "Slot": slot, "DesiredState": "shutdown", "Status": {"State": "complete"}}
        for n, slot in enumerate(slots)
    ]
    reason = progress_of(service, tasks, tasks, ()).event.reason
    assert ('a job needs restart: "no"' in reason) == is_named


def test_a_loop_is_named_also_while_a_task_runs() -> None:
    service = {"ID": "s", "Spec": {"Name": "seed"}}
    tasks = [
        {"ID": str(n), "Slot": 1, "DesiredState": desired, "Status": {"State": state}}
        for n, (desired, state) in enumerate([*[("shutdown", "complete")] * 2, ("running",) * 2])
    ]
    assert 'a job needs restart: "no"' in progress_of(service, tasks, tasks, ()).line


def exits(*ended_s: int, **more: object) -> tuple[TaskFacts, ...]:
    facts = {"place": 1, "state": "complete", "is_wanted": False, "is_brief": True, **more}
    return tuple(TaskFacts(id=f"t{one}", since_s=one, **facts) for one in ended_s)


def database(state: str, since_s: int) -> ServiceFacts:
    return ServiceFacts("db", (TaskFacts("db", 1, state, since_s=since_s),), wanted=1)


@pytest.mark.parametrize(
    ("tasks", "db", "has_failed"),
    [
        (exits(1, 7, 13), database("running", 1), True),
        (exits(1, 7), database("running", 1), False),
        (exits(1, 7, 13), database("starting", 1), False),
        (exits(1, 7, 13), database("running", 12), False),
        (exits(1, 7, 13, 19, 25), database("running", 12), True),
        (exits(60, 120, 180, is_brief=False), database("running", 1), False),
        (exits(1, 7, 13, is_new=False), database("running", 1), False),
        (exits(1, 7, 13, message=STOPPED_FROM_OUTSIDE), database("running", 1), False),
        ((*exits(1, 7), *exits(90, is_brief=False), *exits(96)), database("running", 1), False),
    ],
)
def test_a_deployment_ends_once_it_waits_only_for_a_loop(tasks, db, has_failed) -> None:
    tool = ServiceFacts("tool", tasks, wanted=1, has_restart_policy=True)
    loop = find_restart_loop([db, tool])
    assert bool(loop) == has_failed
    if loop:
        assert loop[1].reason.startswith("tool: a task ended at once with exit code 0, 3 times")
        assert loop[1].task_id == tasks[-1].id


@pytest.mark.parametrize(
    ("policy", "ended", "is_brief"),
    [({}, "00:06", True), ({}, "00:30", False), ({"Delay": 30 * 10**9}, "00:31", True)],
)
def test_the_delay_of_a_restart_is_no_time_that_a_task_has_run(policy, ended, is_brief) -> None:
    task = {
        "ID": "t",
        "CreatedAt": "2026-01-01T00:00:00Z",
        "Spec": {"RestartPolicy": policy},
        "Status": {"State": "complete", "Timestamp": f"2026-01-01T00:{ended}Z"},
    }
    progress = progress_of({"ID": "s", "Spec": {"Name": "tool"}}, [task], [task], ())
    assert bool(progress.facts.brief_runs) == is_brief


def spec_of(**keys: object) -> dict:
    text = json.dumps({"services": {"seed": {"image": "busybox", **keys}}})
    source = Source((SourceFile("compose.yml", text.encode()),), "/shop", {}, "/root")
    return stack_spec(load(source, "shop").compose).services[0]


def test_only_a_service_that_may_be_a_job_may_complete() -> None:
    assert MAY_COMPLETE_LABEL in spec_of()["Labels"]
    server = {"restart": "always", "deploy": {}, "ports": ["80"], "x-stack": {"http": "a.test:80"}}
    for key, value in server.items():
        assert MAY_COMPLETE_LABEL not in spec_of(**{key: value})["Labels"]


@pytest.mark.parametrize("policy", [{}, {"RestartPolicy": {"Condition": "none"}}])
def test_a_running_service_without_the_label_is_not_changed(policy) -> None:
    wanted = spec_of()
    wanted["TaskTemplate"] |= policy  # as of one whose completion another awaits
    earlier = copy.deepcopy(wanted)
    del earlier["Labels"][MAY_COMPLETE_LABEL]
    assert updated_spec({"Spec": earlier}, wanted) == earlier
    assert updated_spec({"Spec": wanted}, wanted) == wanted


def test_a_service_that_gives_up_its_restart_key_may_complete() -> None:
    assert updated_spec({"Spec": spec_of(restart="always")}, spec_of()) == spec_of()
