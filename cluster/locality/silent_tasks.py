"""Decides what the tasks of a node that is down may still be used for; pure.

A node that is not heard may only be stalled or cut off, while its containers work. So its running
tasks are *silent*, not dead. They are replaced at once, but stay in their networks as the last
resort (`cluster.dispatcher.network_endpoints`), and may stay when the node is back
(`cluster.orchestrator.node_return`). A *successor* is a later task of the same slot.
"""

from cluster.locality.policies import policies_of
from cluster.locality.storage import mounted_by
from cluster.model.nodes.node import Node
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume_recovery import UNFENCED
from cluster.store.state import ClusterState, carried_key, place_key


def is_silent(state: ClusterState, task: Task) -> bool:
    """Whether a task was running when its node went down, and no other has taken its data over."""
    node = state.node(task.node_id)
    if node is None or node.status.state != "down":
        return False
    if task.status.state is not TaskState.RUNNING or task.desired_state >= TaskState.REMOVE:
        return False
    if not has_data(task):
        return True
    elsewhere = (other for other in _successors(state, task) if other.node_id != task.node_id)
    return not any(map(_has_had_node, elsewhere))


def is_last_resort(state: ClusterState, task: Task) -> bool:
    """Whether a silent task may get new connections; if outdated, until a successor runs."""
    service = state.service(task.service_id)
    if service is None or task.status.is_unhealthy:
        return False
    is_current = task.spec_version == service.spec_version
    return is_current or not any(other.running_since for other in _successors(state, task))


def serves_beside_successor(state: ClusterState, task: Task) -> bool:
    """Whether a task is silent on a host that responds, and a successor may start beside it."""
    node = state.node(task.node_id)
    if node is None or not node.status.may_serve:
        return False
    return not has_data(task) and is_silent(state, task)


def is_untried(state: ClusterState, task: Task) -> bool:
    """Whether a task replaces one that probably serves, and nothing shows that it listens yet."""
    if not state.nodes.count("state", "down") or is_checked(task):
        return False
    at_work = state.tasks.each("load", place_key(task.service_id, task.place))
    return any(serves_beside_successor(state, other) for other in at_work)


def would_lose_writes(state: ClusterState, task: Task, node: Node) -> bool:
    """Whether a failover would discard what a silent task writes, also through a neighbour."""
    if node.status.has_lease or node.offers(UNFENCED):
        return False
    networks = _own_networks(state, task)
    for other in state.tasks.each("load", carried_key(node.id)):
        has_volumes = other.spec.container.mounts or other.anonymous_targets
        is_fenced = has_volumes and any(one.failover_after_s for _, one in policies_of(other))
        if is_fenced and (other.id == task.id or networks & _own_networks(state, other)):
            return True
    return False


def is_checked(task: Task) -> bool:
    """Whether a task counts as running only once a health check or an open port has said so."""
    return task.spec.container.has_own_check or bool(task.status.open_ports)


def has_data(task: Task) -> bool:
    """Whether a task writes to storage that outlives it."""
    return any(not mount.read_only for _, mount in mounted_by(task))


def _successors(state: ClusterState, task: Task) -> list[Task]:
    of_slot = state.tasks_of_service(task.service_id, task.place)
    return [other for other in of_slot if other.meta.created_at > task.meta.created_at]


def _has_had_node(task: Task) -> bool:
    return bool(task.running_since) or (task.is_active and task.status.state >= TaskState.ASSIGNED)


def _own_networks(state: ClusterState, task: Task) -> set[str]:
    """Return the IDs of a task's networks, without the ingress network that all stacks share."""
    networks = filter(None, (state.network(place.network_id) for place in task.networks))
    return {network.id for network in networks if not network.spec.ingress}
