"""Keeps a session open with the leader, and opens a new one whenever it ends.

This module chooses the manager and the moment of each attempt, and registers the node with the
description from `engine_watch`. `session_traffic` has the loops of an open session. The `worker`
does not depend on a session: without one, tasks keep running as they were last assigned.

A cluster is crowded if it has many nodes. Its nodes do not all return to a new leader at once: each
waits a random time, its turn. A generation is a period in the cluster's history, and a new one
begins with a restore or a forced new start.

This module matches text of OpenSSL.
"""

import asyncio
import random
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Final, NamedTuple, NoReturn

from cluster.agent.engine_watch import Connect, DescribedNode, EngineOutage, EngineWatch
from cluster.agent.session_times import USUAL_TIMES, SessionTimes
from cluster.agent.session_traffic import SessionEnded, SessionTraffic
from cluster.agent.worker import Worker
from cluster.errors import ClusterError, NotLeader, Removed, Unavailable
from cluster.model.nodes.node import NodeDescription
from cluster.model.units import SECOND_NS
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.error_status import LeaderRedirect, NotConnected
from cluster.rpc.messages import (
    GoodbyeRequest,
    RestartRequest,
    SessionMessage,
    SessionRequest,
)
from cluster.rpc.methods import Method
from cluster.runtime.clock import Clock
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, errors_in, wait_at_most

SPREAD_PERIODS = 1.5  # over which the nodes of a large cluster spread their first attempts
TURNED_AWAY_PERIODS = 4.0  # the longest pause after a manager had no room; it waits for six
URGENT_METHODS = (methods.RENEW_LEASE, methods.ATTACH)  # containers depend on them
MAX_REASONS = 100  # the failures that are counted for the log; with more, the counts start again
CLOCK_SIGNS = ("certificate is not yet valid", "certificate has expired")  # of OpenSSL

_SHORTEST_PAUSE_SHARE: Final = 0.5
"""A pause lasts a random time from this share of its length to all of it, so nodes drift apart."""

_SHORTEST_TURN_SHARE: Final = 0.25
"""A node that a busy manager has failed waits at least this share of `Session.spread_s`."""

_STALL_NEWS_S: Final = 60.0
"""A stall that ended longer ago is not why the node registers again."""

_MAX_DOUBLINGS: Final = 16
"""Pauses and timeouts reach their limits long before this; it only keeps the numbers small."""


class _OpenSession(NamedTuple):
    """The connection to the leader, and the ID that the leader gave the session."""

    link: NodeChannel
    id: str


class Session:
    """The node's session with the managers; `run` opens it."""

    def __init__(  # noqa: PLR0913 - all but five are passed by name
        self,
        worker: Worker,
        connect: Connect,
        node: DescribedNode,
        clock: Clock,
        rng: random.Random,
        *,
        seeds: Sequence[str],
        addr: str,
        manager_addr: str,
        on_message: Callable[[SessionMessage], None],
        generation: int = 0,
        beat_without_rpc: Callable[[str], int | None] = lambda _: None,
        times: SessionTimes = USUAL_TIMES,
    ) -> None:
        """Start without a session.

        Args:
            worker: receives the assignments and provides the statuses.
            connect: opens connections to managers.
            node: describes this node.
            clock: measures pauses, and dates the reports.
            rng: varies the pauses, so that many nodes do not connect at once.
            seeds: the managers (host:port) to try until others are known.
            addr: this node's IP address for the traffic of networks.
            manager_addr: host:port of this node while it is a manager.
            on_message: gets every message about the node and the managers.
            generation: the newest generation of the cluster that this node knows.
            beat_without_rpc: sends a heartbeat for a session ID to the manager in this process.
                It returns the nanoseconds until the next, None if the session is with another one.
            times: the timeouts and pauses.
        """
        self._worker = worker
        self._connect = connect
        self._node = node
        self._clock = clock
        self._rng = rng
        self._seeds = seeds
        self._addr = addr
        self._manager_addr = manager_addr
        self._on_message = on_message
        self._times = times
        self._traffic = SessionTraffic(worker, clock, times, beat_without_rpc)
        self._engine = EngineWatch(node, connect, clock, times)
        self.generation = generation
        self.note = ""  # shown to users with the node; `wait_unreachable` returns if it changes
        self.is_bound: Callable[[], bool] = lambda: False  # a manager must keep its generation
        self.longest_stall_s: Callable[[float], float] = lambda _: 0.0  # within the last seconds
        self._opened_at_s: float | None = None  # when the last session began
        self._leader = ""  # the manager that has last led, or was last named as the leader
        self._unreached = ""  # that leader, if no connection to it could be opened since
        self._next_addr = ""
        self._addr_now = ""
        self._reported_leader = ""  # the address to which a manager redirected last
        self._timeouts: dict[str, int] = {}  # of first responses, by address, since a session
        self._opened: _OpenSession | None = None
        self._is_leaving = False
        self._has_new_certificate = False  # since the session's connection was opened
        self._leaving = asyncio.Lock()  # held while this node says goodbye
        self._last_attempt_opened = True  # whether it opened a session; True before the first
        self._is_crowded = False  # the leader has reported that the cluster has many nodes
        self.spread_s = 0.0  # the time over which many nodes spread their return to a new leader
        self._last_leader = ""  # its address, until it is known to be lost
        self._turn_s = 0.0  # how long to wait once a manager can be reached again
        self._is_urgent = asyncio.Event()  # ends that wait
        self._failures: dict[tuple[str, str], int] = {}  # by address and reason, since a session
        self._error: ClusterError | None = None  # why there is no session
        self._closed_since_s = self._clock.monotonic_s()  # since when

    @property
    def is_open(self) -> bool:
        """Whether a session is open, so that the node counts as ready."""
        return self._opened is not None

    @property
    def problem(self) -> str:
        """Why there has been no session for a while, as a predicate of the node; "" otherwise."""
        closed_s = self._clock.monotonic_s() - self._closed_since_s
        if self.is_open or self._error is None or closed_s < self._times.shown_after_s:
            return ""
        text = f"has had no connection to the managers for {closed_s:.0f} s"
        reason = str(self._error)
        hint = "check this host's clock: " if any(sign in reason for sign in CLOCK_SIGNS) else ""
        return f"{text}: {hint}{reason}"

    @property
    def leader_addr(self) -> str:
        """The manager with which a session is open (host:port), "" for none."""
        return self._addr_now if self.is_open else ""

    @property
    def session_id(self) -> str:
        """The ID of the open session, "" for none."""
        return "" if self._opened is None else self._opened.id

    async def run(self) -> None:
        """Keep a session open until cancelled, or until `goodbye`."""
        failures = 0  # since the last stable session
        redirects = 0  # in a row
        while not self._is_leaving:
            addr = self._next_addr or next(iter(self._known_addrs()), "")
            self._addr_now = addr
            began_s = self._clock.monotonic_s()
            error = await self._run_session(addr)
            if (
                self._last_attempt_opened
                and self._clock.monotonic_s() - began_s >= self._times.stable_after_s
            ):
                failures = 0
            failures += 1
            self._log_failure(addr, error)
            await self._choose_turn(addr, error)
            if not isinstance(error, LeaderRedirect) or self._error is None:
                self._error = error
            if isinstance(error, EngineOutage):
                error = await self._engine.report_outage(
                    addr, error, has_ended_session=self._last_attempt_opened
                )
            elif isinstance(error, Removed):
                self._worker.stop_all()
            elif isinstance(error, NotConnected) and addr == self._leader:
                self._unreached = addr
            redirects = redirects + 1 if isinstance(error, LeaderRedirect) else 0
            self._choose_next_addr(addr, error)
            if not _is_followed_at_once(error, failures, redirects):
                await asyncio.sleep(self._pause_s(error, failures))

    def _choose_next_addr(self, addr: str, error: ClusterError) -> None:
        """Choose the manager for the next attempt, after the one at `addr` ended with `error`."""
        if isinstance(error, LeaderRedirect) and error.leader_addr:
            self._next_addr = error.leader_addr
            self._reported_leader = self._leader = error.leader_addr
        elif isinstance(error, TurnedAway) and addr == self._reported_leader:
            self._reported_leader = ""  # it is tried once more, before another manager is asked
        elif not isinstance(error, DescriptionChanged):
            self._next_addr = self._manager_after(addr)

    async def _choose_turn(self, addr: str, error: ClusterError) -> None:
        """Set `_turn_s`, a random wait before the next registration, in a crowded cluster.

        That spreads the return of the nodes to a new leader, and their retries at a busy one.
        """
        if not self.spread_s or isinstance(error, EngineOutage | DescriptionChanged):
            return
        if self._last_attempt_opened:
            self._last_leader = addr
        is_redirected = isinstance(error, LeaderRedirect) and error.leader_addr
        if addr == self._last_leader and await self._is_leader_lost(addr, error):
            self._last_leader = ""
            self._turn_s = self.spread_s * self._rng.random()
        elif not (self._last_attempt_opened or is_redirected or isinstance(error, NotConnected)):
            self._turn_s = self.spread_s * self._rng.uniform(_SHORTEST_TURN_SHARE, 1.0)

    async def _is_leader_lost(self, addr: str, error: ClusterError) -> bool:
        """Whether the manager at `addr` is no longer leader, or cannot be reached.

        Only then may a node wait for its turn: a leader that stays marks it down sooner.
        """
        if isinstance(error, NotLeader):
            return True
        try:
            async with self._connect(addr) as link:
                await link.reach()
        except Unavailable:
            return True
        return False

    def _pause_s(self, error: ClusterError, failures: int) -> float:
        """Return the pause before the next attempt; the more nodes, the further they spread out."""
        if isinstance(error, TurnedAway):
            longest_s = TURNED_AWAY_PERIODS * self._traffic.period_s
            return longest_s * self._rng.uniform(_SHORTEST_PAUSE_SHARE, 1.0)
        if (
            self._is_crowded
            and self._last_attempt_opened
            and not isinstance(error, DescriptionChanged)
        ):
            return SPREAD_PERIODS * self._traffic.period_s * self._rng.random()
        limit_s = self._times.pause_limit_s(error, self._traffic.response_timeout_s())
        grown_s = _doubled(self._times.min_pause_s, times=failures - 1)
        if self._is_crowded:
            grown_s *= max(1.0, self._traffic.period_s)
        return min(limit_s, grown_s) * self._rng.uniform(_SHORTEST_PAUSE_SHARE, 1.0)

    async def call[Request, Response](
        self, method: Method[Request, Response], request: Request, *, timeout_s: float
    ) -> Response:
        """Call a method of the manager with which a session is open.

        Raises:
            Unavailable: none is open.
            ClusterError: the manager's error.
        """
        if self._opened is None:
            if method in URGENT_METHODS:
                self._is_urgent.set()
            raise Unavailable("no session with a manager is open; try again")
        return await self._opened.link.call(method, request, timeout_s=timeout_s)

    @property
    def has_outage(self) -> bool:
        """Whether this node has no session because its engine does not respond."""
        return self._opened is None and self._engine.has_outage

    async def call_leader[Request, Response](
        self, method: Method[Request, Response], request: Request, *, timeout_s: float
    ) -> Response:
        """Call a method without a session, at one manager after the other until it is the leader.

        Raises:
            ClusterError: the leader's error, or that of the last manager.
        """
        failure = Unavailable("no address of a manager is known")
        for addr in sorted(self._known_addrs(), key=lambda addr: addr != self._leader):
            try:
                async with self._connect(addr) as link:
                    response = await link.call(method, request, timeout_s=timeout_s)
            except Unavailable as error:
                failure = error
            else:
                self._leader = addr
                return response
        raise failure

    async def goodbye(self, *, is_leaving: bool = False, timeout_s: float | None = None) -> None:
        """Inform the manager that this node stops, so that its tasks are replaced at once.

        No session is opened after that: the manager would count the node as ready again.

        Args:
            is_leaving: whether the node leaves the cluster.
            timeout_s: how long to wait for the manager, if not the usual time.

        Raises:
            Unavailable: no session is open, or the manager did not accept the goodbye.
        """
        self._is_leaving = True
        if self._opened is None:
            raise Unavailable("no session with a manager is open")
        link, session_id = self._opened
        request = GoodbyeRequest(session_id=session_id, is_leaving=is_leaving)
        timeout_s = timeout_s or self._times.goodbye_timeout_s
        try:
            async with self._leaving:
                await link.call(methods.GOODBYE, request, timeout_s=timeout_s)
        except ClusterError as error:
            raise Unavailable(f"the manager did not accept the goodbye: {error}") from error

    async def announce_restart(self) -> None:
        """Ask the manager to wait for the next stackd of this node, before this one ends.

        No session is opened after that. If it fails, the usual time for heartbeats applies.
        """
        self._is_leaving = True
        if self._opened is None:
            return
        link, session_id = self._opened
        timeout_s = self._times.goodbye_timeout_s
        try:
            async with self._leaving:
                request = RestartRequest(session_id=session_id)
                await link.call(methods.ANNOUNCE_RESTART, request, timeout_s=timeout_s)
        except ClusterError as error:
            log.warning("cannot inform the managers that stackd stops", error=str(error))

    def _log_failure(self, addr: str, error: ClusterError) -> None:
        """Log why there is no session: a new reason at once, the same one occasionally."""
        if self._last_attempt_opened:
            self._failures.clear()
            log.warning("session ended", manager=addr, error=str(error))
            return
        if len(self._failures) > MAX_REASONS:
            self._failures.clear()
        count = self._failures.get((addr, str(error)), 0)
        self._failures[addr, str(error)] = count + 1
        if count % self._times.logged_failures == 0:
            log.warning("no session", manager=addr, error=str(error), before=count)

    def _known_addrs(self) -> list[str]:
        learned = (manager.addr for manager in self._worker.managers)
        return list(dict.fromkeys((*learned, *self._seeds)))

    def _manager_after(self, addr: str) -> str:
        """Return the known manager that follows `addr` in a circle, "" if none is known."""
        known = self._known_addrs()
        if not known:
            return ""
        return known[(known.index(addr) + 1) % len(known)] if addr in known else known[0]

    def _first_response_timeout_s(self, addr: str) -> float:
        """Return the timeout for a manager's first response.

        It doubles with each timeout of a manager that has no alternative, because it leads or is
        the only one: it is busy, and a new attempt would only cost it more time. Otherwise the
        next manager is tried instead.
        """
        timeouts = 0
        if len(self._worker.managers or self._seeds) == 1:  # perhaps known by several addresses
            timeouts = sum(self._timeouts.values())
        elif addr == self._reported_leader:
            timeouts = self._timeouts.get(addr, 0)
        grown_s = _doubled(self._times.first_response_s, times=timeouts)
        return max(
            min(self._times.max_first_response_s, grown_s), self._traffic.response_timeout_s()
        )

    async def _run_session(self, addr: str) -> ClusterError:
        """Run one session until it ends, and return the reason."""
        had_opened = self._last_attempt_opened
        self._last_attempt_opened = False
        if not addr:
            return Unavailable("no address of a manager is known")
        causes: list[ClusterError] = []
        try:
            description = await self._engine.describe()
            self._has_new_certificate = False
            async with self._connect(addr) as link:
                if not had_opened or self._is_crowded:  # is the manager busy or unreachable?
                    await link.reach()
                if self._turn_s:
                    await wait_at_most(self._turn_s, self._is_urgent.wait())
                    self._turn_s = 0.0
                try:
                    await self._open(link, description)
                finally:
                    async with self._leaving:
                        pass  # the manager ends the session before it responds to the goodbye
        except* ClusterError as group:
            causes.extend(errors_in(group))
        finally:
            if self._opened is not None:
                self._opened = None
                self._error = None
                self._closed_since_s = self._clock.monotonic_s()
        return causes[0]

    async def _open(self, link: NodeChannel, description: NodeDescription) -> None:
        """Register with a manager, and run the session until an error ends it."""
        note = self.note
        request = SessionRequest(
            description=description,
            addr=self._addr,
            manager_addr=self._manager_addr,
            note=note,
            running=await self._worker.running_tasks(self._times.engine_timeout_s),
            had_session=self._opened_at_s is not None,
            stall_ns=round(self._recent_stall_s() * SECOND_NS),
            unreached_leader=self._unreached,
        )
        messages = link.stream(methods.SESSION, request)
        timeout_s = self._first_response_timeout_s(self._addr_now)
        try:
            async with asyncio.timeout(timeout_s):
                first = await anext(messages)
        except TimeoutError as error:
            self._timeouts[self._addr_now] = self._timeouts.get(self._addr_now, 0) + 1
            raise Unavailable(f"no response within {timeout_s:.1f} s") from error
        except NotConnected as error:
            if self._is_crowded:
                raise TurnedAway(str(error)) from error
            raise
        except StopAsyncIteration as error:
            raise SessionEnded from error
        self._handle_message(first)
        self._opened = _OpenSession(link, first.session_id)
        self._last_attempt_opened = True
        self._opened_at_s = self._clock.monotonic_s()
        self._leader = self._addr_now
        self._unreached = ""
        self._engine.forget_report()
        self._timeouts.clear()
        self._is_urgent.clear()
        log.info("session opened", session=first.session_id)
        # Large messages have a connection of their own, so that they do not delay calls.
        # It opens with its first use.
        async with self._connect(self._addr_now) as bulk_link, TaskGroup() as group:
            stream_link = link if first.is_crowded else bulk_link
            group.create_task(self._follow(messages))
            group.create_task(self._traffic.send_heartbeats(link, first))
            group.create_task(self._traffic.follow_assignments(stream_link, first.session_id))
            group.create_task(self._traffic.send_logs(stream_link, bulk_link))
            group.create_task(self._traffic.report_statuses(link, first.session_id))
            group.create_task(self._watch_description(description, note))
            group.create_task(self._traffic.acknowledge_views(link, first.session_id))

    def _recent_stall_s(self) -> float:
        """Return for how long this process has stood still lately, since its last session began."""
        if self._opened_at_s is None:
            return 0.0
        within_s = min(_STALL_NEWS_S, self._clock.monotonic_s() - self._opened_at_s)
        return self.longest_stall_s(within_s)

    def use_new_certificate(self) -> None:
        """Register again once `wait_unreachable` returns.

        A connection keeps the certificate with which it was opened, and managers refuse its calls
        after that one has expired.
        """
        self._has_new_certificate = True

    def require_generation(self, generation: int) -> None:
        """Reject managers that are of an older generation from now on."""
        self.generation = max(self.generation, generation)

    def _check_generation(self, message: SessionMessage) -> None:
        """Adopt a newer generation, and reject managers of an older one, as after a restore."""
        if message.generation < self.generation:
            raise Unavailable(
                "this manager belongs to an older generation of the cluster: have that node leave"
                " and join again"
            )
        if message.generation > self.generation and self.is_bound():
            raise Unavailable(
                "this manager has begun the cluster anew, while this node still manages the former"
                " one: see 'stack cluster doctor' here"
            )
        self.generation = message.generation

    def _handle_message(self, message: SessionMessage) -> None:
        self._check_generation(message)
        self._is_crowded = message.is_crowded
        self.spread_s = message.spread_s
        self._worker.update_managers(message.managers)
        self._on_message(message)

    async def _follow(self, messages: AsyncIterator[SessionMessage]) -> NoReturn:
        async for message in messages:
            self._handle_message(message)
        raise SessionEnded

    async def _watch_description(self, reported: NodeDescription, note: str) -> NoReturn:
        while True:
            await wait_at_most(self._times.describe_every_s, self._node.wait_unreachable())
            description = await self._engine.describe_with_retries()
            if description != reported or self.note != note:
                raise DescriptionChanged("the node's description changed")
            if self._has_new_certificate:
                raise DescriptionChanged("the node's certificate was renewed")
            await asyncio.sleep(self._times.engine_retry_s)


def _is_followed_at_once(error: ClusterError, failures: int, redirects: int) -> bool:
    """Whether the next attempt needs no pause, because a manager has named the leader.

    Only the first redirect in a row qualifies, or the one that ends a stable session: during an
    election, managers may redirect in circles.
    """
    names_leader = isinstance(error, LeaderRedirect) and bool(error.leader_addr)
    return names_leader and (failures == 1 or redirects == 1)


def _doubled(seconds: float, *, times: int) -> float:
    return seconds * float(1 << min(times, _MAX_DOUBLINGS))


class DescriptionChanged(Unavailable):
    """The session must be opened again with the new description of the node."""


class TurnedAway(Unavailable):
    """The manager of a large cluster can be reached, but has closed the new connection."""
