"""Where tasks with named volumes may run, and the reasons that users see while they wait."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.backups.findings import volume_findings
from cluster.features.volumes.convert import volumes_json
from cluster.locality.homes import (
    check_free,
    forget_home,
    hold_volume,
    homes_of,
    release_all,
    release_volume,
    report_volumes,
)
from cluster.locality.places import VolumePlaces
from cluster.locality.storage import StorageMap
from cluster.model.ids import NodeId, RevisionId
from cluster.model.meta import Meta
from cluster.model.services.container import Driver, VolumeOptions
from cluster.model.services.service import RestartPolicy, Service, TaskExtensions
from cluster.model.stack import StackRevision
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import volumes_of
from cluster.model.volumes.volume import NodeVolume, VolumeHold, VolumeHome
from cluster.scheduler.schedule import PENDING_TASKS, Scheduler
from cluster.store.change import StoredObject
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import PreStartStep
from stack.engine_api.well_known import SCRATCH, VOLUME_LABEL
from tests.unit.cluster.locality.placed_objects import (
    NOW,
    S,
    database,
    home,
    node,
    waiting,
    with_volume,
)
from tools.support.builders import (
    counting_ids,
    make_cluster,
    make_node,
    make_service,
    make_state,
    make_task,
    seconds,
)


def cluster(**homes: VolumeHome) -> StoredObject:
    return replace(make_cluster(), volume_homes=homes)


def schedule(*objects: StoredObject) -> dict[str, str]:
    """The node of each task that gets one, and the error of the others."""
    plan = Scheduler().reconcile(make_state(*objects), PENDING_TASKS, seconds(NOW), counting_ids())
    return {t.id: t.status.error or t.node_id for t in plan.update if isinstance(t, Task)}


def is_bound(service: Service) -> bool:
    return bool(StorageMap([service]).needs_of(service))


def test_a_task_goes_to_the_node_with_its_data() -> None:
    db = database()
    nodes = node("a"), node("b", "data"), node("c")
    busy = [make_task(f"t{i}", make_service("web"), node="b", slot=i) for i in range(1, 9)]
    assert schedule(*nodes, cluster(data=home("b")), db, *busy, waiting(db)) == {"db.1": "b"}
    assert schedule(*nodes, cluster(), db, *busy, waiting(db)) == {"db.1": "b"}, "no home yet"


@pytest.mark.parametrize(
    ("holder", "text"),
    [
        (
            {"state": "down", "since": 14 * 3600 + 120},
            (
                "is down since 14:02 UTC; bring b back, or begin without its data:"
                " `stack volume use data NODE`"
            ),
        ),
        (
            {"state": "down", "since": -60},
            (
                "is down since yesterday, 23:59 UTC; bring b back, or begin without its data:"
                " `stack volume use data NODE`"
            ),
        ),
        (
            {"availability": "drain"},
            "is drained: `stack volume move data NODE` moves it to another node",
        ),
        ({"availability": "pause"}, "is paused"),
    ],
)
def test_a_task_waits_for_the_node_with_its_data_and_names_the_reason(
    holder: dict[str, Any], text: str
) -> None:
    db = database()
    objects = [node("a"), node("b", "data", **holder), cluster(data=home("b")), db]
    assert schedule(*objects, waiting(db)) == {
        "db.1": f"no suitable node (volume data is on b, which {text})"
    }


def test_other_reasons_name_the_volume_as_well() -> None:
    db = with_volume(make_service("db", constraints=["node.labels.disk==ssd"]))
    objects = [node("a", labels={"disk": "ssd"}), node("b", "data"), cluster(data=home("b")), db]
    assert schedule(*objects, waiting(db)) == {
        "db.1": "no suitable node (scheduling constraints not satisfied on 1 node; "
        "volume data is on b)"
    }


def test_the_first_task_may_run_anywhere_and_others_follow() -> None:
    db, backup = database(), database("backup")
    nodes = [node(name) for name in "abcd"]
    placed = schedule(*nodes, cluster(), db, backup, waiting(db), waiting(backup))
    assert placed["db.1"] == placed["backup.1"]
    running = make_task("r", db, node="c")
    assert schedule(*nodes, cluster(), db, backup, running, waiting(backup)) == {"backup.1": "c"}


def test_a_service_without_a_home_waits_for_the_node_where_it_ran() -> None:
    db = database()
    nodes = [make_node("a"), make_node("b", state="down", since=NOW), make_node("c")]
    ran = make_task("old", db, node="b", state=S.RUNNING, desired=S.SHUTDOWN, at=50)
    placed = schedule(*nodes, cluster(), db, ran, waiting(db))
    assert placed["db.1"].startswith("no suitable node (volume data is on b, which is down since")


def test_a_task_waits_until_the_former_writer_has_ended() -> None:
    db = database()
    objects = [node("a"), node("b", "data"), cluster(data=home("b")), db]
    ending = make_task("old", db, node="b", desired=S.SHUTDOWN, at=50)
    assert schedule(*objects, ending, waiting(db)) == {
        "db.1": "waiting: volume data is on b, where another task still uses it"
    }
    ended = replace(ending, status=replace(ending.status, state=S.SHUTDOWN))
    assert schedule(*objects, ended, waiting(db)) == {"db.1": "b"}


def test_a_lost_volume_is_not_replaced_by_an_empty_one() -> None:
    db = database()
    text = schedule(node("a"), node("b"), cluster(data=home("b")), db, waiting(db))["db.1"]
    assert text.startswith(
        "no suitable node (volume data was on b and is missing there; restore it"
    )
    text = schedule(node("a", "data"), cluster(data=home("b")), db, waiting(db))["db.1"]
    assert "volume data was on b, which was removed from the cluster" in text
    chosen = cluster(data=home("a", may_create=True))
    assert schedule(node("a"), node("b"), chosen, db, waiting(db)) == {"db.1": "a"}


def test_the_diagnosis_names_lost_data_of_services() -> None:
    db = replace(database(), has_default_backups=True)
    for nodes, text in (
        ([node("a")], "volume data was on this node, which was removed from the cluster"),
        ([node("b")], "volume data is missing, and its services wait for it"),
        ([node("b", "data")], ""),
    ):
        found = list(volume_findings(make_state(*nodes, db, cluster(data=home("b")))))
        assert [one.text for one in found] == [text] * bool(text)
    assert not list(volume_findings(make_state(cluster(data=home("b"))))), "nobody needs it"


def test_tasks_wait_for_a_copy_unless_they_can_be_stopped_for_it() -> None:
    once = RestartPolicy(condition="none")
    mount = {"Type": "volume", "Source": "data", "Target": "/data"}
    step = PreStartStep(template={"ContainerSpec": {"Mounts": [mount]}})
    agent = make_service("agent", is_global=True)
    agent_template = replace(agent.spec.task_template, extensions=TaskExtensions(pre_start=(step,)))
    services = (
        database(),
        database("job", restart=once),
        database("web", replicas=2),
        database("log", is_global=True),
        replace(agent, spec=replace(agent.spec, task_template=agent_template)),
    )
    tasks = [waiting(service) for service in services[:3]]
    tasks += [replace(waiting(service, 0), node_id=NodeId("b")) for service in services[3:]]
    nodes = [node("a", "data"), node("b")]
    for stopped_on, runs in (("", {"db.1": "a"}), ("a", {})):
        hold = VolumeHold(id="h", reason="is being moved to b", node_id=NodeId(stopped_on))
        held = cluster(data=home("a", hold=hold))
        expected = {task.id: "waiting: volume data is being moved to b" for task in tasks} | runs
        assert schedule(*nodes, held, *services, *tasks) == expected


def test_replicas_prefer_nodes_with_a_volume_and_do_not_wait() -> None:
    web = database("web", replicas=2)
    nodes = [node("a"), node("b"), node("c", "data"), node("d", "data", state="down")]
    placed = schedule(*nodes, cluster(), web, waiting(web, 1), waiting(web, 2))
    assert "c" in placed.values()
    assert len(set(placed.values())) == 2


def test_each_slot_has_its_own_volume() -> None:
    web = database("web", "data-{{.Task.Slot}}", replicas=3)
    nodes = [node("a", "data-3"), node("b", "data-1", "data-2", state="down", since=NOW), node("c")]
    placed = schedule(*nodes, cluster(), web, *(waiting(web, slot) for slot in (1, 2, 3)))
    assert placed["web.3"] == "a"
    assert placed["web.1"].startswith("no suitable node (volume data-1 is on b, which is down")


@pytest.mark.parametrize(
    "options",
    [
        VolumeOptions(labels={VOLUME_LABEL: SCRATCH}),
        VolumeOptions(
            driver_config=Driver(options={"type": "nfs", "device": ":/x", "o": "addr=n"})
        ),
        VolumeOptions(driver_config=Driver(name="rexray")),
    ],
)
def test_temporary_and_shared_volumes_bind_no_task(options: VolumeOptions) -> None:
    assert is_bound(database())
    assert not is_bound(with_volume(make_service("db"), options=options))


def test_volumes_shared_by_their_driver_bind_no_task() -> None:
    db = database()
    shared = NodeVolume(name="data", options={"type": "nfs", "device": ":/x"})
    down = replace(make_node("b", state="down"), volumes=(shared,))
    assert schedule(node("a"), down, cluster(data=home("b")), db, waiting(db)) == {"db.1": "a"}


def test_volume_names_with_the_node_or_task_bind_no_task() -> None:
    for name in ("x-{{.Node.Hostname}}", "x-{{.Task.ID}}"):
        assert not is_bound(database(source=name))
    assert is_bound(database(source="x-{{.Service.Name}}"))
    many = [
        make_task("t", database(source=f"x-{{{{{text}}}}}", replicas=3), slot=2)
        for text in (".Task.Slot", "- .Task.Slot -", 'printf "%s" .Task.Slot')
    ]
    assert [[*volumes_of(task)] for task in many] == [[("x-2", True)]] * 3


def transaction(*objects: StoredObject) -> Transaction:
    return Transaction(make_state(*objects), seconds(NOW))


def test_the_first_use_records_the_home_and_a_removal_deletes_it() -> None:
    db = database()
    tx = transaction(node("a"), cluster(), db, make_task("t", db, node="a"))
    report_volumes(tx, tx.state.nodes.get("a"), [NodeVolume(name="data"), NodeVolume(name="other")])
    assert {name: one.node_id for name, one in homes_of(tx.state).items()} == {"data": "a"}
    tx = transaction(*tx.state.everything())
    tx.delete(tx.state.tasks.get("t"))
    report_volumes(tx, tx.state.nodes.get("a"), [])
    assert "data" in homes_of(tx.state), "a disk that is not mounted is no removal"
    report_volumes(tx, tx.state.nodes.get("a"), [NodeVolume(name="data")])
    report_volumes(tx, tx.state.nodes.get("a"), [], ["data"])
    assert not homes_of(tx.state)


def test_a_node_that_joins_again_keeps_its_data() -> None:
    former = make_node("old", hostname="b", state="down", since=20)
    again = replace(make_node("new", hostname="b"), meta=Meta(created_at=seconds(30)))
    for known in ([former], []):
        tx = transaction(*known, again, cluster(data=replace(home("old"), node_name="b")))
        report_volumes(tx, again, [NodeVolume(name="data")])
        assert homes_of(tx.state)["data"].node_id == "new"
    twin = replace(again, meta=Meta(created_at=seconds(10)))
    tx = transaction(former, twin, cluster(data=replace(home("old"), node_name="b")))
    report_volumes(tx, twin, [NodeVolume(name="data")])
    assert homes_of(tx.state)["data"].node_id == "old", "another host of that name"


def test_a_service_with_more_tasks_has_data_on_each_node() -> None:
    web = database("web", replicas=2)
    tasks = make_task("t1", web, node="a"), make_task("t2", web, slot=2, node="b")
    tx = transaction(node("a", "data"), node("b", "data"), cluster(data=home("a")), web, *tasks)
    shown = volumes_json(tx.state, seconds(NOW), {})
    assert [one["Use"] for one in shown] == ["own", "own"], "neither is an old copy"
    report_volumes(tx, tx.state.nodes.get("b"), [NodeVolume(name="data")])
    assert homes_of(tx.state) == {"data": home("a")}, "one task will need its data again"


def test_volumes_of_services_without_tasks_count_as_used() -> None:
    stopped = [database(replicas=0), database("web", "web-{{.Task.Slot}}", replicas=0)]
    shown = volumes_json(make_state(node("a", "data", "web-1", "web-2"), *stopped), seconds(0), {})
    assert [one["Services"] for one in shown] == [["db"], ["web"], ["web"]]


def test_volumes_of_kept_revisions_are_marked() -> None:
    kept = StackRevision(
        id=RevisionId("r"), meta=Meta(), stack="shop", number=1, services=(database().spec,)
    )
    shown = volumes_json(make_state(node("a", "data", "other"), kept), seconds(0), {})
    assert [one.get("RestorableBy") for one in shown] == [["shop"], None]


def test_only_the_leftover_of_a_move_is_an_old_copy() -> None:
    db, nodes = database(), [node(name, "data") for name in "abc"]
    moved = cluster(data=home("a", former_nodes=(NodeId("b"),)))
    shown = volumes_json(make_state(*nodes, db, moved), seconds(NOW), {})
    assert {one["Node"]: one["Use"] for one in shown} == {"a": "data", "b": "copy", "c": "own"}
    tx = transaction(*nodes, db, moved)
    report_volumes(tx, tx.state.nodes.get("b"), [], ["data"])
    assert homes_of(tx.state)["data"].former_nodes == ()


def test_an_old_copy_does_not_replace_removed_data() -> None:
    db, moved = database(), cluster(data=home("a", former_nodes=(NodeId("b"),)))
    tx = transaction(node("a"), node("b", "data"), db, moved)
    report_volumes(tx, tx.state.nodes.get("a"), [], ["data"])
    assert schedule(*tx.state.everything(), waiting(db)) == {"db.1": "a"}, "begins empty there"
    report_volumes(tx, tx.state.nodes.get("b"), [], ["data"])
    assert not homes_of(tx.state)


def test_removing_data_by_command_does_not_restore_an_old_copy() -> None:
    db, moved = database(), cluster(data=home("a", former_nodes=(NodeId("b"),)))
    for nodes, expected in (
        ([node("a"), node("b", "data")], "a"),
        ([node("b", "data")], "no suitable node (volume data was on a, which was removed"),
    ):
        tx = transaction(*nodes, db, moved)
        forget_home(tx, "data", NodeId("a"))
        assert schedule(*tx.state.everything(), waiting(db))["db.1"].startswith(expected)
        shown = volumes_json(tx.state, seconds(NOW), {})
        assert [one.get("IsMissing") for one in shown] == [len(nodes) == 1, None]
        report_volumes(tx, tx.state.nodes.get("b"), [], ["data"])
        assert not homes_of(tx.state), "the copies are gone, too"
    for remove in (
        lambda tx: forget_home(tx, "data", NodeId("a")),
        lambda tx: report_volumes(tx, node("a"), [], ["data"]),
    ):
        tx = transaction(node("a"), db, moved)
        remove(tx)
        assert not homes_of(tx.state), "the only copy was on a node that is gone"


def test_services_without_homes_keep_separate_data_under_one_name() -> None:
    one, other = database("one"), database("other")
    tasks = make_task("t1", one, node="a"), make_task("t2", other, node="b")
    tx = transaction(node("a", "data"), node("b", "data"), cluster(), one, other, *tasks)
    for name in ("a", "b", "a"):
        report_volumes(tx, tx.state.nodes.get(name), [NodeVolume(name="data")])
        assert not homes_of(tx.state)
    former = [
        make_task(task.id, service, node=task.node_id, state=S.SHUTDOWN, running_since=50)
        for task, service in zip(tasks, (one, other), strict=True)
    ]
    nodes = node("a", "data"), node("b", "data")
    placed = schedule(*nodes, cluster(), one, other, *former, waiting(one), waiting(other))
    assert placed == {"one.1": "a", "other.1": "b"}


def test_an_update_may_start_first_if_the_volume_is_shared() -> None:
    db = database()
    shared = NodeVolume(name="data", options={"type": "nfs", "device": ":/x"})
    for volume, is_bound_here in ((shared, False), (NodeVolume(name="data"), True)):
        state = make_state(replace(make_node("a"), volumes=(volume,)), db)
        assert VolumePlaces(state, seconds(0)).has_one_writer(db) == is_bound_here


def test_a_removal_is_recorded_while_a_manager_joins() -> None:
    from cluster.model.nodes.node import ManagerStatus

    new = replace(make_node("m", role="manager"), manager_status=ManagerStatus(raft_id=2, addr="m"))
    tx = transaction(node("a", "data"), new, cluster(data=home("a")))
    report_volumes(tx, tx.state.nodes.get("a"), [], ["data"])
    assert not homes_of(tx.state)


def test_a_hold_ends_once_and_only_by_its_owner() -> None:
    held = home("a", hold=VolumeHold(id="h", reason="is being moved to b"))
    tx = transaction(node("a", "data"), node("b", "data"), cluster(data=held))
    assert not release_volume(tx, "data", "other", tx.state.nodes.get("b"))
    assert release_volume(tx, "data", "h", tx.state.nodes.get("b"))
    assert homes_of(tx.state)["data"].node_id == "b"
    assert not release_volume(tx, "data", "h", tx.state.nodes.get("a")), "a late leader"
    tx = transaction(node("a", "data"), cluster(data=held))
    release_all(tx)
    assert homes_of(tx.state)["data"] == home("a")


def test_a_failed_load_on_another_node_keeps_the_home() -> None:
    hold = VolumeHold(id="h", reason="is being loaded")
    for homes in ({"data": home("a")}, {}):
        tx = transaction(node("a", "data", state="down"), node("b", "data"), cluster(**homes))
        hold_volume(tx, "data", tx.state.nodes.get("b"), hold)
        with pytest.raises(FailedPrecondition, match="is being loaded"):
            check_free(tx.state, "data")
        release_all(tx)
        assert homes_of(tx.state) == homes
        hold_volume(tx, "data", tx.state.nodes.get("b"), hold)
        assert release_volume(tx, "data", "h", tx.state.nodes.get("b"))
        assert homes_of(tx.state)["data"] == home("b")  # what is on a is no old copy of it
