"""Finds the services that run where their front proxy does not see them; pure.

`cluster.locality.fronts.members` defines front and watcher.
"""

from collections.abc import Iterator
from shlex import quote
from typing import Final

from cluster.locality.fronts.members import Front
from cluster.locality.fronts.places import FrontPlaces
from cluster.locality.places import suits
from cluster.model.messages.diagnosis import Finding, Severity, finding
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.store.state import ClusterState

_FOR_GOOD: Final = (
    'to use all nodes, see "A proxy that sees only one node" in docs/reference/reverse-proxy.md'
)


def front_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield a finding for each such service; `services` reports those that do not run."""
    places = FrontPlaces(state)
    for service in filter(None, map(state.service, places.fronts.before)):
        started = (one for one in places.fronts_before(service) if not one.proxy.spec.is_stopped)
        fronts = [one for one in started if places.nodes_of(one.watcher)]
        if fronts and places.nodes_of(service):
            yield from _of_service(state, places, service, fronts)


def _of_service(
    state: ClusterState, places: FrontPlaces, service: Service, fronts: list[Front]
) -> Iterator[Finding]:
    front = fronts[0]
    watched = {node for one in fronts for node in places.nodes_of(one.watcher)}
    running = places.nodes_of(service)
    node = state.node(min(watched))
    assert node is not None, "`nodes_of` has no removed nodes"
    severity: Severity = "error"
    if not watched & running:
        summary = "its front proxy does not see it"
        remedy = _way_back(places, service, node)
    elif watched - running:
        summary = "only some tasks of its front proxy see it"
        remedy = f"run {front.watcher.spec.name} on one node only, or this service on each"
        if _is_chosen_by_address(front):
            severity = "note"
    elif running - watched and not service.spec.is_global:
        severity = "note"
        summary = "some of its tasks get no requests from its front proxy"
        remedy = _way_back(places, service, node)
    else:
        return
    text = (
        f"service {service.spec.name}: {summary}: it runs on {places.names_of(running)}, and"
        f" {front.proxy.spec.name} asks the engine of {places.names_of(watched)}"
    )
    found = finding(severity, "services.front", None, text, f"{remedy}; {_FOR_GOOD}")
    yield found.about(services=[service.spec.name])


def _is_chosen_by_address(front: Front) -> bool:
    """Whether a client gets the proxy's task on the node that it asks, so DNS can pick that."""
    ports = front.proxy.spec.ports
    return front.proxy is front.watcher and all(port.publish_mode == "host" for port in ports)


def _way_back(places: FrontPlaces, service: Service, node: Node) -> str:
    """Return how a service gets to the node that its proxy sees."""
    there = quote(node.shown_name)
    if not suits(service.spec.task_template, node):
        return f"deploy it with placement constraints that {there} meets"
    steps = [] if node.accepts_tasks else [f"stack node update --availability active {there}"]
    away = [one for one, nodes in places.data_of(service).items() if node.id not in nodes]
    paths = (quote(one.name) for one in away if one.kind == "path")
    steps += (f"copy {path} to {there}, then stack volume use {path} {there}" for path in paths)
    if volumes := [one.name for one in away if one.kind == "volume"]:
        steps.append(f"stack volume move {volumes[0]} {there}")
    if service.nodes_with_paths and node.id not in service.nodes_with_paths:
        steps.insert(0, f"copy the paths that it mounts to {there} and deploy it again")
    if not away:
        steps.append(f"stack service update --force {service.spec.name}")
    return ", then ".join(steps)
