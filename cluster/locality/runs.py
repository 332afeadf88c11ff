"""Keeps a service and a run of its own command from writing to the same data at once.

A run is a one-off task, as from ``stack run``. A database's server with other options counts as
the service's own command.

Both would be servers on the same files. Whichever comes second waits: the scheduler gives it no
node, and the agent checks again before it starts a container. A run with another command, such as
a client or a migration, works beside the service. If the service is renamed meanwhile, or gives its
storage away, the scheduler lets the next writer wait in its place. A run that still waits when its
service is removed goes on waiting for the other writers of that storage.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from cluster.locality.storage import Storage, mounted_by
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import is_shared
from cluster.store.state import ClusterState, carried_key


def contested(task: Task, other: Task) -> Storage | None:
    """Return storage that two tasks must not write to at once, because one of them is a run."""
    runs = [one.one_off for one in (task, other) if one.one_off is not None]
    if not runs or task.id == other.id or task.service_name != other.service_name:
        return None
    if not all(run.is_sole_writer for run in runs):
        return None
    is_global = any(one.mode.startswith("global") for one in (task, other))
    if is_global and task.node_id and task.node_id != other.node_id:
        return None
    written = written_alone(other)
    return next((one for one in written_alone(task) if any(map(one.overlaps, written))), None)


def why_not_beside(task: Task, others: Iterable[Task], state: ClusterState) -> str:
    """Return which of some placed tasks must end before a task starts, and how; "" for none."""
    for other in others:
        storage = contested(task, other) or _taken_over(state, task, other)
        if storage is None and state.service_by_name(task.service_name) is None:
            storage = _taken_over(state, other, task)
        if storage is not None:
            node = state.node(other.node_id)
            way_out = f"run `stack stop {other.service_name}` first"
            if other.one_off is not None and node is not None:
                way_out = f"let it end, or run `docker stop {other.name}` on {node.shown_name}"
            return f"{other.name} runs the command of {other.service_name} on {storage}: {way_out}"
    return ""


def tasks_at_work(state: ClusterState) -> Iterator[Task]:
    """Yield the tasks that have a node and have not ended; nobody waits for a node that is down."""
    for node in state.nodes:
        if node.status.state != "down":
            yield from state.tasks.find("load", carried_key(node.id))


def _taken_over(state: ClusterState, task: Task, run: Task) -> Storage | None:
    """Return storage of `task` that `run` still writes to, though its service has given it up."""
    if run.one_off is None or not (run.one_off.is_sole_writer and run.one_off.has_service):
        return None
    if task.id == run.id or (task.one_off is not None and not task.one_off.is_sole_writer):
        return None
    service = state.service_by_name(run.service_name)
    kept = written_alone(replace(run, spec=service.spec.task_template)) if service else []
    left = [one for one in written_alone(run) if not any(map(one.overlaps, kept))]
    return next((one for one in written_alone(task) if any(map(one.overlaps, left))), None)


def written_alone(task: Task) -> list[Storage]:
    """Return the storage that a task writes to and does not share."""
    return [one for one, mount in mounted_by(task) if not (mount.read_only or is_shared(mount))]
