"""`stack stop` names the nodes on which it could not stop a service."""

from cluster.model.tasks.task_state import TaskState
from tests.unit.cluster.rules.shop_project import DEPLOY, Shop, shop
from tools.support.builders import make_node, make_task

__all__ = ["shop"]


async def test_a_stop_names_the_node_that_is_down_and_may_still_run_the_service(shop: Shop) -> None:
    await shop(*DEPLOY, file="services: {web: {image: i}, db: {image: i}}")
    node = make_node("lost", state="down")
    service = shop.state.service_by_name("shop_db")
    task = make_task("left", service, node="lost", state=TaskState.RUNNING)
    await shop.node.store().update(lambda tx: [tx.create(one) for one in (node, task)])
    said = await shop("-p", "shop", "stop")
    assert "warning: shop_db may still run on lost, which is down" in said
    assert "shop_web may still run" not in said
