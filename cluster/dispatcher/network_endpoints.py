"""Computes how tasks, plain containers and services appear in a network; pure.

An endpoint has the addresses and names of one of them in one network. `network_views` caches the
endpoints, and assembles the views of the nodes from them. A plain container is one that is attached
to a network without being a task.
"""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from cluster.allocator.service_networks import is_in_ipv6_network
from cluster.dispatcher.address_holders import is_superseded
from cluster.dispatcher.compose_names import as_under_compose
from cluster.locality.silent_tasks import is_last_resort, is_silent, is_untried, would_lose_writes
from cluster.model.ids import NetworkId, NodeId, ServiceId, TaskId
from cluster.model.networks.ipv6 import Ipv6Subnet, ipv6_subnet, named_by, unique_local
from cluster.model.networks.network import MIN_IPV6_MTU, MTU_OPTION, Network
from cluster.model.networks.network_view import (
    SHORT_ID,
    EndpointState,
    ServiceEndpoint,
    TaskEndpoint,
)
from cluster.model.nodes.node import Node
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.stack import stack_of
from cluster.model.tasks.host_names import names_of_only_replica
from cluster.model.tasks.task import Stay, Task
from cluster.model.tasks.task_state import TaskState
from cluster.store.deployed_services import is_deployed_by_stack
from cluster.store.previews import is_preview
from cluster.store.state import ClusterState
from stack.engine_api.extensions import port_settings_of

_FAULTS_OF_CLOSED_PORT: Final = 2  # a failed check is one


def task_endpoints(state: ClusterState, task: Task) -> dict[NetworkId, TaskEndpoint | None]:
    """Return a task's endpoint in each of its networks, None while it cannot be reached there."""
    silent_node = _silent_node(state, task)
    index = silent_node.network_index if silent_node else reachable_index(state, task.node_id)
    has_ports = task.endpoint_spec is not None and bool(task.endpoint_spec.ports)
    endpoints = {}
    for attachment in task.used_networks:
        endpoint = _endpoint(state, task, attachment, index) if index else None
        if endpoint is not None and _is_of_compose(state, task, attachment.network_id):
            endpoint = as_under_compose(endpoint, task)
        if has_ports:
            endpoint = _with_ipv6(state, task, attachment.network_id, endpoint)
            endpoint = _standing_in(state, task, attachment.network_id, endpoint)
        if endpoint is not None and silent_node is not None:
            endpoint = _as_silent(state, task, silent_node, endpoint)
        endpoints[attachment.network_id] = endpoint
    return endpoints


def plain_endpoints(state: ClusterState, network_id: NetworkId) -> Iterator[TaskEndpoint]:
    """Return the plain containers in a network; all attachments of a container have one ID.

    The ID starts with the node's, so that a node cannot name a task or a container of another one.
    """
    for attachment in state.attachments.find("network", network_id):
        index = reachable_index(state, attachment.node_id)
        reported = attachment.endpoint
        if not index:
            continue
        yield TaskEndpoint(
            task_id=TaskId(f"{attachment.node_id}/{reported.container_id}")
            if reported
            else attachment.id,
            name=reported.name if reported else attachment.id,
            address=attachment.address.partition("/")[0],
            node_index=index,
            address6=reported.address6 if reported else "",
            aliases=reported.aliases if reported else (),
            state="serving" if reported and reported.is_running else "starting",
            has_resolvers=bool(reported and reported.has_resolvers),
        )


def service_endpoint(service: Service, network_id: NetworkId) -> ServiceEndpoint:
    """Return the names and the virtual IP of a service in a network."""
    ips = service.endpoint.virtual_ips
    hostname = service.spec.task_template.container.hostname
    is_template = "{{" in hostname
    lasting = [one for one in service.endpoint.lasting_addresses if one.network_id == network_id]
    of_replicas = [one for one in lasting if one.place]
    is_single = service.spec.has_one_replica and len(of_replicas) == 1 and of_replicas[0].is_named
    vip = next((ip.address for ip in ips if ip.network_id == network_id), "")
    return ServiceEndpoint(
        service_id=service.id,
        name=service.spec.name,
        aliases=_aliases(service, network_id),
        vip=vip,
        address=of_replicas[0].address if vip and is_single else "",
        named_addresses=tuple(one.address for one in lasting if vip and one.is_named),
        stack=stack_of(service.spec.labels),
        container_names=names_of_only_replica(service.spec, network_id),
        hostname="" if is_template else hostname,
    )


def stand_in_service(task: Task) -> Service:
    """Return a service for a task that has none in the store, with the virtual IPs it keeps."""
    name = task.name if task.one_off else task.service_name
    spec = ServiceSpec(name=name, labels=task.service_labels, task_template=task.spec)
    service = Service(id=task.service_id, meta=task.meta, spec=spec, spec_version=0)
    stay = task.stay or Stay()
    return replace(service, endpoint=replace(service.endpoint, virtual_ips=stay.virtual_ips))


def reachable_index(state: ClusterState, node_id: NodeId) -> int:
    """Return the index by which others reach a node, 0 if they cannot."""
    node = state.node(node_id)
    return 0 if node is None or node.status.state == "down" else node.network_index


def node_facts(state: ClusterState, node_id: NodeId) -> object:
    """Return what the endpoints of a node's tasks depend on."""
    node = state.node(node_id)
    if node is None or node.status.state != "down":
        return reachable_index(state, node_id)
    return node.status.is_stopping, node.status.may_serve, node.status.has_lease


def ingress_ipv6(network: Network) -> Ipv6Subnet:
    """Return the IPv6 subnet of the ingress network; without one it is derived from the ID."""
    return ipv6_subnet(network) or unique_local(network.id)


def mtu_of(network: Network) -> int:
    """Return the MTU in bytes that the options of a network ask for, 0 for none."""
    text = (network.spec.options or {}).get(MTU_OPTION, "")
    return int(text) if text.isdecimal() else 0


def _silent_node(state: ClusterState, task: Task) -> Node | None:
    """Return the node of a silent task, unless it has said that it stops."""
    node = state.node(task.node_id)
    if node is None or not is_silent(state, task):
        return None
    return None if node.status.is_stopping else node


def _as_silent(state: ClusterState, task: Task, node: Node, endpoint: TaskEndpoint) -> TaskEndpoint:
    """Keep a task's connections, and give it new ones only as the last resort."""
    is_used = is_last_resort(state, task)
    return replace(
        endpoint,
        state="draining",
        is_named_early=is_used,
        is_fallback=is_used,
        is_silent=True,
        may_serve=node.status.may_serve,
        is_held=would_lose_writes(state, task, node),
    )


def _is_of_compose(state: ClusterState, task: Task, network_id: NetworkId) -> bool:
    """Whether a task belongs to a deployed compose file, and a network is one of its own."""
    if task.one_off or not is_deployed_by_stack(state, task.service_name, task.service_labels):
        return False
    network = state.network(network_id)
    return network is not None and not network.spec.ingress


def _endpoint(
    state: ClusterState, task: Task, place: NetworkAttachment, node_index: int
) -> TaskEndpoint | None:
    """Return the task in a network, None if it has no node yet, has ended or is superseded."""
    now = task.status.state
    if not task.node_id or now < TaskState.ASSIGNED or now.is_terminal:
        return None
    if is_superseded(state, task, place):
        return None
    shown: EndpointState = "starting"
    if now is TaskState.RUNNING:
        shown = "serving" if task.is_serving else "draining"
    network = (
        state.network(place.network_id) if task.spec.extensions and not place.is_of_steps else None
    )
    return TaskEndpoint(
        task_id=task.id,
        name=task.container_name,
        address=place.address.partition("/")[0],
        address6=named_by(task.spec, network.spec.name) if network is not None else "",
        node_index=node_index,
        service_id=task.service_id,
        hostnames=_hostnames(task) if shown != "starting" or task.status.awaits_health else (),
        state=shown,
        has_resolvers=_has_resolvers(task),
        is_of_preview=is_preview(state, stack_of(task.service_labels)),
        is_fallback=shown == "starting" and _is_better_than_nothing(task),
        faults=_faults(task) if shown == "serving" else 0,
        is_slow=task.status.failed_check is not None and task.status.failed_check.is_slow,
        shares_address=bool(task.spec.extensions and task.spec.extensions.addresses),
        is_untried=shown == "serving" and is_untried(state, task),
    )


def _is_better_than_nothing(task: Task) -> bool:
    """Whether a starting task gets visitors while no task of its service is serving.

    They wait during an ordinary start. They do not wait for the port of another domain, nor for a
    check that fails in a release that has worked before.
    """
    status = task.status
    is_failing = task.is_proven and bool(status.error)
    return task.is_wanted and status.awaits_health and (status.awaits_ports or is_failing)


def _faults(task: Task) -> int:
    """Weigh what is wrong with a task: one that fails its check may still answer many requests."""
    faults = len(task.status.closed_ports) * _FAULTS_OF_CLOSED_PORT
    return faults if task.status.failed_check is None else faults + 1


def _standing_in(
    state: ClusterState, task: Task, network_id: NetworkId, endpoint: TaskEndpoint | None
) -> TaskEndpoint | None:
    """In the ingress network, show a one-off task as one of the service whose ports it serves."""
    service_id = task.one_off.stands_in_for if task.one_off else ""
    network = state.network(network_id)
    if not (service_id and endpoint and network and network.spec.ingress):
        return endpoint
    return replace(endpoint, service_id=ServiceId(service_id))


def _with_ipv6(
    state: ClusterState, task: Task, network_id: NetworkId, endpoint: TaskEndpoint | None
) -> TaskEndpoint | None:
    """Give a task an IPv6 address in the ingress network, if its service asks for IPv6."""
    network = state.network(network_id)
    if not (endpoint and network and network.spec.ingress):
        return endpoint
    if 0 < mtu_of(network) < MIN_IPV6_MTU:
        return endpoint
    ports = port_settings_of(task.service_labels or {})
    addresses = (address for port in ports for address in port.addresses)
    is_published_on_ipv6 = any(":" in address and address != "::1" for address in addresses)
    if not (is_in_ipv6_network(state, task.spec) or is_published_on_ipv6):
        return endpoint
    return replace(endpoint, address6=ingress_ipv6(network).address_of(endpoint.address))


def _hostnames(task: Task) -> tuple[str, ...]:
    """Return the names by which programs in a task announce themselves to others."""
    container = task.status.container
    if container is None or task.one_off:
        return ()
    names = {container.hostname, container.container_id[:SHORT_ID]}
    return tuple(sorted(names - {""}))


def _has_resolvers(task: Task) -> bool:
    container = task.spec.container_spec
    return bool(container and container.dns_config and container.dns_config.nameservers)


def _aliases(service: Service, network_id: NetworkId) -> tuple[str, ...]:
    """Return a service's aliases in a network."""
    networks = service.spec.task_template.networks
    return next((joined.aliases for joined in networks if joined.target == network_id), ())
