"""A leader and three nodes that make backups of real files, over real connections."""

import asyncio
import os
import time
from collections.abc import Awaitable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import Mock

from msgspec.structs import replace

from cluster.dispatcher.node_requests import NodeRequests
from cluster.features.backups.findings import backup_findings
from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.leader.repositories import Repositories
from cluster.features.backups.node.stored_backup import StoredBackup
from cluster.features.backups.rules.groups import (
    BackupGroup,
    backup_sets,
    groups_of,
    with_backups,
)
from cluster.features.backups.rules.own_backups import WantedBackup, plan_volumes
from cluster.features.backups.rules.restore_plan import RestoreOptions, RestorePlan
from cluster.features.volumes.leader.control import VolumeControl
from cluster.model.ids import NodeId
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume import (
    NodeVolume,
    VolumeBackup,
    VolumeHome,
)
from cluster.rpc.messages import LineOrder
from cluster.runtime.clock import SystemClock
from stack.engine_api.backup_policy import BackupPolicy
from tests.support.memory_store import MemoryStore
from tests.support.volume_trees import MIB, digest
from tests.unit.cluster.features.volumes.volume_nodes import FakeNode
from tools.support.builders import counting_ids, make_cluster, make_node, make_service
from tools.support.stored_backups import stored_file

NAMES = ("data", "logs")


class Lab:
    """Node a has the volumes of one service, b and c can keep backups."""

    def __init__(self, directory: Path, names: tuple[str, ...], size_bytes: int) -> None:
        self.names = names
        homes = dict.fromkeys(self.names, VolumeHome(node_id=NodeId("a"), node_name="a"))
        self.store = MemoryStore(replace(make_cluster(), volume_homes=homes))
        self.requests = NodeRequests(self.store, self.order_line, counting_ids("o"))
        self.volumes = VolumeControl(self.store, self.requests, SystemClock(), counting_ids("j"))
        self.repositories = Repositories(
            self.store, self.requests, Mock(tasks=directory / "leader")
        )
        loops = list(self.volumes.loops)
        self.control = BackupControl(
            self.store,
            self.requests,
            self.volumes,
            self.repositories,
            SystemClock(),
            counting_ids("r"),
        )
        self.runs = self.control.runs
        self.volumes.loops = loops  # the tests begin all work on backups themselves
        self.said: list[str] = []
        self.new_id, self.addr, self.sent = counting_ids("l"), "", 0
        self.nodes = {name: self.add_node(name, directory) for name in "abc"}
        self.a, self.b, self.c = self.nodes.values()
        for name in self.names:
            self.a.data(name).mkdir(parents=True)
            (self.a.data(name) / "file").write_bytes(os.urandom(size_bytes))
        self.ask(backups=1)
        pace = self.runs.deliveries._pace

        async def count(size_bytes: int) -> None:
            self.sent += size_bytes
            await pace(size_bytes)

        self.runs.deliveries._pace = count

    def add_node(self, name: str, directory: Path) -> FakeNode:
        node = FakeNode(name, directory, self.store)
        volumes = tuple(NodeVolume(name=one) for one in self.names if name == "a")
        self.store.put(replace(make_node(name, addr=node.address), volumes=volumes))
        return node

    async def order_line(self, node_id: NodeId) -> None:
        self.nodes[node_id].lines.receive((LineOrder(id=self.new_id(), addr=self.addr),))

    def ask(self, *constraints: str, **policy: Any) -> None:
        options = VolumeOptions(labels=BackupPolicy(**policy).labels())
        mounts = tuple(Mount(source=n, target=f"/{n}", volume_options=options) for n in self.names)
        service = make_service("db", constraints=constraints)
        container = ContainerSpec(image="db", mounts=mounts)
        template = replace(service.spec.task_template, container_spec=container)
        self.store.put(replace(service, spec=replace(service.spec, task_template=template)))

    @property
    def group(self) -> BackupGroup:
        [group] = groups_of(self.store.view())
        return group

    async def report(self) -> None:
        for node in self.nodes.values():
            backups, state = await node.backups.directories.list(), self.store.view()
            self.store.put(with_backups(state, state.node(node.id), backups))

    async def back_up(self) -> str:
        self.sent = 0
        errors = await self.runs._back_up(groups_of(self.store.view()), self.said.append)
        await self.report()
        return "; ".join(filter(None, errors.values()))

    def plan(self, backup_id: str = "", name: str = "data", **options: bool) -> RestorePlan:
        wanted = WantedBackup(backup_id, None, RestoreOptions(**options))
        return plan_volumes(self.store.view(), [name], wanted, SystemClock().now())

    async def restore(self, plan: RestorePlan) -> None:
        await self.control.restores.restore(plan, self.said.append)

    async def run_now(self, name: str = "data") -> None:
        """Back up as a user asks for it, while the nodes report."""
        await self.reporting(self.runs.run_now([name], self.said.append))

    async def reporting(self, work: Awaitable[None]) -> None:
        """Run work of the leader while the nodes report, more rarely on a busy machine."""
        running = asyncio.ensure_future(work)
        pause_s = 0.02
        while not (await asyncio.wait([running], timeout=pause_s))[0]:
            began_s = time.monotonic()
            await self.report()
            pause_s = min(0.02 + 10 * (time.monotonic() - began_s), 0.5)
        await self.report()  # of what the work has removed at its end
        running.result()

    def backups(self, name: str = "data") -> list[tuple[str, VolumeBackup]]:
        return [(n.id, c) for n in self.store.view().nodes for c in n.backups if c.volume == name]

    def regular_backups(self, name: str = "data") -> list[tuple[str, VolumeBackup]]:
        """The backups without the extra ones, which nodes keep only while they have room."""
        return [(node, backup) for node, backup in self.backups(name) if not backup.is_extra]

    def stored(self, node: str, backup: VolumeBackup) -> StoredBackup:
        top = self.nodes[node].engine.root.parent / "stackyard-copies"
        return StoredBackup(top / backup.volume / backup.id)

    def file(self, node: str, backup: VolumeBackup, name: str = "file") -> Path:
        """Where a backup has the content of a small file."""
        return stored_file(self.stored(node, backup).directory, name)

    def digest(self, node: str, backup: VolumeBackup) -> Any:
        return _digest_of(self.stored(node, backup))

    def newest(self) -> list[Any]:
        """The digests of the newest backups of one moment; they agree with their checksums."""
        found = backup_sets(self.store.view(), self.names)[0]
        stored = [self.stored(found.node.id, one) for one in found.backups]
        assert not any(one.damaged_files() for one in stored)
        return [_digest_of(one) for one in stored]

    def present(self) -> list[Any]:
        return [digest(self.a.data(name)) for name in self.names]

    def change(self) -> None:
        for name in self.names:
            with (self.a.data(name) / "file").open("r+b") as file:
                file.seek(MIB)
                file.write(os.urandom(4096))

    def findings(self, later_s: int = 0) -> list[str]:
        now = Timestamp(SystemClock().now() + later_s * SECOND_NS)
        return [
            one.text
            for one in backup_findings(self.store.view(), now, self.runs.turns.backup_delay)
        ]


def _digest_of(backup: StoredBackup) -> Any:
    with TemporaryDirectory() as clone, ThreadPoolExecutor(1) as thread:
        thread.submit(asyncio.run, backup.clone(Path(clone))).result()
        return digest(Path(clone))
