"""Where tasks run that have paths of a project, or absolute ones."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.guard.replica_data import unseen_copies
from cluster.commands.guard.service_change import ServiceChange
from cluster.commands.node_needs import paths_to_find, record_paths
from cluster.locality.homes import set_home
from cluster.model.ids import NodeId
from cluster.model.messages.node_paths import PathsReport
from cluster.model.services.container import VolumeOptions
from cluster.model.services.service import Service
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import NodeVolume, VolumeHome
from cluster.store.transaction import Transaction
from stack.engine_api.host_paths import PATH_LABEL, held_paths_labels
from stack.engine_api.path_records import PathRecord
from stack.engine_api.well_known import SHARED, STOPPED_LABEL, VOLUME_LABEL
from tests.simulation.storage_hosts import START_FIRST, after, one_writer
from tests.support.cluster_model import ClusterModel
from tests.support.storage_cases import bind, mounting, volume
from tests.unit.cluster.locality.reporting_hosts import ReportingHosts, having, path

UPLOADS = path("uploads")


def test_replicas_share_the_volume_of_a_path_and_one_task_is_its_only_writer() -> None:
    model = ReportingHosts()
    model.deploy(mounting("web", UPLOADS))
    model.checks.append(one_writer)
    model.deploy(mounting("web", UPLOADS, image="web:2", update=START_FIRST))
    model.checks.remove(one_writer)
    model.deploy(mounting("web", UPLOADS, replicas=3))
    assert model.where("web") == "aaa"

    def three_serve(cluster: ClusterModel) -> None:
        assert len(cluster.running("web")) >= 3

    model.checks.append(three_serve)
    model.deploy(mounting("web", UPLOADS, replicas=3, image="web:3", update=START_FIRST))
    assert model.where("web") == "aaa"


def test_replicas_that_ran_spread_stay_so_and_gathering_them_is_a_loss() -> None:
    model = ReportingHosts()
    model.upgrade_with(mounting("web", UPLOADS, replicas=3), *"abc")
    for name in "abc":
        model.report(name, having("uploads", "given" if name == "c" else "written"))
    model.do(lambda tx: set_home(tx, "uploads", VolumeHome(node_id=NodeId("a"), node_name="a")))
    model.deploy(mounting("web", UPLOADS, replicas=0, labels={STOPPED_LABEL: "3"}))
    model.deploy(mounting("web", UPLOADS, replicas=3, image="web:2"))
    before = model.state
    assert model.where("web") == "abc"
    options = VolumeOptions(labels={PATH_LABEL: "uploads", VOLUME_LABEL: SHARED})
    model.deploy(mounting("web", replace(UPLOADS, volume_options=options), replicas=3))
    (loss,) = unseen_copies(ServiceChange(before, model.state, "", ("web",)))
    assert (loss.kind, loss.name) == ("data", "uploads")
    assert "the volumes of that name on b. " in loss.text


def test_a_group_starts_on_the_node_that_holds_its_path() -> None:
    model = ReportingHosts()
    labels = {**after("app"), **held_paths_labels({"/srv/proxy.conf": "c"})}
    proxy = mounting("proxy", bind("/srv/proxy.conf"), volume("static"), labels=labels)
    model.deploy(mounting("app", volume("static")), proxy)
    assert model.where("app", "proxy") == "cc"


def deploy_with_paths_on_b(model: ReportingHosts, *services: Service) -> None:
    paths = paths_to_find(model.state, [one.spec for one in services])
    reports = {
        NodeId(name): PathsReport(
            states=tuple("present" if name == "b" else "missing" for _ in paths)
        )
        for name in "abc"
    }

    def work(tx: Transaction) -> None:
        for service in services:
            tx.create(service)
        record_paths(tx, [one.spec.name for one in services], paths, reports)

    model.do(work)


def test_tasks_use_the_nodes_that_have_their_absolute_paths() -> None:
    model = ReportingHosts()
    deploy_with_paths_on_b(
        model,
        mounting("first", volume("static")),
        mounting("writer", bind("/srv/a"), volume("static"), labels=after("first")),
        mounting("readers", bind("/srv/b", read_only=True), replicas=2),
        mounting("free", replicas=3),
    )
    model.request_rebalancing("now")
    model.run_for(120)
    assert model.where("first", "writer", "readers") == "bbbb"
    assert model.where("free") == "abc"


def test_the_successor_in_a_directory_that_was_taken_over_waits_for_its_former_writer() -> None:
    model = ReportingHosts()
    model.deploy(mounting("old", bind("/srv/data"), image="slow"))
    model.report("a", NodeVolume(name="data", directory="/srv/data"))
    model.do(lambda tx: set_home(tx, "data", VolumeHome(node_id=NodeId("a"), node_name="a")))

    def one_task(cluster: ClusterModel) -> None:
        states = [task.status.state for task in cluster.state.tasks]
        assert sum(TaskState.STARTING <= one <= TaskState.RUNNING for one in states) <= 1

    model.checks.append(one_task)
    model.deploy(mounting("new", path("data")), remove="old")
    assert model.where("new") == "a"


@pytest.mark.parametrize(
    ("members", "content", "starts"),
    [
        ({"left_at": 1}, "", False),
        ({}, "written", True),
        ({"left_at": 1, "is_declared": True}, "written", True),
        ({"left_at": 1, "is_file": True}, "given", True),
        ({"left_at": 1, "is_file": True}, "written", False),
    ],
)
def test_no_task_writes_to_a_directory_that_its_data_has_left(
    members: dict[str, Any], content: Any, *, starts: bool
) -> None:
    model = ReportingHosts()
    record = PathRecord(path="data", kind="volume", volume="data", directory="/srv/data", **members)
    home = VolumeHome(node_id=NodeId("b"), node_name="b", content=content)
    directory = "" if record.left_at else record.directory
    model.report("b", NodeVolume(name="data", content=content, directory=directory))
    assert model.state.cluster is not None
    paths = {"": (record,)}
    model.put(replace(model.state.cluster, project_paths=paths, volume_homes={"data": home}))
    model.deploy(mounting("db", bind("/srv/data")))
    assert bool(model.where("db")) is starts
    assert starts or "/srv/data has old data, as ./data has gone on in volume data" in model.why(
        "db"
    )
