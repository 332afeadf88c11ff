"""What the leader and a waiting client conclude from failed checks and closed ports.

The reconcilers, the route that judges a wait, and the client's wait are real. Nodes and time are simulated.
"""

import heapq
import json
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from cluster.api.routes.conditions import report_wait
from cluster.commands.deployments.stacks import Deployment, WantedService, Watch, deploy_stack
from cluster.conditions.condition import condition_of
from cluster.locality.claims import observe
from cluster.model.services.service import RestartPolicy, UpdateConfig
from cluster.model.stack import Rollout
from cluster.model.tasks.task import FailedCheck, Task, TaskError
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, after
from cluster.store.transaction import Transaction
from stack.deploy.events import WarningEvent
from stack.deploy.options import WaitOptions
from stack.deploy.poller import Poller
from stack.deploy.waiting.converge import converge, mark_now
from stack.engine_api.extensions import Extensions, HttpRoute, label_text
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.errors import NotConverged, RolledBack, TimedOut
from tests.simulation.simulated_stack import LABELS, node
from tests.support.cluster_model import Behaviour, ClusterModel
from tools.support.builders import make_cluster, make_network, make_service

TIMEOUT_S = 200
CHECK = FailedCheck(lead_ns=2 * SECOND_NS, has_data=True)
UNHEALTHY = {
    "failed_check": CHECK,
    "reason": "unhealthy",
    "error": "dockerexec: unhealthy container: 500",
}
IMPORTING = {
    "failed_check": CHECK,
    "reason": "not-healthy-yet",
    "error": "not healthy yet: no response",
}
BROKEN = IMPORTING | {
    "failed_check": replace(CHECK, is_broken=True),
    "error": "not healthy yet: sh: curl: not found (advice)",
}
NO_ERROR = {"reason": "", "error": ""}
HEALTHY = {"failed_check": None, **NO_ERROR}
CLOSED = {
    "closed_ports": (80,),
    "open_ports": (),
    "reason": "port-closed",
    "error": "accepts no connections on port 80",
}
OPEN = {"closed_ports": (), "open_ports": (80,), **NO_ERROR}
GIVES_UP = {"state": TaskState.COMPLETE, "port_wait_ns": 20 * SECOND_NS, **NO_ERROR}
SILENT = "shop.test does not answer: its container accepts no connections on port 80"


class Image(NamedTuple):
    """When a container counts as running, and what its node reports at which second."""

    start_s: float
    reports: dict[float, dict[str, Any]]


IMAGES = {
    "sick-soon": Image(0.1, {1: UNHEALTHY}),
    "sick-later": Image(0.1, {10: UNHEALTHY}),
    "sick-unconfirmed": Image(0.1, {0: {"is_unconfirmed": True}, 30: UNHEALTHY}),
    "recovers": Image(0.1, {10: UNHEALTHY, 15: HEALTHY}),
    "imports": Image(150, {10: IMPORTING, 149.9: HEALTHY}),
    "imports-for-ever": Image(9999, {10: IMPORTING}),
    "broken-check": Image(9999, {10: BROKEN}),
    "listens": Image(0.1, {0: OPEN}),
    "listens-late": Image(0.1, {0: CLOSED, 15: OPEN}),
    "closes": Image(0.1, {0: OPEN, 1: CLOSED}),
    "deaf": Image(0.1, {0: CLOSED}),
    "awaits-port": Image(9999, {0: CLOSED}),
    "gives-up": Image(9999, {0: CLOSED, 20: GIVES_UP}),
}


class Site(ClusterModel):
    """A cluster with the stack "shop"."""

    def __init__(self) -> None:
        self.images = dict(IMAGES)
        self.warnings: list[str] = []
        ingress = make_network("ingress", subnet="10.255.0.0/16", is_ingress=True)
        super().__init__(make_cluster(), ingress, node("n1"))

    def send(
        self,
        image: str,
        name: str = "web",
        *,
        port: int = 0,
        watch: Watch | None = None,
        **keys: Any,
    ) -> None:
        labels = dict(LABELS)
        if port:
            routes = (HttpRoute(name="shop.test", port=port),)
            labels[EXTENSION_LABEL] = label_text(Extensions(http=routes))
        spec = replace(make_service(name, image=image, **keys).spec, labels=labels)
        wanted = WantedService(spec=spec)
        if known := self.state.service_by_name(name):
            wanted = replace(wanted, service_id=known.id, version=known.meta.version)
        tx = Transaction(self.state, self.now)
        deploy_stack(tx, "shop", Deployment(services=(wanted,), watch=watch), self.new_id)
        self._commit(tx)
        self.settle()

    def deploy(
        self, *what: str, stable_s: float = 5, timeout_s: float = TIMEOUT_S, **keys: Any
    ) -> None:
        client: Any = Api(self)
        mark = mark_now(client, [service.id for service in self.state.services])
        self.send(*what, **keys)
        self.wait(WaitOptions(timeout_s, stable_s), mark=mark)

    def wait(self, waiting: WaitOptions, **keys: Any) -> None:
        client: Any = Api(self)
        ids = [service.id for service in self.state.services]
        poller = Poller(lambda: self.passed_s, self.run_for)
        converge(client, ids, waiting, self._note, poller, **keys)

    def deploy_atomically(self, *what: str, stable_s: int = 5, **keys: Any) -> Rollout:
        self.run_for(1)
        watch = Watch(timeout=TIMEOUT_S * SECOND_NS, stable=stable_s * SECOND_NS)
        self.send(*what, watch=watch, **keys)
        while self.rollout.is_pending:
            assert self.passed_s < 10 * TIMEOUT_S
            self.run_for(1)
        return self.rollout

    @property
    def rollout(self) -> Rollout:
        stack = self.state.stack_by_name("shop")
        assert stack is not None
        assert stack.rollout is not None
        return stack.rollout

    @property
    def active(self) -> list[Task]:
        return sorted((task for task in self.state.tasks if task.is_active), key=lambda t: t.slot)

    @property
    def active_images(self) -> list[str]:
        return [task.spec.container.image for task in self.active]

    def amend(self, known: Task, members: dict[str, Any]) -> None:
        task = self.state.task(known.id)
        if task is None or not task.is_active:
            return
        if "state" in members:
            members = {**members, "timestamp": self.now}
        tx = Transaction(self.state, self.now)
        observe(tx, task, replace(task.status, **members))
        self._commit(tx)

    def later(self, seconds: float, action: Callable[[], None]) -> None:
        moment = after(self.now, round(seconds * SECOND_NS))
        heapq.heappush(self._events, (moment, next(self._order), action))

    def _note(self, event: object) -> None:
        if isinstance(event, WarningEvent):
            self.warnings.append(event.message)

    def _image(self, task: Task) -> Image:
        return self.images.get(task.spec.container.image, Image(0.1, {}))

    def _behaviour(self, task: Task) -> Behaviour:
        return Behaviour(start_s=self._image(task).start_s)

    def _report(self, task: Task, state: TaskState, error: TaskError, exit_code: int = 1) -> None:
        task = replace(task, status=replace(task.status, failed_check=None))
        former = TaskError(task.status.reason, task.status.error, task.status.detail)
        super()._report(task, state, error if error.text else former, exit_code)
        if state is TaskState.STARTING:
            for seconds, members in self._image(task).reports.items():
                self.later(seconds, lambda members=members: self.amend(task, members))


class Api:
    """The requests of a waiting client."""

    def __init__(self, site: Site) -> None:
        self._site = site

    def judge_wait(self, query: dict[str, Any]) -> Any:
        context = SimpleNamespace(
            state=self._site.state,
            clock=SimpleNamespace(now=lambda: self._site.now),
            node=SimpleNamespace(extensions=SimpleNamespace(members_of=lambda _: {})),
        )
        report = report_wait(context, {key: str(value) for key, value in query.items()})
        return json.loads(json.dumps(report.content))

    def follow_wait(self, query: dict[str, Any], _tick: object) -> list[Any]:
        return [self.judge_wait(query)]


@pytest.fixture
def site() -> Site:
    return Site()


def is_resumable(site: Site) -> bool:
    [service] = site.state.services
    return condition_of(site.state, service, site.now).can_resume


def test_a_task_that_turns_unhealthy_while_monitored_pauses_the_update(site: Site) -> None:
    site.deploy("good", replicas=2)
    with pytest.raises(NotConverged, match=r"update is paused.*unhealthy container: 500$"):
        site.deploy("sick-soon", replicas=2)
    assert site.active_images == ["sick-soon", "good"]
    assert not is_resumable(site)
    site.check_at_rest()


@pytest.mark.parametrize(
    ("image", "text"),
    [("sick-soon", "unhealthy container: 500"), ("imports", "the rollback stops its container")],
)
def test_a_rollback_names_the_task_that_it_has_stopped(site: Site, image: str, text: str) -> None:
    update = UpdateConfig(failure_action="rollback")
    site.deploy("good", update=update)
    with pytest.raises(RolledBack, match=text) as raised:
        site.deploy(image, update=update)
    assert site.state.task(raised.value.task_id)
    assert site.active_images == ["good"]


def test_an_unconfirmed_task_fails_its_completed_update(site: Site) -> None:
    site.deploy("good")
    site.deploy("sick-unconfirmed", update=UpdateConfig(failure_action="rollback"))
    site.run_for(30)
    assert site.active_images == ["good"]


@pytest.mark.parametrize("name", ["web", "added"])
def test_an_unconfirmed_task_fails_an_atomic_deployment_after_all(site: Site, name: str) -> None:
    site.deploy("good")
    assert site.deploy_atomically("sick-unconfirmed", name).state == "held"
    site.run_for(45)
    assert site.rollout.state == "back"
    assert site.active_images == ["good"]


@pytest.mark.parametrize("image", ["sick-later", "closes"])
def test_an_update_does_not_pass_a_faulty_task(site: Site, image: str) -> None:
    update = UpdateConfig(parallelism=1, delay=15 * SECOND_NS)
    site.deploy("listens", replicas=2, port=80)
    site.send(image, replicas=2, port=80, update=update)
    site.run_for(400)
    assert site.active_images[-1] == "listens"
    site.check_at_rest()


def test_a_task_that_stays_unhealthy_fails_the_stable_time_early(site: Site) -> None:
    with pytest.raises(NotConverged, match="web: a task stays unhealthy") as raised:
        site.deploy("sick-later", stable_s=40)
    assert site.state.task(raised.value.task_id)
    assert site.passed_s < 30


def test_the_leader_does_not_wait_for_the_timeout_either(site: Site) -> None:
    assert "stays unhealthy" in site.deploy_atomically("sick-later", stable_s=40).reason
    assert site.passed_s < 35


def test_a_task_may_recover_and_its_stable_time_begins_anew(site: Site) -> None:
    site.deploy("recovers", stable_s=40)
    assert site.passed_s > 55


@pytest.mark.parametrize("is_atomic", [False, True])
def test_a_release_waits_for_the_replacement_of_another_services_hanging_task(
    site: Site, *, is_atomic: bool
) -> None:
    site.deploy("good")
    [hanging] = site.active
    site.amend(hanging, UNHEALTHY)
    if is_atomic:
        assert site.deploy_atomically("good", "other").state == "held"
    else:
        site.deploy("good", "other")
    assert hanging.id not in {task.id for task in site.active}


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
@pytest.mark.parametrize("fault", [UNHEALTHY, CLOSED])
def test_a_fix_replaces_the_faulty_slot_first(site: Site, order: str, fault: Any) -> None:
    def one_task_works(_: ClusterModel) -> None:
        assert any(task.is_healthy for task in site.active)

    site.deploy("listens", replicas=2, port=80)
    site.amend(site.active[1], fault)
    site.checks.append(one_task_works)
    site.deploy("fix", replicas=2, port=80, update=UpdateConfig(parallelism=1, order=order))
    first, second = site.active
    assert second.meta.created_at < first.meta.created_at


@pytest.mark.parametrize("image", ["sick-soon", "imports", "awaits-port"])
def test_a_fix_gets_through_while_no_old_task_works(site: Site, image: str) -> None:
    site.send(image, replicas=3, port=80)
    site.run_for(20)
    site.deploy("listens", replicas=3, port=80, timeout_s=30)


def test_the_way_back_is_not_held_up_by_a_faulty_task_of_the_earlier_release(site: Site) -> None:
    site.deploy("good", replicas=2)
    with pytest.raises(NotConverged):
        site.deploy("sick-soon", replicas=2)
    site.amend(site.active[1], UNHEALTHY)
    site.send("good", replicas=2)
    site.run_for(5)
    assert site.active_images == ["good", "good"]


def test_a_first_deployment_waits_for_a_slow_import(site: Site) -> None:
    site.deploy("imports")
    assert site.deploy_atomically("imports", "other").state == "held"
    assert len(site.state.tasks) == 2


def test_a_timeout_says_what_becomes_of_the_import(site: Site) -> None:
    assert "the rollback stops" in site.deploy_atomically("imports-for-ever").reason
    with pytest.raises(TimedOut, match="left running and may still be working"):
        site.deploy("imports-for-ever", timeout_s=20)


def test_a_way_back_that_fails_leaves_its_slow_container_running(site: Site) -> None:
    site.deploy("imports")
    release, _, way_back = site.deploy_atomically("imports-for-ever").reason.partition("either")
    assert "the rollback stops" in release
    assert "left running" in way_back


def test_a_check_that_cannot_run_is_not_waited_for(site: Site) -> None:
    with pytest.raises(NotConverged, match=r"stays unhealthy.*curl: not found"):
        site.deploy("broken-check")


@pytest.mark.parametrize("pause_s", [1, 200])
def test_an_update_fails_for_a_slow_start_and_can_be_resumed(site: Site, pause_s: int) -> None:
    site.deploy("good")
    with pytest.raises(NotConverged, match=r"update is paused.*left running"):
        site.deploy("imports")
    [importing] = site.active
    site.run_for(pause_s)
    assert is_resumable(site)
    site.deploy("imports")
    assert [task.id for task in site.active] == [importing.id]


def test_a_domain_that_has_answered_must_answer_again(site: Site) -> None:
    site.deploy("listens", port=80)
    rollout = site.deploy_atomically("awaits-port", port=80)
    assert (rollout.state, rollout.failure) == ("back", "timed out")
    assert SILENT in rollout.reason
    assert rollout.task_id
    with pytest.raises(TimedOut, match=SILENT) as raised:
        site.deploy("awaits-port", port=80, timeout_s=40)
    assert site.state.task(raised.value.task_id)


def test_a_changed_port_is_not_taken_for_open_before_its_node_has_looked(site: Site) -> None:
    site.deploy("listens", port=80)
    site.later(3, lambda: site.amend(site.active[0], {"open_ports": (), "closed_ports": (81,)}))
    with pytest.raises(TimedOut, match=r"shop\.test does not answer.*port 81"):
        site.deploy("listens", port=81, stable_s=0, timeout_s=40)


def test_a_node_that_reports_no_ports_fails_nothing(site: Site) -> None:
    site.deploy("listens", port=80)
    site.deploy("on-an-older-node", port=80)
    assert site.warnings == []


@pytest.mark.parametrize(
    ("image", "timeout_s", "waited_s", "warnings"),
    [("deaf", 200, 30, 1), ("deaf", 10, 10, 1), ("listens-late", 200, 15, 0)],
)
def test_other_commands_than_a_deployment_give_a_new_domain_one_short_wait(
    site: Site, image: str, timeout_s: int, waited_s: int, warnings: int
) -> None:
    site.deploy(image, port=80, stable_s=0, timeout_s=timeout_s)
    assert site.passed_s == pytest.approx(waited_s, abs=1)
    assert sum(SILENT in text for text in site.warnings) == warnings
    site.run_for(30)
    before = site.now
    site.deploy(image, port=80, stable_s=0)
    assert site.now == before


def test_a_deployment_waits_for_a_slow_first_start_until_its_timeout(site: Site) -> None:
    site.images["slow"] = Image(0.1, {0: CLOSED, 80: OPEN})
    site.send("slow", port=80)
    with pytest.raises(TimedOut, match=SILENT) as raised:
        site.wait(WaitOptions(50, 5), is_deployment=True)
    assert site.state.task(raised.value.task_id)
    site.wait(WaitOptions(50, 5), is_deployment=True)


def test_a_new_domain_fails_only_the_atomic_release_of_its_own_service(site: Site) -> None:
    site.deploy("deaf", port=80)
    assert site.deploy_atomically("good", "other").state == "held"
    rollout = site.deploy_atomically("deaf", port=80, replicas=2)
    assert (rollout.state, rollout.failure) == ("back", "timed out")


def test_one_late_end_before_the_port_opens_fails_no_update(site: Site) -> None:
    site.deploy("listens", port=80)
    site.later(10, lambda: site.images.update({"gives-up": IMAGES["listens"]}))
    site.deploy("gives-up", port=80)
    assert len(site.state.tasks) == 3


@pytest.mark.parametrize(("condition", "ends"), [("any", 3), ("on-failure", 1), ("none", 1)])
def test_the_third_or_last_such_end_does(site: Site, condition: str, ends: int) -> None:
    site.deploy("listens", port=80, replicas=2)
    text = r"paused.*exit code 0, before it answered for shop\.test on port 80"
    with pytest.raises(NotConverged, match=text):
        site.deploy("gives-up", port=80, replicas=2, restart=RestartPolicy(condition=condition))
    assert sum(task.status.port_wait_ns > 0 for task in site.state.tasks) == ends
    assert site.active_images[-1] == "listens"
