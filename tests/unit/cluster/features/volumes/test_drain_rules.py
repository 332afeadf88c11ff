"""Which volumes leave a drained node, when their moves are due, and what runs until then."""

import pytest
from msgspec.structs import replace

from cluster.features.volumes.drain_rules import STARTING_NS, DueMove, due_moves
from cluster.locality.drains import leaving_volumes
from cluster.locality.homes import homes_of, set_home
from cluster.model.services.service import Service
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import after
from cluster.model.volumes.volume import VolumeHold
from cluster.store.change import Updated
from stack.engine_api.extensions import Dependency, Extensions, label_text
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.support.storage_cases import bind, mounting, volume
from tests.unit.cluster.locality.reporting_hosts import ReportingHosts, anonymous, having

DATA = anonymous("db")


def drained_with(*services: Service, slots: int = 1) -> ReportingHosts:
    """All services run on the drained node a, where `db` has written. Nothing moves volumes."""
    model = ReportingHosts()
    for name in "bc":
        model.set_node(name, availability="pause")
    model.deploy(*services)
    model.report("a", *(anonymous("db", slot + 1) for slot in range(slots)))
    if "named" in homes_of(model.state):
        model.report("a", having("named", "written"))
    for name in "bc":
        model.set_node(name, availability="active")
    model.set_node("a", availability="drain")
    return model


def change_home(model: ReportingHosts, name: str, **members: object) -> None:
    home = replace(homes_of(model.state)[name], **members)
    model.now_do(lambda tx: set_home(tx, name, home))


def test_the_move_is_due_and_all_that_cannot_leave_runs_until_it_has_failed() -> None:
    model = drained_with(mounting("db"), mounting("other", volume("named")), mounting("web"))
    model.run_for(600)
    assert list(due_moves(model.state, model.now)) == [DueMove(DATA.name, "a", is_in_use=True)]
    assert model.where("db", "other") == "aa"
    assert model.where("web") != "a"
    change_home(model, DATA.name, move_error="no room")
    model.run_for(10)
    assert not model.running("db") + model.running("other")
    assert list(due_moves(model.state, model.now)) == [DueMove(DATA.name, "a", is_in_use=False)]


@pytest.mark.parametrize(
    "service",
    [
        mounting("db", volume("named")),
        mounting("db", bind("/srv/db")),
        mounting("db", on="a"),
    ],
    ids=["named volume", "path", "constraint"],
)
def test_a_volume_stays_if_its_service_cannot_leave(service: Service) -> None:
    model = drained_with(service)
    model.run_for(10)
    assert not leaving_volumes(model.state)
    assert not model.running("db")


def test_a_volume_that_no_service_needs_stays() -> None:
    model = drained_with(mounting("db"))
    model.deploy(remove="db")
    assert not leaving_volumes(model.state)


def test_nodes_that_have_yet_to_find_a_new_leader_delay_the_move_and_stop_nothing() -> None:
    model = drained_with(mounting("db"))
    for node in model.state.nodes:
        model.put(replace(node, status=replace(node.status, state="unknown")))
    model.run_for(3)
    assert not list(due_moves(model.state, model.now))
    assert model.where("db") == "a"


def test_a_replica_is_not_stopped_for_its_move_while_another_starts() -> None:
    model = drained_with(mounting("db", replicas=2), slots=2)
    model.run_for(10)
    [first] = (task for task in model.running("db") if task.slot == 1)
    assert len(list(due_moves(model.state, model.now))) == 2
    status = replace(first.status, state=TaskState.STARTING, timestamp=model.now)
    starting = model.state.apply([Updated(replace(first, node_id="b", status=status))])
    assert [due.volume for due in due_moves(starting, model.now)] == [DATA.name]
    assert len(list(due_moves(starting, after(model.now, STARTING_NS)))) == 2


def test_after_a_long_move_a_service_still_outlasts_its_dependents() -> None:
    needs = label_text(Extensions(depends_on={"base": Dependency(required=False)}))
    worker = mounting("worker", on="a", image="slow", labels={EXTENSION_LABEL: needs})
    model = drained_with(mounting("db"), mounting("base", on="a"), worker)
    model.run_for(600)
    change_home(model, DATA.name, hold=VolumeHold(id="1", reason="is being moved", node_id="a"))
    [task] = model.running("db")
    model.put(replace(task, desired_state=TaskState.SHUTDOWN))
    model.run_for(5)
    change_home(model, DATA.name, node_id="c", hold=None, may_create=True)
    model.run_for(5)
    assert [one.node_id for one in model.wanted("base")].count("a") == 1
    assert "a" not in [one.node_id for one in model.wanted("worker")]
    model.run_for(10)
    assert not model.running("base")
