"""The work of features that grows with the state runs outside the event loop."""

import asyncio
import threading
from types import SimpleNamespace

import pytest

from cluster.features.backups.leader import control, restore_tests
from cluster.features.backups.leader.runs import BackupRuns
from cluster.features.backups.rules import plans
from cluster.features.doctor.findings import cluster as diagnosis
from cluster.features.doctor.leader.queries import Doctor
from cluster.features.volumes import routes
from cluster.model.messages.diagnosis import finding
from cluster.runtime.clock import SystemClock
from tests.support.memory_store import MemoryStore
from tools.support.builders import make_cluster


def threads_of(monkeypatch: pytest.MonkeyPatch, module, name: str) -> list[threading.Thread]:
    """Return a list that gets the thread of each call of a function."""
    threads = []
    real = getattr(module, name)

    def observed(*arguments):
        threads.append(threading.current_thread())
        return real(*arguments)

    monkeypatch.setattr(module, name, observed)
    return threads


async def test_the_doctor_examines_the_state_in_a_thread_and_the_leader_in_the_loop(monkeypatch):
    def lagging():
        asyncio.get_running_loop()  # as the tracker of Raft's members does
        return ()

    async def no_responses(*_, **__):
        return {}

    def name_thread(*_):
        return [finding("note", "volumes.stale", None, threading.current_thread().name, "")]

    threads = threads_of(monkeypatch, diagnosis, "storage_findings")
    dispatcher = SimpleNamespace(queries=SimpleNamespace(run=no_responses), lagging=lagging)
    store = MemoryStore(make_cluster())
    doctor = Doctor(store, dispatcher, SystemClock(), str, [name_thread], of_state=[name_thread])
    texts = {one.text for one in await doctor.diagnose()}
    [thread] = threads
    assert thread is not threading.current_thread()
    assert {thread.name, threading.current_thread().name} <= texts


async def test_volumes_and_their_backups_are_listed_in_a_thread(manager, monkeypatch):
    of_volumes = threads_of(monkeypatch, routes, "volumes_json")
    of_backups = threads_of(monkeypatch, control, "backups_json")
    assert (await manager("GET", "/stackyard/volumes"))[0] == 200
    assert of_volumes == of_backups != []
    assert threading.current_thread() not in of_volumes


async def test_due_backups_and_restore_tests_are_found_in_a_thread(monkeypatch):
    of_runs = threads_of(monkeypatch, plans, "due_groups")
    of_tests = threads_of(monkeypatch, restore_tests, "due_restore_tests")
    monkeypatch.setattr(restore_tests, "LOOK_EVERY_S", 0.01)
    store = MemoryStore(make_cluster())
    runs = BackupRuns(store, None, SystemClock(), str)
    tests = restore_tests.RestoreTests(store, None, runs, SystemClock(), str)
    async with asyncio.TaskGroup() as group:
        loops = [group.create_task(runs.run()), group.create_task(tests.run())]
        while not (of_runs and of_tests):
            await asyncio.sleep(0.01)
        for loop in loops:
            loop.cancel()
    assert threading.current_thread() not in of_runs + of_tests
