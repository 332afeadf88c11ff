"""Which tasks of the proxy get keys, and when the leader may order certificates."""

from msgspec.structs import replace

from cluster.features.proxy.rules import can_answer, supplied_tasks
from cluster.model.services.container import ConfigReference
from cluster.model.tasks.task import ContainerStatus
from cluster.model.tasks.task_state import TaskState
from tests.unit.cluster.features.proxy.proxy_objects import CADDY
from tools.support.builders import make_state, make_task


def test_a_node_that_does_not_end_its_task_gets_no_more_keys() -> None:
    tasks = (make_task("new", CADDY), make_task("old", CADDY, desired=TaskState.SHUTDOWN))
    container = ContainerStatus(container_id="c")
    running = (replace(one, status=replace(one.status, container=container)) for one in tasks)
    assert list(supplied_tasks(make_state(CADDY, *running))) == ["new"]


def test_nothing_is_ordered_while_a_replica_has_an_earlier_configuration() -> None:
    new = make_task("new", CADDY, state=TaskState.RUNNING)
    earlier = replace(new.spec.container, configs=(ConfigReference(config_id="earlier"),))
    old = replace(new, id="old", spec=replace(new.spec, container_spec=earlier))
    assert can_answer(make_state(CADDY, new))
    assert not can_answer(make_state(CADDY, new, old))
    assert not can_answer(make_state(CADDY))
