"""Stops the tasks that use a volume while its data is transferred.

Such a stop is called a *hold*, and `cluster.locality.homes` records it. The reconcilers of services
replace the tasks as those on a drained node, and the scheduler keeps the replacements waiting until
the hold ends.
"""

from collections.abc import Iterable

from cluster.locality.homes import homes_of
from cluster.model.cluster import Cluster
from cluster.model.ids import NewId
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.tasks.volume_mounts import volumes_of
from cluster.model.units import Timestamp
from cluster.orchestrator.slots import TASK_WRITES, with_desired_state
from cluster.store.change import Change, ChangePlan
from cluster.store.state import ClusterState, carried_key

HELD = "held"
"""The only key."""


class VolumeHolds:
    """Stops tasks whose volume is being copied; one key."""

    name = "volume holds"
    writes = TASK_WRITES

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        is_relevant = isinstance(change.item, Cluster) or (
            isinstance(change.item, Task) and change.item.status.state is TaskState.ASSIGNED
        )
        is_held = is_relevant and any(home.hold for home in homes_of(state).values())
        return (HELD,) if is_held else ()

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return (HELD,)

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        stopped: dict[str, Task] = {}
        for name, home in homes_of(state).items():
            if home.hold is None or home.hold.is_open:  # an open hold lets tasks go on running
                continue
            for task in state.tasks.find("load", carried_key(home.hold.node_id)):
                if task.is_wanted and any(volume.name == name for volume in volumes_of(task)):
                    stopped[task.id] = with_desired_state(task, TaskState.SHUTDOWN, now)
        return ChangePlan(update=tuple(stopped.values()))
