"""A node that was down returns with its tasks running, among all reconcilers."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from cluster.model.ids import NodeId
from cluster.model.services.container import ContainerSpec, HealthCheck, Mount
from cluster.model.services.service import (
    GlobalJobMode,
    ReplicatedJobMode,
    ReplicatedMode,
    RestartPolicy,
    Service,
    ServiceMode,
)
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume import VolumeHold, VolumeHome
from tests.support.cluster_model import Behaviour, ClusterModel, one_task_runs_per_slot
from tools.support.builders import make_cluster, make_node, make_service

DAY_S = 24 * 3600
ON_A = ["node.id==a"]


def database() -> Service:
    service = make_service("app")
    container = ContainerSpec(
        image="db:1", mounts=(Mount(type="volume", source="data", target="/data"),)
    )
    template = replace(service.spec.task_template, container_spec=container)
    return replace(service, spec=replace(service.spec, task_template=template))


def one_writer(model: ClusterModel) -> None:
    started = [
        task
        for task in model.tasks("app")
        if TaskState.STARTING <= task.status.state <= TaskState.RUNNING
        and task.node_id not in model.unreachable
    ]
    assert len({task.node_id for task in started}) == len(started), "two tasks write to a volume"


def away(service: Service) -> tuple[ClusterModel, str]:
    """Return a cluster whose node a is down, and the task that runs there."""
    model = ClusterModel(make_cluster(), make_node("a"), service)
    model.checks += [one_task_runs_per_slot, one_writer]
    model.run_for(60)
    model.put(make_node("b"))
    [task] = [task for task in model.running("app") if task.node_id == "a"]
    model.lose_node("a")
    return model, task.id


def on_a(model: ClusterModel) -> list[str]:
    return [task.id for task in model.running("app") if task.node_id == "a"]


def set_home(model: ClusterModel, node: str, hold: VolumeHold | None = None) -> None:
    assert model.state.cluster is not None
    home = VolumeHome(node_id=NodeId(node), node_name=node, may_create=True, hold=hold)
    model.put(replace(model.state.cluster, volume_homes={"data": home}))


@pytest.mark.parametrize("away_s", [10, 3 * DAY_S])
@pytest.mark.parametrize(
    "service",
    [
        database(),
        make_service("app", constraints=ON_A),
        make_service("app", is_global=True),
        make_service("app", restart=RestartPolicy(condition="none")),
        make_service("app", job=GlobalJobMode()),
        make_service(
            "app", job=ReplicatedJobMode(max_concurrent=1, total_completions=1), constraints=ON_A
        ),
    ],
    ids=["volume", "one node fits", "global", "no restart", "global job", "job"],
)
def test_a_task_that_nothing_replaced_is_kept(service: Service, away_s: int) -> None:
    model, task = away(service)
    model.run_for(away_s)
    model.change_leader()
    model.restore_node("a")
    model.run_for(60)
    assert on_a(model) == [task]
    assert [one.id for one in model.tasks("app") if one.node_id != "b"] == [task]


def test_a_rebooted_node_starts_the_waiting_replacement_without_delay() -> None:
    model, _ = away(database())
    [waiting] = model.wanted("app")
    model.reboot_node("a")
    model.restore_node("a")
    model.run_for(2)
    assert on_a(model) == [waiting.id]


@pytest.mark.parametrize("away_s", [10, 3 * DAY_S])
def test_an_update_of_a_database_that_was_away_begins_when_it_returns(away_s: int) -> None:
    model, task = away(database())
    model.behaviours["db:2"] = Behaviour(prepare_s=20)
    model.change_image("app", "db:2")
    model.run_for(away_s)
    model.restore_node("a")
    model.run_for(10)
    assert on_a(model) == [task], "it serves while the image is pulled"
    model.run_for(60)
    [new] = model.running("app")
    assert (new.node_id, new.spec) == ("a", model.service("app").spec.task_template)
    status = model.service("app").update_status
    assert status is not None
    assert status.state == "completed"


def test_a_global_task_that_missed_an_update_is_replaced_without_another_update() -> None:
    model, task = away(make_service("app", is_global=True))
    model.change_image("app", "web:2")
    model.run_for(60)
    completed = model.service("app").update_status
    model.restore_node("a")
    model.run_for(60)
    assert on_a(model) not in ([], [task])
    assert model.service("app").update_status == completed


@pytest.mark.parametrize(
    "change",
    [
        lambda model: model.set_node("a", availability="drain"),
        lambda model: model.change_service(
            "app", mode=ServiceMode(replicated=ReplicatedMode(replicas=0))
        ),
        lambda model: model.remove_service("app"),
        lambda model: set_home(model, "b"),
        lambda model: (model.set_node("b", availability="pause"), set_home(model, "b")),
        lambda model: set_home(model, "a", VolumeHold(id="1", reason="moves", node_id=NodeId("a"))),
    ],
    ids=["drain", "scale", "remove", "other home", "other home, pending", "hold"],
)
def test_a_task_is_not_kept_against_what_users_did_meanwhile(
    change: Callable[[ClusterModel], object],
) -> None:
    model, _ = away(database())
    change(model)
    model.run_for(10)
    model.restore_node("a")
    assert not [task for task in model.wanted("app") if task.node_id == "a"]
    model.run_for(10)
    assert on_a(model) == []


def checked() -> Service:
    service = make_service("app")
    container = ContainerSpec(image="web:1", health_check=HealthCheck(test=("CMD", "true")))
    template = replace(service.spec.task_template, container_spec=container)
    return replace(service, spec=replace(service.spec, task_template=template))


@pytest.mark.parametrize(
    ("service", "prepare_s", "away_s", "stays"),
    [
        (checked(), 20, 15, True),
        (checked(), 1, 15, False),
        (make_service("app"), 1, 15, True),  # nothing shows that the replacement listens yet
        (make_service("app"), 1, 60, False),
    ],
)
def test_a_task_gives_way_only_to_a_replacement_that_serves(
    service: Service, prepare_s: float, away_s: float, stays: bool
) -> None:
    model, task = away(service)
    model.behaviours["web:1"] = Behaviour(prepare_s=prepare_s)
    model.run_for(away_s)
    [replacement] = model.wanted("app")
    assert replacement.node_id == "b"
    model.restore_node("a")
    model.run_for(60)
    assert [one.id for one in model.running("app")] == [task if stays else replacement.id]
