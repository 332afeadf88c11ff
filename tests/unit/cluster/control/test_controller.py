import asyncio
import itertools
from collections.abc import Iterable
from typing import ClassVar

import msgspec
import pytest

from cluster.control.controller import MAX_TURN_S, Controller
from cluster.errors import NotLeader
from cluster.model.ids import NewId, ServiceId, TaskId
from cluster.model.meta import Meta
from cluster.model.services.service import (
    ReplicatedMode,
    Service,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from cluster.model.tasks.task import Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.orchestrator.replicated_services import ReplicatedServices
from cluster.store.change import NOTHING, Change, ChangePlan
from cluster.store.state import ClusterState
from tests.support.manual_clock import ManualClock
from tests.support.memory_store import MemoryStore
from tests.support.virtual_time import VirtualClock, jump, run_virtual
from tests.unit.cluster.control.running_controller import ids, running, settle


class MakesOneTask:
    """Gives every service one task."""

    name = "makes one task"

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        if isinstance(change.item, Service):
            yield change.item.id

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return [service.id for service in state.services]

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        if state.tasks_of_service(ServiceId(key)):
            return NOTHING
        task = Task(
            id=TaskId(new_id()),
            meta=Meta(),
            service_id=ServiceId(key),
            service_name="web",
            spec=TaskSpec(),
        )
        return ChangePlan(create=(task,))


class MovesOn:
    """Moves new tasks to pending."""

    name = "moves on"

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        if isinstance(change.item, Task):
            yield change.item.id

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return []

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        task = state.task(TaskId(key))
        if task is None or task.status.state != TaskState.NEW:
            return NOTHING
        status = TaskStatus(state=TaskState.PENDING, timestamp=now)
        return ChangePlan(update=(msgspec.structs.replace(task, status=status),))


class Breaks:
    """Fails on the service of one name, works on others, and wakes once later."""

    name = "breaks"

    def __init__(self, broken: str) -> None:
        self.broken = broken
        self.seen: list[str] = []

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        if isinstance(change.item, Service):
            yield change.item.spec.name

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return [service.spec.name for service in state.services]

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        self.seen.append(key)
        if key == self.broken:
            raise ValueError("our own bug")
        return NOTHING


def service(name: str) -> Service:
    return Service(
        id=ServiceId(f"id-{name}"), meta=Meta(), spec=ServiceSpec(name=name), spec_version=1
    )


async def test_plans_of_several_reconcilers_become_one_entry() -> None:
    store = MemoryStore()
    async with running(Controller(store, [MakesOneTask(), MovesOn()], store.clock, ids())):
        await settle()
        await store.update(lambda tx: tx.create(service("web")))
        await settle()
        (task,) = store.view().tasks
        assert task.status.state == TaskState.PENDING
        assert store.entries == 2  # the service; the task, made and moved on


async def test_a_plan_in_parts_is_completed_without_further_changes() -> None:
    mode = ServiceMode(replicated=ReplicatedMode(replicas=1700))
    web = msgspec.structs.replace(service("web"), spec=ServiceSpec(name="web", mode=mode))
    store = MemoryStore(web)
    async with running(Controller(store, [ReplicatedServices()], store.clock, ids())):
        await settle()
    assert len(store.view().tasks_of_service(web.id)) == 1700


async def test_each_part_of_a_plan_is_completed_before_the_next() -> None:
    class MakesTasksInParts(MakesOneTask):
        seen: ClassVar[set[TaskState]] = set()

        def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
            return self.all_keys(state)

        def reconcile(
            self, state: ClusterState, key: str, now: Timestamp, new_id: NewId
        ) -> ChangePlan:
            self.seen.update(task.status.state for task in state.tasks)
            if len(state.tasks) == 5:
                return NOTHING
            plan = super().reconcile(ClusterState(), key, now, new_id)
            return msgspec.structs.replace(plan, wake_at=now)

    store = MemoryStore(service("web"))
    async with running(Controller(store, [MakesTasksInParts(), MovesOn()], store.clock, ids())):
        await settle()
    assert len(store.view().tasks) == 5
    assert MakesTasksInParts.seen == {TaskState.PENDING}


async def test_a_committed_plan_does_not_wake_its_own_reconciler_again() -> None:
    class Counts(MovesOn):
        keys: ClassVar[list[str]] = []

        def reconcile(
            self, state: ClusterState, key: str, now: Timestamp, new_id: NewId
        ) -> ChangePlan:
            self.keys.append(key)
            return super().reconcile(state, key, now, new_id)

    store = MemoryStore(service("web"))
    async with running(Controller(store, [MakesOneTask(), Counts()], store.clock, ids())):
        await settle()
    assert Counts.keys == ["t1", "t1"]  # after its creation, and after its own change


async def test_a_new_leader_reconciles_everything_once() -> None:
    store = MemoryStore(service("a"), service("b"))
    async with running(Controller(store, [MakesOneTask()], store.clock, ids())):
        await settle()
        assert len(store.view().tasks) == 2


async def test_an_error_with_one_object_does_not_block_others() -> None:
    store = MemoryStore(service("bad"), service("good"))
    reconciler = Breaks("bad")
    async with running(Controller(store, [reconciler], store.clock, ids())):
        await settle()
        assert reconciler.seen == ["bad", "good"]
        await store.update(lambda tx: tx.create(service("later")))
        await settle()
        assert reconciler.seen[-1] == "later"


async def test_a_rejected_plan_delays_only_its_own_key() -> None:
    class DeletesWhatIsNotThere:
        name = "deletes what is not there"

        def __init__(self) -> None:
            self.tries = 0

        def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
            return []

        def all_keys(self, state: ClusterState) -> Iterable[str]:
            return ["bad"]

        def reconcile(
            self, state: ClusterState, key: str, now: Timestamp, new_id: NewId
        ) -> ChangePlan:
            self.tries += 1
            return ChangePlan(delete=(service("nobody"),))

    store = MemoryStore(service("a"), service("b"))
    broken = DeletesWhatIsNotThere()
    async with running(Controller(store, [MakesOneTask(), broken], store.clock, ids())):
        await settle()
        assert len(store.view().tasks) == 2
        assert broken.tries == 2  # once among others, once alone; then it waits


async def test_a_reconciler_that_fails_on_a_change_does_not_block_others() -> None:
    class TripsOverChanges(MovesOn):
        def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
            raise ValueError("our own bug")

    store = MemoryStore()
    async with running(Controller(store, [TripsOverChanges(), MakesOneTask()], store.clock, ids())):
        await settle()
        await store.update(lambda tx: tx.create(service("web")))
        await settle()
        assert len(store.view().tasks) == 1


async def test_lost_leadership_ends_the_controller() -> None:
    store = MemoryStore(service("web"))
    store.is_leader = False
    with pytest.RaisesGroup(NotLeader, flatten_subgroups=True):
        await Controller(store, [MakesOneTask()], store.clock, ids()).run()


async def test_a_wake_up_waits_in_the_queue_until_its_time() -> None:
    clock = ManualClock()

    class WakesLater:
        name = "wakes later"

        def __init__(self) -> None:
            self.times: list[Timestamp] = []

        def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
            return []

        def all_keys(self, state: ClusterState) -> Iterable[str]:
            return ["key"]

        def reconcile(
            self, state: ClusterState, key: str, now: Timestamp, new_id: NewId
        ) -> ChangePlan:
            self.times.append(now)
            return (
                ChangePlan(wake_at=Timestamp(now + SECOND_NS // 100))
                if len(self.times) == 1
                else NOTHING
            )

    reconciler = WakesLater()
    store = MemoryStore(clock=clock)
    async with running(Controller(store, [reconciler], clock, ids())):
        await settle()
        assert len(reconciler.times) == 1
        clock.advance(1.0)
        async with asyncio.timeout(60):
            while len(reconciler.times) < 2:
                await asyncio.sleep(0.005)


async def test_an_empty_plan_that_wakes_at_once_does_not_block_others() -> None:
    class NeverEnds:
        name = "never ends"

        def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
            return []

        def all_keys(self, state: ClusterState) -> Iterable[str]:
            return ["key"]

        def reconcile(
            self, state: ClusterState, key: str, now: Timestamp, new_id: NewId
        ) -> ChangePlan:
            return ChangePlan(wake_at=now)

    store = MemoryStore(service("a"))
    async with running(Controller(store, [NeverEnds(), MakesOneTask()], store.clock, ids())):
        await settle()
        assert len(store.view().tasks) == 1


class TakesTime:
    """Works for a while on any service, and notes when it began."""

    name = "takes time"

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self.began_s: list[float] = []

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        return ("all",) if isinstance(change.item, Service) else ()

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return ()

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        self.began_s.append(asyncio.get_running_loop().time())
        jump(self._seconds)
        return NOTHING


def start_times_during_a_hundred_changes(
    seconds: float, slow: TakesTime | None = None
) -> list[float]:
    """Return when a reconciler that takes so long began to look."""

    async def main() -> list[float]:
        clock, reconciler = VirtualClock(), slow or TakesTime(seconds)
        store = MemoryStore(clock=clock)
        async with running(Controller(store, [reconciler], clock, ids())):
            for number in range(100):
                await asyncio.sleep(0.1)
                await store.update(lambda tx, number=number: tx.create(service(f"web{number}")))
            await asyncio.sleep(1)
        return reconciler.began_s

    return run_virtual(main())


@pytest.mark.parametrize("step_s", [86_400, -86_400])
def test_a_clock_that_is_set_is_noticed_during_a_long_sleep(step_s: int) -> None:
    class SetClock(VirtualClock):
        offset_s = 0

        def now(self) -> Timestamp:
            return self.now_at(self.monotonic_s() + self.offset_s)

    class WakesInAnHour(Breaks):
        def reconcile(
            self, state: ClusterState, key: str, now: Timestamp, new_id: NewId
        ) -> ChangePlan:
            self.seen.append(key)
            return ChangePlan(wake_at=Timestamp(now + 3600 * SECOND_NS))

    async def main() -> list[str]:
        clock, reconciler = SetClock(), WakesInAnHour("")
        store = MemoryStore(clock=clock)
        await store.update(lambda tx: tx.create(service("web")))
        async with running(Controller(store, [reconciler], clock, ids())):
            await asyncio.sleep(1)
            clock.offset_s = step_s
            await asyncio.sleep(15)
        return reconciler.seen

    assert run_virtual(main()) == ["web", "web"]


def test_slow_passes_leave_half_of_the_time_to_others() -> None:
    began_s = start_times_during_a_hundred_changes(0.4)
    assert len(began_s) < 30
    assert all(later - one >= 0.79 for one, later in itertools.pairwise(began_s))


def test_a_long_pass_yields_to_other_tasks() -> None:
    class HasManyKeys(TakesTime):
        def all_keys(self, state: ClusterState) -> Iterable[str]:
            return [str(number) for number in range(100)]

    async def main() -> tuple[int, float]:
        clock, slow, beats = VirtualClock(), HasManyKeys(0.01), [0.0]
        async with running(Controller(MemoryStore(clock=clock), [slow], clock, ids())):
            while len(slow.began_s) < 100:
                await asyncio.sleep(0.001)
                beats.append(clock.monotonic_s())
        return len(slow.began_s), max(later - one for one, later in itertools.pairwise(beats))

    reconciled, longest_s = run_virtual(main())
    assert reconciled == 100
    assert longest_s < MAX_TURN_S + 0.02


def test_a_pause_of_the_process_causes_no_equally_long_wait() -> None:
    began_s = start_times_during_a_hundred_changes(60)
    assert len(began_s) > 1
    assert all(later - one <= 62.2 for one, later in itertools.pairwise(began_s))


def test_fast_passes_cause_no_wait() -> None:
    assert len(start_times_during_a_hundred_changes(0.001)) == 100
