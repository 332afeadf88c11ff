"""Replicas see the same files; those that an earlier release has spread stay so until a choice."""

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition
from cluster.features.volumes.choices import choose_path, choose_volume
from cluster.model.services.container import Mount
from cluster.model.volumes.volume import NodeVolume
from stack.engine_api.host_paths import same_paths_labels
from stack.engine_api.well_known import SCRATCH, STOPPED_LABEL
from tests.simulation.storage_hosts import DATA, START_FIRST, Hosts
from tests.support.storage_cases import NFS, bind, host, mounting, volume


def choose(model: Hosts, data: Mount, node: str) -> None:
    if data.type == "bind":
        model.do(lambda tx: choose_path(tx, data.source, model.node(node), None))
    else:
        model.do(lambda tx: choose_volume(tx, data.source, model.node(node)))


def left(model: Hosts) -> set[tuple[str, str]]:
    return {(one.name, one.node_id) for one in model.state.cluster.left_volumes}


@DATA
def test_new_replicas_run_on_one_node_and_wait_for_it(data: Mount) -> None:
    model = Hosts()
    model.deploy(mounting("web", data, replicas=3))
    assert model.where("web") == "aaa"
    model.lose("a")
    model.deploy(mounting("web", data, replicas=4))
    assert not model.where("web")
    assert "is on a, which is down" in model.why("web")
    model.restore_node("a")
    model.run_for(60)
    assert model.where("web") == "aaaa"


@DATA
def test_the_first_replica_takes_a_node_with_room_for_all(data: Mount) -> None:
    model = Hosts(host("a", cpus=2), host("b", cpus=2), host("c", cpus=4))
    model.deploy(mounting("busy", on="c", replicas=2))
    model.deploy(mounting("web", data, replicas=3, cpus=1))
    assert model.where("web") == "ccc"
    model.deploy(mounting("other", replace(data, source=f"{data.source}2"), replicas=3, cpus=1))
    assert model.where("other") == "aa"


@DATA
def test_replicas_that_only_read_join_the_writer(data: Mount) -> None:
    model = Hosts()
    readers = mounting("nginx", replace(data, read_only=True), replicas=3)
    model.deploy(readers, mounting("app", data, on="c"))
    assert model.where("nginx", "app") == "cccc"


@DATA
def test_replicas_are_updated_start_first_without_a_key(data: Mount) -> None:
    model = Hosts()
    model.deploy(mounting("web", data, replicas=2))

    def two_serve(cluster: Hosts) -> None:
        assert len(cluster.running("web")) >= 2

    model.checks.append(two_serve)
    model.deploy(mounting("web", data, replicas=2, image="web:2", update=START_FIRST))
    assert {task.spec.container.image for task in model.running("web")} == {"web:2"}


@pytest.mark.parametrize(
    "mount",
    [
        volume("cache", role=SCRATCH),
        volume("share", **NFS),
        volume("data-{{.Task.Slot}}"),
        volume("data-{{.Node.Hostname}}"),
        bind("/srv/site", read_only=True),
        bind("/srv/same"),
        bind("/etc/ssl/certs"),
        bind("/srv/nginx.conf"),
        bind("/var/run/docker.sock"),
    ],
)
def test_replicas_without_common_data_use_every_node(mount: Mount) -> None:
    model = Hosts()
    model.deploy(mounting("web", mount, replicas=3, labels=same_paths_labels(["/srv/same"])))
    assert model.where("web") == "abc"


def test_replicas_go_to_the_only_volume_with_files() -> None:
    empty = (NodeVolume(name="data", is_empty=True),)
    model = Hosts(replace(host("a"), volumes=empty), host("b", "data"), host("c"))
    model.deploy(mounting("web", volume("data"), replicas=2))
    assert model.where("web") == "bb"


@DATA
def test_spread_replicas_stay_until_a_user_chooses(data: Mount) -> None:
    model = Hosts(*(host(name, "data") for name in "abc"))
    model.upgrade_with(mounting("web", data, replicas=3), *"abc")
    model.deploy(mounting("web", data, replicas=0, labels={STOPPED_LABEL: "3"}))
    model.change_leader()
    model.deploy(mounting("web", data, replicas=3, image="web:2"))
    assert model.where("web") == "abc"
    choose(model, data, "b")
    assert model.where("web") == "bbb"
    assert left(model) == (set() if data.type == "bind" else {("data", "a"), ("data", "c")})


@DATA
def test_replicas_on_one_node_are_kept_there_without_a_restart(data: Mount) -> None:
    model = Hosts(host("a"), host("b", "data"), host("c"))
    model.upgrade_with(mounting("web", data, replicas=2), "b", "b")
    model.deploy(mounting("web", data, replicas=4))
    assert model.where("web") == "bbbb"
    assert {"web1", "web2"} <= {task.id for task in model.running("web")}


def test_replicas_that_have_left_files_on_another_node_are_spread() -> None:
    model = Hosts(host("a", "data"), host("b", "data"))
    model.upgrade_with(mounting("web", volume("data"), replicas=2), "b", "b")
    assert not model.service("web").shares_storage


def test_an_upgrade_moves_no_replica_that_reads_the_path_of_another_service() -> None:
    model = Hosts()
    model.deploy(mounting("app", bind("/srv/up"), on="a"))
    model.upgrade_with(mounting("nginx", bind("/srv/up", read_only=True), replicas=2), "b", "b")
    assert model.where("nginx") == "bb"
    choose(model, bind("/srv/up"), "a")
    assert model.where("nginx") == "aa"


def test_one_choice_gathers_all_storage_and_services_that_belong_together() -> None:
    model = Hosts(*(host(name, "uploads", "index") for name in "ab"))
    model.upgrade_with(mounting("web", volume("uploads"), bind("/srv/x"), replicas=2), "a", "b")
    model.upgrade_with(mounting("worker", bind("/srv/x"), volume("index"), replicas=2), "a", "b")
    choose(model, volume("uploads"), "b")
    assert model.where("web", "worker") == "bbbb"
    assert left(model) == {("uploads", "a"), ("index", "a")}


def test_a_choice_puts_no_two_database_servers_on_one_volume() -> None:
    model, data = Hosts(host("a", "data"), host("b", "data")), volume("data")
    model.upgrade_with(mounting("db", data, replicas=2, image="postgres:17"), "a", "b")
    with pytest.raises(FailedPrecondition, match="scale db=0"):
        choose(model, data, "b")
    model.deploy(mounting("db", data, replicas=0, image="postgres:17"))
    choose(model, data, "b")
    model.deploy(mounting("db", data, image="postgres:17"))
    assert model.where("db") == "b"
    assert left(model) == {("data", "a")}


def test_a_choice_is_refused_while_the_replicas_cannot_fit_one_node() -> None:
    model = Hosts(host("a", "data"), host("b", "data"))
    model.upgrade_with(mounting("web", volume("data"), replicas=2, max_replicas=1), "a", "b")
    with pytest.raises(FailedPrecondition, match="max_replicas_per_node"):
        choose(model, volume("data"), "b")
