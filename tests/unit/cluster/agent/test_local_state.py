import asyncio
import stat
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import msgspec
import pytest

from cluster.agent.local_state import FILE_NAME, SavedState
from cluster.errors import FatalStorageError
from cluster.model.services.container import ContainerSpec
from cluster.model.tasks.task import TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.rpc.messages import TaskStatusUpdate
from tests.unit.cluster.agent.tasks import a_task
from tools.support.local_states import file_key, local_state

TASK = a_task("one")
SAVED = SavedState(
    tasks=(TASK,),
    statuses=(TaskStatusUpdate(task_id=TASK.id, status=TaskStatus(state=TaskState.RUNNING)),),
)


async def written(directory: Path, saved: SavedState) -> None:
    state = local_state(directory)
    async with asyncio.TaskGroup() as group:
        running = group.create_task(state.run())
        await asyncio.sleep(0)
        state.changed(lambda: saved)
        running.cancel()


async def test_a_saved_state_can_be_loaded(tmp_path: Path) -> None:
    await written(tmp_path, SAVED)
    assert local_state(tmp_path).load() == SAVED


async def test_only_the_owner_may_read_it(tmp_path: Path) -> None:
    await written(tmp_path, SAVED)
    assert stat.S_IMODE((tmp_path / FILE_NAME).stat().st_mode) == 0o600


async def test_changes_are_saved_while_the_agent_runs(tmp_path: Path) -> None:
    state = local_state(tmp_path)
    async with asyncio.TaskGroup() as group:
        running = group.create_task(state.run())
        state.changed(lambda: SAVED)
        async with asyncio.timeout(60):
            while not (tmp_path / FILE_NAME).exists():
                await asyncio.sleep(0.01)
        assert local_state(tmp_path).load() == SAVED
        running.cancel()


class LateThreads(ThreadPoolExecutor):
    """Begins what it was given only when it is let."""

    def __init__(self) -> None:
        super().__init__(1)
        self.given = asyncio.Event()
        self.let = threading.Event()

    def submit(self, work: Any, /, *arguments: Any, **named: Any) -> Any:
        def late() -> Any:
            self.let.wait()
            return work(*arguments, **named)

        self.given.set()
        return super().submit(late)


async def test_a_late_write_does_not_replace_a_newer_state(tmp_path: Path) -> None:
    threads = LateThreads()
    asyncio.get_running_loop().set_default_executor(threads)
    state = local_state(tmp_path)
    async with asyncio.TaskGroup() as group:
        running = group.create_task(state.run())
        state.changed(SavedState)
        await threads.given.wait()
        state.changed(lambda: SAVED)
        running.cancel()
    threads.let.set()
    threads.shutdown()
    assert local_state(tmp_path).load() == SAVED


async def test_environment_variables_are_encrypted_on_disk(tmp_path: Path) -> None:
    container = ContainerSpec(image="app:1", env=("PASSWORD=canary",))
    spec = msgspec.structs.replace(TASK.spec, container_spec=container)
    await written(tmp_path, SavedState(tasks=(msgspec.structs.replace(TASK, spec=spec),)))
    assert not [path for path in tmp_path.iterdir() if b"canary" in path.read_bytes()]
    [kept] = local_state(tmp_path).load().tasks
    assert kept.spec.container_spec == container


async def test_a_state_sealed_with_another_key_is_put_aside(tmp_path: Path) -> None:
    await written(tmp_path, SAVED)
    (tmp_path / "key").unlink()
    assert local_state(tmp_path).load() == SavedState()


def test_a_missing_file_is_an_empty_state(tmp_path: Path) -> None:
    assert local_state(tmp_path).load() == SavedState()


def test_a_broken_file_is_put_aside(tmp_path: Path) -> None:
    (tmp_path / FILE_NAME).write_text('{"tasks": [')
    assert local_state(tmp_path).load() == SavedState()
    assert (tmp_path / "agent.broken").exists()


def test_a_newer_format_is_refused(tmp_path: Path) -> None:
    (tmp_path / FILE_NAME).write_bytes(file_key(tmp_path).seal(b'{"format": 99}'))
    with pytest.raises(FatalStorageError, match="newer version"):
        local_state(tmp_path).load()


async def test_a_write_that_still_waits_for_its_thread_is_made_at_the_end(tmp_path: Path) -> None:
    state = local_state(tmp_path)
    is_encoded = asyncio.Event()
    is_over = threading.Event()
    busy = ThreadPoolExecutor(1)
    busy.submit(is_over.wait, 60)
    asyncio.get_running_loop().set_default_executor(busy)

    def current() -> SavedState:
        is_encoded.set()
        return SAVED

    async with asyncio.TaskGroup() as group:
        running = group.create_task(state.run())
        state.changed(current)
        await is_encoded.wait()
        running.cancel()
    found = local_state(tmp_path).load()
    is_over.set()
    assert found == SAVED
