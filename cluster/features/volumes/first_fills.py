"""Decides whether and where a deployment fills a new volume with a large path of its project.

The volume is made before its services. So the deployment is tried on a transaction that is thrown
away, and `rules` judges the nodes for its tasks as it does for a move.

A *large path* is a directory or file of a project that the client uploads separately from the
deployment. A volume's *home* is the node that has its data, and a *hold* keeps tasks from using it
(`cluster.locality.homes`).
"""

from typing import NamedTuple

from msgspec.structs import replace

from cluster.commands.access.token_scope import denied
from cluster.commands.deployments.leases import held_lease
from cluster.commands.deployments.stacks import Deployment, deploy_stack
from cluster.errors import RUN_AGAIN, FailedPrecondition, InvalidArgument, Unavailable
from cluster.features.volumes.rules import nodes_with_front, why_not_on
from cluster.locality.homes import forget_home, hold_volume, homes_of, release_volume
from cluster.locality.places import VolumePlaces
from cluster.locality.storage import Storage, Use, storage_map, uses_of
from cluster.locality.task_places import TaskPlaces
from cluster.model.ids import NetworkId, NewId
from cluster.model.nodes.node import Node
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.services.service import Service
from cluster.model.spec_struct import Labels
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.token import DeployToken
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import VolumeHold
from cluster.orchestrator.slot_reconciler import new_task
from cluster.scheduler.criteria import ranking_for_data
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.volume_archive import BEING_FILLED, FIRST_FILL_LABEL


class FirstFill(NamedTuple):
    """A volume to be filled, and the deployment of a stack that is to follow."""

    volume: str
    size_bytes: int
    stack: str
    deployment: Deployment
    now: Timestamp
    token: DeployToken | None = None  # the deploy token that asks for the fill, if any


class FillPlan(NamedTuple):
    """Where a new volume can be made, and with which labels."""

    nodes: list[Node]  # the best first
    labels: Labels
    refusals: list[str]  # why other nodes do not suit


class _Mounting(NamedTuple):
    """A service, and one of its mounts of the volume that is to be filled."""

    service: Service
    use: Use


def unfinished_on(state: ClusterState, name: str) -> list[Node] | None:
    """Return the nodes that have a volume only as the remains of an unfinished fill.

    The list is empty if no node has the volume. The result is None if the volume really exists, so
    that no fill is needed.

    Raises:
        FailedPrecondition: it is unclear whether the volume exists.
    """
    home = homes_of(state).get(name)
    is_filling = home is not None and home.hold is not None and home.hold.reason == BEING_FILLED
    if home is not None and not home.may_create and not is_filling:
        return None
    if VolumePlaces(state, Timestamp(0)).nodes_in_use(name):  # a task is about to make it
        return None
    having = [(node, one) for node in state.nodes for one in node.volumes or () if one.name == name]
    for node, volume in having:
        there = node.shown_name
        if home is not None and node.id in home.former_nodes:
            raise FailedPrecondition(
                f"{there} has an old copy of volume {name}: use it with `stack volume use {name}"
                f" {there}`, or remove it with `stack volume rm --node {there} {name}`"
            )
        if FIRST_FILL_LABEL not in volume.labels:
            return None
    nodes = [node for node, _ in having]
    home_node = state.node(home.node_id) if home is not None else None
    for node in filter(None, (*nodes, home_node)):
        if node.status.state != "ready":
            raise FailedPrecondition(
                f"{node.shown_name} may have volume {name}, and is {node.status.state}: deploy"
                " when it is back, or has been removed from the cluster"
            )
    return nodes


def plan_first_fill(state: ClusterState, fill: FirstFill, new_id: NewId) -> FillPlan:
    """Choose the nodes on which the services of a deployment could run with a new volume.

    Raises:
        ClusterError: the deployment is refused, or its services cannot use one volume on one node.
    """
    tx = _after_deployment(state, fill, new_id)
    storage = Storage("volume", fill.volume)
    mountings = [
        _Mounting(service, use)
        for service in tx.state.services
        for use in uses_of(service)
        if use.storage == storage
    ]
    if not mountings:
        raise InvalidArgument(
            f"no service of the deployment keeps its data in volume {fill.volume}"
        )
    group = storage_map(tx.state).group_of(storage)
    _check_token(fill, [*group.services, *(mounting.service for mounting in mountings)])
    _check_one_node(fill.volume, mountings)
    tasks = {service.id: _replace_tasks(tx, service, new_id) for service in group.services}
    first = mountings[0]
    place = TaskPlaces(tx.state, fill.now).place_of(tasks[first.service.id])
    if place.refusal:
        raise FailedPrecondition(place.refusal)
    candidates = [node for node in state.nodes if not place.nodes or node.id in place.nodes]
    rank = ranking_for_data(tx.state, first.service, fill.now)
    candidates.sort(key=lambda node: rank(node.id))
    with_front = nodes_with_front(tx.state, [fill.volume])
    candidates.sort(key=lambda node: node.id not in with_front)
    nodes = []
    refusals = [place.reason] if place.reason else []
    for node in candidates:
        if reason := why_not_on(tx.state, node, [fill.volume]):
            refusals.append(f"{node.shown_name}: {reason}")
        else:
            nodes.append(node)
    options = first.use.mount.volume_options
    labels = options.labels if options is not None else None
    return FillPlan(nodes, {**(labels or {}), FIRST_FILL_LABEL: ""}, refusals)


def begin_first_fill(tx: Transaction, name: str, node: Node, transfer_id: str) -> None:
    """Keep tasks from using a volume while it is filled on `node`.

    If the fill fails, the volume has no home afterwards.

    Raises:
        Unavailable: a task has begun with the volume since the node was chosen.
    """
    home = homes_of(tx.state).get(name)
    if unfinished_on(tx.state, name) is None:
        raise Unavailable(f"volume {name} was created meanwhile", RUN_AGAIN)
    if home is not None and home.hold is None:
        forget_home(tx, name, home.node_id)
    hold_volume(tx, name, node, VolumeHold(id=transfer_id, reason=BEING_FILLED))


def _after_deployment(state: ClusterState, fill: FirstFill, new_id: NewId) -> Transaction:
    """Return a transaction that has made the deployment, without the remains of earlier fills."""
    tx = Transaction(state, fill.now)
    home = homes_of(state).get(fill.volume)
    if home is not None and home.hold is not None:
        release_volume(tx, fill.volume, home.hold.id)
    for node in unfinished_on(state, fill.volume) or ():
        forget_home(tx, fill.volume, node.id)
    # The trial poses as the holder of the stack's lease, which locks out other deployments.
    lease = held_lease(state.stack_by_name(fill.stack), fill.now)
    wanted = replace(fill.deployment, lease=lease.token if lease else "")
    deploy_stack(tx, fill.stack, wanted, new_id)
    return tx


def _check_token(fill: FirstFill, services: list[Service]) -> None:
    """Check that a deploy token covers the stacks of all services that the volume affects."""
    stacks = {stack_of(service.spec.labels) for service in services}
    if fill.token is not None and not all(map(fill.token.covers, stacks)):
        raise denied(
            fill.token, f"fill volume {fill.volume}", "ask an administrator to deploy it once"
        )


def _check_one_node(name: str, mountings: list[_Mounting]) -> None:
    for service, use in mountings:
        if not use.is_binding:
            raise FailedPrecondition(
                f"service {service.spec.name} needs a volume {name} on each of its nodes, and a"
                " large path is sent to one node only: mount it with `:ro`, or run one replica"
            )


def _replace_tasks(tx: Transaction, service: Service, new_id: NewId) -> Task:
    """Replace a service's tasks in `tx` by new, unassigned ones, and return the last of them."""
    for task in tx.state.tasks_of_service(service.id):
        tx.delete(task)
    targets = (NetworkId(one.target) for one in service.spec.task_template.networks)
    known = filter(None, map(tx.state.network, targets))
    networks = [NetworkAttachment(network_id=one.id, address="") for one in known]
    for slot in range(1, max(1, service.spec.replicas) + 1):
        task = new_task(service, slot, new_id(), now=tx.now)
        tx.create(replace(task, networks=tuple(networks)))
    return task
