"""The tasks of `stack run` among the real reconcilers: their node, their data and their end."""

import msgspec
import pytest
from msgspec.structs import replace

from cluster.commands.deployments.stacks import Deployment, WantedService
from cluster.dispatcher.assignments import Assignments
from cluster.errors import FailedPrecondition
from cluster.features.run.feature import RUN
from cluster.features.run.rules import LEASE_S, RunOptions, create_run, end_runs, is_due, start_run
from cluster.features.volumes.rules import check_pause
from cluster.locality.homes import homes_of
from cluster.locality.storage import mounted_by
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.nodes.node import Node
from cluster.model.services.container import Mount
from cluster.model.services.service import Service
from cluster.model.tasks.task import ONE_OFF, Task
from cluster.model.tasks.task_state import TaskState
from tests.simulation.storage_hosts import DATA, Hosts
from tests.support.storage_cases import host, mounting, volume


def allowing_runs(name: str) -> Node:
    node = host(name)
    assert node.description is not None
    features = (*node.description.features, ONE_OFF)
    return replace(node, description=replace(node.description, features=features))


class Runs(Hosts):
    """A cluster with at most one run at a time."""

    def __init__(self, forbidding: str = "") -> None:
        super().__init__(*(host(one) if one in forbidding else allowing_runs(one) for one in "abc"))

    def run(self, service: Service, *, is_detached: bool = False) -> Task:
        template = service.spec.task_template
        client = replace(template, container_spec=replace(template.container, args=("psql",)))
        spec = replace(service.spec, task_template=client)
        wanted = Deployment(services=(WantedService(spec=spec),))
        self.do(lambda tx: create_run(tx, wanted, self.new_id, RunOptions(is_detached=is_detached)))
        assert self.task.status.state <= TaskState.READY
        self.do(lambda tx: start_run(tx, self.task.id))
        return self.task

    @property
    def task(self) -> Task:
        (task,) = (one for one in self.state.tasks if one.one_off)
        return task

    def end(self) -> None:
        self.do(lambda tx: end_runs(tx, [self.task.id]))
        assert not any(one.one_off for one in self.state.tasks)


@DATA
@pytest.mark.parametrize("name", ["db", "tool"])
def test_a_run_goes_to_the_data_or_nowhere(data: Mount, name: str) -> None:
    model = Runs()
    model.deploy(mounting("db", data))
    home = model.where("db")
    assert model.run(mounting(name, data)).node_id == home == model.where("db")
    model.end()
    model.lose(home)
    assert f"is on {home}, which" in model.run(mounting(name, data)).status.error


@DATA
def test_a_service_starts_beside_the_run_that_made_its_data(data: Mount) -> None:
    model = Runs()
    first = model.run(mounting("init", data))
    model.deploy(mounting("db", data))
    assert model.where("db") == first.node_id
    assert model.task.is_serving


def test_a_run_of_replicas_with_a_volume_on_each_node_records_no_home() -> None:
    model, web = Runs(forbidding="a"), mounting("web", volume("data"), replicas=2)
    model.upgrade_with(web, "a", "b")
    assert (model.where("web"), model.run(web).node_id) == ("ab", "b")
    assert not homes_of(model.state)


def test_templates_name_the_volume_of_the_service() -> None:
    model, db = Runs(), mounting("db", volume("{{.Service.ID}}-{{.Service.Name}}-{{.Task.Slot}}"))
    model.deploy(db)
    assert [one.name for one, _ in mounted_by(model.run(db))] == ["db-db-1"]


def test_a_run_does_not_leave_data_on_a_node_that_forbids_it() -> None:
    model, db = Runs(forbidding="a"), mounting("db", volume("data"))
    model.deploy(db)
    assert "forbids exec" in model.run(db).status.error


def test_neither_a_lost_node_nor_a_new_leader_nor_a_failure_repeats_a_run() -> None:
    model = Runs()
    first = model.run(mounting("web"))
    model.change_leader()
    model.lose(first.node_id)
    model.restore_node(first.node_id)
    assert model.task == first
    model.kill_container(first)
    model.run_for(60)
    assert [one.id for one in model.state.tasks] == [first.id]


def test_a_restored_cluster_ends_its_runs() -> None:
    model = Runs()
    model.run(mounting("web"), is_detached=True)
    model.do(lambda tx: RUN.on_restore(tx, None))
    assert not list(model.state.tasks)


@pytest.mark.parametrize("is_detached", [False, True])
def test_only_a_detached_run_outlives_its_lease_and_none_a_drain(*, is_detached: bool) -> None:
    model = Runs()
    task = model.run(mounting("web"), is_detached=is_detached)
    assert not is_due(model.state, task, LEASE_S)
    assert is_due(model.state, task, LEASE_S + 1) != is_detached
    model.set_node(task.node_id, availability="drain")
    assert is_due(model.state, task, 0)


def test_a_volume_is_not_replaced_under_a_run() -> None:
    model = Runs()
    task = model.run(mounting("db", volume("data")))
    with pytest.raises(FailedPrecondition, match=f"{task.name} uses volume data"):
        check_pause(model.state, "data", task.node_id)


def test_the_node_gets_the_login_beside_the_task_that_it_stores() -> None:
    model, login = Runs(), RegistryAuth(encoded="hush")
    model.deploy(replace(mounting("web"), registry_auth=login))
    task = model.run(mounting("web"))
    message = Assignments(task.node_id).next_message(model.state)
    assert message is not None
    assert {one.service_id: one.auth for one in message.logins}[task.service_id] == login
    assert b"hush" not in msgspec.json.encode(message.tasks)
