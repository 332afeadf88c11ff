"""Where and when the real reconcilers start tasks that keep something on a node.

Unless a test says so, no node reports a new volume: nothing may depend on such a report.
"""

import pytest
from msgspec.structs import replace

from cluster.features.volumes.paths import use_path
from cluster.locality.homes import homes_of, report_volumes, set_home, use_volume
from cluster.locality.paths import path_homes
from cluster.locality.storage import storage_map
from cluster.model.ids import NodeId
from cluster.model.nodes.node import ManagerStatus, Node
from cluster.model.services.container import Mount
from cluster.model.services.service import Service
from cluster.model.volumes.volume import NodeVolume, VolumeHome
from cluster.store.migrations import migrate
from stack.engine_api.extensions import PreStartStep
from stack.engine_api.host_paths import same_paths_labels
from stack.engine_api.well_known import SCRATCH
from tests.simulation.storage_hosts import DATA, START_FIRST, Hosts, after, one_writer
from tests.support.cluster_model import ClusterModel
from tests.support.storage_cases import NFS, bind, host, mounting, shared, tmpfs, volume
from tools.support.builders import GIB, make_node


def manager(node: Node) -> Node:
    status = ManagerStatus(raft_id=2, addr=node.id)
    return replace(
        node, role="manager", spec=replace(node.spec, role="manager"), manager_status=status
    )


# -- no start on empty storage ---------------------------------------------------------------


@DATA
def test_updates_and_a_new_deployment_stay_with_the_data(data: Mount) -> None:
    model = Hosts()
    model.deploy(mounting("db", data))
    model.deploy(mounting("busy", on="a", replicas=3))
    for image in ("db:2", "db:3"):
        model.deploy(mounting("db", data, image=image))
        assert model.where("db") == "a"
    model.deploy(remove="db")
    model.deploy(mounting("postgres", data))
    assert model.where("postgres") == "a"


@DATA
def test_a_node_that_is_lost_before_any_report_is_waited_for(data: Mount) -> None:
    model = Hosts()
    model.put(mounting("db", data))
    model.lose("a")
    assert "is on a, which is down" in model.why("db")
    model.restore_node("a")
    model.run_for(60)
    assert model.where("db") == "a"


@DATA
def test_scaling_back_keeps_the_task_that_runs_with_the_data(data: Mount) -> None:
    model = Hosts(host("a"), host("b"))
    model.deploy(mounting("db", data))
    model.deploy(remove="db")
    model.upgrade_with(mounting("db", data, replicas=2), "b", "a")
    at_home = [task for task in model.running("db") if task.node_id == "a"]
    assert [task.slot for task in at_home] == [2]
    model.deploy(mounting("db", data))
    assert model.running("db") == at_home


@DATA
def test_the_replica_that_remains_makes_its_node_the_home(data: Mount) -> None:
    model = Hosts(host("a", "data"), host("b", "data"))
    model.upgrade_with(mounting("db", data, replicas=2), "a", "b")
    model.deploy(mounting("db", data))
    model.lose("a")
    model.deploy(mounting("reader", replace(data, read_only=True)))
    for replicas in (2, 1):
        model.deploy(mounting("db", data, replicas=replicas))
    assert not model.where("db", "reader")


@DATA
def test_a_renamed_service_that_is_scaled_up_and_back_waits_again(data: Mount) -> None:
    model = Hosts()
    model.deploy(mounting("db", data))
    model.lose("a")
    model.deploy(mounting("postgres", data), remove="db")
    for replicas in (2, 1):
        model.deploy(mounting("postgres", data, replicas=replicas))
    assert "is on a, which is down" in model.why("postgres")


def test_a_new_service_waits_for_the_path_of_one_that_an_earlier_release_placed() -> None:
    model, path = Hosts(), bind("/srv/data")
    model.upgrade_with(mounting("db", path, on="c"), "c")
    model.lose("c")
    model.deploy(mounting("saver", bind("/srv/data", read_only=True)))
    assert "path /srv/data is on c, which is down" in model.why("saver")


def test_an_old_copy_becomes_the_data_of_a_global_service_that_writes_to_it() -> None:
    model = Hosts(host("a", "data"), host("b", "data"))
    moved = VolumeHome(node_id=NodeId("a"), node_name="a", former_nodes=(NodeId("b"),))
    model.do(lambda tx: set_home(tx, "data", moved))
    model.deploy(mounting("db", volume("data"), is_global=True))
    assert homes_of(model.state)["data"] == replace(moved, former_nodes=())


def test_the_highest_slots_go_if_each_has_a_volume() -> None:
    model, shard = Hosts(host("a"), host("b", availability="pause")), volume("s-{{.Task.Slot}}")
    model.deploy(mounting("db", shard, replicas=2))
    model.set_node("b", availability="active")
    model.deploy(mounting("db", shard, replicas=3))
    model.deploy(mounting("db", shard, replicas=2))
    assert sorted(task.slot for task in model.running("db")) == [1, 2]


def test_slots_with_gaps_of_an_earlier_release_are_known_and_kept() -> None:
    model, shard = Hosts(), volume("s-{{.Task.Slot}}")
    model.upgrade_with(mounting("db", shard, replicas=3), "a", "", "b", "c")
    assert [g.volumes for g in storage_map(model.state).groups] == [("s-1",), ("s-3",), ("s-4",)]
    model.deploy(mounting("db", shard, replicas=2))
    assert sorted(task.slot for task in model.running("db")) == [1, 3]


def test_a_new_volume_waits_for_a_node_that_has_not_reported() -> None:
    model = Hosts(host("a"), replace(host("b"), volumes=None), make_node("of-the-first-release"))
    model.deploy(mounting("db", volume("data")), mounting("other", volume("new")))
    assert model.why("db").startswith("waiting: b may have volume data, but has not reported")
    model.do(lambda tx: report_volumes(tx, model.node("b"), [NodeVolume(name="data")]))
    assert (model.where("db"), len(model.where("other"))) == ("b", 1)


def test_a_user_can_choose_a_node_while_a_manager_never_reports() -> None:
    model = Hosts(host("a"), replace(manager(host("b", state="down")), volumes=None))
    model.deploy(mounting("db", volume("data")))
    assert "and is down: see" in model.why("db")
    assert "`stack volume use data NODE`" in model.why("db")
    model.do(lambda tx: use_volume(tx, "data", model.node("a")))
    assert model.where("db") == "a"


def test_the_remaining_replica_stays_on_a_node_whose_report_is_outdated() -> None:
    model = Hosts()
    model.deploy(mounting("db", volume("data"), replicas=2))
    model.deploy(mounting("db", volume("data")), mounting("busy", on="a", replicas=3))
    model.kill_container(model.running("db")[0])
    model.run_for(60)
    assert model.where("db") == "a"


def test_a_path_is_recorded_while_a_manager_is_down() -> None:
    model = Hosts(host("a"), host("b"), manager(host("m", state="down")))
    model.do(migrate)
    model.deploy(mounting("db", bind("/srv/data")))
    model.lose("a")
    assert "path /srv/data is on a, which is down" in model.why("db")
    assert [home.node_id for home in model.state.cluster.path_homes] == ["a"]


def test_a_user_can_give_up_the_node_of_a_path() -> None:
    model = Hosts()
    model.deploy(mounting("db", bind("/srv/data")))
    model.lose("a")
    assert "`stack volume use /srv/data NODE`" in model.why("db")
    model.do(lambda tx: use_path(tx, "/srv/data", model.node("c")))
    model.restore_node("a")
    model.run_for(60)
    assert model.where("db") == "c"


def test_a_new_constraint_does_not_take_a_task_from_its_path() -> None:
    model, path = Hosts(), bind("/srv/data")
    model.deploy(mounting("db", path))
    model.deploy(mounting("db", path, on="c"))
    assert model.where("db") == "a"
    assert model.wanted("db")[-1].status.error.endswith(
        "path /srv/data is on a: `stack volume use /srv/data NODE` names another node)"
    )
    model.deploy(mounting("db", path, on="c", replicas=0))
    model.do(lambda tx: use_path(tx, "/srv/data", model.node("c")))
    model.deploy(mounting("db", path, on="c"))
    assert model.where("db") == "c"


def test_a_volume_that_only_a_step_mounts_keeps_the_task() -> None:
    mounts = [{"Type": "volume", "Source": "data", "Target": "/data"}]
    step = PreStartStep(template={"ContainerSpec": {"Mounts": mounts}})
    model = Hosts()
    model.deploy(mounting("db", volume("data")))
    model.deploy(mounting("app", steps=[step]))
    assert model.where("db", "app") == "aa"


# -- claims that were never used -------------------------------------------------------------


@DATA
def test_a_task_that_never_ran_leaves_no_home(data: Mount) -> None:
    model = Hosts()
    model.deploy(mounting("db", data, on="a", image="missing"))
    model.deploy(mounting("db", data, on="b"))
    assert model.where("db") == "b"


@pytest.mark.parametrize("constraints", [[], ["node.hostname!=c"]])
def test_services_find_the_only_node_that_has_their_path(constraints: list[str]) -> None:
    model, path = Hosts(), bind("/srv/uploads")
    model.without_paths = {"a", "c"}
    model.deploy(mounting("app", path), mounting("worker", path, constraints=constraints))
    model.run_for(120)
    assert model.where("app", "worker") == "bb"


def test_a_service_is_not_kept_where_it_has_run_only_without_its_path() -> None:
    model, path = Hosts(), bind("/srv/uploads")
    model.without_paths = {"a"}
    model.deploy(mounting("app", on="a"))
    model.deploy(mounting("app", path, on="a"))
    model.deploy(mounting("app", path, on="b"))
    assert model.where("app") == "b"


def test_a_failed_start_does_not_undo_the_choice_of_a_node() -> None:
    model = Hosts()
    model.deploy(mounting("db", volume("data")))
    model.lose("a")
    model.deploy(mounting("db", volume("data"), image="missing"))
    model.do(lambda tx: use_volume(tx, "data", model.node("c")))
    assert homes_of(model.state)["data"].node_id == "c"


# -- no second writer ------------------------------------------------------------------------

WRITTEN = pytest.mark.parametrize(
    "data",
    [volume("data"), shared("data"), volume("data", **NFS), bind("/srv/data")],
    ids=["volume", "shared", "nfs", "path"],
)


@WRITTEN
def test_a_renamed_service_stops_before_its_successor_starts(data: Mount) -> None:
    model = Hosts()
    model.checks.append(one_writer)
    model.deploy(mounting("db", data, image="slow"))
    model.deploy(mounting("postgres", data), remove="db")
    assert len(model.where("postgres")) == 1


@DATA
def test_the_successor_waits_for_the_node_of_a_writer_that_is_out_of_reach(data: Mount) -> None:
    model = Hosts()
    model.deploy(mounting("db", data))
    model.lose("a")
    model.deploy(mounting("postgres", data), remove="db")
    assert not model.tasks("db")
    assert "is on a, which is down" in model.why("postgres")


@DATA
def test_a_service_that_gives_its_storage_away_stops_first(data: Mount) -> None:
    model = Hosts()
    model.checks.append(one_writer)
    model.deploy(mounting("app", data, image="slow"))
    model.deploy(mounting("app", labels=after("db")), mounting("db", data))
    assert (model.where("db"), len(model.where("app"))) == ("a", 1)


@DATA
def test_an_old_task_that_waited_for_its_node_does_not_start_beside_its_successor(
    data: Mount,
) -> None:
    model = Hosts()
    model.deploy(mounting("app", data))
    model.lose("a")
    model.reboot_node("a")
    model.deploy(mounting("app", labels=after("db")), mounting("db", data))
    model.checks.append(one_writer)
    model.restore_node("a")
    model.run_for(60)
    assert (model.where("db"), len(model.where("app"))) == ("a", 1)


def test_two_services_can_exchange_their_volumes() -> None:
    model = Hosts()
    model.checks.append(one_writer)
    model.deploy(mounting("one", volume("x"), image="slow"), mounting("two", volume("y")))
    before = model.where("one"), model.where("two")
    model.deploy(mounting("one", volume("y")), mounting("two", volume("x")))
    assert (model.where("two"), model.where("one")) == before


def test_a_writer_that_the_file_has_always_named_stops_no_other_service() -> None:
    model, data = Hosts(), volume("data")
    model.deploy(mounting("app", data), mounting("worker", data))
    model.checks.append(lambda _: assert_runs(model, "app"))
    model.deploy(mounting("app", update=START_FIRST), mounting("worker", data, image="web:2"))


def assert_runs(model: ClusterModel, service: str, count: int = 1) -> None:
    assert sum(task.is_serving for task in model.running(service)) >= count, model.passed_s


@DATA
def test_start_first_gives_storage_no_second_writer(data: Mount) -> None:
    model = Hosts()
    model.checks.append(one_writer)
    for image in ("slow", "web:2"):
        model.deploy(mounting("db", data, image=image, update=START_FIRST))
    assert [task.spec.container_spec.image for task in model.running("db")] == ["web:2"]


# -- groups ----------------------------------------------------------------------------------


def test_a_first_deployment_places_the_group_with_all_its_constraints() -> None:
    model, rows, files = Hosts(), volume("rows"), volume("files")
    saver = mounting("saver", rows, files, on="c", labels=after("db"))
    model.deploy(mounting("db", rows), mounting("files", files), saver)
    assert model.where("db", "files", "saver") == "ccc"


def test_the_first_task_takes_a_node_with_room_for_its_group() -> None:
    model, data = Hosts(host("a"), host("b", memory=32 * GIB)), volume("models")
    serve = mounting("serve", data, memory=16 * GIB, labels=after("fetch"))
    model.deploy(mounting("fetch", data), serve)
    assert model.where("fetch", "serve") == "bb"


def test_readers_of_a_directory_run_where_a_path_in_it_is_written() -> None:
    model = Hosts()
    model.deploy(mounting("app", bind("/srv/www/up")), mounting("other", bind("/srv/www2")))
    model.deploy(mounting("nginx", bind("/srv/www/", read_only=True)))
    assert model.where("app", "nginx") == model.where("app") * 2 != model.where("other") * 2


@pytest.mark.parametrize("socket", [tmpfs("sock"), volume("sock", role=SCRATCH)])
def test_services_with_a_temporary_volume_move_together(socket: Mount) -> None:
    model = Hosts(*map(host, "abcd"))
    model.deploy(mounting("php", socket), mounting("nginx", socket))
    assert model.where("php", "nginx") == "aa"
    model.lose("a")
    assert model.where("php", "nginx") == "bb"
    model.set_node("b", availability="drain")
    model.run_for(60)
    assert model.where("php", "nginx") == "cc"
    model.deploy(mounting("php", socket, on="d"))
    assert model.where("php", "nginx") == "dd"


# -- shared volumes --------------------------------------------------------------------------


def shop(image: str = "web:1", replicas: int = 3) -> tuple[Service, Service]:
    uploads = shared("uploads")
    web = mounting("web", uploads, replicas=replicas, update=START_FIRST, image=image)
    return web, mounting("worker", uploads, replicas=2, image=image)


@pytest.mark.parametrize("replicas", [1, 3])
def test_a_shared_volume_has_all_tasks_on_its_node_and_updates_without_a_gap(replicas: int) -> None:
    model = Hosts()
    model.deploy(*shop("slow", replicas))
    model.checks.append(lambda _: assert_runs(model, "web", replicas))
    model.deploy(*shop("web:2", replicas))
    assert {task.spec.container_spec.image for task in model.running("web")} == {"web:2"}
    model.deploy(*shop("missing", replicas))
    assert {task.node_id for task in model.state.tasks} == {"a"}


def test_a_drain_stops_all_tasks_of_a_shared_volume() -> None:
    model = Hosts()
    model.deploy(*shop())
    model.set_node("a", availability="drain")
    model.run_for(60)
    assert not model.where("web", "worker")
    model.set_node("a", availability="active")
    model.run_for(60)
    assert model.where("web", "worker") == "aaaaa"


def test_all_tasks_of_a_shared_volume_follow_its_home_after_a_loss() -> None:
    model = Hosts()
    model.deploy(*shop())
    model.lose("a")
    assert not model.where("web", "worker")
    model.do(lambda tx: use_volume(tx, "uploads", model.node("c")))
    model.restore_node("a")
    model.run_for(60)
    assert model.where("web", "worker") == "ccccc"


def test_replicas_with_data_of_their_own_serve_until_a_user_chooses_what_they_share() -> None:
    model = Hosts(host("a", "uploads"), host("b", "uploads"))
    model.upgrade_with(mounting("web", volume("uploads"), replicas=2), "a", "b")
    model.deploy(mounting("web", shared("uploads"), replicas=2))
    assert model.where("web") == "ab"
    assert any("is on several nodes (a, b)" in task.status.error for task in model.wanted("web"))
    model.do(lambda tx: use_volume(tx, "uploads", model.node("b")))
    assert model.where("web") == "bb"


# -- what stays as it is ---------------------------------------------------------------------


@DATA
def test_global_services_use_every_node(data: Mount) -> None:
    model = Hosts()
    model.deploy(mounting("agent", data, is_global=True))
    assert model.where("agent") == "abc"
    assert not homes_of(model.state)
    assert not model.state.cluster.path_homes


@pytest.mark.parametrize("kind", ["path", "declared", "external", "options", "socket"])
def test_storage_that_is_on_no_node_keeps_and_joins_no_tasks(kind: str) -> None:
    nodes = [host(name, network=("/nfs",)) for name in "abc"]
    if kind == "external":
        nodes = [replace(one, volumes=(NodeVolume(name="media", options=NFS),)) for one in nodes]
    media = {
        "path": bind("/nfs/media"),
        "declared": bind("/ceph"),
        "external": volume("media"),
        "options": volume("media", **NFS),
        "socket": bind("/var/run/docker.sock"),
    }[kind]
    model, labels = Hosts(*nodes), same_paths_labels(["/ceph"])
    app = mounting("app", media, labels=labels, update=START_FIRST)
    model.deploy(mounting("cron", media, volume("own"), on="c", labels=labels))
    model.deploy(app, mounting("db", media, volume("rows"), labels=labels))
    assert model.where("app", "db") == "ab"
    model.lose(model.where("app"))
    model.checks.append(lambda _: assert_runs(model, "app"))
    model.deploy(mounting("app", media, labels=labels, update=START_FIRST, image="web:2"))
    assert not model.state.cluster.path_homes


def test_a_service_of_an_earlier_release_is_kept_by_its_path_once_it_is_changed() -> None:
    model, path = Hosts(), bind("/srv/data")
    model.upgrade_with(mounting("app", path), "a")
    model.upgrade_with(mounting("cron", path, on="a"), "a")
    model.lose("a")
    assert (model.where("app"), model.state.cluster.path_homes) == ("b", ())
    model.deploy(mounting("app", path, image="web:2"))
    model.lose("b")
    assert "path /srv/data is on b, which is down" in model.why("app")


@pytest.mark.parametrize("change", ["rename", "stop", "scale"])
def test_the_node_of_a_path_outlives_the_tasks_of_an_earlier_release(change: str) -> None:
    model, path = Hosts(), bind("/srv/data")
    model.upgrade_with(mounting("db", path), "c")
    if change == "rename":
        model.deploy(mounting("postgres", path), remove="db")
    else:
        model.deploy(mounting("db", path, replicas=0 if change == "stop" else 2))
        model.lose("c")
        model.restore_node("c")
        model.deploy(mounting("db", path))
    assert model.where("db", "postgres") == "c"


def test_declaring_a_path_the_same_on_all_nodes_records_nothing() -> None:
    model, path = Hosts(), bind("/ceph")
    model.upgrade_with(mounting("db", path), "c")
    model.deploy(mounting("db", path, labels=same_paths_labels(["/ceph"])))
    assert not path_homes(model.state)


def test_an_upgrade_moves_no_task_that_runs_apart_from_its_group_or_home() -> None:
    model = Hosts()
    model.deploy(mounting("db", volume("data")))
    for name, node in (("php", "b"), ("nginx", "c")):
        model.upgrade_with(mounting(name, tmpfs("sock"), on=node * (name == "php")), node)
    model.upgrade_with(mounting("other", volume("data")), "b")
    for name in ("php", "nginx", "other"):
        assert [task.id for task in model.running(name)] == [f"{name}1"]


@pytest.mark.parametrize("path", ["/tmp", "/var/log/", "/var/lib/docker"])
def test_directories_that_every_host_fills_itself_keep_no_task(path: str) -> None:
    model = Hosts()
    model.deploy(mounting("cleaner", bind(path)))
    model.lose("a")
    assert model.where("cleaner") == "b"


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_services_on_nodes_of_their_own_each_have_their_own_path(*, is_upgraded: bool) -> None:
    model, path = Hosts(*map(host, "abcd")), bind("/srv/etcd")
    if is_upgraded:
        model.upgrade_with(mounting("etcd1", path, on="a"), "a")
    else:
        model.deploy(mounting("etcd1", path, on="a"))
    model.deploy(mounting("etcd2", path, on="b"))
    assert model.where("etcd1", "etcd2") == "ab"
    model.lose("b")
    model.deploy(mounting("etcd2", path, on="d"))
    assert "`stack volume use /srv/etcd NODE`" in model.why("etcd2")
    model.do(lambda tx: use_path(tx, "/srv/etcd", model.node("d")))
    assert model.where("etcd1", "etcd2") == "ad"
    model.deploy(mounting("renamed", path, on="c"), remove="etcd1")
    assert "path /srv/etcd is on a" in model.why("renamed")
