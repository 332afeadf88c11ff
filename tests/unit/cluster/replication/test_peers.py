"""The addresses of other members, and which messages are accepted from them."""

import asyncio
import contextlib
import socket
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

import pytest

from cluster.ca.identity import NodeIdentity
from cluster.errors import FailedPrecondition, PermissionDenied, Superseded, Unavailable
from cluster.model.ids import ClusterId, NodeId
from cluster.model.nodes.generation import first_id
from cluster.raft.entry import ConfState, Snapshot
from cluster.raft.messages import (
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    VoteReply,
    VoteRequest,
)
from cluster.replication.peers import RaftPeers
from cluster.rpc.channel import NodeChannel
from cluster.rpc.messages import RaftBatch
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.runtime.clock import SystemClock
from tests.support.virtual_time import in_virtual_time
from tools.support.identities import credentials


class Book:
    """An address book to write in."""

    def __init__(self) -> None:
        self.addrs: dict[int, str] = {}
        self.owners: dict[int, NodeId] = {}

    def address_of(self, raft_id: int) -> str:
        return self.addrs.get(raft_id, "")

    def owner_of(self, raft_id: int) -> NodeId | None:
        return self.owners.get(raft_id)


class Inbox:
    """A member that records messages and unreachable peers."""

    conf = ConfState()
    is_quiet = False

    def __init__(self) -> None:
        self.taken: list[Message] = []
        self.unreachable: list[int] = []
        self.refusing: asyncio.Queue[int] = asyncio.Queue()

    def report_refused(self, peer: int) -> None:
        self.refusing.put_nowait(peer)

    def report_unreachable(self, peer: int) -> None:
        self.unreachable.append(peer)

    def report_transit(self, peer: int, *, is_busy: bool) -> None:
        pass

    @property
    def tracker(self):
        return self

    def record_progress(self) -> None:
        pass

    def report_silence(self, peer: int, seconds: float) -> None:
        pass

    def step(self, message: Message) -> None:
        self.taken.append(message)


def caller(node_id: str) -> NodeIdentity:
    return NodeIdentity(
        node_id=NodeId(node_id),
        cluster_id=ClusterId("c"),
        role="manager",
        not_before=0,
        not_after=1 << 60,
    )


def batch(sender: int, addr: str, to: int = 1) -> RaftBatch:
    return RaftBatch(
        messages=(Heartbeat(sender=sender, to=to, term=1, commit=0),), sender_addr=addr
    )


class Talker(Inbox):
    """A member that answers, a little later, as one that has to write first."""

    def __init__(self) -> None:
        super().__init__()
        self.peers: RaftPeers | None = None

    def step(self, message: Message) -> None:
        super().step(message)
        sender, to, term = message.to, message.sender, message.term
        reply: Message = HeartbeatReply(sender=sender, to=to, term=term, read_number=7)
        if isinstance(message, VoteRequest):
            reply = VoteReply(sender=sender, to=to, term=term, granted=True)
        assert self.peers is not None
        asyncio.get_running_loop().call_later(0.01, self.peers.send, [reply])


@asynccontextmanager
async def asking_and_talking(book: Book) -> AsyncGenerator[tuple[RaftPeers, Inbox, Talker]]:
    """The way of member 1 to member 2, and both; 2 knows no address of 1 and cannot call it."""
    here, there = credentials("a", "manager"), credentials("b", "manager")
    asking, talking = Inbox(), Talker()
    server = RpcServer(there, clock=SystemClock(), leader_addr=lambda: "")
    far = RaftPeers(2, "", Book(), lambda addr: NodeChannel(addr, there))
    far.attach(talking)  # type: ignore[arg-type]
    far.serve_on(server)
    talking.peers = far
    async with (
        server,
        open_multiplexer("127.0.0.1", 0, {}, server.serve_connection) as (host, port),
        asyncio.TaskGroup() as group,
    ):
        book.addrs[2] = f"{host}:{port}"
        near = RaftPeers(1, "", book, lambda addr: NodeChannel(addr, here))
        near.attach(asking)  # type: ignore[arg-type]
        running = [group.create_task(near.run()), group.create_task(far.run())]
        await asyncio.sleep(0)
        yield near, asking, talking
        for task in running:
            task.cancel()


async def test_a_reply_is_sent_in_the_response_to_its_call(book: Book) -> None:
    async with asking_and_talking(book) as (near, asking, talking), asyncio.timeout(60):
        near.send([Heartbeat(sender=1, to=2, term=3, commit=0)])
        while not asking.taken:
            await asyncio.sleep(0.01)
    assert [type(message) for message in talking.taken] == [Heartbeat]
    assert asking.taken == [HeartbeatReply(sender=2, to=1, term=3, read_number=7)]


async def test_a_member_that_cannot_be_reached_gets_no_vote(book: Book) -> None:
    async with asking_and_talking(book) as (near, asking, talking), asyncio.timeout(60):
        near.send([VoteRequest(sender=1, to=2, term=3, last_index=1, last_term=1)])
        while not (talking.unreachable or asking.taken):
            await asyncio.sleep(0.01)
    assert asking.taken == []


async def test_a_follower_calls_the_other_voters_before_it_needs_their_votes(book: Book) -> None:
    async with asking_and_talking(book) as (near, asking, talking), asyncio.timeout(60):
        heard = asyncio.Event()
        asking.conf = ConfState((1, 2, 3))
        asking.report_silence = lambda peer, seconds: peer == 2 and heard.set()
        near.send([HeartbeatReply(sender=1, to=3, term=3)])
        await heard.wait()
    assert talking.taken == []


async def test_a_follower_finds_out_that_a_silent_leader_has_ended(book: Book) -> None:
    async with asking_and_talking(book) as (near, asking, _), asyncio.timeout(60):
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            book.addrs[3] = f"127.0.0.1:{closed.getsockname()[1]}"
            heartbeat = asyncio.ensure_future(near.handle_messages(caller("c"), batch(3, "")))
            await asyncio.sleep(0)
            reply = HeartbeatReply(sender=1, to=3, term=1)
            near.send([reply])
            assert (await heartbeat).messages == (reply,)  # so the reply has made no call
            assert await asking.refusing.get() == 3


class FullMember(contextlib.AbstractAsyncContextManager):
    """The channel to a member that takes no snapshot, and counts them."""

    addr = "two:1"
    refused = 0

    async def __aexit__(self, *_: object) -> None:
        pass

    async def call(self, method: object, request: object, *, timeout_s: float) -> None:
        self.refused += 1
        await asyncio.sleep(0.1)
        raise Unavailable("No space left on device")


@in_virtual_time
async def test_a_snapshot_that_is_refused_is_repeated_after_growing_pauses(book: Book) -> None:
    message = InstallSnapshot(sender=1, to=2, term=1, snapshot=Snapshot(5, 1))
    book.addrs[2] = FullMember.addr
    full = FullMember()
    peers = RaftPeers(1, "", book, lambda addr: full)

    class Leader(Inbox):
        async def load_snapshot(self, snapshot: Snapshot) -> bytes:
            return b"state"

        def report_snapshot(self, peer: int, *, delivered: bool) -> None:
            if not running.cancelling():
                peers.send([message])

    peers.attach(Leader())
    async with asyncio.TaskGroup() as group:
        running = group.create_task(peers.run())
        await asyncio.sleep(0)
        peers.send([message])
        await asyncio.sleep(100)
        running.cancel()
    assert full.refused == 6


@pytest.fixture
def book() -> Book:
    return Book()


@pytest.fixture
def peers(book: Book) -> RaftPeers:
    made = RaftPeers(1, "own:1", book, lambda addr: pytest.fail(f"nobody is called, {addr}"))
    made.attach(Inbox())  # type: ignore[arg-type]
    return made


async def test_a_reported_address_is_used_until_the_state_changes(
    peers: RaftPeers, book: Book
) -> None:
    assert peers.address_of(2) == ""
    await peers.handle_messages(caller("b"), batch(2, "two:1"))
    assert peers.address_of(2) == "two:1"
    book.addrs[2], book.owners[2] = "two:1", NodeId("b")
    assert peers.address_of(2) == "two:1"
    # Its address changes: it reports that before a majority has stored it.
    await peers.handle_messages(caller("b"), batch(2, "two:2"))
    assert peers.address_of(2) == "two:2"
    # What is written down later is newer than what it said.
    book.addrs[2] = "two:3"
    assert peers.address_of(2) == "two:3"


async def test_a_member_sends_only_its_own_messages(peers: RaftPeers, book: Book) -> None:
    book.addrs[2], book.owners[2] = "two:1", NodeId("b")
    with pytest.raises(PermissionDenied, match="member 2 is node b, not c"):
        await peers.handle_messages(caller("c"), batch(2, "elsewhere:1"))
    assert peers.address_of(2) == "two:1"
    with pytest.raises(FailedPrecondition, match="not member 7"):
        await peers.handle_messages(caller("b"), batch(2, "two:1", to=7))


async def test_members_of_an_older_generation_are_refused_and_a_newer_one_takes_over(
    book: Book,
) -> None:
    calls: list[str] = []
    mine, inbox = first_id(5), Inbox()
    peers = RaftPeers(mine, "own:1", book, pytest.fail, lambda: calls.append("superseded"))
    peers.attach(inbox)  # type: ignore[arg-type]
    with pytest.raises(Superseded, match="not in the newest generation"):
        await peers.handle_messages(caller("b"), batch(first_id(4), "two:1", to=mine))
    assert (inbox.taken, calls) == ([], [])
    newer = first_id(6)
    with pytest.raises(FailedPrecondition, match=f"this is raft member {mine}"):
        await peers.handle_messages(caller("b"), batch(newer, "two:1", to=newer + 1))
    assert (inbox.taken, calls) == ([], ["superseded"])
