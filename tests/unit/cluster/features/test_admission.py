"""The check that a feature adds runs on every way of writing a service."""

import random

import pytest
from msgspec.structs import replace

from cluster.commands.deployments.rollbacks import roll_back_stack
from cluster.commands.services import create_service, roll_back_service, update_service
from cluster.errors import FailedPrecondition
from cluster.model.services.service import UpdateConfig
from cluster.store.state import Admission
from cluster.store.transaction import Transaction
from tests.compat.memory_node import MemoryNode
from tests.simulation.simulated_stack import Stack
from tests.unit.cluster.commands.transactions import spec
from tests.unit.cluster.rules.shop_project import DEPLOY, DRY_RUN, Shop, shop

__all__ = ["shop"]

REFUSAL = "the toy refuses good:1"


def refuse(tx, wanted, leaving) -> None:
    if wanted.task_template.container_spec.image == "good:1":
        raise FailedPrecondition(REFUSAL)


TOY = (Admission(refuse, warnings=lambda state, wanted: ["the toy has seen it"]),)


def stack_with_toy(*images: str) -> Stack:
    """A stack that has had the images in turn, before the toy was added."""
    stack = Stack()
    for image in images:
        stack.deploy({"shop_a": image})
        stack.wait(random.Random(1))
    stack.model.state = replace(stack.model.state, admission=TOY)
    return stack


WAYS = {
    "create": lambda tx, _, new_id: create_service(tx, spec("new", "good:1"), new_id),
    "update": lambda tx, one, _: update_service(tx, one.id, one.meta.version, one.previous_spec),
    "service rollback": lambda tx, one, _: roll_back_service(tx, one.id, one.meta.version),
    "stack rollback": lambda tx, _, new_id: roll_back_stack(
        tx, "shop", 0, new_id, author="me", lease=""
    ),
    "a future command": lambda tx, one, _: tx.update(replace(one, spec=one.previous_spec)),
}


@pytest.mark.parametrize("way", WAYS)
def test_a_command_cannot_write_a_refused_spec(way: str) -> None:
    model = stack_with_toy("good:1", "good:2").model
    service = model.state.service_by_name("shop_a")
    with pytest.raises(FailedPrecondition, match=REFUSAL):
        WAYS[way](Transaction(model.state, model.now), service, model.new_id)


def test_a_failed_atomic_deployment_does_not_return_to_a_refused_spec() -> None:
    stack = stack_with_toy("good:1")
    stack.deploy({"shop_a": "missing"})
    stack.wait(random.Random(1))
    assert (stack.rollout.state, stack.images()) == ("stuck", {"shop_a": "missing"})
    assert REFUSAL in stack.rollout.reason


def test_a_failed_update_does_not_roll_back_to_a_refused_spec() -> None:
    stack = stack_with_toy("good:1")
    model, service_id = stack.model, stack.id_of("shop_a")
    model.change_service(
        service_id,
        task_template=spec(image="missing").task_template,
        update_config=UpdateConfig(parallelism=1, failure_action="rollback"),
    )
    stack.go_on(
        random.Random(1), lambda: model.service(service_id).update_status.state != "updating"
    )
    status = model.service(service_id).update_status
    assert (status.state, stack.images()) == ("paused", {"shop_a": "missing"})
    assert REFUSAL in status.message


async def test_a_deployment_and_its_dry_run_show_refusals_and_warnings(shop: Shop) -> None:
    node: MemoryNode = shop.node
    node.extensions = node.extensions._replace(admission=TOY)
    for command, code in ((DRY_RUN, 10), (DEPLOY, 0)):  # 10 says that there are differences
        assert REFUSAL in await shop(*command, code=1, file="services: {a: {image: 'good:1'}}")
        assert "the toy has seen it" in await shop(
            *command, code=code, file="services: {a: {image: other}}"
        )
