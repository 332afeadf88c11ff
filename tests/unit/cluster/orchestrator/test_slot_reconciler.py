"""Cases of a slot that the scenarios do not cover."""

from msgspec.structs import replace

from cluster.model.ids import NodeId
from cluster.model.services.container import ContainerSpec
from cluster.model.services.service import RestartPolicy, Service, UpdateConfig
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS
from cluster.orchestrator.slot_reconciler import SlotReconciler, new_task
from cluster.orchestrator.slots import Slot
from cluster.store.change import StoredObject
from tools.support.builders import (
    counting_ids,
    make_node,
    make_service,
    make_state,
    make_task,
    make_task_spec,
    seconds,
)

S = TaskState
NOW = 1000
WEB = make_service("web", spec_version=2)
OLD = make_task_spec(image="web:0")


def reconcile(
    service: Service, *tasks: Task, nodes: tuple[StoredObject, ...] = ()
) -> tuple[Slot, SlotReconciler]:
    nodes = nodes or (make_node("a"), make_node("b"))
    reconciler = SlotReconciler(
        make_state(*nodes, service, *tasks), service, seconds(NOW), counting_ids()
    )
    slot = Slot(1, tasks)
    reconciler.reconcile(slot)
    return slot, reconciler


def desired(slot: Slot) -> dict[str, TaskState]:
    return {t.id: t.desired_state for t in slot.tasks}


def old_task(task_id: str = "old_task", **kwargs) -> Task:
    kwargs = {"node": "a", "spec_version": 1, "spec": OLD, "made_at": 1} | kwargs
    return make_task(task_id, WEB, **kwargs)


def replacement(state: TaskState, **kwargs) -> Task:
    kwargs = {"node": "b", "made_at": 500, "desired": S.READY} | kwargs
    return make_task("replacement", WEB, state=state, **kwargs)


def test_an_old_task_serves_until_its_replacement_is_prepared() -> None:
    slot, _ = reconcile(WEB, old_task(), replacement(S.PREPARING))
    assert slot.updated == []
    slot, _ = reconcile(WEB, old_task(), replacement(S.READY))
    assert desired(slot) == {"old_task": S.SHUTDOWN, "replacement": S.READY}


def test_an_old_task_serves_until_its_replacement_may_start() -> None:
    slot, reconciler = reconcile(WEB, old_task(), replacement(S.READY, start_after=NOW + 5))
    assert slot.updated == []
    assert reconciler.wake_times == [seconds(NOW + 5)]


def test_the_replacement_runs_once_the_old_task_has_ended() -> None:
    ending = old_task(desired=S.SHUTDOWN, at=NOW - 1)
    slot, _ = reconcile(WEB, ending, replacement(S.READY))
    assert slot.updated == []
    slot, _ = reconcile(WEB, old_task(desired=S.SHUTDOWN, state=S.SHUTDOWN), replacement(S.READY))
    assert desired(slot)["replacement"] is S.RUNNING


def test_the_replacement_does_not_wait_for_an_old_task_on_a_lost_node() -> None:
    nodes = (make_node("a", state="down"), make_node("b"))
    slot, _ = reconcile(WEB, old_task(), replacement(S.PREPARING), nodes=nodes)
    assert desired(slot) == {"old_task": S.SHUTDOWN, "replacement": S.RUNNING}


def test_the_wait_for_an_old_task_is_limited() -> None:
    container = ContainerSpec(image="web:0", stop_grace_period=30 * SECOND_NS)
    stubborn = old_task(
        desired=S.SHUTDOWN, at=NOW - 89, spec=replace(OLD, container_spec=container)
    )
    slot, reconciler = reconcile(WEB, stubborn, replacement(S.READY))
    assert slot.updated == []
    assert reconciler.wake_times == [seconds(NOW + 1)]
    slot, _ = reconcile(WEB, old_task(desired=S.SHUTDOWN, at=NOW - 70), replacement(S.READY))
    assert desired(slot)["replacement"] is S.RUNNING


def test_the_wait_for_an_old_task_starts_with_its_shutdown() -> None:
    slot, _ = reconcile(WEB, old_task(at=1), replacement(S.READY))
    assert desired(slot)["replacement"] is S.READY


def test_an_outdated_task_that_runs_waits_for_the_rolling_update() -> None:
    slot, reconciler = reconcile(WEB, old_task())
    assert (slot.created, slot.updated) == ([], [])
    assert reconciler.needs_update(slot)
    reconciler.replace_outdated(slot)
    assert not reconciler.needs_update(slot)
    assert [t.desired_state for t in slot.created] == [S.READY]


def test_an_outdated_task_that_does_not_run_is_replaced_at_once() -> None:
    slot, _ = reconcile(WEB, old_task(state=S.PREPARING))
    assert desired(slot) == {"old_task": S.SHUTDOWN, "t1": S.READY}
    slot, _ = reconcile(WEB, old_task(state=S.PENDING, node=""))
    assert desired(slot) == {"old_task": S.SHUTDOWN, "t1": S.RUNNING}


def test_an_outdated_task_that_had_ended_for_good_runs_again() -> None:
    never = replace(OLD, restart_policy=RestartPolicy(condition="none"))
    slot, _ = reconcile(WEB, old_task(state=S.COMPLETE, spec=never))
    assert desired(slot) == {"old_task": S.SHUTDOWN, "t1": S.RUNNING}


def test_start_first_runs_the_replacement_before_the_old_task_stops() -> None:
    service = make_service("web", spec_version=2, update=UpdateConfig(order="start-first"))
    slot, reconciler = reconcile(service, old_task())
    reconciler.replace_outdated(slot)
    assert [t.desired_state for t in slot.created] == [S.RUNNING]
    slot, _ = reconcile(service, old_task(), replacement(S.STARTING, desired=S.RUNNING))
    assert slot.updated == []
    slot, _ = reconcile(service, old_task(), replacement(S.RUNNING, desired=S.RUNNING))
    assert desired(slot) == {"old_task": S.SHUTDOWN, "replacement": S.RUNNING}


def test_of_two_current_tasks_the_running_one_stays() -> None:
    good = make_task("good", WEB, node="a", made_at=1)
    slot, _ = reconcile(WEB, good, replacement(S.READY))
    assert desired(slot) == {"good": S.RUNNING, "replacement": S.SHUTDOWN}


DRAINED = (make_node("a", availability="drain"), make_node("b"))


def test_on_a_drained_node_a_task_serves_until_its_replacement_is_prepared() -> None:
    serving = make_task("serving", WEB, node="a", made_at=1)
    slot, _ = reconcile(WEB, serving, nodes=DRAINED)
    assert desired(slot) == {"serving": S.RUNNING, "t1": S.READY}
    slot, _ = reconcile(WEB, serving, replacement(S.READY), nodes=DRAINED)
    assert desired(slot) == {"serving": S.SHUTDOWN, "replacement": S.READY}


def test_a_drained_node_does_not_wait_for_a_replacement_that_failed_or_has_no_node() -> None:
    serving = make_task("serving", WEB, node="a", made_at=1)
    homeless = replacement(S.PENDING, node="", error="no suitable node")
    slot, _ = reconcile(WEB, serving, homeless, nodes=DRAINED)
    assert desired(slot)["serving"] is S.SHUTDOWN
    slot, _ = reconcile(WEB, serving, replacement(S.REJECTED, at=999), nodes=DRAINED)
    assert desired(slot) == {"serving": S.SHUTDOWN, "replacement": S.SHUTDOWN, "t1": S.READY}


def test_a_task_without_restarts_is_not_replaced_on_a_drained_node() -> None:
    once = make_service("web", spec_version=2, restart=RestartPolicy(condition="none"))
    slot, _ = reconcile(once, make_task("serving", once, node="a"), nodes=DRAINED)
    assert desired(slot) == {"serving": S.SHUTDOWN}


def test_a_replacement_that_failed_early_is_replaced_at_its_start_time() -> None:
    failed = replacement(S.REJECTED, start_after=NOW + 20, at=NOW, restarts=1)
    slot, reconciler = reconcile(WEB, old_task(), failed)
    assert desired(slot) == {"old_task": S.RUNNING, "replacement": S.SHUTDOWN}
    assert reconciler.wake_times == [seconds(NOW + 20)]


def test_a_replacement_that_was_shut_down_early_is_replaced_at_once() -> None:
    stopped = replacement(S.SHUTDOWN, start_after=NOW + 20, at=NOW)
    slot, _ = reconcile(WEB, stopped)
    assert desired(slot) == {"replacement": S.SHUTDOWN, "t1": S.READY}
    again, _ = reconcile(WEB, *slot.tasks)
    assert desired(again) == desired(slot)


def test_a_lost_replacement_is_replaced_while_the_old_task_serves() -> None:
    nodes = (make_node("a"), make_node("b", state="down"))
    slot, _ = reconcile(WEB, old_task(), replacement(S.READY), nodes=nodes)
    assert desired(slot) == {"old_task": S.RUNNING, "replacement": S.SHUTDOWN, "t1": S.READY}


def test_a_replicated_task_has_a_slot_and_a_global_task_a_node() -> None:
    options = {
        "desired_state": TaskState.READY,
        "start_after": seconds(9),
        "restarts": 2,
        "now": seconds(4),
    }
    numbered = new_task(make_service("web"), 3, "t1", **options)
    assert (numbered.slot, numbered.node_id, numbered.container_name) == (3, "", "web.3.t1")
    assert (numbered.start_after, numbered.restarts) == (seconds(9), 2)
    placed = new_task(make_service("agent", is_global=True), NodeId("n"), "t2", **options)
    assert (placed.slot, placed.node_id, placed.container_name) == (0, "n", "agent.n.t2")
