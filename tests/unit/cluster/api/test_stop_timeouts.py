"""The time that ``-t`` gives tasks to stop: who may set it, how long it holds, and who knows it."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.dispatcher.assignments import Assignments
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS
from cluster.orchestrator.slot_reconciler import stop_deadline
from cluster.store.transaction import Transaction
from stack.engine_api.stop_timeouts import LIFETIME_S, LONGEST_S
from tests.compat.memory_node import MemoryNode
from tests.unit.cluster.api.serving.token_api import Client, api, clock, engine_paths, node
from tools.support.builders import make_node, make_task

__all__ = ["api", "clock", "engine_paths", "node"]

PATH = "/stackyard/tasks/stop-timeout"


@pytest.fixture
async def ids(api: Client, node: MemoryNode) -> dict[str, str]:
    """The services' IDs by name. Each has a task with its name on the worker `h2`."""

    def fill(tx: Transaction) -> None:
        tx.create(make_node("h2"))
        for service in tx.state.services:
            tx.create(make_task(service.spec.name, service, node="h2"))

    await node.memory.update(fill)
    return {one.spec.name: one.id for one in node.memory.view().services}


def task(node: MemoryNode, name: str = "shop_web") -> Task:
    return node.memory.view().tasks.get(name)


async def change(node: MemoryNode, **members: Any) -> None:
    await node.memory.update(lambda tx: tx.update(replace(task(node), **members)))


def sent_seconds(node: MemoryNode) -> float | None:
    message = Assignments("h2").next_message(node.memory.view())
    [timeout] = [one.stop_timeout for one in message.tasks if one.id == "shop_web"]
    return timeout and timeout.grace_ns / SECOND_NS


async def test_the_time_reaches_the_node_only_with_the_order_to_stop(
    api: Client, node: MemoryNode, ids: dict[str, str]
) -> None:
    services = list(node.memory.view().services)
    usual = stop_deadline(task(node), 0)
    assert (await api("POST", PATH, {"Services": [ids["shop_web"]], "Seconds": 310}))[0] == 204
    assert sent_seconds(node) is None
    await change(node, desired_state=TaskState.SHUTDOWN)
    await api("POST", PATH, {"Services": [ids["shop_web"]]})
    assert sent_seconds(node) == 310
    assert stop_deadline(task(node), 0) == usual + 300 * SECOND_NS
    assert list(node.memory.view().services) == services


@pytest.mark.parametrize("end", ["withdrawn", "client killed"])
async def test_a_later_stop_has_the_grace_period_again(
    api: Client, node: MemoryNode, ids: dict[str, str], end: str
) -> None:
    await api("POST", PATH, {"Services": [ids["shop_web"]], "Seconds": 0})
    assert task(node).stop_timeout is not None
    if end == "withdrawn":
        await api("POST", PATH, {"Services": [ids["shop_web"]]})
    else:
        node.memory.clock.advance(LIFETIME_S + 1)
    await change(node, desired_state=TaskState.SHUTDOWN)
    assert sent_seconds(node) is None


async def test_a_token_reaches_only_what_it_may_deploy(
    api: Client, node: MemoryNode, ids: dict[str, str]
) -> None:
    request = {"Services": list(ids.values()), "Seconds": 5}
    token = await api.create_token()
    api.token = token
    assert (await api("POST", PATH, request))[0] == 204
    assert task(node).stop_timeout is not None
    assert task(node, "other_web").stop_timeout is None

    api.token = ""
    _, found = await api("GET", "/services/shop_web")
    found["Spec"]["TaskTemplate"]["ContainerSpec"]["CapabilityAdd"] = ["CAP_SYS_ADMIN"]
    path = f"/services/shop_web/update?version={found['Version']['Index']}"
    assert (await api("POST", path, found["Spec"]))[0] == 200
    api.token = token
    assert (await api("POST", PATH, {**request, "Seconds": 6}))[0] == 403


@pytest.mark.parametrize("seconds", [-1, LONGEST_S + 1, "soon"])
async def test_an_invalid_time_is_refused(api: Client, ids: dict[str, str], seconds: Any) -> None:
    assert (await api("POST", PATH, {"Services": [ids["shop_web"]], "Seconds": seconds}))[0] == 400
