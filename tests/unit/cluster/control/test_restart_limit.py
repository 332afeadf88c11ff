"""Containers that end again and again write no more than their deploy token may."""

from collections import Counter

import pytest
from msgspec.structs import replace

from cluster.commands.access.token_quota import WRITES_OF_A_TASK
from cluster.control.controller import Controller
from cluster.model.services.service import RestartPolicy
from cluster.model.tasks.task import TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.orchestrator.replicated_services import ReplicatedServices
from cluster.orchestrator.task_reaper import TaskReaper
from cluster.rpc.write_limit import BURST_S, BYTES_PER_SECOND
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.memory_store import MemoryStore
from tests.unit.cluster.commands.access.scoped_token import TOKEN
from tests.unit.cluster.control.running_controller import ids, running, settle
from tools.support.builders import make_node, make_service

SIZE = 1_000_000
SECONDS = 100


@pytest.mark.parametrize("end", [TaskState.COMPLETE, TaskState.FAILED])
async def test_restarts_of_large_tasks_are_delayed_in_their_stack_only(end: TaskState) -> None:
    at_once = RestartPolicy(delay=0)
    large = {NAMESPACE_LABEL: "shop", "text": "a" * SIZE}
    store = MemoryStore(
        replace(TOKEN, stacks=("shop",)),
        replace(TOKEN, id="all", name="all", stacks=("*",)),
        make_node("n"),
        make_service("shop", labels=large, restart=at_once, replicas=3),
        make_service("blog", labels={NAMESPACE_LABEL: "blog"}, restart=at_once),
    )
    starts: Counter[str] = Counter()
    async with running(Controller(store, [ReplicatedServices(), TaskReaper()], store.clock, ids())):
        for _ in range(SECONDS):
            await settle()
            store.clock.advance(1)
            for task in store.view().tasks:
                if task.is_active and task.desired_state is TaskState.RUNNING:
                    starts[task.service_id] += 1
                    state = end if task.service_id == "shop" else TaskState.COMPLETE
                    status = TaskStatus(state=state, timestamp=store.clock.now())
                    store.put(replace(task, node_id="n", status=status))
    allowed = (BURST_S + SECONDS) * BYTES_PER_SECOND // (SIZE * WRITES_OF_A_TASK)
    assert allowed <= starts["shop"] <= allowed + 4  # first starts are free
    assert starts["blog"] == SECONDS
