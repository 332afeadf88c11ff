"""Adapts the managers' view of the networks to what this node reaches; pure.

Each service keeps only its best tasks as backends, so a bad one is used only if it is the last. The
others are shown as draining: they keep their names, routes and connections. `watch` provides the
`Observations`.

A *silent* task is one whose node is down. It is given up, and leaves the view, once its silence is
no longer short and it is held or out of reach.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from enum import IntEnum, auto
from typing import NamedTuple

from msgspec.structs import replace

from cluster.model.ids import TaskId
from cluster.model.networks.encryption import is_encrypted
from cluster.model.networks.network_view import NetworkView, NodeView, TaskEndpoint
from cluster.model.networks.reach import MAX_BAD_PATHS, BadPath, Reach
from cluster.network.paths.quality import NodePath


class Observations(NamedTuple):
    """What this node has found out by itself; the silence of `long_silent` is no longer short."""

    dead: frozenset[NodePath] = frozenset()
    lossy: frozenset[NodePath] = frozenset()
    long_silent: frozenset[TaskId] = frozenset()


class _Rank(IntEnum):
    """How likely a task is to answer, the best first."""

    SERVING = auto()
    SILENT_ON_LIVE_HOST = auto()
    UNTRIED = auto()
    STARTING = auto()
    HELD = auto()
    SILENT = auto()


def usable_view(view: NodeView, seen: Observations) -> NodeView:
    """Return the view with the backends that this node should use."""
    lacking = {node.index for node in view.nodes if node.standing == "lacking"}
    networks = tuple(_usable(network, seen, lacking) for network in view.networks)
    ingress = view.ingress
    if ingress is not None:
        ingress = replace(ingress, network=_usable(ingress.network, seen, lacking))
    return replace(view, networks=networks, ingress=ingress)


def paths_to_watch(view: NodeView) -> set[NodePath]:
    """Return the paths to the nodes that have backends, and to those that are down."""
    watched = {node.index for node in view.nodes if node.is_watched} - {view.own_index}
    down = {node.index for node in view.nodes if node.standing == "down"}
    paths: set[NodePath] = set()
    for network in view.all_networks:
        serving = {task.node_index for task in network.tasks if task.state == "serving"}
        paths.update(_path(network, index) for index in (serving | down) & watched)
    return paths


def reach_of(view: NodeView, seen: Observations) -> Reach:
    """Return what the managers should know; they know of the nodes that are down already."""
    nodes = {node.index: node for node in view.nodes if node.standing != "down"}
    bad_paths = [
        BadPath(
            node_id=nodes[path.index_of_node].node_id,
            is_encrypted=path.is_encrypted,
            is_lossy=path not in seen.dead,
        )
        for path in sorted(seen.dead | seen.lossy)
        if path.index_of_node in nodes
    ]
    if not bad_paths:
        return Reach()
    lacks_service = any(_lacks_service(network, seen) for network in view.all_networks)
    return Reach(bad_paths=tuple(bad_paths[:MAX_BAD_PATHS]), lacks_service=lacks_service)


def _usable(network: NetworkView, seen: Observations, lacking: set[int]) -> NetworkView:
    if not (seen.dead or seen.lossy or lacking or any(task.is_silent for task in network.tasks)):
        return network
    tasks = [task for task in network.tasks if not _is_given_up(network, task, seen)]
    by_service: defaultdict[str, list[TaskEndpoint]] = defaultdict(list)
    for task in tasks:
        if task.service_id and (task.state == "serving" or task.is_fallback):
            by_service[task.service_id].append(task)
    impaired = lacking | {
        path.index_of_node for path in seen.lossy if path == _path(network, path.index_of_node)
    }
    left_out: set[TaskId] = set()
    for candidates in by_service.values():
        best = set(_unimpaired(_best_ranked(network, candidates, seen), impaired))
        left_out.update(task.task_id for task in candidates if task.task_id not in best)
    shown = (_drained(task) if task.task_id in left_out else task for task in tasks)
    return replace(network, tasks=tuple(shown))


def _is_given_up(network: NetworkView, task: TaskEndpoint, seen: Observations) -> bool:
    if not task.is_silent or task.task_id not in seen.long_silent:
        return False
    return task.is_held or _path(network, task.node_index) in seen.dead


def _best_ranked(
    network: NetworkView, tasks: Sequence[TaskEndpoint], seen: Observations
) -> list[TaskEndpoint]:
    """Return the best tasks of one service; any that is reached beats all that are not."""
    is_any_new = any(task.is_silent and task.task_id not in seen.long_silent for task in tasks)

    def key(task: TaskEndpoint) -> tuple[bool, _Rank]:
        is_dead = _path(network, task.node_index) in seen.dead
        return is_dead, _rank(task, has_short_silence=is_any_new)

    best = min(map(key, tasks))
    return [task for task in tasks if key(task) == best]


def _rank(task: TaskEndpoint, *, has_short_silence: bool) -> _Rank:
    if task.is_held:
        return _Rank.HELD
    if task.is_silent:
        return _Rank.SILENT_ON_LIVE_HOST if task.may_serve else _Rank.SILENT
    if task.state != "serving":
        return _Rank.STARTING
    return _Rank.UNTRIED if task.is_untried and has_short_silence else _Rank.SERVING


def _unimpaired(tasks: Sequence[TaskEndpoint], impaired: set[int]) -> Iterator[TaskId]:
    """Yield all tasks but those on impaired nodes for which another one is as healthy."""
    faults = [task.faults for task in tasks if task.node_index not in impaired]
    for task in tasks:
        if task.node_index not in impaired or not faults or task.faults < min(faults):
            yield task.task_id


def _drained(task: TaskEndpoint) -> TaskEndpoint:
    if task.state != "serving":
        return replace(task, is_fallback=False)
    return replace(task, state="draining", is_named_early=True)


def _lacks_service(network: NetworkView, seen: Observations) -> bool:
    serving = [task for task in network.tasks if task.state == "serving" and task.service_id]
    reached = (task for task in serving if _path(network, task.node_index) not in seen.dead)
    return {task.service_id for task in serving} != {task.service_id for task in reached}


def _path(network: NetworkView, index: int) -> NodePath:
    return NodePath(index, is_encrypted(network.vni))
