"""Keeps the sessions and deadlines of all nodes for one term of leadership.

`dispatcher` makes a `LeaderTerm` when this manager becomes the leader, and hands it the nodes'
calls. The term registers nodes, marks silent ones down, and follows the store to wake the sessions
that a change concerns.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

import msgspec

from cluster.ca.revocation import not_a_member
from cluster.dispatcher import restarts
from cluster.dispatcher.connection_draining import ConnectionDraining
from cluster.dispatcher.heartbeats import GRACE_FACTOR, RETURN_FACTOR, Heartbeats, beat_period_s
from cluster.dispatcher.live_hosts import LiveHosts
from cluster.dispatcher.network_views import NetworkViews
from cluster.dispatcher.node_queries import NodeQueries
from cluster.dispatcher.node_status import (
    DOWN_MESSAGE,
    RESTART_MESSAGE,
    UNKNOWN_MESSAGE,
    check_address,
    is_restarting,
    readable_note,
    update_with_retries,
    with_refusal,
    with_silence,
    with_status,
)
from cluster.dispatcher.session import Session, spread_s
from cluster.dispatcher.size_limits import check_description
from cluster.dispatcher.status_writer import StatusWriter
from cluster.errors import ClusterError, FailedPrecondition, NotFound, NotLeader
from cluster.model.cluster import DEFAULT_HEARTBEAT_PERIOD_NS, Cluster
from cluster.model.ids import NetworkId, NewId, NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.stack import Stack
from cluster.model.tasks.task import Task
from cluster.model.units import SECOND_NS
from cluster.orchestrator.node_removal import drop_former_nodes
from cluster.orchestrator.node_return import keep_tasks
from cluster.rpc.messages import (
    SessionRequest,
)
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.store.change import Change, Deleted
from cluster.store.deployed_services import changed_owners
from cluster.store.encryption import with_own_key
from cluster.store.reached_release import member_refusal
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore, Committed, Subscription, Transaction
from stack.engine_api.extensions import routes_of

_POLL_INTERVAL_S: Final = 1.0
_SHORTEST_DELAY_S: Final = 0.2
"""A shorter delay of this manager does not extend the nodes' deadlines."""

_LOGGED_DELAY_S: Final = 1.0

_REGISTRATION_GROUPS: Final = 400
"""The workers of a large cluster return in so many groups, which Raft commits together."""

_PEERS_AT_ONCE: Final = 10
_PEERS_A_SECOND: Final = 50
"""The rate at which nodes learn of changed peers. Without a limit, a thousand joining nodes would
cause a million messages. Each costs the manager about five heartbeats, with its acknowledgement."""

_PEERS_PAUSE_A_NODE_S: Final = 0.001
"""The pause between two rounds, so that nodes that join together share one message."""


class LeaderTerm:
    """The state of one term of leadership."""

    def __init__(
        self,
        store: ClusterStore,
        start: ClusterState,
        clock: Clock,
        dice: Callable[[], float],
        new_id: NewId,
        responds: restarts.HostResponds,
    ) -> None:
        self.statuses = StatusWriter(store)
        self.restarts = restarts.Restarts(
            responds, end_grace=lambda node_id: self.mark_down([node_id], DOWN_MESSAGE)
        )
        self.hosts = LiveHosts(responds, clock)
        self.views = NetworkViews(start)
        self._draining = ConnectionDraining(start, self.views.nodes_in)
        self._store = store
        self._clock = clock
        self._new_id = new_id
        self._heartbeats = Heartbeats(dice)
        self._sessions: dict[NodeId, Session] = {}
        self.by_key: dict[str, Session] = {}  # the same sessions by their heartbeat keys
        self._managers = {node.id for node in start.nodes if node.manager_status is not None}
        self._peers_changed = asyncio.Event()
        self._with_old_peers: set[NodeId] = set()
        self.queries = NodeQueries(self._sessions, clock)
        self._known_period_s = self._period_s()

    async def begin(self) -> None:
        """Mark every node unknown that is not down, and give it time to register."""

        def work(tx: Transaction) -> list[NodeId]:
            absent = [node for node in tx.state.nodes if node.status.state != "down"]
            for node in absent:
                if not is_restarting(node):
                    tx.update(with_status(node, tx, "unknown", UNKNOWN_MESSAGE))
            return [node.id for node in absent]

        for node_id in await update_with_retries(self._store, work):
            node = self._store.view().node(node_id)
            if node is not None and is_restarting(node):
                self._grant_restart(node)
                continue
            self._expect_return(node_id, spread_s(self._store.view(), node))

    def end(self) -> None:
        """End every session; the nodes look for the new leader."""
        for session in self._sessions.values():
            session.end(NotLeader("this manager is no longer leader"))
        self._sessions.clear()

    def until_next_group_s(self, node_id: NodeId) -> float:
        """Return how long a registration waits for others; 0 in small clusters and for managers."""
        state = self._store.view()
        tick_s = spread_s(state, state.node(node_id)) / _REGISTRATION_GROUPS
        if not tick_s:
            return 0.0
        return -self._clock.monotonic_s() % tick_s  # the time until the next multiple of the tick

    async def register(self, node_id: NodeId, request: SessionRequest) -> Session:
        """Open a session for a node, in place of its earlier one.

        Raises:
            FailedPrecondition: its release is too old. With `Removed` it would stop its containers.
        """
        check_address(request.addr)
        check_description(request)
        session = Session(node_id, self._new_id(), self._new_id())

        def start_deadline() -> None:
            now_s = self._clock.monotonic_s()
            self._heartbeats.open_session(node_id, session.id, now_s, self._beat_period_s())

        def work(tx: Transaction) -> int | FailedPrecondition:
            node = tx.state.node(node_id)
            if node is None:
                raise not_a_member(node_id)
            if refusal := member_refusal(tx.state, node, request.description.stackd_version):
                tx.update(with_refusal(node, request.description, refusal))
                return FailedPrecondition(refusal)  # raising it would undo the change
            if node.description is None:
                node = drop_former_nodes(tx, node, request.description.hostname)
            start_deadline()  # so that the node is not marked down during the write
            self.restarts.forget(node_id)
            self.hosts.forget(node_id)
            described = msgspec.structs.replace(
                with_silence(node, request, tx.now),
                description=with_own_key(request.description, node, tx.state),
                manager_addr=request.manager_addr or node.manager_addr,
            )
            tx.update(
                with_status(described, tx, "ready", readable_note(request.note), addr=request.addr)
            )
            return keep_tasks(tx, node_id, request.running) if node.status.state == "down" else 0

        kept = await self._store.update(work)
        if isinstance(kept, FailedPrecondition):
            raise kept
        if kept:
            log.info("node keeps tasks that ran while it was down", node=node_id, tasks=kept)
        drained = map(self._store.view().task, self._draining.drained_on(node_id))
        session.drained = frozenset(task.id for task in drained if task and not task.is_serving)
        self._heartbeats.check(node_id, session.id)  # a later registration may have been faster
        start_deadline()  # the node could send no heartbeat during the write
        self._end_session(node_id, NotFound("the session was replaced by a newer one"))
        self._sessions[node_id] = session
        self.by_key[session.heartbeat_key] = session
        log.info("node registered", node=node_id, addr=request.addr)
        return session

    async def await_restart(self, node_id: NodeId) -> None:
        """Give a node time to restart its stackd, and store that in its status for a new leader."""

        def work(tx: Transaction) -> list[NodeId]:
            node = tx.state.node(node_id)
            if node is None or not self.restarts.is_watched(node_id):
                return []  # removed, down, or registered again
            tx.update(with_status(node, tx, "unknown", RESTART_MESSAGE))
            return [node_id]

        if (node := self._store.view().node(node_id)) is not None:
            self._end_session(node_id, NotFound(f"the session ended: {RESTART_MESSAGE}"))
            self._grant_restart(node)
            if await update_with_retries(self._store, work):
                log.info("waiting for a node's stackd to start again", node=node_id)

    def has_session(self, node_id: NodeId) -> bool:
        """Whether a node has a session, as far as this manager knows."""
        return node_id in self._sessions

    def session_of(self, node_id: NodeId, session_id: str) -> Session:
        """Return a node's session, if it has the given ID."""
        self._heartbeats.check(node_id, session_id)
        session = self._sessions.get(node_id)
        if session is None or session.id != session_id:
            raise NotFound(f"session of node {node_id} not found: register again")
        return session

    def beat(self, node_id: NodeId, session_id: str) -> int:
        """Record a heartbeat; return the nanoseconds until the next one."""
        period_s = self._heartbeats.beat(
            node_id, session_id, self._clock.monotonic_s(), self._beat_period_s()
        )
        return round(period_s * SECOND_NS)

    async def mark_late_nodes(
        self, is_shut_out: Callable[[NodeId], bool], catch_up: Callable[[], Awaitable[None]]
    ) -> None:
        """Mark nodes down whose deadline has passed; those that are shut out get a new one.

        A node is shut out if its silence may be this manager's fault.

        While a node is overdue, each round first waits in the queues of calls and of writes, where
        the node's heartbeat or registration might be stuck. Only the sleep between two rounds
        counts as silence. So a slower manager waits longer, but every round gets closer to the
        deadline.
        """
        while True:
            now_s = self._clock.monotonic_s()
            period_s = self._beat_period_s()
            poll_s = now_s + min(_POLL_INTERVAL_S, period_s)
            wake_s = max(now_s, min(poll_s, self._heartbeats.next_deadline_s() or poll_s))
            await asyncio.sleep(wake_s - now_s)
            if self._heartbeats.is_any_overdue(wake_s, period_s):
                overdue = map(self._store.view().node, self._heartbeats.overdue(wake_s, period_s))
                self.hosts.ask(list(filter(None, overdue)))
                await catch_up()
                await update_with_retries(self._store, lambda _: [])
            if late := self._take_late_nodes(wake_s, period_s, is_shut_out):
                await self.mark_down(late, DOWN_MESSAGE)

    def _take_late_nodes(
        self, wake_s: float, period_s: float, is_shut_out: Callable[[NodeId], bool]
    ) -> list[NodeId]:
        """Return the nodes to mark down in a round that was planned for the time `wake_s`.

        If the round itself is late, all deadlines are first extended by its delay.
        """
        now_s = self._clock.monotonic_s()
        lost_s = now_s - wake_s
        judged_at_s = wake_s
        if lost_s > _SHORTEST_DELAY_S:
            self._heartbeats.excuse(lost_s, now_s, period_s, spread_s(self._store.view()))
            if lost_s > _LOGGED_DELAY_S:
                log.warning("this manager was busy or stopped", seconds=round(lost_s, 1))
            judged_at_s = now_s
        late = self._heartbeats.take_late(judged_at_s, period_s)
        for node_id in filter(is_shut_out, late):
            self._expect_return(node_id)
        return [node_id for node_id in late if node_id not in self._heartbeats]

    async def mark_down(
        self,
        node_ids: list[NodeId],
        message: str,
        *,
        has_left: bool = False,
        has_outage: bool = False,
    ) -> None:
        """End the nodes' sessions and mark them down."""
        for node_id in node_ids:
            self._heartbeats.end(node_id)
            self.restarts.forget(node_id)
            self._end_session(node_id, NotFound(f"the session ended: {message}"))

        def work(tx: Transaction) -> list[NodeId]:
            marked = []
            for node_id in node_ids:
                node = tx.state.node(node_id)
                if node is None or node_id in self._heartbeats:
                    continue  # removed, or registered again
                is_stopping = not has_outage and message != DOWN_MESSAGE
                down = with_status(
                    node,
                    tx,
                    "down",
                    message,
                    has_left=has_left,
                    has_outage=has_outage,
                    may_serve=not is_stopping and self.hosts.may_serve(node_id),
                )
                tx.update(down)
                if has_left:  # the node disconnects its plain containers
                    for attachment in tx.state.attachments.find("node", node_id):
                        tx.delete(attachment)
                marked.append(node_id)
            return marked

        for node_id in await update_with_retries(self._store, work):
            log.info("node marked down", node=node_id, reason=message)

    async def follow(self, feed: Subscription) -> None:
        """Wake the streams that a committed change concerns."""
        async for committed in feed:
            self._apply(committed)

    async def update_peers(self) -> None:
        """Let nodes check their views after a change of peers: the more nodes, the slower."""
        while True:
            await self._peers_changed.wait()
            self._peers_changed.clear()
            connected = filter(self.has_session, sorted(self._with_old_peers))
            sessions = [self._sessions[node_id] for node_id in connected]
            self._with_old_peers.clear()
            for first in range(0, len(sessions), _PEERS_AT_ONCE):
                batch = sessions[first : first + _PEERS_AT_ONCE]
                for session in batch:
                    session.tasks_changed.set()
                await asyncio.sleep(len(batch) / _PEERS_A_SECOND)
            await asyncio.sleep(len(self._sessions) * _PEERS_PAUSE_A_NODE_S)

    def update_drained(self) -> None:
        """Notify nodes of tasks that get no new connections any more."""
        for task in self._draining.take_drained(self._has_applied):
            if task.node_id in self._sessions:
                self._sessions[task.node_id].drained |= {task.id}
                self._sessions[task.node_id].tasks_changed.set()

    def _has_applied(self, node_id: NodeId, revision: int, networks: Iterable[NetworkId]) -> bool:
        if (session := self._sessions.get(node_id)) is not None:
            return session.has_applied(revision, networks)
        # A node that has not registered yet may still send connections.
        node = self._store.view().node(node_id)
        return node is None or node.status.state == "down"

    def _apply(self, committed: Committed) -> None:
        before = self.views.state
        state = committed.state
        affected = self.views.apply(committed.changes, committed.state)
        to_wake = self._sessions if affected.is_all else filter(self.has_session, affected.nodes)
        for node_id in to_wake:
            self._sessions[node_id].tasks_changed.set()
        if affected.later:
            self._with_old_peers |= affected.later
            self._peers_changed.set()
        self._draining.apply(committed.changes, committed.state)
        for adopted in filter(None, map(state.service_by_name, changed_owners(before, state))):
            self._note_tasks(state.tasks_of_service(adopted.id), state)
        for change in committed.changes:
            match change.item:
                case Task() as task:
                    self._note_tasks((before.task(task.id) or task, task), state)
                case Service() as service:
                    # A stream may have read any of the states since `before`.
                    former = before.service(service.id) or service
                    has_domains = routes_of(former.spec.labels) or routes_of(service.spec.labels)
                    if former.registry_auth or service.registry_auth or has_domains:
                        self._note_tasks(state.tasks_of_service(service.id), state)
                case Stack() as stack:
                    self._note_ports(before.stack_by_name(stack.name) or stack, stack, state)
                case Node() as node:
                    self._apply_node(change, node)
                case Cluster():
                    self._adopt_period()
                    self._wake_all()
                case _:
                    pass

    def _note_ports(self, former: Stack, stack: Stack, state: ClusterState) -> None:
        """Send a stack's tasks their checks again if other ports are awaited now."""
        if (former.answered, former.backends) != (stack.answered, stack.backends):
            for service in state.services.each("stack", stack.name):
                self._note_tasks(state.tasks_of_service(service.id), state)

    def _note_tasks(self, tasks: Iterable[Task], state: ClusterState) -> None:
        for task in tasks:
            if (session := self._sessions.get(task.node_id)) is not None:
                for stream in session.streams:
                    stream.note_change(task.id, state)
                session.tasks_changed.set()

    def _apply_node(self, change: Change, node: Node) -> None:
        if isinstance(change, Deleted):
            self._heartbeats.end(node.id)
            self.restarts.forget(node.id)
            self.hosts.forget(node.id)
            self._end_session(node.id, not_a_member(node.id))
        else:
            self._expect_if_new(node)
        self.update_drained()  # nodes that are down or gone do not matter
        if node.manager_status is not None:
            self._managers.add(node.id)
            self._wake_all()
        elif node.id in self._managers:  # demoted
            self._managers.remove(node.id)
            self._wake_all()
        elif node.id in self._sessions:
            self._sessions[node.id].node_changed.set()

    def _expect_if_new(self, node: Node) -> None:
        """Give a node that has just joined time to register."""
        current = self._store.view().node(node.id)
        if (
            current is not None
            and current.status.state == "unknown"
            and node.id not in self._heartbeats
        ):
            self._expect_return(node.id)

    def _expect_return(self, node_id: NodeId, extra_s: float = 0.0) -> None:
        now_s = self._clock.monotonic_s()
        self._heartbeats.expect_return(node_id, now_s, self._beat_period_s(), extra_s)

    def _grant_restart(self, node: Node) -> None:
        """Extend a node's deadline to the grace period of a restart, and probe its host."""
        period_s = max(self._beat_period_s(), restarts.GRACE_S / RETURN_FACTOR)
        self._heartbeats.expect_return(node.id, self._clock.monotonic_s(), period_s)
        self.restarts.watch(node)

    def _adopt_period(self) -> None:
        """Extend the deadlines when the period becomes longer, as nodes follow it at once."""
        period_s = self._period_s()
        if period_s > self._known_period_s:
            self._heartbeats.extend((period_s - self._known_period_s) * GRACE_FACTOR)
        self._known_period_s = period_s

    def _wake_all(self) -> None:
        for session in self._sessions.values():
            session.node_changed.set()

    def _end_session(self, node_id: NodeId, reason: ClusterError) -> None:
        session = self._sessions.pop(node_id, None)
        if session is not None:
            del self.by_key[session.heartbeat_key]
            session.end(reason)

    def _beat_period_s(self) -> float:
        return beat_period_s(self._period_s(), len(self._store.view().nodes))

    def _period_s(self) -> float:
        cluster = self._store.view().cluster
        period_ns = DEFAULT_HEARTBEAT_PERIOD_NS if cluster is None else cluster.heartbeat_period_ns
        return period_ns / SECOND_NS
