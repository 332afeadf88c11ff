"""Replicas that begin on one empty directory do not take each other for an interrupted start."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.engine.engine import Engine
from cluster.model.ids import TaskId
from cluster.model.services.container import HealthCheck, Mount
from cluster.model.tasks.task import Task
from stack.engine_api.anonymous_volumes import KEEPS_LABEL
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.integration.conftest import RealEngine
from tests.integration.nodes import MARKS, S, a_node, a_task

pytestmark = MARKS

CHECK_INTERVAL_NS = 200_000_000


def replica(engine: RealEngine, slot: int, data: Path) -> Task:
    task = a_task(
        engine,
        TaskId(f"replica{slot}".ljust(25, "x")),
        mounts=(Mount(type="bind", source=str(data), target="/data"),),
        health_check=HealthCheck(test=("CMD-SHELL", "true"), interval=CHECK_INTERVAL_NS),
    )
    return replace(task, slot=slot, service_labels={NAMESPACE_LABEL: "shop", KEEPS_LABEL: "true"})


async def test_a_replica_that_is_not_yet_known_to_run_causes_no_warning(
    engine: RealEngine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = engine.shared / "together"
    data.mkdir()
    first, second = replica(engine, 1, data), replica(engine, 2, data)
    is_held, may_start = asyncio.Event(), asyncio.Event()
    start = Engine.start

    async def hold_the_first_start(client: Engine, container_id: str) -> None:
        if not is_held.is_set():
            is_held.set()
            await may_start.wait()
        await start(client, container_id)

    monkeypatch.setattr(Engine, "start", hold_the_first_start)
    async with a_node(engine, tmp_path) as node:
        node.assign(first)
        await is_held.wait()
        (data / "rows").touch()  # a container can write before the event of its start has arrived
        node.assign(first, second)
        assert not (await node.reaches(S.RUNNING, second.id)).warnings
        may_start.set()
        assert not (await node.reaches(S.RUNNING, first.id)).warnings
