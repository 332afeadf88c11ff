"""The state of the last manager that left a cluster can be restored for some days."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from cluster.api.local_node import RetainedState
from cluster.ca.node_lock import NodeLock
from cluster.daemon.membership.addresses import NodeAddresses
from cluster.daemon.membership.cluster_init import join_cluster
from cluster.daemon.membership.membership_files import write_member
from cluster.daemon.membership.state_archive import KEPT_DAYS
from cluster.daemon.membership.state_dir import StateDir
from cluster.daemon.process import NodeProcess
from cluster.daemon.settings.config import DaemonConfig
from cluster.model.ids import SecretId
from cluster.model.meta import Meta
from cluster.model.services.secrets_configs import Secret, SecretSpec
from cluster.model.units import SECOND_NS
from tests.unit.cluster.daemon.first_manager import initialize, is_current
from tools.support.free_port import free_port

PASSWORD = Secret(id=SecretId("s1"), meta=Meta(), spec=SecretSpec(name="password", data=b"x"))


@asynccontextmanager
async def running(state_dir: StateDir) -> AsyncIterator[NodeProcess]:
    """Run a node without its engine."""
    directory = state_dir.root.parent
    config = DaemonConfig(
        state_dir=state_dir.root, socket=directory / "s.sock", engine_socket=directory / "none"
    )
    node, stop = NodeProcess(config), asyncio.Event()
    async with asyncio.timeout(120), asyncio.TaskGroup() as group:
        group.create_task(node.run(stop))
        while node.info().local_state == "inactive" or not await is_current(node):
            await asyncio.sleep(0.02)
        yield node
        stop.set()


def voters(node: NodeProcess) -> int:
    assert node._member is not None
    assert node._member.manager is not None
    return len(node._member.manager.raft.conf.voters)


async def leave(state_dir: StateDir, *, with_secret: bool) -> RetainedState | None:
    async with running(state_dir) as node:
        if with_secret:
            await node.store().update(lambda tx: tx.create(PASSWORD))
        kept = await node.leave(force=True)
        assert node.info().local_state == "inactive"
    assert state_dir.load() is None
    assert not state_dir.raft.exists()
    return kept


async def test_a_cluster_can_be_restored_after_its_last_manager_has_left(tmp_path: Path) -> None:
    state_dir = StateDir(tmp_path / "state")
    initialize(state_dir)
    kept = await leave(state_dir, with_secret=True)
    assert kept is not None
    place = Path(kept.directory)
    days = (kept.until / SECOND_NS - place.stat().st_mtime) / 86_400
    assert KEPT_DAYS - 1 < days < KEPT_DAYS + 1

    initialize(state_dir)  # another cluster, without anything worth keeping
    assert await leave(state_dir, with_secret=False) is None
    assert list(place.parent.iterdir()) == [place]

    shutil.copytree(place, state_dir.root, dirs_exist_ok=True)  # as `cp -a` does
    async with running(state_dir) as node:
        secret = node.store().view().secret(PASSWORD.id)
        assert secret is not None
        assert secret.spec == PASSWORD.spec


async def test_a_manager_that_leaves_without_a_quorum_keeps_its_state(tmp_path: Path) -> None:
    first, second = (StateDir(tmp_path / name / "state") for name in ("first", "second"))
    for state_dir in (first, second):
        state_dir.root.parent.mkdir()
    initialize(first)
    async with running(first) as node:
        cluster, mine = node.store().view().cluster, first.load()
        assert cluster is not None
        assert mine is not None
        port = free_port()
        membership, keys = await join_cluster(
            mine.managers,
            cluster.manager_token,
            "active",
            NodeAddresses(f"127.0.0.1:{port}", "127.0.0.1", f"127.0.0.1:{port}"),
        )
        with second.lock():
            write_member(second, NodeLock(second.root), membership, keys, None)
        async with running(second):
            while voters(node) < 2:
                await asyncio.sleep(0.02)
        kept = await node.leave(force=True)
    assert kept is not None
    assert StateDir(Path(kept.directory)).load() == mine
