"""Says beforehand that a move, a drain or a spec takes a service out of its front proxy's sight.

`members` defines front and watcher, and `places` what ties a service to a node.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from cluster.locality.fronts.members import Front
from cluster.locality.fronts.places import MOST_NAMED, FrontPlaces, has_own_entrance
from cluster.locality.places import suits
from cluster.locality.storage import storage_map
from cluster.model.ids import NodeId, ServiceId
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service, ServiceSpec
from cluster.store.state import ClusterState
from stack.engine_api.wording import name_some

_WAY_OUT: Final = "`stack cluster doctor` then shows how to bring them together"


def move_warnings(state: ClusterState, targets: Mapping[str, Node]) -> list[str]:
    """Return a sentence for each proxy that loses services if volumes or paths get these nodes."""
    places = FrontPlaces(state)
    moved: dict[ServiceId, set[NodeId]] = {}
    for group in storage_map(state).groups if places.fronts.before else ():
        if nodes := {targets[one.name].id for one in group.storage if one.name in targets}:
            leaving = (one for one in group.services if not nodes <= places.position_of(one))
            moved |= {one.id: nodes for one in leaving}

    def is_parted(watcher: Service, service: Service) -> bool:
        for staying in (one for one in (watcher, service) if one.id not in moved):
            if not places.nodes_of(staying) and not places.ties_of(staying):
                return False  # its next task follows
        watched = moved.get(watcher.id) or places.position_of(watcher)
        there = moved.get(service.id) or places.position_of(service)
        return (watcher.id in moved or service.id in moved) and not watched <= there

    sentences = []
    for front in _all_fronts(places):
        lost = [one for one in _served(places, front) if is_parted(front.watcher, one)]
        if lost:
            sentences.append(
                f"{_about(front)}, so its requests for {_names(lost)} will fail: {_WAY_OUT}"
            )
    return sentences


def drain_warnings(state: ClusterState, node: Node) -> Iterator[str]:
    """Yield a sentence for each front that cannot leave a node as a whole."""
    places = FrontPlaces(state)
    for front in _all_fronts(places):
        served = [one for one in _served(places, front) if node.id in places.nodes_of(one)]
        if not served or places.nodes_of(front.watcher) != {node.id}:
            continue
        tied = [one for one in (front.watcher, *served) if node.id in places.ties_of(one)]
        if not tied:
            continue
        text = f"{_about(front)}, and {_names(tied)} cannot leave {node.shown_name}"
        if front.watcher not in tied and not places.is_held(front.watcher):
            yield f"{text}, while the proxy leaves for good: {_WAY_OUT}"
            continue
        text += f": its requests for {_names(served)} fail until the node is active again"
        if leaving := [one for one in served if has_own_entrance(one) and one not in tied]:
            text += f". {_names(leaving)} will not return to the proxy: {_WAY_OUT}"
        yield text


def placement_warnings(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Warn if a stored spec cannot run with its front. Tokens read this: it names no other."""
    service = state.service_by_name(spec.name)
    places = FrontPlaces(state)
    if service is None or not places.fronts.has(service.id):
        return
    nodes = places.nodes_to_keep(service)
    with_data = filter(None, map(state.node, nodes & (places.ties_of(service) or nodes)))
    is_open = any(node.accepts_tasks for node in filter(None, map(state.node, nodes)))
    if is_open and not any(suits(spec.task_template, node) for node in with_data):
        is_behind = service.id in places.fronts.before
        others = "its front proxy" if is_behind else "the services behind it"
        yield (
            f"service {spec.name}: its constraints or its data keep it away from {others}, and the"
            f" proxy sees only the containers of one node, so requests will fail: {_WAY_OUT}"
        )


def _all_fronts(places: FrontPlaces) -> list[Front]:
    fronts = (front for some in places.fronts.of_watcher.values() for front in some)
    return [front for front in fronts if not front.proxy.spec.is_stopped]


def _served(places: FrontPlaces, front: Front) -> list[Service]:
    return [one for one in front.behind if front in places.fronts_before(one)]


def _about(front: Front) -> str:
    return f"front proxy {front.proxy.spec.name} sees only the containers of one node"


def _names(services: Iterable[Service]) -> str:
    return name_some([one.spec.name for one in services], MOST_NAMED)
