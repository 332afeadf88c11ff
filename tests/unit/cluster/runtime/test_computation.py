import asyncio
import contextlib
import gc
import threading
import time
import weakref
from collections.abc import Iterator

import pytest

from cluster.api.filters import Filters
from cluster.api.payloads.decoding import decode_body
from cluster.errors import ClusterError, InvalidArgument, PermissionDenied
from cluster.model.abort_flag import abort_if_asked
from cluster.model.services.secrets_configs import ConfigSpec, SecretSpec
from cluster.model.tasks import task_templates
from cluster.rules.secrets_configs import secret_or_config_problems
from cluster.runtime import computation
from cluster.runtime.computation import compute
from cluster.store.change import Created
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.project_files import ARCHIVE_LABEL
from tools.support.builders import make_service


class SmallBudget:
    limit_s = 0.02

    def __init__(self) -> None:
        self.charged_s: list[float] = []

    def turn(self) -> contextlib.nullcontext[None]:
        return contextlib.nullcontext()

    def charge(self, cpu_s: float) -> None:
        self.charged_s.append(cpu_s)

    def exceeded(self) -> ClusterError:
        return PermissionDenied("too long")


class Endless:
    """Passes abort points for ever, and ignores all errors."""

    def __init__(self) -> None:
        self.has_begun = threading.Event()
        self.has_ended = False

    def __call__(self) -> None:
        self.has_begun.set()
        try:
            while True:
                with contextlib.suppress(Exception):
                    abort_if_asked()
        finally:
            self.has_ended = True


@contextlib.contextmanager
def small_budget() -> Iterator[SmallBudget]:
    budget = SmallBudget()
    former = computation.budget.set(budget)
    try:
        yield budget
    finally:
        computation.budget.reset(former)


async def test_the_event_loop_goes_on_during_a_computation() -> None:
    has_gone_on = threading.Event()
    asyncio.get_running_loop().call_soon(has_gone_on.set)
    assert await compute(lambda: has_gone_on.wait(60))


async def test_an_error_reaches_the_caller() -> None:
    def fail() -> None:
        raise InvalidArgument("no")

    with pytest.raises(InvalidArgument):
        await compute(fail)


async def test_a_computation_is_aborted_at_the_limit_of_its_budget() -> None:
    work = Endless()
    with small_budget() as budget:
        with pytest.raises(PermissionDenied):
            await compute(work)
        assert work.has_ended
        assert budget.charged_s[0] >= budget.limit_s
        assert await compute(lambda: 7) == 7


async def test_only_cpu_time_counts_so_a_busy_machine_aborts_nothing() -> None:
    is_resumed = threading.Event()
    with small_budget() as budget:
        asyncio.get_running_loop().call_later(10 * budget.limit_s, is_resumed.set)

        def wait_and_work() -> bool:
            is_resumed.wait(60)
            abort_if_asked()
            return True

        assert await compute(wait_and_work)


async def test_a_cancelled_computation_ends_and_is_paid_for() -> None:
    work = Endless()
    with small_budget() as budget:
        budget.limit_s = 600
        task = asyncio.ensure_future(compute(work))
        await asyncio.to_thread(work.has_begun.wait)
        task.cancel()
        await asyncio.wait({task})
    assert task.cancelled()
    assert work.has_ended
    assert budget.charged_s[0] > 0


async def test_work_under_a_lock_does_not_queue_behind_other_computations() -> None:
    has_run = threading.Event()
    async with asyncio.TaskGroup() as group:
        waiting = [group.create_task(compute(lambda: has_run.wait(20))) for _ in range(40)]
        group.create_task(computation.compute_in_turn(has_run.set))
    assert all(task.result() for task in waiting)


SERVICE = make_service("web")
STATE = ClusterState().preview([Created(SERVICE)], 1)
ARCHIVE = SecretSpec(name="a", data=b"a", labels={ARCHIVE_LABEL: '["a"]'})
MULTIPLYING = {
    "a table": lambda: list(STATE.services),
    "a look-up": lambda: STATE.service(SERVICE.id),
    "a write": lambda: Transaction(STATE, 0).delete(SERVICE),
    "a template": lambda: task_templates.check("{{.Task.ID}}", "Env"),
    "an archive": lambda: list(secret_or_config_problems(ARCHIVE)),
    "a body": lambda: decode_body(b'{"Name": "a"}', ConfigSpec),
    "a filter": lambda: Filters({"name": ("a",)}).one_starts("name", "b"),
}


@pytest.mark.parametrize("kind", MULTIPLYING)
async def test_work_that_multiplies_has_an_abort_point(kind: str) -> None:
    def repeat() -> None:
        end_s = time.thread_time() + 20
        while time.thread_time() < end_s:
            MULTIPLYING[kind]()

    with small_budget(), pytest.raises(PermissionDenied):
        await compute(repeat)


async def test_cancellations_wait_for_the_next_abort_point() -> None:
    has_begun = threading.Event()
    may_go_on = threading.Event()
    steps = []

    def work() -> None:
        has_begun.set()
        may_go_on.wait(60)
        steps.append("before")
        abort_if_asked()
        steps.append("after")

    task = asyncio.ensure_future(compute(work))
    await asyncio.to_thread(has_begun.wait)
    for _ in range(5):
        task.cancel()
        await asyncio.sleep(0)
    assert not task.done()
    may_go_on.set()
    await asyncio.wait({task})
    assert task.cancelled()
    assert steps == ["before"]


@pytest.mark.parametrize("is_aborted", [True, False])
async def test_a_cancelled_computation_frees_its_data_without_a_collection(
    is_aborted: bool,
) -> None:
    has_begun = threading.Event()
    may_go_on = threading.Event()
    made = []

    def work() -> set[str]:
        response = {"large"}
        made.append(weakref.ref(response))
        has_begun.set()
        may_go_on.wait(60)
        if is_aborted:
            abort_if_asked()
        return response

    gc.disable()
    try:
        task = asyncio.ensure_future(compute(work))
        await asyncio.to_thread(has_begun.wait)
        task.cancel()
        await asyncio.sleep(0)
        may_go_on.set()
        await asyncio.wait({task})
        assert made[0]() is None
    finally:
        gc.enable()
