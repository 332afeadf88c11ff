"""What other nodes are told of the tasks of a node that is down."""

import pytest
from msgspec.structs import replace

from cluster.dispatcher.network_views import NetworkViews
from cluster.model.nodes.node import GOODBYE_MESSAGE, NodeStatus
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume_recovery import UNFENCED
from cluster.store.change import Created, Updated
from stack.engine_api.backup_policy import BackupPolicy
from tests.unit.cluster.dispatcher.network_objects import FRONT, WEB, node, service, task
from tools.support.builders import make_state

A, B, C = node("a", 1), node("b", 2), node("c", 3)
CLIENT = service("client", networks=("front",))
OBSERVER = task("observer", CLIENT, "a", ("front", "10.0.1.9/24"))


def down(of=B, **status):
    return replace(of, status=NodeStatus(state="down", addr=of.status.addr, **status))


def database(**policy):
    made = service("db", networks=("front",))
    options = VolumeOptions(labels=BackupPolicy(backups=1, **policy).labels())
    mount = Mount(source="data", target="/data", volume_options=options)
    container = ContainerSpec(image="db", mounts=(mount,))
    template = replace(made.spec.task_template, container_spec=container)
    return replace(made, spec=replace(made.spec, task_template=template))


def silent(of=WEB, name="old", address="10.0.1.3/24"):
    return task(name, of, "b", ("front", address), desired=TaskState.SHUTDOWN)


def successor(of=WEB, on="c", **options):
    return task("new", of, on, ("front", "10.0.1.4/24"), **{"made_at": 5, "at": 6, **options})


def shown(*items):
    """Return node a's endpoints, after the objects have been changed or created one by one."""
    views = NetworkViews(make_state(FRONT, A, B, C, WEB, CLIENT, OBSERVER))
    for item in items:
        is_known = item.id in {"a", "b", "c", "web"}
        changes = (Updated(item) if is_known else Created(item),)
        views.apply(changes, views.state.apply(changes))
        assert views.view_of(A.id) == NetworkViews(views.state).view_of(A.id)
    return {one.task_id: one for one in views.view_of(A.id).networks[0].tasks}


@pytest.mark.parametrize("may_serve", [False, True])
def test_a_silent_task_stays_as_the_last_resort(may_serve):
    tasks = shown(silent(), down(may_serve=may_serve), successor())
    old = tasks["old"]
    assert (old.state, old.is_fallback, old.is_silent) == ("draining", True, True)
    assert (old.may_serve, old.is_held) == (may_serve, False)
    assert tasks["new"].is_untried == may_serve


def test_a_task_leaves_at_once_if_its_node_has_said_goodbye():
    assert "old" not in shown(silent(), down(message=GOODBYE_MESSAGE))


def test_an_outdated_task_gets_no_connections_once_a_successor_has_run():
    newer = replace(WEB, spec_version=2)
    assert shown(silent(), down(), newer)["old"].is_fallback
    assert not shown(silent(), down(), newer, successor(newer))["old"].is_fallback


def test_a_task_with_data_leaves_when_a_successor_has_another_node():
    db = database()
    waiting = successor(db, on="", state=TaskState.PENDING)
    assert not shown(db, silent(db), down(), waiting)["old"].is_held
    assert "old" not in shown(db, silent(db), down(), successor(db, state=TaskState.ASSIGNED))


@pytest.mark.parametrize(
    ("struck", "is_held"),
    [
        (down(), True),
        (down(has_lease=True), False),
        (down(node("b", 2, features=(*B.description.features, UNFENCED))), False),
    ],
)
def test_nothing_is_written_that_a_failover_would_discard(struck, is_held):
    db = database(failover_after_s=60)
    tasks = shown(db, silent(db), silent(name="neighbour", address="10.0.1.5/24"), struck)
    assert tasks["old"].is_held == tasks["neighbour"].is_held == is_held
