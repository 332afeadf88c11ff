"""Defines the hooks by which a feature acts on volumes when containers start and end.

`container` calls them.
"""

from collections.abc import Callable

from cluster.model.ids import TaskId
from cluster.model.tasks.hooks import HookResult
from cluster.model.tasks.observed_container import ObservedContainer
from cluster.model.tasks.task import Task


class VolumeHooks:
    """What `container` calls around a task's container. These do nothing; backups override them."""

    async def prepare(self, task: Task) -> None:
        """Get the volumes ready, before the container is created."""

    async def arm(self, task: Task, container_id: str) -> None:
        """Allow the container to start, or raise a `ClusterError`."""

    async def has_dump(self, task: Task) -> bool:
        """Return whether `restore` has something to do."""
        return False

    async def restore(self, task: Task, container_id: str) -> HookResult:
        """Fill the volumes, once the container runs."""
        return 0, ""

    def follow(self, task: Task, container: ObservedContainer | None) -> None:
        """Note the present state of the container."""

    def why_ended(self, task: Task) -> str:
        """Return the reason if the feature has ended the container, else ""."""
        return ""

    def end(self, task_id: TaskId) -> None:
        """Note that the container has not started after all."""

    def forget(self, is_gone: Callable[[TaskId], bool]) -> None:
        """Drop what is kept for tasks that are gone."""
