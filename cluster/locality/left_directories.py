"""Keeps tasks from writing to a host directory whose current data is now in a volume.

A volume can take over a directory of the host as its data. That directory is outdated once the
data has left it, as in a move. A rollback may bring back the spec with the former bind
mount, which would then run on that old data.
"""

from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import all_mounts
from cluster.store.state import ClusterState
from stack.engine_api.host_paths import is_within, normal_path
from stack.engine_api.path_records import PathRecord


def why_outdated(state: ClusterState, task: Task) -> str:
    """Return why a task must not start with one of its bind mounts, "" if it may."""
    paths = state.cluster.project_paths if state.cluster is not None else {}
    for record in paths.get(stack_of(task.service_labels), ()):
        if _is_outdated(state, record) and _writes_to(task, record.directory):
            return (
                f"{record.directory} has old data, as ./{record.path} has gone on in volume"
                f" {record.volume}: run `stack deploy` with the compose file to use the volume, or"
                " first add `x-stack: {host_path: true}` to that mount to use the old data"
            )
    return ""


def _is_outdated(state: ClusterState, record: PathRecord) -> bool:
    """Whether the volume has left the record's host path behind with old data.

    A single file is copied when it is taken over, so it is current until a container writes.
    """
    if not record.left_at or not record.directory or record.is_declared:
        return False
    home = state.cluster.volume_homes.get(record.volume) if state.cluster is not None else None
    return not record.is_file or (home is not None and home.content == "written")


def _writes_to(task: Task, directory: str) -> bool:
    written = (one for one in all_mounts(task.spec) if one.type == "bind" and not one.read_only)
    return any(is_within(normal_path(one.source), normal_path(directory)) for one in written)
