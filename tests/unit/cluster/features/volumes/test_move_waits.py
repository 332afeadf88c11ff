"""A move does not keep the clients of its service waiting for links, the leader or the disk."""

import asyncio
import errno
import os
import socket
import threading
from pathlib import Path

import pytest

from cluster.features.volumes.leader.pipes import pipe
from cluster.features.volumes.node import direct_links, handlers
from cluster.features.volumes.node.file_contents import SYNC_BYTES
from cluster.features.volumes.node.mirror import Mirror
from cluster.features.volumes.steps import ApplyPatches, SendPatches
from cluster.model.ids import NodeId
from cluster.model.volumes.volume import LINK_PORT
from cluster.rpc.running_request import RunningRequest
from tests.support.root_mark import needs_root
from tests.support.volume_trees import MIB, digest
from tests.unit.cluster.features.backups.backup_lab import Lab
from tests.unit.cluster.features.volumes.volume_nodes import connected


@pytest.fixture
async def lab(tmp_path: Path):
    """Nodes that have direct links."""
    lab = Lab(tmp_path, ("data",), MIB)
    async with connected(lab.requests, lab.nodes.values(), lab.volumes.run) as lab.addr:
        yield lab


@needs_root
async def test_a_move_tries_a_failed_direct_link_only_once(lab: Lab, monkeypatch) -> None:
    attempts = []
    listen = direct_links.listen
    monkeypatch.setattr(direct_links, "listen", lambda *at: attempts.append(at) or listen(*at))
    monkeypatch.setattr("cluster.features.volumes.leader.transfers.REPORTING_S", 0)
    target = lab.store.view().node(NodeId("b"))
    with socket.create_server((target.address, LINK_PORT)):
        job_id = lab.volumes.move("data", target)
        async with asyncio.timeout(120):
            while not lab.volumes.job(job_id).is_done:
                await asyncio.sleep(0.01)
    assert not lab.volumes.job(job_id).error
    assert digest(lab.b.data()) == digest(lab.a.data())
    assert len(attempts) == 1


@pytest.mark.parametrize(
    ("limits", "expected"),
    [({}, 2), ({"idle_s": 600}, 9), ({"pace": lambda _: asyncio.sleep(0)}, 9)],
)
async def test_only_a_limited_source_waits_for_the_leader_at_each_chunk(
    lab: Lab, monkeypatch, limits, expected
) -> None:
    async def produce(_step, _received, send):
        for _ in range(8):
            await send(bytes(MIB))

    async def consume(_step, received, _send):
        assert sum([len(chunk) async for chunk in received]) == 8 * MIB

    lab.a.steps.handle(handlers.streaming(SendPatches, produce))
    lab.b.steps.handle(handlers.streaming(ApplyPatches, consume))
    grants = []
    send = RunningRequest.send
    monkeypatch.setattr(RunningRequest, "send", lambda *given: grants.append(1) or send(*given))
    source = lab.store.view().node(NodeId("a")), SendPatches(volume="data", transfer_id="t")
    target = lab.store.view().node(NodeId("b")), ApplyPatches(volume="data", transfer_id="t")
    assert await pipe(lab.requests, source, target, **limits) == (8 * MIB, False)
    assert len(grants) == expected


@needs_root
@pytest.mark.parametrize(("is_quiet", "expected"), [(False, 3), (True, 0)])
def test_a_mirror_is_synced_in_portions_only_while_the_service_runs(
    tmp_path: Path, monkeypatch, is_quiet, expected
) -> None:
    (tmp_path / "_data").mkdir()
    table = tmp_path / "_data/table"
    table.touch()
    mirror = Mirror(table.parent, tmp_path / "mirror", notes_changes=True)
    mirror.update(is_quiet=False)
    table.write_bytes(b"x" * 3 * SYNC_BYTES)
    syncs = []
    monkeypatch.setattr(os, "fdatasync", syncs.append)
    monkeypatch.setattr("cluster.features.volumes.node.files.room_at", lambda _: 1 << 30)
    mirror.update(is_quiet=is_quiet)
    assert len(syncs) == expected


async def test_data_is_synced_while_it_arrives_and_a_late_disk_error_counts(
    tmp_path: Path, monkeypatch
) -> None:
    is_syncing = threading.Event()
    has_arrived = threading.Event()

    def failing_sync(_):
        is_syncing.set()
        has_arrived.wait(60)
        raise OSError(errno.EIO, "the disk has failed")

    async def receive(_):
        assert await asyncio.to_thread(is_syncing.wait, 60)
        has_arrived.set()

    monkeypatch.setattr(handlers, "write_out", failing_sync)
    with pytest.raises(OSError, match="the disk has failed"):
        await handlers.syncing(tmp_path, receive)
