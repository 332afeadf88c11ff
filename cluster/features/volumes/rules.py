"""Plans moves of volumes: which ones move together, to which node, and whether they fit there.

`cluster.locality.storage` says which volumes and paths form a group that must be on one node. Bind
mounts are not moved, so a group that has one stays on its node.

A volume's *home* is the node that has its current data, and its *companions* are the other volumes
of its group. A *mirror* is a local snapshot that a transfer reads instead of the volume.
"""

import functools
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate
from shlex import quote
from typing import Final, NamedTuple

from cluster.errors import FailedPrecondition, NotFound, Unavailable
from cluster.features.volumes.paths import kept_paths, next_task
from cluster.locality.fronts.places import FrontPlaces
from cluster.locality.homes import check_free, home_node, homes_of
from cluster.locality.old_copies import is_being_set_aside, old_copy_on
from cluster.locality.paths import is_on_network
from cluster.locality.places import VolumePlaces, suits
from cluster.locality.renewal import is_renewable
from cluster.locality.restored import check_certain
from cluster.locality.storage import Storage, mounted_by, storage_map, uses_of
from cluster.model.ids import NodeId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.spec_struct import Labels
from cluster.model.stack import stack_of
from cluster.model.tasks.task import Task
from cluster.model.tasks.volume_mounts import volumes_of, volumes_of_service
from cluster.model.units import SECOND_NS, Timestamp
from cluster.model.volumes.volume import Measures, is_own
from cluster.scheduler.criteria import ranking_for_data
from cluster.scheduler.filters import Pipeline
from cluster.scheduler.node_load import NodeLoad
from cluster.scheduler.ranking import Rank
from cluster.scheduler.requirements import requirements_of_replacement
from cluster.store.state import ClusterState, carried_key
from cluster.store.table import Table
from stack.engine_api.anonymous_volumes import SERVICE_LABEL, UNADOPTED_LABEL
from stack.engine_api.host_paths import is_within
from stack.engine_api.wording import format_size

_SHOWN_CHARACTERS: Final = 600
"""How much of the nodes' reasons an error shows, so that it stays readable in a large cluster."""


class MovedVolume(NamedTuple):
    """A volume to be moved from a node; `labels` are those of the new volume."""

    name: str
    source: Node
    labels: Labels


class Move(NamedTuple):
    """The volumes that must go to a node, so that all that belong together are there."""

    target: Node
    parts: tuple[MovedVolume, ...]
    old_copies: tuple[str, ...] = ()  # the asides in which the target has them

    @property
    def names(self) -> tuple[str, ...]:
        """The names of the volumes."""
        return tuple(part.name for part in self.parts)

    @property
    def freed_names(self) -> tuple[str, ...]:
        """The target's volumes whose data is deleted; a host's directory never is."""
        names = (*self.names, *self.old_copies)
        return tuple(name for name in names if not directory_of(self.target, name))

    @property
    def sources(self) -> list[tuple[Node, tuple[str, ...]]]:
        """The nodes that have the volumes now, each with the names of its volumes."""
        nodes = {part.source.id: part.source for part in self.parts}
        return [
            (node, tuple(part.name for part in self.parts if part.source.id == node.id))
            for node in nodes.values()
        ]


class User(NamedTuple):
    """A task that has not ended and uses a volume."""

    name: str
    grace_s: float


def source_of(state: ClusterState, name: str, now: Timestamp) -> Node:
    """Return the node with the data of a volume.

    Raises:
        NotFound: no node has the volume.
        FailedPrecondition: several nodes have one, and services do not say which counts.
        Unavailable: the node is away.
    """
    check_certain(state, name)
    places = VolumePlaces(state, now)
    home = places.home_of(name)
    if _has_other_driver(state, name):
        raise FailedPrecondition(
            f"volume {name} has a driver or device of its own, so its data is not on one node and"
            " its tasks run anywhere: copy the data in the underlying storage"
        )
    if name not in homes_of(state) and len(places.nodes_in_use(name)) > 1:
        raise FailedPrecondition(
            f"services use volume {name} on several nodes, each with its own data: give each"
            " service a volume with a name of its own"
        )
    having = [node for node in state.nodes if node.has_volume(name)]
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
    if not node.has_volume(name):
        raise NotFound(f"volume {name} is missing on {node.shown_name}")
    _check_adopted(node, name)
    return node


def node_to_compare(state: ClusterState, name: str, now: Timestamp) -> Node:
    """Return the node that compares a project's files with a volume; of several, a ready one.

    Raises:
        NotFound: no node has the volume's data.
        Unavailable: the node is away.
    """
    home_id = VolumePlaces(state, now).home_of(name)
    having = [one for one in state.nodes if one.has_volume(name) and home_id in (None, one.id)]
    if not having:
        raise NotFound(f"volume {name} not found")
    node = min(having, key=lambda one: (one.status.state != "ready", one.id))
    if node.status.state == "down":
        raise Unavailable(f"volume {name} is on {node.shown_name}, which is down")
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


def companions(state: ClusterState, name: str) -> tuple[str, ...]:
    """Return a volume, and then the others of its group that have data on a node.

    Volumes that any node can make anew without loss are left out, and so are those of other
    drivers.
    """
    group = storage_map(state).group_of(Storage("volume", name))
    existing = {v.name for node in state.nodes for v in node.volumes or ()} | set(homes_of(state))
    others = (one for one in group.volumes if one != name and one in existing)
    local = (one for one in others if not _has_other_driver(state, one))
    return (name, *(one for one in local if not is_renewable(state, one)))


def plan_moves(
    state: ClusterState, name: str, target: Node | None, now: Timestamp
) -> tuple[list[Move], list[str]]:
    """Return the ways to move a volume and its companions, the best first, and the refusals.

    Args:
        state: the cluster's.
        name: the volume.
        target: the node; None for each other one.
        now: the time.

    Raises:
        ClusterError: the volumes cannot be moved at all.
    """
    names = companions(state, name)
    parts = _parts_of(state, name, names, now)
    services = _services_of(state, names)
    for service in services:
        tasks = state.tasks_of_service(service.id)
        if any(task.node_id and not task.status.state.is_terminal for task in tasks):
            _check_restart(service)  # a job that has ended, or has not begun, loses nothing
    moves = []
    refusals = []
    others = (node for node in state.nodes if node.id != parts[0].source.id)
    for node in others if target is None else [state.node(target.id) or target]:
        moved = tuple(part for part in parts if part.source.id != node.id)
        move = Move(node, moved, _old_copies_on(state, node, moved))
        if refusal := _refusal(state, move, names):
            refusals.append(f"{node.shown_name}: {refusal}")
        else:
            moves.append(move)

    with_front = nodes_with_front(state, names)
    rank_of_node = ranking_for_data(state, next(iter(services), None), now)

    def rank(move: Move) -> tuple[int, bool, Rank]:
        node_id = move.target.id
        return len(move.parts), node_id not in with_front, rank_of_node(node_id)

    if target is None:
        moves.sort(key=rank)
    return moves, refusals


def nodes_with_front(state: ClusterState, names: Sequence[str]) -> set[NodeId]:
    """Return the nodes on which the services of some volumes would be with their front proxy."""
    places = FrontPlaces(state)
    return places.nodes_for(_services_of(state, names)) if places.fronts.before else set()


def why_not_on(state: ClusterState, node: Node, names: Sequence[str]) -> str:
    """Return why the services of some volumes could not run on a node, "" if they could."""
    if not node.accepts_tasks:
        return "it accepts no tasks"
    services = _services_of(state, names)
    unfit = next((one for one in services if not suits(one.spec.task_template, node)), None)
    if unfit is not None:
        return f"it does not meet the constraints of service {unfit.spec.name}"
    return _why_not_scheduled(state, node, services, names)


def why_held(state: ClusterState, names: Sequence[str], target: Node) -> str:
    """Return why the services of a group cannot follow its volumes to `target`, "" if they can.

    They may be kept on another node by a bind mount, or by a volume that is to be created there.
    """
    kept = kept_paths(state, _services_of(state, names))
    there = {(one.path, name) for one in kept if one.node_id == target.id for name in one.services}
    for one in kept:
        if held := [name for name in one.services if (one.path, name) not in there]:
            return (
                f"{one.path} keeps {', '.join(held)} on {one.node_name}, and bind mounts are not"
                " moved: stop what writes to it, copy the files, and run `stack volume use"
                f" {quote(one.path.name)} {quote(target.shown_name)}` first"
            )
    for name in names:
        node = _unmade_on(state, name)
        if node is not None and node.id != target.id:
            return (
                f"volume {name} is to be created on {node.shown_name}: if it may start empty, run"
                f" `stack volume use {name} {quote(target.shown_name)}` first"
            )
    return ""


def unmoved_paths(state: ClusterState, move: Move) -> list[str]:
    """Return the paths that a move's services write to, and that are not known to be there."""
    services = _services_of(state, move.names)
    uses = (use for service in services for use in uses_of(service) if use.is_written)
    paths = {use.storage for use in uses if use.storage.kind == "path"}
    paths -= {one.path for one in kept_paths(state, services)}
    return sorted(one.name for one in paths if not is_on_network(state, move.target.id, one))


def left_behind(state: ClusterState, move: Move) -> Iterator[Task]:
    """Yield the tasks that must follow a move because they share temporary storage."""
    for task in _tasks_of_group(state, _services_of(state, move.names), move.names):
        needs = storage_map(state).needs_of_task(task, state.service(task.service_id))
        is_elsewhere = task.is_active and task.node_id not in ("", move.target.id)
        if is_elsewhere and any(one.kind == "temporary" for one in needs):
            yield task


def no_way(name: str, target: Node | None, refusals: Sequence[str]) -> FailedPrecondition:
    """Return the error for a move that all nodes refuse."""
    # Reasons are shown whole, as they contain commands. The first is shown however long it is.
    fitting = sum(length <= _SHOWN_CHARACTERS for length in accumulate(map(len, refusals)))
    reasons = "; ".join(refusals[: max(1, fitting)])
    if target is not None:
        return FailedPrecondition(f"volume {name} cannot be moved to {reasons}")
    details = f" ({reasons})" if reasons else ""
    return FailedPrecondition(f"volume {name}: there is no other node for its services{details}")


def lack_of_room(needed_bytes: int, target: Measures) -> str:
    """Return why volumes do not fit on a node, "" if they do; old copies there count as room."""
    room_bytes = target.room_bytes + sum(target.sizes.values())
    if needed_bytes <= room_bytes:
        return ""
    needed = format_size(needed_bytes)
    room = format_size(room_bytes)
    return f"{needed} are needed, and its disk has room for {room}"


def check_mirror(node: Node, source: Measures, otherwise: str) -> None:
    """Check that a node has room for mirrors of its volumes; `otherwise` is what happens without.

    Raises:
        FailedPrecondition: the node lacks the room.
    """
    needed_bytes = sum(source.sizes.values())
    if not source.can_clone and needed_bytes > source.room_bytes:
        raise FailedPrecondition(
            f"a mirror of {', '.join(source.sizes)} needs {format_size(needed_bytes)} on"
            f" {node.shown_name}, whose disk has room for {format_size(source.room_bytes)}",
            f"free disk space, or use --no-mirror, with which {otherwise}",
        )


def users_on(state: ClusterState, name: str, node_id: NodeId) -> Sequence[User]:
    """Return the tasks on a node that use a volume and have not ended."""
    return [
        User(task.name, task.spec.stop_grace_ns / SECOND_NS)
        for task in state.tasks.find("load", carried_key(node_id))
        if any(volume.name == name for volume in volumes_of(task))
    ]


def check_pause(state: ClusterState, name: str, node_id: NodeId) -> None:
    """Check that the services that use a volume on a node continue after a stop.

    Raises:
        FailedPrecondition: a service would not start again, or a one-off task uses the volume.
    """
    _check_no_one_off_task(state, name)
    tasks = state.tasks.find("load", carried_key(node_id))
    users = {t.service_id for t in tasks if any(volume.name == name for volume in volumes_of(t))}
    for service in filter(None, map(state.service, sorted(users))):
        _check_restart(service)


def directory_of(node: Node, name: str) -> str:
    """Return the directory or file that a volume has taken over on a node, "" for none."""
    return next((one.directory for one in node.volumes or () if one.name == name), "")


def reported_labels(state: ClusterState, name: str) -> Labels:
    """Return the labels that a volume has at its home; none if that does not report it."""
    node = home_node(state, name)
    volumes = node.volumes or () if node is not None else ()
    return next((one.labels for one in volumes if one.name == name), {})


def check_no_bind_mount(state: ClusterState, name: str, node: Node) -> None:
    """Check that no service of a volume's stack bind-mounts the directory that has its data.

    Such a service would go on using the directory after the volume's data has left it.

    Raises:
        FailedPrecondition: a service still has the bind mount that the volume was made from.
    """
    volume = next((one for one in node.volumes or () if one.name == name), None)
    if volume is None or not volume.directory:
        return
    directory = Storage("path", volume.directory, stack_of(volume.labels))
    tasks = state.tasks.find("load", carried_key(node.id))
    for task in (*tasks, *(next_task(service, 1) for service in state.services)):
        for storage, mount in mounted_by(task):
            is_written = storage.overlaps(directory) and not mount.read_only
            is_read = storage.overlaps(directory) and is_within(storage.name, directory.name)
            if is_written or is_read:
                raise FailedPrecondition(
                    f"service {task.service_name} still has a bind mount of {storage.name}, where"
                    f" the data of volume {name} is",
                    "convert it with `stack deploy --convert-mounts`, and let that update finish",
                )


def _parts_of(
    state: ClusterState, asked: str, names: Sequence[str], now: Timestamp
) -> list[MovedVolume]:
    """Find the volumes of a group on their nodes, and check that each can be moved.

    One that is still to be created is left out, unless it is the one that the user `asked` for.
    """
    parts = []
    for name in names:
        check_free(state, name)
        if name != asked and _unmade_on(state, name) is not None:
            continue  # `why_held` looks at it
        source = source_of(state, name, now)
        _check_one_node(state, name)
        _check_no_one_off_task(state, name)
        check_no_bind_mount(state, name, source)
        labels = next(volume.labels for volume in source.volumes or () if volume.name == name)
        parts.append(MovedVolume(name, source, labels))
    return parts


def _old_copies_on(
    state: ClusterState, node: Node, parts: Sequence[MovedVolume]
) -> tuple[str, ...]:
    """Return a node's old copies of some volumes, unless a service mounts them as they are."""
    asides = filter(None, (old_copy_on(state, part.name, node) for part in parts))
    mounted = [volumes for _, volumes in _with_volumes(state.services)]
    return tuple(aside for aside in asides if not any(aside in names for names in mounted))


def _check_adopted(node: Node, name: str) -> None:
    """Refuse an anonymous volume whose files are still in one of the engine's own."""
    for volume in node.volumes or ():
        if volume.name == name and UNADOPTED_LABEL in volume.labels:
            service = volume.labels.get(SERVICE_LABEL, "")
            raise FailedPrecondition(
                f"volume {name} is still part of its container",
                f"restart that once, with `stack service update --force {quote(service)}`",
            )


def _check_no_one_off_task(state: ClusterState, name: str) -> None:
    """Check that no one-off task uses a volume, as it would not start again."""
    for task in state.tasks.find("one-off", ""):
        if task.is_active and task.node_id and any(one.name == name for one in volumes_of(task)):
            raise FailedPrecondition(f"{task.name} uses volume {name}: wait until it has ended")


def _check_one_node(state: ClusterState, name: str) -> None:
    """Check that all services with a volume run where its data is."""
    storages = storage_map(state)
    for service in state.services:
        is_mounted = name in volumes_of_service(service)
        if is_mounted and Storage("volume", name) not in storages.needs_of(service):
            way_out = f"choose one with `stack volume use {name} NODE`"
            if service.spec.is_global:
                way_out = "remove the service, or give it a volume with a name of its own"
            raise FailedPrecondition(
                f"service {service.spec.name} has several tasks, each with a volume {name} of its"
                f" node: {way_out}"
            )


def _unmade_on(state: ClusterState, name: str) -> Node | None:
    """Return the ready node on which the next task is to make a volume, if there is one."""
    home = homes_of(state).get(name)
    node = state.node(home.node_id) if home is not None and home.may_create else None
    if node is None or node.status.state != "ready" or node.volumes is None:
        return None
    return None if node.has_volume(name) or users_on(state, name, node.id) else node


def _check_restart(service: Service) -> None:
    policy = service.spec.task_template.restart_policy
    if policy is not None and policy.condition == "none":
        way_out = "wait until it has ended" if service.spec.is_job else "remove it first"
        raise FailedPrecondition(
            f"service {service.spec.name} would not start again, as its restart condition is"
            f" none: {way_out}"
        )


def _services_of(state: ClusterState, names: Sequence[str]) -> list[Service]:
    """Return the services that mount some volumes, and the other services of their groups.

    The other services are left out if no node meets the constraints of all.
    """
    own = [one for one, volumes in _with_volumes(state.services) if not volumes.isdisjoint(names)]
    groups = (storage_map(state).group_of(Storage("volume", name)) for name in names)
    joined = {service.id: service for service in own}
    for group in groups:
        joined |= {service.id: service for service in group.services}
    specs = [service.spec.task_template for service in joined.values()]
    can_run_together = any(all(suits(spec, node) for spec in specs) for node in state.nodes)
    return list(joined.values()) if can_run_together else own


@functools.lru_cache(maxsize=1)  # the doctor and the list of volumes ask once for each group
def _with_volumes(services: Table[Service]) -> Sequence[tuple[Service, frozenset[str]]]:
    """Return each service with the names of its volumes."""
    return [(service, volumes_of_service(service)) for service in services]


def _tasks_of_group(
    state: ClusterState, services: Iterable[Service], names: Sequence[str]
) -> Iterator[Task]:
    """Yield the wanted tasks of services that have some volumes, or storage of their group."""
    storages = storage_map(state)
    group = {one for name in names for one in storages.group_of(Storage("volume", name)).storage}
    for service in services:
        for task in (one for one in state.tasks_of_service(service.id) if one.is_wanted):
            is_mounted = any(volume.name in names for volume in volumes_of(task))
            if is_mounted or group & storages.needs_of_task(task, service):
                yield task


def _has_other_driver(state: ClusterState, name: str) -> bool:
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
        return "it has not reported its volumes yet"
    other_data = (_why_data_is_in_the_way(state, node, name) for name in move.names)
    reason = why_not_on(state, node, names) or next(filter(None, other_data), "")
    return reason or why_held(state, names, node)


def _why_not_scheduled(
    state: ClusterState, node: Node, services: Iterable[Service], names: Sequence[str]
) -> str:
    """Return why the scheduler would not put all tasks with the volumes on a node."""
    load = NodeLoad(node)
    for task in state.tasks.find("load", carried_key(node.id)):
        load.hold(task)
        if task.is_wanted:
            load.count(task.service_id)
    of_slots = {(t.service_id, t.slot): t for t in _tasks_of_group(state, services, names)}
    for task in (one for one in of_slots.values() if one.node_id != node.id):
        pipeline = Pipeline(requirements_of_replacement(task, state))
        if not pipeline.accepts(load):
            return f"service {task.service_name} would find {pipeline.explain([load]).text}"
        load.hold(task)
        load.count(task.service_id)
    return ""


def _why_data_is_in_the_way(state: ClusterState, node: Node, name: str) -> str:
    """Return why a move would overwrite data on a node, "" if it has none or an old copy."""
    if is_being_set_aside(state, name, node):
        return f"it has not set its old copy of {name} aside: stop the containers that use it there"
    home = homes_of(state).get(name)
    if home is not None and node.id in home.former_nodes:
        return ""
    if all(one.name != name or one.content in {"empty", "given"} for one in node.volumes or ()):
        return ""
    return (
        f"it has a volume {name} with data of its own, which may be the only copy: choose another"
        f" node, or delete that data with `stack volume rm --node {quote(node.shown_name)} {name}`"
    )
