"""Sends Raft messages to one other member; `peers` has a `MemberLink` for each.

Heartbeats, votes and replies are small and never wait for entries. Entries are sent one batch after
the other, to keep their order; a large batch is sent in `chunks` on a connection of its own. A
message that cannot be delivered is dropped, and Raft sends it again. Most heartbeats of a quiet
group are no calls, but `repeats`.

A generation is a period in the cluster's history. A new one begins when the cluster is restored or
forcibly reinitialized.
"""

import asyncio
import contextlib
import itertools
import math
from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

import msgspec

from cluster.errors import ClusterError, Contested, Superseded, Unavailable
from cluster.raft.messages import (
    AppendEntries,
    AppendReply,
    Heartbeat,
    HeartbeatReply,
    Message,
)
from cluster.replication.chunks import ChunkSizer, call_timeout_s
from cluster.replication.driver import Driver
from cluster.replication.repeats import REPEAT_S, RepeatSender
from cluster.rpc import methods
from cluster.rpc.channel import NodeChannel
from cluster.rpc.error_status import DeadlineExceeded, NotConnected
from cluster.rpc.messages import BatchChunk, RaftBatch
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup, wait_at_most

CALL_TIMEOUT_S: Final = 1.5
SLOW_CALL_TIMEOUT_S: Final = 4.0
"""The timeout of every second attempt, as connecting takes several round trips."""

BUSY_CALL_TIMEOUT_S: Final = 10.0
"""The timeout for a member that accepts connections but did not respond in time. A failed call ends
its connection, so with short timeouts alone no handshake with a busy member would ever finish."""

BATCH_DELAY_S: Final = 0.05
"""Small messages wait this long for the previous call, so that a fast link needs fewer calls."""

REPLY_DELAY_S: Final = 0.1
"""A call waits this long for the member's replies; later ones are sent by a call of their own."""

QUICK_RETRIES: Final = 20
RETRY_DELAY_S: Final = 0.2
"""After `QUICK_RETRIES` failed calls in a row, further calls are this far apart."""

KEPT_ROUND_TRIPS: Final = 50
KEPT_ROUND_TRIPS_S: Final = 5.0
"""The link is judged by at most this many calls, of at most this age."""

MAX_UNUSED_S: Final = 60.0
"""A connection that seems to be open gets a call after this time all the same."""

SILENT_ROUND_TRIPS: Final = 3
"""A working link may be silent for this many of its fastest round trips, in which TCP repairs a
loss, plus as many of its slowest round trips, which grow when the link fills up."""

KEPT_OLD_CHANNELS: Final = 1
"""Calls may still run on a replaced channel. Each renewal of the certificate replaces one."""

MAX_BATCH_BYTES: Final = 4 << 20
MAX_SMALL_BYTES: Final = 64 << 10
MAX_QUEUED: Final = 4096


class _RoundTrip(NamedTuple):
    took_s: float
    ended_s: float


class _Answer(NamedTuple):
    """What remains of a response once its messages are handled."""

    channel: NodeChannel
    repeat_key: str


class Connection:
    """A connection to a member, opened on demand and replaced when its address changes."""

    def __init__(self, address: Callable[[], str], connect: Callable[[str], NodeChannel]) -> None:
        """Open nothing yet; `address` returns the member's current one, "" while it is unknown."""
        self._address = address
        self._connect = connect
        self._channel: NodeChannel | None = None
        self._old: list[NodeChannel] = []
        self.is_stale = False  # open a new one before the next call

    @property
    def needs_call(self) -> bool:
        """Whether the next call would open a connection, or has news for the member."""
        channel = self._channel
        if channel is None or self.is_stale or channel.addr != self._address():
            return True
        return channel.needs_call

    async def get(self) -> NodeChannel:
        """Return the channel for the next call.

        Raises:
            Unavailable: the member's address is unknown.
        """
        while len(self._old) > KEPT_OLD_CHANNELS:
            await self._old.pop(0).close()
        addr = self._address()
        if not addr:
            raise Unavailable("the member's address is unknown")
        if self._channel is not None and (self.is_stale or self._channel.addr != addr):
            self._old.append(self._channel)  # its calls may still complete
            self._channel = None
        if self._channel is None:
            self._channel = self._connect(addr)
            self.is_stale = False
        return self._channel

    async def drop(self, channel: NodeChannel) -> bool:
        """Close a failed channel, as a new one has no backoff; return whether it was in use."""
        if channel is not self._channel:
            return False
        self._channel = None
        await channel.close()
        return True

    async def close(self) -> None:
        """Close all channels."""
        channels = list(self._old)
        if self._channel is not None:
            channels.append(self._channel)
        for channel in channels:
            await channel.close()
        self._channel = None
        self._old.clear()


class MemberLink:
    """The queues of messages to one member; `run` makes the calls that deliver them."""

    def __init__(
        self,
        *,
        own_id: int,
        raft_id: int,
        own_addr: str,
        member: Driver,
        address: Callable[[], str],
        connect: Callable[[str], NodeChannel],
        on_superseded: Callable[[], None],
        on_contested: Callable[[], None],
    ) -> None:
        """Start with empty queues.

        Args:
            own_id: the Raft ID of this member.
            raft_id: the Raft ID of the other member.
            own_addr: host:port of this member.
            member: this manager's member, which gets the replies.
            address: returns the other member's address, "" while it is unknown.
            connect: opens a connection with this manager's certificate.
            on_superseded: called if the other member is of a newer generation of the group.
            on_contested: called instead if that generation refuses this member, but this member
                must not step down, since a person has to choose between the two.
        """
        self._own_id = own_id
        self._raft_id = raft_id
        self._own_addr = own_addr
        self._member = member
        self._on_superseded = on_superseded
        self._on_contested = on_contested
        self.chunk_sizer = ChunkSizer()  # for this link, also for snapshots
        self._connection = Connection(address, connect)
        self._bulk_connection = Connection(address, connect)  # for large batches
        self._small: deque[Message] = deque(maxlen=MAX_QUEUED)
        self._small_wake = asyncio.Event()
        self._entries: deque[AppendEntries] = deque()
        self._entries_wake = asyncio.Event()
        self._sending: asyncio.Task[None] | None = None
        self._sending_term = 0
        self._numbers = itertools.count(1)
        self._failures = 0
        self._is_busy = False  # see `BUSY_CALL_TIMEOUT_S`
        self._is_bulk_failing = False  # the last large batch was not delivered
        self._last_reply_s = 0.0
        self._overdue_at_s = math.inf
        self._round_trips: deque[_RoundTrip] = deque(maxlen=KEPT_ROUND_TRIPS)
        self._silence_s = 0.0
        self._open_calls = 0  # calls from the other member that wait for replies
        self._replies: list[Message] = []
        self._has_replies = asyncio.Event()
        self._repeats: RepeatSender | None = None
        self._open_repeats_at_s = 0.0  # no connection for them is opened before

    @property
    def is_failing(self) -> bool:
        """Whether the last message did not reach the member, or its reply is overdue.

        An overdue reply counts because on a slow link a call times out later than users would wait
        to hear which manager is missing.
        """
        return self._failures > 0 or asyncio.get_running_loop().time() > self._overdue_at_s

    async def run(self) -> None:
        """Deliver messages until cancelled."""
        try:
            async with TaskGroup() as group:
                group.create_task(self._send_all_entries(group))
                while True:
                    await self._small_wake.wait()
                    self._small_wake.clear()
                    batch = tuple(self._small)
                    self._small.clear()
                    call = group.create_task(self._send_small(batch))
                    await asyncio.wait({call}, timeout=BATCH_DELAY_S)
                    if self._failures > QUICK_RETRIES:  # each read would open a new connection
                        await asyncio.sleep(RETRY_DELAY_S)
        finally:
            await self._connection.close()
            await self._bulk_connection.close()

    def replace_connections(self) -> None:
        """Open new connections before the next call."""
        self._connection.is_stale = True
        self._bulk_connection.is_stale = True
        self._repeats = None

    def probe(self) -> None:
        """Make a call even without messages, to open the connection or find that it fails."""
        self._small_wake.set()

    def keep_open(self) -> None:
        """Make a call without messages, unless the connection is known to work."""
        unused_s = asyncio.get_running_loop().time() - self._last_reply_s
        if self._failures or unused_s > MAX_UNUSED_S or self._connection.needs_call:
            self.probe()

    # -- queues ------------------------------------------------------------------------------

    def send(self, message: Message) -> None:
        """Queue a message.

        If a call from the other member is waiting in `replies`, a reply to entries or to a
        heartbeat is returned as the response of that call.
        """
        if isinstance(message, AppendEntries):
            last = self._entries[-1] if self._entries else None
            if last is not None and not last.entries and not message.entries:
                self._entries.pop()  # outdated by the newer one
            self._entries.append(message)
            self._member.report_transit(self._raft_id, is_busy=True)
            self._entries_wake.set()
        elif self._open_calls and isinstance(message, AppendReply | HeartbeatReply):
            self._replies.append(message)
            self._has_replies.set()
        elif not self._repeat(message):
            self._small.append(message)
            self._small_wake.set()

    def _repeat(self, message: Message) -> bool:
        """Send a message as one of the `repeats` if possible; return whether it was."""
        repeats = self._repeats
        if repeats is not None and isinstance(message, Heartbeat) and repeats.send(message):
            return True
        self._repeats = None
        return False

    def drop_older(self, term: int) -> None:
        """Drop the entries of earlier terms than `term`."""
        self._entries = deque(message for message in self._entries if message.term >= term)
        if self._sending is not None and self._sending_term < term:
            self._sending.cancel()

    async def replies(self) -> tuple[Message, ...]:
        """Wait up to `REPLY_DELAY_S` for replies to the other member, and return them, if any."""
        self._open_calls += 1
        self._has_replies.clear()
        try:
            await wait_at_most(REPLY_DELAY_S, self._has_replies.wait())
        finally:
            self._open_calls -= 1
        replies = tuple(self._replies)
        self._replies.clear()
        return replies

    # -- small calls -------------------------------------------------------------------------

    async def _send_small(self, batch: tuple[Message, ...]) -> None:
        """Deliver a batch, and update from its round trip how long the link may be silent."""
        timeout_s = SLOW_CALL_TIMEOUT_S if self._failures % 2 else CALL_TIMEOUT_S
        began_s = asyncio.get_running_loop().time()
        is_typical = not self._is_busy
        answer = await self._call(batch, timeout_s + 2 * self._silence_s)
        if answer is None:
            return
        if is_typical:
            self._record_round_trip(began_s)
        if answer.repeat_key and batch and isinstance(batch[-1], Heartbeat):
            await self._begin_repeats(answer.channel, batch[-1], answer.repeat_key)

    def _record_round_trip(self, began_s: float) -> None:
        now_s = asyncio.get_running_loop().time()
        recent = self._round_trips
        recent.append(_RoundTrip(now_s - began_s, now_s))
        while recent[0].ended_s < now_s - KEPT_ROUND_TRIPS_S:
            recent.popleft()
        times_s = [trip.took_s for trip in recent]
        self._silence_s = SILENT_ROUND_TRIPS * (min(times_s) + max(times_s))
        self._member.report_silence(self._raft_id, self._silence_s)

    async def _begin_repeats(self, channel: NodeChannel, heartbeat: Heartbeat, key: str) -> None:
        """Open the connection for `repeats`; until that is done, heartbeats remain calls."""
        loop = asyncio.get_running_loop()
        if loop.time() < self._open_repeats_at_s:
            return
        self._open_repeats_at_s = loop.time() + REPEAT_S  # one attempt at a time, and few that fail
        last_reply_s = self._last_reply_s
        if not await channel.heartbeats.open(timeout_s=SLOW_CALL_TIMEOUT_S):
            return
        self._open_repeats_at_s = 0.0
        if channel.needs_call:  # it may have been closed meanwhile
            channel.heartbeats.close()
        elif self._last_reply_s == last_reply_s:  # otherwise a later call has replaced the key
            self._repeats = RepeatSender(self._member, channel, heartbeat, key)

    async def _call(self, batch: tuple[Message, ...], timeout_s: float) -> _Answer | None:
        """Deliver a small batch; return None if it has not arrived."""
        began_s = asyncio.get_running_loop().time()
        self._overdue_at_s = min(self._overdue_at_s, began_s + CALL_TIMEOUT_S)
        if self._is_busy:
            timeout_s = max(timeout_s, BUSY_CALL_TIMEOUT_S)
        channel: NodeChannel | None = None
        try:
            channel = await self._connection.get()
            request = RaftBatch(messages=batch, sender_addr=self._own_addr)
            response = await channel.call(methods.RAFT_MESSAGES, request, timeout_s=timeout_s)
        except ClusterError as error:
            await self._handle_failure(error, channel, began_s)
            return None
        self._last_reply_s = asyncio.get_running_loop().time()
        self._overdue_at_s = math.inf
        if self._failures:
            self._failures = 0
            self._is_busy = False
            log.info("raft member reached", member=self._raft_id)
        self._step_all(response.messages)
        return _Answer(channel, response.repeat_key)

    async def _handle_failure(
        self, error: ClusterError, channel: NodeChannel | None, began_s: float
    ) -> None:
        """Act on the failure of a small call, which began at `began_s` on `channel`, if any."""
        if isinstance(error, Superseded):
            self._on_superseded()
        elif isinstance(error, NotConnected):
            self._member.report_refused(self._raft_id)
        elif isinstance(error, Contested):
            self._on_contested()
        if self._last_reply_s > began_s:
            return  # a reply has come since, so only this call has failed
        if channel is not None and not await self._connection.drop(channel):
            return  # the channel has been replaced already
        self._record_failure(str(error))
        self._drop_entries()
        self._is_busy = False
        if channel is not None and isinstance(error, DeadlineExceeded):
            with contextlib.suppress(NotConnected):
                await channel.reach()
                self._is_busy = self._failures > 0  # unless it has replied meanwhile

    def _record_failure(self, error: str) -> None:
        if not self._failures:
            log.warning("raft member unreachable", member=self._raft_id, error=error)
        self._failures += 1

    def _step_all(self, messages: tuple[Message, ...]) -> None:
        for message in messages:
            if (message.sender, message.to) == (self._raft_id, self._own_id):
                self._member.step(message)

    # -- entries -----------------------------------------------------------------------------

    async def _send_all_entries(self, group: TaskGroup) -> None:
        while True:
            await self._entries_wake.wait()
            self._entries_wake.clear()
            while self._entries:
                batch, size_bytes = self._next_entries()
                self._sending_term = batch[-1].term
                self._sending = group.create_task(self._send_entries(batch, size_bytes))
                await asyncio.wait({self._sending})
                self._sending = None
            self._member.report_transit(self._raft_id, is_busy=False)

    def _next_entries(self) -> tuple[tuple[Message, ...], int]:
        batch: list[Message] = []
        size_bytes = 0
        while self._entries and size_bytes < MAX_BATCH_BYTES:
            message = self._entries.popleft()
            size_bytes += sum(len(entry.data) for entry in message.entries)
            batch.append(message)
        return tuple(batch), size_bytes

    async def _send_entries(self, batch: tuple[Message, ...], size_bytes: int) -> None:
        if size_bytes <= MAX_SMALL_BYTES:
            if await self._call(batch, call_timeout_s(size_bytes, CALL_TIMEOUT_S)) is None:
                self._drop_entries()
            return
        channel: NodeChannel | None = None
        try:
            channel = await self._bulk_connection.get()
            await self._send_in_chunks(channel, batch)
        except ClusterError as error:
            if channel is not None:
                await self._bulk_connection.drop(channel)
            if not self._is_bulk_failing:
                log.warning("raft entries not delivered", member=self._raft_id, error=str(error))
            self._is_bulk_failing = True
            self._drop_entries()
        else:
            self._is_bulk_failing = False

    async def _send_in_chunks(self, channel: NodeChannel, batch: tuple[Message, ...]) -> None:
        loop = asyncio.get_running_loop()
        body = msgspec.msgpack.encode(RaftBatch(messages=batch, sender_addr=self._own_addr))
        number = next(self._numbers)
        offset = 0
        while offset < len(body):
            chunk = BatchChunk(
                sender=self._own_id,
                to=self._raft_id,
                number=number,
                total=len(body),
                offset=offset,
                data=body[offset : offset + self.chunk_sizer.size_bytes],
                sender_addr=self._own_addr,
            )
            began_s = loop.time()
            size_bytes = len(chunk.data)
            response = await channel.call(
                methods.RAFT_BATCH_CHUNK, chunk, timeout_s=call_timeout_s(size_bytes)
            )
            self.chunk_sizer.record(size_bytes, loop.time() - began_s)
            self._member.tracker.record_progress()
            offset = response.received
            self._step_all(response.messages)

    def _drop_entries(self) -> None:
        """Drop all queued entries, so that Raft resends from the last acknowledged one."""
        self._entries.clear()
        if self._sending is not None and self._sending is not asyncio.current_task():
            self._sending.cancel()
        self._member.report_unreachable(self._raft_id)
