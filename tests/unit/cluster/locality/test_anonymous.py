"""An anonymous volume to which a container has written is storage of its slot."""

from collections.abc import Callable, Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.services import with_spec
from cluster.commands.storage.storage_warnings import spec_warnings
from cluster.errors import FailedPrecondition
from cluster.features.backups.rules.groups import desired_backups
from cluster.locality.homes import homes_of, use_volume
from cluster.locality.renewal import is_dispensable
from cluster.locality.restored import doubt_about
from cluster.model.services.container import Mount, VolumeOptions
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import NodeVolume
from cluster.orchestrator.restored_state import begin_restored
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import BackupPolicy
from stack.engine_api.path_records import Content
from stack.engine_api.well_known import NAMESPACE_LABEL, SHARED, STOPPED_LABEL, VOLUME_LABEL
from tests.simulation.storage_hosts import START_FIRST, one_writer
from tests.support.cluster_model import ClusterModel
from tests.support.storage_cases import mounting, volume
from tests.unit.cluster.locality.reporting_hosts import ReportingHosts, anonymous, backed_up, having

DATA = anonymous("db")


def with_database(nodes: str = "abc", image: str = "postgres:17") -> ReportingHosts:
    """The node a has the database, and is the last that a free task would get."""
    model = ReportingHosts(nodes)
    model.deploy(mounting("db", image=image))
    model.report("a", DATA)
    model.deploy(mounting("busy", on="a", replicas=3))
    return model


def with_caches() -> ReportingHosts:
    model = ReportingHosts()
    model.deploy(mounting("web", replicas=3))
    for slot, node in model.slots("web").items():
        model.report(node, anonymous("web", slot))
    return model


def test_a_slot_stays_with_its_data_through_an_update_a_stop_and_a_removal() -> None:
    model = with_database()
    model.deploy(mounting("db", image="db:2"))
    assert model.where("db") == "a"
    model.deploy(mounting("db", replicas=0))
    model.deploy(mounting("db"))
    assert model.where("db") == "a"
    model.deploy(remove="db")
    model.deploy(mounting("db"))
    assert model.where("db") == "a"


def test_a_service_that_was_away_during_a_drain_waits_for_its_data() -> None:
    model = with_database()
    model.deploy(remove="db")
    model.set_node("a", availability="drain")
    model.deploy(mounting("db"))
    assert not model.running("db")
    model.set_node("a", availability="active")
    model.run_for(20)
    assert model.where("db") == "a"


def test_its_tasks_are_replaced_stop_first() -> None:
    model = with_database()
    model.checks.append(one_writer)
    model.deploy(mounting("db", image="db:2", update=START_FIRST))
    assert [task.spec.container.image for task in model.running("db")] == ["db:2"]


def test_a_global_service_is_replaced_stop_first_where_it_has_written() -> None:
    model = ReportingHosts("a")
    model.deploy(mounting("agent", is_global=True))
    model.report("a", anonymous("agent", 0))

    def one_task(cluster: ClusterModel) -> None:
        states = [task.status.state for task in cluster.state.tasks]
        assert sum(TaskState.STARTING <= one <= TaskState.RUNNING for one in states) <= 1

    model.checks.append(one_task)
    model.deploy(mounting("agent", is_global=True, image="agent:2", update=START_FIRST))
    assert [task.spec.container.image for task in model.running("agent")] == ["agent:2"]
    assert not homes_of(model.state)


@pytest.mark.parametrize("limit", [{"max_replicas": 1}, {"host_ports": [80]}])
def test_a_slot_that_fills_its_node_is_still_updated_there(limit: dict[str, Any]) -> None:
    model = ReportingHosts()
    model.deploy(mounting("db", **limit))
    model.report("a", DATA)
    model.deploy(mounting("db", image="db:2", update=START_FIRST, **limit))
    (task,) = model.running("db")
    assert (task.node_id, task.spec.container.image) == ("a", "db:2")


def remove_node(model: ReportingHosts, name: str) -> None:
    model.lose(name)
    model.do(lambda tx: tx.delete(model.node(name)))


@pytest.mark.parametrize("image", ["postgres:17", "shop/uploads:1", "redis-exporter:1"])
@pytest.mark.parametrize("take_away", [ReportingHosts.lose, remove_node])
def test_a_service_waits_for_its_data_however_long_its_node_is_away(
    image: str, take_away: Callable[[ReportingHosts, str], None]
) -> None:
    model = with_database(image=image)
    take_away(model, "a")
    model.run_for(3600)
    assert [task.node_id for task in model.wanted("db")] == [""]
    assert (model.home(DATA.name), model.left()) == ("a", [])
    assert f" {DATA.name} NODE`" in model.why("db")


def test_it_returns_with_its_node_or_begins_empty_where_a_user_says() -> None:
    model = with_database()
    model.lose("a")
    model.run_for(600)
    model.restore_node("a")
    model.run_for(60)
    assert model.where("db") == "a"
    remove_node(model, "a")
    model.do(lambda tx: use_volume(tx, DATA.name, model.node("c")))
    model.run_for(60)
    assert model.where("db") == "c"


@pytest.mark.parametrize(
    ("image", "mounts", "volumes", "is_given_up"),
    [
        ("redis:7", (), [DATA], True),
        ("valkey/valkey:8", (), [DATA], True),
        ("redis:7", (Mount(target="/var/lib"),), [DATA], False),
        ("shop:1", (), [anonymous("db", target="/tmp")], True),
        ("nginx:1", (), [anonymous("db", target="/var/cache/nginx")], True),
        ("nginx:1", (), [anonymous("db", target="/var/log/nginx")], True),
        ("nginx:1", (), [anonymous("db", target="/var/log/nginx"), DATA], False),
        ("kafka:3", (), [anonymous("db", target="/tmp/kafka-logs")], False),
        ("shop:1", (), [replace(anonymous("db", target="/tmp"), databases=("pg",))], False),
    ],
)
def test_only_caches_are_given_up(
    image: str, mounts: Sequence[Mount], volumes: Sequence[NodeVolume], *, is_given_up: bool
) -> None:
    model = ReportingHosts()
    model.deploy(mounting("db", *mounts, image=image))
    model.report("a", *volumes)
    model.lose("a")
    model.run_for(120)
    assert [task.node_id for task in model.wanted("db")] == ["b" if is_given_up else ""]


def test_a_reboot_keeps_a_cache() -> None:
    model = with_database(image="redis:7")
    model.lose("a")
    assert "unless it is back within 90 seconds" in model.why("db")
    model.reboot_node("a")
    model.restore_node("a")
    model.run_for(120)
    assert ([task.node_id for task in model.wanted("db")], model.left()) == (["a"], [])


def test_a_slow_reboot_keeps_a_cache_if_the_task_could_not_go_elsewhere() -> None:
    model = with_database("a", "redis:7")
    model.lose("a")
    model.run_for(3600)
    model.restore_node("a")
    model.run_for(60)
    assert (model.where("db"), model.left()) == ("a", [])


def test_a_cache_leaves_a_lost_node_and_what_stays_is_recorded() -> None:
    model = with_database(image="redis:7")
    assert is_dispensable(model.state, DATA.name)
    model.lose("a")
    model.run_for(60)
    assert (model.where("db"), model.left()) == ("b", [(DATA.name, "a")])
    model.restore_node("a")
    model.report("a", DATA)
    model.deploy(mounting("db", image="db:2"))
    assert model.where("db") == model.home(DATA.name) == "b"


def test_no_other_node_can_be_chosen_for_it_while_a_write_may_be_unreported() -> None:
    model = ReportingHosts()
    model.deploy(mounting("db"))
    model.report("a", replace(DATA, content="empty"))
    with pytest.raises(FailedPrecondition, match=f"db.1 uses volume {DATA.name}"):
        model.do(lambda tx: use_volume(tx, DATA.name, model.node("b")))


def test_beside_other_data_a_cache_is_never_given_up_unasked() -> None:
    model = ReportingHosts()
    model.deploy(mounting("db", volume("data"), image="redis:7"))
    model.report("a", having("data"), DATA)
    assert not is_dispensable(model.state, DATA.name)
    model.lose("a")
    model.do(lambda tx: use_volume(tx, "data", model.node("b")))
    model.run_for(600)
    assert f"`stack volume use {DATA.name} NODE`" in model.why("db")


def test_it_gets_the_backups_of_the_other_volumes_but_not_their_dump() -> None:
    model = ReportingHosts()
    dumped = backed_up("data", BackupPolicy(backups=2, dump=("dump",), restore=("load",)))
    model.deploy(mounting("db", dumped, backed_up("files", BackupPolicy(offsite=True))))
    in_dump = anonymous("db", target="/data/inner")
    model.report("a", DATA, in_dump)
    desired = desired_backups(model.state)
    assert desired[DATA.name].policy == BackupPolicy(backups=2, offsite=True)
    assert in_dump.name not in desired


def test_the_backups_of_all_slots_count_while_a_service_is_stopped() -> None:
    model = ReportingHosts()
    mount = replace(backed_up("data", BackupPolicy(backups=1)), source="data-{{.Task.Slot}}")
    model.deploy(mounting("db", mount, replicas=0, labels={STOPPED_LABEL: "3"}))
    assert sorted(desired_backups(model.state)) == ["data-1", "data-2", "data-3"]


def test_replicas_with_a_cache_are_updated_one_by_one_on_their_nodes() -> None:
    model = with_caches()
    before = model.slots("web")

    def two_serve(cluster: ClusterModel) -> None:
        assert len(cluster.running("web")) >= 2

    model.checks.append(two_serve)
    model.deploy(
        mounting("web", replicas=3, image="web:2", update=replace(START_FIRST, parallelism=1))
    )
    assert {task.spec.container.image for task in model.running("web")} == {"web:2"}
    assert model.slots("web") == before


def test_replicas_keep_their_nodes_when_they_are_scaled() -> None:
    model = with_caches()
    before = model.slots("web")
    model.deploy(mounting("web", replicas=1))
    assert model.slots("web") == {1: before[1]}
    model.deploy(mounting("web", replicas=4))
    assert model.slots("web").items() > before.items()


def test_the_slot_with_data_remains_and_is_the_first_to_return() -> None:
    model = ReportingHosts()
    model.deploy(mounting("web", replicas=3))
    node = model.slots("web")[3]
    model.report(node, anonymous("web", 3))
    for replicas in (1, 0, 1):
        model.deploy(mounting("web", replicas=replicas))
    assert model.slots("web") == {3: node}


def test_rebalancing_moves_only_the_slots_without_data() -> None:
    model = ReportingHosts()
    for name in "bc":
        model.set_node(name, availability="pause")
    model.deploy(mounting("web", replicas=3))
    model.report("a", anonymous("web", 1, "given"), anonymous("web", 2), anonymous("web", 3))
    for name in "bc":
        model.set_node(name, availability="active")
    model.request_rebalancing("now")
    model.run_for(120)
    assert model.slots("web") == {1: "b", 2: "a", 3: "a"}


def test_an_unwritten_one_draws_its_slot_but_blocks_nothing() -> None:
    model = ReportingHosts()
    model.deploy(mounting("db"))
    model.report("a", anonymous("db", content="empty"))
    model.deploy(mounting("busy", on="a", replicas=3), mounting("db", image="db:2"))
    assert model.where("db") == "a", "its first write may not be reported yet"
    model.deploy(mounting("db", on="c"))
    assert (model.where("db"), homes_of(model.state), model.left()) == ("c", {}, [])


@pytest.mark.parametrize("there", ["empty", "written"])
def test_a_slot_goes_back_to_a_late_first_write_unless_it_has_newer_data(there: Content) -> None:
    model = ReportingHosts()
    model.deploy(mounting("db"))
    model.lose("a")
    model.report("b", anonymous("db", content=there))
    model.restore_node("a")
    model.report("a", DATA)
    model.run_for(60)
    expected = ("a", []) if there == "empty" else ("b", [(DATA.name, "a")])
    assert (model.where("db"), model.left()) == expected


def test_a_cache_that_is_reported_after_the_slot_has_gone_on_is_set_aside() -> None:
    model = ReportingHosts()
    model.deploy(mounting("db", image="redis:7"))
    model.lose("a")
    model.restore_node("a")
    model.report("a", DATA)
    model.run_for(60)
    assert (model.where("db"), homes_of(model.state), model.left()) == ("b", {}, [(DATA.name, "a")])


def test_a_write_that_is_reported_before_the_next_task_runs_wins() -> None:
    model = ReportingHosts()
    model.deploy(mounting("db"), mounting("busy", on="a", replicas=3))
    model.change_image("db", "db:2")
    assert {task.node_id for task in model.wanted("db")} == {"a", "b"}
    model.report("a", DATA)
    model.run_for(60)
    (task,) = model.running("db")
    assert (task.node_id, task.spec.container.image) == ("a", "db:2")


def test_its_removal_frees_the_slot() -> None:
    model = with_database()
    model.deploy(mounting("db", replicas=0))
    model.report("a", removed=DATA.name)
    model.deploy(mounting("db"))
    assert (model.where("db"), model.service("db").anonymous_targets) == ("b", {})


def test_a_volume_that_only_has_the_labels_or_is_of_another_stack_keeps_nothing() -> None:
    model = ReportingHosts()
    model.deploy(mounting("db"))
    foreign = replace(DATA, labels={**DATA.labels, NAMESPACE_LABEL: "other"})
    model.report("a", replace(DATA, name="aside"), foreign)
    assert not model.service("db").anonymous_targets


def test_a_restored_cluster_waits_for_the_reports_of_its_nodes() -> None:
    model = with_database(image="redis:7")
    assert model.state.cluster is not None
    tx = Transaction(model.state, model.now)
    tx.update(model.state.cluster.begun_anew(7))
    begin_restored(tx)
    assert doubt_about(tx.state, DATA.name)
    assert not is_dispensable(tx.state, DATA.name)
    assert all(task.desired_state > TaskState.RUNNING for task in tx.state.tasks)


def test_a_removed_replica_whose_node_was_removed_waits_for_its_data() -> None:
    model = ReportingHosts()
    uploads = volume("uploads-{{.Task.Slot}}")
    model.deploy(mounting("web", uploads, replicas=3))
    for slot, node in model.slots("web").items():
        model.report(node, anonymous("web", slot))
    lost = model.node(model.slots("web")[3])
    model.deploy(mounting("web", uploads, replicas=2))
    model.do(lambda tx: tx.delete(lost))
    model.do(lambda tx: use_volume(tx, "uploads-3", model.node(model.slots("web")[1])))
    model.deploy(mounting("web", uploads, replicas=3))
    assert sorted(model.slots("web")) == [1, 2]
    (waiting,) = (task for task in model.wanted("web") if task.slot == 3)
    assert f"`stack volume use {anonymous('web', 3).name} NODE`" in waiting.status.error


def test_warnings_name_the_anonymous_volume_as_what_replicas_do_not_share() -> None:
    model = with_database()
    shared = replace(volume("uploads"), volume_options=VolumeOptions(labels={VOLUME_LABEL: SHARED}))
    spec = mounting("db", shared, replicas=3, update=START_FIRST).spec
    tx = Transaction(model.state, model.now)
    tx.update(with_spec(tx, model.service("db"), spec))
    empty, order = spec_warnings(tx.state, spec)
    assert "start without what it has written to /var/lib" in empty
    assert f"its data (volume {DATA.name}) at once" in order
    assert order.endswith("mount a named volume with `x-stack: {shared: true}` at /var/lib")
