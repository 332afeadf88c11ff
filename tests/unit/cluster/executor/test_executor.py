"""What the executor reads from its engine; its calls are tested on a real one."""

import asyncio
from pathlib import Path
from typing import Any

import msgspec
import pytest

from cluster.agent.task_dependencies import TaskDependencies
from cluster.engine.api_version import ApiVersion
from cluster.errors import NotFound
from cluster.executor.engine_networks import EngineNetworks
from cluster.executor.executor import DockerExecutor
from cluster.model.ids import ClusterId, ServiceId, TaskId
from cluster.model.images.registry_login import RegistryAuth, RegistryLogin
from cluster.model.messages.logs import LogOptions
from cluster.model.services.container import ContainerSpec
from cluster.model.services.service import TaskExtensions
from cluster.model.tasks.task import Task
from cluster.rpc.messages import AssignmentsMessage
from stack.engine_api.anonymous_volumes import KEEPS_LABEL
from stack.engine_api.extensions import PreStartStep
from tests.unit.cluster.executor.tasks import a_task
from tools.support.fake_networks import no_networks

CLUSTER = ClusterId("c")


class Run:
    """One run of the engine."""

    newest = ApiVersion(1, 41)
    is_over = False

    def has_ended(self) -> bool:
        return self.is_over


class NamedEngine:
    """An engine that makes containers and counts how often it was asked what it is."""

    def __init__(self) -> None:
        self.name = "old"
        self.run = Run()
        self.questions = 0
        self.made: list[dict[str, Any]] = []

    async def ping(self, timeout_s: float) -> None:
        pass

    async def info(self) -> dict[str, Any]:
        self.questions += 1
        return {"Name": self.name}

    async def running(self) -> Run:
        return self.run

    async def origin_source(self) -> str:
        return "nothing"

    async def image_volumes(self, image: str) -> list[str]:
        del image
        return []

    async def inspect(self, container_id: str) -> dict[str, Any]:
        return {"Id": container_id, "Mounts": []}

    async def create(self, name: str, payload: dict[str, Any], version: ApiVersion) -> str:
        del name, version
        self.made.append(payload)
        return f"c{len(self.made)}"


class SlowEngine(NamedEngine):
    """An engine whose containers run before their start returns."""

    def __init__(self) -> None:
        super().__init__()
        self.state = "created"
        self.has_started = asyncio.Event()

    async def start(self, container_id: str) -> None:
        del container_id
        self.state = "running"
        self.has_started.set()
        await asyncio.Event().wait()

    async def inspect(self, container_id: str) -> dict[str, Any]:
        return {"Id": container_id, "State": {"Status": self.state}, "Mounts": []}

    async def kill(self, container_id: str, signal: str) -> None:
        del signal
        self.state = "exited"
        raise NotFound(f"{container_id} has just ended")


class CountingEngine(NamedEngine):
    """An engine that notes its inspections and starts."""

    def __init__(self) -> None:
        super().__init__()
        self.calls: list[str] = []

    async def start(self, container_id: str) -> None:
        del container_id
        self.calls.append("start")

    async def inspect(self, container_id: str) -> dict[str, Any]:
        self.calls.append("inspect")
        settings = {"Config": {"Hostname": "a"}, "HostConfig": {}, "Mounts": []}
        return {"Id": container_id, "State": {"Status": "running"}, **settings}


class EmptyEngine(NamedEngine):
    """An engine without images, which notes the login of each pull."""

    def __init__(self) -> None:
        super().__init__()
        self.pulls: list[tuple[str, str | None]] = []

    async def create(self, name: str, payload: dict[str, Any], version: ApiVersion) -> str:
        raise NotFound("No such image")

    async def pull(self, image: str, login: str | None) -> None:
        self.pulls.append((image, login))
        raise NotFound("its registry does not have it")


class NoLogins(TaskDependencies):
    def registry_auth(self, service_id: ServiceId) -> RegistryAuth | None:
        del service_id
        return None


def with_a_step() -> Task:
    task = a_task(ContainerSpec(image="app:1"))
    extensions = TaskExtensions(pre_start=(PreStartStep(),))
    spec = msgspec.structs.replace(task.spec, extensions=extensions)
    return msgspec.structs.replace(task, spec=spec, steps=(0,))


async def test_settings_of_a_replaced_engine_are_read_again(tmp_path: Path) -> None:
    engine: Any = NamedEngine()
    made = EngineNetworks(engine, CLUSTER)
    executor = DockerExecutor(engine, CLUSTER, NoLogins(), tmp_path, tmp_path, no_networks(), made)
    task = a_task(ContainerSpec(image="app:1", env=("NODE={{.Node.Hostname}}",)))

    async def env_of_next_task() -> Any:
        another = msgspec.structs.replace(task, id=TaskId(f"task{len(engine.made)}"))
        await executor.controller(another, lambda: None).prepare()
        return engine.made[-1]["Env"]

    assert await env_of_next_task() == ["NODE=old"]
    assert await env_of_next_task() == ["NODE=old"]
    assert engine.questions == 1
    engine.run.is_over = True
    engine.name, engine.run = "new", Run()
    assert await env_of_next_task() == ["NODE=new"]


async def test_a_step_that_is_cancelled_during_its_start_is_stopped(tmp_path: Path) -> None:
    engine: Any = SlowEngine()
    made = EngineNetworks(engine, CLUSTER)
    executor = DockerExecutor(engine, CLUSTER, NoLogins(), tmp_path, tmp_path, no_networks(), made)
    controller = executor.controller(with_a_step(), lambda: None)
    async with asyncio.TaskGroup() as group:
        running = group.create_task(controller.run_step(0))
        await engine.has_started.wait()
        running.cancel()
    await controller.stop_steps()
    assert engine.state == "exited"


async def test_a_container_is_inspected_once_before_its_start(tmp_path: Path) -> None:
    engine: Any = CountingEngine()
    made = EngineNetworks(engine, CLUSTER)
    executor = DockerExecutor(engine, CLUSTER, NoLogins(), tmp_path, tmp_path, no_networks(), made)
    controller = executor.controller(a_task(service_labels={KEEPS_LABEL: "true"}), lambda: None)
    await controller.prepare()
    await controller.start()
    assert engine.calls == ["inspect", "start", "inspect"]


async def test_a_followed_log_ends_with_a_task_whose_steps_never_ran(tmp_path: Path) -> None:
    engine: Any = NamedEngine()
    made = EngineNetworks(engine, CLUSTER)
    executor = DockerExecutor(engine, CLUSTER, NoLogins(), tmp_path, tmp_path, no_networks(), made)
    task = with_a_step()
    await executor.controller(task, lambda: None).prepare()
    follow = LogOptions(is_followed=True)
    async with asyncio.timeout(60):
        assert [lines async for lines in executor.log(task, follow, lambda: False)] == []


async def test_credentials_of_a_service_are_sent_only_to_its_own_registry(tmp_path: Path) -> None:
    images = ("registry.example:5000/web:1", "busybox:1", "registry.example:5000/tools:1")
    steps = tuple(PreStartStep(template={"ContainerSpec": {"Image": image}}) for image in images)
    task = a_task(ContainerSpec(image=images[0]), extensions=TaskExtensions(pre_start=steps))
    login = RegistryLogin(service_id=task.service_id, auth=RegistryAuth(encoded="secret"))
    source = TaskDependencies()
    source.apply(AssignmentsMessage(sequence=0, is_complete=True, logins=(login,)))
    engine: Any = EmptyEngine()
    made = EngineNetworks(engine, CLUSTER)
    executor = DockerExecutor(engine, CLUSTER, source, tmp_path, tmp_path, no_networks(), made)
    controller = executor.controller(task, lambda: None)
    for number in range(len(images)):
        with pytest.raises(NotFound):
            await controller.run_step(number)
    assert engine.pulls == list(zip(images, ("secret", None, "secret"), strict=True))
