"""Records the node of a task's storage in the same step in which the task gets that node.

Such a record is a claim, and the node is the storage's home.

A task may write from then on, and its node may be lost before it reports anything. So the scheduler
claims the node for each volume and path that has none yet, and so does the orchestrator when one of
several replicas remains. The claim is taken back only when the node reports that the task has ended
without having run, and nothing else has used the storage.
"""

from collections.abc import Iterable, Sequence, Set
from typing import Final

from msgspec.structs import replace

from cluster.locality.homes import homes_of
from cluster.locality.host_names import remember_host_name
from cluster.locality.paths import (
    has_run,
    has_used,
    homes_of_path,
    is_on_network,
    last_run_with,
    other_users,
    path_homes,
    path_of,
)
from cluster.locality.restored import doubt_about
from cluster.locality.storage import Storage, mounted_by
from cluster.locality.task_places import TaskPlaces
from cluster.model.cluster import Cluster
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.tasks.task import Task, TaskStatus
from cluster.model.tasks.task_state import TaskState
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import PathHome, VolumeHome
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

MOST_PATH_HOMES: Final = 5000
"""Beyond these, the oldest records of services that no longer exist are forgotten."""

_Needs = Sequence[tuple[Task, Storage]]


def with_claims(state: ClusterState, placed: Sequence[Task], places: TaskPlaces) -> Cluster | None:
    """Return the cluster with the claims of tasks that have just got a node, if there are any."""
    volumes: dict[str, VolumeHome] = {}
    for task in placed:
        for storage, mount in mounted_by(task):
            home = volumes.get(storage.name) or homes_of(state).get(storage.name)
            if home is not None and task.node_id in home.former_nodes and not mount.read_only:
                # one of several replicas writes there, so it is no old copy that may be removed
                former_nodes = tuple(one for one in home.former_nodes if one != task.node_id)
                volumes[storage.name] = replace(home, former_nodes=former_nodes)
    needs = [(task, storage) for task in placed for storage in places.needs_of(task)]
    return _with_homes(state, needs, places, volumes)


def with_remaining(state: ClusterState, service: Service, tasks: Iterable[Task]) -> Cluster | None:
    """Return the cluster with the claims of the one slot that remains of several, if any."""
    places = TaskPlaces(state, Timestamp(0))
    needs = _needs_of_last(places, service, tasks)
    sure = [(task, one) for task, one in needs if doubt_about(state, one.name) is None]
    return _with_homes(state, sure, places, {})


def remember_paths(tx: Transaction, service: Service, then: ServiceSpec | None = None) -> None:
    """Record where a service has its paths, before it is removed or gets the spec `then`.

    The records are missing if the tasks were placed before the cluster stored such records.
    Then only the tasks show where the data is. Paths that `then` declares to be the same on all
    nodes are left out.
    """
    if then is not None:
        service = replace(service, spec=replace(service.spec, labels=then.labels))
    tasks = tx.state.tasks_of_service(service.id)
    needs = _needs_of_last(TaskPlaces(tx.state, tx.now), service, tasks)
    cluster = _with_paths(tx.state, needs) if needs else None
    if cluster is not None:
        tx.update(cluster)


def observe(tx: Transaction, task: Task, status: TaskStatus) -> None:
    """Store the status that a node reports of a task, and confirm or take back its claims."""
    observed = task.observed(status)
    if (status.failed_check is None) != (task.status.failed_check is None):
        observed = replace(observed, health_changed_at=tx.now)
    tx.update(observed)
    if status.state.is_terminal:
        remember_host_name(tx, observed)
    state = tx.state
    cluster = tx.state.cluster
    if cluster is None or has_run(task) or not (has_run(observed) or status.state.is_terminal):
        return
    mounted = [storage for storage, _ in mounted_by(task)]
    volumes = {one.name for one in mounted if _is_claimed_volume(state, one, task)}
    paths = _claimed_paths(state, mounted, task)
    if not paths and not volumes:
        return
    if has_run(observed):
        tx.update(_with_confirmed(cluster, paths))
    else:
        tx.update(_with_taken_back(state, cluster, task, volumes))


def _with_confirmed(cluster: Cluster, paths: Sequence[PathHome]) -> Cluster:
    """Return the cluster in which a task has used these claimed paths.

    A claimed volume is confirmed by its node's next report instead.
    """
    kept = (replace(home, is_used=True) if home in paths else home for home in cluster.path_homes)
    return replace(cluster, path_homes=tuple(kept))


def _with_taken_back(
    state: ClusterState, cluster: Cluster, task: Task, volumes: Set[str]
) -> Cluster:
    """Return the cluster without the claims of a task that never ran, unless others need them."""
    of_service = state.tasks_of_service(task.service_id)
    on_node = state.tasks_of_node(task.node_id)
    mounted = (storage for storage, _ in mounted_by(task))
    unused = [one for one in mounted if not any(has_used(other, one) for other in of_service)]
    homes = dict(cluster.volume_homes)
    for storage in unused:
        if storage.name in volumes and not any(has_used(other, storage) for other in on_node):
            homes.pop(storage.name, None)
    paths = _claimed_paths(state, unused, task)
    kept = (home for home in cluster.path_homes if home not in paths)
    return replace(cluster, volume_homes=homes, path_homes=tuple(kept))


def _needs_of_last(places: TaskPlaces, service: Service, tasks: Iterable[Task]) -> _Needs:
    """Return each task with the storage that it has used on its node, the newest task last."""
    return [
        (task, storage)
        for task in sorted(tasks, key=lambda one: (one.is_active, one.running_since))
        if task.node_id and task.desired_state < TaskState.REMOVE
        for storage in sorted(places.storages.needs_of_task(task, service))
        if (task.is_active or has_run(task)) and not places.is_misplaced(task)
    ]


def _with_homes(
    state: ClusterState, needs: _Needs, places: TaskPlaces, volumes: dict[str, VolumeHome]
) -> Cluster | None:
    """Return the cluster with the missing homes and with `volumes`; None if there are none."""
    last = {storage: task for task, storage in needs}
    for storage, task in last.items():
        node = state.node(task.node_id)
        if node and storage.kind == "volume" and _may_claim_volume(state, storage, task):
            may_create = node.id not in places.volumes.reported_on(storage.name)
            volumes[storage.name] = VolumeHome(
                node_id=node.id, node_name=node.shown_name, may_create=may_create
            )
    cluster = _with_paths(state, needs)
    if cluster is not None and volumes:
        return replace(cluster, volume_homes=dict(sorted({**homes_of(state), **volumes}.items())))
    return cluster if cluster is not state.cluster else None


def _may_claim_volume(state: ClusterState, volume: Storage, task: Task) -> bool:
    """Whether a volume has no home, and no other service uses that name on another node."""
    others = other_users(state, volume, state.service(task.service_id))
    return volume.name not in homes_of(state) and all(t.node_id == task.node_id for t in others)


def _with_paths(state: ClusterState, needs: _Needs) -> Cluster | None:
    """Return the cluster with records for those paths that have none; the last task counts."""
    new: dict[tuple[str, Storage], PathHome] = {}
    for task, path in needs:
        if (
            path.kind == "path"
            and not is_on_network(state, task.node_id, path)
            and all(one.path != path.name for one in homes_of_path(state, path, task.service_name))
        ):
            node = state.node(task.node_id)
            last = last_run_with(state, path, task)
            new[task.service_name, path] = PathHome(
                stack=path.stack,
                service=task.service_name,
                path=path.name,
                node_id=task.node_id,
                node_name=node.shown_name if node is not None else task.node_id,
                is_used=last is not None and has_run(last),
            )
    cluster = state.cluster
    if cluster is None or not new:
        return cluster
    homes = (*cluster.path_homes, *new.values())
    if (surplus := len(homes) - MOST_PATH_HOMES) > 0:
        gone = set([one for one in homes if not state.service_by_name(one.service)][:surplus])
        homes = tuple(one for one in homes if one not in gone)
    return replace(cluster, path_homes=homes)


def _claimed_paths(state: ClusterState, mounted: Iterable[Storage], task: Task) -> list[PathHome]:
    """Return the records of a task's paths on its node that no task has used yet."""
    paths = [one for one in mounted if one.kind == "path"]
    own = [one for one in path_homes(state) if one.service == task.service_name] if paths else []
    unused = (one for one in own if one.node_id == task.node_id and not one.is_used)
    return [one for one in unused if any(map(path_of(one).overlaps, paths))]


def _is_claimed_volume(state: ClusterState, volume: Storage, task: Task) -> bool:
    """Whether a volume's home is only a claim for a task's node, and no node reports it yet."""
    home = homes_of(state).get(volume.name)
    return (
        home is not None
        and home == VolumeHome(node_id=task.node_id, node_name=home.node_name, may_create=True)
        and all(one.name != volume.name for node in state.nodes for one in node.volumes or ())
    )
