"""Follows the first start of a task's container, and warns of one that was interrupted.

A *first start* is a start on an empty directory. It lasts until the health check has passed and the
init scripts of an official image have ended; a container that has neither has no first start.
Databases skip those scripts once they find files, so a later container is healthy on half the data.

The directory has a mark meanwhile (`start_marks`). Each task that finds files and the mark of an
earlier task warns, until a user accepts the data by restarting the service. For a database, the
managers allow that only with ``--accept`` (`stack.engine_api.first_starts`). The marks are all the
state, so a restarted agent continues from them. `cluster.executor.container` calls this module.
"""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from cluster.engine.engine import Engine
from cluster.executor.first_starts.data_places import (
    DataPlace,
    Interruption,
    data_places,
    interruption_warning,
)
from cluster.executor.first_starts.start_marks import StartMark, is_empty, read_mark, write_mark
from cluster.executor.initialisation import has_init_scripts, runs_init_scripts
from cluster.model.ids import TaskId
from cluster.model.spec_struct import Json
from cluster.model.tasks.hooks import is_step
from cluster.model.tasks.observed_container import ObservedContainer
from cluster.model.tasks.task import Task
from cluster.runtime.task_group import wait_at_most
from stack.engine_api.anonymous_volumes import is_deployed
from stack.engine_api.well_known import SERVICE_ID_LABEL

LAST_WARNING_S: Final = 10.0
"""The restart that accepts the data warns for so long. It may be a pipeline's ``--force-recreate``,
before which nobody has seen the warning."""

LOOK_S: Final = 1.0
"""No event tells that init scripts have ended, so they are looked at this often."""


class FirstStartWatch:
    """The first start of one task; `warnings` are those of earlier first starts."""

    def __init__(
        self, task: Task, engine: Engine, container_of: Callable[[TaskId], ObservedContainer | None]
    ) -> None:
        """Watch a task; `container_of` knows the containers of all tasks on the node."""
        self._task = task
        self._engine = engine
        self._container_of = container_of
        self._changed = asyncio.Event()
        self._has_looked = False
        self._empty: list[DataPlace] = []
        self._marked: list[DataPlace] = []  # by this task
        self._accepted: list[DataPlace] = []
        self.warnings: dict[DataPlace, Interruption] = {}
        self.runs_init_scripts = False  # and has no health check that would show it

    async def before_start(self, inspected: Json, node_name: str) -> None:
        """Read the marks, and mark the empty directories of a container with a health check."""
        if not self._is_replica():
            return
        places = await data_places(self._engine, inspected)
        self._empty = await asyncio.to_thread(self._unmark_empty, places)
        await asyncio.to_thread(self._read_marks, places, node_name)
        if self._empty and _has_check(inspected):
            await self._mark_empty()

    def note_change(self) -> None:
        """Note that the state of the container has changed."""
        self._changed.set()

    async def follow(self, node_name: str, on_change: Callable[[], None]) -> None:
        """Follow a container that has started, and remove the marks when their time has come."""
        container = self._running(self._task.id)
        is_of_earlier_agent = self._is_replica() and not self._has_looked
        if is_of_earlier_agent and container is not None and container.has_data:
            inspected = await self._engine.inspect(container.container_id)
            places = await data_places(self._engine, inspected)
            await asyncio.to_thread(self._read_marks, places, node_name)
        if self._empty and container is not None:  # init scripts show only after the start
            inspected = await self._engine.inspect(container.container_id)
            if await asyncio.to_thread(has_init_scripts, inspected):
                await self._mark_empty()
        has_no_check = container is not None and container.health == "none"
        self.runs_init_scripts = has_no_check and bool(self._marked)
        if self.warnings or self.runs_init_scripts:
            on_change()
        if not self._marked and not self._accepted:
            return
        is_set_up = await self._wait_set_up()
        if self.runs_init_scripts:
            self.runs_init_scripts = False
            on_change()
        if not is_set_up:
            await asyncio.to_thread(self._unmark_own, is_set_up=self._has_completed())
            return
        await asyncio.to_thread(self._unmark_own, is_set_up=True)
        if self._accepted:
            await asyncio.sleep(LAST_WARNING_S)
            await asyncio.to_thread(self._unmark_accepted)
            for place in self._accepted:
                del self.warnings[place]
            on_change()

    async def before_stop(self) -> None:
        """Remove the marks that `follow` was about to remove."""
        if self._marked and await self._is_set_up():
            await asyncio.to_thread(self._unmark_own, is_set_up=True)
        if self._accepted:
            await asyncio.to_thread(self._unmark_accepted)

    def _is_replica(self) -> bool:
        """Whether the task is a replica of a service that ``stack`` has deployed."""
        task = self._task
        runs_once = task.one_off or task.is_of_job or is_step(task.id)
        return is_deployed(task.service_labels) and not runs_once

    def _unmark_empty(self, places: list[DataPlace]) -> list[DataPlace]:
        """Return the empty places, and remove the marks that their former data has left."""
        empty = [place for place in places if is_empty(place.path)]
        for place in empty:
            write_mark(place.path, self._task, None)
        return empty

    def _read_marks(self, places: list[DataPlace], node_name: str) -> None:
        task = self._task
        self._marked = []
        self._accepted = []
        warnings = {}
        for place in places:
            mark = read_mark(place.path, task)
            if mark is None or self._is_of_other_replica(mark):
                continue
            if mark.task_id == task.id:
                self._marked.append(place)
                continue
            is_kept = mark.is_accepted_by(task)
            warnings[place] = interruption_warning(task, place, node_name, is_kept=is_kept)
            if is_kept:
                self._accepted.append(place)
            else:
                mark = replace(mark, warned_by=task.service_id, force_update=task.spec.force_update)
                write_mark(place.path, task, mark)
        self.warnings = warnings
        self._has_looked = True

    def _is_of_other_replica(self, mark: StartMark) -> bool:
        """Whether another replica of the same release is still setting the directory up."""
        is_same_release = mark.spec_version == self._task.spec_version
        is_other = mark.task_id != self._task.id
        return is_other and is_same_release and self._starts_or_runs(mark.task_id)

    async def _mark_empty(self) -> None:
        """Mark the empty places, except those with which a replica is healthy and may get files."""
        task = self._task
        filters = {"label": [f"{SERVICE_ID_LABEL}={task.service_id}"], "health": ["healthy"]}
        replicas = await self._engine.list_containers(filters | {"status": ["running"]})
        mounts = [mount for replica in replicas for mount in replica.get("Mounts") or ()]
        in_use = {mount.get("Name") or mount.get("Source") for mount in mounts}
        self._marked = [place for place in self._empty if place.source not in in_use]
        self._empty = []
        mark = StartMark(task_id=task.id, spec_version=task.spec_version)
        for place in self._marked:
            await asyncio.to_thread(write_mark, place.path, task, mark)

    async def _wait_set_up(self) -> bool:
        """Wait for the end of the first start; return False if the container ends before."""
        seemed_set_up = False
        while container := self._running(self._task.id):
            self._changed.clear()
            is_set_up = await self._is_set_up()
            # Without a check it takes two looks: the entrypoint has another name while it begins.
            if is_set_up and (seemed_set_up or container.health == "healthy"):
                return True
            seemed_set_up = is_set_up
            if is_set_up:
                await asyncio.sleep(LOOK_S)
            else:
                await wait_at_most(LOOK_S, self._changed.wait())
        return False

    async def _is_set_up(self) -> bool:
        container = self._running(self._task.id)
        if container is None or container.health not in {"healthy", "none"}:
            return False
        inspected = await self._engine.inspect(container.container_id)
        if container.health == "none" and _has_check(inspected):
            return False  # only the event of its start has arrived
        with contextlib.suppress(OSError):  # it has just ended
            return not await asyncio.to_thread(runs_init_scripts, inspected)
        return False

    def _has_completed(self) -> bool:
        container = self._container_of(self._task.id)
        return container is not None and container.exit_code == 0 and not container.is_stopped

    def _unmark_own(self, *, is_set_up: bool) -> None:
        """Remove this task's marks: all of them, or only where it has written nothing."""
        for place in self._marked:
            if is_set_up or is_empty(place.path):
                mark = read_mark(place.path, self._task)
                if mark is not None and mark.task_id == self._task.id:
                    write_mark(place.path, self._task, None)
        self._marked = []

    def _unmark_accepted(self) -> None:
        for place in self._accepted:
            mark = read_mark(place.path, self._task)
            if mark is not None and mark.is_accepted_by(self._task):
                write_mark(place.path, self._task, None)

    def _starts_or_runs(self, task_id: TaskId) -> bool:
        """Whether a task's container runs or is about to; a task sets its mark before the start."""
        container = self._container_of(task_id)
        if container is None:
            return False
        is_starting = container.phase == "created" and container.exit_code is None
        return is_starting or container.phase == "running"

    def _running(self, task_id: TaskId) -> ObservedContainer | None:
        container = self._container_of(task_id)
        return container if container is not None and container.phase == "running" else None


def _has_check(inspected: Json) -> bool:
    test = (inspected["Config"].get("Healthcheck") or {}).get("Test")
    return bool(test) and test != ["NONE"]
