import asyncio
import errno
import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from cluster.api.local_node import InitRequest, JoinRequest, RestoreRequest
from cluster.ca.node_lock import NodeLock, new_unlock_key
from cluster.daemon.membership.state_dir import Membership, StateDir
from cluster.daemon.process import NodeProcess
from cluster.daemon.roles.member import Member, end_of
from cluster.daemon.settings.config import DaemonConfig
from cluster.errors import (
    FailedPrecondition,
    FatalStorageError,
    NotLeader,
    NotManager,
    Unauthenticated,
    Unavailable,
)
from cluster.model.ids import ClusterId, NodeId

MEMBERSHIP = Membership(
    node_id=NodeId("n1"),
    cluster_id=ClusterId("c1"),
    role="worker",
    listen_addr="0.0.0.0:2377",
    advertise_addr="10.0.0.2",
    managers=("127.0.0.1:1",),
)


MANAGER = msgspec.structs.replace(MEMBERSHIP, role="manager", raft_id=1)


class FailingMember:
    """Ends with an error the first time; later ones run on."""

    lives = 0

    def __init__(self) -> None:
        FailingMember.lives += 1
        self.number = FailingMember.lives
        self.membership = MEMBERSHIP
        self.manager = None
        self.worker = SimpleNamespace(
            agent=SimpleNamespace(managers=()), session=SimpleNamespace(is_open=False)
        )
        self.note = ""
        self.certificate = SimpleNamespace(expiry="")

    async def run(self) -> None:
        if self.number == 1:
            raise ExceptionGroup("roles", [FailedPrecondition("the engine is out of its mind")])
        await asyncio.Event().wait()

    async def wait_ready(self) -> None:
        raise NotLeader("nobody leads")

    async def take_leave(self) -> None:
        pass


class Node(NodeProcess):
    def _new_member(self, membership: Membership) -> Member:
        member: Any = FailingMember()
        return member


async def test_a_failed_role_is_restarted_and_the_problem_is_shown(tmp_path: Path) -> None:
    FailingMember.lives = 0
    state_dir = tmp_path / "state"
    with StateDir(state_dir).lock():
        StateDir(state_dir).save(MEMBERSHIP)
    config = DaemonConfig(
        state_dir=state_dir, socket=tmp_path / "run" / "s.sock", engine_socket=tmp_path / "none"
    )
    node, stop, seen = Node(config), asyncio.Event(), set()
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        group.create_task(node.run(stop))
        while FailingMember.lives < 2 or node.info().local_state != "active":
            info = node.info()
            seen.add((info.local_state, info.error))
            await asyncio.sleep(0.01)
        stop.set()
    assert ("error", "the engine is out of its mind") in seen
    assert (tmp_path / "run").is_dir()  # made for the socket


@pytest.mark.parametrize(("number", "passes"), [(errno.EMFILE, True), (errno.EIO, False)])
async def test_only_a_lack_of_file_descriptors_restarts_roles(number: int, passes: bool) -> None:
    class Broken:
        async def run(self) -> None:
            async with asyncio.TaskGroup() as group:
                group.create_task(self.fail())

        async def fail(self) -> None:
            raise OSError(number, os.strerror(number))

    broken: Any = Broken()
    if passes:
        assert "Too many open files" in str(await end_of(broken))
    else:
        with pytest.raises(ExceptionGroup):
            await end_of(broken)


async def test_a_node_outside_a_cluster_cannot_leave(tmp_path: Path) -> None:
    state_dir = StateDir(tmp_path)
    node = NodeProcess(
        DaemonConfig(state_dir=tmp_path, socket=tmp_path / "s.sock", engine_socket=tmp_path / "no")
    )
    with pytest.raises(Unavailable):
        await node.leave(force=True)
    assert state_dir.load() is None
    assert node.info().local_state == "inactive"


class UnreadyMember(FailingMember):
    """Runs on, and is never ready."""

    def __init__(self) -> None:
        super().__init__()
        self.number = 0

    async def wait_ready(self) -> None:
        await asyncio.Event().wait()


class UnreadyNode(NodeProcess):
    def _new_member(self, membership: Membership) -> Member:
        member: Any = UnreadyMember()
        return member


async def test_a_node_stops_after_a_cancelled_join(tmp_path: Path) -> None:
    config = DaemonConfig(
        state_dir=tmp_path / "state", socket=tmp_path / "s.sock", engine_socket=tmp_path / "none"
    )
    node, stop = UnreadyNode(config), asyncio.Event()
    async with asyncio.timeout(20), asyncio.TaskGroup() as group:
        running = group.create_task(node.run(stop))
        while not hasattr(node, "_group"):
            await asyncio.sleep(0.01)
        joining = group.create_task(node._start_new(MEMBERSHIP))
        while node.info().local_state != "active":
            await asyncio.sleep(0.01)
        await asyncio.sleep(0)
        joining.cancel()
        await asyncio.wait([joining])
        stop.set()
        await running


async def test_a_locked_manager_keeps_its_state_whatever_is_requested(tmp_path: Path) -> None:
    unlock_key = new_unlock_key()
    state = StateDir(tmp_path / "state")
    with state.lock():
        state.save(MANAGER)
        lock = NodeLock(state.root)
        lock.begin(unlock_key)
        lock.complete()
        state.raft.mkdir()
        (state.raft / "kept").touch()
    config = DaemonConfig(
        state_dir=state.root, socket=tmp_path / "s.sock", engine_socket=tmp_path / "none"
    )
    node, stop = NodeProcess(config), asyncio.Event()
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        group.create_task(node.run(stop))
        while node.info().local_state != "locked":
            await asyncio.sleep(0.01)
        for asked in (
            node.init(InitRequest(force_new_cluster=True)),
            node.join(JoinRequest(remote_addrs=("127.0.0.1",), join_token="t")),
            node.restore(RestoreRequest(passphrase="p"), b""),
        ):
            with pytest.raises(Unavailable):
                await asked
        with pytest.raises(Unavailable, match="--force"):
            await node.leave(force=False)
        assert "is locked" in (await node.diagnose(list))[0].text
        with pytest.raises(Unauthenticated):
            await node.unlock(new_unlock_key())
        with pytest.raises(NotManager, match="needs to be unlocked"):
            node.store()
        with pytest.raises(FatalStorageError, match="certificate is missing"):
            await node.unlock(unlock_key)
        assert (state.raft / "kept").exists()
        assert node.info().local_state == "locked"
        await node.leave(force=True)
        assert node.info().local_state == "inactive"
        assert not state.raft.exists()
        assert not NodeLock(state.root).exists
        stop.set()


class Manager(FailingMember):
    """A manager that runs on."""

    def __init__(self) -> None:
        super().__init__()
        self.number = 0
        self.membership = MANAGER
        self.manager = SimpleNamespace(
            is_informed=False,
            check_majority_lost=self.wait_for_none,
            no_leader=lambda: NotLeader("nobody leads"),
        )

    async def wait_for_none(self) -> None:
        pass


class ManagingNode(NodeProcess):
    def _new_member(self, membership: Membership) -> Member:
        member: Any = Manager()
        return member


async def test_a_manager_that_fails_to_continue_alone_keeps_its_role(tmp_path: Path) -> None:
    state = StateDir(tmp_path / "state")
    with state.lock():
        state.save(MANAGER)
    config = DaemonConfig(
        state_dir=state.root, socket=tmp_path / "s.sock", engine_socket=tmp_path / "none"
    )
    node, stop = ManagingNode(config), asyncio.Event()
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        group.create_task(node.run(stop))
        while node.info().local_state != "active":
            await asyncio.sleep(0.01)
        for _ in range(2):  # the second time it must not be taken for a node without a cluster
            with pytest.raises(FailedPrecondition, match="holds no cluster state"):
                await node.init(InitRequest(force_new_cluster=True))
            assert node.info().local_state == "active"
        stop.set()
    assert state.load() == MANAGER


async def test_the_first_of_several_locked_managers_can_be_unlocked(tmp_path: Path) -> None:
    unlock_key = new_unlock_key()
    state = StateDir(tmp_path / "state")
    with state.lock():
        state.save(msgspec.structs.replace(MEMBERSHIP, role="manager", raft_id=1))
        lock = NodeLock(state.root)
        lock.begin(unlock_key)
        lock.complete()
    config = DaemonConfig(
        state_dir=state.root, socket=tmp_path / "s.sock", engine_socket=tmp_path / "none"
    )
    node, stop = Node(config), asyncio.Event()
    FailingMember.lives = 1
    async with asyncio.timeout(60), asyncio.TaskGroup() as group:
        group.create_task(node.run(stop))
        while node.info().local_state != "locked":
            await asyncio.sleep(0.01)
        await node.unlock(unlock_key)  # the key is valid, although there is no leader
        assert node.info().local_state == "active"
        stop.set()
