"""Decides which task holds an address that several unfinished tasks have; pure.

An address passes from a task to its replacement. The replacement is prepared while the old task
still serves, and it may run already when a lost node returns with the old task. `network_views`
shows only the holder, and nodes route the address to no other container.
"""

from enum import IntEnum, auto
from operator import attrgetter
from typing import Literal

from cluster.model.ids import TaskId
from cluster.model.networks.network_view import TaskEndpoint
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.store.state import ClusterState


class Claim(IntEnum):
    """What a task needs its address for; the highest claim wins."""

    NOTHING = auto()
    PREPARATION = auto()
    STOP = auto()
    START = auto()  # the orchestrator has seen its predecessors end, or has given them up
    SERVICE = auto()


def claim_of(task: Task | None) -> Claim:
    """Return the claim of a task to its addresses."""
    if task is None:
        return Claim.NOTHING
    if not task.is_wanted:
        return Claim.STOP if task.status.state >= TaskState.STARTING else Claim.NOTHING
    if task.desired_state is TaskState.READY:
        return Claim.PREPARATION
    return Claim.SERVICE if task.is_serving else Claim.START


def with_holders_only(
    state: ClusterState,
    endpoints: dict[TaskId, TaskEndpoint],
    member: Literal["address", "address6"],
) -> dict[TaskId, TaskEndpoint]:
    """Leave out the tasks whose IPv4 or IPv6 address another task holds."""

    def rank(task_id: TaskId) -> tuple[Claim, int, TaskId]:
        task = state.task(task_id)
        return claim_of(task), task.meta.created_at if task else 0, task_id

    address_of = attrgetter(member)
    holders: dict[str, TaskId] = {}
    for task_id, endpoint in endpoints.items():
        if address := address_of(endpoint):
            rival = holders.get(address)
            holders[address] = task_id if rival is None else max(rival, task_id, key=rank)
    return {
        task_id: endpoint
        for task_id, endpoint in endpoints.items()
        if holders.get(address_of(endpoint), task_id) == task_id
    }


def is_superseded(state: ClusterState, task: Task, attachment: NetworkAttachment) -> bool:
    """Whether a later task has used the address and has ended; it does not return to this one."""
    if task.is_wanted:
        return False
    slot = state.tasks_of_service(task.service_id, task.place)
    later = [other for other in slot if other.meta.created_at > task.meta.created_at]
    used = (place for other in filter(has_run, later) for place in other.networks)
    return any(place.key == attachment.key for place in used)


def has_run(task: Task) -> bool:
    """Whether a task has ended after it was started."""
    state = task.status.state
    return state is TaskState.FAILED or (state.is_terminal and bool(task.running_since))


def tasks_at_addresses(state: ClusterState, task: Task) -> list[Task]:
    """Return the unfinished tasks that have one of a task's addresses."""
    return [other for place in task.networks for other in state.tasks.find("network", place.key)]
