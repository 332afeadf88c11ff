"""A node whose disk is nearly full gets only the tasks that belong there."""

from msgspec.structs import replace

from cluster.model.nodes.node import Node
from cluster.model.services.container import ContainerSpec, Mount
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import NodeVolume
from tests.unit.cluster.scheduler.scheduling import pending, schedule, where
from tools.support.builders import make_cluster, make_node, make_service, make_task, make_task_spec

WEB = make_service("web")
REFUSAL = "no suitable node (disk nearly full on 1 node)"


def full(node_id: str) -> Node:
    node = make_node(node_id)
    assert node.description is not None
    return replace(node, description=replace(node.description, full_disks=("/var/lib/docker",)))


def test_new_tasks_go_elsewhere_or_say_why_they_wait() -> None:
    assert set(where(schedule(full("a"), make_node("b"), WEB, *pending(WEB, 3))).values()) == {"b"}
    (task,) = schedule(full("a"), WEB, *pending(WEB, 1)).values()
    assert (task.node_id, task.status.error) == ("", REFUSAL)


def test_a_restart_stays_if_no_other_node_suits_it() -> None:
    ended = make_task(
        "old", WEB, node="a", state=TaskState.FAILED, desired=TaskState.SHUTDOWN, running_since=1
    )
    assert where(schedule(full("a"), WEB, ended, *pending(WEB, 2))) == {"web-1": "a", "web-2": ""}
    assert where(schedule(full("a"), make_node("b"), WEB, ended, *pending(WEB, 1))) == {
        "web-1": "b"
    }
    other = replace(ended, spec=make_task_spec(image="web:0"))
    assert schedule(full("a"), WEB, other, *pending(WEB, 1))["web-1"].status.error == REFUSAL


def test_a_task_of_a_lost_node_goes_where_its_image_runs() -> None:
    lost = make_task("old", WEB, node="b", desired=TaskState.SHUTDOWN, running_since=1)
    second = make_task("second", WEB, slot=2, node="a", running_since=1)
    assert where(schedule(full("a"), WEB, lost, second, *pending(WEB, 1))) == {"web-1": "a"}


def test_without_a_history_a_full_node_is_the_last_choice() -> None:
    cluster = make_cluster(task_history=1)
    assert where(schedule(cluster, full("a"), WEB, *pending(WEB, 1))) == {"web-1": "a"}


def test_a_task_of_a_global_service_is_confirmed() -> None:
    agent = make_service("agent", is_global=True)
    (task,) = schedule(
        full("a"), agent, make_task("t", agent, node="a", state=TaskState.PENDING)
    ).values()
    assert task.status.state is TaskState.ASSIGNED


def test_a_task_goes_to_its_volume_but_makes_no_new_one() -> None:
    container = ContainerSpec(image="db", mounts=(Mount(type="volume", source="d", target="/d"),))
    template = replace(WEB.spec.task_template, container_spec=container)
    db = replace(WEB, spec=replace(WEB.spec, task_template=template))
    home = replace(full("a"), volumes=(NodeVolume(name="d"),))
    assert where(schedule(home, make_node("b"), db, *pending(db, 1))) == {"web-1": "a"}
    assert where(schedule(full("a"), make_node("b"), db, *pending(db, 1))) == {"web-1": "b"}
