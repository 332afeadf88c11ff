"""The network view of a node: the desired state of the cluster's networks on that node.

A manager computes the view and sends it with the node's tasks. The agent passes it to the node's
network process (``PUT /view`` on that process's socket), which configures the kernel accordingly. A
view is complete and declarative: it replaces the previous one, and applying it twice changes
nothing. It has only the networks of the node's tasks, with all their endpoints in the cluster.

Views are encoded as JSON with the member names below; members with default values may be omitted.
`network_view_change` has the differences between views.
"""

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from cluster.model.ids import NetworkId, NodeId, ServiceId, TaskId
from cluster.model.networks.ipv6 import Ipv6Subnet
from cluster.model.services.endpoint import Protocol
from cluster.model.spec_struct import Labels, ObjectStruct
from cluster.model.units import Timestamp

DEFAULT_DATA_PORT: Final = 4789
"""Default UDP port for the traffic of networks between nodes."""

DRIVER_NAME: Final = "stackyard"
"""The name under which a node's network process is a network driver of the engine."""

NETWORK_OPTION: Final = "stackyard.network"
"""Option of an engine's network: the ID of the cluster network."""

STACK_LABEL: Final = "com.stackyard.network-of"
"""Label of an engine's network, also of one that only reserves a name: the stack that has it."""

ADDRESS_OPTION: Final = "stackyard.address"
"""Option of an endpoint: the task's address in the network, with prefix length."""

ADDRESS6_OPTION: Final = "stackyard.address6"
"""Option of an endpoint: the container's IPv6 address with prefix length, if it gets one."""

NO_IPV4_OPTION: Final = "stackyard.no-ipv4"
"""Option of an endpoint: ``1`` if the container does not get its IPv4 address."""

ATTACHMENT_OPTION: Final = "stackyard.attachment"
"""Option of a plain container's endpoint: the ID of its attachment."""

TASK_OPTION: Final = "stackyard.task"
"""Option of a task's endpoint: its ID, with which it takes its address over from a predecessor."""

SHORT_ID: Final = 12
"""Length of a short container ID, which also resolves to the container."""

GATEWAY_OPTION: Final = "stackyard.gateway"
"""Option of an endpoint: ``1`` if the container's default route leads through this network."""

DEAD_END_OPTION: Final = "stackyard.dead-end"
"""Option of an endpoint: ``1`` if the container gets a default route that ends at the router."""

INGRESS_OPTION: Final = "stackyard.ingress"
INGRESS6_OPTION: Final = "stackyard.ingress6"
"""Options of an endpoint: the task's addresses in the ingress network, with prefix length. The
router of the endpoint's network holds them for the container."""


OWN_OPTIONS: Final = "stackyard."
"""Common prefix of these options."""

TASKS_PREFIX: Final = "tasks."
"""Before a name of a service, this makes the name of all its tasks."""

SEARCH_DOMAIN: Final = "stackyard.internal"
"""Search domain of containers whose engine does not forward names without a dot (`dns_search`). It
has the names of all networks of the querying container."""

NEIGHBOURS: Final = 16
"""A node always knows this many nodes before it and after it, in the ring of their indexes."""

ReservedNames = Mapping[str, tuple[str, ...]]
"""By stack, the names of networks that Compose must not get (`cluster.locality.reserved_networks`).
A stack without any keeps those that it has on the node."""

EndpointState = Literal["starting", "serving", "draining"]
"""`starting`: has an address, and is not healthy yet; `serving`: running and healthy;
`draining`: will end soon, keeps its connections and gets no new ones."""

Standing = Literal["", "down", "lacking", "whole"]
"""`down`: the managers have given the node up. The other two have bad paths: a `lacking` node
reaches no task of some service, and a `whole` one still reaches all services."""

SelfLookup = Literal["never", "if alone", "always"]
"""When a task that looks up its own service gets its own address; alone is the only replica."""


class PeerNode(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A node that the receiving one may exchange packets with, or that node itself.

    `index` is a number from 1 to 65535 that is unique among the members; `address` is the IP
    address for other nodes, and `public_key` its key for WireGuard, "" if the leader has none.
    During a rotation the node may switch to `next_public_key` at any moment. With `is_watched` it
    answers the probes of `cluster.network.paths`.
    """

    index: int
    address: str
    node_id: NodeId
    public_key: str = ""
    next_public_key: str = ""
    is_watched: bool = False
    standing: Standing = ""


def neighbours(ring: Sequence[int], index: int) -> set[int]:
    """Return an index and its `NEIGHBOURS` among sorted indexes: all of them, if there are few."""
    at = bisect_left(ring, index)
    return {ring[(at + step) % len(ring)] for step in range(-NEIGHBOURS, NEIGHBOURS + 1) if ring}


class TaskEndpoint(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A container in a network: a task of a service, or a plain one, which has no `service_id`.

    `address` has no prefix length. `name` is the container's name (``web.1.<task id>``); `aliases`
    are further names of this container only. `hostnames` are the container's own host names, which
    resolve if no service or alias has the name. With `has_resolvers` the container has its own
    resolvers for external names. `address6` is set only if the user has named the IPv6 address,
    and in the ingress network for the tasks that have one.

    With `is_named_early`, a starting task has its own names unless a serving one has them. With
    `is_fallback`, it gets the connections to its service while no task is serving. Of the
    serving tasks, those with the fewest `faults` get them. A failed health check is one fault,
    and `is_slow` says that it has run out of time.

    With `shares_address`, a predecessor may still send from the task's address on another node.
    With `is_closed`, connections to that address are refused.

    With `is_silent` the task's node is down, and with `may_serve` its host has still responded. A
    task that `is_held` gets no packets, as a failover would discard its writes. One that
    `is_untried` replaces a task that may serve, and has no check that says whether it listens yet.
    """

    task_id: TaskId
    name: str
    address: str
    node_index: int
    service_id: ServiceId = ServiceId("")
    aliases: tuple[str, ...] = ()
    hostnames: tuple[str, ...] = ()
    state: EndpointState = "starting"
    has_resolvers: bool = False
    address6: str = ""
    is_named_early: bool = False
    is_fallback: bool = False
    finds_itself: SelfLookup = "never"
    is_of_preview: bool = False
    faults: int = 0
    is_slow: bool = False
    shares_address: bool = False
    is_closed: bool = False
    is_silent: bool = False
    may_serve: bool = False
    is_held: bool = False
    is_untried: bool = False


class ServiceEndpoint(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A service in a network.

    `name` and `aliases` resolve to `vip`. If that is empty (endpoint mode dnsrr), they resolve to
    the addresses from `backends_in` in turn, as ``tasks.<name>`` always does. `container_names`
    resolve to `vip` unless a service or task has that name. `hostname` is the one that its spec
    gives to all its tasks, also while none runs.

    If its only replica has a lasting `address`, names resolve to that in place of `vip`.
    `named_addresses` are all to which they have resolved in this way. Each of them acts as a
    virtual address while its replica does not serve.
    """

    service_id: ServiceId
    name: str
    aliases: tuple[str, ...] = ()
    vip: str = ""
    stack: str = ""
    container_names: tuple[str, ...] = ()
    hostname: str = ""
    address: str = ""
    named_addresses: tuple[str, ...] = ()


class NetworkView(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A network and its endpoints.

    `subnet` is in CIDR notation; `gateway` is an address in it and the same on every node; `mtu` 0
    means the largest that the path between nodes allows. Services and tasks are sorted by ID.
    `labels`, `is_attachable` and `created_at` are shown to users who inspect the network on the
    node.
    """

    id: NetworkId
    name: str
    vni: int
    subnet: str
    gateway: str
    mtu: int = 0
    is_internal: bool = False
    is_attachable: bool = False
    labels: Labels = {}
    created_at: Timestamp = Timestamp(0)
    services: tuple[ServiceEndpoint, ...] = ()
    tasks: tuple[TaskEndpoint, ...] = ()
    ipv6: Ipv6Subnet | None = None

    @property
    def has_ipv4(self) -> bool:
        """Whether the network carries IPv4; its members have IPv4 addresses in any case."""
        return self.ipv6 is None or not self.ipv6.is_alone


def backends_in(network: NetworkView) -> dict[str, list[str]]:
    """Return the addresses of the tasks that get new connections, by service ID."""
    serving: dict[str, list[TaskEndpoint]] = {}
    starting: dict[str, list[str]] = {}
    for task in network.tasks:
        if task.state == "serving" and task.service_id:
            serving.setdefault(task.service_id, []).append(task)
        elif task.is_fallback:
            starting.setdefault(task.service_id, []).append(task.address)
    return starting | {service: _best_addresses(tasks) for service, tasks in serving.items()}


def _best_addresses(tasks: Sequence[TaskEndpoint]) -> list[str]:
    """Choose among the serving tasks of a service.

    If most are only slow, they keep their share, as it would overwhelm the others too.
    """
    fewest = min(task.faults for task in tasks)
    best = [task.address for task in tasks if task.faults == fewest]
    slow = [task.address for task in tasks if task.is_slow and task.faults == fewest + 1]
    return best + slow if len(slow) > len(best) else best


def named_addresses_in(network: NetworkView) -> dict[str, ServiceId]:
    """Return the service of each named address, except of one that has just gone to another."""
    named = {
        address: service.service_id
        for service in network.services
        for address in service.named_addresses
    }
    if not named:
        return named
    users = {task.address: task.service_id for task in network.tasks}
    users |= {service.vip: ServiceId("") for service in network.services}
    return {
        address: owner for address, owner in named.items() if users.get(address, owner) == owner
    }


def as_ipv6(network: NetworkView) -> NetworkView:
    """Return a network that has IPv6, with IPv6 addresses in place of all IPv4 addresses."""
    ipv6 = network.ipv6
    assert ipv6 is not None
    services = (
        replace(
            service,
            vip=service.vip and ipv6.address_of(service.vip),
            address=service.address and ipv6.address_of(service.address),
            named_addresses=tuple(map(ipv6.address_of, service.named_addresses)),
        )
        for service in network.services
    )
    return replace(
        network,
        subnet=ipv6.subnet,
        gateway=ipv6.gateway,
        services=tuple(services),
        tasks=tuple(
            replace(t, address=t.address6 or ipv6.address_of(t.address)) for t in network.tasks
        ),
    )


def by_family(network: NetworkView) -> tuple[NetworkView, ...]:
    """Return a network once for each IP version that it carries, with that version's addresses."""
    if network.ipv6 is None:
        return (network,)
    return (network, as_ipv6(network)) if network.has_ipv4 else (as_ipv6(network),)


class PublishedPort(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A port of a service that every node publishes (publish mode ingress).

    `addresses` limits it to these addresses, on nodes that have them. Without `keeps_source` the
    server sees the address of the ingress node instead of the client's. `allow` is as in
    `PortExtensions`. A view that the first release has stored has `host_ips` for `addresses`.
    """

    protocol: Protocol
    published_port: int
    target_port: int
    service_id: ServiceId
    host_ips: tuple[str, ...] = ()
    keeps_source: bool = True
    allow: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()

    @property
    def bound_to(self) -> tuple[str, ...]:
        """The addresses on which the port is published, () for all."""
        return self.addresses or self.host_ips


class IngressView(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The ingress network, for published ports; every node has an address in it.

    `node_addresses` are by node index and include the receiving node; ports are sorted by protocol
    and published port. On a node that runs the service `proxy_id`, its tasks may connect to the
    virtual addresses of the services `behind_proxy`, each with a port. `guarded_ports` are the
    cluster's ports with allowed sources, in either mode, which tasks of previews must not reach.
    """

    network: NetworkView
    own_address: str
    node_addresses: Mapping[int, str] = {}
    ports: tuple[PublishedPort, ...] = ()
    proxy_id: ServiceId = msgspec.field(default=ServiceId(""), name="entry_id")
    behind_proxy: tuple[tuple[ServiceId, int], ...] = msgspec.field(default=(), name="behind_entry")
    guarded_ports: tuple[tuple[str, int], ...] = ()  # protocol and number


class NodeView(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The whole view of one node; nodes are sorted by index, networks by ID.

    `revision` grows with every change of the node's view, and acknowledges an applied view.
    Revisions of different nodes cannot be compared. `encryption_port` is that of WireGuard.
    """

    own_index: int
    own_address: str
    nodes: tuple[PeerNode, ...] = ()
    networks: tuple[NetworkView, ...] = ()
    ingress: IngressView | None = None
    data_port: int = DEFAULT_DATA_PORT
    encryption_port: int = 0
    revision: int = 0
    reserved: ReservedNames = {}

    @property
    def all_networks(self) -> tuple[NetworkView, ...]:
        """The networks, followed by the ingress network if there is one."""
        return self.networks if self.ingress is None else (*self.networks, self.ingress.network)
