"""Computes what each node must know of the cluster's networks, and which nodes a change affects.

That is the node's view. The endpoints of services and tasks are cached, and a change recomputes
only those that it concerns. The view of a network is assembled from them once, and shared by all
its nodes. `network_endpoints` computes the endpoints, and `published_ports` the ports.

Two nodes are peers if they share a network, if they are neighbours, or if one is a hub. Neighbours
are close to each other in the ring of node indexes, and the doctor probes the paths between them. A
hub has a task that any node may send to: in the ingress network, or behind a port with
``x-allow: cluster``. A peer arrives in the same view as the first route to it.

A node has moved if its index, addresses, keys or standing have changed. A plain container is one
that is attached to a network without being a task.
"""

from bisect import insort
from collections.abc import Iterable, Mapping, Sequence
from operator import attrgetter
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.allocator.service_networks import ingress_network
from cluster.dispatcher.address_holders import (
    claim_of,
    has_run,
    tasks_at_addresses,
    with_holders_only,
)
from cluster.dispatcher.network_endpoints import (
    ingress_ipv6,
    mtu_of,
    node_facts,
    plain_endpoints,
    service_endpoint,
    stand_in_service,
    task_endpoints,
)
from cluster.dispatcher.published_ports import guarded_ports_of, published_ports
from cluster.locality.reserved_networks import reserved_names
from cluster.model.cluster import Cluster
from cluster.model.ids import NetworkId, NodeId, ServiceId, TaskId
from cluster.model.networks.attachment import Attachment
from cluster.model.networks.encryption import encryption_port
from cluster.model.networks.ipv6 import ipv6_subnet
from cluster.model.networks.network import Network
from cluster.model.networks.network_view import (
    DEFAULT_DATA_PORT,
    IngressView,
    NetworkView,
    NodeView,
    PeerNode,
    PublishedPort,
    ServiceEndpoint,
    Standing,
    TaskEndpoint,
    neighbours,
)
from cluster.model.nodes.node import Node
from cluster.model.services.service import Service
from cluster.model.spec_struct import ObjectStruct
from cluster.model.tasks.hooks import extensions_of
from cluster.model.tasks.task import Task
from cluster.model.volumes.volume import NodeVolume
from cluster.store.change import Change
from cluster.store.deployed_services import changed_owners
from cluster.store.proxy import proxy_service
from cluster.store.state import ClusterState, carried_key, place_key
from stack.engine_api.extensions import CLUSTER_SOURCE, routes_of

_OPEN_TO_NODES: Final = NetworkId("")
"""Stands for a network of the tasks whose ports in mode host admit all nodes."""


class _Peers(NamedTuple):
    """The nodes that one node knows."""

    nodes: tuple[PeerNode, ...]
    ingress_addresses: Mapping[int, str]  # by the index of the node


class AffectedNodes(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The nodes whose view a change may have altered: `nodes`, or all.

    Those in `later` have a peer that has joined, left or moved, but share no network with it.
    """

    nodes: frozenset[NodeId] = frozenset()
    is_all: bool = False
    later: frozenset[NodeId] = frozenset()


class NetworkViews:
    """The views of all nodes for `state`, the last one."""

    def __init__(self, state: ClusterState) -> None:
        """Start with a state; `apply` must get every change after it."""
        self.state = state
        self._networks: dict[NetworkId, NetworkView] = {}
        self._tasks: dict[NetworkId, dict[TaskId, TaskEndpoint]] = {}
        self._services: dict[NetworkId, dict[ServiceId, ServiceEndpoint]] = {}
        # These two count the unfinished tasks of each node in each network.
        self._nodes_in: dict[NetworkId, dict[NodeId, int]] = {}
        self._networks_on: dict[NodeId, dict[NetworkId, int]] = {}
        self._peers = {peer.index: peer for peer in map(peer_of, state.nodes) if peer}
        self._nodes = {node.id: node for node in state.nodes}  # as of their last move
        self._ring = sorted(self._peers)  # the indexes, in which neighbours are found
        self._reserved = reserved_names(state)
        # The following are caches.
        self._peers_cache: dict[NodeId | None, _Peers] = {}  # by node, and for all hubs under None
        self._ports: tuple[PublishedPort, ...] | None = None
        self._guarded: tuple[tuple[str, int], ...] | None = None
        self._behind_proxy: tuple[tuple[ServiceId, int], ...] | None = None
        for task in state.tasks:
            self._update_task(task.id, None)
        for service in state.services:
            self._update_service(None, service)
        self._update_removed(state.tasks)

    def apply(self, changes: Sequence[Change], state: ClusterState) -> AffectedNodes:
        """Drop the cached parts that the changes alter, and return the affected nodes.

        Args:
            changes: in their order.
            state: the one after them.
        """
        before = self.state
        self.state = state
        networks: set[NetworkId] = set()
        nodes: set[NodeId] = set()
        tasks: dict[TaskId, NodeId] = {}
        changed_nodes: set[NodeId] = set()
        is_all = tunnel_ports(before) != tunnel_ports(state)
        for change in changes:
            match change.item:
                case Task() as task:
                    tasks[task.id] = task.node_id
                    superseded = tasks_at_addresses(state, task) if has_run(task) else ()
                    tasks.update((other.id, other.node_id) for other in superseded)
                case Attachment() as attachment:
                    networks.add(attachment.network_id)
                    nodes.add(attachment.node_id)
                    self._peers_cache.clear()
                case Service() as service:
                    old = before.service(service.id)
                    new = state.service(service.id)
                    networks |= self._update_service(old, new)
                    is_all = is_all or guarded_ports_of(old) != guarded_ports_of(new)
                case Network() as network:
                    networks.add(network.id)
                    self._peers_cache.clear()
                case Node() as node:
                    if node_facts(before, node.id) != node_facts(state, node.id):
                        tasks.update((task.id, node.id) for task in state.tasks_of_node(node.id))
                        networks |= self._joined_by(node.id)
                    is_all = is_all or _has_new_key(before.node(node.id), node)
                    changed_nodes.add(node.id)
                case _:
                    pass
        for owned in filter(None, map(state.service_by_name, changed_owners(before, state))):
            tasks.update((task.id, task.node_id) for task in state.tasks_of_service(owned.id))
        changed_tasks = [state.task(task_id) or before.task(task_id) for task_id in tasks]
        networks |= self._update_removed(changed_tasks)
        tasks.update(_tasks_near_silent(before, state, changed_tasks))
        for task_id, node_id in tasks.items():
            if altered := self._apply_task(task_id, node_id, before):
                networks |= altered
                nodes.add(node_id)
        for network_id in networks:
            self._networks.pop(network_id, None)
            network_now = state.network(network_id)
            is_all = is_all or (network_now is not None and network_now.spec.ingress)
            nodes |= self.nodes_in(network_id)
        nodes |= self._update_reserved(changes, before)
        moved = [
            one
            for one in changed_nodes
            if _peer_facts_of(before, one) != _peer_facts_of(state, one)
        ]
        return AffectedNodes(
            nodes=frozenset(nodes.union(moved, *map(self._partners_of, moved))),
            is_all=is_all or _OPEN_TO_NODES in networks,
            later=self._record_moves(moved, before) if moved else frozenset(),
        )

    def _update_reserved(self, changes: Iterable[Change], before: ClusterState) -> set[NodeId]:
        """Find anew which names the nodes reserve, and return those for which that has changed."""
        if not any(_concerns_data(change, before, self.state) for change in changes):
            return set()
        old = self._reserved
        self._reserved = reserved_names(self.state)
        return {one for one in {*old, *self._reserved} if old.get(one) != self._reserved.get(one)}

    def _apply_task(self, task_id: TaskId, node_id: NodeId, before: ClusterState) -> set[NetworkId]:
        """Record a task's change; return the networks it alters, or its node joins or leaves."""
        joined_before = set(self._networks_on.get(node_id, ()))
        altered = self._update_task(task_id, before.task(task_id))
        joined_or_left = joined_before.symmetric_difference(self._networks_on.get(node_id, ()))
        if joined_or_left:
            self._peers_cache.clear()
        return altered | joined_or_left

    def nodes_in(self, network_id: NetworkId) -> set[NodeId]:
        """Return the nodes that have tasks or plain containers in a network."""
        plain = self.state.attachments.find("network", network_id)
        return {*self._nodes_in.get(network_id, ()), *(one.node_id for one in plain)}

    def view_of(self, node_id: NodeId) -> NodeView | None:
        """Return the node's view without a revision; None until the node has an index."""
        state = self.state
        node = state.node(node_id)
        if node is None or not node.network_index:
            return None
        networks = []
        for network_id in sorted(self._joined_by(node_id)):
            network = state.network(network_id)
            if network is not None and network.allocation is not None and not network.spec.ingress:
                networks.append(self._network(state, network))
        peers = self._peers_of(node)
        data_port, wireguard_port = tunnel_ports(state)
        return NodeView(
            own_index=node.network_index,
            own_address=node.status.addr,
            nodes=peers.nodes,
            networks=tuple(networks),
            ingress=self._ingress(state, node, peers.ingress_addresses),
            data_port=data_port,
            encryption_port=wireguard_port,
            reserved=self._reserved.get(node_id, {}),
        )

    def _record_moves(self, moved: list[NodeId], before: ClusterState) -> frozenset[NodeId]:
        """Record nodes that have joined, left or moved; return their neighbours (all for a hub)."""
        self._peers_cache.clear()
        near: set[int] = set()
        for old in filter(None, map(peer_of, map(before.node, moved))):
            near |= neighbours(self._ring, old.index)
            del self._peers[old.index]
            self._ring.remove(old.index)
            del self._nodes[old.node_id]
        for node in map(self.state.node, moved):
            new = peer_of(node)
            if node is not None and new is not None:
                self._nodes[node.id] = node
                self._peers[new.index] = new
                insort(self._ring, new.index)
                near |= neighbours(self._ring, new.index)
        indexes = self._ring if any(map(self._is_hub, moved)) else near
        return frozenset(self._peers[index].node_id for index in indexes if index in self._peers)

    def _peers_of(self, node: Node) -> _Peers:
        """Return a node's peers. The nodes that know all others share one result."""
        network_sizes = (
            len(self._nodes_in.get(network_id, ())) for network_id in self._joined_by(node.id)
        )
        knows_all = self._is_hub(node.id) or len(self.state.nodes) in network_sizes
        key = None if knows_all else node.id
        if key not in self._peers_cache:
            indexes = self._ring if knows_all else self._indexes_known_to(node)
            self._peers_cache[key] = self._peers_at(indexes)
        return self._peers_cache[key]

    def _indexes_known_to(self, node: Node) -> list[int]:
        """Return the indexes of a node's neighbours and partners, in ascending order."""
        partners = filter(None, map(self._nodes.get, self._partners_of(node.id)))
        near = neighbours(self._ring, node.network_index) if node.status.addr else set()
        return sorted(near.union(partner.network_index for partner in partners))

    def _peers_at(self, indexes: Iterable[int]) -> _Peers:
        peers = tuple(self._peers[index] for index in indexes if index in self._peers)
        addresses = {}
        for peer in peers:
            if address := self._nodes[peer.node_id].ingress_address:
                addresses[peer.index] = address
        return _Peers(peers, addresses)

    def _partners_of(self, node_id: NodeId) -> set[NodeId]:
        """Return the nodes that share a network with a node, and the hubs."""
        networks = self._joined_by(node_id) | self._hub_networks()
        return set().union(*map(self.nodes_in, networks))

    def _is_hub(self, node_id: NodeId) -> bool:
        is_everywhere = any(CLUSTER_SOURCE in port.allow for port in self._published())
        return is_everywhere or bool(self._joined_by(node_id) & self._hub_networks())

    def _hub_networks(self) -> set[NetworkId]:
        ingress = ingress_network(self.state)
        return {_OPEN_TO_NODES, ingress.id} if ingress else {_OPEN_TO_NODES}

    def _joined_by(self, node_id: NodeId) -> set[NetworkId]:
        plain = self.state.attachments.find("node", node_id)
        return {*self._networks_on.get(node_id, ()), *(one.network_id for one in plain)}

    def _update_task(self, task_id: TaskId, old: Task | None) -> set[NetworkId]:
        """Record a task's change, and return the networks in which its endpoint has changed."""
        endpoints: dict[NetworkId, TaskEndpoint | None] = {}
        if old is not None and _is_on_node(old):
            self._count_task(old, -1)
            endpoints = dict.fromkeys(attachment.network_id for attachment in old.networks)
        new = self.state.task(task_id)
        if new is not None and _is_on_node(new):
            self._count_task(new, 1)
            endpoints.update(task_endpoints(self.state, new))
        altered = set()
        has_new_claim = claim_of(old) != claim_of(new)
        for network_id, endpoint in endpoints.items():
            may_change_hands = has_new_claim and endpoint is not None and endpoint.shares_address
            if _put(self._tasks, network_id, task_id, endpoint) or may_change_hands:
                altered.add(network_id)
        return altered

    def _count_task(self, task: Task, step: int) -> None:
        """Add a task to the counts of its node in its networks, or with -1 take it away."""
        networks = [attachment.network_id for attachment in task.networks]
        if any(CLUSTER_SOURCE in port.allow for port in extensions_of(task.spec).ports):
            networks.append(_OPEN_TO_NODES)
        for network_id in networks:
            count = self._networks_on.get(task.node_id, {}).get(network_id, 0) + step
            _put(self._networks_on, task.node_id, network_id, count or None)
            _put(self._nodes_in, network_id, task.node_id, count or None)

    def _update_service(self, old: Service | None, new: Service | None) -> set[NetworkId]:
        """Record a service's change, and return the networks that it is in or has left."""
        joined = _networks_of(new)
        networks = set[NetworkId]()
        for service in filter(None, (old, new)):
            if service.endpoint.ports:
                self._ports = None
            if service.spec.ports:
                self._guarded = None
            if routes_of(service.spec.labels):
                self._behind_proxy = None
            for network_id in _networks_of(service):
                endpoint = (
                    service_endpoint(new, network_id) if new and network_id in joined else None
                )
                _put(self._services, network_id, service.id, endpoint)
                networks.add(network_id)
        return networks

    def _update_removed(self, tasks: Iterable[Task | None]) -> set[NetworkId]:
        """Keep a removed service in its networks while it has active tasks; return the networks.

        A one-off task gets a stand-in service with the task's name, which tells DNS its stack.
        """
        networks: set[NetworkId] = set()
        by_service = {
            task.service_id: task for task in tasks if task and (task.stay or task.one_off)
        }
        for task in by_service.values():
            service = stand_in_service(task)
            stays = any(other.is_active for other in self.state.tasks_of_service(service.id))
            networks |= self._update_service(service, service if stays else None)
        return networks

    def _network(self, state: ClusterState, network: Network) -> NetworkView:
        view = self._networks.get(network.id)
        if view is None:
            view = self._build_network(state, network)
            if network.spec.ingress and any(map(attrgetter("address6"), view.tasks)):
                view = replace(view, ipv6=ingress_ipv6(network))
            self._networks[network.id] = view
        return view

    def _build_network(self, state: ClusterState, network: Network) -> NetworkView:
        assert network.allocation is not None
        endpoints = self._tasks.get(network.id, {})
        # This runs after each change of a task, and `map` takes no step of Python for the others.
        addresses = set(map(attrgetter("address"), endpoints.values()))
        if len(addresses) < len(endpoints):
            endpoints = with_holders_only(state, endpoints, "address")
        if (ipv6 := ipv6_subnet(network)) is not None:
            endpoints = with_holders_only(state, endpoints, "address6")
        services = self._services.get(network.id, {}).values()
        plain = plain_endpoints(state, network.id)
        return NetworkView(
            id=network.id,
            name=network.spec.name,
            vni=network.allocation.vni,
            subnet=network.allocation.subnet,
            gateway=network.allocation.gateway,
            ipv6=ipv6,
            mtu=mtu_of(network),
            is_internal=network.spec.internal,
            is_attachable=network.spec.attachable,
            labels=network.spec.labels or {},
            created_at=network.meta.created_at,
            services=tuple(sorted(services, key=attrgetter("service_id"))),
            tasks=tuple(sorted((*endpoints.values(), *plain), key=attrgetter("task_id"))),
        )

    def _published(self) -> tuple[PublishedPort, ...]:
        if self._ports is None:
            self._ports = tuple(published_ports(self.state))
        return self._ports

    def _ingress(
        self, state: ClusterState, node: Node, addresses: Mapping[int, str]
    ) -> IngressView | None:
        network = ingress_network(state)
        if network is None or network.allocation is None or not node.ingress_address:
            return None
        if not self._published() and not state.tasks.count("network", network.id):
            return None
        proxy_id = _proxy_on(state, node)
        return IngressView(
            network=self._network(state, network),
            own_address=node.ingress_address,
            node_addresses=addresses,
            ports=self._published(),
            proxy_id=proxy_id,
            behind_proxy=self._routed_ports(state) if proxy_id else (),
            guarded_ports=self._guarded_ports(),
        )

    def _guarded_ports(self) -> tuple[tuple[str, int], ...]:
        if self._guarded is None:
            ports = {port for one in self.state.services for port in guarded_ports_of(one)}
            self._guarded = tuple(sorted(ports))
        return self._guarded

    def _routed_ports(self, state: ClusterState) -> tuple[tuple[ServiceId, int], ...]:
        """Return each service and port to which the reverse proxy routes, sorted."""
        if self._behind_proxy is None:
            routed = {
                (service.id, route.port)
                for service in state.services
                for route in routes_of(service.spec.labels)
                if route.port
            }
            self._behind_proxy = tuple(sorted(routed))
        return self._behind_proxy


def peer_of(node: Node | None) -> PeerNode | None:
    """Return a node as its peers know it; None until it has an index and an address."""
    if node is None or not (node.network_index and node.status.addr):
        return None
    return PeerNode(
        index=node.network_index,
        address=node.status.addr,
        node_id=node.id,
        public_key=node.wireguard.public_key,
        next_public_key=node.wireguard.next_public_key,
        is_watched=node.description is not None,
        standing=_standing(node),
    )


def tunnel_ports(state: ClusterState) -> tuple[int, int]:
    """Return the ports of plain networks and of encrypted ones."""
    cluster = state.cluster
    data_port = cluster.data_port if cluster else DEFAULT_DATA_PORT
    return data_port, encryption_port(cluster.spec.labels if cluster else {})


def _put[K, L, V](table: dict[K, dict[L, V]], row: K, key: L, value: V | None) -> bool:
    """Set a value, or with None remove it; return whether that changes anything."""
    if table.get(row, {}).get(key) == value:
        return False
    if value is not None:
        table.setdefault(row, {})[key] = value
    elif len(table[row]) > 1:
        del table[row][key]
    else:
        del table[row]
    return True


def _peer_facts_of(state: ClusterState, node_id: NodeId) -> object:
    """Return what other nodes know of a node."""
    node = state.node(node_id)
    return node and (node.network_index, node.ingress_address, node.wireguard, peer_of(node))


def _standing(node: Node) -> Standing:
    if node.status.state == "down":
        return "down"
    if not node.reach.bad_paths:
        return ""
    return "lacking" if node.reach.lacks_service else "whole"


def _tasks_near_silent(
    before: ClusterState, state: ClusterState, tasks: Iterable[Task | None]
) -> dict[TaskId, NodeId]:
    """Return the tasks that may have become silent, or untried, as some others have changed."""
    if not (before.nodes.count("state", "down") or state.nodes.count("state", "down")):
        return {}
    slots = {place_key(task.service_id, task.place) for task in tasks if task is not None}
    at_work = (task for slot in sorted(slots) for task in state.tasks.find("load", slot))
    return {task.id: task.node_id for task in at_work}


def _concerns_data(change: Change, before: ClusterState, state: ClusterState) -> bool:
    """Whether a change may alter where stacks have data, or which networks they have."""
    if isinstance(change.item, Node):
        old, new = (_volumes_of(one.node(change.item.id)) for one in (before, state))
        return old != new
    return isinstance(change.item, Cluster | Service | Network)


def _volumes_of(node: Node | None) -> tuple[NodeVolume, ...]:
    return node.volumes or () if node is not None else ()


def _has_new_key(before: Node | None, node: Node) -> bool:
    """Whether a node is replacing its key, which all others must know at once."""
    return bool(before and before.wireguard.public_key and before.wireguard != node.wireguard)


def _proxy_on(state: ClusterState, node: Node) -> ServiceId:
    """Return the ID of the reverse proxy's service if the node has a task of it, otherwise ""."""
    proxy = proxy_service(state)
    tasks = state.tasks.each("load", carried_key(node.id))
    if proxy is not None and any(task.service_id == proxy.id for task in tasks):
        return proxy.id
    return ServiceId("")


def _is_on_node(task: Task) -> bool:
    return bool(task.node_id) and not task.status.state.is_terminal


def _networks_of(service: Service | None) -> set[NetworkId]:
    if service is None:
        return set()
    named = {NetworkId(n.target) for n in service.spec.task_template.networks}
    return named | {ip.network_id for ip in service.endpoint.virtual_ips}
