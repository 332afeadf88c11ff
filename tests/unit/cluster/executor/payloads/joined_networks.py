"""Networks that a task joins, for the tests of its create request."""

from cluster.executor.payloads.network_payload import (
    JoinedNetwork,
)
from cluster.model.ids import NetworkId
from cluster.model.networks.dns_search import EngineResolver
from cluster.model.networks.network_view import NetworkView
from cluster.model.services.endpoint import NetworkAttachment


def joined(name: str, address: str, gateway: str, *, is_ingress: bool = False) -> JoinedNetwork:
    network = NetworkView(
        id=NetworkId(f"id-{name}"), name=name, vni=1, subnet="10.0.1.0/24", gateway=gateway
    )
    attachment = NetworkAttachment(network_id=network.id, address=address)
    return JoinedNetwork(attachment, network, is_ingress, engine_name=name)


FRONT = joined("front", "10.0.1.3/24", "10.0.1.1")
INGRESS = joined("ingress", "10.255.0.9/16", "10.255.255.254", is_ingress=True)
PLAIN = EngineResolver()
