"""What tasks keep in anonymous volumes and in the VOLUMEs of images, on a real Docker Engine."""

import asyncio
import itertools
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.engine.engine import Engine
from cluster.executor.slots import slot_volumes
from cluster.executor.volumes.node_volumes import NodeVolumes
from cluster.locality.vanished import NEEDED_VOLUMES_LABEL
from cluster.model.ids import TaskId
from cluster.model.services.container import Mount
from cluster.model.services.service import TaskExtensions
from cluster.model.tasks.task import OneOff, Task
from cluster.model.volumes.volume import NodeVolume
from stack.engine_api.anonymous_volumes import KEEPS_LABEL, UNADOPTED_LABEL, anonymous_name
from stack.engine_api.extensions import PreStartStep
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.integration.conftest import RealEngine
from tests.integration.nodes import Node, S, a_node, a_task, until

pytestmark = pytest.mark.timeout(300)

DATA = anonymous_name("web", 1, "/data")
MODULES = anonymous_name("web", 1, "/app/modules")
OF_DOCKER = {NAMESPACE_LABEL: "shop"}
OF_STACK = {**OF_DOCKER, KEEPS_LABEL: "true"}
SAVES_AT_THE_END = ("sh", "-c", "trap 'echo saved >/data/dump; exit' TERM; sleep 999 & wait")


def make_images(engine: RealEngine) -> None:
    """Make app:1 and app:2, whose /data is empty and whose /app/modules names the version."""
    for version in ("1", "2"):
        script = f"mkdir -p /data /app/modules/lib; echo {version} >/app/modules/lib/version"
        body = {"Image": engine.image, "Entrypoint": ["sh", "-c", f"{script}; chown 70 /data"]}
        made = engine.api("POST", "/containers/create", body)["Id"]
        engine.api("POST", f"/containers/{made}/start")
        engine.api("POST", f"/containers/{made}/wait")
        config = {"Volumes": {"/data/": {}, "/app/modules": {}}}
        engine.api("POST", f"/commit?container={made}&repo=app&tag={version}", config)
        engine.api("DELETE", f"/containers/{made}")


@pytest.fixture(autouse=True)
def images(engine: RealEngine) -> Iterator[None]:
    make_images(engine)
    yield
    engine.clear()
    for name in volume_names(engine):
        engine.api("DELETE", f"/volumes/{name}")


def volume_names(engine: RealEngine) -> list[str]:
    names = (one["Name"] for one in engine.api("GET", "/volumes")["Volumes"] or ())
    return sorted(name for name in names if name.startswith("web."))


class Slot:
    """The tasks of one slot, as a manager would assign them."""

    def __init__(self, engine: RealEngine, node: Node, client: Engine) -> None:
        self.engine = engine
        self.node = node
        self.client = client
        self.tasks: dict[TaskId, Task] = {}
        self._numbers = itertools.count()
        self.volumes = NodeVolumes(client, node.executor.parts.slots.adoptions)

    def task(self, version: int, labels: dict[str, str] = OF_STACK, **container: object) -> Task:
        task_id = TaskId(f"task{next(self._numbers)}".ljust(25, "x"))
        made = a_task(self.engine, task_id, image=f"app:{version}", **container)
        spec = replace(made.spec, extensions=TaskExtensions(pull_policy="never"))
        return replace(made, service_labels=labels, spec=spec)

    def assign(self, task: Task) -> Task:
        self.tasks[task.id] = task
        self.node.assign(*self.tasks.values())
        return task

    async def run(self, task: Task) -> Task:
        await self.node.reaches(S.RUNNING, self.assign(task).id)
        return task

    async def stop(self, task: Task) -> None:
        self.assign(replace(self.tasks[task.id], desired_state=S.SHUTDOWN))
        await self.node.reaches(S.SHUTDOWN, task.id)

    async def update(self, old: Task, new: Task) -> Task:
        """Replace a task as a stop-first update does: the new container is created first."""
        await self.node.reaches(S.READY, self.assign(replace(new, desired_state=S.READY)).id)
        await self.stop(old)
        return await self.run(new)

    async def waits(self, task: Task) -> str:
        def error() -> str:
            status = self.node.status(task.id)
            return status.error if status else ""

        self.assign(task)
        await until(lambda: "waiting" in error(), 20)
        return error()

    async def inside(self, task: Task, script: str) -> str:
        command = {"Cmd": ["sh", "-ec", script], "AttachStdout": True, "AttachStderr": True}
        code, output = await self.client.execute(task.container_name, command)
        assert code == 0, output
        return output.decode().strip()

    async def reported(self, name: str, content: str) -> NodeVolume:
        async with asyncio.timeout(20):
            while True:
                for one in await self.volumes.list():
                    if (one.name, one.content) == (name, content):
                        return one
                await asyncio.sleep(0.2)

    async def follow(self) -> None:
        async with self.volumes.changes() as changes:
            async for _ in changes:
                pass


@asynccontextmanager
async def a_slot(engine: RealEngine, directory: Path) -> AsyncIterator[Slot]:
    async with a_node(engine, directory) as node, Engine(engine.socket) as client:
        slot = Slot(engine, node, client)
        async with asyncio.TaskGroup() as group:
            loops = [group.create_task(slot.follow())]
            loops.append(group.create_task(slot.volumes.watch(lambda: None)))
            yield slot
            for loop in loops:
                loop.cancel()


async def check_update(slot: Slot) -> None:
    inner = Mount(type="tmpfs", target="/app/modules/cache/of/tool")
    old = await slot.run(slot.task(1, mounts=(inner,)))
    assert await slot.inside(old, "stat -c %u /data; chown -R 71 /app/modules") == "70"
    await slot.reported(DATA, "empty")
    await slot.inside(old, "echo rows >/data/db")
    await slot.reported(DATA, "written")
    await slot.reported(MODULES, "given")

    new = await slot.update(old, slot.task(2))
    assert await slot.inside(new, "cat /data/db /app/modules/lib/version") == "rows\n2"


async def test_an_update_keeps_what_was_written_and_renews_the_rest(
    engine: RealEngine, tmp_path: Path
) -> None:
    async with a_slot(engine, tmp_path) as slot:
        await check_update(slot)
        slot.node.assign()
        await until(lambda: volume_names(engine) == [DATA])


async def test_an_update_does_the_same_with_user_namespaces(
    engine: RealEngine, tmp_path: Path
) -> None:
    with engine.with_user_namespaces(200_000):
        make_images(engine)
        async with a_slot(engine, tmp_path) as slot:
            await check_update(slot)


async def test_a_service_of_dockers_clients_keeps_its_data(
    engine: RealEngine, tmp_path: Path
) -> None:
    async with a_slot(engine, tmp_path) as slot:
        old = await slot.run(slot.task(1, OF_DOCKER))
        assert (await slot.reported(DATA, "empty")).is_empty
        await slot.inside(old, "touch /data/PG_VERSION; echo rows >/data/db")
        assert (await slot.reported(DATA, "written")).databases == (".",)
        new = await slot.update(old, slot.task(1, OF_DOCKER))
        assert await slot.inside(new, "cat /data/db") == "rows"


async def test_a_first_write_while_the_task_stops_is_kept(
    engine: RealEngine, tmp_path: Path
) -> None:
    async with a_slot(engine, tmp_path) as slot:
        old = await slot.run(slot.task(1, command=SAVES_AT_THE_END, stop_signal="SIGTERM"))
        new = await slot.update(old, slot.task(2))
        assert await slot.inside(new, "cat /data/dump") == "saved"


async def test_a_task_that_starts_first_waits_for_the_writer(
    engine: RealEngine, tmp_path: Path
) -> None:
    async with a_slot(engine, tmp_path) as slot:
        old = await slot.run(slot.task(1))
        await slot.inside(old, "echo rows >/data/db")
        new = slot.task(2)
        assert await slot.waits(new) == f"waiting: web.1 still writes to volume {DATA}"
        await slot.stop(old)
        assert await slot.inside(await slot.run(new), "cat /data/db") == "rows"


async def test_tasks_side_by_side_have_their_own_files_and_a_late_write_is_set_aside(
    engine: RealEngine, tmp_path: Path
) -> None:
    async with a_slot(engine, tmp_path) as slot:
        old = await slot.run(slot.task(1))
        new = await slot.run(slot.task(2))
        assert await slot.inside(old, "cat /app/modules/lib/version; touch /data/late") == "1"
        assert await slot.inside(new, "cat /app/modules/lib/version; ls /data") == "2"
        await slot.stop(old)
        await until(lambda: len(volume_names(engine)) == 3)
        (aside,) = set(volume_names(engine)) - {DATA, MODULES}
        files = Path(engine.api("GET", f"/volumes/{aside}")["Mountpoint"])
        await until((files / "late").exists)


async def test_a_task_gets_its_directory_back_if_its_successor_fails(
    engine: RealEngine, tmp_path: Path
) -> None:
    async with a_slot(engine, tmp_path) as slot:
        old = await slot.run(slot.task(1))
        failing = slot.assign(slot.task(2, command=("no-such-program",)))
        await slot.node.reaches(S.FAILED, failing.id)
        await slot.inside(old, "echo rows >/data/db")
        files = Path(engine.api("GET", f"/volumes/{DATA}")["Mountpoint"])
        assert (files / "db").read_text() == "rows\n"


async def test_a_step_has_the_data_and_the_new_files_of_its_task(
    engine: RealEngine, tmp_path: Path
) -> None:
    async with a_slot(engine, tmp_path) as slot:
        old = await slot.run(slot.task(1))
        await slot.inside(old, "echo rows >/data/db")
        migrate = {"Command": ["sh", "-c", "cat /app/modules/lib/version >>/data/db"]}
        step = PreStartStep(template={"ContainerSpec": migrate})
        new = slot.task(2)
        extensions = TaskExtensions(pull_policy="never", pre_start=(step,))
        new = replace(new, steps=(0,), spec=replace(new.spec, extensions=extensions))
        assert await slot.inside(await slot.update(old, new), "cat /data/db") == "rows\n2"


async def test_a_run_gets_the_data_only_while_its_service_is_stopped(
    engine: RealEngine, tmp_path: Path
) -> None:
    async with a_slot(engine, tmp_path) as slot:
        served = await slot.run(slot.task(1))
        await slot.inside(served, "echo rows >/data/db")
        beside = await slot.run(replace(slot.task(1), one_off=OneOff()))
        assert await slot.inside(beside, "ls /data") == ""
        await slot.stop(beside)
        await slot.stop(served)
        repair = await slot.run(replace(slot.task(1), one_off=OneOff()))
        assert await slot.inside(repair, "cat /data/db") == "rows"
        assert "a task of stack run still writes" in await slot.waits(slot.task(1))


@pytest.mark.parametrize("end", ["update", "crash", "removal"])
async def test_the_data_of_an_earlier_release_reaches_the_next_task(
    engine: RealEngine, tmp_path: Path, end: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(slot_volumes, "keeps_anonymous", lambda _: False)
        async with a_slot(engine, tmp_path) as slot:
            old = await slot.run(slot.task(1, OF_DOCKER))
            await slot.inside(old, "echo rows >/data/db")
    async with a_slot(engine, tmp_path) as slot:
        slot.assign(old)
        assert UNADOPTED_LABEL in (await slot.reported(DATA, "written")).labels
        await slot.reported(MODULES, "given")
        assert await slot.inside(old, "cat /data/db") == "rows"

        new = replace(slot.task(2, OF_DOCKER), id=TaskId("next".ljust(25, "x")))
        if end == "update":
            await slot.update(old, new)
        elif end == "crash":
            engine.api("POST", f"/containers/{old.container_name}/kill")
            await slot.node.reaches(S.FAILED, old.id)
        else:
            del slot.tasks[old.id]
            slot.node.assign()
            await until(lambda: not engine.containers())
        await slot.run(new)
        assert await slot.inside(new, "cat /data/db /app/modules/lib/version") == "rows\n2"
        assert UNADOPTED_LABEL not in (await slot.reported(DATA, "written")).labels


async def test_the_volume_of_another_stack_is_not_mounted(
    engine: RealEngine, tmp_path: Path
) -> None:
    engine.api("POST", "/volumes/create", {"Name": DATA, "Labels": {NAMESPACE_LABEL: "blog"}})
    async with a_slot(engine, tmp_path) as slot:
        failed = await slot.node.reaches(S.FAILED, slot.assign(slot.task(1)).id)
        assert f"volume {DATA} on this node was not made for this service" in failed.error


async def test_no_empty_volume_is_made_in_place_of_one_that_the_leader_expects(
    engine: RealEngine, tmp_path: Path
) -> None:
    async with a_slot(engine, tmp_path) as slot:
        task = slot.assign(slot.task(1, {**OF_STACK, NEEDED_VOLUMES_LABEL: DATA}))
        status = await slot.node.reaches(S.REJECTED, task.id)
        assert f"volume {DATA} is missing on this node" in status.error
        assert not volume_names(engine)
