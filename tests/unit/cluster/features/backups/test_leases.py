"""A node renews the leases of all its tasks, however many volumes one of them has."""

import asyncio
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from cluster.features.backups.node.fences import VolumeFences
from cluster.model.services.container import ContainerSpec, Mount, VolumeOptions
from cluster.model.tasks.observed_container import ObservedContainer
from cluster.model.tasks.task import Task
from cluster.model.volumes.volume_recovery import LEASE_VOLUMES, Lease
from stack.engine_api.backup_policy import BackupPolicy
from tools.support.builders import make_service, make_task


def task_with(name: str, volumes: int) -> Task:
    options = VolumeOptions(labels=BackupPolicy(backups=1, failover_after_s=60).labels())
    mounts = (
        Mount(source=f"{name}-{n}", target=f"/{n}", volume_options=options) for n in range(volumes)
    )
    task = make_task(name, make_service(name))
    container = ContainerSpec(image="db", mounts=tuple(mounts))
    return replace(task, spec=replace(task.spec, container_spec=container))


async def test_more_volumes_than_one_request_holds_are_renewed_in_parts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def manager(request: Lease) -> Lease:
        asked = msgspec.msgpack.decode(msgspec.msgpack.encode(request), type=Lease)
        return Lease(volumes=asked.volumes - {"lost-0"})

    monkeypatch.setattr(VolumeFences, "_guard", lambda *_: None)  # there is no container to guard
    fences = VolumeFences(tmp_path, manager)
    for task in (task_with("many", LEASE_VOLUMES), task_with("other", 1), task_with("lost", 1)):
        fences.follow(task, ObservedContainer(container_id=task.id, phase="running"))
        (tmp_path / task.id).unlink()
    async with asyncio.TaskGroup() as group, asyncio.timeout(60):
        running = group.create_task(fences.run())
        while not (tmp_path / "other").exists():
            await asyncio.sleep(0.01)
        running.cancel()
    assert sorted(path.name for path in tmp_path.iterdir()) == ["many", "other"]


async def test_leases_are_endless_only_while_the_leader_knows_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    responses: asyncio.Queue[Lease] = asyncio.Queue()
    asked = asyncio.Event()
    reported: list[bool] = []

    async def manager(request: Lease) -> Lease:
        asked.set()
        return replace(await responses.get(), volumes=request.volumes)

    async def after(**response: bool) -> tuple[bool, bool]:
        """Return whether the node reports that it is unfenced, and whether its lease is endless."""
        await asked.wait()
        asked.clear()
        responses.put_nowait(Lease(**response))
        await asked.wait()
        return reported[-1], (tmp_path / "db").read_text().endswith(" inf")

    monkeypatch.setattr(VolumeFences, "_guard", lambda *_: None)
    monkeypatch.setattr("cluster.features.backups.node.fences.RENEW_S", 0)
    fences = VolumeFences(tmp_path, manager, report_unfenced=reported.append)
    fences.follow(task_with("db", 1), ObservedContainer(container_id="db", phase="running"))
    async with asyncio.TaskGroup() as group, asyncio.timeout(60):
        running = group.create_task(fences.run())
        assert await after(is_needless=True, is_endless=True) == (True, False)  # an earlier report
        assert await after(is_needless=True, is_endless=True) == (True, True)
        VolumeFences(tmp_path, manager, report_unfenced=reported.append)  # as after a restart
        assert reported[-1]
        assert await after() == (False, False)
        running.cancel()
