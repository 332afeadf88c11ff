"""Keeps a task from starting while a container that is to end still writes to its storage.

Managers wait for that too, but give up on a stop that takes too long, and forget tasks while their
node is down. Only the node knows which containers still run.
"""

from __future__ import annotations

from cluster.model.task import Task
from cluster.model.volume_mounts import lasting_name, mounts_of
from stack.engine_api.host_paths import may_hold_data, normal_path, overlap


def common_storage(task: Task, ending: Task) -> str:
    """Return a volume or path that a task mounts and that one which is to end writes, or "".

    Other replicas of the task's own service do not count, as they run beside it anyway.
    """
    if ending.service_id == task.service_id and ending.place != task.place:
        return ""
    for kind, name in _storage(task, only_written=False):
        for other_kind, other in _storage(ending, only_written=True):
            if kind == other_kind and (name == other or (kind == "path" and overlap(name, other))):
                return f"{kind} {name}"
    return ""


def _storage(task: Task, *, only_written: bool) -> list[tuple[str, str]]:
    found = []
    for mount in mounts_of(task.spec):
        named = lasting_name(
            mount.source,
            slot=task.slot,
            service_id=task.service_id,
            service_name=task.service_name,
            labels=task.service_labels,
        )
        if named is None or not named.name or (only_written and mount.read_only):
            continue
        if mount.type == "volume":
            found.append(("volume", named.name))
        elif mount.type == "bind" and may_hold_data(path := normal_path(named.name)):
            found.append(("path", path))
    return found
