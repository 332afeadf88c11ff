"""Finds the tasks that still write to storage which another service takes over.

A former writer belongs to a removed service, or to a single-task service whose spec no longer
writes there. The scheduler lets the successor wait for its end, on whichever node it runs. Nobody
waits for a node that is down: local data keeps the successor on that node anyway, where
the agent guards the start with `common_storage`.
"""

from collections.abc import Iterator
from functools import cached_property

from msgspec.structs import replace

from cluster.locality.runs import tasks_at_work, written_alone
from cluster.locality.storage import PathIndex, Storage, mounted_by, storage_map, uses_of
from cluster.model.services.service import Service
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import is_shared, is_single
from cluster.store.state import ClusterState, place_key


class FormerWriters:
    """The former writers in one state."""

    def __init__(self, state: ClusterState) -> None:
        self._state = state

    def of(self, task: Task) -> Iterator[tuple[Task, Storage]]:
        """Yield the tasks that must end before a task starts, each with the storage.

        Only one replica of a removed service is yielded for each storage.
        """
        for storage in (*_written_by(task), *self._directories_of(task)):
            others = [
                one for one in self._by_storage.find(storage) if one.service_id != task.service_id
            ]
            if others and not self._writes_already(task, storage):
                yield from ((other, storage) for other in others)

    def given_away(self, task: Task) -> Iterator[tuple[Service, Storage]]:
        """Yield the storage that a task of an old spec would write, each with its new writer."""
        for storage in self._given_up(task):
            for other in storage_map(self._state).group_of(storage).services:
                written = (use.storage for use in uses_of(other) if use.is_written)
                if any(map(storage.overlaps, written)):
                    yield other, storage

    def _directories_of(self, task: Task) -> Iterator[Storage]:
        """Yield the directories that the volumes of a task have taken over in place."""
        homes = self._state.cluster.volume_homes if self._state.cluster is not None else {}
        for name in (one.name for one in _written_by(task) if one.name in homes):
            node = self._state.node(homes[name].node_id)
            for volume in node.volumes or () if node is not None else ():
                if volume.name == name and volume.directory:
                    yield Storage("path", volume.directory, stack_of(task.service_labels))

    def _writes_already(self, task: Task, storage: Storage) -> bool:
        """Whether the task replaces one that writes there, so that nothing is taken over."""
        live = self._state.tasks.find("load", place_key(task.service_id, task.place))
        written = ((*_written_by(one), *self._directories_of(one)) for one in live)
        return any(storage in some for some in written)

    @cached_property
    def _by_storage(self) -> PathIndex[Task]:
        """The former writers by their storage; of a service's tasks that are to end, only one."""
        found: dict[tuple[Storage, str], Task] = {}
        for task in tasks_at_work(self._state):
            writer = task.id if task.is_wanted else task.service_id
            for storage in self._given_up(task):
                found[storage, writer] = task
        return PathIndex((storage, task) for (storage, _), task in found.items())

    def _given_up(self, task: Task) -> list[Storage]:
        """Return the storage that a task writes to, and its service no longer does."""
        service = self._state.service_of(task)
        if service is None:
            return _written_by(task)
        spec = service.spec
        if task.spec_version == service.spec_version or spec.is_global or not is_single(spec):
            return []
        kept = _written_by(replace(task, spec=spec.task_template))
        return [storage for storage in written_alone(task) if not any(map(storage.overlaps, kept))]


def common_storage(task: Task, ending: Task) -> str:
    """Return a volume or path that a task writes to and takes over from one that is to end, or "".

    It may take over from the former task of its slot, and from a removed task of another service.
    All others run beside it anyway, and may take long to stop.

    The agent keeps the task from starting until then. Managers wait too, but give up on a stop that
    takes too long, and forget tasks while their node is down.
    """
    is_own = ending.service_id == task.service_id
    is_predecessor = is_own and ending.place == task.place
    is_of_removed_service = not is_own and ending.desired_state >= TaskState.REMOVE
    if not (is_predecessor or is_of_removed_service):
        return ""
    written = _written(ending, with_shared=not is_own)
    own = _written(task, with_shared=not is_own)
    return next((str(one) for one in own if any(map(one.overlaps, written))), "")


def _written(task: Task, *, with_shared: bool) -> list[Storage]:
    """Return what a task writes to; a path is the same for all stacks, as one may be renamed."""
    return [
        storage._replace(stack="")
        for storage, mount in mounted_by(task)
        if not mount.read_only and (with_shared or not is_shared(mount))
    ]


def _written_by(task: Task) -> list[Storage]:
    return [storage for storage, mount in mounted_by(task) if not mount.read_only]
