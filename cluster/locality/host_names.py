"""Tells a node which host name a replica has had, for data that has no record of it.

Data lacks the record of `cluster.executor.host_names` if it is on a network file system, or comes
from Compose or from an earlier release. The name is then that of the replica's last task. Tasks are
removed in time, so the service remembers a name that cannot be computed again.
"""

import functools
from collections import Counter

from msgspec.structs import replace

from cluster.model.services.service import Service
from cluster.model.tasks.host_names import data_mounts, first_host_name, may_keep_host_name
from cluster.model.tasks.task import Naming, Task
from cluster.model.tasks.volume_mounts import is_single
from cluster.store.deployed_services import is_deployed_by_stack
from cluster.store.state import ClusterState
from cluster.store.table import Table
from cluster.store.transaction import Transaction
from stack.engine_api.host_names import is_generated


def naming_of(state: ClusterState, task: Task) -> Naming | None:
    """Return what a node needs to choose a task's host name; None if the task keeps no name."""
    service = state.service(task.service_id)
    if service is None or not _may_keep_name(state, task):
        return None
    mounts = data_mounts(task.spec)
    own = (one for one in mounts if _writers(state.services)[one.source, one.target] <= 1)
    return Naming(
        last_name=_last_name(state, service, task),
        own_targets=(*(mount.target for mount in own), *task.anonymous_targets),
        is_only_replica=is_single(service.spec) and not service.spec.is_global,
    )


def remember_host_name(tx: Transaction, ended: Task) -> None:
    """Store the host name of a replica with data in its service, as one of its tasks has ended."""
    service = tx.state.service(ended.service_id)
    has_data = bool(ended.anonymous_targets) or any(data_mounts(ended.spec))
    if service is None or not has_data or not _may_keep_name(tx.state, ended):
        return
    place = str(ended.place)
    names = {**service.host_names, place: _last_name(tx.state, service, ended)}
    if names[place] in {"", first_host_name(ended)}:
        del names[place]
    if names != service.host_names:
        tx.update(replace(service, host_names=names))


def _may_keep_name(state: ClusterState, task: Task) -> bool:
    is_deployed = is_deployed_by_stack(state, task.service_name, task.service_labels)
    return is_deployed and may_keep_host_name(task)


def _last_name(state: ClusterState, service: Service, task: Task) -> str:
    """Return the host name with which a task's replica has last run; "" if none is known."""
    tasks = state.tasks_of_service(service.id, task.place)
    for other in sorted(tasks, key=lambda one: one.meta.created_at, reverse=True):
        name = other.status.container.hostname if other.status.container else ""
        if other.running_since and is_generated(name) and may_keep_host_name(other):
            return name
    return service.host_names.get(str(task.place), "")


@functools.lru_cache(maxsize=2)
def _writers(services: Table[Service]) -> Counter[tuple[str, str]]:
    """Return how many services write to each source at each target. Jobs keep no names."""
    specs = (service.spec.task_template for service in services if not service.spec.is_job)
    return Counter((mount.source, mount.target) for spec in specs for mount in data_mounts(spec))
