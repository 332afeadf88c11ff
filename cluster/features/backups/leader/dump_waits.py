"""Waits until a service has read the dump that a restore has put beside its volume."""

from collections.abc import Set
from typing import Final

from cluster.errors import FailedPrecondition
from cluster.features.backups.rules import groups
from cluster.features.backups.rules.lost_volumes import users_of
from cluster.features.volumes.leader.transfers import Report
from cluster.model.nodes.node import Node
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import volumes_of
from cluster.runtime.state_waits import wait_for_state
from cluster.store.state import ClusterState
from cluster.store.transaction import ClusterStore

_PAUSE_S: Final = 0.2
_MAX_IDLE_S: Final = 20.0  # after so long without a task, the wait ends


async def until_read(store: ClusterStore, name: str, home: Node, report: Report) -> None:
    """Wait until a task has read the restored dump, and passes its health check.

    Raises:
        FailedPrecondition: a task has failed or stays unhealthy, or the service cannot start.
    """
    report(f"waiting until the service has read the dump of {name}")
    earlier = {task.id for task in users_of(store.view(), home, [name]) if not task.is_wanted}

    def has_begun(state: ClusterState) -> bool:
        readers = _readers(state, name, home, earlier)
        return _is_read(name, readers) or any(task.is_wanted for task in readers)

    def has_ended(state: ClusterState) -> bool:
        readers = _readers(state, name, home, earlier)
        return _is_read(name, readers) or not any(task.is_wanted for task in readers)

    while await wait_for_state(store, has_begun, limit_s=_MAX_IDLE_S, pause_s=_PAUSE_S):
        await wait_for_state(store, has_ended, limit_s=None, pause_s=_PAUSE_S)
        if _is_read(name, _readers(store.view(), name, home, earlier)):
            return
    _check_is_stopped(store.view(), name)
    report(f"no task starts with volume {name}: the first one that does reads the dump")


def _check_is_stopped(state: ClusterState, name: str) -> None:
    service = state.service_by_name(groups.restoring_service(state, name))
    for task in state.tasks_of_service(service.id) if service is not None else ():
        if task.is_active and any(volume.name == name for volume in volumes_of(task)):
            raise FailedPrecondition(
                f"the dump waits beside volume {name}, as {task.name} does not start:"
                f" {task.status.error or task.status.message}"
            )


def _readers(state: ClusterState, name: str, home: Node, earlier: Set[str]) -> list[Task]:
    """Return the tasks that may read the dump of a volume, other than the `earlier` ones."""
    service = groups.restoring_service(state, name)
    return [
        task
        for task in users_of(state, home, [name])
        if task.id not in earlier and task.service_name == service and not task.one_off
    ]


def _is_read(name: str, readers: list[Task]) -> bool:
    """Return whether one of the tasks has read the dump of a volume.

    Raises:
        FailedPrecondition: one has failed, or stays unhealthy.
    """
    if any(task.running_since or task.status.awaits_ports for task in readers):
        return True
    for task in readers:
        if task.status.failed_check is not None:  # which is reported only after the dump
            raise FailedPrecondition(
                f"volume {name} is restored, and {task.name} keeps running, but it is"
                f" {task.status.error}"
            )
        if task.status.error and task.status.state.is_terminal:
            raise FailedPrecondition(
                f"the dump waits beside volume {name}, as {task.name} has failed; the next"
                f" task tries again: {task.status.error}"
            )
    return False
