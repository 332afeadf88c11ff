"""Keeps what the tasks of a slot write to anonymous volumes and to the VOLUMEs of their images.

`container` calls it. Whichever client has made its service, a task gets named volumes there
(`slot_mounts`). A volume is written if it differs from the files that the image gave it. What
happens to a volume is decided when the container starts, as the former task may write for the first
time while it stops:

- A written volume stays as it is, and the task waits until no other task runs with it.
- Any other volume gets the files of the task's image (`image_files`). A task that still runs with
  it keeps its directory (`slot_directory`).

A `pre_start` step has the volumes of its task. A task of ``stack run`` gets new anonymous ones, as
in Compose, but a written one that nobody uses is mounted, so that its data can be repaired. A
volume without data is removed once no container refers to it. To adopt is to move the data of an
older container's anonymous volumes into the slot's volumes (`adoptions`).
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping
from typing import Final, NoReturn
from weakref import WeakValueDictionary

from cluster.engine.engine import Engine
from cluster.engine.volume_directory import data_directory
from cluster.errors import ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.executor.slots import slot_files
from cluster.executor.slots.adoptions import Adoptions
from cluster.executor.slots.image_files import ImageFiles
from cluster.executor.slots.slot_directory import SlotDirectory, is_written, to_end
from cluster.executor.slots.slot_mounts import (
    mount_points,
    possible_slots,
    slot_targets,
    slot_volumes_of,
    uncopied_targets,
    with_slot_volumes,
)
from cluster.model.ids import TaskId
from cluster.model.spec_struct import Json
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import is_step, owner_of
from cluster.model.tasks.task import Task
from cluster.model.volumes.volume import is_own
from cluster.runtime.log import log
from stack.engine_api.anonymous_volumes import (
    SERVICE_LABEL,
    SLOT_LABEL,
    anonymous_name,
    is_anonymous,
    keeps_anonymous,
)

TIDY_PAUSE_S: Final = 1.0
"""The containers that end within this time are looked after together."""

RETRY_PAUSE_S: Final = 10.0


class SlotVolumes:
    """The volumes of the slots on one node; `run` must be running."""

    def __init__(self, engine: Engine, cluster_id: str) -> None:
        """Work on the volumes of `engine`, which the caller opens."""
        self._engine = engine
        self._images = ImageFiles(engine, cluster_id)
        self.adoptions = Adoptions(engine, self._images)
        self._inherited: dict[TaskId, Task] = {}  # whose containers may have volumes to adopt
        self._to_check: set[TaskId] = set()  # those of them that `run` has to look at
        self._locks = WeakValueDictionary[str, asyncio.Lock]()
        self._is_due = asyncio.Event()

    async def mounted(self, task: Task, payload: Json) -> Json:
        """Return a create request with the slot's volumes.

        Raises:
            NotFound: the engine does not have the image.
        """
        if not keeps_anonymous(task.service_labels):
            return payload
        if is_step(task.id):
            shared = slot_volumes_of(task, await self._engine.inspect(_owners_name(task)))
            targets = [
                target for target in slot_targets(payload["HostConfig"], shared) if target in shared
            ]
        else:
            of_image = await self._engine.image_volumes(payload["Image"])
            targets = slot_targets(payload["HostConfig"], of_image)
        if task.one_off:
            return with_slot_volumes(payload, task, await self._to_repair(task, targets))
        return with_slot_volumes(payload, task, dict.fromkeys(targets, task.slot))

    async def _to_repair(self, task: Task, targets: list[str]) -> dict[str, int]:
        """Return the slot for each target of a one-off task whose volume is written and unused."""
        found: dict[str, int] = {}
        for target in targets:
            for slot in possible_slots(task):
                name = anonymous_name(task.service_name, slot, target)
                with contextlib.suppress(NotFound):
                    directory = await self._directory(name)
                    if await directory.is_written() and not await directory.users():
                        found.setdefault(target, slot)
        return found

    @contextlib.asynccontextmanager
    async def starting(self, task: Task, container: Json) -> AsyncIterator[None]:
        """Make the slot's volumes ready, and keep them so while the inspected container is started.

        Raises:
            Unavailable: another task still writes to one of them.
            ClusterError: one cannot be made ready; the message says why.
        """
        names = slot_volumes_of(task, container) if keeps_anonymous(task.service_labels) else {}
        if not names or container["State"]["Running"]:
            yield
            return
        async with self._locked(task):
            with _wrapping_os_errors(task):
                await self._make_ready(task, container, names)
            yield

    async def _make_ready(self, task: Task, container: Json, names: Mapping[str, str]) -> None:
        """Renew each of the volumes `names` that is unwritten, and is in use or of another image.

        Raises:
            Unavailable: another task still runs with a volume that is written.
        """
        await self._adopt_before(task, names)
        owner = await self._engine.inspect(_owners_name(task)) if is_step(task.id) else container
        stale: dict[str, SlotDirectory] = {}
        for target, name in names.items():
            directory = await self._directory(name)
            _check_owner(task, directory.volume)
            await directory.settle()
            users = await directory.users()
            if await directory.is_written():
                if users and not is_step(task.id):  # a step works beside them, as on named volumes
                    raise _waiting_error(_task_name(users[0]), name)
                continue
            given = await to_end(slot_files.given_to, directory.top)
            if users or given is None or given.image != owner["Image"]:
                stale[target] = directory
                continue
            points = given.mount_points | mount_points(container, target)
            await to_end(slot_files.record, directory.top, given.image, points)
        if stale:
            await self._renew(task, container, owner, stale)

    async def _renew(
        self, task: Task, container: Json, owner: Json, stale: Mapping[str, SlotDirectory]
    ) -> None:
        """Give unwritten volumes the files of `owner`'s image, for the start of `container`."""
        async with self._images.copied(owner, stale, uncopied_targets(task)) as fresh:
            for target, directory in stale.items():
                points = mount_points(container, target)
                await to_end(slot_files.seal, fresh[target], owner["Image"], points)
                users = await directory.users()
                if await directory.is_written():
                    raise Unavailable(f"volume {directory.name} has just been written to")
                if users:
                    await to_end(slot_files.leave_to, directory.top, users[0]["Id"])
                await to_end(slot_files.trade, directory.top, fresh[target])

    async def _adopt_before(self, task: Task, names: Mapping[str, str]) -> None:
        """Adopt the anonymous volumes of the slot's earlier containers.

        It raises `Unavailable` if such a container still runs with a written volume in `names`.
        """
        for former in list(self._inherited.values()):
            if (former.service_name, former.slot) != (task.service_name, task.slot):
                continue
            for volume in await self._adopt(former):
                is_needed = volume["Name"] in names.values() and not is_step(task.id)
                if is_needed and await is_written(data_directory(volume)):
                    raise _waiting_error(former.name, volume["Name"])

    def inherit(self, task: Task) -> None:
        """Note that a task's container may have the engine's own anonymous volumes."""
        if keeps_anonymous(task.service_labels) and not task.one_off:
            self._inherited[task.id] = task
            self.tidy_soon(task)

    async def release(self, task: Task) -> None:
        """Adopt the volumes of a container that has stopped, so that it can be removed.

        Raises:
            Unavailable: retry.
        """
        if task.id in self._inherited:
            async with self._locked(task):
                with Unavailable.wraps("cannot keep an anonymous volume", OSError):
                    await self._adopt(task)

    async def _adopt(self, task: Task) -> list[Json]:
        waiting = await self.adoptions.look_after(task)
        if not waiting:
            self._inherited.pop(task.id, None)
        return waiting

    async def take_back(self, task: Task) -> None:
        """Undo the exchange of directories for a task that never came to run.

        Its predecessor, which may still run, gets its directories back as those of the volumes.
        """
        if task.one_off or not keeps_anonymous(task.service_labels):
            return
        with contextlib.suppress(NotFound), _wrapping_os_errors(task):
            names = slot_volumes_of(task, await self._engine.inspect(task.container_name))
            async with self._locked(task):
                for name in names.values():
                    directory = await self._directory(name)
                    await directory.settle(has_failed=True)

    def tidy_soon(self, task: Task) -> None:
        """Note that a task's container was found, has ended or was removed."""
        if task.id in self._inherited:
            self._to_check.add(task.id)
        if keeps_anonymous(task.service_labels):
            self._is_due.set()

    async def run(self) -> NoReturn:
        """Look after the volumes of containers that have ended, until cancelled."""
        while True:
            await self._is_due.wait()
            await asyncio.sleep(TIDY_PAUSE_S)
            self._is_due.clear()
            try:
                await self._tidy()
            except (ClusterError, OSError) as error:
                log.warning("cannot look after anonymous volumes, retrying", error=str(error))
                self._is_due.set()
                await asyncio.sleep(RETRY_PAUSE_S)

    async def _tidy(self) -> None:
        """Adopt the volumes of changed containers, and remove unused ones without data."""
        changed = self._to_check
        self._to_check = set()
        try:
            for task in [task for task in self._inherited.values() if task.id in changed]:
                await self.release(task)
        except ClusterError:
            self._to_check |= changed
            raise
        kept = list(filter(is_slot_volume, await self._engine.list_volumes()))
        unused = await self._engine.unused_volumes() if kept else ()
        for volume in kept:
            directory = SlotDirectory(self._engine, volume)
            labels = volume["Labels"]
            async with self._lock(labels[SERVICE_LABEL], labels.get(SLOT_LABEL, "")):
                await directory.settle()
                if directory.name in unused and await to_end(slot_files.is_spare, directory.top):
                    with contextlib.suppress(NotFound, FailedPrecondition):  # as it is used again
                        await self._engine.remove_volume(directory.name)

    async def note_made(self, task: Task, payload: Json) -> None:
        """Note the volumes that the engine has made for a create request."""
        for mount in payload["HostConfig"].get("Mounts") or ():
            labels = (mount.get("VolumeOptions") or {}).get("Labels")
            if is_anonymous(mount.get("Source", ""), labels):
                async with self._locked(task):
                    with contextlib.suppress(ClusterError, OSError):  # the start reports it
                        directory = await self._directory(mount["Source"])
                        await to_end(slot_files.note_made, directory.top)

    async def _directory(self, name: str) -> SlotDirectory:
        return SlotDirectory(self._engine, await self._engine.volume(name))

    @contextlib.asynccontextmanager
    async def _locked(self, task: Task) -> AsyncIterator[None]:
        async with contextlib.AsyncExitStack() as held:
            for slot in sorted(set(possible_slots(task))):
                await held.enter_async_context(self._lock(task.service_name, slot))
            yield

    def _lock(self, service: str, slot: int | str) -> asyncio.Lock:
        return self._locks.setdefault(f"{service}.{slot}", asyncio.Lock())


def is_slot_volume(volume: Json) -> bool:
    """Whether an inspected volume is that of a slot, with its files in the engine's directory."""
    has_labels = is_anonymous(volume["Name"], volume.get("Labels"))
    return has_labels and is_own(volume["Driver"], volume.get("Options"))


def _owners_name(step: Task) -> str:
    """Return the name of the container that a step prepares for."""
    return f"{step.name}.{owner_of(step.id)}"


def _check_owner(task: Task, volume: Json) -> None:
    """Refuse a foreign volume of the same name: stacks "a" and "a_b" can both have "a_b_c"."""
    stack = stack_of(volume.get("Labels"))
    is_of_other = stack not in ("", stack_of(task.service_labels))
    if is_of_other or not is_own(volume["Driver"], volume.get("Options")):
        raise FailedPrecondition(
            f"volume {volume['Name']} on this node was not made for this service",
            f"rename the service, or run `stack volume rm {volume['Name']}`",
        )


def _task_name(container: Json) -> str:
    """Return the name of a listed container without the ID of its task, which comes last."""
    name: str = container["Names"][0]
    return name.lstrip("/").rpartition(".")[0]


def _waiting_error(writer: str, volume: str) -> Unavailable:
    return Unavailable(
        f"waiting: {writer or 'a task of stack run'} still writes to volume {volume}"
    )


def _wrapping_os_errors(task: Task) -> contextlib.AbstractContextManager[None]:
    return FailedPrecondition.wraps(f"cannot prepare the anonymous volumes of {task.name}", OSError)
