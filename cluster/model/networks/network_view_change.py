"""Computes and applies differences between two network views of a node, so updates stay small.

The manager sends `difference(old, new)`, and the node applies it with `merge`:
``merge(old, difference(old, new)) == new``.
"""

from collections.abc import Mapping
from itertools import compress, count
from operator import is_not

from msgspec.structs import replace

from cluster.model.ids import NetworkId, ServiceId, TaskId
from cluster.model.networks.network_view import IngressView, NetworkView, NodeView, PeerNode
from cluster.model.spec_struct import ObjectStruct


class NetworkChange(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A network with only its new and changed services and tasks, and the IDs of removed ones."""

    network: NetworkView
    removed_services: tuple[ServiceId, ...] = ()
    removed_tasks: tuple[TaskId, ...] = ()


class ViewChange(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The difference from the last view to the next one; with `is_complete` the whole view.

    `header` is the new view without nodes and networks, and without addresses, services and tasks
    of the ingress network. The other members have the new, changed and removed ones of these.
    """

    header: NodeView
    is_complete: bool = False
    nodes: tuple[PeerNode, ...] = ()
    removed_nodes: tuple[int, ...] = ()
    node_addresses: Mapping[int, str] = {}
    removed_addresses: tuple[int, ...] = ()
    networks: tuple[NetworkChange, ...] = ()
    removed_networks: tuple[NetworkId, ...] = ()
    ingress: NetworkChange | None = None


def difference(old: NodeView | None, new: NodeView) -> ViewChange:
    """Return the difference from `old` to `new`."""
    before = {network.id: network for network in old.networks} if old else {}
    nodes, removed_nodes = _nodes_difference(old.nodes if old else (), new.nodes)
    old_ips = _addresses(old)
    new_ips = _addresses(new)
    ingress = None
    if new.ingress is not None:
        old_ingress = old.ingress.network if old is not None and old.ingress is not None else None
        ingress = _network_difference(old_ingress, new.ingress.network)
    return ViewChange(
        header=_header(new),
        is_complete=old is None,
        nodes=nodes,
        removed_nodes=removed_nodes,
        node_addresses=dict(new_ips.items() - old_ips.items()) if new_ips is not old_ips else {},
        removed_addresses=tuple(old_ips.keys() - new_ips.keys()) if new_ips is not old_ips else (),
        networks=tuple(
            _network_difference(before.get(network.id), network)
            for network in new.networks
            if before.get(network.id) != network
        ),
        removed_networks=tuple(sorted(before.keys() - {network.id for network in new.networks})),
        ingress=ingress,
    )


def merge(old: NodeView | None, change: ViewChange) -> NodeView:
    """Apply a difference to the old view."""
    if change.is_complete:
        old = None
    networks = {network.id: network for network in old.networks} if old else {}
    for part in change.networks:
        networks[part.network.id] = _merge_network(networks.get(part.network.id), part)
    for network_id in change.removed_networks:
        networks.pop(network_id, None)
    return replace(
        change.header,
        nodes=_merge_nodes(old.nodes if old else (), change),
        networks=tuple(networks[key] for key in sorted(networks)),
        ingress=_merge_ingress(old, change),
    )


def only_adds_backends(old: NodeView, change: ViewChange) -> bool:
    """Return whether a change brings nothing but serving tasks to networks that the node has.

    A change of the ingress network never counts, because users try a published port as soon as its
    task runs.
    """
    known = {network.id for network in old.networks}
    header = replace(_header(old), revision=change.header.revision)
    ingress = NetworkChange(network=header.ingress.network) if header.ingress else None
    return replace(change, networks=()) == ViewChange(header=header, ingress=ingress) and all(
        part.network.id in known
        and not (part.network.services or part.removed_services or part.removed_tasks)
        and all(task.state == "serving" and not task.faults for task in part.network.tasks)
        for part in change.networks
    )


def _header(view: NodeView) -> NodeView:
    ingress = view.ingress and replace(
        view.ingress, network=_without_members(view.ingress.network), node_addresses={}
    )
    return replace(view, nodes=(), networks=(), ingress=ingress)


def _merge_ingress(old: NodeView | None, change: ViewChange) -> IngressView | None:
    ingress = change.header.ingress
    if ingress is None or change.ingress is None:
        return None
    old_ingress = old.ingress.network if old is not None and old.ingress is not None else None
    addresses = {**_addresses(old), **change.node_addresses}
    for index in change.removed_addresses:
        addresses.pop(index, None)
    return replace(
        ingress, network=_merge_network(old_ingress, change.ingress), node_addresses=addresses
    )


def _addresses(view: NodeView | None) -> Mapping[int, str]:
    return view.ingress.node_addresses if view is not None and view.ingress is not None else {}


def _nodes_difference(
    old: tuple[PeerNode, ...], new: tuple[PeerNode, ...]
) -> tuple[tuple[PeerNode, ...], tuple[int, ...]]:
    """Return new and changed nodes, and the indexes of removed ones."""
    if old is new or old == new:
        return (), ()
    old, new = _unshared(old, new)
    known = {node.index: node for node in old}
    changed = tuple(node for node in new if known.get(node.index) != node)
    return changed, tuple(sorted(known.keys() - {node.index for node in new}))


def _merge_nodes(old: tuple[PeerNode, ...], change: ViewChange) -> tuple[PeerNode, ...]:
    if not change.nodes and not change.removed_nodes:
        return old
    nodes = {node.index: node for node in (*old, *change.nodes)}
    for index in change.removed_nodes:
        nodes.pop(index, None)
    return tuple(nodes[index] for index in sorted(nodes))


def _without_members(network: NetworkView) -> NetworkView:
    return replace(network, services=(), tasks=())


def _network_difference(old: NetworkView | None, new: NetworkView) -> NetworkChange:
    if old is None or old.id != new.id:
        return NetworkChange(network=new)
    old_services, new_services = _unshared(old.services, new.services)
    old_tasks, new_tasks = _unshared(old.tasks, new.tasks)
    services = {service.service_id: service for service in old_services}
    tasks = {task.task_id: task for task in old_tasks}
    return NetworkChange(
        network=replace(
            new,
            services=tuple(s for s in new_services if services.get(s.service_id) != s),
            tasks=tuple(t for t in new_tasks if tasks.get(t.task_id) != t),
        ),
        removed_services=tuple(sorted(services.keys() - {s.service_id for s in new_services})),
        removed_tasks=tuple(sorted(tasks.keys() - {t.task_id for t in new_tasks})),
    )


def _unshared[T](old: tuple[T, ...], new: tuple[T, ...]) -> tuple[tuple[T, ...], tuple[T, ...]]:
    """Return `old` and `new` without the identical objects at their start and their end.

    A manager's views share the endpoints that have not changed, so few are left to compare.
    """
    for _ in ("start", "end"):
        shared = next(
            compress(count(), map(is_not, old, new, strict=False)), min(len(old), len(new))
        )
        old = old[shared:][::-1]
        new = new[shared:][::-1]
    return old, new


def _merge_network(old: NetworkView | None, change: NetworkChange) -> NetworkView:
    new = change.network
    if old is None or old.id != new.id:
        return new
    services = {s.service_id: s for s in (*old.services, *new.services)}
    tasks = {t.task_id: t for t in (*old.tasks, *new.tasks)}
    for service_id in change.removed_services:
        services.pop(service_id, None)
    for task_id in change.removed_tasks:
        tasks.pop(task_id, None)
    return replace(
        new,
        services=tuple(services[key] for key in sorted(services)),
        tasks=tuple(tasks[key] for key in sorted(tasks)),
    )
