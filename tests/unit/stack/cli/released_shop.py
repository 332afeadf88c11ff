"""A stack whose releases succeed or fail as a test says."""

import json
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.features.doctor.findings.rollbacks import rollback_findings
from cluster.model.units import SECOND_NS
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import START, ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tests.unit.cluster.api.watched_commands import run_watched
from tests.unit.stack.engine_server import EngineServer, serving
from tools.support.builders import make_task

NOW_S = START / SECOND_NS
DEPLOY = ("deploy", "--resolve-image", "never", "--stable", "0")


@dataclass
class Shop:
    node: MemoryNode
    api: HeaderClient
    host: str
    capsys: pytest.CaptureFixture[str]

    async def stack(self, *words: str, code: int = 0) -> str:
        found = await run_watched(self.node, ["-H", self.host, *words])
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
