"""Networks, and nodes, services and tasks in them."""

from typing import Any

from msgspec.structs import replace

from cluster.model.ids import NetworkId
from cluster.model.nodes.node import Node
from cluster.model.services.endpoint import NetworkAttachment, ServiceEndpoint, VirtualIp
from cluster.model.services.service import Service
from cluster.model.tasks.task import Task
from tools.support.builders import make_network, make_node, make_service, make_task

FRONT = make_network("front", subnet="10.0.1.0/24")
BACK = make_network("back", subnet="10.0.2.0/24", vni=0x100001, is_internal=True)
INGRESS = make_network("ingress", subnet="10.255.0.0/16", is_ingress=True, vni=0x100002)


def node(name: str, index: int, **options: Any) -> Node:
    made = make_node(name, addr=f"192.0.2.{index}", **options)
    return replace(made, network_index=index, ingress_address=f"10.255.0.{index}")


def service(name: str, *vips: tuple[str, str], **options: Any) -> Service:
    made = make_service(name, **options)
    ips = tuple(VirtualIp(network_id=NetworkId(n), address=a) for n, a in vips)
    ports = made.spec.endpoint_spec.ports if made.spec.endpoint_spec else ()
    return replace(made, endpoint=ServiceEndpoint(virtual_ips=ips, ports=ports))


def task(name: str, of: Service, on: str, *joined: tuple[str, str], **options: Any) -> Task:
    attachments = tuple(NetworkAttachment(network_id=NetworkId(n), address=a) for n, a in joined)
    return replace(make_task(name, of, node=on, **options), networks=attachments)


WEB = service("web", ("front", "10.0.1.2"), networks=("front",))
