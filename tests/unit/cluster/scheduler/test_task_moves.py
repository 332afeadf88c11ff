from collections import Counter
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from cluster.locality.sites import RelationCache
from cluster.model.placement import Placement
from cluster.model.services.service import Service, UpdateConfig
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.scheduler.node_set import LoadCache
from cluster.scheduler.schedule import PENDING_TASKS, Scheduler
from cluster.scheduler.task_moves import Moves, is_settled
from cluster.store.change import StoredObject, Updated
from cluster.store.state import ClusterState
from tools.support.builders import (
    counting_ids,
    make_node,
    make_service,
    make_state,
    make_task,
    seconds,
)
from tools.support.random_cases import cases

S = TaskState


def placed(service: Service, **numbers: int) -> list[Task]:
    """Make running tasks, so many on each node."""
    where = [node for node, number in numbers.items() for _ in range(number)]
    return [
        make_task(f"{service.id}{slot:02}", service, slot=slot, node=node)
        for slot, node in enumerate(where, start=1)
    ]


def plan(state: ClusterState) -> Task | None:
    found = Moves(state, seconds(9), LoadCache(), RelationCache()).next_of(list(state.services))
    return found[0] if found else None


def moves(*objects: StoredObject) -> tuple[int, ClusterState]:
    """Move tasks, where the scheduler places them, until all are spread well."""
    state = make_state(*objects)
    for number in range(200):
        task = plan(state)
        if task is None:
            return number, state
        pending = replace(task, node_id="", status=replace(task.status, state=S.PENDING))
        state = state.preview([Updated(pending)], number)
        (assigned,) = Scheduler().reconcile(state, PENDING_TASKS, seconds(9), counting_ids()).update
        state = state.preview([Updated(replace(assigned, status=task.status))], number)
    raise AssertionError("it does not come to an end")


def spread(state: ClusterState, service: str) -> dict[str, int]:
    return dict(sorted(Counter(t.node_id for t in state.tasks_of_service(service)).items()))  # type: ignore[arg-type]


@settings(max_examples=cases(200), deadline=None)
@given(st.lists(st.integers(0, 9), min_size=1, max_size=6))
def test_one_service_is_balanced_with_the_fewest_moves(numbers: list[int]) -> None:
    web = make_service("web")
    counts = {f"n{i}": number for i, number in enumerate(numbers)}
    number, state = moves(*map(make_node, counts), web, *placed(web, **counts))
    after = spread(state, "web")
    floor, rest = divmod(sum(numbers), len(numbers))
    assert sorted([0] * (len(numbers) - len(after)) + [*after.values()]) == sorted(
        [floor + 1] * rest + [floor] * (len(numbers) - rest)
    )
    keep = sorted(numbers, reverse=True)
    fair = [floor + 1] * rest + [floor] * (len(numbers) - rest)
    assert number == sum(max(0, has - may) for has, may in zip(keep, fair, strict=True))


@st.composite
def clusters(draw: Any) -> list[StoredObject]:
    nodes = [
        make_node(
            f"n{i}",
            cpus=draw(st.integers(2, 6)),
            labels={"zone": draw(st.sampled_from("xyz"))},
            availability=draw(st.sampled_from(["active", "active", "active", "pause"])),
        )
        for i in range(draw(st.integers(1, 5)))
    ]
    objects: list[StoredObject] = [*nodes]
    for name in ("s1", "s2", "s3"):
        service = make_service(
            name,
            cpus=draw(st.sampled_from([0, 0.5])),
            spread=draw(st.sampled_from([[], ["node.labels.zone"]])),
            constraints=draw(st.sampled_from([[], ["node.labels.zone!=z"]])),
            max_replicas=draw(st.sampled_from([0, 0, 2])),
        )
        numbers = {node.id: draw(st.integers(0, 4)) for node in nodes}
        objects += [service, *placed(service, **numbers)]
    return objects


@settings(max_examples=cases(200), deadline=None)
@given(clusters())
def test_moves_always_end(objects: list[StoredObject]) -> None:
    moves(*objects)


def test_zones_are_balanced_before_nodes() -> None:
    web = make_service("web", spread=["node.labels.zone"])
    nodes = [make_node(n, labels={"zone": z}) for n, z in (("a", "x"), ("b", "x"), ("c", "y"))]
    _, state = moves(*nodes, web, *placed(web, a=3, b=3))
    after = spread(state, "web")
    assert after["c"] == 3
    assert after["a"] + after["b"] == 3
    assert abs(after["a"] - after["b"]) == 1


def test_a_task_stays_if_it_would_be_placed_in_the_same_zone_again() -> None:
    """Of equally full zones the scheduler takes the first one, however full its nodes are."""
    web, other = make_service("web", spread=["node.labels.zone"]), make_service("other")
    nodes = [make_node("a", labels={"zone": "x"}), make_node("b", labels={"zone": "y"})]
    busy = replace(placed(other, a=1)[0], is_moving=True)
    assert plan(make_state(*nodes, web, other, *placed(web, a=1), busy)) is None


def test_a_task_moves_only_to_a_suitable_node() -> None:
    web = make_service("web", constraints=["node.labels.disk==ssd"], cpus=1)
    ssd = {"disk": "ssd"}
    nodes = [make_node("a", labels=ssd), make_node("b"), make_node("c", labels=ssd, cpus=1)]
    number, state = moves(*nodes, web, *placed(web, a=4))
    assert (number, spread(state, "web")) == (1, {"a": 3, "c": 1})


def test_inactive_tasks_and_unavailable_nodes_are_ignored() -> None:
    web = make_service("web")
    tasks = [replace(t, desired_state=S.READY) for t in placed(web, a=3)]
    assert plan(make_state(make_node("a"), make_node("b"), web, *tasks)) is None
    paused = make_node("a", availability="pause")
    assert plan(make_state(paused, make_node("b"), web, *placed(web, a=3))) is None
    drained = make_node("b", availability="drain")
    assert plan(make_state(make_node("a"), drained, web, *placed(web, a=3))) is None


def test_a_service_is_settled_when_all_slots_run() -> None:
    web = make_service("web", replicas=2, update=UpdateConfig())
    first, second = placed(web, a=2)
    ended = make_task("old", web, slot=1, node="a", state=S.FAILED, desired=S.SHUTDOWN)
    assert is_settled(make_state(web, first, second, ended), web)
    assert not is_settled(make_state(web, first), web)
    starting = replace(second, status=replace(second.status, state=S.STARTING))
    assert not is_settled(make_state(web, first, starting), web)
    assert not is_settled(make_state(web, first, replace(second, is_moving=True)), web)


def test_a_constraint_that_was_removed_without_a_restart_holds_no_task() -> None:
    web = make_service("web")
    held = replace(web.spec.task_template, placement=Placement(constraints=("node.id==a",)))
    tasks = [replace(task, spec=held) for task in placed(web, a=2)]
    assert plan(make_state(make_node("a"), make_node("b"), web, *tasks)) in tasks
