import asyncio
import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from cluster.agent.heartbeat import CALL_EVERY, HeartbeatTurns
from cluster.agent.session import Session
from cluster.agent.session_times import USUAL_TIMES, SessionTimes
from cluster.agent.task_dependencies import TaskDependencies
from cluster.agent.worker import Worker
from cluster.errors import FailedPrecondition, NotFound, Unavailable
from cluster.model.ids import NodeId, TaskId
from cluster.model.messages.logs import LogLine
from cluster.model.meta import Meta
from cluster.model.nodes.node import Node
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import MILLISECOND_NS, SECOND_NS, Timestamp
from cluster.rpc import methods
from cluster.rpc.error_status import DeadlineExceeded, LeaderRedirect, NotConnected
from cluster.rpc.messages import (
    AssignmentsMessage,
    Empty,
    HeartbeatResponse,
    LogOrder,
    ManagerAddress,
    PublishLogsRequest,
    PublishLogsResponse,
    SessionMessage,
    UpdateTaskStatusRequest,
)
from cluster.rpc.methods import Method
from cluster.runtime.clock import SystemClock
from tests.support.captured_logs import captured_logs
from tests.support.fake_executor import FakeExecutor
from tests.unit.cluster.agent.tasks import a_task
from tools.support.fake_networks import no_networks
from tools.support.local_states import local_state

PERIOD_NS = 5 * MILLISECOND_NS


class FakeManagers:
    """Managers by address; the test sets the leader and the messages."""

    def __init__(self) -> None:
        self.leader = "m1:1"
        self.known = ("m1:1", "m2:1")
        self.generations: dict[str, int] = {}
        self.absent: set[str] = set()
        self.silent: set[str] = set()
        self.tells_leader = True
        self.connected: list[str] = []
        self.sessions: list[str] = []
        self.streams: list[asyncio.Queue[AssignmentsMessage | None]] = []
        self.first: AssignmentsMessage = AssignmentsMessage(sequence=0, is_complete=True)
        self.beats: list[str] = []
        self.beat_timeouts_s: list[float] = []
        self.statuses: list[tuple[str, str, str]] = []
        self.goodbyes: list[str] = []
        self.outages: list[str] = []
        self.complaint = ""
        self.orders: asyncio.Queue[LogOrder] = asyncio.Queue()
        self.published: list[PublishLogsRequest] = []
        self.refuses_beats = False
        self.key = "secret"
        self.beats_with_key = 0
        self.accepts_only_calls = True
        self.late_beats = 0  # so many are not answered in time
        self.is_cut_off = False
        self.is_crowded = False
        self.spread_s = 0.0
        self.turns_away = 0  # so many new connections to the leader
        self.report_errors: list[Exception] = []
        self.used_links: set[FakeLink] = set()
        self.ended = asyncio.Event()

    @asynccontextmanager
    async def connect(self, addr: str) -> AsyncIterator[FakeLink]:
        link = FakeLink(self, addr)
        try:
            yield link
        finally:
            link.is_closed = True


class FakeLink:
    def __init__(self, managers: FakeManagers, addr: str) -> None:
        self._managers = managers
        self._addr = addr
        self.is_closed = False

    def _check(self) -> None:
        managers = self._managers
        managers.used_links.add(self)
        if self._addr in managers.absent:
            raise Unavailable(f"{self._addr} cannot be reached{managers.complaint}")
        if self._addr != managers.leader:
            raise LeaderRedirect("not leader", managers.leader if managers.tells_leader else "")

    async def reach(self) -> None:
        if self._managers.is_cut_off:
            raise Unavailable(f"{self._addr} cannot be reached")

    async def beat(self, key: str, *, timeout_s: float) -> int | None:
        assert key == self._managers.key
        assert timeout_s > 0
        if self._managers.accepts_only_calls:
            return None
        self._managers.beats_with_key += 1
        return PERIOD_NS

    async def call(self, method: Method[Any, Any], request: Any, *, timeout_s: float) -> Any:
        assert timeout_s > 0
        self._check()
        managers = self._managers
        if method is methods.HEARTBEAT:
            if managers.refuses_beats:
                managers.refuses_beats = False
                raise FailedPrecondition("session is invalid")
            if managers.late_beats:
                managers.late_beats -= 1
                raise DeadlineExceeded(f"manager {self._addr} did not answer in time")
            managers.beats.append(request.session_id)
            managers.beat_timeouts_s.append(timeout_s)
            return HeartbeatResponse(period_ns=PERIOD_NS)
        if method is methods.GOODBYE:
            managers.goodbyes.append(request.session_id)
            managers.ended.set()  # a manager ends the session of a node that is gone
            await asyncio.sleep(0.01)
            if self.is_closed:
                raise Unavailable("the connection was closed meanwhile")
            return Empty()
        if method is methods.REPORT_OUTAGE:
            managers.outages.append(request.reason)
            return Empty()
        if method is methods.PUBLISH_LOGS:
            managers.published.append(request)
            return PublishLogsResponse()
        assert isinstance(request, UpdateTaskStatusRequest)
        if managers.report_errors:
            raise managers.report_errors.pop()
        managers.statuses += [
            (request.session_id, u.task_id, u.status.state.spelled) for u in request.updates
        ]
        return Empty()

    async def stream(self, method: Method[Any, Any], request: Any) -> AsyncIterator[Any]:
        managers = self._managers
        if method is methods.SESSION:
            managers.connected.append(self._addr)
        self._check()
        if method is methods.SESSION and managers.turns_away:
            managers.turns_away -= 1
            raise NotConnected("the handshake failed")
        if self._addr in managers.silent:
            await asyncio.Event().wait()
        if method is methods.SESSION:
            session_id = f"session{len(managers.sessions) + 1}"
            managers.sessions.append(session_id)
            yield SessionMessage(
                session_id=session_id,
                node=Node(id=NodeId("node"), meta=Meta(), description=request.description),
                managers=tuple(ManagerAddress(node_id=NodeId(a), addr=a) for a in managers.known),
                heartbeat_period_ns=PERIOD_NS,
                generation=managers.generations.get(self._addr, 0),
                heartbeat_key=managers.key,
                is_crowded=managers.is_crowded,
                spread_s=managers.spread_s,
            )
            await managers.ended.wait()
            return
        if method is methods.LOGS:
            while True:
                yield await managers.orders.get()
        queue: asyncio.Queue[AssignmentsMessage | None] = asyncio.Queue()
        managers.streams.append(queue)
        yield managers.first
        while (message := await queue.get()) is not None:
            yield message


class Bench:
    def __init__(
        self, directory: Path, seeds: tuple[str, ...], times: SessionTimes = USUAL_TIMES
    ) -> None:
        self.managers = FakeManagers()
        self.executor = FakeExecutor()
        self.worker = Worker(
            self.executor,
            local_state(directory),
            SystemClock(),
            TaskDependencies(),
            no_networks(),
        )
        self.messages: list[SessionMessage] = []
        self.session_here = ""  # the ID of one with the manager in this process
        self.beats_here = 0
        self.session = Session(
            self.worker,
            self.managers.connect,
            self.executor,
            SystemClock(),
            random.Random(1),
            seeds=seeds,
            addr="10.0.0.9",
            manager_addr="10.0.0.9:2377",
            on_message=self.messages.append,
            beat_without_rpc=self.beat_without_rpc,
            times=times,
        )

    def beat_without_rpc(self, session_id: str) -> int | None:
        if session_id != self.session_here:
            return None
        self.beats_here += 1
        return PERIOD_NS


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(60):
        while not condition():
            await asyncio.sleep(0.001)


@asynccontextmanager
async def at_work(
    directory: Path,
    *seeds: str,
    bench: Bench | None = None,
    times: SessionTimes = USUAL_TIMES,
) -> AsyncIterator[Bench]:
    bench = bench or Bench(directory, seeds or ("m1:1",), times)
    async with asyncio.TaskGroup() as group:
        parts = [group.create_task(bench.worker.run()), group.create_task(bench.session.run())]
        yield bench
        for part in parts:
            part.cancel()


async def test_a_session_receives_assignments_and_sends_statuses(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        await until(lambda: len(bench.managers.streams) == 1)
        bench.managers.streams[0].put_nowait(AssignmentsMessage(sequence=1, tasks=(a_task("a"),)))
        await until(lambda: ("session1", "a", "running") in bench.managers.statuses)
        await until(lambda: len(bench.managers.beats) > 2)
        assert bench.session.is_open
        assert bench.messages[0].session_id == "session1"


async def test_a_session_sends_requested_logs(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        await until(lambda: len(bench.managers.streams) == 1)
        bench.managers.streams[0].put_nowait(AssignmentsMessage(sequence=1, tasks=(a_task("a"),)))
        await until(lambda: ("session1", "a", "running") in bench.managers.statuses)
        task_id = TaskId("a")
        line = LogLine(task_id=task_id, stream=1, timestamp=Timestamp(1), data=b"hello\n")
        bench.executor.printed[task_id] = [line]
        bench.managers.orders.put_nowait(LogOrder(log_id="log", task_id=task_id))
        await until(lambda: len(bench.managers.published) == 2)
        assert [request.lines for request in bench.managers.published] == [(line,), ()]
        assert bench.managers.published[1].is_end


async def test_a_follower_redirects_the_node_to_the_leader(tmp_path: Path) -> None:
    async with at_work(tmp_path, "m2:1") as bench:
        await until(lambda: bench.session.is_open)
        assert bench.managers.connected == ["m2:1", "m1:1"]
        assert bench.session.leader_addr == "m1:1"


async def test_the_next_manager_is_tried_when_one_does_not_respond(tmp_path: Path) -> None:
    bench = Bench(tmp_path, ("m1:1", "m2:1"))
    bench.managers.absent.add("m1:1")
    bench.managers.leader = "m2:1"
    async with at_work(tmp_path, bench=bench):
        await until(lambda: bench.session.is_open)
        assert bench.managers.connected == ["m1:1", "m2:1"]


async def test_managers_learned_from_the_leader_are_tried_when_it_is_gone(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        await until(lambda: bench.session.is_open)
        bench.managers.absent.add("m1:1")
        bench.managers.leader = "m2:1"
        await until(lambda: len(bench.managers.sessions) == 2)
        assert bench.managers.connected[-1] == "m2:1"


async def test_managers_of_an_older_generation_are_rejected(tmp_path: Path) -> None:
    bench = Bench(tmp_path, ("m1:1", "m2:1"))
    managers = bench.managers
    managers.known = ("m1:1",)
    managers.generations = {"m1:1": 5}
    async with at_work(tmp_path, bench=bench):
        await until(lambda: bench.session.is_open)
        managers.leader = "m2:1"  # one that came back, and takes itself for the leader
        managers.refuses_beats = True
        await until(lambda: managers.connected.count("m2:1") > 2)
        assert {message.generation for message in bench.messages} == {5}
        managers.leader, managers.generations = "m1:1", {"m1:1": 4}  # also a known one
        before = len(managers.sessions)
        await until(lambda: len(managers.sessions) > before + 2)
        assert {message.generation for message in bench.messages} == {5}
        managers.generations = {"m1:1": 5}
        await until(lambda: bench.session.is_open)
        bench.session.require_generation(7)
        managers.refuses_beats = True
        before = len(managers.sessions)
        await until(lambda: len(managers.sessions) > before + 2)
        assert not bench.session.is_open
        managers.generations = {"m1:1": 7}
        await until(lambda: bench.session.is_open)


async def test_a_node_that_still_manages_does_not_follow_a_newer_generation(tmp_path: Path) -> None:
    bench = Bench(tmp_path, ("m1:1",))
    bench.managers.generations = {"m1:1": 5}
    bench.session.is_bound = lambda: True
    async with at_work(tmp_path, bench=bench):
        await until(lambda: len(bench.managers.sessions) > 2)
        assert (bench.messages, bench.session.generation) == ([], 0)
        bench.session.is_bound = lambda: False
        await until(lambda: bench.session.is_open)


async def test_a_rejected_heartbeat_opens_a_new_session_with_all_statuses(
    tmp_path: Path,
) -> None:
    async with at_work(tmp_path) as bench:
        bench.managers.first = AssignmentsMessage(
            sequence=0, is_complete=True, tasks=(a_task("a"),)
        )
        await until(lambda: ("session1", "a", "running") in bench.managers.statuses)
        bench.managers.refuses_beats = True
        await until(lambda: ("session2", "a", "running") in bench.managers.statuses)


async def test_a_single_late_heartbeat_keeps_the_session(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        await until(lambda: len(bench.managers.beats) > 0)
        bench.managers.late_beats = 1
        await until(lambda: not bench.managers.late_beats)
        before = len(bench.managers.beats)
        await until(lambda: len(bench.managers.beats) > before)
        assert bench.managers.sessions == ["session1"]


async def test_two_late_heartbeats_end_the_session(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        await until(lambda: len(bench.managers.beats) > 0)
        bench.managers.late_beats = 2
        await until(lambda: len(bench.managers.sessions) == 2)


async def test_a_late_heartbeat_is_not_repeated_over_a_cut_link(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        await until(lambda: len(bench.managers.beats) > 0)
        bench.managers.is_cut_off = True
        bench.managers.late_beats = 1
        await until(lambda: not bench.session.is_open)


async def test_heartbeats_to_the_manager_in_this_process_need_no_call(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        await until(lambda: len(bench.managers.beats) > 0)
        bench.session_here = "session1"
        await until(lambda: bench.beats_here > 2)
        called = len(bench.managers.beats)
        await until(lambda: bench.beats_here > 5)
        assert len(bench.managers.beats) == called
        bench.session_here = ""  # it does not lead any more
        await until(lambda: len(bench.managers.beats) > called)


async def test_most_heartbeats_need_no_call(tmp_path: Path) -> None:
    bench = Bench(tmp_path, ("m1:1",))
    managers = bench.managers
    managers.accepts_only_calls = False
    async with at_work(tmp_path, bench=bench):
        await until(lambda: len(managers.beats) == 3)
        assert managers.beats_with_key == 3 * (CALL_EVERY - 1)
        managers.accepts_only_calls = True
        await until(lambda: len(managers.beats) > CALL_EVERY)
        assert managers.sessions == ["session1"]


def test_after_a_failure_heartbeats_are_calls_for_a_while() -> None:
    turns = HeartbeatTurns()
    assert turns.may_skip_call()
    for _ in range(CALL_EVERY):  # it failed
        assert not turns.may_skip_call()
        turns.called()
    assert turns.may_skip_call()


async def test_a_gap_in_the_assignments_requests_the_full_set(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        await until(lambda: len(bench.managers.streams) == 1)
        bench.managers.streams[0].put_nowait(AssignmentsMessage(sequence=5))
        await until(lambda: len(bench.managers.streams) == 2)
        assert bench.managers.sessions == ["session1"]


async def test_tasks_continue_while_no_manager_responds(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        bench.managers.first = AssignmentsMessage(
            sequence=0, is_complete=True, tasks=(a_task("a"),)
        )
        await until(lambda: ("session1", "a", "running") in bench.managers.statuses)
        bench.managers.absent |= {"m1:1", "m2:1"}
        await until(lambda: not bench.session.is_open)
        task_id = a_task("a").id
        bench.executor.end(task_id, 1)
        await until(lambda: bench.worker.reporter.newest[task_id].state is TaskState.FAILED)
        bench.managers.absent.clear()
        await until(lambda: ("session2", "a", "failed") in bench.managers.statuses)


async def test_a_renewed_certificate_gets_a_new_connection(tmp_path: Path) -> None:
    async with at_work(tmp_path, times=SessionTimes(describe_every_s=0.01)) as bench:
        await until(lambda: bench.session.is_open)
        bench.session.use_new_certificate()
        await until(lambda: len(bench.managers.sessions) == 2)


async def test_goodbye_ends_the_session(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        await until(lambda: bench.session.is_open)
        await bench.session.goodbye()
        assert bench.managers.goodbyes == ["session1"]
        await until(lambda: not bench.session.is_open)
        await asyncio.sleep(0.15)
        assert bench.managers.sessions == ["session1"]


async def test_goodbye_without_a_session_is_an_error(tmp_path: Path) -> None:
    bench = Bench(tmp_path, ())
    with pytest.raises(Unavailable, match="no session with a manager is open"):
        await bench.session.goodbye()


async def test_a_node_without_its_engine_has_no_session_until_the_engine_returns(
    tmp_path: Path,
) -> None:
    times = SessionTimes(engine_timeout_s=0.05, engine_retry_s=0.01, outage_after_s=0.1)
    async with at_work(tmp_path, times=times) as bench:
        await until(lambda: bench.session.is_open)
        bench.executor.is_away = True
        await until(lambda: bool(bench.managers.outages))
        assert not bench.session.is_open
        await asyncio.sleep(0.2)
        [reason] = bench.managers.outages
        assert "engine" in reason, "once is enough"
        bench.executor.is_away = False
        await until(lambda: len(bench.managers.sessions) == 2)


async def test_the_reason_for_a_missing_session_is_shown(tmp_path: Path) -> None:
    times = SessionTimes(shown_after_s=0.05)
    async with at_work(tmp_path, times=times) as bench:
        await until(lambda: bench.session.is_open)
        assert not bench.session.problem
        bench.managers.absent.add("m1:1")
        bench.managers.ended.set()
        await until(lambda: bool(bench.session.problem))
        await until(lambda: "m1:1 cannot be reached" in bench.session.problem)
        bench.managers.complaint = "certificate is not yet valid"
        await until(lambda: "check this host's clock" in bench.session.problem)
        bench.managers.ended.clear()
        bench.managers.absent.clear()
        await until(lambda: not bench.session.problem)


async def test_a_short_outage_of_the_engine_keeps_the_session(tmp_path: Path) -> None:
    times = SessionTimes(engine_retry_s=0.01)
    async with at_work(tmp_path, times=times) as bench:
        await until(lambda: bench.session.is_open)
        bench.executor.is_away = True
        await asyncio.sleep(0.05)
        bench.executor.is_away = False
        await asyncio.sleep(0.05)
        assert bench.session.is_open
        assert bench.managers.sessions == ["session1"]


async def test_repeated_connection_failures_are_logged_once(tmp_path: Path) -> None:
    times = SessionTimes(max_pause_s=0.001)
    bench = Bench(tmp_path, ("m1:1", "m2:1"), times)
    bench.managers.absent |= {"m1:1", "m2:1"}
    with captured_logs() as logs:
        async with at_work(tmp_path, bench=bench):
            await until(lambda: len(bench.managers.connected) >= 9)
            bench.managers.absent.clear()
            await until(lambda: bench.session.is_open)
            bench.managers.ended.set()
            await until(lambda: not bench.session.is_open)
    logged = [(entry["event"], entry["manager"]) for entry in logs if entry["level"] == "warning"]
    assert logged[:2] == [("no session", "m1:1"), ("no session", "m2:1")]
    assert ("session ended", "m1:1") in logged
    assert len([one for one in logged if one[0] == "no session"]) <= 3  # or sent on to the leader


async def test_the_heartbeat_timeout_grows_with_the_period(tmp_path: Path) -> None:
    times = SessionTimes(heartbeat_timeout_s=0.001)
    async with at_work(tmp_path, times=times) as bench:
        await until(lambda: len(bench.managers.beats) >= 3)
    assert set(bench.managers.beat_timeouts_s[1:]) == {2 * PERIOD_NS / SECOND_NS}


async def failures_with_silent_manager(
    directory: Path,
    *seeds: str,
    silent: str,
    tells_leader: bool = True,
    is_cut_off: bool = False,
) -> list[str]:
    """Return what five attempts say of a manager that does not answer."""
    times = SessionTimes(
        first_response_s=0.1, max_first_response_s=0.4, max_pause_s=0.001, logged_failures=1
    )
    bench = Bench(directory, seeds, times)
    bench.managers.silent.add(silent)
    bench.managers.leader = silent
    bench.managers.tells_leader = tells_leader
    bench.managers.is_cut_off = is_cut_off
    with captured_logs() as logs:
        async with at_work(directory, bench=bench), asyncio.timeout(20):
            logged: list[str] = []
            while len(logged) < 5:
                await asyncio.sleep(0.01)
                logged = [str(e.get("error")) for e in logs if e.get("manager") == silent]
    return logged[:5]


async def test_the_timeout_for_the_only_manager_doubles_up_to_a_limit(tmp_path: Path) -> None:
    logged = await failures_with_silent_manager(tmp_path, "m1:1", silent="m1:1")
    assert logged == [f"no response within {s} s" for s in ("0.1", "0.2", "0.4", "0.4", "0.4")]


async def test_the_timeout_does_not_grow_for_an_unreachable_manager(tmp_path: Path) -> None:
    logged = await failures_with_silent_manager(tmp_path, "m1:1", silent="m1:1", is_cut_off=True)
    assert logged == ["no response within 0.1 s", *["m1:1 cannot be reached"] * 4]


def test_an_unreachable_manager_is_retried_sooner() -> None:
    cut, busy = NotConnected("m1:1 cannot be reached"), Unavailable("no response within 4.0 s")
    assert SessionTimes().pause_limit_s(busy, 0.0) == 2.0
    assert SessionTimes().pause_limit_s(cut, 0.0) == 0.5
    assert SessionTimes().pause_limit_s(busy, 16.0) == 16.0  # of many nodes
    assert SessionTimes().pause_limit_s(cut, 16.0) == 4.0


async def test_the_timeout_grows_for_a_leader_that_others_name(tmp_path: Path) -> None:
    logged = await failures_with_silent_manager(tmp_path, "m2:1", "m1:1", silent="m1:1")
    assert logged[:3] == [f"no response within {s} s" for s in ("0.1", "0.2", "0.4")]


async def test_the_timeout_stays_short_while_another_manager_may_lead(tmp_path: Path) -> None:
    logged = await failures_with_silent_manager(
        tmp_path, "m3:1", "m2:1", silent="m3:1", tells_leader=False
    )
    assert logged == ["no response within 0.1 s"] * 5


async def test_the_timeout_grows_for_the_only_manager_under_two_addresses(tmp_path: Path) -> None:
    times = SessionTimes(first_response_s=0.1, max_pause_s=0.001)
    bench = Bench(tmp_path, ("alias:1",), times)
    bench.worker.update_managers((ManagerAddress(node_id=NodeId("m1"), addr="m1:1"),))
    bench.managers.silent.add("m1:1")
    bench.managers.absent.add("alias:1")
    with captured_logs() as logs:
        async with at_work(tmp_path, bench=bench):
            await until(lambda: len(bench.managers.connected) >= 4)
    assert "no response within 0.2 s" in [entry.get("error") for entry in logs]


@pytest.mark.parametrize(
    ("error", "session"),
    [
        (DeadlineExceeded("late"), "session1"),
        (Unavailable("CANCELLED"), "session1"),
        (LeaderRedirect("not leader", "m1:1"), "session2"),
        (NotFound("register again"), "session2"),
    ],
)
async def test_a_lost_report_is_repeated_and_only_a_refused_one_ends_the_session(
    tmp_path: Path, error: Exception, session: str
) -> None:
    async with at_work(tmp_path) as bench:
        managers = bench.managers
        managers.report_errors.append(error)
        managers.first = AssignmentsMessage(sequence=0, is_complete=True, tasks=(a_task("a"),))
        await until(lambda: bool(managers.statuses))
        assert managers.statuses[0][0] == session


async def test_heartbeats_keep_the_session_while_no_call_gets_through(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        managers = bench.managers
        managers.accepts_only_calls, managers.late_beats = False, 100
        await until(lambda: managers.late_beats < 98)
        assert managers.sessions == ["session1"]


@pytest.mark.parametrize(("is_crowded", "connections"), [(False, 2), (True, 1)])
async def test_a_node_of_a_large_cluster_uses_one_connection(
    tmp_path: Path, is_crowded: bool, connections: int
) -> None:
    async with at_work(tmp_path) as bench:
        bench.managers.is_crowded = is_crowded
        await until(lambda: bool(bench.managers.beats))
        assert len(bench.managers.used_links) == connections


async def test_a_node_that_the_leader_turns_away_spares_the_other_managers(tmp_path: Path) -> None:
    async with at_work(tmp_path) as bench:
        managers = bench.managers
        managers.is_crowded = True
        await until(lambda: bench.session.is_open)
        managers.turns_away, managers.refuses_beats = 1, True
        await until(lambda: len(managers.sessions) == 2)
        assert managers.connected == ["m1:1", "m2:1", "m1:1", "m1:1"]


async def test_a_node_waits_for_its_turn_only_at_a_new_leader_and_not_for_a_lease(
    tmp_path: Path,
) -> None:
    async with at_work(tmp_path) as bench:
        managers = bench.managers
        managers.is_crowded, managers.spread_s, managers.refuses_beats = True, 1e9, True
        await until(lambda: len(managers.sessions) == 2 and bench.session.is_open)
        managers.leader = "m2:1"
        await until(lambda: not bench.session.is_open)
        await asyncio.sleep(0.3)
        assert len(managers.sessions) == 2
        with pytest.raises(Unavailable):
            await bench.session.call(methods.RENEW_LEASE, Empty(), timeout_s=1)
        await until(lambda: len(managers.sessions) == 3)


@pytest.mark.parametrize(("turns_away", "turns"), [(0, 1), (2, 3)])
async def test_a_node_that_a_new_leader_turns_away_waits_for_another_turn(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, turns_away: int, turns: int
) -> None:
    async with at_work(tmp_path) as bench:
        managers, waited = bench.managers, AsyncMock()
        managers.is_crowded, managers.spread_s = True, 1e9
        monkeypatch.setattr(bench.session._is_urgent, "wait", waited)
        await until(lambda: bench.session.is_open)
        managers.leader, managers.turns_away = "m2:1", turns_away
        await until(lambda: len(managers.sessions) == 2)
        assert waited.await_count == turns


async def test_a_node_waits_for_its_turn_if_the_leader_goes_only_after_the_session(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with at_work(tmp_path) as bench:
        managers, waited = bench.managers, AsyncMock()
        managers.is_crowded, managers.spread_s, managers.known = True, 1e9, ("m1:1",)
        monkeypatch.setattr(bench.session._is_urgent, "wait", waited)
        await until(lambda: bench.session.is_open)
        refused = NotConnected("connection refused")
        monkeypatch.setattr(
            FakeLink, "reach", AsyncMock(side_effect=[None, refused, refused, None])
        )
        managers.refuses_beats = True
        await until(lambda: len(managers.sessions) == 2)
        assert waited.await_count == 1
