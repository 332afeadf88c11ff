"""Handles the nodes' sessions, heartbeats and status reports, and sends them their tasks.

Every manager serves the RPCs, but only the leader handles them; others respond with `NotLeader`.
`run` is a duty of the leader: start it when leadership begins, and cancel it when that ends.
Sessions, deadlines and queries are kept in memory for one term. A new leader knows no session,
marks all nodes unknown, and gives them time to register again.

A node (`cluster.agent.session`) must

* open the stream `Session`, which registers it and sends what concerns the node as a whole: its
  role, the managers, the heartbeat period, the root CA, and orders of `node_queries`;
* open the stream `Assignments` with the ID of that session: first all its tasks with their secrets,
  configs and networks, then differences;
* call `Heartbeat` at least once in every period, and register again after `NotFound`;
* report its tasks with `UpdateTaskStatus` and applied network views with `AcknowledgeView`;
* call `Goodbye` before it leaves, so that its tasks are replaced at once, `AnnounceRestart` before
  its stackd alone ends, so that they are not (`restarts`), and `ReportOutage` when its engine does
  not respond;
* report the paths to other nodes that do not work with `ReportReach`.

The dispatcher guarantees that

* a node is marked down when it has been silent for four periods. Time in which this process was
  stopped, or calls and writes had to wait, does not count; see `leader_term`;
* a node has one session: a newer one ends the streams of the older one;
* a stream always gets to the current state, but may skip intermediate ones;
* a status report is durable before the response (`status_writer`). Reports on tasks that were
  removed and transitions that an agent may not make are ignored; a node cannot report on tasks of
  another one.

`assignments` and `network_views` compute what a node must know, `connection_draining` when a task
may stop.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from random import Random
from typing import Any, Final

import msgspec

from cluster.ca.identity import NodeIdentity
from cluster.dispatcher import restarts
from cluster.dispatcher.assignments import Assignments
from cluster.dispatcher.leader_term import LeaderTerm
from cluster.dispatcher.node_queries import NodeQueries
from cluster.dispatcher.node_status import (
    DOWN_MESSAGE,
    LEFT_MESSAGE,
    readable_note,
)
from cluster.dispatcher.session import has_changed, session_message
from cluster.dispatcher.status_writer import in_leaders_time
from cluster.errors import NotFound, NotLeader, PermissionDenied, Unavailable
from cluster.model.ids import NewId, NodeId
from cluster.model.networks.reach import MAX_BAD_PATHS, Reach
from cluster.model.nodes.manager_lag import ManagerLag
from cluster.model.nodes.node import GOODBYE_MESSAGE
from cluster.rpc import methods
from cluster.rpc.messages import (
    AcknowledgeViewRequest,
    AssignmentsMessage,
    AssignmentsRequest,
    DiagnosisRequest,
    Empty,
    GoodbyeRequest,
    HeartbeatRequest,
    HeartbeatResponse,
    LineOrder,
    LineRequest,
    OutageRequest,
    ReportRequest,
    RestartRequest,
    SessionMessage,
    SessionRequest,
    UpdateTaskStatusRequest,
)
from cluster.rpc.server import RpcServer
from cluster.runtime.clock import Clock
from cluster.runtime.task_group import TaskGroup
from cluster.store.transaction import ClusterStore, Transaction

LINE_TIMEOUT_S: Final = 10.0
"""For how long a node gets the order to open a line."""


class Dispatcher:
    """The RPC handlers, and the duty that lets them respond while this manager leads.

    All of them raise `NotLeader` on other managers. Those that name a session raise `NotFound` if
    it is not the caller's, or has ended.
    """

    def __init__(
        self,
        store: ClusterStore,
        *,
        clock: Clock,
        rng: Random,
        new_id: NewId,
        lagging: Callable[[], Sequence[ManagerLag]] = tuple,
        is_shut_out: Callable[[NodeId], bool] = lambda _: False,
        responds: restarts.HostResponds = restarts.never_responds,
        on_unreached: Callable[[NodeId, str], None] = lambda *_: None,
    ) -> None:
        """Create the handlers, which raise `NotLeader` until `run` is running.

        Args:
            store: has the nodes and their tasks.
            clock: measures the deadlines of heartbeats.
            rng: varies the heartbeat period.
            new_id: names sessions and queries.
            lagging: returns the managers that lag behind the leader; the doctor calls it.
            is_shut_out: whether a node may be silent by this manager's fault. It is not down then.
            responds: probes the host of a node whose stackd may be restarting.
            on_unreached: is told on a follower that a node cannot reach the manager at an address.
        """
        self.lagging = lagging
        # This returns when the calls that have arrived so far have reached their handlers.
        # `serve_on` replaces it with the server's method.
        self.catch_up: Callable[[], Awaitable[None]] = lambda: asyncio.sleep(0)
        self._store = store
        self._clock = clock
        self._rng = rng
        self._new_id = new_id
        self._is_shut_out = is_shut_out
        self._responds = responds
        self._on_unreached = on_unreached
        self._term: LeaderTerm | None = None

    def serve_on(self, server: RpcServer) -> None:
        """Add the handlers to a server that is not started yet."""
        self.catch_up = server.catch_up
        server.handle_stream(methods.SESSION, self.session)
        server.handle_stream(methods.ASSIGNMENTS, self.assignments)
        server.handle(methods.HEARTBEAT, self.heartbeat)
        server.handle(methods.UPDATE_TASK_STATUS, self.update_task_status)
        server.handle(methods.ACKNOWLEDGE_VIEW, self.acknowledge_view)
        server.handle(methods.GOODBYE, self.goodbye)
        server.handle(methods.ANNOUNCE_RESTART, self.announce_restart)
        server.handle(methods.REPORT_OUTAGE, self.report_outage)
        server.handle(methods.REPORT_REACH, self.report_reach)
        server.handle(methods.REPORT_DIAGNOSIS, self.report_diagnosis)
        server.handle(methods.REPORT_COUNTERS, self.report_answer)
        server.handle(methods.REPORT_IMAGES, self.report_answer)
        server.handle(methods.REPORT_PATHS, self.report_answer)
        server.handle(methods.REPORT_PORTS, self.report_answer)
        server.handle(methods.REPORT_USAGE, self.report_answer)
        server.handle(methods.ORDER_LINE, self.order_line)

    async def run(self) -> None:
        """Run until cancelled; only while this manager leads.

        Raises:
            BaseExceptionGroup: of `NotLeader` when this manager is no longer leader, of another
                error on a bug.
        """
        async with self._store.subscribe() as feed:
            term = LeaderTerm(
                self._store, feed.start, self._clock, self._rng.random, self._new_id, self._responds
            )
            try:
                await term.begin()
                self._term = term
                async with TaskGroup() as group:
                    group.create_task(term.follow(feed))
                    group.create_task(term.mark_late_nodes(self._is_shut_out, self.catch_up))
                    group.create_task(term.update_peers())
                    group.create_task(term.restarts.run())
                    group.create_task(term.hosts.run())
                    group.create_task(term.statuses.run())
            finally:
                self._term = None
                term.end()

    async def session(
        self, caller: NodeIdentity, request: SessionRequest
    ) -> AsyncGenerator[SessionMessage]:
        """Register the caller, and stream what concerns it as a whole.

        The end of the stream does not mark the node down: it may open another one.

        Raises:
            PermissionDenied: the node is not in the cluster.
            FailedPrecondition: its release is too old.
            NotFound: the session was replaced, or the node was silent for too long.
        """
        if self._term is None and request.unreached_leader:
            self._on_unreached(caller.node_id, request.unreached_leader)
        if pause_s := self._leading().until_next_group_s(caller.node_id):
            await asyncio.sleep(pause_s)
        term = self._leading()
        session = await term.register(caller.node_id, request)
        sent: SessionMessage | None = None
        while True:
            session.node_changed.clear()
            session.check()
            orders = term.queries.orders_of(caller.node_id)
            message = session_message(self._store.view(), session, orders)
            if has_changed(sent, message):
                sent = message
                yield message
            await session.node_changed.wait()

    async def assignments(
        self, caller: NodeIdentity, request: AssignmentsRequest
    ) -> AsyncGenerator[AssignmentsMessage]:
        """Stream the caller's tasks and their files: the complete set, then differences."""
        term = self._leading()
        session = term.session_of(caller.node_id, request.session_id)
        stream = Assignments(caller.node_id)
        session.streams.append(stream)
        try:
            while True:
                session.tasks_changed.clear()
                session.check()
                view = term.views.view_of(caller.node_id)
                revision = term.views.state.revision
                message = stream.next_message(self._store.view(), view, session.drained, revision)
                session.drained = stream.drained
                session.note_sent(revision, stream.view_revision)
                term.update_drained()
                if message is not None:
                    yield message
                if message is None or not message.more_secrets:
                    await session.tasks_changed.wait()
        finally:
            session.streams.remove(stream)

    async def heartbeat(self, caller: NodeIdentity, request: HeartbeatRequest) -> HeartbeatResponse:
        """Extend the caller's deadline, and return when to send the next heartbeat."""
        return HeartbeatResponse(period_ns=self._leading().beat(caller.node_id, request.session_id))

    def beat_without_rpc(self, node_id: NodeId, session_id: str) -> int | None:
        """Do as `heartbeat` for a node that has authenticated; None if its session is not here."""
        if self._term is None:
            return None
        try:
            return self._term.beat(node_id, session_id)
        except NotFound:
            return None

    def beat_with_key(self, key: str) -> int | None:
        """Do as `heartbeat` for the node whose session has this key; None if there is none."""
        session = None if self._term is None else self._term.by_key.get(key)
        return None if session is None else self.beat_without_rpc(session.node_id, session.id)

    async def update_task_status(
        self, caller: NodeIdentity, request: UpdateTaskStatusRequest
    ) -> Empty:
        """Store the caller's reports on its tasks.

        Tasks that were removed, and transitions that an agent may not make, are ignored.

        Raises:
            PermissionDenied: a task belongs to another node; nothing is stored then.
        """
        term = self._leading()
        term.session_of(caller.node_id, request.session_id)
        state = self._store.view()
        for update in request.updates:
            task = state.task(update.task_id)
            if task is not None and task.node_id != caller.node_id:
                raise PermissionDenied(
                    f"cannot update a task not assigned this node: task {task.id},"
                    f" node {caller.node_id}"
                )
        ahead_ns = request.sent_at - self._clock.now() if request.sent_at else 0
        await term.statuses.write(in_leaders_time(request.updates, ahead_ns))
        return Empty()

    async def acknowledge_view(
        self, caller: NodeIdentity, request: AcknowledgeViewRequest
    ) -> Empty:
        """Note which network view the caller has applied."""
        session = self._leading().session_of(caller.node_id, request.session_id)
        session.note_applied(request.revision, request.failed)
        self._leading().update_drained()
        return Empty()

    async def goodbye(self, caller: NodeIdentity, request: GoodbyeRequest) -> Empty:
        """Mark the caller down at once, at its own request."""
        term = self._leading()
        term.session_of(caller.node_id, request.session_id)
        message = LEFT_MESSAGE if request.is_leaving else GOODBYE_MESSAGE
        await term.mark_down([caller.node_id], message, has_left=request.is_leaving)
        return Empty()

    async def announce_restart(self, caller: NodeIdentity, request: RestartRequest) -> Empty:
        """End the caller's session, and keep its tasks while its stackd starts again."""
        term = self._leading()
        term.session_of(caller.node_id, request.session_id)
        await term.await_restart(caller.node_id)
        return Empty()

    async def report_outage(self, caller: NodeIdentity, request: OutageRequest) -> Empty:
        """Mark the caller down, with the reason why it cannot run tasks.

        Raises:
            Unavailable: its last session has not ended yet. A late report must not end a new one.
                That of an engine which hangs is taken at once, as the next would be long in coming.
        """
        term = self._leading()
        term.hosts.note_outage(caller.node_id, is_hanging=request.is_hanging)
        if term.has_session(caller.node_id) and not request.is_hanging:
            raise Unavailable("the node still has a session: report again when that has ended")
        reason = readable_note(request.reason) or DOWN_MESSAGE
        await term.mark_down([caller.node_id], reason, has_outage=True)
        return Empty()

    async def report_reach(self, caller: NodeIdentity, request: Reach) -> Empty:
        """Store the caller's bad paths, as far as they lead to other members."""

        def work(tx: Transaction) -> None:
            node = tx.state.node(caller.node_id)
            others = (path for path in request.bad_paths if path.node_id != caller.node_id)
            paths = tuple(path for path in others if tx.state.node(path.node_id) is not None)
            reach = msgspec.structs.replace(request, bad_paths=paths[:MAX_BAD_PATHS])
            if node is not None and node.reach != reach:
                tx.update(msgspec.structs.replace(node, reach=reach))

        self._leading()
        await self._store.update(work)
        return Empty()

    async def report_diagnosis(self, caller: NodeIdentity, request: DiagnosisRequest) -> Empty:
        """Accept the caller's response to an order of the doctor."""
        term = self._leading()
        term.session_of(caller.node_id, request.session_id)
        term.queries.receive(caller.node_id, request.order_id, request.diagnosis)
        return Empty()

    async def report_answer(self, caller: NodeIdentity, request: ReportRequest[Any]) -> Empty:
        """Accept the caller's response to an order of another query."""
        self._leading().queries.receive(caller.node_id, request.order_id, request.answer)
        return Empty()

    async def order_line(
        self,
        caller: NodeIdentity | None,  # noqa: ARG002 - any manager may call; None is this one
        request: LineRequest,
    ) -> Empty:
        """Have a node open a line to a manager; return after some seconds, or when cancelled.

        The manager cancels the call once the line is open.

        Raises:
            Unavailable: the node has no session.
        """
        term = self._leading()
        if not term.has_session(request.node_id):
            raise Unavailable("the node has no connection to the managers at the moment: try again")
        order = LineOrder(id=self._new_id(), addr=request.addr)
        await term.queries.run({request.node_id: order}, Empty, timeout_s=LINE_TIMEOUT_S)
        return Empty()

    @property
    def queries(self) -> NodeQueries:
        """The queries to nodes in the present term; raises `NotLeader` on other managers."""
        return self._leading().queries

    def _leading(self) -> LeaderTerm:
        if self._term is None:
            raise NotLeader("this manager is not the leader")
        return self._term
