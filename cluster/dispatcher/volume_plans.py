"""Decides for `volume_copies` from which node to which one a volume may be copied; pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from shlex import quote
from typing import Final, NamedTuple

from cluster.errors import FailedPrecondition, NotFound, Unavailable
from cluster.model.constraint import node_fits
from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.model.placement import Placement
from cluster.model.service import DEFAULT_STOP_GRACE_PERIOD_NS, Service
from cluster.model.spec_struct import Labels, ObjectStruct
from cluster.model.task import Task
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import FEATURE
from cluster.model.volume_mounts import is_bound, volumes_of, volumes_of_service
from cluster.store.state import ClusterState, carried_key
from cluster.store.volume_homes import check_free, check_homes, homes_of
from cluster.store.volume_places import VolumePlaces

_SHOWN: Final = 600  # characters of reasons


class Copy(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A volume to be copied from one node to another; `labels` are those of a new volume."""

    name: str
    source: Node
    target: Node
    labels: Labels = {}


class User(NamedTuple):
    """A task that has not ended and uses a volume."""

    name: str
    grace_s: float


def source_of(state: ClusterState, name: str, now: Timestamp) -> Node:
    """Return the node with the data of a volume.

    Raises:
        NotFound: no node has the volume.
        FailedPrecondition: several nodes have one, and services do not say which counts; or the
            node runs an older release.
        Unavailable: the node is away.
    """
    places = VolumePlaces(state, now)
    home = places.home_of(name)
    if name not in homes_of(state) and len(places.nodes_in_use(name)) > 1:
        raise FailedPrecondition(
            f"services use volume {name} on several nodes, each with its own data: give each"
            " service a volume with a name of its own"
        )
    having = [node for node in state.nodes if any(v.name == name for v in node.volumes or ())]
    if home is None and len(having) > 1:
        names = ", ".join(sorted(one.shown_name for one in having))
        raise FailedPrecondition(
            f"volume {name} is on several nodes ({names}), each with its own data: choose one with"
            f" `stack volume use {name} NODE`"
        )
    node = state.node(home) if home is not None else next(iter(having), None)
    if node is None:
        raise NotFound(f"volume {name} not found")
    if node.status.state != "ready":
        raise Unavailable(f"volume {name} is on {node.shown_name}, which is {node.status.state}")
    if all(volume.name != name for volume in node.volumes or ()):
        raise NotFound(f"volume {name} is missing on {node.shown_name}")
    check_release(node)
    return node


def check_release(node: Node) -> None:
    """Check that a node knows steps on volumes, before anything is stopped for them.

    Raises:
        FailedPrecondition: it runs an older release.
    """
    if not node.supports(FEATURE):
        raise FailedPrecondition(
            f"node {node.shown_name} has an older release of stackd: finish the upgrade there"
            " before you work on its volumes"
        )


def plan_copy(state: ClusterState, name: str, target: Node | None, now: Timestamp) -> Copy | None:
    """Return how to move a volume; None if it is there already.

    Args:
        state: the cluster's.
        name: the volume.
        target: the node; None for the one with the fewest tasks.
        now: the time.

    Raises:
        ClusterError: the volume cannot be moved, or not there.
    """
    check_homes(state)
    check_free(state, name)
    source = source_of(state, name, now)
    services = [service for service in state.services if name in volumes_of_service(service)]
    _check_services(name, services)
    if target is not None:
        node = target
        if node.id == source.id:
            return None
        refusal = _refusal(node, services) or _other_data(state, node, name)
        if refusal:
            raise FailedPrecondition(
                f"volume {name} cannot be moved to {node.shown_name}: {refusal}"
            )
    else:
        others = [one for one in state.nodes if one.id != source.id]
        refusals = [_refusal(one, services) or _other_data(state, one, name) for one in others]
        fit = [one for one, refusal in zip(others, refusals, strict=True) if not refusal]
        if not fit:
            reasons = "; ".join(
                f"{one.shown_name}: {refusal}"
                for one, refusal in zip(others, refusals, strict=True)
            )
            raise FailedPrecondition(
                f"volume {name}: there is no other node for its services"
                f"{reasons and f' ({reasons[:_SHOWN]})'}"
            )
        node = min(fit, key=lambda n: (state.tasks.count("load", carried_key(n.id)), n.id))
    labels = next(volume.labels for volume in source.volumes or () if volume.name == name)
    return Copy(name=name, source=source, target=node, labels=labels)


def users_on(state: ClusterState, name: str, node_id: NodeId) -> Sequence[User]:
    """Return the tasks on a node that use a volume and have not ended."""
    return [
        User(task.name, _grace_s(task))
        for task in state.tasks.find("load", carried_key(node_id))
        if any(volume.name == name for volume in volumes_of(task))
    ]


def check_pause(state: ClusterState, name: str, node_id: NodeId) -> None:
    """Check that the services that use a volume on a node continue after a stop.

    Raises:
        FailedPrecondition: one does not.
    """
    tasks = state.tasks.find("load", carried_key(node_id))
    users = {t.service_id for t in tasks if any(volume.name == name for volume in volumes_of(t))}
    for service in filter(None, map(state.service, sorted(users))):
        _check_restart(service)


def _check_services(name: str, services: Iterable[Service]) -> None:
    for service in services:
        if not is_bound(service):
            raise FailedPrecondition(
                f"service {service.spec.name} has several tasks, each with a volume {name} of its"
                " node: remove it first, or give it a volume with a name of its own"
            )
        _check_restart(service)


def _check_restart(service: Service) -> None:
    policy = service.spec.task_template.restart_policy
    if policy is not None and policy.condition == "none":
        raise FailedPrecondition(
            f"service {service.spec.name} would not start again, as its restart condition is"
            " none: remove it first"
        )


def _refusal(node: Node, services: Iterable[Service]) -> str:
    """Return why services cannot run on a node, "" if they can."""
    if not node.accepts_tasks:
        return "it accepts no tasks"
    if node.volumes is None:
        return "it does not report its volumes: upgrade stackd there"
    if not node.supports(FEATURE):
        return "it has an older release of stackd: finish the upgrade first"
    for service in services:
        placement = service.spec.task_template.placement or Placement()
        if not node_fits(placement.constraints, node):
            return f"it does not meet the constraints of service {service.spec.name}"
    return ""


def _other_data(state: ClusterState, node: Node, name: str) -> str:
    """Return why a copy would overwrite data on a node, "" if it has none or an old copy."""
    home = homes_of(state).get(name)
    if home is not None and node.id in home.copies:
        return ""
    if all(volume.name != name for volume in node.volumes or ()):
        return ""
    return (
        "it has a volume of that name with data of its own: if nobody needs that, run"
        f" `stack volume rm --node {quote(node.shown_name)} {name}` first"
    )


def _grace_s(task: Task) -> float:
    container = task.spec.container_spec
    grace_ns = container.stop_grace_period if container is not None else None
    return (DEFAULT_STOP_GRACE_PERIOD_NS if grace_ns is None else grace_ns) / SECOND_NS
