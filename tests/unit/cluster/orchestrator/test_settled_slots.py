"""Slots that are left out of a pass: reconciling them would change nothing."""

import random

from msgspec.structs import replace

from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.orchestrator.slot_reconciler import SlotReconciler
from cluster.orchestrator.slots import group
from tools.support.builders import make_node, make_service, make_state, make_task
from tools.support.random_cases import cases, seeds

WEB = make_service("web", replicas=9, spec_version=2)
NODES = (
    make_node("a"),
    make_node("b"),
    make_node("down", state="down"),
    make_node("drained", availability="drain"),
)
NOW = Timestamp(10**18)


def reconciler(*tasks: Task) -> SlotReconciler:
    return SlotReconciler(make_state(*NODES, WEB, *tasks), WEB, NOW, lambda: "new")


def random_task(rng: random.Random, number: int) -> Task:
    states = list(TaskState)[:-1]
    task = make_task(
        f"t{number}",
        WEB,
        slot=rng.randint(1, 5),
        node=rng.choice(["", "a", "a", "b", "b", "down", "drained", "gone"]),
        state=rng.choice([TaskState.RUNNING, TaskState.RUNNING, *states]),
        desired=rng.choice(
            [TaskState.RUNNING] * 4 + [TaskState.READY, TaskState.SHUTDOWN, TaskState.REMOVE]
        ),
        spec_version=rng.choice([2, 2, 2, 1]),
        made_at=number,
    )
    return replace(task, is_moving=rng.random() < 0.1, is_restarted=rng.random() < 0.1)


def test_nothing_is_done_for_a_settled_slot(only_seed: int | None) -> None:
    found = 0
    for seed in seeds(cases(20_000), only_seed):
        rng = random.Random(seed)
        tasks = [random_task(rng, number) for number in range(rng.randint(1, 9))]
        reconciling = reconciler(*tasks)
        settled = reconciling.settled_slots(tasks)
        for key, slot in group(tasks).items():
            if key in settled:
                reconciling.reconcile(slot)
                changes = slot.created, slot.updated, reconciling.wake_times
                assert changes == ([], [], []), f"seed {seed}"
                assert not reconciling.is_all_outdated(slot), f"seed {seed}"
                found += 1
    assert found or only_seed is not None


def test_running_and_starting_tasks_are_settled() -> None:
    tasks = (
        make_task("t1", WEB, slot=1, node="a"),
        make_task("t2", WEB, slot=2, node="b", state=TaskState.PREPARING),
        make_task("t3", WEB, slot=3, state=TaskState.PENDING),
        make_task("t4", WEB, slot=4, node="a", state=TaskState.FAILED),
        make_task("t5", WEB, slot=5, node="down"),
        make_task("t6", WEB, slot=6, node="a"),
        make_task("t7", WEB, slot=6, node="a", desired=TaskState.READY),
    )
    assert reconciler(*tasks).settled_slots(tasks) == {1, 2, 3}
