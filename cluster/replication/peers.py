"""Carries Raft messages between managers: the driver's `Peers` and the handlers of gRPC calls.

A `member_link` sends to each member. Replies that are ready soon, such as an acknowledgement of
entries, return as the response of the call, which saves half of the calls. Snapshots and large
entries are sent in `chunks` on connections of their own, so that nothing waits for them.

A generation is a period in the cluster's history. A new one begins when the cluster is restored or
forcibly reinitialized, and each Raft ID belongs to one generation.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

import msgspec

from cluster.ca.identity import NodeIdentity
from cluster.errors import (
    ClusterError,
    FailedPrecondition,
    InvalidArgument,
    PermissionDenied,
    Superseded,
)
from cluster.model.ids import NodeId
from cluster.model.nodes.generation import generation_of
from cluster.raft.messages import (
    AppendEntries,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    VoteReply,
    VoteRequest,
)
from cluster.replication.chunks import ChunkBuffer, ChunkSizer, call_timeout_s
from cluster.replication.driver import Driver
from cluster.replication.member_link import MemberLink
from cluster.replication.repeats import RepeatReceiver
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.error_status import NotConnected
from cluster.rpc.messages import (
    BatchChunk,
    BatchProgress,
    Empty,
    RaftBatch,
    ReadIndex,
    SnapshotChunk,
    SnapshotProgress,
)
from cluster.rpc.server import RpcServer
from cluster.rpc.settings import MAX_MESSAGE_BYTES
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup
from stack.engine_api.wording import BINARY, format_size

INSTALL_TIMEOUT_S: Final = 30.0
"""Includes the time to write the snapshot to disk after its last chunk."""

SNAPSHOT_PAUSES_S: Final = (0.2, 2.0, 10.0, 30.0)
"""The pause after the first, second, … snapshot in a row that a member did not take, as with a full
disk."""

KEEP_OPEN_S: Final = 3.0
"""A follower checks its connections to the other voters this often. Between distant sites, opening
them would take longer than the election that needs them."""

PROBE_LEADER_S: Final = 0.3
"""A follower calls a leader that is silent for this long, to see whether its process has ended."""

_WITH_REPLY: Final = (AppendEntries, Heartbeat)
"""Messages whose replies return with the call. Votes do not: a manager that others cannot call, as
behind a firewall, must not win an election, since no node could open a session with it."""


class AddressBook(Protocol):
    """The members in this manager's copy of the cluster's state."""

    def address_of(self, raft_id: int) -> str:
        """Return a member's address (host:port), "" if unknown."""

    def owner_of(self, raft_id: int) -> NodeId | None:
        """Return the node with this Raft ID, None if unknown."""


@dataclass(eq=False, repr=False)
class RaftPeers:
    """The transport of one Raft member, in both directions; call `attach` before `run`."""

    _raft_id: int
    _own_addr: str  # host:port
    _book: AddressBook
    _connect: Callable[[str], NodeChannel]  # with this manager's certificate
    _on_superseded: Callable[[], None] = lambda: None
    """Called when a newer generation of the group exists, without this member."""
    _on_contested: Callable[[NodeId | None], None] = lambda _: None
    """Called instead, with a node of that generation, if this member must not step down."""

    def __post_init__(self) -> None:
        self._member: Driver  # `attach` sets it
        self._repeats: RepeatReceiver  # and this
        self._group: TaskGroup | None = None
        self._links: dict[int, MemberLink] = {}
        self._term = 0
        self._sending: set[int] = set()  # members to which a snapshot is in transit
        self._failed_snapshots: dict[int, int] = {}  # in a row, by member
        self._keep_open_at_s = 0.0
        self._leader_probe: asyncio.TimerHandle | None = None
        self._buffers: dict[tuple[int, bool], ChunkBuffer] = {}  # by sender, and True for snapshots
        # The address that each member has reported, and the one in this manager's state at that
        # time, which may be missing or outdated. The reported one counts until the state changes.
        self._reported_addrs: dict[int, tuple[str, str]] = {}

    def attach(self, member: Driver) -> None:
        """Set the member that handles incoming messages."""
        self._member = member
        self._repeats = RepeatReceiver(member)

    def serve_on(self, server: RpcServer) -> None:
        """Add the handlers to a server that is not running yet."""
        server.handle(methods.RAFT_MESSAGES, self.handle_messages)
        server.handle(methods.RAFT_BATCH_CHUNK, self.handle_batch_chunk)
        server.handle(methods.RAFT_SNAPSHOT, self.handle_snapshot_chunk)
        server.handle(methods.RAFT_READ_INDEX, self.read_index)

    async def run(self) -> None:
        """Deliver messages until cancelled."""
        try:
            async with TaskGroup() as group:
                self._group = group
                await asyncio.Event().wait()
        finally:
            self._group = None
            self._links.clear()

    def replace_connections(self) -> None:
        """Open new connections before the next call, after the certificate has changed."""
        for link in self._links.values():
            link.replace_connections()

    # -- outgoing ----------------------------------------------------------------------------

    def send(self, messages: Sequence[Message]) -> None:
        """Send without waiting; messages that cannot be delivered are dropped."""
        for message in messages:
            self._update_term(message)
            if self._group is None:
                if isinstance(message, InstallSnapshot):
                    self._member.report_snapshot(message.to, delivered=False)
            elif isinstance(message, InstallSnapshot):
                self._send_snapshot(self._group, message)
            else:
                self._link_to(self._group, message.to).send(message)
                if isinstance(message, HeartbeatReply):
                    self._prepare_for_leader_loss(self._group, message.to)

    def address_of(self, raft_id: int) -> str:
        """Return a member's address (host:port), "" if unknown."""
        stored = self._book.address_of(raft_id)
        reported, stored_then = self._reported_addrs.get(raft_id, ("", ""))
        return reported if reported and stored in ("", stored_then) else stored

    def unreachable(self) -> frozenset[int]:
        """Return the members that the last message from here did not reach."""
        return frozenset(raft_id for raft_id, link in self._links.items() if link.is_failing)

    def _update_term(self, message: Message) -> None:
        """Drop queued entries of earlier terms when a message has a higher one."""
        is_pre_vote = isinstance(message, VoteRequest | VoteReply) and message.pre_vote
        if message.term > self._term and not is_pre_vote:
            self._term = message.term
            for link in self._links.values():
                link.drop_older(message.term)

    def _prepare_for_leader_loss(self, group: TaskGroup, leader: int) -> None:
        """After a heartbeat, schedule a probe of the leader and keep the voters connected."""
        loop = asyncio.get_running_loop()
        if self._leader_probe is not None:
            self._leader_probe.cancel()
        self._leader_probe = loop.call_later(PROBE_LEADER_S, self._link_to(group, leader).probe)
        now_s = loop.time()
        if now_s >= self._keep_open_at_s:
            self._keep_open_at_s = now_s + KEEP_OPEN_S
            for voter in self._member.conf.voters:
                if voter != self._raft_id:
                    self._link_to(group, voter).keep_open()

    def _link_to(self, group: TaskGroup, raft_id: int) -> MemberLink:
        link = self._links.get(raft_id)
        if link is None:
            link = MemberLink(
                own_id=self._raft_id,
                raft_id=raft_id,
                own_addr=self._own_addr,
                member=self._member,
                address=lambda: self.address_of(raft_id),
                connect=self._connect,
                on_superseded=self._on_superseded,
                on_contested=lambda: self._on_contested(self._book.owner_of(raft_id)),
            )
            self._links[raft_id] = link
            group.create_task(link.run(), name=f"raft to {raft_id}")
        return link

    def _send_snapshot(self, group: TaskGroup, message: InstallSnapshot) -> None:
        if message.to in self._sending:
            return  # the transfer in progress will report its result
        self._sending.add(message.to)
        chunk_sizer = self._link_to(group, message.to).chunk_sizer
        group.create_task(self._transfer(message, chunk_sizer), name=f"snapshot to {message.to}")

    async def _transfer(self, message: InstallSnapshot, chunk_sizer: ChunkSizer) -> None:
        delivered = False
        try:
            data = await self._member.load_snapshot(message.snapshot)
            addr = self.address_of(message.to)
            if addr:
                async with self._connect(addr) as channel:
                    await self._send_chunks(channel, message, data, chunk_sizer)
                delivered = True
                self._failed_snapshots.pop(message.to, None)
                log.info("snapshot sent", member=message.to, index=message.snapshot.index)
        except ClusterError as error:
            log.warning("snapshot not sent", member=message.to, error=str(error))
            if not isinstance(error, NotConnected):
                failures = self._failed_snapshots.get(message.to, 0)
                self._failed_snapshots[message.to] = min(failures + 1, len(SNAPSHOT_PAUSES_S) - 1)
                await asyncio.sleep(SNAPSHOT_PAUSES_S[failures])  # Raft waits for the report
        finally:
            self._sending.discard(message.to)
            self._member.report_snapshot(message.to, delivered=delivered)

    async def _send_chunks(
        self, channel: NodeChannel, message: InstallSnapshot, data: bytes, chunk_sizer: ChunkSizer
    ) -> None:
        loop = asyncio.get_running_loop()
        offset = 0
        while True:
            chunk = SnapshotChunk(
                message=message,
                total=len(data),
                offset=offset,
                data=data[offset : offset + chunk_sizer.size_bytes],
                sender_addr=self._own_addr,
            )
            size_bytes = len(chunk.data)
            began_s = loop.time()
            timeout_s = call_timeout_s(size_bytes, INSTALL_TIMEOUT_S)
            response = await channel.call(methods.RAFT_SNAPSHOT, chunk, timeout_s=timeout_s)
            self._member.tracker.record_progress()
            if response.received >= len(data):
                return
            chunk_sizer.record(size_bytes, loop.time() - began_s)
            offset = response.received

    # -- incoming ----------------------------------------------------------------------------

    async def handle_messages(self, caller: NodeIdentity, request: RaftBatch) -> RaftBatch:
        """Pass messages to this member, and return the replies that are ready soon.

        Raises:
            PermissionDenied: the caller is not their sender.
            FailedPrecondition: they are for another member.
        """
        for message in request.messages:
            self._admit_sender(caller, message.sender, message.to, request.sender_addr)
            if isinstance(message, InstallSnapshot):
                raise FailedPrecondition("snapshots must be sent in chunks, with Raft/Snapshot")
            self._member.step(message)
        replies: tuple[Message, ...] = ()
        if self._group is not None and any(isinstance(m, _WITH_REPLY) for m in request.messages):
            replies = await self._link_to(self._group, request.messages[0].sender).replies()
        return RaftBatch(messages=replies, repeat_key=self._repeat_key(request.messages, replies))

    def _repeat_key(self, messages: Sequence[Message], replies: Sequence[Message]) -> str:
        """Return the key with which the leader may repeat its heartbeat, "" for none."""
        match messages, replies:
            # A slow link gets none, as only calls measure how long it may be silent.
            case [Heartbeat(read_number=0, slack=0) as heartbeat], [HeartbeatReply()]:
                return self._repeats.offer(heartbeat) if self._member.is_quiet else ""
            case _:
                return ""

    def beat_with_key(self, key: str) -> int | None:
        """Handle one of the leader's `repeats`, as a `cluster.rpc.heartbeat_connection.Beat`."""
        heartbeat = self._repeats.receive(key)
        if heartbeat is None or self._group is None:
            return None
        self._prepare_for_leader_loss(self._group, heartbeat.sender)
        return 0  # the leader needs no period

    async def handle_batch_chunk(self, caller: NodeIdentity, request: BatchChunk) -> BatchProgress:
        """Store a chunk of a large batch; after the last one, handle the batch.

        Raises:
            PermissionDenied: the caller is not its sender.
            FailedPrecondition: it is for another member.
            InvalidArgument: the batch is too large, or cannot be decoded.
        """
        self._admit_sender(caller, request.sender, request.to, request.sender_addr)
        if request.total > MAX_MESSAGE_BYTES:
            raise InvalidArgument(
                f"the batch has {format_size(request.total, BINARY)}; the limit is "
                f"{MAX_MESSAGE_BYTES >> 20} MiB"
            )
        buffer = self._buffer_of(request.sender, request.number, request)
        if not buffer.add(request.offset, request.data):
            return BatchProgress(received=len(buffer.data))
        del self._buffers[request.sender, False]
        with InvalidArgument.wraps("cannot decode the batch", msgspec.DecodeError):
            batch = msgspec.msgpack.decode(buffer.data, type=RaftBatch)
        response = await self.handle_messages(caller, batch)
        return BatchProgress(received=request.total, messages=response.messages)

    def _buffer_of(
        self, sender: int, transfer: object, chunk: BatchChunk | SnapshotChunk
    ) -> ChunkBuffer:
        """Return the buffer of a transfer; its first chunk gets a new one."""
        key = sender, isinstance(chunk, SnapshotChunk)
        buffer = self._buffers.get(key)
        if buffer is None or buffer.transfer != transfer or chunk.offset == 0:
            buffer = self._buffers[key] = ChunkBuffer(transfer, chunk.total)
        return buffer

    async def handle_snapshot_chunk(
        self, caller: NodeIdentity, request: SnapshotChunk
    ) -> SnapshotProgress:
        """Store a chunk of a snapshot; after the last one, pass the snapshot to this member.

        Raises:
            PermissionDenied: the caller is not its sender.
            FailedPrecondition: it is for another member.
        """
        message = request.message
        self._admit_sender(caller, message.sender, message.to, request.sender_addr)
        buffer = self._buffer_of(message.sender, message, request)
        if buffer.add(request.offset, request.data):
            del self._buffers[message.sender, True]
            await self._member.receive_snapshot(message, bytes(buffer.data))
        return SnapshotProgress(received=len(buffer.data))

    async def read_index(self, caller: NodeIdentity, request: Empty) -> ReadIndex:  # noqa: ARG002
        """Return the index up to which another manager must apply its log to be current.

        Raises:
            NotLeader: a majority has not confirmed that this manager leads.
        """
        return ReadIndex(
            index=await self._member.read_barrier(), lagging=self._member.tracker.lagging()
        )

    def _admit_sender(self, caller: NodeIdentity, sender: int, to: int, sender_addr: str) -> None:
        """Check a message's sender and receiver, and record the address that the sender reports.

        A sender of a newer generation triggers `_on_superseded`.
        """
        theirs = generation_of(sender)
        mine = generation_of(self._raft_id)
        if theirs < mine:
            raise Superseded(f"raft member {sender} is not in the newest generation of the cluster")
        if theirs > mine:
            self._on_superseded()
        if to != self._raft_id:
            raise FailedPrecondition(f"this is raft member {self._raft_id}, not member {to}")
        owner = self._book.owner_of(sender)
        if owner is not None and owner != caller.node_id:
            raise PermissionDenied(f"raft member {sender} is node {owner}, not {caller.node_id}")
        # A sender without a known owner is accepted: if this member lags, it may not know a new
        # member yet, which may even be the leader. The role in the caller's certificate suffices.
        if sender_addr:
            self._reported_addrs[sender] = sender_addr, self._book.address_of(sender)
