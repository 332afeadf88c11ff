"""Runs a manager: its replica of the state, the RPC server, and the duties of the leader.

`ManagerRole` implements the API's port `LocalManager`.
"""

import asyncio
import itertools
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Sequence
from contextlib import aclosing
from functools import partial
from typing import Any, Final

import msgspec

from cluster.api.forwarding import ForwardedRequests
from cluster.api.local_node import (
    LAST_MANAGER_LEAVES,
    MANAGER_LEAVES,
    TOO_FEW_LEFT,
    CertificateExpired,
    LeaderRequired,
)
from cluster.ca.credentials import NodeCredentials
from cluster.ca.identity import NodeIdentity
from cluster.ca.issuer import CertificateIssuer
from cluster.ca.root_rotation import accepted_roots, root_ahead_of
from cluster.control.change_counts import ChangeCounts
from cluster.control.controller import Controller
from cluster.daemon.membership.addresses import listening_place
from cluster.daemon.membership.autolock import Autolock
from cluster.daemon.membership.state_dir import Membership
from cluster.daemon.roles.cut_off_nodes import CutOffNodes
from cluster.daemon.roles.leader_duties import Duty, all_reconcilers, run_duties
from cluster.daemon.roles.leaderless_diagnosis import check_majority_lost
from cluster.daemon.roles.leave import (
    LEADER_TIMEOUT_S,
    NO_LEADER,
    NOT_REACHED,
    RETRY_S,
    LeaveHandler,
)
from cluster.daemon.roles.remote_containers import RemoteContainers
from cluster.daemon.roles.rivals import Rivals
from cluster.daemon.roles.worker_role import RoleContext
from cluster.daemon.roles.wrong_clocks import hand_over_if_wrong, with_clocks
from cluster.dispatcher.attachments import Attachments
from cluster.dispatcher.dispatcher import Dispatcher
from cluster.dispatcher.host_check import host_responds
from cluster.dispatcher.log_broker import LogBroker
from cluster.dispatcher.node_firewalls import NodeFirewalls
from cluster.dispatcher.node_paths import NodePaths
from cluster.dispatcher.volume_reports import ReportedVolumes
from cluster.errors import (
    CutOff,
    FailedPrecondition,
    NoLeader,
    NotLeader,
    PermissionDenied,
    Unavailable,
)
from cluster.features.interface import ManagerContext
from cluster.locality.takeover import takeover_steps
from cluster.model.cluster import Cluster
from cluster.model.ids import NodeId
from cluster.model.images.pushed_image import PushedImage
from cluster.model.messages.closed_ports import PortsOrder, PortsReport
from cluster.model.messages.diagnosis import Finding
from cluster.model.nodes.certificate_expiry import RENEW, expiry_error, own_expiry, recorded_expiry
from cluster.model.nodes.generation import FIRST_RAFT_ID
from cluster.model.nodes.manager_lag import ManagerLag
from cluster.model.nodes.node import Node
from cluster.model.units import Timestamp
from cluster.raft.quorum import majority
from cluster.replication.bootstrap import open_store
from cluster.replication.peers import RaftPeers
from cluster.replication.replicated_store import ReplicatedStore
from cluster.replication.role_changes import quorum_refusal
from cluster.replication.role_manager import RoleManager, group_of
from cluster.rpc import methods, settings
from cluster.rpc.authorization import check_membership, is_manager
from cluster.rpc.channel import NodeChannel
from cluster.rpc.cluster_clock import ClusterClock
from cluster.rpc.error_status import NotConnected
from cluster.rpc.heartbeat_connection import HeartbeatServer
from cluster.rpc.join_server import JoinServer
from cluster.rpc.messages import Empty, ForwardPart, ForwardRequest
from cluster.rpc.methods import Method
from cluster.rpc.multiplexer import ConnectionHandler, open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.runtime.task_group import TaskGroup, run_beside
from cluster.store.change import Deleted
from cluster.store.state import ClusterState

ASK_TIMEOUT_S: Final = 2.0
CATCH_UP_S: Final = 2.0
"""How long a read waits for this manager to catch up, before it is forwarded to the leader."""

HANDED_OVER_S: Final = 0.1


class ManagerRole:
    """The manager's part of a node; `run` it, then use `store`.

    Methods without a docstring are described in `LocalManager`.
    """

    def __init__(
        self,
        context: RoleContext,
        membership: Membership,
        credentials: NodeCredentials,
        *,
        save_credentials: Callable[[], Awaitable[None]],
        on_superseded: Callable[[], None],
    ) -> None:
        """Open the state on disk.

        `save_credentials` saves the private key again, wrapped as the lock says. `on_superseded` is
        called when the cluster was re-created without this manager, which began a newer generation.

        Raises:
            FatalStorageError: the state is damaged, or another process has locked it.
        """
        self._new_id = new_id = context.new_id
        state_dir = context.state_dir
        self._credentials = credentials
        self._host_clock = context.clock
        self.clock = clock = ClusterClock(context.clock, credentials.identity)
        self._own_addr = membership.manager_addr
        raft_id = membership.raft_id or FIRST_RAFT_ID
        self.rivals = Rivals(membership.node_id, lambda: self.store.view(), clock)  # noqa: PLW0108 - made below
        connect = partial(self.connect, options=settings.RAFT_OPTIONS)
        self._peers = RaftPeers(
            raft_id, self._own_addr, self, connect, on_superseded, self.rivals.contested_by
        )
        self.store: ReplicatedStore = open_store(
            state_dir.raft, clock, raft_id=raft_id, peers=self._peers, lock=context.lock
        )
        self.store.on_leader = self._on_news = context.on_news
        self.raft = self.store.driver
        self.autolock = Autolock(context.lock, self.raft, save_credentials)
        self._peers.attach(self.raft)
        self._listen = listening_place(membership)
        self.issuer = CertificateIssuer(self.store, clock=clock, new_id=new_id)
        self._join_server = JoinServer(
            credentials, self.issuer, clock=clock, leader_addr=self.leader_addr
        )
        self.server = RpcServer(
            credentials,
            clock=clock,
            leader_addr=self.leader_addr,
            check_member=self._check_member,
            on_clock=self._hear_clock,
            judge_former=self.rivals.judge,
        )
        self._peers.serve_on(self.server)
        self._cut_off = CutOffNodes(
            self.store.view, self.raft.transfer_leadership, self._channel_to_leader, clock
        )
        self.server.handle(methods.TAKE_OVER, self._cut_off.hand_over)
        self.dispatcher = Dispatcher(
            self.store,
            clock=clock,
            rng=context.rng,
            new_id=new_id,
            lagging=self.raft.tracker.lagging,
            is_shut_out=clock.shuts_out,
            responds=host_responds,
            on_unreached=self._cut_off.note,
        )
        self.dispatcher.serve_on(self.server)
        self._heartbeat_server = HeartbeatServer(credentials, self._beat_with_key)
        self.find_paths = NodePaths(self.dispatcher, new_id).find_paths
        Attachments(self.store, new_id).serve_on(self.server)
        self.logs = LogBroker(self.store, clock=clock, new_id=new_id)
        self.logs.serve_on(self.server)
        self.containers = RemoteContainers(
            self.store,
            self.dispatcher,
            new_id,
            own_addr=self._own_addr,
            channel_to_leader=self._channel_to_leader,
        )
        self.containers.serve_on(self.server)
        reports = ReportedVolumes(self.store)
        self.server.handle(methods.REPORT_VOLUMES, reports.report)
        features = context.load_features()
        self.features = ManagerContext(
            features=features,
            clock=clock,
            directories=state_dir,
            connect=self.connect,
            store=self.store,
            server=self.server,
            dispatcher=self.dispatcher,
            requests=self.containers.requests,
            volume_reports=reports,
            new_id=new_id,
            other_managers=self._other_managers,
            leading_manager=lambda: self.address_of(self.store.leader),
            engine_socket=context.config.engine_socket,
        )
        for feature in features:
            feature.on_manager(self.features)
        self.store.admission = tuple(feature.admission for feature in features)
        self.server.handle(
            methods.RENEW_CERTIFICATE,
            lambda caller, request: self.issuer.renew(caller, request.csr_pem),
        )
        self.server.handle(methods.LEAVE, LeaveHandler(self.store, self.check_demotion).release)
        ForwardedRequests(context.config.socket, lambda: self.store.is_leader).serve_on(self.server)
        roles = RoleManager(self.store, self.raft)
        hand_over = partial(hand_over_if_wrong, clock, self.store, self.raft, itertools.count())
        self._duties: Callable[[], Sequence[Duty]] = lambda: (
            Controller(self.store, all_reconcilers(features), clock, new_id).run,
            self.dispatcher.run,
            self.logs.run,
            *self.features.duties,
            hand_over,
            roles.run,
        )
        self.counts = ChangeCounts()
        self.listening = asyncio.Event()
        self.is_informed = False  # whether the state was current once since the start
        self._leader_channel: NodeChannel | None = None
        self._is_channel_stale = False
        self._lagging: tuple[ManagerLag, ...] = ()  # as last reported by the leader

    # -- AddressBook -------------------------------------------------------------------------

    def address_of(self, raft_id: int) -> str:
        """Return a member's host:port, "" if unknown."""
        node = self.store.view().manager(raft_id)
        return node.manager_status.addr if node and node.manager_status else ""

    def owner_of(self, raft_id: int) -> NodeId | None:
        """Return the node that a raft ID was given to, None if unknown."""
        node = self.store.view().manager(raft_id)
        return node.id if node else None

    def _other_managers(self) -> list[str]:
        found = (node.manager_status for node in self.store.view().nodes.find("manager", ""))
        return [one.addr for one in found if one is not None and one.addr != self._own_addr]

    def connect(
        self, addr: str, options: settings.Options = settings.MANAGER_OPTIONS
    ) -> NodeChannel:
        """Make a connection to another manager as this node."""
        return NodeChannel(addr, self._credentials, options=options, clock=self._host_clock)

    # -- leader ------------------------------------------------------------------------------

    def leader_id(self) -> NodeId | None:
        """Return the leading node as far as known."""
        return self.owner_of(self.store.leader)

    def leader_addr(self) -> str:
        """Return the leader's host:port, "" if unknown."""
        leader = self.store.leader
        return self._peers.address_of(leader) if leader else ""

    def last_known_state(self) -> ClusterState:
        return self.store.view()

    @property
    def expiry(self) -> str:
        """The words of `own_expiry` if the certificate keeps this manager from the others."""
        if self.is_alone:  # it elects itself, and renews its certificate
            return ""
        return own_expiry(self.clock.own.not_after, self._host_clock.now())

    def is_voter(self, raft_id: int) -> bool:
        return raft_id in self.raft.conf.voters

    def lag_of(self, node: Node) -> ManagerLag | None:
        if node.manager_status is None:
            return None
        raft_id = node.manager_status.raft_id
        lagging = self.raft.tracker.lagging() if self.store.is_leader else self._lagging
        return next((lag for lag in lagging if lag.raft_id == raft_id), None)

    def pushed_images(self, name: str) -> tuple[PushedImage, ...]:
        return self.features.pushed_images.value(name)

    def image_records(self) -> Iterable[PushedImage]:
        return self.features.image_records.value()

    def with_own_findings(self, found: Sequence[Finding]) -> tuple[Finding, ...]:
        """Add what only this manager knows: rival managers and wrong clocks."""
        return (*self.rivals.findings(), *with_clocks(found, self.clock, self.store.view()))

    async def wait_leader(self) -> bool:
        try:
            async with asyncio.timeout(LEADER_TIMEOUT_S):
                while True:
                    if self.store.is_leader:
                        return True
                    if self.leader_addr() and self.store.leader != self.raft.raft_id:
                        return False
                    await asyncio.sleep(RETRY_S)
        except TimeoutError as error:
            raise self.no_leader() from error

    def no_leader(self) -> NotLeader:
        """Return the error for requests while there is no leader; it names missing managers."""
        if expiry := self.expiry:
            return CertificateExpired(expiry_error(expiry))
        unreachable = self._peers.unreachable()
        missing = {
            f"{node.shown_name} ({node.manager_status.addr})": node
            for node in self.store.view().nodes
            if node.manager_status is not None and node.manager_status.raft_id in unreachable
        }
        names = sorted(missing)
        now = self._host_clock.now()
        if expired := [name for name in names if recorded_expiry(missing[name], now)]:
            return CertificateExpired(
                f"The last known certificate of {', '.join(expired)} has expired: switch the"
                f" managers on, and {RENEW}. {NO_LEADER}"
            )
        error = NoLeader(
            NO_LEADER + (NOT_REACHED.format(managers=", ".join(names)) if names else "")
        )
        state = self.store.view()
        own = state.node(self.clock.own.node_id)
        voters = self.raft.conf.voters
        if own is not None and missing and len({*voters} - unreachable) < majority(len(voters)):
            error.way_out = takeover_steps(state, own, list(missing.values()))
        return error

    async def ensure_current(self) -> None:
        """Return once this manager's state holds everything acknowledged before the call.

        The leader confirms that it still leads. Others request its index, and wait until they
        have applied the log up to there (Raft thesis, section 6.4).

        Raises:
            NotLeader: no leader responds.
            LeaderRequired: this manager is too far behind.
        """
        try:
            async with asyncio.timeout(LEADER_TIMEOUT_S):
                while not await self._is_current():  # noqa: ASYNC110 - it asks the leader
                    await asyncio.sleep(RETRY_S)
        except TimeoutError as error:
            raise self.no_leader() from error

    async def _is_current(self) -> bool:
        """Try once to catch up with the leader; return False if no leader has answered."""
        try:
            if self.store.is_leader:
                await self.store.read_barrier()
                return True
            channel = await self._channel_to_leader()
            if channel is None:
                return False
            answer = await channel.call(methods.RAFT_READ_INDEX, Empty(), timeout_s=ASK_TIMEOUT_S)
        except Unavailable, PermissionDenied:  # denied if this node was just demoted
            return False
        self._lagging = answer.lagging
        try:
            async with asyncio.timeout(CATCH_UP_S):
                await self.raft.wait_applied(answer.index)
        except TimeoutError as error:
            raise LeaderRequired("this manager is behind the leader: ask another one") from error
        return True

    async def _channel_to_leader(self) -> NodeChannel | None:
        """Return a connection to the leader, which is kept until another one leads."""
        addr = self.leader_addr()
        if not addr or addr == self._own_addr:
            return None
        channel = self._leader_channel
        old = None
        if channel is None or channel.addr != addr or self._is_channel_stale:
            old = channel
            channel = self.connect(addr)
            self._leader_channel = channel
            self._is_channel_stale = False
        if old is not None:
            await old.close()
        return channel

    async def forward(self, request: ForwardRequest) -> AsyncGenerator[ForwardPart]:
        deadline_s = self.clock.monotonic_s() + LEADER_TIMEOUT_S
        while True:
            channel = await self._channel_to_leader()
            if channel is None:
                raise self.no_leader()
            async with aclosing(channel.stream(methods.FORWARD, request)) as parts:
                try:
                    head = await self._first_part(parts)
                except NotConnected as error:  # a new leader will be known soon
                    if self.clock.monotonic_s() > deadline_s:
                        raise self.no_leader() from error
                    await asyncio.sleep(RETRY_S)
                    continue
                if head is None:
                    return
                yield head
                async for part in parts:
                    yield part
                return

    async def _first_part(self, parts: AsyncGenerator[ForwardPart]) -> ForwardPart | None:
        """Return the first part of the leader's response; fail when another manager leads.

        A leader that hangs is replaced long before its connections time out.
        """
        try:
            async with asyncio.timeout(None) as limit:
                return await run_beside(anext(parts, None), self._expire_on_new_leader(limit))
        except TimeoutError as error:
            raise CutOff(
                "the leader changed during the request, which may still take effect: check before"
                " you retry"
            ) from error
        except NotLeader, NotConnected:
            raise
        except Unavailable as error:
            raise CutOff(
                "the leader disconnected during the request, which may still take"
                f" effect: check before you retry ({error})"
            ) from error

    async def _expire_on_new_leader(self, limit: asyncio.Timeout) -> None:
        """Wait until another manager leads, then let `limit` expire after `HANDED_OVER_S`."""
        asked = self.store.leader
        while True:
            await asyncio.sleep(RETRY_S)
            if self.store.leader not in (asked, 0):
                # After an orderly transfer the old leader still completes what it has begun.
                loop = asyncio.get_running_loop()
                limit.reschedule(loop.time() + HANDED_OVER_S)
                return

    # -- demotion and leaving ----------------------------------------------------------------

    async def check_majority_lost(self) -> None:
        """Refuse `--force-new-cluster` while the managers have a quorum.

        Raises:
            FailedPrecondition: there is a leader, or a majority of the managers responds.
        """
        await check_majority_lost(self.store, self._peers.address_of, self.connect)

    async def check_demotion(self, node: Node) -> None:
        status = node.manager_status
        if status is None:
            return
        group = msgspec.structs.replace(group_of(self.raft), reachable=await self.raft.responding())
        if (refusal := quorum_refusal(group, status.raft_id)) is not None:
            raise FailedPrecondition(refusal)

    @property
    def is_alone(self) -> bool:
        """Whether this manager has the only vote."""
        return self.raft.conf.voters == (self.raft.raft_id,)

    async def find_closed_ports(
        self, nodes: Sequence[Node], order: PortsOrder
    ) -> dict[NodeId, PortsReport]:
        return await NodeFirewalls(self.dispatcher, self._new_id).find_closed_ports(nodes, order)

    def leave_warning(self) -> str:
        managers = self.store.view().nodes.find("manager", "")
        reachable = sum(1 for node in managers if node.is_reporting)
        if len(managers) <= 1:
            return LAST_MANAGER_LEAVES
        consequence = ""
        if not self.store.leader:
            consequence = "Doing so may lose the consensus of your cluster. "
        elif reachable - 1 < majority(len(managers) - 1):
            consequence = TOO_FEW_LEFT.format(left=max(0, reachable - 1), all=len(managers))
        return MANAGER_LEAVES.format(consequence=consequence)

    # -- running -----------------------------------------------------------------------------

    def replace_credentials(self, credentials: NodeCredentials) -> None:
        """Serve with a renewed certificate from now on."""
        self._credentials = credentials
        self.clock.own = credentials.identity
        self._is_channel_stale = True
        self._peers.replace_connections()
        self.server.replace_credentials(credentials)
        self._accept_roots(self.store.view())
        self._join_server.replace_credentials(credentials)
        self._heartbeat_server.replace_credentials(credentials)

    async def run(self) -> None:
        """Serve until cancelled.

        Raises:
            FailedPrecondition: the port is taken.
            FatalStorageError: the disk failed.
        """
        try:
            await self._serve()
        finally:
            self.store.close()
            if self._leader_channel is not None:
                await self._leader_channel.close()

    async def _serve(self) -> None:
        host, port = self._listen
        routes: dict[str, ConnectionHandler] = {
            settings.URGENT_SERVER_NAME: partial(self.server.serve_connection, is_urgent=True),
            settings.JOIN_SERVER_NAME: self._join_server.serve_connection,
            settings.HEARTBEAT_SERVER_NAME: self._heartbeat_server.serve_connection,
        }
        async with (
            TaskGroup(is_vital=True) as group,
            self.server,
            open_multiplexer(host, port, routes, self.server.serve_connection),
        ):
            group.create_task(self._peers.run(), name="raft peers")
            group.create_task(self.store.run(), name="raft")
            duties = group.create_task(run_duties(self.store, self._duties), name="duties")
            group.create_task(self._become_informed(), name="catching up")
            group.create_task(self._follow_members(), name="members")
            group.create_task(self._cut_off.run(), name="cut-off nodes")
            for loop in self.features.loops:
                group.create_task(loop(), name=loop.__qualname__)
            counting = self.counts.follow(self.store, lambda: self.store.is_leader)
            group.create_task(counting, name="counts")
            group.create_task(self.containers.run(), name="containers")
            group.create_task(self.server.raise_fatal_error(), name="handlers")
            self.listening.set()
            try:
                await asyncio.Event().wait()
            finally:
                duties.cancel()  # before the port closes, which silences all nodes

    async def _follow_members(self) -> None:
        """Update the accepted root certificates; end streams of removed and demoted nodes."""
        async with self.store.subscribe() as feed:
            self._accept_roots(feed.start)
            before = feed.start
            async for committed in feed:
                for change in committed.changes:
                    if isinstance(change.item, Node):
                        self.rivals.note_change(change.item, before)
                        if isinstance(change, Deleted):
                            self.server.end_streams_of(change.item.id)
                            self.clock.forget(change.item.id)
                        elif change.item.role != "manager":
                            self.server.end_streams_of(change.item.id, as_manager=True)
                            self.clock.forget(change.item.id, as_manager=True)
                    elif isinstance(change.item, Cluster):
                        self._accept_roots(committed.state)
                before = committed.state

    def _beat_with_key(self, key: str) -> int | None:
        """Take the heartbeat of a node on the leader, or that of the leader on a follower."""
        period_ns = self.dispatcher.beat_with_key(key)
        return self._peers.beat_with_key(key) if period_ns is None else period_ns

    def _hear_clock(self, caller: NodeIdentity, certificate_pem: str, time: Timestamp) -> None:
        """Pass a caller's time to the cluster's clock; a former manager counts as a worker."""
        if caller.role == "manager" and not is_manager(caller, certificate_pem, self.store.view()):
            caller = msgspec.structs.replace(caller, role="worker")
        self.clock.hear(caller, time)

    def _check_member(self, caller: NodeIdentity, chain_pem: str, method: Method[Any, Any]) -> None:
        state = self.store.view()
        is_leader = self.store.is_leader
        ahead = root_ahead_of(state.cluster, self._credentials)
        check_membership(caller, chain_pem, method, state, is_leader=is_leader, root_ahead=ahead)
        if method is methods.SESSION:
            self.rivals.check_session(caller.node_id)

    def _accept_roots(self, state: ClusterState) -> None:
        if ahead := root_ahead_of(state.cluster, self._credentials):
            self.server.accept_roots(ahead)
        elif state.cluster is not None:
            self.server.accept_roots(accepted_roots(state.cluster))

    async def _become_informed(self) -> None:
        """Catch up with the leader once after the start, then follow the cluster's unlock key."""
        while not self.is_informed:
            try:
                await self.ensure_current()
            except NotLeader:
                continue
            self.is_informed = True
        self._on_news()
        # not earlier: the state on the disk may have an outdated unlock key
        await self.autolock.follow(self.store)
