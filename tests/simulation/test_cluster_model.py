"""All reconcilers together until nothing changes, with the simulated nodes of `ClusterModel`."""

import itertools
from collections import Counter
from typing import Any

import pytest

from cluster.model.networks.reach import SHORT_SILENCE_S
from cluster.model.services.service import ReplicatedMode, RestartPolicy, ServiceMode, UpdateConfig
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS
from tests.support.cluster_model import (
    Behaviour,
    ClusterModel,
    host_ports_are_used_once,
    one_task_runs_per_slot,
)
from tools.support.builders import make_cluster, make_node, make_service


def three_nodes(*objects, **kwargs) -> ClusterModel:
    nodes = (make_node("a"), make_node("b"), make_node("c"))
    model = ClusterModel(make_cluster(), *nodes, *objects, **kwargs)
    model.checks += [one_task_runs_per_slot, host_ports_are_used_once]
    return model


def replicas(number: int) -> ServiceMode:
    return ServiceMode(replicated=ReplicatedMode(replicas=number))


def test_replicas_are_created_and_spread() -> None:
    model = three_nodes(make_service("web", replicas=6))
    model.run_for(2)
    assert model.per_node("web") == {"a": 2, "b": 2, "c": 2}
    assert sorted(t.slot for t in model.running("web")) == [1, 2, 3, 4, 5, 6]


def test_services_are_scaled_up_and_down() -> None:
    model = three_nodes(make_service("web", replicas=2))
    model.run_for(2)
    first = {t.id for t in model.running("web")}
    model.change_service("web", mode=replicas(5))
    model.run_for(2)
    assert len(model.running("web")) == 5
    assert first < {t.id for t in model.running("web")}, "scaling restarted a task"
    assert model.service("web").update_status is None
    model.change_service("web", mode=replicas(3))
    model.run_for(3)
    assert model.per_node("web") == {"a": 1, "b": 1, "c": 1}
    assert len(model.tasks("web")) == 3, "removed tasks are deleted once they have ended"
    model.change_service("web", mode=replicas(0))
    model.run_for(3)
    assert model.tasks("web") == []


def test_tasks_of_a_lost_node_are_replaced_at_once_and_not_duplicated() -> None:
    model = three_nodes(make_service("web", replicas=6))
    model.run_for(2)
    model.lose_node("b")
    model.run_for(1)
    assert model.per_node("web") == {"a": 3, "c": 3}
    model.run_for(SHORT_SILENCE_S)
    model.restore_node("b")
    model.run_for(2)
    assert model.per_node("web") == {"a": 3, "c": 3}
    assert len(model.wanted("web")) == 6


def test_a_drained_node_is_emptied_with_a_short_gap_for_each_task() -> None:
    slow = Behaviour(prepare_s=30)
    model = three_nodes(make_service("web", replicas=6, image="slow"), behaviours={"slow": slow})
    model.run_for(40)
    fewest = Watch(model, "web")
    model.set_node("a", availability="drain")
    model.run_for(20)
    assert len(model.running("web")) == 6, "old tasks serve while the new ones prepare"
    model.run_for(20)
    assert model.per_node("web") == {"b": 3, "c": 3}
    assert fewest.fewest >= 4


def test_the_only_node_can_be_drained() -> None:
    model = ClusterModel(make_cluster(), make_node("a"), make_service("web", replicas=2))
    model.run_for(2)
    model.set_node("a", availability="drain")
    model.run_for(2)
    assert model.running("web") == []
    assert {t.status.error for t in model.wanted("web")} == {
        "no suitable node (1 node not available for new tasks)"
    }
    model.set_node("a", availability="active")
    model.run_for(2)
    assert len(model.running("web")) == 2


def test_a_cancelled_drain_keeps_the_tasks() -> None:
    slow = Behaviour(prepare_s=30)
    model = three_nodes(make_service("web", replicas=3, image="slow"), behaviours={"slow": slow})
    model.run_for(40)
    before = {t.id for t in model.running("web")}
    model.set_node("a", availability="drain")
    model.run_for(1)
    model.set_node("a", availability="active")
    model.run_for(60)
    assert {t.id for t in model.running("web")} == before


def test_a_paused_node_keeps_its_tasks_and_gets_no_new_ones() -> None:
    model = three_nodes(make_service("web", replicas=3))
    model.run_for(2)
    model.set_node("a", availability="pause")
    model.change_service("web", mode=replicas(7))
    model.run_for(2)
    assert model.per_node("web") == {"a": 1, "b": 3, "c": 3}


def test_a_killed_container_is_replaced_after_the_restart_delay() -> None:
    model = three_nodes(make_service("web", replicas=1))
    model.run_for(120)
    (task,) = model.running("web")
    model.kill_container(task)
    model.run_for(4.9)
    assert model.running("web") == []
    (replacement,) = model.wanted("web")
    assert (replacement.desired_state, replacement.status.state) == (
        TaskState.READY,
        TaskState.READY,
    )
    model.run_for(0.3)
    assert len(model.running("web")) == 1


def test_a_crash_loop_backs_off_to_one_start_a_minute() -> None:
    crash = Behaviour(crash_after_s=1)
    model = three_nodes(make_service("web", image="bad"), behaviours={"bad": crash})
    starts: list[float] = []
    seen: set[str] = set()

    def note(world: ClusterModel) -> None:
        for task in world.running("web"):
            if task.id not in seen:
                seen.add(task.id)
                starts.append(world.passed_s)

    model.checks.append(note)
    model.run_for(300)
    pauses = [round(b - a - 1) for a, b in itertools.pairwise(starts)]
    assert pauses[:8] == [5, 5, 5, 10, 20, 40, 60, 60]
    assert len(model.tasks("web")) == 5, "the history limit counts the live task"


def test_an_update_to_a_missing_image_keeps_the_running_tasks() -> None:
    model = three_nodes(
        make_service("web", replicas=3), behaviours={"none": Behaviour(is_missing=True)}
    )
    model.run_for(2)
    model.change_image("web", "none")
    model.run_for(300)
    assert len(model.running("web")) == 3
    status = model.service("web").update_status
    assert status is not None
    assert status.state == "paused"
    model.change_image("web", "web:3")
    model.run_for(60)
    assert {image_of(t) for t in model.running("web")} == {"web:3"}


def test_a_crashing_update_stops_after_its_parallelism() -> None:
    model = three_nodes(
        make_service("web", replicas=5, update=UpdateConfig(parallelism=1, delay=2 * SECOND_NS)),
        behaviours={"bad": Behaviour(crash_after_s=0.5)},
    )
    model.run_for(2)
    model.change_image("web", "bad")
    model.run_for(300)
    assert Counter(image_of(t) for t in model.running("web"))["web:1"] == 4


@pytest.mark.parametrize("prepare_s", [0.01, 0.5, 20])
@pytest.mark.parametrize("order", ["stop-first", "start-first"])
@pytest.mark.parametrize("is_global", [False, True])
@pytest.mark.parametrize("is_rollback", [False, True])
def test_a_version_that_ends_at_once_never_costs_the_last_good_task(
    prepare_s: float, order: Any, is_global: bool, is_rollback: bool
) -> None:
    update = UpdateConfig(parallelism=1, order=order)
    web = make_service("web", replicas=2, is_global=is_global, update=update, rollback=update)
    model = ClusterModel(make_cluster(), make_node("a"), make_node("b"), web)
    model.change_image("web", "good")
    model.run_for(60)
    good = {task.id for task in model.running("web")}
    model.behaviours["web:1"] = Behaviour(prepare_s=prepare_s, crash_after_s=0.3)
    if is_rollback:
        model.roll_back("web")
    else:
        model.change_image("web", "web:1")
    model.run_for(300)
    status = model.service("web").update_status
    assert status is not None
    assert status.state == ("rollback_paused" if is_rollback else "paused")
    assert len(good & {task.id for task in model.running("web")}) == 1


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_a_pause_removes_a_prepared_task_and_its_slot_waits_for_its_turn(order: Any) -> None:
    web = make_service("web", replicas=4, update=UpdateConfig(parallelism=1, order=order))
    bad = Behaviour(crash_after_s=0.3)
    model = ClusterModel(make_cluster(), make_node("a"), web, behaviours={"bad": bad})
    model.run_for(2)
    good = {task.id for task in model.running("web") if task.slot > 1}
    model.change_image("web", "bad")
    model.run_for(300)
    assert {task.id for task in model.tasks("web") if task.slot > 1} == good
    assert {task.id for task in model.wanted("web") if task.slot > 1} == good
    del model.behaviours["bad"]
    watch = Watch(model, "web")
    model.change_service("web")  # resumes it
    model.run_for(120)
    assert Counter(image_of(t) for t in model.running("web")) == {"bad": 4}
    assert watch.fewest == 3


@pytest.mark.parametrize("parallelism", [1, 2, 0])
@pytest.mark.parametrize("has_leader_changes", [False, True])
def test_a_rolling_update_keeps_all_but_parallelism_replicas(
    parallelism: int, has_leader_changes: bool
) -> None:
    model = three_nodes(
        make_service("web", replicas=5, update=UpdateConfig(parallelism=parallelism))
    )
    model.run_for(2)
    watch = Watch(model, "web")
    model.change_image("web", "web:2")
    for _ in range(100):
        if has_leader_changes:
            model.change_leader()
        model.run_for(0.2)
    assert Counter(image_of(t) for t in model.running("web")) == {"web:2": 5}
    assert watch.fewest == 5 - (parallelism or 5)
    assert max(model.per_node("web").values()) == 2
    status = model.service("web").update_status
    assert status is not None
    assert (status.state, status.message) == ("completed", "update completed")
    last = max(t.status.timestamp for t in model.running("web"))
    assert status.completed_at == last + 5 * SECOND_NS


def test_a_start_first_update_never_has_fewer_replicas() -> None:
    update = UpdateConfig(parallelism=2, order="start-first")
    model = ClusterModel(
        make_node("a"), make_node("b"), make_service("web", replicas=4, update=update)
    )
    model.run_for(2)
    watch = Watch(model, "web")
    model.change_image("web", "web:2")
    model.run_for(20)
    assert Counter(image_of(t) for t in model.running("web")) == {"web:2": 4}
    assert watch.fewest == 4
    assert watch.most <= 6


def test_an_update_waits_for_the_delay_between_replacements() -> None:
    update = UpdateConfig(parallelism=2, delay=10 * SECOND_NS)
    model = three_nodes(make_service("redis", replicas=4, image="redis:3.0.6", update=update))
    model.run_for(2)
    model.change_image("redis", "redis:3.0.7")
    model.run_for(9)
    assert Counter(image_of(t) for t in model.running("redis")) == {
        "redis:3.0.6": 2,
        "redis:3.0.7": 2,
    }
    model.run_for(5)
    assert Counter(image_of(t) for t in model.running("redis")) == {"redis:3.0.7": 4}
    model.run_for(20)
    status = model.service("redis").update_status
    assert status is not None
    assert status.state == "completed"


def test_a_newer_update_replaces_one_in_progress() -> None:
    model = three_nodes(make_service("web", replicas=5, update=UpdateConfig(parallelism=1)))
    model.run_for(2)
    watch = Watch(model, "web")
    model.change_image("web", "web:2")
    model.run_for(1.4)
    model.change_image("web", "web:3")
    model.run_for(60)
    assert Counter(image_of(t) for t in model.running("web")) == {"web:3": 5}
    assert watch.fewest >= 4


def test_a_host_port_is_passed_to_the_replacement_on_the_same_node() -> None:
    service = make_service("web", replicas=3, host_ports=[8080], update=UpdateConfig(parallelism=1))
    model = three_nodes(service)
    model.run_for(2)
    model.change_image("web", "web:2")
    model.run_for(60)
    assert Counter(image_of(t) for t in model.running("web")) == {"web:2": 3}
    assert model.per_node("web") == {"a": 1, "b": 1, "c": 1}


def test_a_full_node_can_be_updated() -> None:
    model = three_nodes(make_service("web", replicas=3, cpus=4, update=UpdateConfig(parallelism=0)))
    model.run_for(2)
    model.change_image("web", "web:2")
    model.run_for(60)
    assert Counter(image_of(t) for t in model.running("web")) == {"web:2": 3}


def test_changed_labels_and_policies_restart_nothing() -> None:
    model = three_nodes(make_service("web", replicas=3))
    model.run_for(2)
    before = {t.id for t in model.running("web")}
    model.change_service("web", labels={"team": "blue"})
    model.change_service("web", update_config=UpdateConfig(parallelism=3))
    model.run_for(20)
    assert {t.id for t in model.running("web")} == before


def test_a_changed_node_label_moves_tasks_with_that_constraint() -> None:
    model = ClusterModel(
        make_cluster(),
        make_node("a", labels={"zone": "x"}),
        make_node("b", labels={"zone": "x"}),
        make_service("web", replicas=4, constraints=["node.labels.zone==x"]),
    )
    model.run_for(2)
    model.set_node("a", labels={"zone": "y"})
    model.run_for(2)
    assert [t.node_id for t in model.running("web")] == ["b"] * 4
    messages = {t.status.message for t in model.tasks("web") if t.node_id == "a"}
    assert messages == {"task rejected by constraint enforcer"}


def test_a_global_service_runs_on_every_suitable_node() -> None:
    model = three_nodes(make_service("agent", is_global=True, image="agent:1"))
    model.run_for(2)
    assert model.per_node("agent") == {"a": 1, "b": 1, "c": 1}
    model.put(make_node("d"))
    model.set_node("a", availability="drain")
    model.lose_node("b")
    model.run_for(2)
    assert model.per_node("agent") == {"c": 1, "d": 1}
    model.restore_node("b")
    model.set_node("a", availability="active")
    model.change_image("agent", "agent:2")
    model.run_for(30)
    assert model.per_node("agent") == {"a": 1, "b": 1, "c": 1, "d": 1}
    assert {image_of(t) for t in model.running("agent")} == {"agent:2"}


def test_a_removed_service_is_deleted_after_its_last_task() -> None:
    model = three_nodes(make_service("web", replicas=3))
    model.run_for(2)
    model.remove_service("web")
    model.run_for(0.6)
    assert len(model.tasks("web")) == 3
    assert model.running("web") == []
    model.run_for(0.5)
    assert model.tasks("web") == []


def test_attempts_are_limited_and_counted_anew_for_a_new_spec() -> None:
    restart = RestartPolicy(condition="on-failure", delay=SECOND_NS, max_attempts=2)
    model = three_nodes(
        make_service("job", image="bad", restart=restart),
        behaviours={"bad": Behaviour(crash_after_s=0.1), "good": Behaviour(finish_after_s=1)},
    )
    model.run_for(100)
    assert Counter(t.status.state for t in model.tasks("job")) == {TaskState.FAILED: 3}
    model.change_image("job", "good")
    model.run_for(100)
    assert Counter(t.status.state for t in model.tasks("job")) == {
        TaskState.FAILED: 3,
        TaskState.COMPLETE: 1,
    }


def test_tasks_of_a_node_that_is_down_for_a_day_are_orphaned() -> None:
    model = ClusterModel(make_cluster(), make_node("a"), make_service("web"))
    model.run_for(2)
    model.lose_node("a")
    model.run_for(24 * 3600 + 1)
    assert TaskState.ORPHANED not in {t.status.state for t in model.tasks("web")}, "not replaced"
    model.put(make_node("b"))
    model.run_for(24 * 3600)
    assert TaskState.ORPHANED in {t.status.state for t in model.tasks("web")}


class Watch:
    """Remembers how many tasks of a service ran at the least and at the most."""

    def __init__(self, model: ClusterModel, service_id: str) -> None:
        self._service_id = service_id
        self.fewest = self.most = len(model.running(service_id))
        model.checks.append(self)

    def __call__(self, model: ClusterModel) -> None:
        number = len(model.running(self._service_id))
        self.fewest = min(self.fewest, number)
        self.most = max(self.most, number)


def image_of(task: Task) -> str:
    assert task.spec.container_spec is not None
    return task.spec.container_spec.image
