"""What becomes of a release after its command has ended, with the real reconcilers."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.access.token_scope import check_changes
from cluster.commands.deployments.rollbacks import roll_back_stack
from cluster.commands.deployments.stacks import Deployment, WantedService, Watch, deploy_stack
from cluster.conditions.progress import RECENT_MINUTES
from cluster.features.doctor.findings.rollbacks import rollback_findings
from cluster.features.doctor.findings.services import service_findings
from cluster.model.messages.diagnosis import headline
from cluster.model.services.service import (
    GlobalMode,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    UpdateConfig,
)
from cluster.model.units import SECOND_NS
from cluster.store.transaction import Transaction
from stack.engine_api.rollout_rules import AS_ROLLED_BACK, PRUNED
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.support.cluster_model import Behaviour, ClusterModel
from tests.unit.cluster.commands.access.scoped_token import TOKEN
from tests.unit.cluster.commands.stack_steps import service
from tests.unit.cluster.dispatcher.peers import CLUSTER
from tools.support.builders import make_node

ATOMIC = Watch(timeout=300 * SECOND_NS, stable=5 * SECOND_NS)
BEHAVIOURS = {
    "crash:2": Behaviour(crash_after_s=2),
    "crash:25": Behaviour(crash_after_s=25),
    "crash:400": Behaviour(crash_after_s=400),
    "crash:700": Behaviour(crash_after_s=700),
    "job:1": Behaviour(finish_after_s=1),
    "job:25": Behaviour(finish_after_s=25),
}
STACK_IS_BACK = "revision 2 of stack shop has failed and was rolled back"
SERVICE_IS_BACK = "service shop_web: its update has failed and was rolled back"


class Shop(ClusterModel):
    def __init__(self) -> None:
        super().__init__(CLUSTER, make_node("h1"), behaviours=BEHAVIOURS)

    def do(self, command: Any, *arguments: Any, **more: Any) -> None:
        tx = Transaction(self.state, self.now)
        command(tx, "shop", *arguments, self.new_id, **more)
        self._commit(tx)
        self.settle()

    def deploy(self, *specs: ServiceSpec, then_s: float = 60, **more: Any) -> None:
        services = []
        for spec in specs:
            wanted = WantedService(spec=spec)
            if found := self.state.service_by_name(spec.name):
                wanted = replace(wanted, service_id=found.id, version=found.meta.version)
            services.append(wanted)
        self.do(deploy_stack, Deployment(services=tuple(services), **more))
        self.run_for(then_s)

    def problems(self) -> list[str]:
        found = (*service_findings(self.state, self.now), *rollback_findings(self.state))
        return [headline(one.text) for one in found]


def web(image: str = "i:1", action: Any = "pause") -> ServiceSpec:
    config = UpdateConfig(parallelism=1, failure_action=action)
    return replace(service("shop_web", image), update_config=config)


def after(spec: ServiceSpec, name: str, condition: str) -> ServiceSpec:
    label = json.dumps({"depends_on": {name: {"condition": condition}}})
    return replace(spec, labels={**spec.labels, EXTENSION_LABEL: label})


def migrate(image: str) -> ServiceSpec:
    spec = service("shop_migrate", image)
    once = replace(spec.task_template, restart_policy=RestartPolicy(condition="none"))
    return replace(spec, task_template=once)


@pytest.fixture(params=["stack", "service"])
def rolled_back(request: pytest.FixtureRequest) -> Shop:
    shop = Shop()
    shop.deploy(web(action="rollback"))
    if request.param == "stack":
        shop.deploy(web("crash:2", "rollback"), watch=ATOMIC)
        assert shop.problems() == [STACK_IS_BACK]
    else:
        shop.deploy(web("crash:2", "rollback"))
        assert shop.problems() == [SERVICE_IS_BACK]
    return shop


def test_a_rollback_is_found_for_days_and_by_the_next_leader(rolled_back: Shop) -> None:
    found = rolled_back.problems()
    rolled_back.run_for(3 * 24 * 3600)
    rolled_back.change_leader()
    rolled_back.deploy(message=PRUNED)
    assert rolled_back.problems() == found


def test_the_next_deployment_ends_the_finding_even_if_it_changes_another_service(
    rolled_back: Shop,
) -> None:
    rolled_back.deploy(service("shop_db"))
    assert rolled_back.problems() == []


def test_a_command_that_has_reported_the_rollback_ends_the_finding(rolled_back: Shop) -> None:
    tasks = rolled_back.state.tasks
    rolled_back.deploy(message=AS_ROLLED_BACK)
    assert rolled_back.problems() == []
    assert list(rolled_back.state.tasks) == list(tasks)


def test_a_deploy_token_may_end_the_finding_of_its_stack(rolled_back: Shop) -> None:
    tx = Transaction(rolled_back.state, rolled_back.now)
    deploy_stack(tx, "shop", Deployment(message=AS_ROLLED_BACK), rolled_back.new_id)
    check_changes(tx, rolled_back.state, TOKEN)
    assert list(rollback_findings(tx.state)) == []


def test_a_rollback_of_the_stack_by_a_user_ends_the_finding(rolled_back: Shop) -> None:
    rolled_back.do(roll_back_stack, 1, author="ann", lease="")
    rolled_back.run_for(60)
    assert rolled_back.problems() == []


def test_a_rollback_of_a_service_by_a_user_is_no_finding() -> None:
    shop = Shop()
    shop.deploy(web())
    shop.deploy(web("i:2"))
    shop.roll_back(shop.state.service_by_name("shop_web").id)
    shop.run_for(60)
    assert shop.problems() == []


def test_a_first_deployment_that_was_removed_is_found() -> None:
    shop = Shop()
    shop.deploy(web("crash:2"), watch=ATOMIC)
    assert shop.problems() == ["the first deployment of stack shop has failed and was removed"]


def test_the_first_crash_of_a_new_release_is_found() -> None:
    shop = Shop()
    shop.deploy(web())
    shop.deploy(web("crash:400"), watch=ATOMIC, then_s=390)
    assert shop.problems() == []
    shop.run_for(60)
    assert shop.problems() == ["service shop_web: a task has failed soon after its update"]


def test_a_single_crash_long_after_the_update_is_no_finding() -> None:
    shop = Shop()
    shop.deploy(web())
    shop.deploy(web("crash:700"), then_s=RECENT_MINUTES * 60 + 150)
    assert any(task.status.error for task in shop.state.tasks)
    assert shop.problems() == []


def test_a_crash_during_the_update_of_another_service_is_no_finding() -> None:
    shop = Shop()
    shop.deploy(web(), service("shop_db"))
    slowly = UpdateConfig(parallelism=1, monitor=30 * SECOND_NS)
    db = replace(service("shop_db", "i:2"), update_config=slowly)
    shop.deploy(web("crash:25"), db, then_s=45)
    assert any(task.status.error for task in shop.state.tasks)
    assert shop.problems() == []


def test_services_of_a_lost_node_stay_found_while_a_deployment_waits_for_a_dependency() -> None:
    shop = Shop()
    everywhere = replace(service("shop_agent"), mode=ServiceMode(global_=GlobalMode()))
    shop.deploy(after(web(), "shop_db", "service_healthy"), service("shop_db"), everywhere)
    shop.lose_node("h1")
    shop.run_for(30)
    shop.deploy(after(web("i:2"), "shop_db", "service_healthy"), service("shop_db", "i:2"))
    named = {problem.partition(":")[0] for problem in shop.problems()}
    assert named == {"service shop_web", "service shop_db", "service shop_agent"}
    shop.restore_node("h1")
    shop.run_for(60)
    assert shop.problems() == []


@pytest.mark.parametrize(("image", "outcome"), [("job:25", "held"), ("crash:25", "back")])
def test_an_atomic_deployment_waits_for_a_job_although_its_dependent_is_unchanged(
    image: str, outcome: str
) -> None:
    shop = Shop()
    shop.deploy(migrate("job:1"), after(web(), "shop_migrate", "service_completed_successfully"))
    shop.deploy(migrate(image), watch=ATOMIC, then_s=20)
    assert shop.state.stack_by_name("shop").rollout.state == "under way"
    shop.run_for(60)
    assert shop.state.stack_by_name("shop").rollout.state == outcome


def test_an_atomic_deployment_does_not_wait_for_a_server_without_restarts() -> None:
    shop = Shop()
    shop.deploy(migrate("i:1"), after(web(), "shop_migrate", "service_started"), watch=ATOMIC)
    assert shop.state.stack_by_name("shop").rollout.state == "held"
