"""One change costs the leader's reconcilers and views the same among 10 tasks and 2,000."""

import functools
import json

import pytest
from msgspec.structs import replace

from cluster.allocator.address_allocator import AddressAllocator
from cluster.allocator.allocate import NODES, Allocator
from cluster.api.filters import Filters
from cluster.api.routes.tasks import _TaskFilter
from cluster.daemon.feature_list import FEATURES
from cluster.daemon.roles.leader_duties import all_reconcilers
from cluster.dispatcher.network_views import NetworkViews
from cluster.locality.claims import observe
from cluster.model.services.service import GlobalJobMode, ReplicatedJobMode, UpdateStatus
from cluster.model.tasks.task_state import TaskState
from cluster.raft.entry import ConfState
from cluster.replication.role_changes import BecomeManager, RaftGroup, next_step
from cluster.store.change import Deleted, Updated
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.well_known import EXTENSION_LABEL
from tests.support.growth import lines_of
from tests.support.storage_cases import bind, mounting
from tests.unit.cluster.dispatcher.network_objects import INGRESS, WEB, task
from tools.support.builders import (
    counting_ids,
    make_cluster,
    make_node,
    make_service,
    make_state,
    make_task,
    make_task_spec,
    seconds,
)

S = TaskState
NOW = seconds(100)
MODES = ["replicated", "global", "replicated-job", "global-job"]


@functools.cache
def nodes(size: int) -> ClusterState:
    state = make_state(make_cluster(), INGRESS)
    for n in range(1, size + 1):
        low = f"{n // 250 + 1}.{n % 250}"
        node = make_node(f"n{n}", addr=f"10.1.{low}")
        state = state.apply(
            [Updated(replace(node, network_index=n, ingress_address=f"10.255.{low}"))]
        )
    return state


@functools.cache
def cluster(mode: str, size: int) -> ClusterState:
    """Return a service with a task on each node, of which t1 starts, and one that depends on it."""
    job = {
        "global-job": GlobalJobMode(),
        "replicated-job": ReplicatedJobMode(max_concurrent=size, total_completions=size),
    }
    web = mounting(
        "web",
        bind("/logs", read_only=True),
        replicas=size,
        is_global=mode == "global",
        job=job.get(mode),
    )
    depends = {"depends_on": {"web": {"condition": "service_started"}}}
    app = make_service("app", labels={EXTENSION_LABEL: json.dumps(depends)})
    items = [replace(web, follows_storage=True), app, make_task("app", app, node="n2")]
    goal = S.COMPLETE if web.spec.is_job else S.RUNNING
    for n in range(1, size + 1):
        state, slot = S.RUNNING if n > 1 else S.STARTING, n - web.spec.is_job
        items.append(make_task(f"t{n}", web, slot=slot, node=f"n{n}", state=state, desired=goal))
    return nodes(size).apply(map(Updated, items))


def cost(state: ClusterState, change, *, without: str = "") -> int:
    """Return the lines that a change and all that follows from it take."""
    reconcilers = [one for one in all_reconcilers(FEATURES) if one.name != without]
    views, new_id = NetworkViews(state), counting_ids("new")
    [allocator] = [one for one in reconcilers if isinstance(one, Allocator)]
    allocator.reconcile(state, NODES, NOW, new_id)  # as a leader does when its term begins

    def work() -> None:
        tx = Transaction(state, NOW)
        change(tx)
        assert tx.changes
        while changes := tx.changes:
            affected = views.apply(changes, tx.state)
            assert not affected.is_all
            tx = Transaction(tx.state, NOW)
            for one in reconcilers:
                for key in sorted({key for c in changes for key in one.keys_of(c, tx.state)}):
                    tx.carry_out(one.reconcile(tx.state, key, NOW, new_id))

    return lines_of(work)


def check(make, change, **options) -> None:
    cost(make(10), change, **options)  # the first run also builds decoders
    small, large = (cost(make(size), change, **options) for size in (10, 2000))
    assert large < small + 1000  # less than a line for each further task


def report(state: TaskState, task_id: str = "t1"):
    def change(tx: Transaction) -> None:
        task = tx.state.tasks.get(task_id)
        observe(tx, task, replace(task.status, state=state, timestamp=NOW))

    return change


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("state", [S.RUNNING, S.FAILED])
def test_a_report_costs_the_same(mode: str, state: TaskState) -> None:
    # to find a node for a replica, the scheduler compares all of them
    without = "scheduler" if state is S.FAILED and "replicated" in mode else ""
    check(functools.partial(cluster, mode), report(state), without=without)


@pytest.mark.parametrize("mode", MODES)
def test_a_node_that_registers_again_costs_the_same(mode: str) -> None:
    def register(tx: Transaction) -> None:
        node = tx.state.nodes.get("n3")
        tx.update(replace(node, status=replace(node.status, since=NOW)))

    check(functools.partial(cluster, mode), register)


def test_a_node_that_joins_and_gets_a_global_task_costs_the_same() -> None:
    check(
        functools.partial(cluster, "global"),
        lambda tx: tx.create(make_node("new", addr="10.9.9.9")),
    )


@pytest.mark.parametrize("mode", MODES[:2])
def test_a_handover_during_an_update_costs_the_same(mode: str) -> None:
    def updating(size: int) -> ClusterState:
        state = cluster(mode, size)
        web = state.services.get("web")
        spec = replace(web.spec, task_template=make_task_spec(image="web:2"))
        status = UpdateStatus(state="updating", started_at=NOW, since=NOW, outdated_slots=size)
        web = replace(web, spec=spec, spec_version=2, update_status=status)
        new = make_task(
            "next", web, slot=2, node="n2", state=S.PREPARING, desired=S.READY, made_at=100
        )
        return state.apply([Updated(web), Updated(new)])

    check(updating, report(S.READY, "next"))


def test_the_end_of_a_task_of_a_removed_service_costs_the_same() -> None:
    def removed(size: int) -> ClusterState:
        state = cluster("replicated", size)
        tasks = [Updated(replace(one, desired_state=S.REMOVE)) for one in state.tasks]
        return state.apply([*map(Deleted, state.services), *tasks])

    check(removed, report(S.SHUTDOWN))


def test_an_address_costs_the_same_in_a_large_network() -> None:
    def allocating(size: int) -> int:
        places = (("ingress", f"10.255.99.{n}/16") for n in range(size))
        state = make_state(*(task(one[1], WEB, "a", one) for one in places))
        return lines_of(lambda: AddressAllocator(state, {}).allocate(INGRESS, "task"))

    assert allocating(10) >= allocating(250)


def test_a_label_filter_skips_the_tasks_of_other_services() -> None:
    def listing(size: int) -> int:
        filters = Filters.parse(json.dumps({"label": [EXTENSION_LABEL]}), ("label",))
        chosen = _TaskFilter(cluster("replicated", size), filters)
        assert [one.id for one in chosen.tasks()] == ["app"]
        return lines_of(chosen.tasks)

    assert listing(2000) < listing(10) + 1000


def test_the_search_for_a_changed_role_skips_the_workers() -> None:
    def searching(size: int) -> int:
        group, node = RaftGroup(own_id=1, conf=ConfState((1,), ())), make_node("z")
        node = replace(node, spec=replace(node.spec, role="manager"), manager_addr="10.9.9.9:2377")
        assert next_step(nodes(size).apply([Updated(node)]), group) == BecomeManager(node_id="z")
        return lines_of(lambda: next_step(nodes(size), group))

    assert searching(2000) < searching(10) + 1000
