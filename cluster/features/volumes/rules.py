"""Plans moves of volumes: which ones move together, to which node, and whether they fit there."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence, Set
from shlex import quote
from typing import Final, NamedTuple

from cluster.errors import FailedPrecondition, NotFound, Unavailable
from cluster.locality.homes import check_free, check_homes, homes_of
from cluster.locality.places import VolumePlaces
from cluster.model.constraint import node_fits
from cluster.model.ids import NodeId
from cluster.model.node import Node
from cluster.model.node_step import check_release
from cluster.model.placement import Placement
from cluster.model.service import DEFAULT_STOP_GRACE_PERIOD_NS, Service
from cluster.model.spec_struct import Labels
from cluster.model.task import Task
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volume import FEATURE, Measures, is_own
from cluster.model.volume_mounts import is_bound, volumes_of, volumes_of_service, volumes_of_slot
from cluster.scheduler.filters import Pipeline
from cluster.scheduler.node_load import NodeLoad
from cluster.scheduler.requirements import requirements_of
from cluster.store.state import ClusterState, carried_key
from stack.engine_api.wording import format_size

_SHOWN: Final = 600  # characters of reasons


class Part(NamedTuple):
    """A volume to be moved from a node; `labels` are those of the new volume."""

    name: str
    source: Node
    labels: Labels


class Move(NamedTuple):
    """The volumes that must go to a node, so that all that belong together are there."""

    target: Node
    parts: tuple[Part, ...]

    @property
    def names(self) -> tuple[str, ...]:
        """Of the volumes."""
        return tuple(part.name for part in self.parts)

    @property
    def sources(self) -> list[tuple[Node, tuple[str, ...]]]:
        """Their nodes, each with the names of its volumes."""
        nodes = {part.source.id: part.source for part in self.parts}.values()
        return [(n, tuple(p.name for p in self.parts if p.source.id == n.id)) for n in nodes]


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
    if _is_shared(state, name):
        raise FailedPrecondition(
            f"volume {name} has a driver or device of its own, so its data is not on one node and"
            " its tasks run anywhere: copy the data where that keeps it"
        )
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


def common_source(state: ClusterState, names: Sequence[str], now: Timestamp) -> Node:
    """Return the one node with the data of all volumes; raises as `source_of`."""
    node, *others = (source_of(state, name, now) for name in names)
    for name, other in zip(names[1:], others, strict=True):
        if other.id != node.id:
            raise FailedPrecondition(
                f"volume {names[0]} is on {node.shown_name} and {name} on {other.shown_name}: save"
                " them one by one"
            )
    return node


def needs_of_slots(service: Service) -> Iterator[set[str]]:
    """Yield the volumes that bind each task of a service."""
    is_single = service.spec.replicas <= 1
    for slot in range(1, max(1, service.spec.replicas) + 1):
        yield {v.name for v in volumes_of_slot(service, slot) if is_single or v.is_of_slot}


def companions(state: ClusterState, name: str) -> tuple[str, ...]:
    """Return a volume, and all others that a task needs on the same node, or a task of those."""
    needs = [
        names
        for service in state.services
        if is_bound(service)
        for names in needs_of_slots(service)
        if len(names) > 1
    ]
    found = {name}
    while more := [names for names in needs if names & found and not names <= found]:
        found.update(*more)
    existing = {v.name for node in state.nodes for v in node.volumes or ()} | set(homes_of(state))
    others = sorted((found & existing) - {name})
    return (name, *(other for other in others if not _is_shared(state, other)))


def plan_moves(
    state: ClusterState, name: str, target: Node | None, now: Timestamp
) -> tuple[list[Move], list[str]]:
    """Return the ways to move a volume and its companions, the best first, and why no others.

    Args:
        state: the cluster's.
        name: the volume.
        target: the node; None for each other one.
        now: the time.

    Raises:
        ClusterError: the volumes cannot be moved at all.
    """
    check_homes(state)
    names = companions(state, name)
    parts = []
    for one in names:
        check_free(state, one)
        source = source_of(state, one, now)
        _check_services(state, one, _services_with(state, {one}))
        labels = next(volume.labels for volume in source.volumes or () if volume.name == one)
        parts.append(Part(one, source, labels))
    moves, refusals = [], []
    others = (node for node in state.nodes if node.id != parts[0].source.id)
    for node in others if target is None else [state.node(target.id) or target]:
        move = Move(node, tuple(part for part in parts if part.source.id != node.id))
        if refusal := _refusal(state, move, names):
            refusals.append(f"{node.shown_name}: {refusal}")
        else:
            moves.append(move)

    def rank(move: Move) -> tuple[int, int, str]:
        node_id = move.target.id
        return len(move.parts), state.tasks.count("load", carried_key(node_id)), node_id

    return sorted(moves, key=rank), refusals


def why_not_on(state: ClusterState, node: Node, names: Sequence[str]) -> str:
    """Return why the services of some volumes could not run on a node, "" if they could."""
    if not node.accepts_tasks:
        return "it accepts no tasks"
    services = _services_with(state, set(names))
    for service in services:
        placement = service.spec.task_template.placement or Placement()
        if not node_fits(placement.constraints, node):
            return f"it does not meet the constraints of service {service.spec.name}"
    return _scheduling(state, node, services, set(names))


def no_way(name: str, target: Node | None, refusals: Sequence[str]) -> FailedPrecondition:
    """Return the error for a move that all nodes refuse."""
    reasons = "; ".join(refusals)[:_SHOWN]
    if target is not None:
        return FailedPrecondition(f"volume {name} cannot be moved to {reasons}")
    return FailedPrecondition(
        f"volume {name}: there is no other node for its services{reasons and f' ({reasons})'}"
    )


def lack_of_room(needed_bytes: int, target: Measures) -> str:
    """Return why volumes do not fit on a node, "" if they do; their old copies there go first."""
    room_bytes = target.room_bytes + sum(target.sizes.values())
    if needed_bytes <= room_bytes:
        return ""
    needed, room = format_size(needed_bytes), format_size(room_bytes)
    return f"{needed} are needed, and its disk has room for {room}"


def check_mirror(node: Node, source: Measures, otherwise: str) -> None:
    """Check that a node has room for mirrors of its volumes; `otherwise` is what happens without.

    Raises:
        FailedPrecondition: it has not.
    """
    needed_bytes = sum(source.sizes.values())
    if not source.can_clone and needed_bytes > source.room_bytes:
        raise FailedPrecondition(
            f"a mirror of {', '.join(source.sizes)} needs {format_size(needed_bytes)} on"
            f" {node.shown_name}, whose disk has room for {format_size(source.room_bytes)}",
            f"free some, or use --no-mirror, with which {otherwise}",
        )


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


def _check_services(state: ClusterState, name: str, services: Iterable[Service]) -> None:
    for service in services:
        if not is_bound(service):
            raise FailedPrecondition(
                f"service {service.spec.name} has several tasks, each with a volume {name} of its"
                " node: remove it first, or give it a volume with a name of its own"
            )
        tasks = tuple(state.tasks_of_service(service.id))
        if not tasks or not all(task.status.state.is_terminal for task in tasks):
            _check_restart(service)  # a job that has ended loses nothing


def _check_restart(service: Service) -> None:
    policy = service.spec.task_template.restart_policy
    if policy is not None and policy.condition == "none":
        raise FailedPrecondition(
            f"service {service.spec.name} would not start again, as its restart condition is"
            " none: remove it first"
        )


def _services_with(state: ClusterState, names: Set[str]) -> list[Service]:
    return [service for service in state.services if names & volumes_of_service(service)]


def _is_shared(state: ClusterState, name: str) -> bool:
    """Whether the nodes have a volume only with a driver or device that keeps its data."""
    found = [v for node in state.nodes for v in node.volumes or () if v.name == name]
    return bool(found) and not any(is_own(volume.driver, volume.options) for volume in found)


def _refusal(state: ClusterState, move: Move, names: Sequence[str]) -> str:
    """Return why the services of all volumes cannot continue on a node, "" if they can."""
    node = move.target
    if not move.parts:
        return ""
    if not node.accepts_tasks:
        return "it accepts no tasks"
    if node.volumes is None:
        return "it does not report its volumes: upgrade stackd there"
    if not node.supports(FEATURE):
        return "it has an older release of stackd: finish the upgrade first"
    other_data = (_other_data(state, node, name) for name in move.names)
    return why_not_on(state, node, names) or next(filter(None, other_data), "")


def _scheduling(
    state: ClusterState, node: Node, services: Iterable[Service], names: Set[str]
) -> str:
    """Return why the scheduler would not put all tasks with the volumes on a node."""
    load = NodeLoad(node)
    for task in state.tasks.find("load", carried_key(node.id)):
        load.hold(task)
        if task.is_wanted:
            load.count(task.service_id)
    for service in services:
        of_slots = {t.slot: t for t in state.tasks_of_service(service.id) if t.is_wanted}
        for task in of_slots.values():
            if task.node_id != node.id and any(v.name in names for v in volumes_of(task)):
                pipeline = Pipeline(requirements_of(task, state))
                if not pipeline.accepts(load):
                    return f"service {service.spec.name} would find {pipeline.explain([load])}"
                load.hold(task)
                load.count(service.id)
    return ""


def _other_data(state: ClusterState, node: Node, name: str) -> str:
    """Return why a move would overwrite data on a node, "" if it has none or an old copy."""
    home = homes_of(state).get(name)
    if home is not None and node.id in home.former_nodes:
        return ""
    if all(volume.name != name for volume in node.volumes or ()):
        return ""
    return (
        f"it has a volume {name} with data of its own: if nobody needs that, run"
        f" `stack volume rm --node {quote(node.shown_name)} {name}` first"
    )


def _grace_s(task: Task) -> float:
    container = task.spec.container_spec
    grace_ns = container.stop_grace_period if container is not None else None
    return (DEFAULT_STOP_GRACE_PERIOD_NS if grace_ns is None else grace_ns) / SECOND_NS
