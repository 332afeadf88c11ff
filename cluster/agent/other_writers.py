"""Keeps a task from starting while a container that is to end still writes to its storage.

Managers wait for that too, but give up on a stop that takes too long, and forget tasks while their
node is down. Only the node knows which containers still run.
"""

from cluster.locality.storage import Storage, mounted_by
from cluster.model.task import Task
from cluster.model.task_state import TaskState
from cluster.model.volume_mounts import is_shared


def common_storage(task: Task, ending: Task) -> str:
    """Return a volume or path that a task writes to and takes over from one that is to end, or "".

    It may take over from the former task of its slot, and from a removed task of another service.
    All others run beside it anyway, and may take long to stop.
    """
    is_own = ending.service_id == task.service_id
    if ending.place != task.place if is_own else ending.desired_state < TaskState.REMOVE:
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
