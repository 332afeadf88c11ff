"""Status reports become few updates of the store, and only valid changes of state are applied."""

import asyncio

import pytest
from msgspec.structs import replace

from cluster.dispatcher.status_writer import StatusWriter, in_leaders_time
from cluster.errors import InvalidArgument, NotLeader
from cluster.model.ids import TaskId
from cluster.model.tasks.task import ContainerStatus, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import SECOND_NS, Timestamp
from cluster.rpc.messages import TaskStatusUpdate
from tests.support.manual_clock import ManualClock
from tests.support.memory_store import MemoryStore
from tests.support.virtual_time import run_virtual
from tests.unit.cluster.dispatcher.task_reports import task, written
from tools.support.builders import seconds

S = TaskState


def report(name: str, state: TaskState, message: str = "", container: str = "") -> TaskStatusUpdate:
    status = TaskStatus(
        state=state,
        message=message,
        container=ContainerStatus(container_id=container) if container else None,
    )
    return TaskStatusUpdate(task_id=TaskId(name), status=status)


@pytest.mark.parametrize(
    ("old", "new", "is_applied"),
    [
        (S.ASSIGNED, S.ACCEPTED, True),
        (S.ASSIGNED, S.RUNNING, True),
        (S.RUNNING, S.COMPLETE, True),
        (S.RUNNING, S.STARTING, False),  # overtaken by a later report
        (S.FAILED, S.SHUTDOWN, False),  # ended for good
        (S.ORPHANED, S.SHUTDOWN, False),
        (S.RUNNING, S.ORPHANED, False),  # not an agent's to say
        (S.PENDING, S.RUNNING, False),
    ],
)
def test_only_changes_of_state_that_agents_may_make_are_applied(old, new, is_applied) -> None:
    store = written(MemoryStore(task("a", old)), report("a", new))
    assert store.view().task(TaskId("a")).status.state == (new if is_applied else old)


def test_a_report_of_the_same_state_updates_its_details() -> None:
    store = written(MemoryStore(task("a", S.RUNNING)), report("a", S.RUNNING, "healthy", "c1"))
    status = store.view().task(TaskId("a")).status
    assert (status.message, status.container.container_id) == ("healthy", "c1")


@pytest.mark.parametrize(("reported", "stored"), [(5, 50), (70, 70), (9**18, 100)])
def test_a_wrong_clock_of_a_node_does_not_delay_its_reports(reported: int, stored: int) -> None:
    before = replace(task("a", S.STARTING), status=TaskStatus(state=S.STARTING, timestamp=50))
    clock = ManualClock(Timestamp(100))
    update = TaskStatusUpdate(
        task_id=TaskId("a"), status=TaskStatus(state=S.RUNNING, timestamp=reported)
    )
    after = written(MemoryStore(before, clock=clock), update).view().task(TaskId("a"))
    assert (after.status.timestamp, after.running_since) == (stored, stored)


@pytest.mark.parametrize("ahead_s", [-3600, 0.5, 3600])
def test_timestamps_of_a_wrong_clock_are_corrected_to_the_leaders_clock(ahead_s: float) -> None:
    """A task that was prepared for a minute has run for 2 seconds."""
    begun = TaskStatus(state=S.STARTING, timestamp=seconds(940))
    clock = ManualClock(seconds(1000))
    there = seconds(998) + round(ahead_s * SECOND_NS)
    update = TaskStatusUpdate(
        task_id=TaskId("a"), status=TaskStatus(state=S.RUNNING, timestamp=Timestamp(there))
    )
    reports = in_leaders_time([update], round(ahead_s * SECOND_NS))
    store = written(
        MemoryStore(replace(task("a", S.STARTING), status=begun), clock=clock), *reports
    )
    after = store.view().task(TaskId("a"))
    assert abs(after.running_since - seconds(998)) < SECOND_NS
    again = written(store, update).view().task(TaskId("a"))  # the clock has been set
    assert again.status == after.status


def test_a_report_for_an_unknown_task_is_ignored() -> None:
    store = written(
        MemoryStore(task("a", S.ASSIGNED)), report("gone", S.RUNNING), report("a", S.RUNNING)
    )
    assert store.view().task(TaskId("a")).status.state == S.RUNNING
    assert store.view().task(TaskId("gone")) is None


def test_reports_that_arrive_during_a_write_are_written_together() -> None:
    store = MemoryStore(*(task(f"t{i}", S.ASSIGNED) for i in range(50)))

    async def main() -> None:
        writer = StatusWriter(store)
        async with asyncio.TaskGroup() as group:
            running = group.create_task(writer.run())
            store.hold()
            reports = [
                group.create_task(writer.write([report(f"t{i}", S.RUNNING)])) for i in range(25)
            ]
            await asyncio.sleep(1)
            reports += [
                group.create_task(writer.write([report(f"t{i}", S.RUNNING)])) for i in range(25, 50)
            ]
            await asyncio.sleep(1)
            assert not any(r.done() for r in reports)
            store.release()
            await asyncio.wait(reports)
            running.cancel()

    before = store.entries
    run_virtual(main())
    assert store.entries - before == 2
    assert store.view().tasks.count("state", "RUNNING") == 50


class RejectingStore(MemoryStore):
    """Refuses every entry that changes the task "bad"."""

    async def update(self, work):
        def checked(tx):
            work(tx)
            if any(change.item.id == "bad" for change in tx.changes):
                raise InvalidArgument("too much")

        return await super().update(checked)


def test_a_rejected_report_does_not_affect_others() -> None:
    store = RejectingStore(*(task(name, S.ASSIGNED) for name in ("a", "bad", "b")))

    async def outcome(writer: StatusWriter, name: str) -> str:
        try:
            await writer.write([report(name, S.RUNNING)])
        except InvalidArgument as error:
            return str(error)
        return "written"

    async def main() -> None:
        writer = StatusWriter(store)
        async with asyncio.TaskGroup() as group:
            running = group.create_task(writer.run())
            writes = [group.create_task(outcome(writer, name)) for name in ("a", "bad", "b")]
            await asyncio.wait(writes)
            running.cancel()
        assert [one.result() for one in writes] == ["written", "too much", "written"]

    run_virtual(main())


def test_long_texts_are_truncated() -> None:
    store = written(MemoryStore(task("a", S.ASSIGNED)), report("a", S.RUNNING, "x" * 1_000_000))
    assert len(store.view().task(TaskId("a")).status.message) == 10_000


def test_lost_leadership_fails_waiting_and_new_reports() -> None:
    store = MemoryStore(task("a", S.ASSIGNED))
    store.is_leader = False

    async def main() -> None:
        writer = StatusWriter(store)
        async with asyncio.TaskGroup() as group:
            group.create_task(refused(writer))
            await asyncio.sleep(1)
            with pytest.raises(NotLeader):
                await writer.run()
        await refused(writer)

    run_virtual(main())


def test_the_end_of_the_duty_fails_waiting_reports() -> None:
    store = MemoryStore(task("a", S.ASSIGNED))

    async def main() -> None:
        writer = StatusWriter(store)
        store.hold()
        async with asyncio.TaskGroup() as group:
            running = group.create_task(writer.run())
            waiting = group.create_task(refused(writer))
            await asyncio.sleep(1)
            running.cancel()
            await waiting

    run_virtual(main())


async def refused(writer: StatusWriter) -> None:
    with pytest.raises(NotLeader):
        await writer.write([report("a", S.RUNNING)])
