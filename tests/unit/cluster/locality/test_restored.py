"""After a restore of the cluster, no task starts where the data may no longer be."""

import pytest
from msgspec.structs import replace

from cluster.commands.lookup import find_node
from cluster.commands.nodes import remove_node
from cluster.errors import FailedPrecondition
from cluster.features.backups.findings import restored_findings
from cluster.features.backups.rules import failover
from cluster.features.volumes.convert import volumes_json
from cluster.locality.homes import forget_home, homes_of, report_volumes, use_volume
from cluster.locality.restored import await_reports, check_certain
from cluster.model.ids import NodeId, TaskId
from cluster.model.nodes.node import ManagerStatus, Node, NodeStatus
from cluster.model.services.service import RestartPolicy
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import NodeVolume, VolumeHome
from cluster.orchestrator.node_removal import drop_former_nodes
from cluster.orchestrator.node_return import keep_tasks
from cluster.orchestrator.restored_state import begin_restored
from cluster.scheduler.schedule import PENDING_TASKS, Scheduler
from cluster.store.change import StoredObject
from cluster.store.transaction import Transaction
from tests.support.storage_cases import mounting, volume
from tests.unit.cluster.features.backups.recovery_world import World
from tests.unit.cluster.locality.placed_objects import NOW, database, home, node, waiting
from tools.support.builders import (
    counting_ids,
    make_cluster,
    make_service,
    make_state,
    make_task,
    seconds,
)

DB = database()
RUNS = make_task("old", DB, node="a", state=TaskState.RUNNING)
CHOOSE = "`stack volume use data a` or `stack volume use data b`"


def manager(name: str) -> Node:
    plain = node(name)
    status = ManagerStatus(raft_id=1, addr="10.0.0.1:2377")
    spec = replace(plain.spec, role="manager")
    return replace(plain, spec=spec, role="manager", manager_status=status)


def restored(*objects: StoredObject, **homes: VolumeHome) -> Transaction:
    cluster = replace(make_cluster(), volume_homes=homes).begun_anew(7)
    tx = Transaction(make_state(cluster, DB, *objects), seconds(NOW))
    begin_restored(tx)
    return tx


def returns(tx: Transaction, name: str, *volumes: str, running: str = "") -> None:
    tx.update(replace(find_node(tx.state, name), status=NodeStatus(state="ready")))
    keep_tasks(tx, find_node(tx.state, name).id, {TaskId(running)})
    report_volumes(tx, find_node(tx.state, name), [NodeVolume(name=one) for one in volumes])


def joins(tx: Transaction, name: str, like: Node | None = None) -> None:
    new = replace(like or node(name), id=NodeId(f"new-{name}"), volumes=None)
    tx.create(new)
    tx.update(drop_former_nodes(tx, new, name))


def start(tx: Transaction) -> str:
    """The node that a new task gets once the others have ended, or why it waits."""
    trial = Transaction(tx.state, tx.now)
    for task in tx.state.tasks:
        trial.delete(task)
    trial.create(waiting(DB))
    plan = Scheduler().reconcile(trial.state, PENDING_TASKS, tx.now, counting_ids())
    (task,) = (one for one in plan.update if isinstance(one, Task))
    return task.status.error or task.node_id


@pytest.mark.parametrize("homes", [{"data": home("a")}, {}], ids=["recorded", "in use"])
def test_a_volume_that_was_moved_since_waits_for_a_choice(homes: dict[str, VolumeHome]) -> None:
    tx = restored(node("a", "data"), node("b"), RUNS, **homes)
    returns(tx, "a", "data")
    assert "may have newer data on b" in start(tx)
    returns(tx, "b", "data")
    assert CHOOSE in start(tx)
    with pytest.raises(FailedPrecondition, match="choose the newest"):
        check_certain(tx.state, "data")
    use_volume(tx, "data", find_node(tx.state, "b"))
    assert start(tx) == "b"


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_volume_that_no_other_node_has_keeps_its_home(*, is_removed: bool) -> None:
    tx = restored(node("a", "data"), node("b"), data=home("a", generation=5))
    returns(tx, "a", "data")
    assert "`stack node rm b`" in start(tx)
    if is_removed:
        remove_node(tx, "b", force=False)
    else:
        returns(tx, "b")
    assert start(tx) == "a"
    returns(tx, "a", "data")
    assert homes_of(tx.state) == {"data": home("a", generation=5)}, "its backups go on"


@pytest.mark.parametrize("old_copies", [(), ("b",)])
def test_a_task_that_still_runs_goes_on_until_another_node_has_its_volume(
    old_copies: tuple[str, ...],
) -> None:
    tx = restored(node("a", "data"), node("b"), RUNS, data=home("a", former_nodes=old_copies))
    returns(tx, "a", "data", running="old")
    assert [task.id for task in tx.state.tasks if task.is_wanted] == ["old"]
    assert "may have newer data on b" in start(tx), "its successor waits"
    returns(tx, "b", "data")  # restored there while a was cut off
    assert CHOOSE in start(tx)
    assert not any(task.is_wanted for task in tx.state.tasks)
    assert "copy" not in {one["Use"] for one in volumes_json(tx.state, tx.now, {})}, "not pruned"


def test_the_removal_of_a_node_makes_no_choice() -> None:
    tx = restored(node("a", "data"), node("b"), RUNS, data=home("a"))
    returns(tx, "a", "data")
    returns(tx, "b", "data")
    with pytest.raises(FailedPrecondition, match="`stack volume use data NODE`"):
        remove_node(tx, "b", force=True)
    use_volume(tx, "data", find_node(tx.state, "a"))
    remove_node(tx, "b", force=True)
    assert start(tx) == "a"


def test_the_removal_of_the_older_volume_leaves_the_other_one() -> None:
    tx = restored(node("a", "data"), node("b"), RUNS, data=home("a"))
    returns(tx, "a", "data")
    returns(tx, "b", "data")
    forget_home(tx, "data", NodeId("a"))  # a has not reported the removal yet
    assert start(tx) == "b"


def test_a_late_node_brings_a_fetched_volume_into_doubt() -> None:
    tx = restored(node("a"), node("b", "data"))
    returns(tx, "a", "data")
    use_volume(tx, "data", find_node(tx.state, "a"))
    await_reports(tx, ["data"])
    assert start(tx) == "a"
    tx.create(RUNS)
    returns(tx, "b", "data")
    assert CHOOSE in start(tx)
    (found,) = restored_findings(tx.state)
    assert found.remedy.endswith("first run `stack service scale db=0`"), "it runs on"


@pytest.mark.parametrize("state", [TaskState.RUNNING, TaskState.COMPLETE])
def test_the_doctor_names_a_one_shot_service_that_was_interrupted(state: TaskState) -> None:
    once = make_service("migrate", restart=RestartPolicy(condition="none"))
    tx = restored(node("a"), once, make_task("t", once, node="a", state=state))
    remedies = [one.remedy for one in restored_findings(tx.state) if one.check == "services"]
    expected = ["to run it again: stack service update --force migrate"]
    assert remedies == expected * (state is TaskState.RUNNING)


def test_a_task_of_the_backup_that_was_on_its_way_does_not_start() -> None:
    assigned = make_task("old", DB, node="a", state=TaskState.ASSIGNED)
    tx = restored(node("a"), node("b"), assigned, data=home("a", may_create=True))
    returns(tx, "a")
    returns(tx, "b", "data")
    assert not any(task.is_wanted for task in tx.state.tasks)
    assert "with `stack volume use data b`" in start(tx)


def test_a_volume_that_the_backup_did_not_know_waits_for_all_reports() -> None:
    tx = restored(node("a"), node("b"))
    returns(tx, "a")
    assert "may have newer data on b" in start(tx)
    returns(tx, "b", "data")
    assert start(tx) == "b"
    returns(tx, "a", "data")
    assert CHOOSE in start(tx)


def test_former_managers_may_have_the_data_too() -> None:
    tx = restored(manager("a"), manager("b"), data=home("a"))
    assert {(one.role, one.status.has_left) for one in tx.state.nodes} == {("worker", True)}
    joins(tx, "a")
    returns(tx, "a", "data")
    assert "may have newer data on b" in start(tx)
    joins(tx, "b")
    assert start(tx).startswith("waiting: "), "until its report"
    returns(tx, "b", "data")
    assert CHOOSE in start(tx)


def test_a_host_takes_the_place_of_its_node_in_the_backup() -> None:
    tx = restored(node("a", "data", labels={"disk": "ssd"}), data=home("a"))
    joins(tx, "a", manager("a"))
    assert find_node(tx.state, "a").spec.labels == {"disk": "ssd"}
    returns(tx, "a", "data")
    assert start(tx) == "new-a"


def test_hosts_of_one_name_stay_and_are_named_by_their_ids() -> None:
    twin = replace(node("a"), id=NodeId("twin"))
    tx = restored(replace(twin, id=NodeId("first")), twin)
    joins(tx, "a")
    assert "`stack node rm first twin`" in start(tx)


def test_no_failover_takes_a_backup_while_another_node_may_have_the_data() -> None:
    def is_due() -> bool:
        return failover.is_due(tx.state, "data", failover.seen_down(tx.state, {}, 0), 1000)

    tx = Transaction(World(failover_after_s=10).store.view(), seconds(NOW))
    assert is_due()
    assert tx.state.cluster is not None
    tx.update(tx.state.cluster.begun_anew(7))
    begin_restored(tx)
    assert not is_due()


def test_the_volumes_of_several_replicas_are_not_in_doubt_for_ever() -> None:
    web = mounting("web", volume("cache"), replicas=2)
    tx = restored(node("a"), node("b"), web, make_task("web1", web, node="a"))
    for name in "ab":
        returns(tx, name, "cache")
    assert not any(one.get("IsInDoubt") for one in volumes_json(tx.state, tx.now, {}))
