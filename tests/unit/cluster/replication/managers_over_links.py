"""Managers in one process that communicate with gRPC as on hosts, over links of any speed."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

from cluster.model.ids import NodeId
from cluster.raft.core import RaftCore
from cluster.raft.entry import ConfState, Snapshot
from cluster.raft.raft_config import RaftConfig
from cluster.replication.bootstrap import ELECTION_TICKS
from cluster.replication.driver import Driver, DriverOptions
from cluster.replication.peers import RaftPeers
from cluster.replication.replicated_store import ReplicatedStore
from cluster.replication.storage import RaftStorage
from cluster.rpc.channel import NodeChannel
from cluster.rpc.heartbeat_connection import HeartbeatServer
from cluster.rpc.multiplexer import open_multiplexer
from cluster.rpc.server import RpcServer
from cluster.rpc.settings import HEARTBEAT_SERVER_NAME, RAFT_OPTIONS
from cluster.runtime.clock import SystemClock
from cluster.store.codec import decode_snapshot, encode_snapshot
from cluster.store.state import ClusterState
from tests.support.slow_link import SlowLink
from tools.support.identities import credentials


class Book:
    """The addresses of the members' links."""

    def __init__(self) -> None:
        self.addrs: dict[int, str] = {}

    def address_of(self, raft_id: int) -> str:
        return self.addrs.get(raft_id, "")

    def owner_of(self, raft_id: int) -> NodeId:
        return NodeId(f"n{raft_id}")


class Managers:
    """Stores by raft ID."""

    def __init__(self) -> None:
        self.stores: dict[int, ReplicatedStore] = {}

    async def leader(self) -> ReplicatedStore:
        async with asyncio.timeout(60):
            while True:
                for store in self.stores.values():
                    if store.is_leader:
                        return store
                await asyncio.sleep(0.02)


@asynccontextmanager
async def managers_over(directory: Path, links: dict[int, SlowLink]) -> AsyncIterator[Managers]:
    """Run a manager behind each link."""
    managers = Managers()
    books = {raft_id: Book() for raft_id in links}
    start = Snapshot(1, 1, ConfState(tuple(links)))
    async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
        running = []
        for raft_id, link in links.items():
            own = credentials(f"n{raft_id}", "manager")
            place = directory / str(raft_id)
            RaftStorage.create(place, start, encode_snapshot(ClusterState())).close()
            storage = RaftStorage(place)
            found = storage.recovered
            config = RaftConfig(id=raft_id, election_ticks=ELECTION_TICKS)
            core = RaftCore(
                config, random.Random(raft_id), found.snapshot, found.hard, found.entries
            )
            peers = RaftPeers(
                raft_id,
                "",
                books[raft_id],
                partial(NodeChannel, credentials=own, options=RAFT_OPTIONS),
            )
            driver = Driver(core, storage, peers, DriverOptions())
            peers.attach(driver)
            server = RpcServer(own, clock=SystemClock(), leader_addr=lambda: "")
            peers.serve_on(server)
            await stack.enter_async_context(server)
            routes = {
                HEARTBEAT_SERVER_NAME: HeartbeatServer(own, peers.beat_with_key).serve_connection
            }
            front = open_multiplexer("127.0.0.1", 0, routes, server.serve_connection)
            host, port = await stack.enter_async_context(front)
            host, port = await stack.enter_async_context(link.to(host, port))
            for other in links:
                if other != raft_id:
                    books[other].addrs[raft_id] = f"{host}:{port}"
            store = ReplicatedStore(driver, SystemClock(), decode_snapshot(found.data))
            managers.stores[raft_id] = store
            running += [tasks.create_task(peers.run()), tasks.create_task(store.run())]
        yield managers
        for task in running:
            task.cancel()
