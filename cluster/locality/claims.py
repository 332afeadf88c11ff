"""Records the node of a task's storage in the same step in which the task gets that node.

A task may write from then on, and its node may be lost before it reports anything. So the scheduler
claims the node for each volume and path that has none yet. The claim is taken back only when the
node reports that the task has ended without having run, and nothing else has used the storage.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from msgspec.structs import replace

from cluster.locality.homes import has_homes, homes_of
from cluster.locality.paths import (
    homes_of_path,
    is_on_network,
    last_run_with,
    other_users,
)
from cluster.locality.storage import Storage
from cluster.locality.task_places import TaskPlaces
from cluster.model.cluster import Cluster
from cluster.model.node import Node
from cluster.model.task import Task, TaskStatus
from cluster.model.task_state import TaskState
from cluster.model.volume import PathHome, VolumeHome
from cluster.model.volume_mounts import mounts_of, volumes_of
from cluster.store.formats import can_use_format
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

PATHS_FORMAT: Final = 3
MOST_PATH_HOMES: Final = 5000
"""Beyond these, the oldest records of services that no longer exist are forgotten."""


def with_claims(state: ClusterState, placed: Iterable[Task], places: TaskPlaces) -> Cluster | None:
    """Return the cluster with the claims of tasks that have just got a node, if there are any."""
    volumes: dict[str, VolumeHome] = {}
    paths: dict[tuple[str, Storage], PathHome] = {}
    for task in placed:
        node = state.node(task.node_id)
        for storage in places.needs_of(task) if node is not None else ():
            assert node is not None
            if storage.kind == "volume" and _may_claim_volume(state, storage, task):
                may_create = all(one.name != storage.name for one in node.volumes or ())
                volumes[storage.name] = VolumeHome(
                    node_id=node.id, node_name=node.shown_name, may_create=may_create
                )
            elif storage.kind == "path" and (home := _claim_of_path(state, storage, task, node)):
                paths[task.service_name, storage] = home
    cluster = state.cluster
    if cluster is None or not (volumes or paths):
        return None
    return replace(
        cluster,
        volume_homes=dict(sorted({**cluster.volume_homes, **volumes}.items())),
        path_homes=_within_limit(state, (*cluster.path_homes, *paths.values())),
    )


def observe(tx: Transaction, task: Task, status: TaskStatus) -> None:
    """Store the status that a node reports of a task, and confirm or take back its claims."""
    observed = task.observed(status)
    tx.update(observed)
    cluster = tx.state.cluster
    if cluster is None or not mounts_of(task.spec) or _has_run(task):
        return
    own = [h for h in cluster.path_homes if _is_claim_of(h, task) and not h.is_used]
    if _has_run(observed):
        if own:
            used = (replace(h, is_used=True) if h in own else h for h in cluster.path_homes)
            tx.update(replace(cluster, path_homes=tuple(used)))
    elif status.state.is_terminal:
        others = [one for one in tx.state.tasks_of_node(task.node_id) if _counts(one)]
        names = set(_unused_volumes(tx.state, task, others))
        if any(one.service_id == task.service_id for one in others):
            own = []
        if names or own:
            homes = {name: home for name, home in homes_of(tx.state).items() if name not in names}
            paths = tuple(home for home in cluster.path_homes if home not in own)
            tx.update(replace(cluster, volume_homes=homes, path_homes=paths))


def _may_claim_volume(state: ClusterState, volume: Storage, task: Task) -> bool:
    """Whether a volume has no home, and is not one of services that each have data of their own."""
    if volume.name in homes_of(state) or not has_homes(state):
        return False
    others = other_users(state, volume, state.service(task.service_id))
    return all(other.node_id == task.node_id for other in others)


def _claim_of_path(state: ClusterState, path: Storage, task: Task, node: Node) -> PathHome | None:
    homes, last = homes_of_path(state, path), last_run_with(state, path, task)
    is_as_before = not homes and last is not None and last.spec_version == task.spec_version
    if (
        is_as_before
        or any((one.service, one.path) == (task.service_name, path.name) for one in homes)
        or is_on_network(state, node.id, path)
        or not can_use_format(state, PATHS_FORMAT)
    ):
        return None
    return PathHome(
        stack=path.stack,
        service=task.service_name,
        path=path.name,
        node_id=node.id,
        node_name=node.shown_name,
        is_used=last is not None,
    )


def _within_limit(state: ClusterState, homes: tuple[PathHome, ...]) -> tuple[PathHome, ...]:
    if len(homes) <= MOST_PATH_HOMES:
        return homes
    names = {service.spec.name for service in state.services}
    gone = set([one for one in homes if one.service not in names][: len(homes) - MOST_PATH_HOMES])
    return tuple(one for one in homes if one not in gone)


def _unused_volumes(state: ClusterState, task: Task, others: Iterable[Task]) -> Iterator[str]:
    """Yield the claimed volumes of a task that no node has, and that no other task has used."""
    used = {volume.name for other in others for volume in volumes_of(other)}
    for name in {volume.name for volume in volumes_of(task)} - used:
        home = homes_of(state).get(name)
        if home is None or home.node_id != task.node_id:
            continue
        is_claim = home == VolumeHome(
            node_id=home.node_id, node_name=home.node_name, may_create=True
        )
        if is_claim and all(one.name != name for n in state.nodes for one in n.volumes or ()):
            yield name


def _is_claim_of(home: PathHome, task: Task) -> bool:
    return (home.service, home.node_id) == (task.service_name, task.node_id)


def _counts(task: Task) -> bool:
    """Whether a task has used its storage, or may still do so."""
    return _has_run(task) or TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING


def _has_run(task: Task) -> bool:
    """Whether a task has run, or may have: a node that was cut off reports only the last state."""
    status = task.status
    has_ended = status.state.is_terminal and status.state is not TaskState.REJECTED
    is_unknown = status.state is TaskState.ORPHANED
    return bool(task.running_since) or is_unknown or (has_ended and status.container is not None)
