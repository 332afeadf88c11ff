"""A stack whose releases succeed or fail as a test says."""

import asyncio
import json
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.commands.deployments.rollouts import Rollouts
from cluster.features.doctor.findings.rollbacks import rollback_findings
from cluster.model.ids import NewId
from cluster.model.units import SECOND_NS
from cluster.store.transaction import Transaction
from stack.cli.main import run
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import START, ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tests.unit.stack.engine_server import EngineServer, serving
from tools.support.builders import counting_ids, make_task

NOW_S = START / SECOND_NS
DEPLOY = ("deploy", "--resolve-image", "never", "--stable", "0")
TICK_S = 0.05


@dataclass
class Shop:
    node: MemoryNode
    api: HeaderClient
    host: str
    capsys: pytest.CaptureFixture[str]
    new_id: NewId = field(default_factory=counting_ids)

    async def stack(self, *words: str, code: int = 0) -> str:
        """Run a command; meanwhile time passes, and the leader watches the deployments."""
        command = asyncio.ensure_future(asyncio.to_thread(run, ["-H", self.host, *words]))
        while not command.done():
            await self.node.store().update(self._watch_deployments)
            await asyncio.wait([command], timeout=TICK_S)
            self.node.memory.clock.advance(TICK_S)
        found = command.result()
        out, err = self.capsys.readouterr()
        assert found == code, err + out
        return out + err

    async def start(self, age_s: float = 0, **services: Any) -> None:
        """Deploy services, and give each a running task."""
        Path("compose.yml").write_text(json.dumps({"name": "shop", "services": services}))
        await self.stack(*DEPLOY, "--detach")
        for name in services:
            self.put_task(name, name, at=NOW_S - age_s)

    def put_task(self, task_id: str, name: str, message: str = "", **members: Any) -> None:
        service = self.node.memory.view().service_by_name(f"shop_{name}")
        task = make_task(task_id, service, node="n1", **members)
        status = replace(task.status, message=message)
        self.node.memory.put(replace(task, status=status, service_labels=service.spec.labels))

    def findings(self) -> list[str]:
        return [one.text for one in rollback_findings(self.node.memory.view())]

    def _watch_deployments(self, tx: Transaction) -> None:
        rollouts = Rollouts()
        for name in rollouts.all_keys(tx.state):
            tx.carry_out(rollouts.reconcile(tx.state, name, tx.now, self.new_id))


@pytest.fixture
async def shop(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Shop]:
    monkeypatch.chdir(tmp_path)
    node = MemoryNode()
    clock = ManualClock()
    with serving(EngineServer(), tmp_path):
        async with cluster_client(HeaderClient, node, clock, tmp_path) as api:
            node.memory.clock = clock
            yield Shop(node, api, f"unix://{tmp_path}/stackd.sock", capsys)
