"""A manager's key files follow the cluster's unlock key, with a real log and restarts."""

import asyncio
from pathlib import Path

import msgspec

from cluster.ca.credentials_file import CredentialsFile
from cluster.ca.node_lock import NodeLock, new_unlock_key
from cluster.daemon.membership.autolock import Autolock
from cluster.model.ids import SecretId
from cluster.model.meta import Meta
from cluster.model.services.secrets_configs import Secret, SecretSpec
from cluster.replication.bootstrap import create_cluster
from cluster.replication.driver import DriverOptions
from cluster.replication.replicated_store import ReplicatedStore
from cluster.runtime.clock import SystemClock
from cluster.store.change import Created
from cluster.store.state import ClusterState
from tests.support.single_member import open_store
from tools.support.identities import cluster_object, credentials

CANARY = "canary-that-must-not-be-found"
ME = credentials("n1", "manager")


class Manager:
    """One life of a manager's process, as far as its keys go."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.lock = NodeLock(directory)
        self.files = CredentialsFile(directory / "certificates", self.lock)

    def initialize(self) -> None:
        create_cluster(self.directory / "raft", ClusterState().apply([Created(cluster_object())]))
        self.files.save(ME)

    async def __aenter__(self) -> Manager:
        options = DriverOptions(tick_s=0.01)
        self.store: ReplicatedStore = open_store(
            self.directory / "raft", SystemClock(), options=options, lock=self.lock
        )
        assert self.files.load() == ME
        self.keeper = Autolock(self.lock, self.store.driver, self.save)
        self.group = asyncio.TaskGroup()
        await self.group.__aenter__()
        self.tasks = [self.group.create_task(self.store.run())]
        await self.store.wait_leader()
        self.tasks.append(self.group.create_task(self.keeper.follow(self.store)))
        await self.keeper.settled.wait()
        return self

    async def __aexit__(self, *_: object) -> None:
        for task in self.tasks:
            task.cancel()
        await self.group.__aexit__(None, None, None)

    async def save(self) -> None:
        await asyncio.to_thread(self.files.save, ME)

    async def want(self, unlock_key: str) -> None:
        def work(tx) -> None:
            tx.update(msgspec.structs.replace(tx.state.cluster, unlock_key=unlock_key))

        await self.store.update(work)
        async with asyncio.timeout(60):
            while self.lock.unlock_key != unlock_key or self.lock.is_changing:
                await asyncio.sleep(0.01)

    async def put(self, name: str) -> None:
        spec = SecretSpec(name=name, data=CANARY.encode())
        await self.store.update(
            lambda tx: tx.create(Secret(id=SecretId(name), meta=Meta(), spec=spec))
        )

    def names(self) -> set[str]:
        return {secret.spec.name for secret in self.store.view().secrets}

    def data_key_ids(self) -> set[bytes]:
        found = set()
        for path in (self.directory / "raft" / "log").glob("*.wal"):
            found.add(path.read_bytes()[32:40])
        return found


def everything_in(directory: Path) -> bytes:
    return b"".join(path.read_bytes() for path in sorted(directory.rglob("*")) if path.is_file())


async def test_the_keys_follow_each_change_of_the_unlock_key_over_restarts(tmp_path: Path) -> None:
    manager = Manager(tmp_path)
    manager.initialize()
    first, second = new_unlock_key(), new_unlock_key()
    async with manager:
        await manager.put("one")
        before = manager.data_key_ids()
        await manager.want(first)
        await manager.put("two")
        assert manager.data_key_ids() - before  # a new segment under a new data key

    manager = Manager(tmp_path)
    assert manager.lock.is_locked
    manager.lock.unlock(first)
    async with manager:
        assert manager.names() == {"one", "two"}
        await manager.want(second)
        await manager.put("three")

    manager = Manager(tmp_path)
    manager.lock.unlock(second)
    async with manager:
        assert manager.names() == {"one", "two", "three"}
        await manager.want("")

    manager = Manager(tmp_path)
    assert not manager.lock.exists
    async with manager:
        assert manager.names() == {"one", "two", "three"}


async def test_no_secret_is_on_disk_in_plain_text(tmp_path: Path) -> None:
    manager = Manager(tmp_path)
    manager.initialize()
    cluster = cluster_object()
    unlock_key = new_unlock_key()
    async with manager:
        await manager.put("one")
        await manager.want(unlock_key)
        await manager.put("two")
        data_keys = manager.directory / "raft" / "data-key"
        found = everything_in(tmp_path)
    key_text = "".join(ME.key_pem.splitlines()[1:-1])
    for secret in (
        CANARY,
        unlock_key.removeprefix("SWMKEY-1-"),
        cluster.worker_token.rpartition("-")[2],
        cluster.manager_token.rpartition("-")[2],
        cluster.root_ca.key_pem.splitlines()[1],
        key_text[:60],
    ):
        assert secret.encode() not in found
    assert b"wrapped" in data_keys.read_bytes()


async def test_an_interrupted_change_is_completed_at_the_next_start(tmp_path: Path) -> None:
    manager = Manager(tmp_path)
    manager.initialize()
    key = new_unlock_key()
    async with manager:
        await manager.put("one")
        await manager.want(key)
    half = Manager(tmp_path)
    half.lock.unlock(key)
    half.lock.begin(key)  # and then the power fails
    manager = Manager(tmp_path)
    manager.lock.unlock(key)
    assert manager.lock.is_changing
    async with manager:
        assert not manager.lock.is_changing
        assert manager.names() == {"one"}


async def test_the_former_data_key_is_removed_with_the_last_file_that_needs_it(
    tmp_path: Path,
) -> None:
    manager = Manager(tmp_path)
    manager.initialize()
    async with manager:
        [old] = manager.data_key_ids()
        for number in range(3):
            await manager.put(f"s{number}")
            await manager.want(new_unlock_key())
            snapshots = tmp_path / "raft" / "snapshots"
            newest = manager.store.driver
            async with asyncio.timeout(60):
                while newest._is_snapshot_due or newest._is_saving:
                    await asyncio.sleep(0.01)
        async with asyncio.timeout(60):
            while old in manager.data_key_ids():
                await manager.put(f"more{len(manager.names())}")
                await asyncio.sleep(0.01)
        assert len(list(snapshots.glob("*.snapshot"))) <= 2
