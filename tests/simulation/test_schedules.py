"""Scheduled services under a clock that the tests move, with leaders that are lost."""

import json
import random
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.services import with_spec
from cluster.errors import FailedPrecondition
from cluster.features.cron.admission import run_now, take_over_schedules, why_not_followed
from cluster.features.cron.findings import schedule_findings
from cluster.model.services.service import GlobalJobMode, ReplicatedJobMode, RestartPolicy, Service
from cluster.model.services.timetable import KEPT_RUNS, Run
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.store.migrations import migrate
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import EXTENSION_LABEL, INTERIM_STOP_LABEL, STOPPED_LABEL
from tests.support.cluster_model import Behaviour, ClusterModel
from tools.support.builders import make_cluster, make_node, make_service
from tools.support.random_cases import cases, seeds, variants_after

ONCE = RestartPolicy(condition="none")
BEHAVIOURS = {
    "quick": Behaviour(finish_after_s=2),
    "quick2": Behaviour(finish_after_s=3),
    "slow": Behaviour(finish_after_s=90),
    "bad": Behaviour(crash_after_s=2),
}


def own(schedule: str = "* * * * *", image: str = "quick", **more: Any) -> Service:
    labels = {EXTENSION_LABEL: json.dumps({"schedule": schedule})}
    return make_service("job", labels=labels, image=image, **{"restart": ONCE, **more})


def labelled(image: str = "quick", more: dict[str, str] | None = None, **spec: Any) -> Service:
    said = {"enable": "true", "schedule": "0 * * * * *", **(more or {})}
    labels = {f"swarm.cronjob.{key}": value for key, value in said.items()}
    return make_service("job", labels=labels, image=image, **{"replicas": 0, **spec})


class Model(ClusterModel):
    """Counts the containers that were started, and begins one second after a full minute."""

    def __init__(self, *services: Service) -> None:
        nodes = (make_node(name, role="manager") for name in "abc")
        super().__init__(make_cluster(), *nodes, behaviours=BEHAVIOURS)
        self.started: dict[str, int] = {}  # the iteration, by task
        self.checks.append(lambda _: self._note())
        self.run_for(41)
        self.request(lambda tx: [tx.create(one) for one in services])

    def _note(self) -> None:
        for task in self.tasks("job"):
            if task.status.state is TaskState.RUNNING:
                self.started[task.id] = task.job_iteration

    def request(self, work: Callable[[Transaction], object]) -> None:
        tx = Transaction(self.state, self.now)
        work(tx)
        take_over_schedules(tx)
        self._commit(tx)
        self.settle()

    def deploy(self, wanted: Service) -> None:
        self.request(lambda tx: tx.update(with_spec(tx, self.service("job"), wanted.spec)))

    def set_clock(self, seconds: float) -> None:
        self.now = Timestamp(self.now + round(seconds * SECOND_NS))
        self.change_leader()  # the controller looks at all keys then

    @property
    def runs(self) -> tuple[Run, ...]:
        table = self.service("job").timetable
        assert table is not None
        return table.runs

    @property
    def outcomes(self) -> list[str]:
        return [run.outcome for run in self.runs]

    @property
    def findings(self) -> str:
        found = list(schedule_findings(self.state))
        return " ".join(one.text for one in found)


KINDS: dict[str, tuple[Callable[[str], Service], int]] = {
    "own key": (lambda image: own(image=image), 1),
    "global": (lambda image: own(image=image, is_global=True), 3),
    "global job": (lambda image: own(image=image, job=GlobalJobMode()), 3),
    "job": (lambda image: own(image=image, job=ReplicatedJobMode(max_concurrent=2)), 2),
    "labels": (lambda image: labelled(image, {"replicas": "2"}), 2),
}


@pytest.mark.parametrize("seed", variants_after(1, seeds(cases(200))))
@pytest.mark.parametrize("kind", KINDS)
def test_leaders_lost_at_the_moment_of_a_run_start_it_neither_twice_nor_never(
    kind: str, seed: int
) -> None:
    make, tasks = KINDS[kind]
    rng = random.Random(f"{kind} {seed}")
    model = Model(make("quick"))
    minutes = 8
    for _ in range(minutes):
        to_go_s = 60 - model.now % (60 * SECOND_NS) / SECOND_NS
        model.run_for(to_go_s + rng.choice((-1e-9, 0, 1e-9, rng.uniform(-2, 4))))
        for _ in range(rng.randint(1, 3)):
            lose_leader(model, rng)
            if rng.random() < 0.3:
                model.deploy(make(rng.choice(("quick", "quick2"))))
        model.run_for(15)
        if rng.random() < 0.3:  # the next leader's clock is behind
            model.set_clock(-(back_s := rng.uniform(1, 59)))
            model.run_for(back_s)
    due = [run.due_at // SECOND_NS for run in model.runs]
    assert due == list(range(due[0], due[0] + 60 * minutes, 60))
    assert set(model.outcomes) == {"completed"}, model.runs
    expected = {run.number: tasks for run in model.runs}
    assert Counter(model.started.values()) == expected


def lose_leader(model: Model, rng: random.Random) -> None:
    """Elect another one, with which the nodes register one by one."""
    model._has_leader = False
    for node in "abc":
        model.set_node(node, state="unknown")
    model.run_leaderless_for(rng.choice((0, rng.uniform(0, 5))))
    for node in rng.sample("abc", 3):
        model.run_for(rng.choice((0, rng.uniform(0, 1), 3.5 * (rng.random() < 0.2))))
        model.set_node(node, state="ready")


@pytest.mark.parametrize("kind", KINDS)
def test_neither_a_deployment_nor_a_rollback_nor_a_new_node_starts_a_job(kind: str) -> None:
    make, tasks = KINDS[kind]
    model = Model(make("quick"))
    model.run_for(50)
    assert not model.tasks("job")
    model.run_for(20)
    model.deploy(make("quick2"))
    model.run_for(10)
    model.roll_back("job")
    model.put(make_node("d"))
    model.run_for(10)
    assert len(model.started) == len(model.tasks("job")) == tasks


@pytest.mark.parametrize(("image", "outcome"), [("slow", "completed"), ("bad", "failed")])
def test_a_deployment_neither_stops_nor_repeats_a_run(image: str, outcome: str) -> None:
    model = Model(own("@every 1h", image))
    model.request(lambda tx: run_now(tx, "job"))
    model.run_for(1)
    model.deploy(own("@every 1h", "quick"))
    model.run_for(100)
    assert (model.outcomes, len(model.started)) == ([outcome], 1)


@pytest.mark.parametrize(
    ("late_s", "outcomes"),
    [(3590, ["completed"]), (3610, ["missed"]), (86_410, ["missed", "completed"])],
)
def test_a_run_that_was_missed_by_less_than_an_hour_is_made_up_for(
    late_s: int, outcomes: list[str]
) -> None:
    model = Model(own("@daily"))
    model.run_leaderless_for(86_400 - model.now // SECOND_NS % 86_400 + late_s)
    model.run_for(10)
    assert model.outcomes == outcomes
    assert ("was missed" in model.findings) == (outcomes[-1] == "missed")


def test_many_missed_times_are_made_up_for_by_one_run() -> None:
    model = Model(own())
    model.run_leaderless_for(1800)
    model.run_for(30)
    assert model.outcomes == ["completed"]


def test_a_clock_that_was_years_ahead_does_not_stop_the_schedule() -> None:
    model = Model(own())
    model.set_clock(years_s := 3 * 365 * 86_400)
    model.run_for(10)
    model.set_clock(-years_s)
    model.run_for(60)
    assert model.outcomes == ["missed", "completed", "completed"]


@pytest.mark.parametrize(
    ("service", "outcomes"),
    [
        (own(image="slow"), ["completed", "skipped", "running"]),
        (labelled("slow", {"skip-running": "true"}), ["completed", "skipped", "running"]),
        (labelled("slow"), ["failed", "failed", "running"]),
    ],
)
def test_runs_never_overlap(service: Service, outcomes: list[str]) -> None:
    model = Model(service)
    most: list[int] = []
    model.checks.append(lambda _: most.append(len(model.running("job"))))
    model.run_for(190)
    assert (model.outcomes, max(most)) == (outcomes, 1)


def test_a_run_that_never_ends_stays_on_record_and_is_reported() -> None:
    model = Model(own(image="server"))
    model.run_for(60 * 30)
    assert model.outcomes == ["running"] + ["skipped"] * (KEPT_RUNS - 1)
    assert "the previous run had not ended" in model.findings
    with pytest.raises(FailedPrecondition, match="is running already"):
        model.request(lambda tx: run_now(tx, "job"))


def stopped(service: Service, *more_labels: str) -> Service:
    """Return a service without replicas as `stack stop` marks it."""
    labels = {**service.spec.labels, **dict.fromkeys((STOPPED_LABEL, *more_labels), "1")}
    return replace(service, spec=replace(service.spec, labels=labels))


@pytest.mark.parametrize("restart", [ONCE, RestartPolicy(condition="on-failure")])
@pytest.mark.parametrize("by_hand", [False, True])
def test_stack_stop_ends_a_run_and_the_schedule_goes_on_after_a_start(
    restart: RestartPolicy, by_hand: bool
) -> None:
    model = Model(own(image="server", restart=restart))
    if by_hand:
        model.request(lambda tx: run_now(tx, "job"))
    model.run_for(10 if by_hand else 70)
    model.deploy(stopped(own(image="server", restart=restart, replicas=0)))
    model.run_for(120)
    assert [task.status.state for task in model.tasks("job")] == [TaskState.SHUTDOWN]
    assert [(run.outcome, run.reason) for run in model.runs] == [
        ("failed", "its service was stopped")
    ]
    model.deploy(own(restart=restart))
    model.run_for(60)
    assert model.outcomes == ["failed", "completed"]


@pytest.mark.parametrize("is_interim", [False, True])
def test_a_run_outlasts_zero_replicas_and_the_stop_of_another_command(is_interim: bool) -> None:
    model = Model(own(image="slow"))
    model.run_for(70)
    paused = own(image="slow", replicas=0)
    model.deploy(stopped(paused, INTERIM_STOP_LABEL) if is_interim else paused)
    model.run_for(120)
    assert model.outcomes == ["completed"]


def test_a_stopped_job_can_be_run_by_hand() -> None:
    model = Model(stopped(own(replicas=0)))
    model.request(lambda tx: run_now(tx, "job"))
    model.run_for(30)
    assert model.outcomes == ["completed"]


def limited(limit_s: int, **more: Any) -> Service:
    """Return a job that is due every minute, and whose runs have a time limit."""
    service = own(**more)
    document = {"schedule": "* * * * *", "time_limit_ns": limit_s * SECOND_NS}
    labels = {**service.spec.labels, EXTENSION_LABEL: json.dumps(document)}
    return replace(service, spec=replace(service.spec, labels=labels))


@pytest.mark.parametrize("restart", [ONCE, RestartPolicy(condition="any")])
@pytest.mark.parametrize("is_global", [False, True])
def test_a_run_fails_at_its_time_limit_also_under_a_new_leader_and_the_next_one_starts(
    restart: RestartPolicy, is_global: bool
) -> None:
    model = Model(limited(20, image="server", restart=restart, is_global=is_global))
    model.run_for(70)
    model.change_leader()
    model.run_for(40)
    [run] = model.runs
    assert (run.outcome, run.ended_at - run.began_at) == ("failed", 20 * SECOND_NS)
    assert {task.status.state for task in model.tasks("job")} == {TaskState.SHUTDOWN}
    assert "failed: it reached its time limit" in model.findings
    model.deploy(limited(20, restart=restart, is_global=is_global))
    model.run_for(60)
    assert model.outcomes == ["failed", "completed"]
    assert not model.findings


def test_the_time_limit_ends_the_retries_of_a_run_and_names_their_failure() -> None:
    model = Model(limited(20, image="bad", restart=RestartPolicy(condition="any")))
    model.run_for(85)
    attempts = len(model.started)
    model.run_for(25)
    assert len(model.started) == attempts > 1
    assert "its time limit (x-stack.time_limit): an attempt failed" in model.findings


def test_a_new_time_limit_ends_the_present_run() -> None:
    model = Model(own(image="server"))
    model.run_for(100)
    model.deploy(limited(20, image="server"))
    assert model.outcomes == ["failed"]


def test_a_failure_is_tried_again_as_the_policy_says_and_reported_until_a_run_completes() -> None:
    model = Model(own(image="bad", restart=RestartPolicy(condition="on-failure", max_attempts=2)))
    for minute in (1, 2):
        model.run_for(100 if minute == 1 else 60)
        assert (model.outcomes, len(model.started)) == (["failed"] * minute, 3 * minute)
    assert "failed: " in model.findings
    model.deploy(own())
    model.run_for(60)
    assert not model.findings


@pytest.mark.parametrize("after_s", [0, 0.3, 0.55, 0.7, 5])
@pytest.mark.parametrize("away_s", [20, 3000])
def test_a_node_that_is_lost_as_a_run_begins_and_returns_lets_it_run_once(
    after_s: float, away_s: float
) -> None:
    model = Model(own("@daily", "slow"))
    model.request(lambda tx: run_now(tx, "job"))
    model.run_for(after_s)
    node = model.wanted("job")[0].node_id
    model.lose_node(node)
    model.run_for(away_s)
    assert bool(model.started) == (after_s != 0.55)  # elsewhere, if it was not prepared yet
    model.restore_node(node)
    model.run_for(100)
    assert (model.outcomes, len(model.started)) == (["completed"], 1)


@pytest.mark.parametrize(("schedule", "away_s"), [("@daily", 3700), ("* * * * *", 70)])
def test_a_run_fails_when_its_node_stays_away(schedule: str, away_s: float) -> None:
    model = Model(own(schedule, "slow"))
    model.request(lambda tx: run_now(tx, "job"))
    model.run_for(5)
    model.lose_node(model.running("job")[0].node_id)
    model.run_for(away_s)
    assert "failed: its node was lost" in model.findings
    assert list(model.started.values()) == ([1] if schedule == "@daily" else [1, 2])


def test_no_replicas_pause_a_schedule() -> None:
    model = Model(own(replicas=0))
    model.run_for(300)
    model.deploy(own())
    model.run_for(30)
    assert not model.started
    model.run_for(40)
    assert model.outcomes == ["completed"]


def test_a_server_stops_when_it_gets_a_schedule_and_starts_when_it_loses_it() -> None:
    server = make_service("job", image="server")
    model = Model(server)
    model.run_for(5)
    model.deploy(own())
    model.run_for(5)
    assert not model.running("job")
    model.run_for(60)
    model.deploy(server)
    model.run_for(10)
    assert [task.slot for task in model.running("job")] == [1]
    assert model.service("job").timetable is None


def test_labels_are_left_to_swarm_cronjob_while_it_is_there() -> None:
    real = make_service("cron", image="ghcr.io/crazy-max/swarm-cronjob:1.14@sha256:00")
    model = Model(labelled(), real)
    model.run_for(120)
    assert (model.started, model.findings) == ({}, "")
    assert "left to swarm-cronjob" in why_not_followed(model.state, model.service("job").spec)
    model.request(lambda tx: tx.delete(model.service("cron")))
    model.run_for(70)
    model.request(lambda tx: tx.create(real))
    model.run_for(120)
    assert len(model.started) == 1


def test_a_task_that_swarm_cronjob_has_started_runs_to_its_end() -> None:
    real = make_service("cron", image="crazymax/swarm-cronjob")
    model = Model(labelled("slow", {"skip-running": "1"}, replicas=1, restart=ONCE), real)
    model.run_for(5)
    model.request(lambda tx: tx.delete(model.service("cron")))
    model.run_for(100)
    assert [task.status.state for task in model.tasks("job")] == [TaskState.COMPLETE]
    assert model.outcomes == ["skipped"]


@pytest.mark.parametrize(
    ("service", "why"),
    [
        (labelled("server", replicas=1), "like a server"),
        (
            labelled("server", {"schedule": "?"}, replicas=1, restart=ONCE),
            "is not a valid schedule",
        ),
    ],
)
def test_a_service_whose_labels_cannot_be_followed_stays_an_ordinary_one(
    service: Service, why: str
) -> None:
    model = Model(service)
    model.run_for(200)
    assert (len(model.started), len(model.running("job"))) == (1, 1)
    assert why in model.findings


def stored_in_format_1(*services: Service) -> Model:
    """Return a cluster whose new leader has found these services, which no request has seen."""
    model = Model()
    model.put(replace(model.state.cluster, stored_format=1), *services)
    model.request(migrate)
    model.change_leader()
    return model


def test_labels_that_were_stored_before_cron_jobs_existed_are_followed() -> None:
    model = stored_in_format_1(labelled())
    model.run_for(70)
    assert (model.outcomes, model.findings) == (["completed"], "")


def test_such_labels_start_no_second_run_beside_swarm_cronjob() -> None:
    model = stored_in_format_1(make_service("cron", image="crazymax/swarm-cronjob"), labelled())
    model.run_for(200)
    assert (model.started, model.service("job").timetable) == ({}, None)
    model.request(lambda tx: tx.delete(model.service("cron")))
    model.run_for(60)
    assert model.outcomes == ["completed"]


def test_a_run_that_is_repeated_names_its_failure() -> None:
    model = Model(own(image="bad", restart=RestartPolicy(condition="any")))
    model.run_for(130)
    assert model.outcomes == ["running", "skipped"]
    assert model.runs[0].reason.startswith("an attempt failed: task: non-zero exit")
    assert model.runs[0].reason in model.findings


def test_either_day_field_starts_a_job_of_swarm_cronjob() -> None:
    model = Model(labelled(more={"schedule": "0 3 */31 * 0-6"}))
    model.run_for(3 * 86_400)
    assert model.outcomes == ["completed"] * 3
