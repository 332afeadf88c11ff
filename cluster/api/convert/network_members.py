"""Lists the members of a cluster network, as ``docker network inspect --verbose`` shows them."""

from collections.abc import Iterator
from typing import Any

from cluster.api.convert.networks import shown_addresses
from cluster.model.ids import NodeId
from cluster.model.networks.attachment import Attachment
from cluster.model.networks.ipv6 import named_by
from cluster.model.networks.network import Network
from cluster.model.networks.network_view import INGRESS6_OPTION, INGRESS_OPTION
from cluster.model.nodes.node import Node
from cluster.model.services.endpoint import NetworkAttachment
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.store.state import ClusterState


def verbose_network_json(network: Network, state: ClusterState) -> dict[str, Any]:
    """Return the members that the parameter ``verbose`` adds: services with their running tasks."""
    members: dict[str, dict[str, Any]] = {}
    for service_id in sorted(
        {*state.services.ids("network", network.id), *state.services.ids("address", network.id)}
    ):
        service = state.services.get(service_id)
        assert service is not None
        ips = service.endpoint.virtual_ips
        vip = next((ip.address for ip in ips if ip.network_id == network.id), "")
        members[service.spec.name] = {
            **_with_ipv6("VIP", shown_addresses(network, vip) if vip else [""]),
            "Ports": _ports(service) if network.spec.ingress else [],
            "LocalLBIndex": 0,
            "Tasks": [],
        }
    for task in state.tasks.find("network", network.id):
        if task.status.state is TaskState.RUNNING and task.service_name in members:
            addresses = _addresses_of_task(task, network)
            node = state.node(task.node_id)
            shown = _endpoint(task.container_name, task.id, addresses, node)
            members[task.service_name]["Tasks"].append(shown)
    if plain := _plain_containers(network, state):
        members[""] = {"VIP": "", "Ports": [], "LocalLBIndex": 0, "Tasks": plain}
    return {"Peers": peers_json(network, state), "Services": members}


def peers_json(network: Network, state: ClusterState) -> list[dict[str, Any]]:
    """Return the nodes with tasks or containers in the network."""
    return [
        {"Name": node.hostname, "IP": node.address}
        | ({"WireGuard": node.wireguard.implementation} if network.is_encrypted else {})
        for node in state.nodes
        if is_in(network, node.id, state)
    ]


def is_in(network: Network, node_id: NodeId, state: ClusterState) -> bool:
    """Whether a node has a task or a plain container in the network."""
    return any(place.network_id == network.id for place in _attachments_on(node_id, state))


def containers_json(network: Network, state: ClusterState, node_id: NodeId) -> dict[str, Any]:
    """Return the member ``Containers``: the containers of one node that are in the network."""
    found: dict[str, Any] = {}
    for task in state.tasks_of_node(node_id):
        container = task.status.container
        if task.status.state is not TaskState.RUNNING or container is None:
            continue
        for attachment in task.networks:
            if attachment.network_id == network.id:
                addresses = _addresses_of_task(task, network)
                found[container.container_id] = _container(task.container_name, task.id, addresses)
    for plain in state.attachments.find("node", node_id):
        endpoint = plain.endpoint
        if plain.network_id == network.id and endpoint is not None and endpoint.is_running:
            addresses = shown_addresses(network, plain.address, endpoint.address6)
            found[endpoint.container_id] = _container(endpoint.name, plain.id, addresses)
    return found


def linked_container_json(inspected: dict[str, Any]) -> dict[str, Any]:
    """Return a container's entry in the ingress network, if a router holds its address there."""
    for endpoint in (inspected["NetworkSettings"].get("Networks") or {}).values():
        options = endpoint.get("DriverOpts") or {}
        if addresses := [
            options[key] for key in (INGRESS_OPTION, INGRESS6_OPTION) if key in options
        ]:
            name = inspected["Name"].removeprefix("/")
            return {inspected["Id"]: _container(name, endpoint["EndpointID"], addresses)}
    return {}


def _with_ipv6(member: str, addresses: list[str]) -> dict[str, str]:
    """Return a member with the first address, and one whose name ends with "v6" for IPv6."""
    first, last = (addresses[index].partition("/")[0] for index in (0, -1))
    return {member: first, f"{member}v6": last} if ":" in last else {member: first}


def _addresses_of_task(task: Task, network: Network) -> list[str]:
    address = next(a.address for a in task.networks if a.network_id == network.id)
    return shown_addresses(network, address, named_by(task.spec, network.spec.name))


def _container(name: str, endpoint_id: str, addresses: list[str]) -> dict[str, Any]:
    return {
        "Name": name,
        "EndpointID": endpoint_id,
        "MacAddress": "",
        "IPv4Address": next((one for one in addresses if ":" not in one), ""),
        "IPv6Address": next((one for one in addresses if ":" in one), ""),
    }


def _attachments_on(
    node_id: NodeId, state: ClusterState
) -> Iterator[NetworkAttachment | Attachment]:
    for task in state.tasks_of_node(node_id):
        if not task.status.state.is_terminal:
            yield from task.networks
    yield from state.attachments.find("node", node_id)


def _plain_containers(network: Network, state: ClusterState) -> list[dict[str, Any]]:
    """Return the running plain containers, which Docker Swarm lists under a nameless service."""
    shown = []
    for attachment in state.attachments.find("network", network.id):
        container = attachment.endpoint
        node = state.node(attachment.node_id)
        if container is not None and container.is_running and node is not None:
            addresses = shown_addresses(network, attachment.address, container.address6)
            shown.append(_endpoint(container.name, attachment.id, addresses, node))
    return shown


def _ports(service: Service) -> list[str]:
    return [
        f"Target: {port.target_port}, Publish: {port.published_port}"
        for port in service.endpoint.ports
        if port.publish_mode != "host"
    ]


def _endpoint(name: str, own_id: str, addresses: list[str], node: Node | None) -> dict[str, Any]:
    return {
        "Name": name,
        "EndpointID": own_id,
        **_with_ipv6("EndpointIP", addresses),
        "Info": {"Host IP": node.address if node is not None else ""},
    }
